/** Runs `hypercore doctor`: asks the local Consul agent for its members, and tests the way from this node to each. */
import { hostname } from "node:os";
import type { AgentSelf, Member } from "../../agents/consul/api.js";
import type { NomadConnection } from "../../agents/nomad/connect.js";
import type { AgentCauseName } from "../../beacon/diagnosis/causes/agent-causes.js";
import { DEFAULT_GOSSIP_PORT } from "../../beacon/diagnosis/causes/sources.js";
import type { CounterReport } from "../../beacon/records/record.js";
import { childController } from "../../runtime/child-signal.js";
import { systemClock as clock } from "../../runtime/clock.js";
import { type Bridge, readBridges } from "../../sidecar/measure/bridges.js";
import type { ProbeEndpoint } from "../../sidecar/probe/probe-settings.js";
import { hostMtu } from "../../sidecar/probe/scan/host-mtu.js";
import { sendsFromOtherAddress, staysOnThisHost } from "../../sidecar/self/agent-faults/addresses.js";
import type { FailedJoin } from "../../sidecar/self/agent-faults/failed-join.js";
import { AgentWitness } from "../../sidecar/self/agent-faults/witness.js";
import { testTcpPort } from "../../sidecar/self/tcp-test.js";
import { UsageError } from "../command/failure.js";
import { type Choice, chooseMembers } from "./choose-members.js";
import type { TestedMember } from "./findings.js";
import { withKeyCheck } from "./gossip/key-check.js";
import { testKeyring } from "./gossip/keyring.js";
import type { Keyring, NamedEndpoint } from "./gossip/memberlist.js";
import { Pinger } from "./gossip/pinger.js";
import { type LocalAgent, readAgent } from "./local-agent.js";
import { GOSSIP_PAUSE_MS, MemberTest } from "./member-test.js";
import { defaultDurationMs, runPaced } from "./pace.js";
import { canBindUdp, lookAround, type Surroundings, watchCounters } from "./surroundings.js";

/** Pings are sent only if the key is `accepted` or `not-needed`. A key is `untested` if the agent gave no answer. */
export type KeyState = "not-needed" | "accepted" | "missing" | "wrong" | "untested";

export interface Examination extends Surroundings {
  /** The tests start from this node. It is the agent's node, unless the agent runs on another host. */
  node: string;
  agent: AgentSelf;
  key: KeyState;
  choice: Omit<Choice, "members">;
  /** The number of members that the token may not read. */
  hiddenMembers: number;
  /** These failed members were left out, because a live member has their address and would answer for them. */
  replaced: string[];
  members: TestedMember[];
  /** True if no peer that was asked could ping this node's agent, and undefined if that was not tested. */
  isInboundBlocked: boolean | undefined;
  /** True if the agent advertises another address than the one that its packets leave from. */
  sendsFromOtherAddress: boolean;
  /** The agent's warnings show these faults. The field is undefined if they were not read for long enough. */
  warned: readonly { cause: AgentCauseName; node: string; address: string }[] | undefined;
  failedJoin?: FailedJoin | undefined;
  bridges: Bridge[];
  counters: Pick<CounterReport, "read" | "causes"> | undefined;
  elapsedMs: number;
  isInterrupted: boolean;
}

export interface ExamineOptions {
  consul: LocalAgent;
  nomad: Pick<NomadConnection, "self">;
  keys: Keyring;
  names: readonly string[];
  isAll: boolean;
  /** Without a duration, the tests take about a minute. */
  durationMs: number | undefined;
  /** Runs before the first member is tested. */
  onStart(key: KeyState): void;
  onProgress(progress: { members: number; suspects: string[]; elapsedMs: number; durationMs: number }): void;
}

/** A peer's MTU is unknown, and a jumbo frame to a peer without them is lost on a sound network. */
const MAX_PACKET_BYTES = 1_500;
/** A shorter window of the agent's warnings would take a restart for a fault. Two windows end before the tests do. */
const WINDOW_MS = 28_000;
/** An agent repeats a failed join after 30 s, and logs the reason when three silent servers have had 10 s each. */
const JOIN_WAIT_MS = 65_000;
const OVERTIME_MS = 20_000;
/** This node's gossip port is blocked if this many pings of it in a row are lost. */
const INBOUND_PINGS = 6;

