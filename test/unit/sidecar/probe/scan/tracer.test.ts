import type { PeerFault } from "../../../../../src/beacon/records/record.js";
import { type TracedLink, Tracer } from "../../../../../src/sidecar/probe/scan/tracer.js";
import { readHops } from "../../../../../src/sidecar/probe/scan/traceroute.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const { signal } = new AbortController();
const [GOOD, DEAD] = [
  ["10.0.0.1", "10.0.1.1", "10.0.9.1"],
  ["10.0.0.1", "10.0.2.1"],
];

/** Port 1 passes. Port 2 is in use, port 3 fails on the way back, and ports 4 and 5 fail on the way there. */
function setUp(isInstalled = true, deadHops = DEAD) {
  const clock = new VirtualTime(0);
  const traced: string[] = [];
  const linkTo = (peer: string): TracedLink => {
    const ports = [1, 2, 3, 4, 5].map((port) => ({ port, passes: port === 1, atMs: clock.nowMs() }));
    return { peer, address: `192.0.2.${peer.slice(-1)}`, port: 8862, ports };
  };
  const tracer = new Tracer({
    clock,
    linkTo,
    bridgeTo: async (address) => (address === "192.0.2.9" ? "br-7" : undefined),
    onTraced: () => {},
    traceroute: async ({ address }, sourcePort) => {
      traced.push(address);
      return sourcePort === 2 || !isInstalled ? undefined : { sourcePort, hops: sourcePort < 4 ? GOOD : deadHops };
    },
  });
  const fault = (peer: string): PeerFault => ({ peer, fault: { what: "dead-paths", sinceMs: clock.nowMs() } });
  const run = async (forMs: number): Promise<string[]> => {
    for (let ms = 0; ms < forMs; ms += 5_000) await tracer.traceNext(signal).then(() => clock.pass(5_000));
    return [...new Set(traced.splice(0))];
  };
  return { tracer, linkTo, fault, run };
}

describe("Tracer", () => {
  test("signs a route to a bridge without a trace, and still traces another link", async () => {
    const { tracer, fault, run } = setUp();
    tracer.onJudged([{ peer: "a-9", fault: { ...fault("a-9").fault, what: "no-answer" } }, fault("node-2")]);
    expect(await run(60_000)).toEqual(["192.0.2.2"]);
    expect(tracer.traces.map(({ bridge }) => bridge)).toEqual(["br-7", undefined]);
  });

  test("signs a passing flow and one that fails on the way there, while the fault lasts", async () => {
    const { tracer, fault, run } = setUp();
    tracer.onJudged([fault("node-2")]);
    await run(30_000);
    expect(tracer.traces).toMatchObject([
      { peer: "node-2", failingPorts: [2, 3, 4, 5], failing: { sourcePort: 4, hops: DEAD }, passing: { hops: GOOD } },
    ]);
    tracer.onJudged([]);
    expect(tracer.traces).toEqual([]);
  });

  test("traces each fault once, no short one, and one link in ten minutes, also on demand", async () => {
    const { tracer, linkTo, fault, run } = setUp();
    tracer.onJudged([fault("node-3"), fault("node-2")]);
    expect(await run(20_000)).toEqual([]);
    expect(await run(5_000)).toEqual(["192.0.2.2"]);
    expect((await tracer.traceOnDemand(linkTo("node-2"), signal)).failing?.hops).toEqual(DEAD);
    expect((await tracer.traceOnDemand(linkTo("node-4"), signal)).failing).toBeUndefined();
    expect(await run(595_000)).toEqual([]);
    expect(await run(5_000)).toEqual(["192.0.2.3"]);
    expect(await run(1_500_000)).toEqual([]);
  });

  test.each([
    ["a router", ["10.0.0.1"], 1],
    ["no hop", [], 0],
    ["the node itself", ["10.0.0.1", "192.0.2.2"], 0],
  ])("signs the trace of a link without replies only if it blames a hop: %s answers", async (_, hops, signed) => {
    const { tracer, fault, run } = setUp(true, hops);
    tracer.onJudged([{ peer: "node-2", fault: { ...fault("node-2").fault, what: "no-answer" } }]);
    expect(await run(30_000)).toEqual(["192.0.2.2"]);
    expect(tracer.traces).toHaveLength(signed);
  });

  test("signs only the failing ports without traceroute", async () => {
    const { tracer, fault, run } = setUp(false);
    tracer.onJudged([fault("node-2")]);
    await run(30_000);
    expect(tracer.traces).toEqual([
      { peer: "node-2", atMs: expect.any(Number), port: 8862, failingPorts: [2, 3, 4, 5] },
    ]);
  });
});

describe("readHops", () => {
  test.each([
    [
      "a silent router",
      " 1  10.0.0.1  0.1 ms *| 2  * *| 3  * 10.0.2.1  1 ms| 4  * *",
      { hops: ["10.0.0.1", "*", "10.0.2.1"] },
    ],
    ["three silent hops", " 1  * *| 2  * *| 3  * *| 4  10.0.0.1  1 ms", { hops: [] }],
    ["a firewall", " 1  fe80::1%eth0  1 ms| 2  fd00::2  1 ms !X *", { hops: ["fe80::1", "fd00::2"], isRejected: true }],
    ["a host without ARP", " 1  10.0.0.1  1 ms| 2  10.0.0.1  900 ms !H", { hops: ["10.0.0.1"] }],
    ["no hop at all", "", undefined],
  ])("reads %s", async (_, lines, expected) => {
    expect(await readHops(["traceroute to 10.0.9.9 (10.0.9.9), 16 hops max", ...lines.split("|")])).toEqual(expected);
  });
});
