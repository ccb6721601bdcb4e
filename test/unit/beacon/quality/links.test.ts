/** Tests how a reader joins link reports, using states that are really signed and verified. */
import {
  countPairs,
  type LinkView,
  linksOf,
  linksOfNode,
  measuredLinks,
  probeLoss,
} from "../../../../src/beacon/quality/links.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import {
  bothEnds,
  coordinateAt,
  exchange,
  type Fate,
  linkReportAbout,
  linkedView,
  recordOf,
  reflectorLinkReport,
} from "../../../harness/links.js";
import { NOW_MS } from "../../../harness/records.js";

const clean = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
const outgoing = recordOf(clean.sender, 64);
const incoming = recordOf(clean.reflector, 64);
const onlyLink = (views: readonly NodeView[], nowMs = NOW_MS): LinkView => {
  const links = linksOf(views, nowMs);
  expect(links).toHaveLength(1);
  return links[0] as LinkView;
};

describe("linksOf", () => {
  test("marks a link with matching exchanges as agreed, and gives the worse of both ends' values", () => {
    const back = { ...outgoing, session: 78 };
    const a = linkedView(1, [linkReportAbout(2, { outgoing })]);
    const b = linkedView(2, [
      linkReportAbout(1, {
        incoming,
        outgoing: back,
        rtt: { minUs: 9_500, p50Us: 11_000, p95Us: 11_500, p99Us: 12_000 },
        endMs: NOW_MS - 4_000,
        jitterUs: 300,
        duplicates: 2,
        reordered: 1,
        longestBurst: 3,
      }),
    ]);
    const link = onlyLink([a, b]);
    expect(link).toMatchObject({
      a: { name: "node-1" },
      b: { name: "node-2" },
      state: "agreed",
      probedBy: "both",
      rtt: { p50Us: 11_000, p95Us: 12_000 },
      jitterUs: 500,
      lossRatio: 0,
      aToBLossRatio: 0,
      bToALossRatio: 0,
      ageMs: 4_000,
      fromA: {
        ageMs: 1_000,
        loss: { ratio: 0 },
        joined: { sent: 64, compared: 64 },
        report: { pdv: { p95Us: 3_000 } },
      },
      fromB: { ageMs: 4_000, report: { duplicates: 2, reordered: 1, longestBurst: 3 } },
    });
    expect(link).not.toHaveProperty("reason");
    expect(link.fromB).not.toHaveProperty("joined");
  });

  test("disputes a link if one end shifted a timestamp", () => {
    const shifted = clean.sender.map((item) =>
      item.sequence === 33 ? { ...item, answered: item.answered + 1n } : item,
    );
    const link = onlyLink([
      linkedView(1, [linkReportAbout(2, { outgoing: recordOf(shifted, 64) })]),
      linkedView(2, [reflectorLinkReport(1, incoming)]),
    ]);
    expect(link).toMatchObject({ state: "disputed", reason: "hash-mismatch", probedBy: "a", rtt: { p50Us: 10_000 } });
  });

  test("disputes a link whose round-trip times are far apart, and gives the larger one", () => {
    const slow = { minUs: 9_000, p50Us: 30_000, p95Us: 40_000, p99Us: 50_000 };
    const link = onlyLink([
      linkedView(1, [linkReportAbout(2, { outgoing })]),
      linkedView(2, [linkReportAbout(1, { incoming, rtt: slow })]),
    ]);
    expect(link).toMatchObject({ state: "disputed", reason: "rtt-apart", rtt: { p50Us: 30_000, p95Us: 40_000 } });
  });

  test("marks a link with only one report as unconfirmed, and says which end probes", () => {
    expect(onlyLink([linkedView(1, [linkReportAbout(2, { outgoing })]), linkedView(2, [])])).toMatchObject({
      state: "unconfirmed",
      probedBy: "a",
      fromA: {},
      rtt: {},
    });
    const fromB = onlyLink([linkedView(1, []), linkedView(2, [linkReportAbout(1, { outgoing })])]);
    expect(fromB).toMatchObject({ state: "unconfirmed", probedBy: "b", fromB: { loss: { ratio: 0 } } });
    expect(fromB).not.toHaveProperty("fromA");
  });

  test("lets an end that only replies confirm the other end's probes", () => {
    const link = onlyLink([
      linkedView(1, [linkReportAbout(2, { outgoing })]),
      linkedView(2, [reflectorLinkReport(1, incoming)]),
    ]);
    expect(link).toMatchObject({ state: "agreed", probedBy: "a", fromB: { report: { sent: 0 } } });
    expect(link.fromB).not.toHaveProperty("loss");
  });

  test("ignores a report that names another key than the peer's", () => {
    const about9 = linkReportAbout(9, { peer: "node-2", outgoing });
    const link = onlyLink([linkedView(1, [about9]), linkedView(2, [reflectorLinkReport(1, incoming)])]);
    expect(link).toMatchObject({ state: "unknown" });
    expect(link).not.toHaveProperty("fromA");
    expect(link).not.toHaveProperty("rtt");
  });

  test.each(["expired", "pin-conflict", "equivocation", "unverified", "no-sidecar"] as const)(
    "gives no link to a node that is %s",
    (trust) => {
      const a = linkedView(1, [linkReportAbout(2, { outgoing }), linkReportAbout(3)]);
      const b = linkedView(2, [linkReportAbout(1, { incoming })], {}, { trust });
      expect(
        linksOf([a, b, bareView("node-7"), linkedView(3, [])], NOW_MS).map((link) => [link.a.name, link.b.name]),
      ).toEqual([["node-1", "node-3"]]);
    },
  );

  test.each<Partial<NodeView>>([
    { alive: false },
    { alive: true, fault: { what: "sidecar-down" } },
    { fault: { what: "no-answer" } },
  ])("ignores the last reports of a node that is down: %j", (gone) => {
    const b = linkedView(2, [linkReportAbout(1, { incoming })], {}, gone);
    expect(onlyLink([linkedView(1, []), b])).toMatchObject({ state: "unknown" });
    expect(onlyLink([linkedView(1, [linkReportAbout(2, { outgoing })]), b])).toMatchObject({ state: "unconfirmed" });
  });

  test("ignores an expired state, and reports that ended too long ago or in the future", () => {
    const stale = linkedView(1, [linkReportAbout(2, { outgoing })]);
    const later = NOW_MS + 300_001;
    expect(onlyLink([stale, linkedView(2, [], { issuedAtMs: later })], later)).toMatchObject({ state: "unknown" });
    const kept = linkedView(1, [linkReportAbout(2, { outgoing, startMs: NOW_MS - 400_000, endMs: NOW_MS - 300_001 })]);
    expect(onlyLink([kept, linkedView(2, [])])).toMatchObject({ state: "unknown" });
    const early = linkedView(1, [linkReportAbout(2, { outgoing, endMs: NOW_MS + 10_001 })]);
    expect(onlyLink([early, linkedView(2, [])])).toMatchObject({ state: "unknown" });
  });

  test("uses the newer of two reports about one peer", () => {
    const old = linkReportAbout(2, { endMs: NOW_MS - 90_000, startMs: NOW_MS - 120_000, jitterUs: 1 });
    for (const reports of [
      [old, linkReportAbout(2)],
      [linkReportAbout(2), old],
    ])
      expect(onlyLink([linkedView(1, reports), linkedView(2, [])])).toMatchObject({ jitterUs: 500 });
  });

  test("ignores a report about a clone that has the node's key but another name", () => {
    const misled = linkedView(1, [linkReportAbout(2, { peer: "node-copy", received: 0 })]);
    expect(measuredLinks([misled, linkedView(2, [])], NOW_MS)).toEqual([]);
    // An end still cannot hide a link by misnaming its peer, because the peer's own report counts.
    expect(onlyLink([misled, linkedView(2, [linkReportAbout(1, { received: 32 })])])).toMatchObject({
      probedBy: "b",
      lossRatio: 0.5,
    });
  });

  test("gives the links to the node that signed last if two nodes share a key", () => {
    const views = (twinAtMs: number) => [
      linkedView(1, [linkReportAbout(2, { outgoing, peer: twinAtMs > NOW_MS ? "node-twin" : "node-2" })]),
      linkedView(2, [reflectorLinkReport(1, incoming)]),
      linkedView(2, [reflectorLinkReport(1, incoming)], { node: "node-twin", issuedAtMs: twinAtMs }),
    ];
    const states = (twinAtMs: number) =>
      linksOf(views(twinAtMs), NOW_MS).map(({ a, b, state }) => `${a.name} ${b.name} ${state}`);
    expect(states(NOW_MS - 100_000)).toEqual([
      "node-1 node-2 agreed",
      "node-1 node-twin unknown",
      "node-2 node-twin unknown",
    ]);
    expect(states(NOW_MS + 1_000)).toEqual([
      "node-1 node-2 unknown",
      "node-1 node-twin agreed",
      "node-2 node-twin unknown",
    ]);
    const [one, ...gone] = views(NOW_MS).map((view, i) => (i === 0 ? view : { ...view, alive: false }));
    expect(linksOf([one as NodeView, ...gone], NOW_MS).map(({ state }) => state)).toEqual([
      "unconfirmed",
      "unknown",
      "unknown",
    ]);
    expect(measuredLinks(views(NOW_MS - 100_000), NOW_MS).map(({ b }) => b.name)).toEqual(["node-2"]);
  });
});

