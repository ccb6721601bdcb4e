import { type AgentSelf, ConsulError } from "../../../../src/agents/consul/api.js";
import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { Registry } from "../../../../src/beacon/trust/registry.js";
import type { Readings } from "../../../../src/sidecar/measure/reading.js";
import { Publisher } from "../../../../src/sidecar/publish/publisher.js";
import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import { DEFAULT_LIMITS } from "../../../../src/sidecar/self/cadence.js";
import { loadSelf } from "../../../../src/sidecar/self/self.js";
import { KvStore } from "../../../harness/kv-store.js";
import { NOW_MS, state } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { tempDir } from "../../../harness/temp-dir.js";

let stateDir: string;
beforeEach(() => (stateDir = tempDir("ibrl-publisher-")));

const AGENT = {
  nodeName: "n1",
  nodeId: state().nodeId,
  datacenter: "dc1",
  address: "192.0.2.1",
  lanMembers: 3,
} as AgentSelf;

function fixture() {
  const clock = new VirtualTime(NOW_MS);
  const self = loadSelf({ stateDir, ...DEFAULT_LIMITS }, { logger: {} as never });
  const consul = new KvStore();
  const world = {
    agent: AGENT as AgentSelf | undefined,
    isAgentLocal: true,
    readings: { capabilities: [] } as Readings,
    checkOwnBeacon: async () => false,
  };
  const consulHealth = { poll: async () => world.agent, refused: false };
  const calls: string[] = [];
  const record = (name: string) => () => void calls.push(name);
  const publisher = new Publisher({
    clock,
    consul,
    consulHealth,
    self,
    pin: { recover: async () => false, isOwn: async () => false },
    reader: { read: async () => world.readings },
    stateFields: async () => ({}),
    signer: new RecordSigner(self, clock, 1),
    writes: {
      offer: record("offer"),
      republish: record("republish"),
      resetForNewCluster: record("reset"),
      eventBytes: 180,
    } as never,
    duplicates: { checkOwnBeacon: () => world.checkOwnBeacon() },
    registry: new Registry(new PinStore([])),
    peerRecords: { nodes: undefined },
    limits: DEFAULT_LIMITS,
    observer: { measured: () => {}, joined: () => {}, notJoined: record("not joined") },
    standalone: { node: "alone", address: "127.0.0.1" },
    advertiseAddr: undefined,
    isConsulHere: async () => world.isAgentLocal,
  });
  /** Publishes once, and returns the calls that this made. */
  const tick = async (signal = new AbortController().signal) => {
    await publisher.publish(signal);
    return calls.splice(0);
  };
  return { self, consul, consulHealth, world, tick };
}

describe("Publisher", () => {
  test("signs under its standalone name and writes nothing until an agent responds", async () => {
    const { self, world, tick } = fixture();
    world.agent = undefined;
    expect(await tick()).toEqual([]);
    expect(self.newest?.beacon.record).toMatchObject({ node: "alone", datacenter: "standalone" });
    expect(self.records).toBeUndefined();
    world.agent = AGENT;
    expect(await tick()).toEqual(["reset", "offer"]);
    expect(self.records?.beacon.record).toMatchObject({ node: "n1", datacenter: "dc1" });
  });

  test("reports a failure to join, and stays standalone", async () => {
    const { self, consul, tick } = fixture();
    consul.kvGet = () => Promise.reject(new ConsulError("no-leader", "kv.get", "no leader"));
    expect([await tick(), self.membership.state]).toEqual([["not joined"], "standalone"]);
  });

  test("signs nothing through an agent on another host", async () => {
    const { self, world, tick } = fixture();
    world.isAgentLocal = false;
    expect([await tick(), self.newest]).toEqual([[], undefined]);
  });

  test("signs nothing after the sidecar has begun to stop", async () => {
    const { self, tick } = fixture();
    expect([await tick(AbortSignal.abort()), self.newest]).toEqual([["reset"], undefined]);
  });

  test("republishes at once if the node's address changes", async () => {
    const { self, world, tick } = fixture();
    await tick();
    world.agent = { ...AGENT, address: "192.0.2.2" };
    expect([await tick(), self.records?.state.record.address]).toEqual([["republish", "offer"], "192.0.2.2"]);
  });

  test("keeps writing if the token may not read the agent, but only after it has joined", async () => {
    const { world, consulHealth, tick } = fixture();
    [world.agent, consulHealth.refused] = [undefined, true];
    expect(await tick()).toEqual([]);
    world.agent = AGENT;
    await tick();
    world.agent = undefined;
    expect(await tick()).toEqual(["offer"]);
  });

  test.each([
    ["other-process", true, ["republish", "offer"]],
    ["copied", false, []],
  ] as const)("on the problem %s, writes a last record: %s", async (problem, mustRepublish, lastCalls) => {
    const { self, world, tick } = fixture();
    await tick();
    world.checkOwnBeacon = async () => (self.problems.set(problem, "n2"), mustRepublish);
    expect([await tick(), await tick()]).toEqual([lastCalls, []]);
  });

  test("explains a Consul node name that a record cannot hold", async () => {
    const { self, world, tick } = fixture();
    world.agent = { ...AGENT, nodeName: "web 1" };
    expect(await tick()).toEqual(["reset"]);
    expect(self.problems.list()[0]?.detail).toContain('name "web 1" cannot be used');
  });

  test("writes nothing while a reading is invalid, and clears the problem afterwards", async () => {
    const { self, world, tick } = fixture();
    world.readings = { capabilities: [], queueDepth: -1 };
    expect(await tick()).toEqual(["reset"]);
    expect(self.problems.list()[0]?.detail).toContain("its record is not valid");
    world.readings = { capabilities: [] };
    expect([await tick(), self.problems.list()]).toEqual([["offer"], []]);
  });
});
