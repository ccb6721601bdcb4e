import type { PortTest } from "../../../../src/beacon/records/codecs/reach-codec.js";
import type { Endpoint } from "../../../../src/features/reach/greeting.js";
import { type OfferingAllocation, OfferedPorts } from "../../../../src/features/reach/offered-ports.js";
import { type CallerState, OwnResults } from "../../../../src/features/reach/own-results.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { tempDir } from "../../../harness/temp-dir.js";

const ADDRESS = "10.0.0.2";
const OWN = { allocationId: "own", port: 20_002 };

/** Allocation N is a web server in bridge mode with the port 25000 + N. A lower N is older. */
function web(n: number, more: Partial<OfferingAllocation> = {}, traits: object = {}): OfferingAllocation {
  const endpoint = { address: ADDRESS, port: 25_000 + n };
  const inner = { address: `172.26.64.${n}`, port: 80 };
  return {
    id: `web-${n}`,
    namespace: "default",
    jobId: "web",
    source: undefined,
    clientStatus: "running",
    desiredStatus: "run",
    createdAtMs: n,
    endpoints: [endpoint],
    dynamicPorts: [{ ...endpoint, inner, isForwarded: true, isCallable: true, ...traits }],
    ...more,
  };
}

/** The callers' states reach the client only when it rereads them, as in a large cluster. */
function clientWith(allocations: OfferingAllocation[], stateDir = tempDir("reach")) {
  const clock = manualClock();
  const world = { allocations, address: ADDRESS, silent: [] as string[], closed: [] as number[], reads: 0 };
  const dialed = new Set<string>();
  const listener = {
    endpoint: undefined as Endpoint | undefined,
    listenAt: async (wanted: Endpoint | undefined) => void (listener.endpoint = wanted),
  };
  const ports = new OfferedPorts({
    clock,
    listener,
    own: OWN,
    dial: async ({ address }) => {
      dialed.add(address);
      return world.silent.includes(address) ? { what: "refused" } : { what: "connected", line: "" };
    },
  });
  let signed: PortTest[] = [];
  let states: CallerState[] = [];
  const results = new OwnResults({
    clock,
    stateDir,
    ports,
    logger: { warn: () => {} },
    node: () => "host-2",
    callers: () => states,
    reread: async () => {
      world.reads += 1;
      states = ["host-3", "host-4"].map((node) => ({ node, portTests: signed }));
    },
  });
  results.load();
  const run = async (seconds: number) => {
    for (const endMs = clock.ms + seconds * 1_000; clock.ms < endMs; clock.ms += 5_000) {
      const node = { allocationAddress: world.address, pool: "default", datacenter: "dc1" };
      await ports.observe(node, world.allocations);
      await ports.checkContainers();
      await results.update(new AbortController().signal);
      signed = [OWN.port, ...(ports.offer()?.containerPorts ?? [])].map((port) => ({
        peer: "host-2",
        address: world.address,
        port,
        ...(world.closed.includes(port) && { failure: { what: "blocked", sinceMs: 0 } }),
      }));
    }
    return results.offer();
  };
  return { world, run, dialed, stateDir };
}

describe("OfferedPorts", () => {
  test("offers the two oldest containers that answer on the client, and never connects to a database", async () => {
    const database = web(1, {}, { isCallable: false });
    const { world, run, dialed } = clientWith([web(5), web(4), web(3), web(2), database]);
    world.silent = ["172.26.64.2"];
    expect(await run(5)).toEqual({
      address: ADDRESS,
      group: "default/dc1/",
      sinceMs: 0,
      hostPort: 20_002,
      containerPorts: [25_003, 25_004],
      usesContainerPorts: true,
    });
    expect(dialed).not.toContain("172.26.64.1");
    dialed.clear();
    await run(600);
    expect([...dialed].sort()).toEqual(["172.26.64.2", "172.26.64.3", "172.26.64.4"]);
  });

  test("finds a container that answers behind many that never do", async () => {
    const { world, run } = clientWith(Array.from({ length: 30 }, (_, i) => web(i + 1)));
    world.silent = Array.from({ length: 29 }, (_, i) => `172.26.64.${i + 1}`);
    expect((await run(45))?.containerPorts).toEqual([25_030]);
  });

  test("withdraws a container at once if Nomad stops it, and within 15 s if it stops listening", async () => {
    const { world, run } = clientWith([web(1), web(2)]);
    await run(5);
    world.allocations = [web(1, { desiredStatus: "stop" }), web(2)];
    world.silent = ["172.26.64.2"];
    expect((await run(5))?.containerPorts).toEqual([25_002]);
    expect((await run(10))?.containerPorts).toBeUndefined();
  });

  test.each([
    ["hypercore-ibrl-controller", undefined],
    ["api", true],
  ])("tells whether the job %s is a user's workload", async (jobId, expected) => {
    const { run } = clientWith([web(1, { jobId }, { isForwarded: false, isCallable: false })]);
    expect((await run(5))?.usesHostPorts).toBe(expected);
  });

  test("follows the node's address, and gives the port up if Nomad assigns it to a job there", async () => {
    const { world, run } = clientWith([web(1)]);
    await run(60);
    world.address = "10.0.1.2";
    const offer = await run(5);
    expect(offer).toMatchObject({ address: "10.0.1.2", hostPort: 20_002, sinceMs: 60_000 });
    expect([offer?.containerPorts, offer?.reachedPorts]).toEqual([undefined, undefined]);
    world.allocations = [web(2, { clientStatus: "pending", endpoints: [{ address: "10.0.1.2", port: 20_002 }] })];
    expect((await run(5))?.hostPort).toBeUndefined();
  });
});

describe("OwnResults", () => {
  test("learns with one read which ports are reached, and remembers that after a restart", async () => {
    const first = clientWith([web(1)]);
    expect((await first.run(3_600))?.reachedPorts).toEqual([20_002, 25_001]);
    expect(first.world.reads).toBe(1);
    expect((await clientWith([web(1), web(2)], first.stateDir).run(5))?.reachedPorts).toEqual([20_002, 25_001]);
  });

  test("keeps closed containers beyond the last one and a restart, until another is reached", async () => {
    const first = clientWith([web(1)]);
    await first.run(60);
    first.world.closed = [25_001];
    await first.run(60);
    first.world.allocations = [];
    expect(await first.run(5)).toMatchObject({ containersClosedSinceMs: 120_000, reachedPorts: [20_002] });

    const second = clientWith([], first.stateDir);
    expect((await second.run(600))?.containersClosedSinceMs).toBe(120_000);
    second.world.allocations = [web(2)];
    expect((await second.run(5))?.containersClosedSinceMs).toBe(120_000);
    expect((await second.run(35))?.containersClosedSinceMs).toBeUndefined();
  });

  test("remembers whether its own port was closed along with the last containers", async () => {
    const { world, run, stateDir } = clientWith([web(1)]);
    world.closed = [20_002, 25_001];
    expect((await run(60))?.failedBehindFirewall).toBe(true);
    expect((await clientWith([], stateDir).run(60))?.failedBehindFirewall).toBe(true);
    world.closed = [25_001];
    await run(60);
    world.allocations = [];
    const offer = await run(5);
    expect([offer?.containersClosedSinceMs, offer?.failedBehindFirewall]).toEqual([expect.any(Number), undefined]);
  });

  test("does not call the containers closed if one of two is reached", async () => {
    const { world, run } = clientWith([web(1), web(2)]);
    world.closed = [25_001];
    const offer = await run(60);
    expect([offer?.reachedPorts, offer?.containersClosedSinceMs]).toEqual([[20_002, 25_002], undefined]);
  });
});
