import { stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import type { RecordDigest } from "../../../../../src/beacon/records/record-digest.js";
import { Backoff } from "../../../../../src/runtime/limits/backoff.js";
import { computeCadence, DEFAULT_LIMITS } from "../../../../../src/sidecar/self/cadence.js";
import { ClockSampler } from "../../../../../src/sidecar/watch/clocks/clock-sampler.js";
import { ClockWatch } from "../../../../../src/sidecar/watch/clocks/clock-watch.js";
import { ModelConsul } from "../../../../harness/model-consul.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { keyHex } from "../../../../harness/rotations.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const stopping = new AbortController();
afterAll(() => stopping.abort());

/** Runs the sampler of node n4. Its five peers write their states every 100 s, with the given clock offsets. */
async function start({ beaconEvents = false, size = 6, aheadMs = {} as Record<string, number> }) {
  const clock = new VirtualTime(NOW_MS);
  const model = new ModelConsul(clock, 1);
  const consul = model.api(model.agents[0] as ModelConsul["agents"][number]);
  const names = Array.from({ length: size }, (_, i) => `n${i + 1}`);
  const clocks = new ClockWatch(clock, { key: keyHex(4) });
  const [readKeys, dead] = [new Set<string>(), new Set<string>()];
  const sampler = new ClockSampler({
    consul: { kvGet: (key, options) => (readKeys.add(key), consul.kvGet(key, options)) },
    clock,
    backoff: () => new Backoff(() => 0),
    self: {
      nodeRef: { node: "n4", datacenter: "dc1" },
      cadence: computeCadence(size, 180, { ...DEFAULT_LIMITS, beaconEvents }),
    },
    peerRecords: {
      nodes: new Map(names.map((node) => [node, {} as RecordDigest])),
      isAlive: (node) => !dead.has(node),
    },
    syncPin: async () => {},
    onState: (state, isBacklog) => clocks.observe(state, true, isBacklog),
  });
  let sequence = 0;
  /** All nodes write, and a publish interval passes, in which the given nodes send events. */
  const publish = async (...sendingEvents: string[]) => {
    sequence += 1;
    for (const [i, node] of names.slice(0, 6).entries()) {
      const issuedAtMs = clock.nowMs() + (aheadMs[node] ?? 0);
      await consul.kvPut(stateKey(node), stateDocument(verifiedState({ node, sequence, issuedAtMs }, identity(i + 1))));
    }
    await clock.pass(100_000);
    for (const node of sendingEvents) sampler.noteEvent(node);
  };
  await publish();
  void sampler.run(stopping.signal);
  await clock.pass(10_000);
  return { clocks, readKeys, dead, publish };
}

describe("ClockSampler", () => {
  test("reads only the next three nodes, and takes no sample from a state that waited in KV", async () => {
    const { clocks, readKeys, publish } = await start({});
    expect([...readKeys]).toEqual(["n5", "n6", "n1"].map(stateKey));
    expect(clocks.faults()).toEqual({ peers: new Map() });
    await publish();
    expect(clocks.faults()).toEqual({ medianMs: 0, peers: new Map() });
  });

  test.each([30_000, -3_600_000])("finds a peer whose clock is off by %d ms after one write", async (offsetMs) => {
    const { clocks, publish } = await start({ aheadMs: { n6: offsetMs } });
    await publish();
    expect(clocks.faults()).toEqual({ medianMs: 0, peers: new Map([["n6", offsetMs]]) });
  });

  test("finds that this node's own clock is wrong", async () => {
    const { clocks, publish } = await start({ aheadMs: { n5: 600_000, n6: 600_000, n1: 600_000 } });
    await publish();
    expect(clocks.faults()).toMatchObject({ whose: "own", medianMs: 600_000 });
  });

  test("in a mixed cluster, reads only the nodes that send no events", async () => {
    const { readKeys, publish } = await start({ beaconEvents: true });
    for (let i = 0; i < 4; i += 1) await publish("n5", "n1");
    expect([...readKeys]).toEqual([stateKey("n6")]);
  });

  test("replaces a node that has failed", async () => {
    const { clocks, dead, publish } = await start({ aheadMs: { n2: 30_000 } });
    dead.add("n6");
    for (let i = 0; i < 3; i += 1) await publish();
    expect(clocks.faults().peers).toEqual(new Map([["n2", 30_000]]));
  });

  test("reads nothing in a cluster that is too large for user events", async () => {
    const { readKeys, publish } = await start({ size: 126 });
    await publish();
    expect([...readKeys]).toEqual([]);
  });
});
