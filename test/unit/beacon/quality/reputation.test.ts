/** Tests reputations with states that are really signed and verified. reputation-bound.test.ts covers collusion. */
import { CHUNK_BYTES } from "../../../../src/beacon/quality/exchange.js";
import {
  peerScoreFromReport,
  type Reputations,
  reputationsFrom,
  reputationsOf,
  type ScoredNode,
} from "../../../../src/beacon/quality/reputation.js";
import {
  ExportError,
  buildRecordExport,
  verifyExport,
  parseExport,
  reputationBytes,
  reputationHash,
} from "../../../../src/beacon/quality/reputation-document.js";
import { keyOf } from "../../../harness/links.js";
import { mesh, observation, type Observed, signedState } from "../../../harness/observers.js";
import { NOW_MS } from "../../../harness/records.js";
import { rotation } from "../../../harness/rotations.js";

const scoredNode = (reputations: Reputations, seed: number): ScoredNode | undefined =>
  reputations.nodes.find(({ key }) => key === keyOf(seed));
const scores = (reputations: Reputations): (number | undefined)[] => reputations.nodes.map(({ scorePpm }) => scorePpm);

describe("reputationsOf", () => {
  test("gives every node the full score if all probes get a reply and all ends agree", () => {
    const reputations = reputationsOf(mesh(5));
    expect(reputations).toMatchObject({ observing: 5, quorum: 3 });
    expect(reputations.nodes.map(({ scorePpm, observers }) => [scorePpm, observers])).toEqual(
      Array(5).fill([1_000_000, 4]),
    );
  });

  test("weights the share of replies three times and the share of chunks with a reply once", () => {
    const lossy = (_from: number, to: number): Observed => (to === 1 ? { received: 48 } : {});
    expect(scoredNode(reputationsOf(mesh(4, lossy)), 1)).toMatchObject({ scorePpm: (3 * 750_000 + 1_000_000) / 4 });
    const silent = mesh(4).map((state, i) =>
      i === 0
        ? state
        : signedState(
            i + 1,
            (state.record.links ?? []).map((report) => {
              const { outgoing } = report;
              return report.peerKey !== keyOf(1) || outgoing === undefined
                ? report
                : {
                    ...report,
                    received: 32,
                    outgoing: { ...outgoing, chunks: outgoing.chunks.slice(0, 2 * CHUNK_BYTES) },
                  };
            }),
          ),
    );
    expect(scoredNode(reputationsOf(silent), 1)).toMatchObject({ scorePpm: (3 * 500_000 + 500_000) / 4 });
  });

  test("gives 0 to a node that invents exchanges, and its peers keep their scores", () => {
    const reputations = reputationsOf(mesh(5, (from) => (from === 2 ? { exchanges: "forged" } : {})));
    expect(scoredNode(reputations, 2)).toMatchObject({ scorePpm: 0 });
    for (const honest of [1, 3, 4, 5]) expect(scoredNode(reputations, honest)).toMatchObject({ scorePpm: 1_000_000 });
  });

  test("gives no score to a node whose links cannot be compared, and the others keep theirs", () => {
    const reputations = reputationsOf(mesh(5, (from) => (from === 2 ? { exchanges: "none" } : {})));
    expect(scores({ ...reputations, nodes: [1, 3, 4, 5].flatMap((n) => scoredNode(reputations, n) ?? []) })).toEqual(
      Array(4).fill(1_000_000),
    );
    expect(scoredNode(reputations, 2)).toMatchObject({ observers: 0 });
    expect(scoredNode(reputations, 2)).not.toHaveProperty("scorePpm");
  });

  test("uses earlier observations for new links, so that two of five nodes can restart at once", () => {
    const restarted = (n: number) =>
      signedState(n, [], {
        observations: [1, 2, 3, 4, 5]
          .filter((peer) => peer !== n)
          .map((peer) => ({ peer: `node-${String(peer)}`, scorePpm: 990_000 })),
      });
    const reputations = reputationsOf([...mesh(5).slice(0, 3), restarted(4), restarted(5)]);
    for (const steady of [1, 2, 3])
      expect(scoredNode(reputations, steady)).toMatchObject({ scorePpm: 990_000, observers: 4 });
  });

  test("ignores a node's report about itself", () => {
    const states = mesh(4, (_from, to) => (to === 1 ? { received: 0 } : {}));
    const praising = [signedState(1, [...(states[0]?.record.links ?? []), observation(1)]), ...states.slice(1)];
    expect(scoredNode(reputationsOf(praising), 1)).toMatchObject({ scorePpm: 250_000, observers: 3 });
  });

  test("gives no score with fewer than three votes, or without more than two thirds of the observers", () => {
    expect(scores(reputationsOf(mesh(3)))).toEqual([undefined, undefined, undefined]);
    expect(reputationsOf(mesh(3)).nodes.map(({ observers }) => observers)).toEqual([2, 2, 2]);
    const sparse = reputationsOf(mesh(9, (from, to) => ((to - from + 9) % 9 <= 6 ? {} : null)));
    expect(sparse).toMatchObject({ observing: 9, quorum: 7 });
    expect(scores(sparse)).toEqual(Array(9).fill(undefined));
    expect(reputationsOf([])).toEqual({ records: [], observing: 0, quorum: 3, nodes: [] });
  });

  test("counts no vote for a link with fewer than ten probes", () => {
    expect(scores(reputationsOf(mesh(4, () => ({ sent: 9 }))))).toEqual([undefined, undefined, undefined, undefined]);
  });

  test("drops the vote of an observer with a low score if enough others remain", () => {
    // Node 5 replies to nobody and reports loss for node 1. Without its vote, node 1 still has three observers.
    const states = mesh(5, (from, to) =>
      to === 5 ? { received: 0 } : to === 1 && (from === 5 || from === 4) ? { received: 32 } : {},
    );
    const reputations = reputationsOf(states);
    expect(scoredNode(reputations, 5)).toMatchObject({ scorePpm: 250_000 });
    expect(scoredNode(reputations, 1)).toMatchObject({ scorePpm: 1_000_000, observers: 3 });
  });

  test("ignores outdated reports, and uses the newer of two reports", () => {
    const stale = mesh(4).map(({ record }, i) =>
      signedState(
        i + 1,
        (record.links ?? []).map((report) => ({ ...report, startMs: NOW_MS - 400_000, endMs: NOW_MS - 300_001 })),
      ),
    );
    expect(reputationsOf(stale)).toMatchObject({ observing: 0 });
    const twice = mesh(4).map(({ record }, i) =>
      signedState(
        i + 1,
        (record.links ?? []).flatMap((report) =>
          [{ ...report, endMs: NOW_MS - 20_000, received: 0 }, report].map(({ rtt, ...rest }) =>
            rest.received === 0 || rtt === undefined ? rest : { ...rest, rtt },
          ),
        ),
      ),
    );
    expect(scores(reputationsOf(twice))).toEqual(Array(4).fill(1_000_000));
  });

  test("gives neither a score nor a vote to a key that signs for two nodes", () => {
    const states = mesh(5);
    const twin = signedState(2, states[1]?.record.links ?? [], { node: "node-twin" });
    const reputations = reputationsOf([...states, twin]);
    expect(scoredNode(reputations, 2)).toBeUndefined();
    expect(scoredNode(reputations, 1)).toMatchObject({ observers: 3 });
  });

  test("keeps a node's score across a key rotation if identityOf links the keys", () => {
    // Node 1 continues with key 9, while its peers' reports still name the old key.
    const states = mesh(4);
    const rotated = [signedState(9, states[0]?.record.links ?? [], { node: "node-1", epoch: 13 }), ...states.slice(1)];
    expect(scoredNode(reputationsOf(rotated), 9)).toMatchObject({ observers: 0 });
    const lineage = (key: string): string => (key === keyOf(9) ? keyOf(1) : key);
    const reputations = reputationsOf(rotated, { identityOf: lineage });
    expect(scoredNode(reputations, 9)).toMatchObject({ identity: keyOf(1), scorePpm: 1_000_000, observers: 3 });
    // The old and the new state belong to one identity, and the newer one is used.
    expect(scoredNode(reputationsOf([...rotated, ...states.slice(0, 1)], { identityOf: lineage }), 9)).toMatchObject({
      scorePpm: 1_000_000,
    });
  });

  test("gives the same result in any order if a node signed two states with one sequence number", () => {
    const others = mesh(4, (_from, to) => (to === 2 ? { received: 48 } : {})).slice(1);
    const versions = [64, 32].map((received) =>
      signedState(
        1,
        [2, 3, 4].map((peer) => observation(peer, { received })),
      ),
    );
    expect(reputationsOf([...versions, ...others])).toEqual(reputationsOf([...versions.toReversed(), ...others]));
  });
});

