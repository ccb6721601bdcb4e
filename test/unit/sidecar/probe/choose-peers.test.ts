import fc from "fast-check";
import {
  choosePeers,
  DEFAULT_PEER_COUNT,
  type SamplingInput,
  RESAMPLE_EPOCHS,
  possiblePeers,
} from "../../../../src/sidecar/probe/choose-peers.js";
import { seededRandom } from "../../../harness/seeded-random.js";

const size = 300;
const members = Array.from({ length: size }, (_, index) => `node-${index}`);
const random = seededRandom(42);
const places = new Map(members.map((id) => [id, { x: random() * 100, y: random() * 100 }]));

/** Round trips on a plane, in µs. */
function estimatesOf(self: string, of: Iterable<string> = members): Map<string, number> {
  const own = places.get(self) ?? { x: 0, y: 0 };
  return new Map(
    [...of].map((id) => {
      const { x, y } = places.get(id) ?? own;
      return [id, 1000 * Math.hypot(x - own.x, y - own.y)];
    }),
  );
}
const without = (of: readonly string[]): Map<string, undefined> => new Map(of.map((id) => [id, undefined]));
const drawOf = (self: string, epoch: number): SamplingInput => ({ self, members, seed: "dc1", epoch });
const choose = (
  self: string,
  epoch: number,
  usable: ReadonlyMap<string, number | undefined> = without(members),
): string[] => choosePeers(drawOf(self, epoch), usable);

test.each([
  ["with", true],
  ["without", false],
])("of many nodes, %s estimates, each is probed by several and none by many", (_name, estimated) => {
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

test("each node knows who may probe it, without asking", () => {
  const known = new Map(members.map((id) => [id, possiblePeers(drawOf(id, 7))]));
  // The peers' estimates come from their records, which a node reads of its relatives only.
  for (const id of members) {
    for (const peer of choose(id, 7, estimatesOf(id, known.get(id)))) expect(known.get(peer)).toContain(id);
    expect(known.get(id)?.size).toBeLessThan(130);
  }
});

test("if peers cannot be used, others take their places, which still know the node", () => {
  for (const self of members.slice(0, 50)) {
    const usable = without(members.filter((id) => !choose(self, 5).slice(0, 4).includes(id)));
    const peers = choose(self, 5, usable);
    expect(peers).toHaveLength(DEFAULT_PEER_COUNT);
    for (const peer of peers) expect(usable.has(peer) && possiblePeers(drawOf(peer, 5)).has(self)).toBe(true);
  }
});

test("two places of eight go to near peers", () => {
  for (const self of members.slice(0, 50)) {
    const estimates = estimatesOf(self);
    const ranked = members
      .filter((id) => id !== self)
      .sort((a, b) => (estimates.get(a) ?? 0) - (estimates.get(b) ?? 0));
    const ranks = choose(self, 5, estimates).map((id) => ranked.indexOf(id));
    expect(ranks.filter((rank) => rank < size / 5).length).toBeGreaterThanOrEqual(2);
  }
});

test("a quarter of the drawn places is drawn again each epoch, and all of them in four", () => {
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

test("the order of the members, and the node itself among them, change nothing", () => {
  const subset = fc.uniqueArray(fc.constantFrom(...members.slice(0, 60)), { maxLength: 40 });
  fc.assert(
    fc.property(subset, fc.integer({ min: 0, max: 1000 }), fc.integer({ min: 0, max: 12 }), (list, epoch, count) => {
      const common = { self: "node-0", seed: "dc1", epoch, count };
      const chosen = choosePeers({ ...common, members: list }, without(list));
      expect(choosePeers({ ...common, members: [...list].reverse().concat("node-0") }, without(list))).toEqual(chosen);
      expect(chosen).toHaveLength(Math.min(count, list.filter((id) => id !== "node-0").length));
    }),
  );
});

test("a member more or less moves few of the others' choices", () => {
  const fewer = members.slice(1);
  const moved = members
    .slice(1, 101)
    .filter(
      (self) =>
        choosePeers({ self, members: fewer, seed: "dc1", epoch: 5 }, without(fewer)).join() !== choose(self, 5).join(),
    );
  expect(moved.length).toBeLessThan(10);
});
