import { type AgentSelf, ConsulError } from "../../../../src/agents/consul/api.js";
import { type NomadApi, NomadError } from "../../../../src/agents/nomad/api.js";
import { LocalNodeReader, type LocalNodeReaderDeps } from "../../../../src/sidecar/measure/local-node-reader.js";
import { measured } from "../../../../src/sidecar/measure/reading.js";
import { NOW_MS } from "../../../harness/records.js";

const { signal } = new AbortController();
const EMPTY_QUEUES = { intent: 0, event: 0, query: 0 };
const AGENT = { nodeName: "n1", zone: "west", rack: "r7", serfQueues: EMPTY_QUEUES } as AgentSelf;
const PROBED = { latencyUs: 1_234.6, jitterUs: 99.5, lossRatio: 0.01 };

/** Creates the reader of node n1, which has no Nomad. Consul's coordinates put its only peer 2 ms away. */
function fixture(overrides: Partial<LocalNodeReaderDeps> = {}) {
  const world = { monoMs: 0, summary: undefined as object | undefined, isConsulDown: false, agent: AGENT };
  const requests: string[] = [];
  const reader = new LocalNodeReader({
    consul: {
      self: async () => (requests.push("self"), world.agent),
      members: async () => ["n1", "n2"].map((name) => ({ name, address: "192.0.2.1", status: "alive" })),
      coordinate: async (node) => {
        if (world.isConsulDown) throw new ConsulError("unreachable", "coordinate.node", "connection refused");
        requests.push(node);
        const vector = [node === "n1" ? 0.001 : 0.002, 0, 0, 0, 0, 0, 0, 0];
        return { node, vector, error: 0.1, adjustment: 0, height: 0.0005 };
      },
    },
    nomad: {
      self: () => Promise.reject(new NomadError("unreachable", "agent.self", "connection refused")),
    } as unknown as NomadApi,
    price: { read: () => measured(10_000), isDefault: true },
    hostname: "n1",
    hostPaths: { kvm: "/nonexistent/kvm", engineSockets: [] },
    fallbackZone: "",
    extraCapabilities: ["gpu"],
    probeSummary: () => world.summary as never,
    extraReaders: [],
    clock: { monoMs: () => world.monoMs, nowMs: () => NOW_MS, sleep: async () => {} },
    random: () => 0.5,
    logger: { debug: () => {} } as never,
    ...overrides,
  });
  return { reader, world, requests, read: () => reader.read(world.agent, signal) };
}

describe("LocalNodeReader", () => {
  test("leaves out every value that needs Consul or Nomad if neither responds", async () => {
    expect(await fixture().reader.read(undefined, signal)).toStrictEqual({
      capabilities: ["gpu"],
      priceMicroUsdPerGb: 10_000,
      isDefaultPrice: true,
    });
  });

  test("uses the fallback zone last, and not in place of the zone of an agent that is down", async () => {
    let [nomadZone, isNomadDown] = [undefined as string | undefined, false];
    const never = new Promise(() => {});
    const node = () => ({ id: "id", zone: nomadZone, attributes: new Map([["unique.consul.name", "n1"]]) });
    const zoneWith = async (...agents: (AgentSelf | undefined)[]) => {
      const nomad = {
        self: async () => {
          if (isNomadDown) throw new NomadError("unreachable", "agent.self", "connection refused");
          return { isClient: true, nodeId: "id" };
        },
        node: (_: string, { index }: { index?: string }) =>
          index === undefined ? Promise.resolve({ ...node(), drivers: new Map(), devices: [], index: "1" }) : never,
        allocations: () => Promise.reject(new NomadError("permission", "allocations", "denied")),
      } as unknown as NomadApi;
      const { reader } = fixture({ fallbackZone: "fra", nomad });
      const zones = [];
      for (const agent of agents) zones.push((await reader.read(agent, signal)).zone);
      return zones;
    };
    const { zone: _, ...withoutZone } = AGENT;
    expect(await zoneWith(AGENT, undefined, withoutZone)).toEqual(["west", undefined, "fra"]);
    nomadZone = "eu-1a";
    expect(await zoneWith(withoutZone)).toEqual(["eu-1a"]);
    isNomadDown = true;
    expect(await zoneWith(withoutZone)).toEqual(["fra"]);
  });

  test("estimates the latency from coordinates until probes measure it", async () => {
    const { world, read } = fixture();
    const estimated = await read();
    expect(estimated).toMatchObject({ latency: { us: 2_000, source: "estimated" }, zone: "west", rack: "r7" });
    expect([estimated.jitterUs, estimated.lossRatio]).toEqual([undefined, undefined]);
    world.summary = PROBED;
    expect(await read()).toMatchObject({ latency: { us: 1_235, source: "measured" }, jitterUs: 100, lossRatio: 0.01 });
  });

  test("has no latency if no probed peer replies, although an estimate is cached", async () => {
    const { world, read } = fixture();
    await read();
    world.summary = { lossRatio: 1 };
    const { latency, lossRatio, coordinate } = await read();
    expect([latency, lossRatio, coordinate !== undefined]).toEqual([undefined, 1, true]);
  });

  test.each([
    ["no peer is probed", undefined, 15_000, ["n1", "n2"]],
    ["peers are probed", PROBED, 60_000, ["n1"]],
  ])("caches coordinates while %s, and rereads them after their TTL", async (_, summary, ttlMs, oneRead) => {
    const { world, read, requests } = fixture();
    world.summary = summary;
    await read();
    world.monoMs = ttlMs - 1;
    await read();
    expect(requests).toEqual(oneRead);
    world.monoMs = ttlMs;
    await read();
    expect(requests).toEqual([...oneRead, ...oneRead]);
  });

  test("drops an outdated estimate if the coordinate cannot be read", async () => {
    const { world, read } = fixture();
    await read();
    Object.assign(world, { isConsulDown: true, monoMs: 15_000 });
    const { latency, coordinate } = await read();
    expect([latency, coordinate]).toEqual([undefined, undefined]);
  });

  test("samples a Serf backlog at most every 15 s, and reports empty queues at once", async () => {
    const { world, read, requests } = fixture();
    const depthWith = async (event: number) => {
      world.agent = { ...AGENT, serfQueues: { ...EMPTY_QUEUES, event } };
      return (await read()).queueDepth;
    };
    expect([await depthWith(3), await depthWith(9), await depthWith(0)]).toEqual([3, 3, 0]);
    expect(requests.filter((request) => request === "self")).toHaveLength(2);
    world.monoMs = 15_000;
    expect(await depthWith(9)).toBe(9);
  });

  test("adds the values that features measure", async () => {
    const { read } = fixture({ extraReaders: [async () => ({ bandwidthUsedKbit: 700 })] });
    expect(await read()).toMatchObject({ bandwidthUsedKbit: 700, capabilities: ["gpu"] });
  });

  test("rejects with an unexpected error, unless the sidecar is stopping", async () => {
    const { reader } = fixture({ extraReaders: [() => Promise.reject(new Error("broken"))] });
    await expect(reader.read(AGENT, signal)).rejects.toThrow("broken");
    expect(await reader.read(AGENT, AbortSignal.abort())).toEqual({ capabilities: [] });
  });
});
