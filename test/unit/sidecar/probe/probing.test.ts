/** What a node says of its own network while its peers die, while it is cut off, and while Consul is away. */
import { jest } from "@jest/globals";
import { peerAddress, ProbingNode, STARTS_AT_MS } from "../../../harness/probing-node.js";

jest.setTimeout(60_000); // minutes pass in each, and a busy machine has little time for them

let node: ProbingNode;
afterEach(() => node.stop());

async function started(peers: number): Promise<ProbingNode> {
  node = new ProbingNode(peers);
  await node.pass(60_000);
  expect(node.probing.headline()).toMatchObject({ peersProbed: peers, peersAnswering: peers, lossRatio: 0 });
  return node;
}
const kill = (...dead: number[]) => dead.forEach((n) => node.unreachable.add(peerAddress(n)));
const WELL = { lossRatio: 0, latencyUs: expect.closeTo(4_000, 0), jitterUs: expect.any(Number) };

test.each([
  [3, [1]],
  [4, [1]],
  [4, [1, 2]],
])("of %i peers %j die: at no moment does that show in the node's own numbers", async (peers, dead) => {
  await started(peers);
  kill(...dead);
  for (let second = 0; second < 60; second += 1) {
    if (second === 12) node.consulSays((n) => !dead.includes(n));
    await node.pass(1_000);
    expect(node.probing.headline()).toMatchObject(WELL);
  }
  expect(node.probing.headline()).toMatchObject({ peersProbed: peers - dead.length });
});

const probed = () => node.probing.halves().filter(({ sent }) => sent > 0);
const faults = () => probed().flatMap(({ peer, faults: all = [] }) => all.map(({ what }) => `${peer} ${what}`));

test.each([
  ["release 0.1, and there is no copy", undefined, false],
  ["release 0.1, also if there is a copy", undefined, true],
  ["a later release, and there is no copy", "0.2.0", false],
  ["a later release, also if there is a copy", "0.2.0", true],
])("the silence of a peer is a fault if it has %s", async (_, version, isCopied) => {
  node = new ProbingNode(40, 8);
  for (let n = 1; n <= 40; n += 1) node.publish(n, n, 8862, version);
  if (isCopied) node.copyJoins();
  await node.pass(65_000);
  const [peer, lists] = [probed()[0]?.peer ?? "", node.lists];
  kill(Number(peer.slice(5)));
  await node.pass(45_000);
  expect(faults()).toEqual([`${peer} no-answer`]);
  expect(node.lists - lists).toBe(0);
});

test("while strangers probe it all the time, a peer's death is still taken from Consul within seconds", async () => {
  node = new ProbingNode(4);
  for (let second = 0; second < 65; second += 1) {
    node.strangers += 1;
    if (second === 20) kill(1);
    if (second === 60) node.consulSays((n) => n !== 1);
    await node.pass(1_000);
  }
  expect(probed().map(({ peer }) => peer)).toEqual(["node-2", "node-3", "node-4"]);
});

test("three of four peers die: the last values hold, but not for long unless Consul tells that they are dead; then the fourth shows them", async () => {
  await started(4);
  kill(1, 2, 3);
  for (let second = 0; second < 30; second += 1) {
    await node.pass(1_000);
    expect(node.probing.headline()).toMatchObject(WELL);
  }
  await node.pass(10_000);
  expect(node.probing.headline()).toEqual({ peersProbed: 4, peersAnswering: 1 });
  node.consulSays((n) => n === 4);
  await node.pass(6_000);
  expect(node.probing.headline()).toMatchObject(WELL);
  await node.pass(60_000);
  expect(node.probing.headline()).toMatchObject(WELL);
});

