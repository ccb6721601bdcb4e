/** Tests which losses the scanner of one link names `new-flows`, in virtual time. */
import type { ScanFlow } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../../../../src/sidecar/probe/scan/scanner.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

interface Flow extends ScanFlow {
  /** A number between 0 and 1, by which a switch would choose the flow's path. */
  hash: number;
  isAnswered: boolean;
}

/** Returns the probability that a probe is lost. */
type Loss = (flow: Flow, second: number) => number;

const SEEDS = [1, 2, 3];

/** Returns the link's faults at every fifth second of ten minutes, which follow a minute without loss. */
async function faultsWith(loss: Loss, seed: number) {
  const [clock, random] = [new VirtualTime(0), seededRandom(seed)];
  const newFlow = (hash = random()): Flow => ({ hash, isAnswered: false, close: () => {} });
  const regular = newFlow(1);
  const passes = (flow: Flow): boolean => {
    const second = clock.nowMs() / 1_000 - 60;
    const hasReply = second < 0 || random() >= loss(flow, second);
    flow.isAnswered ||= hasReply;
    return hasReply;
  };
  const scanner = new Scanner({
    clock,
    random,
    intervalMs: 1_000,
    onResult: () => {},
    network: {
      openFlow: async () => newFlow(),
      probe: async (_, { flow = regular }) => passes(flow as Flow) || clock.sleep(1_000).then(() => false),
      handshake: async () => "connected",
      replaceRegularPort: async () => {},
    },
  });
  scanner.setTargets([{ id: "b", address: "10.0.0.2", port: 1, key: new Uint8Array(), mtu: 1_500, isFailed: false }]);
  const seen = [];
  for (let sequence = 0; sequence < 660; sequence += 1) {
    const sample = { outcome: passes(regular) ? "discarded" : "lost", sequence, sentAtMs: clock.nowMs() };
    scanner.onSample("b", sample as Parameters<Scanner["onSample"]>[1]);
    await clock.pass(1_000);
    if (sequence % 5 !== 0) continue;
    scanner.tick();
    if (sequence >= 60) seen.push(scanner.results().get("b")?.faults ?? []);
  }
  return seen;
}

const codesOf = (seen: Awaited<ReturnType<typeof faultsWith>>) => [...new Set(seen.flat().map(({ what }) => what))];

describe("Scanner: a share of the new flows", () => {
  test.each([0.3, 0.45, 0.7])("names a share of %d within three minutes, and nothing else", async (share) => {
    for (const seed of SEEDS) {
      const seen = await faultsWith(({ isAnswered }) => (isAnswered ? 0 : share), seed);
      expect(codesOf(seen)).toEqual(["new-flows"]);
      expect(seen.slice(180 / 5).filter((faults) => faults.length === 0)).toEqual([]);
      expect(Math.abs((seen.at(-1)?.[0]?.shareRatio ?? 0) - share)).toBeLessThan(0.12);
    }
  });

  test("ends the fault after the repair, and leaves no loss behind", async () => {
    for (const seed of SEEDS) {
      const seen = await faultsWith(({ isAnswered }, second) => (isAnswered || second > 240 ? 0 : 0.4), seed);
      expect([codesOf(seen), seen.at(-1)]).toEqual([["new-flows"], []]);
    }
  });

  test.each<[string, Loss]>([
    ...[0.003, 0.02, 0.1, 0.3, 0.5, 0.7].map((ratio): [string, Loss] => [`a plain loss of ${ratio}`, () => ratio]),
    ["a loss that comes and goes", (_, second) => (second % 40 < 8 ? 0.6 : 0)],
    ["a hiccup every ten seconds", (_, second) => Number(second % 10 < 0.9)],
    ["dead paths", ({ hash }) => Number(hash < 0.3)],
    ["dead paths and a slight loss", ({ hash }) => (hash < 0.3 ? 1 : 0.02)],
    ["dead paths that come and go", ({ hash }, second) => Number(hash < 0.3 && second % 60 < 30)],
    ["paths that lose half", ({ hash }) => (hash < 0.3 ? 0.5 : 0)],
    ["paths that lose nearly all", ({ hash }) => (hash < 0.3 ? 0.9 : 0)],
  ])("does not give that name to %s", async (_, loss) => {
    for (const seed of SEEDS) expect(codesOf(await faultsWith(loss, seed))).not.toContain("new-flows");
  });
});