describe("linksOf: links that are not probed", () => {
  test("estimates the round-trip time from both coordinates, with the age of the older state", () => {
    const link = onlyLink([
      linkedView(1, [], { coordinate: coordinateAt(1), issuedAtMs: NOW_MS - 20_000 }),
      linkedView(2, [], { coordinate: coordinateAt(8) }),
    ]);
    expect(link).toMatchObject({ state: "estimated", estimateUs: 7_000, ageMs: 20_000 });
    expect(link).not.toHaveProperty("rtt");
    expect(link).not.toHaveProperty("probedBy");
  });

  test("marks the link as unknown if a coordinate or a state is missing", () => {
    const { state: _, ...unread } = fullView({ name: "node-2", key: 2 });
    expect(onlyLink([linkedView(1, [], { coordinate: coordinateAt(1) }), linkedView(2, [])])).toMatchObject({
      state: "unknown",
    });
    const link = onlyLink([linkedView(1, [], { coordinate: coordinateAt(1) }), unread]);
    expect(link).toMatchObject({ state: "unknown" });
    expect(Object.keys(link).sort()).toEqual(["a", "b", "state"]);
  });
});

describe("linksOf: dead links", () => {
  test("gives a loss of 1 and does not replace the missing round-trip time with the estimate", () => {
    const a = linkedView(1, [linkReportAbout(2, { received: 0, longestBurst: 64 })], { coordinate: coordinateAt(1) });
    const link = onlyLink([a, linkedView(2, [], { coordinate: coordinateAt(2) })]);
    expect(link).toMatchObject({ state: "unconfirmed", lossRatio: 1, estimateUs: 1_000 });
    for (const absent of ["rtt", "aToBLossRatio", "bToALossRatio", "jitterUs"]) expect(link).not.toHaveProperty(absent);
  });
});

