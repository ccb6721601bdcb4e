/** What a sidecar says of its sources while Consul fails in every way: from one model, over a virtual hour. */
import {
  type AgentSelf,
  ConsulError,
  type ConsulErrorCode,
  type Read,
  type ServiceInstance,
} from "../../../../src/agents/consul/api.js";
import { every } from "../../../../src/runtime/loops.js";
import { ConsulHealth } from "../../../../src/sidecar/self/consul-health.js";

const SELF = { nodeName: "n1", nodeId: "id", datacenter: "dc1" } as AgentSelf;
const STARTED_AT_MS = Date.UTC(2026, 0, 1);
const never = new AbortController().signal;
const fault = (code: ConsulErrorCode, message = "why") => new ConsulError(code, "agent.self", message);

function fixture() {
  const lines: string[] = [];
  const looks: [boolean, number][] = [];
  const clock = {
    ms: 0,
    nowMs: () => STARTED_AT_MS + clock.ms,
    monoMs: () => clock.ms,
    sleep: async (ms: number) => void (clock.ms += ms),
  };
  const agent = {
    hangs: false,
    self: async () => SELF,
    leader: { knownLeader: true, lastContactMs: 0 } as Partial<Read<unknown>> | ConsulError,
  };
  const consul = {
    self: () => agent.self(),
    serviceInstances: async () => {
      if (agent.hangs) return new Promise<never>(() => {});
      if (agent.leader instanceof ConsulError) throw agent.leader;
      return { value: [], index: "1", ...agent.leader } as unknown as Read<ServiceInstance[]>;
    },
  };
  const log = (fields: object, message: string) =>
    void lines.push(`${(fields as { dependency: string }).dependency}: ${message}`);
  const sources = new ConsulHealth({
    consul,
    clock,
    measureIntervalMs: 5_000,
    logger: { info: log, warn: log, error: log },
    onPoll: (answers, staleMs) => void looks.push([answers, staleMs]),
    onError: () => {},
  });
  const failing = (error: ConsulError) => Promise.reject(error);
  return { sources, clock, agent, lines, looks, failing };
}

test("a Consul that is heard is no silent source, and its word on nodes counts", async () => {
  const { sources, looks } = fixture();
  expect(sources.state).toBe("connecting");
  expect(sources.isCatalogCurrent).toBe(false);
  expect(await sources.look(never)).toBe(SELF);
  expect([sources.silent(), sources.isCatalogCurrent, sources.state, looks]).toEqual([
    [],
    true,
    "connected",
    [[true, 0]],
  ]);
});

test.each([
  ["no leader known", { knownLeader: false, lastContactMs: 0 }],
  ["a server that lags behind its leader", { knownLeader: true, lastContactMs: 20_000 }],
  ["an agent that says so", new ConsulError("no-leader", "health.service", "No cluster leader")],
])("%s: the servers are silent since they were heard last, and nobody knows who is alive", async (_, leader) => {
  const { sources, agent, clock, looks } = fixture();
  await sources.look(never);
  agent.leader = leader;
  clock.ms = 120_000;
  await sources.look(never);
  expect(sources.silent()).toMatchObject([
    { source: "consul-servers", reason: "no-leader", sinceMs: STARTED_AT_MS, forMs: 120_000 },
  ]);
  expect([sources.isCatalogCurrent, sources.state, looks.at(-1)]).toEqual([false, "connected", [false, 120_000]]);
});

test("an agent that only holds back the answer about itself is there: what is named is the leader that it misses", async () => {
  const { sources, agent, clock, failing } = fixture();
  await sources.look(never);
  clock.ms = 60_000;
  agent.leader = { knownLeader: false };
  agent.self = () => failing(fault("timeout"));
  await sources.look(never);
  expect(sources.silent()).toMatchObject([{ source: "consul-servers", reason: "no-leader", forMs: 60_000 }]);
  // Neither while that answer is waited for.
  agent.self = () => new Promise(() => {});
  void sources.look(never);
  await new Promise(setImmediate);
  clock.ms += 3_000;
  expect(sources.silent()).toMatchObject([{ source: "consul-servers", reason: "no-leader" }]);
});

