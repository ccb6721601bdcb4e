/** These tests simulate the load on Consul's servers. bench/simulate-cluster.ts does so for larger clusters. */
import { stateKey } from "../../../../src/beacon/records/consul-documents.js";
import { CLUSTER_WRITES_PER_S } from "../../../../src/sidecar/self/cadence.js";
import { firstWriteDelayMs } from "../../../../src/sidecar/publish/first-write.js";
import { ModelConsul } from "../../../harness/model-consul.js";
import { SimulatedCluster } from "../../../harness/simulated-cluster.js";
import { VirtualTime } from "../../../harness/virtual-time.js";

/**
 * Returns the bytes per second that the servers send per node in steady state, and the peak write rate over ten seconds
 * during the start.
 */
async function costOf(nodes: number): Promise<{ bytesPerS: number; startWritesPerS: number }> {
  const cluster = new SimulatedCluster({ nodes, reading: 5 });
  cluster.start();
  await cluster.time.pass(150_000);
  const before = cluster.consul.sentBytes;
  await cluster.time.pass(90_000);
  return {
    bytesPerS: (cluster.consul.sentBytes - before) / 90 / nodes,
    startWritesPerS: cluster.consul.peakWritesPerS(10),
  };
}

describe("a simulated cluster", () => {
  test("causes the same load per node with 15 and 45 nodes, and keeps the write budget when all start at once", async () => {
    const [small, large] = [await costOf(15), await costOf(45)];
    expect(small.bytesPerS).toBeLessThan(400);
    // The total load grows with an exponent of at most 1.1.
    expect(large.bytesPerS).toBeLessThan(small.bytesPerS * 3 ** 0.1);
    expect(large.startWritesPerS).toBeLessThanOrEqual(CLUSTER_WRITES_PER_S);
  }, 180_000);

  test("lists a bad link within 30 s and its recovery within 60 s, at two writes each", async () => {
    const cluster = new SimulatedCluster({ nodes: 6, asked: 1, reading: 5 });
    cluster.start();
    await cluster.time.pass(120_000);
    cluster.ask(1_000);
    await cluster.time.pass(60_000);
    cluster.disturb(3);
    await cluster.time.pass(30_000);
    expect(cluster.namedS).toHaveLength(3);
    cluster.calm();
    await cluster.time.pass(60_000);
    expect(cluster.calmS).toHaveLength(3);
    expect(cluster.faultWrites).toBe(3 * 2 * 2);
  }, 180_000);
});

describe("firstWriteDelayMs", () => {
  const delayIn = async (nodes: number, running: number) => {
    const time = new VirtualTime(1e12);
    const consul = new ModelConsul(time, nodes);
    const api = consul.api(consul.agents[0] as ModelConsul["agents"][number]);
    for (const { name } of consul.agents.slice(nodes - running))
      await api.kvPut(
        stateKey(name),
        JSON.stringify({ v: 1, state: { issuedAt: new Date(time.nowMs() - 100_000).toISOString() } }),
      );
    return firstWriteDelayMs(
      { consul: api, clock: time, random: () => 0.5 },
      "node-1",
      100_000,
      new AbortController().signal,
    );
  };

  it("delays the first write if no other sidecar runs yet", async () => expect(await delayIn(320, 0)).toBe(40_000));
  it("returns 0 if the other sidecars already run", async () => expect(await delayIn(320, 319)).toBe(0));
  it("returns 0 in a small cluster", async () => expect(await delayIn(5, 0)).toBe(0));
});
