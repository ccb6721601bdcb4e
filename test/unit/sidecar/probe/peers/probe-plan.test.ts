import { type PeerStatus, planProbes } from "../../../../../src/sidecar/probe/peers/probe-plan.js";

const HEALTHY = {
  isAlive: true,
  hasLeft: false,
  wasProbed: false,
  isDelayed: false,
  isFellowServer: false,
  isObserved: false,
};

/** Returns the names in each role, for a node that wants `count` links. */
function plan(peers: Record<string, Partial<PeerStatus>>, count = 8) {
  const statuses = Object.entries(peers).map(([name, status]) => ({ name, ...HEALTHY, ...status }));
  const sampling = { self: "self", members: ["self", ...Object.keys(peers)], seed: "dc1", epoch: 0, count };
  const { linked, dead, observed } = planProbes(statuses, sampling);
  const namesOf = (some: PeerStatus[]) => some.map(({ name }) => name);
  return { linked: namesOf(linked), dead: namesOf(dead), observed: namesOf(observed) };
}

const twentyPeers = (status: Partial<PeerStatus>) =>
  Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`node-${String(index)}`, status]));

describe("planProbes", () => {
  test("keeps probing a dead peer only if it was probed and has not left", () => {
    expect(
      plan({
        alive: {},
        died: { isAlive: false, wasProbed: true },
        stranger: { isAlive: false },
        left: { isAlive: false, wasProbed: true, hasLeft: true },
      }),
    ).toEqual({ linked: ["alive"], dead: ["died"], observed: [] });
  });

  test("links the peers that have not left if all seem dead", () => {
    expect(
      plan({ a: { isAlive: false, wasProbed: true }, b: { isAlive: false }, c: { isAlive: false, hasLeft: true } }),
    ).toEqual({ linked: ["a", "b"], dead: [], observed: [] });
  });

  test("observes only peers that have no link", () => {
    const { linked, observed } = plan(twentyPeers({ isObserved: true }), 3);
    expect([linked.length, observed.length, new Set([...linked, ...observed]).size]).toEqual([3, 17, 20]);
  });

  test("links all fellow servers, beyond the wanted number", () => {
    expect(plan(twentyPeers({ isFellowServer: true }), 3).linked).toHaveLength(20);
  });

  test("keeps at most the wanted number of delayed links beside the sample", () => {
    const sample = plan(twentyPeers({}), 3).linked;
    expect(new Set(plan(twentyPeers({ isDelayed: true }), 3).linked)).toEqual(
      new Set([...sample, "node-0", "node-1", "node-2"]),
    );
  });
});