describe("reputationsOf: work outcomes", () => {
  /** Adds work outcomes on node 1 to the states of the given observers. */
  const placedBy = (observers: readonly number[], ran: number, failed: number, states = mesh(4)) =>
    states.map((verified, i) =>
      observers.includes(i + 1)
        ? signedState(i + 1, verified.record.links ?? [], { workOutcomes: [{ peerKey: keyOf(1), ran, failed }] })
        : verified,
    );

  test("counts them as half of the vote, or as the whole vote of an observer that does not probe", () => {
    expect(scoredNode(reputationsOf(placedBy([2, 3, 4], 1, 1)), 1)).toMatchObject({ scorePpm: 750_000 });
    const unprobed = mesh(4, (_from, to) => (to === 1 ? null : {}));
    expect(scoredNode(reputationsOf(placedBy([2, 3, 4], 3, 1, unprobed)), 1)).toMatchObject({
      scorePpm: 750_000,
      observers: 3,
    });
  });

  test("ignores a node's outcomes on itself", () => {
    expect(scoredNode(reputationsOf(placedBy([1], 0, 9)), 1)).toMatchObject({ scorePpm: 1_000_000 });
  });

  test("lets no single placer move a score", () => {
    expect(scoredNode(reputationsOf(placedBy([2], 0, 64)), 1)).toMatchObject({ scorePpm: 1_000_000 });
  });

  test("counts outcomes under an old key for the same identity", () => {
    const states = placedBy([2, 3, 4], 1, 1);
    const rotated = [signedState(9, states[0]?.record.links ?? [], { node: "node-1", epoch: 13 }), ...states.slice(1)];
    expect(
      scoredNode(reputationsOf(rotated, { identityOf: (key) => (key === keyOf(9) ? keyOf(1) : key) }), 9),
    ).toMatchObject({
      scorePpm: 750_000,
    });
  });
});