/** Rejects if Consul cannot be read. If the signal aborts during the tests, it resolves with what is known. */
export async function examine(options: ExamineOptions, signal: AbortSignal): Promise<Examination> {
  const { consul, nomad, names, isAll } = options;
  const { agent, all } = await readAgent(consul, signal);
  const own = endpointOf(all.find(({ name }) => name === agent.nodeName) ?? agent);
  const source = (await canBindUdp(agent.address, 0)) ? agent.address : undefined;
  // Behind NAT, the agent's address is on no interface of this node.
  const isLocal = source !== undefined || /^unix:|\/\/(127\.|localhost\b|\[::1\])/.test(consul.address);
  if (isLocal && names.includes(agent.nodeName))
    throw new UsageError(`${agent.nodeName} is this node. Name other members, or none to test all links of this node.`);
  const endpointKey = ({ address, port }: Member): string => `${address} ${port}`;
  const live = new Set(all.filter(({ status }) => status === "alive").map(endpointKey));
  const replaced = all.filter((member) => member.status === "failed" && live.has(endpointKey(member)));
  const others = all.filter((member) => !replaced.includes(member) && !(isLocal && member.name === agent.nodeName));
  const { members: chosen, ...choice } = chooseMembers(others, { names, isAll, random: Math.random });

  const key = await keyStateOf(agent, options.keys, own, isLocal && source === undefined);
  options.onStart(key);
  const canPing = key === "accepted" || key === "not-needed";
  const keys = key === "accepted" ? options.keys : [];
  // As for an agent that binds all addresses, the kernel chooses the source.
  const pinger = new Pinger({ keys, source: agent.bindAddress === undefined ? undefined : source });
  const pingOf = (to: ProbeEndpoint) =>
    canPing ? withKeyCheck(pinger.ping.bind(pinger), async () => (await testKeyring(keys, to)) === "wrong") : undefined;
  const deps = {
    handshake: (to: ProbeEndpoint) => testTcpPort(to, { signal }),
    clock,
    random: Math.random,
    mtu: Math.min(MAX_PACKET_BYTES, hostMtu([agent.address])),
  };
  const tests = chosen.map((member) => ({
    member,
    test: new MemberTest(endpointOf(member), { ping: pingOf(endpointOf(member)), ...deps }),
  }));
  const durationMs = options.durationMs ?? defaultDurationMs(tests.length);
  const onProgress = (elapsedMs: number): void => {
    const suspects = tests.filter(({ test }) => test.need === 2 || test.hasFault).map(({ member }) => member.name);
    options.onProgress({ members: tests.length, suspects, elapsedMs, durationMs });
  };
  const overtimeMs = options.durationMs === undefined ? OVERTIME_MS : 0;
  const startMs = clock.monoMs();
  const joining = childController(signal);
  const witness = new AgentWitness({ consul, clock, agent: () => agent, onFailedJoin: () => joining.abort() });
  const testing = childController(signal);
  const witnessing = witness.run(testing.signal, WINDOW_MS);
  try {
    const readCounters = await watchCounters(own, clock);
    const [surroundings] = await Promise.all([
      lookAround({ consul, nomad, clock, members: all, agent }, signal),
      runPaced(
        tests.map(({ test }) => test),
        { clock, durationMs, overtimeMs, isByTcp: !canPing, onProgress },
        signal,
      ),
    ]);
    if (surroundings.agentState === "not-joined")
      await clock.sleep(Math.min(JOIN_WAIT_MS, options.durationMs ?? Infinity), joining.signal);
    for (const { test } of tests) if (test.failure !== undefined) throw test.failure;
    const members = await Promise.all(
      tests.map(async ({ member, test }) => ({
        name: member.name,
        ...endpointOf(member),
        isServer: member.serverId !== undefined,
        isFailed: member.status === "failed",
        isOnThisHost: await staysOnThisHost(member.address),
        ...test.figures(),
      })),
    );
    return {
      node: isLocal ? agent.nodeName : hostname(),
      agent,
      key,
      choice,
      hiddenMembers: Math.max(0, agent.lanMembers - all.filter(({ status }) => status !== "left").length),
      replaced: replaced.map(({ name }) => name),
      members,
      isInboundBlocked:
        canPing && isLocal
          ? await isInboundBlocked(pinger, { name: agent.nodeName, ...own }, members, signal)
          : undefined,
      sendsFromOtherAddress: isLocal && (await sendsFromOtherAddress(agent, all)),
      warned: isLocal && witness.hasJudged ? witness.faults : undefined,
      failedJoin: witness.failedJoin,
      bridges: await readBridges(agent.address, chosen),
      counters: await readCounters(),
      elapsedMs: clock.monoMs() - startMs,
      isInterrupted: signal.aborted,
      ...surroundings,
    };
  } finally {
    testing.abort();
    joining.abort();
    await Promise.all([witnessing, pinger.close()]);
  }
}

async function keyStateOf(
  agent: AgentSelf,
  keys: Keyring,
  own: ProbeEndpoint,
  isBehindNat: boolean,
): Promise<KeyState> {
  if (agent.isGossipEncrypted !== true) return "not-needed";
  if (keys.length === 0) return "missing";
  let result = await testKeyring(keys, own);
  if (result === "no-answer" && isBehindNat) result = await testKeyring(keys, { address: "127.0.0.1", port: own.port });
  return result === "no-answer" ? "untested" : result;
}

/**
 * The acks of the doctor's pings arrive at other ports, so they pass a firewall that blocks this node's gossip port.
 * Peers with a good link are therefore asked to ping the agent, one at a time, until one of them succeeds.
 */
async function isInboundBlocked(
  pinger: Pinger,
  own: NamedEndpoint,
  members: readonly TestedMember[],
  signal: AbortSignal,
): Promise<boolean | undefined> {
  const good = members
    .filter(({ isOnThisHost, hasOtherKey }) => !isOnThisHost && !hasOtherKey)
    .filter(({ sent, lost, faults }) => faults.length === 0 && sent > 0 && lost <= sent / 20);
  if (good.length === 0) return undefined;
  for (let flow = 0; flow < INBOUND_PINGS; flow += 1) {
    // The peer's last ack may have carried gossip. A lost ping takes a second, which keeps the pace afterwards.
    if (flow === 0) await clock.sleep(GOSSIP_PAUSE_MS, signal);
    if (signal.aborted) return undefined;
    if ((await pinger.pingIndirectly(good[flow % good.length] as TestedMember, flow, own)) !== "lost") return false;
  }
  return true;
}

function endpointOf({ address, port = DEFAULT_GOSSIP_PORT }: Pick<Member, "address" | "port">): ProbeEndpoint {
  return { address, port };
}
