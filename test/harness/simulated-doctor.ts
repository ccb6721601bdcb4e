/** Runs the tests of `hypercore doctor` in virtual time, on members whose faults are given. */
import type { Examination } from "../../src/cli/doctor/examine.js";
import type { PingResult } from "../../src/cli/doctor/gossip/pinger.js";
import { MemberTest } from "../../src/cli/doctor/member-test.js";
import { defaultDurationMs, runPaced } from "../../src/cli/doctor/pace.js";
import type { TcpResult } from "../../src/sidecar/self/tcp-test.js";
import { seededRandom } from "./seeded-random.js";
import { VirtualTime } from "./virtual-time.js";

export interface SimulatedMember {
  lossRatio?: number;
  mtu?: number;
  /** This share of the source ports is dead. */
  deadShare?: number;
  tcp?: TcpResult;
  /** This share of the acks carries gossip. */
  gossipShare?: number;
  /** The member's agent is frozen between these times. */
  frozenMs?: [number, number][];
  hasOtherKey?: true;
  isFailed?: true;
}

export interface SentPacket {
  member: number;
  atMs: number;
  isPing: boolean;
  hasGossip?: boolean;
}

/** The first member is node-2, because node-1 runs the command. */
export async function simulateDoctor(
  members: readonly SimulatedMember[],
  { seed = 1, hasKey = true, durationMs = defaultDurationMs(members.length), overtimeMs = 20_000 } = {},
): Promise<{ examination: Examination; packets: SentPacket[] }> {
  const [clock, random] = [new VirtualTime(1_800_000_000_000), seededRandom(seed)];
  const packets: SentPacket[] = [];
  const tests = members.map((given, member) => {
    const { lossRatio = 0, mtu = 1_500, deadShare = 0, tcp = "connected", gossipShare = 0 } = given;
    const isDead = Array.from({ length: 64 }, () => random() < deadShare);
    const isFrozen = () => given.frozenMs?.some(([from, to]) => clock.monoMs() >= from && clock.monoMs() < to);
    const ping = async (_: unknown, flow: number, bytes = 0): Promise<PingResult> => {
      const isLost = isFrozen() || random() < lossRatio || bytes > mtu || isDead[flow] === true;
      const hasGossip = !isLost && random() < gossipShare;
      packets.push({ member, atMs: clock.monoMs(), isPing: true, hasGossip });
      if (isLost) await clock.sleep(1_000);
      return isLost ? "lost" : given.hasOtherKey ? "unreadable" : { rttUs: 400 + member, hasGossip };
    };
    const handshake = async () => {
      packets.push({ member, atMs: clock.monoMs(), isPing: false });
      if (isFrozen()) return clock.sleep(1_500).then(() => ({ result: "hung" as const }));
      if (tcp === "blocked") await clock.sleep(1_500);
      if (tcp !== "connected") return { result: tcp };
      const isRepeated = !hasKey && random() < lossRatio;
      if (isRepeated) await clock.sleep(1_000);
      return { result: tcp, connectMs: isRepeated ? 1_000 : 0.4 };
    };
    const deps = { ping: hasKey ? ping : undefined, handshake, clock, random, mtu: 1_500 };
    return new MemberTest({ address: `10.0.0.${member + 2}`, port: 8301 }, deps);
  });
  let elapsedMs = 0;
  const options = { clock, durationMs, overtimeMs, isByTcp: !hasKey };
  const run = runPaced(tests, options, new AbortController().signal).then(() => (elapsedMs = clock.monoMs()));
  await clock.pass(durationMs + overtimeMs + 5_000);
  await run;
  const examination: Examination = {
    node: "node-1",
    agent: {
      nodeName: "node-1",
      nodeId: "",
      datacenter: "dc1",
      address: "10.0.0.1",
      version: "1.16.3",
      isServer: false,
      serfQueues: { intent: 0, event: 0, query: 0 },
      lanMembers: members.length + 1,
    },
    key: hasKey ? "accepted" : "missing",
    choice: { by: "all", total: members.length },
    hiddenMembers: 0,
    replaced: [],
    members: tests.map((test, i) => ({
      name: `node-${i + 2}`,
      address: `10.0.0.${i + 2}`,
      port: 8301,
      isServer: false,
      isOnThisHost: false,
      isFailed: members[i]?.isFailed === true,
      ...test.figures(),
    })),
    isInboundBlocked: false,
    sendsFromOtherAddress: false,
    warned: [],
    bridges: [],
    agentState: undefined,
    failedWanMembers: [],
    counters: undefined,
    elapsedMs,
    isInterrupted: false,
    servers: [],
    deadServers: [],
    quorumLacks: [],
    missingClients: [],
    nomad: "absent",
    sidecars: [],
    ports: [{ protocol: "UDP", port: 8862, isFree: true }],
  };
  return { examination, packets };
}