test("with more peers than links, all others are observed in turn; its own numbers come from its links", async () => {
  node = new ProbingNode(20, 8);
  await node.pass(300_000);
  const halves = node.probing.halves();
  const linked = halves.filter(({ sent }) => sent > 0).map(({ peer }) => peer);
  expect(linked).toHaveLength(8);
  const others = node.known
    .map(({ name }) => name)
    .filter((name) => !linked.includes(name))
    .sort();
  expect(node.probing.observations()).toEqual(others.map((peer) => ({ peer, scorePpm: 1_000_000 })));
  // A peer that probes this node only in its turn signs no link, which this end would have to confirm.
  expect(
    halves
      .filter(({ sent }) => sent === 0)
      .map(({ peer }) => peer)
      .sort(),
  ).toEqual(others.filter((name) => Number(name.slice(5)) % 2 === 0));
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersProbed: 8 });
  kill(...others.map((name) => Number(name.slice(5))));
  await node.pass(30_000);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersProbed: 8 });
});

test("after a restart, what the node observed before stands for its links until they are old enough to be compared", async () => {
  const kept = [1, 2, 3].map((n) => ({ peer: `node-${String(n)}`, scorePpm: 990_000, atMs: STARTS_AT_MS }));
  node = new ProbingNode(3, 3, { observations: kept, faults: [] });
  const signed = kept.map(({ peer, scorePpm }) => ({ peer, scorePpm }));
  expect(node.probing.observations()).toEqual(signed);
  await node.pass(120_000);
  expect(node.probing.observations()).toEqual(signed);
  await node.pass(180_000);
  expect(node.probing.observations()).toEqual([]);
  expect(node.kept.observations).toEqual(
    kept.map(({ peer }) => ({ peer, scorePpm: 1_000_000, atMs: expect.any(Number) as number })),
  );
});

test("the node itself is cut off: no latency, and all is lost", async () => {
  await started(4);
  kill(1, 2, 3, 4);
  const cutOff = { peersProbed: 4, peersAnswering: 0, lossRatio: 1 };
  await node.pass(6_000);
  expect(node.probing.headline()).toEqual(cutOff);
  // Its agent is cut off too, and calls all others dead.
  node.consulSays(() => false);
  for (let second = 0; second < 100; second += 5) {
    await node.pass(5_000);
    expect(node.probing.headline()).toEqual(cutOff);
  }
  node.unreachable.clear();
  await node.pass(40_000);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersAnswering: 4 });
});

test("of two nodes one dies: the other cannot know which of them it was, and says nothing", async () => {
  await started(1);
  kill(1);
  await node.pass(45_000);
  expect(node.probing.headline()).toEqual({ peersProbed: 1, peersAnswering: 0 });
});

test("a peer that was away and came back costs nothing; an outage of the node's own does", async () => {
  await started(3);
  kill(1);
  await node.pass(10_000);
  node.unreachable.clear();
  await node.pass(5_000);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersAnswering: 3 });
  await node.pass(30_000);
  kill(1, 2, 3);
  await node.pass(10_000);
  node.unreachable.clear();
  await node.pass(5_000);
  expect(node.probing.headline()?.lossRatio).toBeGreaterThan(0.15);
});

test("a node whose Consul agent is down is answered and probed on, and counts", async () => {
  await started(3);
  node.consulSays((n) => n !== 1);
  await node.pass(75_000);
  expect(node.known.map(({ name }) => name).sort()).toEqual(["node-1", "node-2", "node-3"]);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersProbed: 3, peersAnswering: 3 });
  expect(node.probing.reach().size).toBe(3);
});

test("without Consul the peers known so far are probed on, and a silent one is told", async () => {
  await started(3);
  node.consulAway = true;
  await node.pass(600_000);
  kill(1);
  await node.pass(8_000);
  const silent = [...node.probing.reach().values()].filter(({ silentSinceMs }) => silentSinceMs !== undefined);
  expect([node.probing.reach().size, silent.length]).toEqual([3, 1]);
  expect(node.probing.headline()).toMatchObject(WELL);
});