describe("reputationBytes and verifyExport", () => {
  const states = mesh(6, (from, to) => ({ received: 40 + ((from * 7 + to * 3) % 25) }));

  test("give the same bytes for any order of the records", () => {
    const bytes = reputationBytes(reputationsOf(states));
    expect(reputationBytes(reputationsOf([...states].reverse()))).toEqual(bytes);
    expect(bytes.at(-1)).toBe(10);
    expect(Buffer.from(bytes).toString()).not.toMatch(/[\d]\.[\d]/); // The line must contain only integers.
  });

  test("give the same hash after an export and import", () => {
    const text = JSON.stringify(buildRecordExport({ states, rotations: [] }, { datacenter: "dc1", readAtMs: NOW_MS }));
    const again = verifyExport(parseExport(JSON.parse(text)), 10_000);
    expect(reputationHash(reputationsFrom(again))).toBe(reputationHash(reputationsOf(states)));
  });

  test("score an export of release 0.1 by its own rules, in which differing medians count as 0", () => {
    const rtt = { minUs: 9_000, p50Us: 30_000, p95Us: 40_000, p99Us: 50_000 };
    const [first, ...others] = mesh(4);
    const slower = (first?.record.links ?? []).map((report) => ({ ...report, rtt }));
    const apart = buildRecordExport(
      { states: [signedState(1, slower), ...others], rotations: [] },
      { datacenter: "dc1", readAtMs: NOW_MS },
    );
    const scoreOf = (text: string) =>
      scoredNode(reputationsFrom(verifyExport(parseExport(JSON.parse(text)), 10_000)), 1)?.scorePpm;
    expect(scoreOf(JSON.stringify(apart))).toBe(1_000_000);
    expect(scoreOf(JSON.stringify({ ...apart, rules: undefined }))).toBe(0);
  });

  test("include key rotations in the export, and reject an invalid one", () => {
    const rotated = [signedState(9, states[0]?.record.links ?? [], { node: "node-1", epoch: 13 }), ...states.slice(1)];
    const rotations = [rotation(1, 9, 13, "node-1")];
    const text = JSON.stringify(
      buildRecordExport({ states: rotated, rotations }, { datacenter: "dc1", readAtMs: NOW_MS }),
    );
    const again = reputationsFrom(verifyExport(parseExport(JSON.parse(text)), 10_000));
    expect(scoredNode(again, 9)).toMatchObject({ identity: keyOf(1), observers: 5 });
    expect(scoredNode(reputationsFrom({ states: rotated, rotations: [] }), 9)).toMatchObject({
      identity: keyOf(9),
      observers: 0,
    });
    for (const forged of [{ node: "node-2" }, { byNew: "" }]) {
      const changed = parseExport(JSON.parse(text));
      changed.rotations = changed.rotations.map((row) => ({ ...row, ...forged }));
      expect(() => verifyExport(changed, 10_000)).toThrow(/rotation of "node-[12]" does not verify/);
    }
  });

  test("give another hash for other records", () => {
    expect(reputationHash(reputationsOf(states.slice(1)))).not.toBe(reputationHash(reputationsOf(states)));
  });

  test("reject a changed or malformed export with the reason", () => {
    const exported = buildRecordExport({ states, rotations: [] }, { datacenter: "dc1", readAtMs: NOW_MS });
    const renamed = { ...exported, records: exported.records.map((record) => ({ ...record, node: "node-9" })) };
    expect(() => verifyExport(renamed, 10_000)).toThrow(/"node-9" does not verify: wrong-node/);
    const [first] = exported.records;
    const sealedState = `${first?.sealedState.startsWith("A") === true ? "B" : "A"}${first?.sealedState.slice(1) ?? ""}`;
    expect(() => verifyExport({ ...exported, records: [{ node: "node-1", sealedState }] }, 10_000)).toThrow(
      ExportError,
    );
    expect(() => verifyExport({ ...exported, readAtMs: NOW_MS + 300_001 }, 10_000)).toThrow(/expired/);
    const others = ["", null, [], {}, { ...exported, records: [{}] }, { ...exported, servedSha256: "x" }];
    for (const content of others) {
      expect(() => parseExport(content)).toThrow(ExportError);
    }
  });
});

describe("peerScoreFromReport", () => {
  test("gives 0 to a peer that has never replied", () => {
    expect(peerScoreFromReport(observation(2, { received: 0, exchanges: "none" }))).toBe(0);
  });
});

describe("parseExport: malformed records", () => {
  test("throws ExportError if a record is null", () => {
    const content = buildRecordExport({ states: mesh(2), rotations: [] }, { datacenter: "dc1", readAtMs: NOW_MS });
    expect(parseExport(content)).toEqual(content);
    expect(() => parseExport({ ...content, records: [null] })).toThrow(ExportError);
  });
});
