import { type AgentSelf, ConsulError, type Member } from "../../../../../src/agents/consul/api.js";
import { OwnAgent } from "../../../../../src/sidecar/self/agent-faults/own-agent.js";
import { AgentWitness } from "../../../../../src/sidecar/self/agent-faults/witness.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const AGENT = {
  nodeName: "n0",
  address: "fd00::a0",
  bindAddress: "fd00::a0",
  isServer: true,
  lanMembers: 5,
} as AgentSelf;
const GOSSIP = "[WARN]  agent.server.memberlist.lan: memberlist:";
const udp = (n: number, words = "over TCP but UDP") =>
  `${GOSSIP} Was able to connect to n${n} ${words} probes failed, network may be misconfigured`;
const KEY = `${GOSSIP} failed to receive: no installed keys could decrypt the message from=[fd00::a2]:40112`;
const RAFT =
  '[ERROR] agent.server.raft: failed to heartbeat to: peer=[fd00::a2]:9300 backoff time=500ms error="secret"';
const FULL =
  '[ERROR] agent.server.raft: failed to append to logs: error="write /data/raft.db: no space left on device"';
const tls = (error: string) =>
  `[ERROR] agent.server.rpc: failed to read byte: conn=from=[fd00::a2]:40112 error="tls: ${error}"`;

interface Case {
  size?: number;
  isFailed?: true;
  bindAddress?: string;
  isPortClosed?: true;
}

/** The agent logs `lineAt` once a second. */
async function faultsOf(
  lineAt: (second: number) => string | false,
  { size = 5, isFailed, isPortClosed, ...agent }: Case,
) {
  const clock = new VirtualTime(0);
  const members = Array.from({ length: size }, (_, n): Member => ({
    name: `n${n}`,
    address: `fd00::a${n}`,
    rpcPort: 9300,
    status: n === 2 && isFailed ? "failed" : "alive",
  }));
  const consul = {
    members: async () => members,
    async *warnings(signal: AbortSignal) {
      while (!signal.aborted) {
        yield `2026-01-01T00:00:00.000Z ${lineAt(Math.round(clock.monoMs() / 1_000)) || ""}`;
        await clock.sleep(1_000, signal);
      }
    },
  };
  const gossipPort = {
    fault: isPortClosed && ({ cause: "gossip-stopped", node: "n0", address: "", sinceMs: 0 } as const),
  };
  const witness = new AgentWitness({ consul, clock, gossipPort, agent: () => ({ ...AGENT, ...agent }) });
  const running = new AbortController();
  const run = witness.run(running.signal);
  await clock.pass(75_000);
  running.abort();
  await run;
  return witness.faults.map(({ cause, node }) => `${cause} ${node}`);
}

describe("AgentWitness", () => {
  test.each<[string, (second: number) => string | false, Case, string[]]>([
    ["all probes need TCP", (s) => udp(1 + (s % 4)), {}, ["udp-gossip n0"]],
    ["all probes of 1,000 members need TCP", (s) => udp(1 + s, "but other"), { size: 1_000 }, ["udp-gossip n0"]],
    ["a third of 1,000 members need TCP", (s) => s % 3 === 0 && udp(1 + s), { size: 1_000 }, []],
    ["the agent sends from another address", (s) => udp(1 + (s % 4)), { bindAddress: "fd00::9" }, ["address n0"]],
    [
      "a dead peer slows the probes at first",
      (s) => (s > 35 || s % 8 === 0) && udp(1 + (s % 3)),
      {},
      ["udp-gossip n0"],
    ],
    ["a dead peer slows the probes later", (s) => (s < 35 || s % 8 === 0) && udp(1 + (s % 3)), {}, ["udp-gossip n0"]],
    ["all probes need TCP for only 25 s", (s) => s > 15 && s < 40 && udp(1 + (s % 4)), {}, []],
    ["one peer's probes need TCP", (s) => s % 4 === 0 && udp(3), {}, ["udp-gossip n3"]],
    ["a busy agent needs TCP now and then", (s) => s % 5 === 0 && udp(1 + (s % 4)), {}, []],
    ["a failed member cannot join", (s) => s % 30 === 2 && KEY, { isFailed: true }, ["gossip-key n2"]],
    ["the gossip port is closed", (s) => udp(1 + (s % 4)), { isPortClosed: true }, ["gossip-stopped n0"]],
    ["a live member has another key", () => KEY, {}, []],
    ["a live server gets no heartbeat", (s) => s % 10 === 0 && RAFT, {}, ["raft n2"]],
    ["a member has a foreign certificate", () => tls("failed to verify client certificate"), {}, ["certificate n2"]],
    ["a member has no certificate", () => tls("client didn't provide a certificate"), {}, ["certificate n2"]],
    ["the own disk stays full", (s) => s % 9 === 0 && FULL, {}, ["disk-full n0"]],
    ["the own disk is full for 20 s", (s) => s > 25 && s < 45 && FULL, {}, []],
    ["a server is down", () => RAFT, { isFailed: true }, []],
    ["a server restarts", (s) => s > 22 && s < 48 && RAFT, {}, []],
    ["another line quotes a warning", () => `[ERROR] agent.http: Request error: url=/ ${RAFT}`, {}, []],
  ])("judges the warnings if %s", async (_, lineAt, given, expected) => {
    expect(await faultsOf(lineAt, given)).toEqual(expected);
  });
});

describe("OwnAgent", () => {
  test.each([
    ["server", "rpc error making call: EOF", AGENT, "calls-fail"],
    ["server", "rpc error getting client: failed to get conn: dial tcp: connection refused", AGENT, undefined],
    ["no-leader", "No known Consul servers", { ...AGENT, lanMembers: 1 }, "not-joined"],
    ["no-leader", "No known Consul servers", undefined, "no-servers"],
    ["no-leader", "No cluster leader", AGENT, "no-leader"],
  ] as const)("names the error %s (%s) only when it has lasted", async (code, message, agent, state) => {
    const clock = new VirtualTime(0);
    const own = new OwnAgent({ clock, test: async () => "connected" });
    own.observe(agent, new ConsulError(code, "read", message));
    await clock.pass(15_000);
    own.observe(agent, new ConsulError("timeout", "read", "no answer"));
    expect(own.state).toBeUndefined();
    await clock.pass(10_000);
    own.observe(undefined, new ConsulError(code, "read", message));
    expect(own.state).toBe(state);
  });
});
