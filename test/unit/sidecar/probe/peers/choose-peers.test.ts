import * as fc from "fast-check";
import {
  choosePeers,
  DEFAULT_PEER_COUNT,
  type PeerSamplingParams,
  RESAMPLE_EPOCHS,
  possiblePeers,
} from "../../../../../src/sidecar/probe/peers/choose-peers.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

const size = 300;
const members = Array.from({ length: size }, (_, index) => `node-${index}`);
const random = seededRandom(42);
const places = new Map(members.map((id) => [id, { x: random() * 100, y: random() * 100 }]));

/** Returns round-trip times in µs, modelled as distances on a plane. */
function estimatesOf(self: string, of: Iterable<string> = members): Map<string, number> {
  const own = places.get(self) ?? { x: 0, y: 0 };
  return new Map(
    [...of].map((id) => {
      const { x, y } = places.get(id) ?? own;
      return [id, 1000 * Math.hypot(x - own.x, y - own.y)];
    }),
  );
}
const withoutEstimates = (of: readonly string[]): Map<string, undefined> => new Map(of.map((id) => [id, undefined]));
const samplingInputOf = (self: string, epoch: number): PeerSamplingParams => ({ self, members, seed: "dc1", epoch });
const choose = (
  self: string,
  epoch: number,
  usable: ReadonlyMap<string, number | undefined> = withoutEstimates(members),
): string[] => choosePeers(samplingInputOf(self, epoch), usable);

describe("choosePeers", () => {
  test.each([
    ["with", true],
    ["without", false],
  ])("spreads the probes evenly over 300 nodes, %s latency estimates", (_name, estimated) => {
    const count = new Map(members.map((id) => [id, 0]));
    for (const id of members) {
      const peers = choose(id, 5, estimated ? estimatesOf(id) : undefined);
      expect(new Set(peers).size).toBe(DEFAULT_PEER_COUNT);
      expect(peers).toHaveLength(DEFAULT_PEER_COUNT);
      expect(peers).not.toContain(id);
      for (const peer of peers) count.set(peer, (count.get(peer) ?? 0) + 1);
    }
    expect(Math.min(...count.values())).toBeGreaterThanOrEqual(3);
    expect(Math.max(...count.values())).toBeLessThanOrEqual(4 * DEFAULT_PEER_COUNT);
  });

  test("chooses only peers whose possiblePeers include the chooser", () => {
    const known = new Map(members.map((id) => [id, possiblePeers(samplingInputOf(id, 7))]));
    // Estimates come from the peers' records, which a node reads only for its possible peers.
    for (const id of members) {
      for (const peer of choose(id, 7, estimatesOf(id, known.get(id)))) expect(known.get(peer)).toContain(id);
      expect(known.get(id)?.size).toBeLessThan(130);
    }
  });

  test("replaces unusable peers with others that also expect the node", () => {
    for (const self of members.slice(0, 50)) {
      const unusable = choose(self, 5).slice(0, 4);
      const usable = withoutEstimates(members.filter((id) => !unusable.includes(id)));
      const peers = choose(self, 5, usable);
      expect(peers).toHaveLength(DEFAULT_PEER_COUNT);
      for (const peer of peers)
        expect(usable.has(peer) && possiblePeers(samplingInputOf(peer, 5)).has(self)).toBe(true);
    }
  });

  test("chooses at least two near peers among eight", () => {
    for (const self of members.slice(0, 50)) {
      const estimates = estimatesOf(self);
      const ranked = members
        .filter((id) => id !== self)
        .sort((a, b) => (estimates.get(a) ?? 0) - (estimates.get(b) ?? 0));
      const ranks = choose(self, 5, estimates).map((id) => ranked.indexOf(id));
      expect(ranks.filter((rank) => rank < size / 5).length).toBeGreaterThanOrEqual(2);
    }
  });

  test("resamples a quarter of the peers in each epoch, and nearly all within four", () => {
    let kept = 0;
    let keptInFour = 0;
    for (const self of members.slice(0, 100)) {
      const now = choose(self, 8);
      kept += choose(self, 9).filter((id) => now.includes(id)).length;
      keptInFour += choose(self, 8 + RESAMPLE_EPOCHS).filter((id) => now.includes(id)).length;
    }
    expect(kept / 800).toBeGreaterThan(0.7);
    expect(kept / 800).toBeLessThan(0.8);
    expect(keptInFour / 800).toBeLessThan(0.1);
  });

  test("ignores the order of the members, and whether they include the node itself", async () => {
    const subset = fc.uniqueArray(fc.constantFrom(...members.slice(0, 60)), { maxLength: 40 });
    await fc.assert(
      fc.property(subset, fc.integer({ min: 0, max: 1000 }), fc.integer({ min: 0, max: 12 }), (list, epoch, count) => {
        const common = { self: "node-0", seed: "dc1", epoch, count };
        const chosen = choosePeers({ ...common, members: list }, withoutEstimates(list));
        expect(
          choosePeers({ ...common, members: [...list].reverse().concat("node-0") }, withoutEstimates(list)),
        ).toEqual(chosen);
        expect(chosen).toHaveLength(Math.min(count, list.filter((id) => id !== "node-0").length));
      }),
    );
  });

  test("changes few choices when one member leaves", () => {
    const fewer = members.slice(1);
    const moved = members
      .slice(1, 101)
      .filter(
        (self) =>
          choosePeers({ self, members: fewer, seed: "dc1", epoch: 5 }, withoutEstimates(fewer)).join() !==
          choose(self, 5).join(),
      );
    expect(moved.length).toBeLessThan(10);
  });
});