describe("linksOf: loss by direction", () => {
  const report = (parts: Parameters<typeof linkReportAbout>[1]): LinkView =>
    onlyLink([linkedView(1, [linkReportAbout(2, parts)]), linkedView(2, [])]);

  test("uses the reflector's sequence numbers if they explain the loss", () => {
    const link = report({ sent: 100, received: 90, direction: { forwardLost: 2, backwardLost: 8 } });
    expect(link).toMatchObject({ lossRatio: 0.1, aToBLossRatio: 0.02 });
    expect(link.bToALossRatio).toBeCloseTo(8 / 98, 9); // The reflector replied to 98 probes.
  });

  test("is absent if most of the loss is undetermined, and 0 if nothing was lost", () => {
    expect(report({ sent: 100, received: 90, direction: { forwardLost: 2, backwardLost: 0 } })).not.toHaveProperty(
      "aToBLossRatio",
    );
    expect(report({ sent: 100, received: 90 })).not.toHaveProperty("bToALossRatio");
    expect(report({ sent: 100, received: 99, direction: { forwardLost: 40, backwardLost: 40 } })).toMatchObject({
      lossRatio: 0.01,
    });
    expect(report({ sent: 100, received: 100 })).toMatchObject({ aToBLossRatio: 0, bToALossRatio: 0 });
  });

  test("is absent if the end with high loss has no direction, even if the other end lost nothing", () => {
    const a = linkReportAbout(2, { sent: 255, received: 190 });
    const b = linkReportAbout(1, { sent: 16, received: 16 });
    const link = onlyLink([linkedView(1, [a]), linkedView(2, [b])]);
    expect(link).toMatchObject({
      lossRatio: 65 / 255,
      fromA: { report: { sent: 255 } },
      fromB: { report: { sent: 16 }, loss: { ratio: 0, out: 0, back: 0 } },
    });
    for (const direction of ["aToBLossRatio", "bToALossRatio"]) expect(link).not.toHaveProperty(direction);
  });

  test("comes from both ends' exchanges if one direction is dead", () => {
    // The path from a to b is cut. The probes of b reach a, but their replies are lost. The probes of a never arrive,
    // so b has only old exchanges for them.
    const dead = bothEnds(Array.from<Fate>({ length: 64 }).fill("backward"));
    const before = bothEnds(Array.from<Fate>({ length: 128 }).fill("back"));
    const a = linkReportAbout(2, {
      sent: 60,
      received: 0,
      outgoing: recordOf(before.sender.slice(0, 64), 128),
      incoming: recordOf(dead.reflector, 64, 78),
    });
    const b = linkReportAbout(1, {
      sent: 60,
      received: 0,
      outgoing: recordOf(dead.sender, 64, 78),
      incoming: recordOf(before.reflector.slice(0, 64), 64),
    });
    expect(onlyLink([linkedView(1, [a]), linkedView(2, [b])])).toMatchObject({
      lossRatio: 1,
      aToBLossRatio: 1,
      bToALossRatio: 0,
    });
  });
});

