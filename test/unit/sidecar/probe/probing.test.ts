/**
 * Tests what a node reports about its own network while its peers die, while it is cut off, and while Consul is down.
 */
import { jest } from "@jest/globals";
import { peerAddress, ProbingNode, STARTS_AT_MS } from "../../../harness/probing-node.js";

jest.setTimeout(60_000); // Each test simulates minutes, which is slow on a busy machine.

let node: ProbingNode;
afterEach(() => node.stop());

async function started(peers: number): Promise<ProbingNode> {
  node = new ProbingNode(peers);
  await node.pass(60_000);
  expect(node.probing.summary()).toMatchObject({ peersProbed: peers, peersAnswering: peers, lossRatio: 0 });
  return node;
}
const kill = (...dead: number[]) => dead.forEach((n) => node.unreachable.add(peerAddress(n)));
const GOOD_SUMMARY = { lossRatio: 0, latencyUs: expect.closeTo(4_000, 0), jitterUs: expect.any(Number) };

describe("Probing", () => {
  test.each([
    [3, [1]],
    [4, [1]],
    [4, [1, 2]],
  ])("keeps the node's own summary good while, of %i peers, %j die", async (peers, dead) => {
    await started(peers);
    kill(...dead);
    for (let second = 0; second < 60; second += 1) {
      if (second === 12) node.setAliveMembers((n) => !dead.includes(n));
      await node.pass(1_000);
      expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
    }
    expect(node.probing.summary()).toMatchObject({ peersProbed: peers - dead.length });
  });

  const probed = () => node.probing.linkReports().filter(({ sent }) => sent > 0);
  const faults = () => probed().flatMap(({ peer, faults: all = [] }) => all.map(({ what }) => `${peer} ${what}`));

  test.each([
    ["release 0.1, and there is no copy", undefined, false],
    ["release 0.1, also if there is a copy", undefined, true],
    ["a later release, and there is no copy", "0.2.0", false],
    ["a later release, also if there is a copy", "0.2.0", true],
  ])(
    "signs no-answer for an unresponsive peer, without listing the nodes early, if it runs %s",
    async (_, version, isCopied) => {
      node = new ProbingNode(40, 8);
      for (let n = 1; n <= 40; n += 1) node.publish(n, n, 8862, version);
      if (isCopied) node.addClone();
      await node.pass(65_000);
      const [peer, lists] = [probed()[0]?.peer ?? "", node.lists];
      kill(Number(peer.slice(5)));
      await node.pass(45_000);
      expect(faults()).toEqual([`${peer} no-answer`]);
      expect(node.lists - lists).toBe(0);
    },
  );

  test("learns of a peer's death from Consul within seconds, even while unknown senders keep probing", async () => {
    node = new ProbingNode(4);
    for (let second = 0; second < 65; second += 1) {
      node.unknownSenderProbes += 1;
      if (second === 20) kill(1);
      if (second === 60) node.setAliveMembers((n) => n !== 1);
      await node.pass(1_000);
    }
    expect(probed().map(({ peer }) => peer)).toEqual(["node-2", "node-3", "node-4"]);
  });

  test.each([
    [1, 6_000],
    [3, 0],
    [3, 8_300],
    [3, 61_000],
  ])(
    "signs no outage if one of %i peers leaves the cluster, and is switched off %i ms later",
    async (peers, afterMs) => {
      await started(peers);
      node.setAliveMembers((n) => n !== 1, "left");
      await node.pass(afterMs);
      expect(probed()).toHaveLength(peers);
      kill(1);
      await node.pass(60_000);
      expect([faults(), node.probing.otherFaults(node.probing.linkReports())]).toEqual([[], []]);
      expect(probed()).toHaveLength(peers - 1);
    },
  );

  test("cuts a dead peer's outage short when an operator forces it to leave, and probes it when it is back", async () => {
    await started(3);
    kill(1);
    await node.pass(12_000);
    node.setAliveMembers((n) => n !== 1);
    await node.pass(60_000);
    const outages = () => node.probing.otherFaults(node.probing.linkReports()).map(({ fault }) => fault);
    expect(outages().map(({ what, untilMs }) => [what, untilMs])).toEqual([["no-answer", undefined]]);
    node.setAliveMembers((n) => n !== 1, "left");
    await node.pass(120_000);
    expect(outages()).toMatchObject([{ what: "no-answer", isCutShort: true }]);
    expect(outages()[0]?.untilMs).toBeLessThan(STARTS_AT_MS + 140_000);
    node.unreachable.clear();
    node.setAliveMembers(() => true);
    await node.pass(40_000);
    expect(probed()).toHaveLength(3);
  });

  test("holds the last summary for a while when three of four peers die, and measures again once Consul reports them dead", async () => {
    await started(4);
    kill(1, 2, 3);
    for (let second = 0; second < 30; second += 1) {
      await node.pass(1_000);
      expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
    }
    await node.pass(10_000);
    expect(node.probing.summary()).toEqual({ peersProbed: 4, peersAnswering: 1 });
    node.setAliveMembers((n) => n === 4);
    await node.pass(6_000);
    expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
    await node.pass(60_000);
    expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
  });

  test("observes unlinked peers in rotation, and computes the summary from its links only", async () => {
    node = new ProbingNode(20, 8);
    await node.pass(300_000);
    const reports = node.probing.linkReports();
    const linked = reports.filter(({ sent }) => sent > 0).map(({ peer }) => peer);
    expect(linked).toHaveLength(8);
    const others = node.known
      .map(({ name }) => name)
      .filter((name) => !linked.includes(name))
      .sort();
    expect(node.probing.observations()).toEqual(others.map((peer) => ({ peer, scorePpm: 1_000_000 })));
    // A peer that probes this node for only one slot signs no link report, so this node has none to confirm.
    expect(
      reports
        .filter(({ sent }) => sent === 0)
        .map(({ peer }) => peer)
        .sort(),
    ).toEqual(others.filter((name) => Number(name.slice(5)) % 2 === 0));
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersProbed: 8 });
    kill(...others.map((name) => Number(name.slice(5))));
    await node.pass(30_000);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersProbed: 8 });
  });

  test("signs its saved observations after a restart, until its links are old enough to be compared", async () => {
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

  test("reports total loss and no latency while the node itself is cut off", async () => {
    await started(4);
    kill(1, 2, 3, 4);
    const cutOff = { peersProbed: 4, peersAnswering: 0, lossRatio: 1 };
    await node.pass(6_000);
    expect(node.probing.summary()).toEqual(cutOff);
    // The node's Consul agent is cut off too, and reports all other nodes as dead.
    node.setAliveMembers(() => false);
    for (let second = 0; second < 100; second += 5) {
      await node.pass(5_000);
      expect(node.probing.summary()).toEqual(cutOff);
    }
    node.unreachable.clear();
    await node.pass(40_000);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersAnswering: 4 });
  });

  test("reports no values if its only peer dies, since either of the two may be at fault", async () => {
    await started(1);
    kill(1);
    await node.pass(45_000);
    expect(node.probing.summary()).toEqual({ peersProbed: 1, peersAnswering: 0 });
  });

  test("counts the node's own outage as loss, but not a peer's", async () => {
    await started(3);
    kill(1);
    await node.pass(10_000);
    node.unreachable.clear();
    await node.pass(5_000);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersAnswering: 3 });
    await node.pass(30_000);
    kill(1, 2, 3);
    await node.pass(10_000);
    node.unreachable.clear();
    await node.pass(5_000);
    expect(node.probing.summary()?.lossRatio).toBeGreaterThan(0.15);
  });

  test("keeps probing and counting a peer whose Consul agent is down", async () => {
    await started(3);
    node.setAliveMembers((n) => n !== 1);
    await node.pass(75_000);
    expect(node.known.map(({ name }) => name).sort()).toEqual(["node-1", "node-2", "node-3"]);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersProbed: 3, peersAnswering: 3 });
    expect(node.probing.reach().size).toBe(3);
  });

  test("keeps probing the known peers without Consul, and notices an unresponsive one", async () => {
    await started(3);
    node.consulAway = true;
    await node.pass(600_000);
    kill(1);
    await node.pass(8_000);
    const silent = [...node.probing.reach().values()].filter(({ silentSinceMs }) => silentSinceMs !== undefined);
    expect([node.probing.reach().size, silent.length]).toEqual([3, 1]);
    expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
  });

  test.each([
    ["refused", "Consul does not know the ACL token", []],
    ["refused", "the token lacks agent:read", ["node-1 no-answer"]],
    ["no-answer", "connection refused", ["node-1 no-answer"]],
  ] as const)("judges a peer that falls silent while Consul's outage is %s: %s", async (reason, detail, expected) => {
    await started(3);
    node.consulAway = true;
    node.outages = [{ source: "consul-agent", reason, detail, sinceMs: STARTS_AT_MS, forMs: 60_000 }];
    kill(1);
    await node.pass(400_000);
    expect(node.kept.faults.map(({ peer, fault }) => `${peer} ${fault.what}`)).toEqual(expected);
  });

  test("signs the outage of a peer that is still silent when the token is valid again", async () => {
    await started(3);
    const detail = "Consul does not know the ACL token";
    node.outages = [{ source: "consul-agent", reason: "refused", detail, sinceMs: STARTS_AT_MS, forMs: 60_000 }];
    kill(1);
    await node.pass(60_000);
    node.outages = [];
    await node.pass(5_000);
    expect(faults()).toEqual(["node-1 no-answer"]);
  });

  test("keeps probing a dead peer, and links it again when it replies although Consul still reports it dead", async () => {
    await started(3);
    const silent = () =>
      [...node.probing.reach().values()].filter(({ silentSinceMs }) => silentSinceMs !== undefined).length;
    kill(1);
    node.setAliveMembers((n) => n !== 1);
    await node.pass(200_000);
    expect([node.probing.reach().size, silent()]).toEqual([3, 1]);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersProbed: 2, peersAnswering: 2 });
    node.unreachable.clear();
    await node.pass(75_000);
    expect([node.probing.reach().size, silent()]).toEqual([3, 0]);
    expect(node.probing.summary()).toMatchObject({ ...GOOD_SUMMARY, peersProbed: 3, peersAnswering: 3 });
  });

  test("signs a fault with its start and end, and keeps it across a restart", async () => {
    await started(3);
    const signed = () => node.probing.linkReports().map(({ peer, faults }) => [peer, faults]);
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
    node.aheadMs = 150_000; // The new run starts at the time when the previous one ended.
    await node.pass(30_000);
    expect(signed()).toEqual([["node-1", [ended]], ...well.slice(1)]);
  });

  test("keeps a slow peer and its fault at every moment after a restart that chooses other peers", async () => {
    node = new ProbingNode(12, 2);
    await node.pass(40_000);
    const peer = probed()[1]?.peer ?? "";
    const address = peerAddress(Number(peer.replace("node-", "")));
    node.slow.add(address);
    await node.pass(30_000);
    const [fault] = probed()[1]?.faults ?? [];
    expect(fault).toMatchObject({ what: "slow", usualUs: 4_000 });
    const { kept } = node;
    await node.stop();
    node = new ProbingNode(12, 1, kept);
    node.aheadMs = 80_000;
    node.slow.add(address);
    for (let second = 0; second < 60; second += 2) {
      const reports = node.probing.linkReports();
      const others = node.probing.otherFaults(reports).map((other) => other.fault);
      expect([...reports.flatMap((report) => report.faults ?? []), ...others]).toEqual([fault]);
      await node.pass(2_000);
    }
  });

  test("does not judge a successor in a farther zone by its predecessor's round trips", async () => {
    await started(3);
    const usual = { p50Us: 4_000, p95Us: 4_000, toLossRatio: 0, fromLossRatio: 0 };
    for (const peer of ["node-1", "node-2"])
      for (const step of [1, 2, 3]) node.history.add(step * 300_000, [["node-0", peer, usual]]);
    node.pinSuccessor(2, 20);
    await node.pass(3_000);
    node.slow.add(peerAddress(2));
    node.publish(2, 20);
    await node.pass(180_000);
    expect(probed().find(({ peer }) => peer === "node-2")).toMatchObject({ rtt: { p50Us: 44_000 }, faults: [] });
    expect([...node.history.all().links.keys()]).toEqual(["node-0 node-1"]);
  });

  test("prefers the first of two nodes with the same key, until that one is dead", async () => {
    node = new ProbingNode(4);
    node.publish(4, 2);
    const names = () => node.known.map(({ name }) => name).sort();
    await node.pass(60_000);
    expect(names()).toEqual(["node-1", "node-2", "node-3"]);
    node.setAliveMembers((n) => n !== 2); // Node 2 was renamed to node 4.
    await node.pass(60_000);
    expect(names()).toEqual(["node-1", "node-3", "node-4"]);
  });

  test.each([
    ["for 2.5 s, again and again", 2_500, 10_000],
    ["for 0.1 s most of the time", 1_090, 1],
    ["once, for 7 s", 7_000, 60_000],
  ])("publishes no latency or loss if the sidecar stalled %s", async (_name, stopMs, runMs) => {
    await started(3);
    for (let ms = 0; ms < 40_000; ms += stopMs + runMs) {
      await node.stallMainThread(stopMs);
      if (ms > 15_000 || stopMs > 6_000) expect(node.probing.summary()).toEqual({ peersProbed: 3, peersAnswering: 3 });
      if (runMs < 60_000) await node.pass(runMs);
    }
    await node.pass(100_000);
    expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
  });

  test("ignores a stall of less than a tenth of a minute", async () => {
    await started(3);
    await node.stallMainThread(5_000);
    expect(node.probing.summary()).toMatchObject(GOOD_SUMMARY);
  });

  test.each([3, -3])(
    "learns a peer's new port soon after its own clock, which was wrong by %d h, is corrected",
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

  test("signs the time of a stall, and moves it at most every 100 s while stalls continue", async () => {
    await started(3);
    expect(node.probing.stallFields().stalledAtMs).toBeUndefined();
    await node.stallMainThread(5_000);
    const firstMs = node.probing.stallFields().stalledAtMs ?? 0;
    expect(firstMs).toBeCloseTo(STARTS_AT_MS + 65_000, -3);
    await node.stallMainThread(50_000);
    expect(node.probing.stallFields().stalledAtMs).toBe(firstMs);
    await node.stallMainThread(60_000);
    expect(node.probing.stallFields().stalledAtMs).toBeCloseTo(firstMs + 110_000, -3);
  });

  test("signs the outage of a dead peer outside the link reports once that peer has no link", async () => {
    await started(3);
    const otherFaults = () => node.probing.otherFaults(node.probing.linkReports());
    kill(1);
    await node.pass(20_000);
    expect(otherFaults()).toEqual([]);
    node.setAliveMembers((n) => n !== 1);
    await node.pass(70_000);
    expect(otherFaults()).toMatchObject([{ peer: "node-1", fault: { what: "no-answer" } }]);
  });

  test("has no summary before its first probe", async () => {
    node = new ProbingNode(3);
    expect(node.probing.summary()).toBeUndefined();
    await node.pass(10_000);
    expect(node.probing.summary()).toMatchObject({ peersProbed: 3 });
  });
});

describe("KnownPeers", () => {
  test("keeps the eight newest guests, and never makes a guest of a node that it already reads", async () => {
    await started(3);
    const guests = Array.from({ length: 9 }, (_, i) => `guest-${i}`);
    for (const name of [...guests, "node-1"]) node.peers.addGuest(name);
    expect([...guests, "node-1"].filter((name) => node.peers.isGuest(name))).toEqual(guests.slice(1));
  });

  test("observes only the peers that Consul reports as alive", async () => {
    await started(3);
    kill(1);
    node.setAliveMembers((n) => n !== 1);
    await node.pass(20_000);
    expect(
      node.peers
        .observedPeers()
        .map(({ name }) => name)
        .sort(),
    ).toEqual(["node-2", "node-3"]);
  });
});
