/** Scans a peer whose sidecar keeps stalling, in virtual time. */
import { scanNow } from "../../../../../src/sidecar/probe/scan/on-demand-scan.js";
import type { ScanNetwork, ScanTarget } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../../../../src/sidecar/probe/scan/scanner.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const TARGET: ScanTarget = {
  id: "b",
  address: "192.0.2.9",
  port: 8862,
  key: Buffer.alloc(32),
  mtu: 1_500,
  isFailed: false,
};
const TIMEOUT_MS = 1_000;

interface Peer {
  stallMs: number;
  everyMs: number;
  lossRatio?: number;
  /** If this is false, the replies do not show the stalls, as from a host without the kernel's timestamps. */
  showsStalls?: boolean;
}

function model({ stallMs, everyMs, lossRatio = 0, showsStalls = true }: Peer) {
  const clock = new VirtualTime(1_000_000);
  const random = seededRandom(1);
  const probe = async (onStall?: () => void): Promise<boolean> => {
    const waitMs = random() < lossRatio ? Infinity : Math.max(1, stallMs - ((clock.monoMs() + everyMs / 2) % everyMs));
    if (showsStalls && waitMs >= 100 && waitMs < Infinity) clock.after(waitMs, () => onStall?.());
    await clock.sleep(Math.min(waitMs, TIMEOUT_MS));
    return waitMs < TIMEOUT_MS;
  };
  const network: ScanNetwork = {
    openFlow: async () => ({ close: () => {} }),
    probe: (_target, { onStall }) => probe(onStall),
    handshake: async () => "connected",
    replaceRegularPort: async () => {},
  };
  return { clock, random, network, probe };
}

/** Returns the faults and rate limits that twenty minutes of scans find. The peer asks for an examination each minute. */
async function findings(peer: Peer): Promise<string[]> {
  const { clock, random, network, probe } = model(peer);
  const found = new Set<string>();
  const onRateLimit = (): void => void found.add("rate limit");
  const scanner = new Scanner({ network, clock, random, intervalMs: 1_000, onResult: () => {}, onRateLimit });
  scanner.setTargets([TARGET]);
  let isInFlight = false;
  for (let sequence = 0; sequence < 1_200; sequence += 1) {
    const head = { sequence, sentAtMs: clock.nowMs(), reflectorSequence: sequence, reordered: false };
    if (!isInFlight)
      void probe(() => scanner.onPeerStall("b", head.sentAtMs)).then((hasReply) => {
        isInFlight = false;
        scanner.onSample("b", { ...head, outcome: hasReply ? "discarded" : "lost" });
      });
    isInFlight = true;
    scanner.onScanRequest("b", 9);
    scanner.tick();
    for (const { what } of scanner.results().get("b")?.faults ?? []) found.add(what);
    await clock.pass(900 + Math.round(200 * random()));
  }
  scanner.setTargets([]);
  return [...found];
}

describe("the scans of a peer whose sidecar stalls", () => {
  test.each<Peer>([
    { stallMs: 1_500, everyMs: 2_500 },
    { stallMs: 1_400, everyMs: 47_000 },
    { stallMs: 2_500, everyMs: 19_000 },
    { stallMs: 6_000, everyMs: 31_000 },
  ])("find neither loss nor a rate limit, which they would without the peer's timestamps: %o", async (peer) => {
    expect(await findings(peer)).toEqual([]);
    expect(await findings({ ...peer, showsStalls: false })).not.toEqual([]);
  });

  test("still find what the network loses between the stalls", async () => {
    expect(await findings({ stallMs: 1_500, everyMs: 10_000, lossRatio: 0.1 })).toContain("loss");
  });

  test.each([0, 0.2])("count only the network's loss of %d on demand", async (lossRatio) => {
    const { clock, random, network } = model({ stallMs: 1_500, everyMs: 10_000, lossRatio });
    const scanning = scanNow(TARGET, { network, clock, random, signal: new AbortController().signal });
    await clock.pass(40_000);
    const { lost, isLossy } = await scanning;
    expect({ hasLost: lost > 0, isLossy }).toEqual({ hasLost: lossRatio > 0, isLossy: lossRatio > 0 });
  });
});