describe("linksOf and linksOfNode", () => {
  test("return each pair once in the order of the nodes, and a given node as end a", () => {
    const views = [1, 2, 3].map((seed) => linkedView(seed, []));
    const names = (links: readonly LinkView[]): string[] => links.map(({ a, b }) => `${a.name} ${b.name}`);
    expect(names(linksOf(views, NOW_MS))).toEqual(["node-1 node-2", "node-1 node-3", "node-2 node-3"]);
    expect(names(linksOfNode(views[1] as NodeView, views, NOW_MS))).toEqual(["node-2 node-1", "node-2 node-3"]);
    expect(linksOfNode(bareView("node-9"), views, NOW_MS)).toEqual([]);
    expect(linksOf([], NOW_MS)).toEqual([]);
  });
});

describe("linksOf: one end lies", () => {
  // Probe 20 never arrived, and the replies to 21 and 22 were lost. All other probes got a reply.
  const fates = Array.from({ length: 64 }, (_, i): Fate =>
    i === 20 ? "forward" : i === 21 || i === 22 ? "backward" : "back",
  );
  const truth = bothEnds(fates);
  const honest = {
    a: linkReportAbout(2, { received: 61, direction: { forwardLost: 1, backwardLost: 2 } }),
    b: reflectorLinkReport(1),
  };
  const linkFrom = (sender: typeof truth.sender, reflector: typeof truth.reflector, claims = {}): LinkView =>
    onlyLink([
      linkedView(1, [{ ...honest.a, outgoing: recordOf(sender, 64), ...claims }]),
      linkedView(2, [{ ...honest.b, incoming: recordOf(reflector, 64) }]),
    ]);
  const { direction: _, ...claimsNoLoss } = { ...honest.a, received: 64 };
  const spotless = { ...claimsNoLoss, outgoing: recordOf(truth.sender, 64) };

  test("agrees on honest reports and gives the loss in each direction", () => {
    expect(linkFrom(truth.sender, truth.reflector)).toMatchObject({
      state: "agreed",
      lossRatio: 3 / 64,
      aToBLossRatio: 1 / 64,
      bToALossRatio: 2 / 63,
      fromA: { joined: { forwardLost: 1, backwardLost: 2 } },
    });
  });

  test("disputes an invented reply to a probe that never arrived", () => {
    expect(linkFrom([...truth.sender, exchange(20)], truth.reflector, { received: 62 })).toMatchObject({
      state: "disputed",
      reason: "unanswered-claim",
    });
  });

  test("disputes invented copies of lost replies, because their T3 is wrong", () => {
    const invented = [21, 22].map((sequence) => ({ ...exchange(sequence), answered: exchange(sequence).sent + 1n }));
    expect(linkFrom([...truth.sender, ...invented], truth.reflector, { received: 63 })).toMatchObject({
      state: "disputed",
      reason: "hash-mismatch",
    });
  });

  test("counts slow replies that the sender hides as loss", () => {
    const slow = new Set([3, 17, 50]);
    const link = linkFrom(
      truth.sender.filter(({ sequence }) => !slow.has(sequence)),
      truth.reflector,
    );
    expect(link).toMatchObject({ lossRatio: 6 / 64, bToALossRatio: 5 / 63, fromA: { joined: { backwardLost: 5 } } });
  });

  test("finds loss that the sender omits from its counts in its exchanges", () => {
    const link = onlyLink([
      linkedView(1, [spotless]),
      linkedView(2, [{ ...honest.b, incoming: recordOf(truth.reflector, 64) }]),
    ]);
    expect(link).toMatchObject({ lossRatio: 3 / 64, aToBLossRatio: 1 / 64, fromA: { report: { received: 64 } } });
  });

  test("disputes a reply that the reflector denies", () => {
    expect(
      linkFrom(
        truth.sender,
        truth.reflector.filter(({ sequence }) => sequence !== 5),
      ),
    ).toMatchObject({ state: "disputed", reason: "unanswered-claim" });
  });

  test.each(["sender", "reflector"] as const)("disputes timestamps that the %s shifted", (liar) => {
    const shifted = truth[liar].map((item) => ({ ...item, answered: item.answered - 300n }));
    expect(
      linkFrom(liar === "sender" ? shifted : truth.sender, liar === "reflector" ? shifted : truth.reflector),
    ).toMatchObject({ state: "disputed", reason: "hash-mismatch" });
  });

  test("leaves the link unconfirmed if an end withholds its exchanges", () => {
    expect(onlyLink([linkedView(1, [spotless]), linkedView(2, [honest.b])])).toMatchObject({
      state: "unconfirmed",
      lossRatio: 0,
    });
  });
});

describe("countPairs", () => {
  test("counts no pair for a node that is not trusted", () => {
    const untrusted = linkedView(3, [], {}, { trust: "pin-conflict" });
    const views = [linkedView(1, []), linkedView(2, []), untrusted];
    expect([countPairs(views), countPairs(views, views[0]), countPairs(views, untrusted)]).toEqual([1, 1, 0]);
  });
});

describe("probeLoss", () => {
  test("gives no return loss if no probe arrived", () => {
    const report = linkReportAbout(2, { received: 0, direction: { forwardLost: 64, backwardLost: 0 } });
    expect(probeLoss(report)).toEqual({ ratio: 1, out: 1 });
  });
});
