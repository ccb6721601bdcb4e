/** Tests that the scanner draws no conclusion from a scan that could not run. The network is a model in virtual time. */
import type { ScanNetwork, ScanProbe, ScanTarget } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../../../../src/sidecar/probe/scan/scanner.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const TARGET: ScanTarget = {
  id: "b",
  address: "192.0.2.9",
  port: 8862,
  key: new Uint8Array(),
  mtu: 1_500,
  isFailed: false,
};
type Replies = (probes: readonly ScanProbe[], batch: number) => boolean[] | undefined;
const allPass: Replies = (probes) => probes.map(() => true);

function bench(repliesTo: Replies) {
  const clock = new VirtualTime(0);
  const world = { openError: undefined as Error | undefined, batches: 0 };
  const errors: (Error | undefined)[] = [];
  const network: ScanNetwork = {
    withFlows: (_, scan) => (world.openError === undefined ? scan() : Promise.reject(world.openError)),
    handshake: async () => "connected",
    exchange: (_, probes) => ({
      started: Promise.resolve(),
      replies: Promise.resolve(repliesTo(probes, world.batches++)),
    }),
  };
  const scanner = new Scanner({
    network,
    clock,
    random: seededRandom(1),
    intervalMs: 1_000,
    onResult: (error) => errors.push(error),
  });
  scanner.setTargets([TARGET]);
  /** Waits, runs the checks that are due by then, and returns the link's result. */
  const resultAfter = async (ms: number) => {
    await clock.pass(ms);
    scanner.tick();
    await clock.pass(1_000);
    return scanner.results().get(TARGET.id);
  };
  return { world, errors, resultAfter };
}

describe("Scanner", () => {
  test("reports that no source port is free, and tries again 5 s later", async () => {
    const { world, errors, resultAfter } = bench(allPass);
    const error = (world.openError = new Error("EADDRINUSE"));
    expect((await resultAfter(10_000))?.coverage).toBeUndefined();
    world.openError = undefined;
    expect((await resultAfter(5_000))?.coverage).toEqual({ paths: 32, packetBytes: 1_500 });
    expect(errors).toEqual([error, undefined]);
  });

  test.each<[string, Replies]>([
    ["a bandwidth test spoils the round", () => undefined],
    ["new flows fail in only one round", (probes, batch) => probes.map(({ flow }) => batch > 0 || flow === 0)],
    [
      "the link fails during the search for its MTU",
      (probes) =>
        probes.map(({ bytes = 0 }) => bytes === 0 && probes.every((probe) => (probe.bytes ?? 1_500) === 1_500)),
    ],
  ])("finds no fault if %s, and repeats the check 5 s later", async (_name, repliesTo) => {
    let isRepaired = false;
    const { resultAfter } = bench((probes, batch) => (isRepaired ? allPass : repliesTo)(probes, batch));
    const result = await resultAfter(10_000);
    expect([result?.faults, result?.coverage?.packetBytes]).toEqual([[], undefined]);
    isRepaired = true;
    expect(await resultAfter(5_000)).toMatchObject({ faults: [], coverage: { packetBytes: 1_500 } });
  });
});