test("a dead peer stays one that does not answer, and its first answer counts, while its Consul agent is still away", async () => {
  await started(3);
  const silent = () =>
    [...node.probing.reach().values()].filter(({ silentSinceMs }) => silentSinceMs !== undefined).length;
  kill(1);
  node.consulSays((n) => n !== 1);
  await node.pass(200_000);
  expect([node.probing.reach().size, silent()]).toEqual([3, 1]);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersProbed: 2, peersAnswering: 2 });
  node.unreachable.clear();
  await node.pass(75_000);
  expect([node.probing.reach().size, silent()]).toEqual([3, 0]);
  expect(node.probing.headline()).toMatchObject({ ...WELL, peersProbed: 3, peersAnswering: 3 });
});

test("what was wrong with a link is signed with its beginning and end, and goes over a restart", async () => {
  await started(3);
  const signed = () => node.probing.halves().map(({ peer, faults }) => [peer, faults]);
  const well = [1, 2, 3].map((n) => [`node-${String(n)}`, []]);
  expect(signed()).toEqual(well);
  kill(1);
  await node.pass(20_000);
  const since = { what: "no-answer", lossRatio: 1, sinceMs: expect.closeTo(STARTS_AT_MS + 60_000, -4) as number };
  expect(signed()).toEqual([["node-1", [since]], ...well.slice(1)]);
  node.unreachable.clear();
  await node.pass(60_000);
  const ended = { ...since, untilMs: expect.closeTo(STARTS_AT_MS + 80_000, -4) as number };
  expect(signed()).toEqual([["node-1", [ended]], ...well.slice(1)]);
  const { kept } = node;
  await node.stop();
  node = new ProbingNode(3, 3, kept);
  node.aheadMs = 150_000; // as the one before it ended
  await node.pass(30_000);
  expect(signed()).toEqual([["node-1", [ended]], ...well.slice(1)]);
});

test("a host that comes with the key of another one takes no place from it, until that one is gone", async () => {
  node = new ProbingNode(4);
  node.publish(4, 2);
  const names = () => node.known.map(({ name }) => name).sort();
  await node.pass(60_000);
  expect(names()).toEqual(["node-1", "node-2", "node-3"]);
  node.consulSays((n) => n !== 2); // it was renamed
  await node.pass(60_000);
  expect(names()).toEqual(["node-1", "node-3", "node-4"]);
});

test.each([
  ["for 2.5 s, again and again", 2_500, 10_000],
  ["for 0.1 s most of the time", 1_090, 1],
  ["once, for 7 s", 7_000, 60_000],
])("a sidecar that stood still %s has no values of its own", async (_name, stopMs, runMs) => {
  await started(3);
  for (let ms = 0; ms < 40_000; ms += stopMs + runMs) {
    await node.standStill(stopMs);
    if (ms > 15_000 || stopMs > 6_000) expect(node.probing.headline()).toEqual({ peersProbed: 3, peersAnswering: 3 });
    if (runMs < 60_000) await node.pass(runMs);
  }
  await node.pass(100_000);
  expect(node.probing.headline()).toMatchObject(WELL);
});

test("pauses of less than a tenth of a minute change nothing", async () => {
  await started(3);
  await node.standStill(5_000);
  expect(node.probing.headline()).toMatchObject(WELL);
});

test.each([3, -3])(
  "a peer that moved while this node's clock was %d h wrong is known at its new place soon after",
  async (hours) => {
    await started(3);
    const known = () => node.known.map(({ name, contact }) => `${name} ${String(contact.port)}`).sort();
    node.aheadMs = hours * 3_600_000;
    await node.pass(5_000);
    node.publish(1, 1, 9862);
    await node.pass(240_000);
    expect(known()).toEqual(["node-2 8862", "node-3 8862"]);
    node.aheadMs = 0;
    await node.pass(5_000);
    expect(known()).toEqual(["node-1 9862", "node-2 8862", "node-3 8862"]);
  },
);