test("an agent that does not answer is the one cause that is named", async () => {
  const { sources, agent, clock, failing } = fixture();
  await sources.look(never);
  clock.ms = 60_000;
  agent.self = () => failing(fault("timeout"));
  agent.leader = fault("timeout");
  await sources.look(never);
  sources.reportRead("catalog", fault("timeout"));
  expect(sources.silent()).toMatchObject([{ source: "consul-agent", reason: "no-answer", forMs: 60_000 }]);
  expect([sources.isCatalogCurrent, sources.state]).toEqual([false, "unreachable"]);
});

test("a question that waits is a silent source for whoever asks meanwhile, before its deadline", async () => {
  const { sources, agent, clock } = fixture();
  await sources.look(never);
  clock.ms = 10_000;
  agent.hangs = true;
  agent.self = () => new Promise(() => {});
  void sources.look(never);
  expect(sources.silent()).toEqual([]);
  clock.ms += 2_000;
  expect(sources.silent()).toMatchObject([{ source: "consul-agent", reason: "no-answer", forMs: 12_000 }]);
});

test("a token that was deleted is a refusal, not an absence", async () => {
  const { sources, agent, clock, failing } = fixture();
  const refusal = fault("permission", "agent.self: Consul does not know the ACL token");
  agent.self = () => failing(refusal);
  agent.leader = refusal;
  await sources.look(never);
  expect(sources.silent()).toMatchObject([{ source: "consul-servers", reason: "refused", detail: refusal.message }]);
  expect([sources.isCatalogCurrent, sources.state, sources.refused]).toEqual([false, "connected", true]);
  clock.ms = 60_000;
  await sources.look(never);
  expect(sources.silent()).toMatchObject([{ sinceMs: STARTED_AT_MS, forMs: 60_000 }]);
});

test("a token without agent:read alone takes nothing from what Consul says of nodes; one that may not read the catalog does", async () => {
  const { sources, agent, failing } = fixture();
  agent.self = () => failing(fault("permission"));
  await sources.look(never);
  expect(sources.isCatalogCurrent).toBe(true);
  // Its policy taken away: the agent refuses too, and must not hide that the catalog is not known any more.
  sources.reportRead("catalog", fault("permission", "health.service: the ACL token lacks node:read"));
  await sources.look(never);
  expect([sources.silent().map(({ source }) => source), sources.isCatalogCurrent]).toEqual([["consul-catalog"], false]);
  agent.self = async () => SELF;
  await sources.look(never);
  expect(sources.silent()).toMatchObject([{ source: "consul-catalog", reason: "refused" }]);
  expect(sources.isCatalogCurrent).toBe(false);
});

test("a listing that could not be read says nothing against what Consul knows of nodes", async () => {
  const { sources } = fixture();
  await sources.look(never);
  sources.reportRead("list", fault("timeout"));
  expect([sources.silent().map(({ source }) => source), sources.isCatalogCurrent]).toEqual([["consul-catalog"], true]);
});

test("an hour without a leader, with every loop failing each second: two lines, and the first look after it is whole", async () => {
  const { sources, agent, clock, lines } = fixture();
  await sources.look(never);
  const planes = ["publishing kv", "publishing service", "usage statements"].map((name) => sources.health(name));
  for (const plane of planes) plane.up();
  lines.length = 0;
  agent.leader = { knownLeader: false };
  const ending = new AbortController();
  const hour = clock.ms + 3_600_000;
  const sleep = clock.sleep;
  let looks = 0;
  clock.sleep = async (ms) => {
    await sleep(ms);
    looks += 1;
    // A call that was under way fails by its deadline, and by then the look has found the cause.
    for (const plane of planes) plane.down(new ConsulError(looks % 2 === 1 ? "no-leader" : "timeout", "kv.put", "why"));
    for (const read of ["catalog", "pins", "events", "list"] as const)
      sources.reportRead(read, new ConsulError(looks % 3 === 2 ? "server" : "no-leader", "kv.get", "why"));
    if (clock.ms >= hour) ending.abort();
  };
  await every(
    clock,
    () => sources.pollIntervalMs,
    () => sources.look(never),
  )(ending.signal);
  expect(looks).toBeGreaterThan(3_000);
  agent.leader = { knownLeader: true };
  await sources.look(never);
  expect(lines).toEqual(["consul leader: Dependency is down", "consul leader: Dependency is up"]);
  expect(sources.silent()).toEqual([]);
});
