/**
 * The bounds of docs/explain/reputation.md: their proofs, and tests by property, whatever colluders sign, together and
 * knowing everything. An observation is the vote of one host on another. k hosts cooperate.
 *
 * Up to 101 hosts. Let k ≤ n/3 of the n observing hosts cooperate. The score of an honest host is then unknown, or
 * between the lowest and the highest honest vote. Their own scores are never better than the best honest vote on them.
 *   No colluder can change the vote of an honest host o on an honest host s: it depends on the measurements of both and
 *   on what o placed on s. The median is taken over m ≥ 2⌊n/3⌋ + 1 votes, one for each observer, in either round. Of
 *   these, c ≤ ⌊n/3⌋ are colluders', so c < m/2. At least ⌈m/2⌉ > c votes are at or below the lower median, and at
 *   least ⌊m/2⌋ + 1 > c at or above it. So an honest one is on each side. Leaving out unreliable observers only chooses
 *   which votes count, and never fewer than the minimum. On a colluder, an honest vote is at most what its own probes
 *   measured and what ran there, because comparing the ends only takes away. ∎
 *   If all vote, the score is between the honest votes of rank ⌈m/2⌉ − c and ⌈m/2⌉. At c = m/3 these are the quartiles.
 *
 * More than 101 hosts. Let q = 100 / (N − 1), C binomial with k trials and H binomial with N − 1 − k trials, both with
 * probability q. The same holds for an honest host, except with probability P(C ≥ H).
 *   Its number is random, and secret until it is published. The names of all others were chosen before. So each of them
 *   becomes an observer with probability q, independently of the others, as far as SHA-256 is like a random function. C
 *   of the observers cooperate and H are honest. If C < H, fewer than half of the votes are colluders', also if they
 *   withhold some. The rest is as above. ∎ All honest hosts must have observed their part, and no host may have joined
 *   since the number was published.
 *
 * A colluder with more than 101 hosts can try many numbers, and all its k − 1 friends can be its observers. It needs a
 * number that draws at most k − 1 of the N − k honest hosts: binomial with N − k trials and probability q. To prevent
 * this, a host must not be able to choose its number. The known ways take too long for every reader, or need a memory
 * that commands do not have.
 */
import * as fc from "fast-check";
import { createHash } from "node:crypto";
import { isSampledObserver, OBSERVERS_PER_NODE } from "../../../../src/beacon/quality/draw.js";
import { reputationHash } from "../../../../src/beacon/quality/reputation-document.js";
import { reputationsOf } from "../../../../src/beacon/quality/reputation.js";
import type { Observation } from "../../../../src/beacon/records/record.js";
import { keyOf } from "../../../harness/links.js";
import { mesh, observation, type Observed, signedState, unsignedState } from "../../../harness/observers.js";

const MAX_NODES = 10;

/** What a colluder reports about one node. Null means that it withholds its report. */
const lie: fc.Arbitrary<Observed | null> = fc.option(
  fc.record({
    sent: fc.constantFrom(0, 9, 10, 64, 1_000),
    received: fc.nat(1_000),
    exchanges: fc.constantFrom("none" as const, "seen" as const, "forged" as const),
  }),
);
/** Returns the obvious attack: the first k nodes praise each other and report total loss for everybody else. */
const coalition =
  (k: number) =>
  (from: number, to: number): Observed =>
    from <= k && to <= k ? {} : { received: 0 };

const attack = fc.integer({ min: 4, max: MAX_NODES }).chain((n) =>
  fc.record({
    n: fc.constant(n),
    k: fc.integer({ min: 1, max: Math.floor(n / 3) }),
    /** Each number says how many of 64 probes from an honest node to another node got a reply. */
    truth: fc.array(fc.nat(64), { minLength: n * n, maxLength: n * n }),
    lies: fc.option(fc.array(lie, { minLength: n * n, maxLength: n * n })),
    omitted: fc.subarray([1, 2, 3]),
  }),
);

/** Returns an honest observer's vote in ppm: three parts for the share of replies, and one part for full uptime. */
const votePpm = (received: number): number => Math.floor((3 * Math.floor((received * 1_000_000) / 64) + 1_000_000) / 4);

describe("reputationsOf: collusion", () => {
  test("keeps every honest score within the honest votes if up to a third of the nodes lie", async () => {
    let known = 0;
    await fc.assert(
      fc.property(attack, ({ n, k, truth, lies, omitted }) => {
        const cell = (from: number, to: number): number => (from - 1) * n + to - 1;
        const seen = (from: number, to: number): Observed | null =>
          from > k
            ? { received: truth[cell(from, to)] ?? 0 }
            : lies === null
              ? coalition(k)(from, to)
              : (lies[cell(from, to)] ?? null);
        // A colluder can also publish no state at all.
        const states = mesh(n, seen).filter((_, i) => i >= k || !omitted.includes(i + 1));
        const reputations = reputationsOf(states);
        for (let subject = 1; subject <= n; subject += 1) {
          const scored = reputations.nodes.find(({ key }) => key === keyOf(subject));
          if (scored?.scorePpm === undefined) continue;
          known += 1;
          const honest = Array.from({ length: n }, (_, i) => i + 1).filter((o) => o > k && o !== subject);
          const votes = honest.map((o) => votePpm(truth[cell(o, subject)] ?? 0)).sort((a, b) => a - b);
          expect(scored.scorePpm).toBeLessThanOrEqual(votes.at(-1) ?? 0);
          if (subject > k) expect(scored.scorePpm).toBeGreaterThanOrEqual(votes[0] ?? 0);
        }
      }),
      { numRuns: 120 },
    );
    expect(known).toBeGreaterThan(120); // This guards against a test that passes only because every score is unknown.
  });

  test("keeps the score between the quartiles of the honest votes if all nodes vote", async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 3 }).chain((k) =>
          fc.record({
            k: fc.constant(k),
            truth: fc.array(fc.integer({ min: 33, max: 64 }), { minLength: 100, maxLength: 100 }),
            low: fc.boolean(),
          }),
        ),
        ({ k, truth, low }) => {
          const n = 3 * k + 1;
          const cell = (from: number, to: number): number => from * n + to;
          const states = mesh(n, (from, to) =>
            from > k ? { received: truth[cell(from, to) % 100] ?? 64 } : { received: low ? 0 : 64 },
          );
          const subject = n;
          const honest = Array.from({ length: n }, (_, i) => i + 1).filter((o) => o > k && o !== subject);
          const votes = honest.map((o) => votePpm(truth[cell(o, subject) % 100] ?? 64)).sort((a, b) => a - b);
          const rank = Math.ceil((n - 1) / 2);
          const score = reputationsOf(states).nodes.find(({ key }) => key === keyOf(subject))?.scorePpm;
          expect(score).toBeGreaterThanOrEqual(votes[rank - k - 1] ?? NaN);
          expect(score).toBeLessThanOrEqual(votes[rank - 1] ?? NaN);
        },
      ),
      { numRuns: 60 },
    );
  });

  test.each([1, 2, 3])("resists %d colluders among three times as many nodes, but not half of the observers", (k) => {
    const n = 3 * k;
    const slander = (c: number) =>
      reputationsOf(
        mesh(n, (from, to) => (from <= c && to === n ? { received: 0, exchanges: "forged" } : {})),
      ).nodes.find(({ key }) => key === keyOf(n))?.scorePpm;
    if (n > 3) expect(slander(k)).toBe(1_000_000);
    expect(slander(Math.ceil((n - 1) / 2))).not.toBe(1_000_000);
  });

  test("lets colluders change no score if the honest nodes agree", () => {
    const bad = 1; // This colluder replies to nobody, and the other colluder praises it.
    const states = mesh(7, (from, to) =>
      from <= 2 && to <= 2
        ? {}
        : from <= 2
          ? { received: 0, exchanges: "forged" }
          : to === bad
            ? { received: 0, exchanges: "none" }
            : {},
    );
    const reputations = reputationsOf(states);
    expect(
      reputations.nodes.filter(({ key }) => key !== keyOf(1) && key !== keyOf(2)).map(({ scorePpm }) => scorePpm),
    ).toEqual(Array(5).fill(1_000_000));
    expect(reputations.nodes.find(({ key }) => key === keyOf(bad))).not.toHaveProperty("scorePpm");
  });

  test("gives no score if colluders who observe only the victim outnumber its few honest observers", () => {
    // Of 18 nodes, 5 honest ones probe the victim, and 6 colluders claim that it never replies.
    const states = mesh(18, (from, to) =>
      from <= 6 ? (to === 18 ? { received: 0 } : null) : (to - from + 18) % 18 <= 5 ? {} : null,
    );
    expect(reputationsOf(states).nodes.find(({ key }) => key === keyOf(18))).not.toHaveProperty("scorePpm");
  });

  test("counts one vote if a colluder signs two reports about the victim", () => {
    const states = mesh(4);
    const twice = signedState(1, [...(states[0]?.record.links ?? []), observation(4, { received: 0 })]);
    expect(reputationsOf([twice, ...states.slice(1)]).nodes.find(({ key }) => key === keyOf(4))).toMatchObject({
      scorePpm: 1_000_000,
      observers: 3,
    });
  });
});

describe("reputationsOf: sampled observers", () => {
  interface Member {
    name: string;
    draw: string;
  }
  /** Returns a seed like that of an honest node, which nobody can predict. */
  const seedOf = (name: string, day = "today"): string =>
    createHash("sha256").update(`secret of ${name}, ${day}`).digest("hex").slice(0, 16);
  const member = (name: string): Member => ({ name, draw: seedOf(name) });
  const honest = (count: number): Member[] => Array.from({ length: count }, (_, i) => member(`node-${String(i)}`));

  /**
   * Builds the states in which each node observes the nodes that it is sampled for. `subjects` limits this in large
   * clusters.
   */
  function clusterOf(
    members: readonly Member[],
    seen: (observer: string, subject: string) => number | null,
    subjects = members,
  ) {
    const observations = new Map(members.map(({ name }): [string, Observation[]] => [name, []]));
    for (const { name: peer, draw } of subjects) {
      for (const { name } of members) {
        const scorePpm =
          name === peer || !isSampledObserver(name, peer, draw, members.length) ? null : seen(name, peer);
        if (scorePpm !== null) observations.get(name)?.push({ peer, scorePpm });
      }
    }
    return members.map(({ name, draw }) =>
      unsignedState(name, { draws: [draw], observations: observations.get(name) ?? [] }),
    );
  }
  const scoresOf = (states: Parameters<typeof reputationsOf>[0]) =>
    new Map(reputationsOf(states).nodes.map(({ node, scorePpm }) => [node, scorePpm]));

  test.each([
    [3, false],
    [4, true],
    [12, true],
    [101, true],
    [102, true],
    [500, true],
  ])("with %i nodes, gives every node a score: %s", (count, known) => {
    const scores = scoresOf(clusterOf(honest(count), () => 900_000));
    expect([...scores.values()]).toEqual(Array(count).fill(known ? 900_000 : undefined));
  });

  test("scores nodes by about 100 observers in a cluster of 5,000, whatever the order of the records", () => {
    const members = honest(5_000);
    const subjects = members.slice(0, 30);
    const states = clusterOf(members, () => 900_000, subjects);
    const reputations = reputationsOf(states);
    const scored = reputations.nodes.filter(({ node }) => subjects.some(({ name }) => name === node));
    expect(scored.map(({ scorePpm }) => scorePpm)).toEqual(Array(30).fill(900_000));
    for (const { observers } of scored) expect(Math.abs(observers - OBSERVERS_PER_NODE)).toBeLessThan(50);
    expect(reputationHash(reputationsOf([...states].reverse()))).toBe(reputationHash(reputations));
  });

  /** Searches for node names that are sampled as observers under the subject's known seed. */
  const preparedNames = (subject: Member, count: number, nodes: number): string[] => {
    const names: string[] = [];
    for (let i = 0; names.length < count; i += 1)
      if (isSampledObserver(`liar-${String(i)}`, subject.name, subject.draw, nodes)) names.push(`liar-${String(i)}`);
    return names;
  };
  const isLiar = (name: string): boolean => name.startsWith("liar");

  test("lets a quarter of the nodes with chosen names lower a victim's score only until its next seed", () => {
    const [nodes, liars] = [400, 100];
    const before = { name: "node-0", draw: seedOf("node-0", "yesterday") };
    const members = [...honest(nodes - liars), ...preparedNames(before, liars, nodes).map(member)];
    const slander = (observer: string, subject: string) => (isLiar(observer) && !isLiar(subject) ? 0 : 1_000_000);
    const then = clusterOf(
      members.map((one) => (one.name === "node-0" ? before : one)),
      slander,
      [before],
    );
    // The attack works under the old seed, for which all liars are observers.
    expect(scoresOf(then).get("node-0")).toBe(0);
    expect([...scoresOf(clusterOf(members, slander)).values()]).toEqual(Array(nodes).fill(1_000_000));
  });

  test("resists 35 colluders who chose their names and a seed to praise one of their own", () => {
    const [nodes, liars] = [400, 35];
    const members = honest(nodes - liars);
    const criticsBy = (draw: string): number =>
      members.filter(({ name }) => isSampledObserver(name, "liar", draw, nodes)).length;
    const numbers = Array.from({ length: 200 }, (_, i) => seedOf("liar", String(i))).map((draw) => ({
      draw,
      critics: criticsBy(draw),
    }));
    const praised = { name: "liar", draw: numbers.reduce((a, b) => (a.critics <= b.critics ? a : b)).draw };
    const group = [praised, ...preparedNames(praised, liars - 1, nodes).map(member)];
    expect(
      scoresOf(
        clusterOf([...members, ...group], (observer) => (isLiar(observer) ? 1_000_000 : 600_000), [praised]),
      ).get("liar"),
    ).toBe(600_000);
  });

  test("ignores the votes and work outcomes of nodes that were not sampled", () => {
    const members = honest(300);
    const victim = members[0] ?? member("");
    const states = clusterOf(members, () => 1_000_000).map(({ record }) =>
      !isSampledObserver(record.node, victim.name, victim.draw, 300)
        ? unsignedState(record.node, {
            draws: record.draws ?? [],
            observations: [{ peer: victim.name, scorePpm: 0 }],
            workOutcomes: [{ peerKey: `key of ${victim.name}`, ran: 0, failed: 9 }],
          })
        : unsignedState(record.node, record),
    );
    expect(scoresOf(states).get(victim.name)).toBe(1_000_000);
  });

  /** The binomial probabilities are computed with logarithms, because the factorials would overflow. */
  const logFactorial = [0];
  for (let i = 1; i <= 5_000; i += 1) logFactorial.push((logFactorial[i - 1] ?? 0) + Math.log(i));
  const binomial = (n: number, q: number, c: number): number =>
    q === 1
      ? Number(c === n)
      : Math.exp(
          (logFactorial[n] ?? 0) -
            (logFactorial[c] ?? 0) -
            (logFactorial[n - c] ?? 0) +
            c * Math.log(q) +
            (n - c) * Math.log1p(-q),
        );
  /** Returns the probability that at least half of an honest node's observers are colluders. */
  function probability(nodes: number, colluders: number): number {
    const q = Math.min(1, OBSERVERS_PER_NODE / (nodes - 1));
    const others = nodes - 1 - colluders;
    let sum = 0;
    let honestUpTo = 0;
    for (let c = 0; c <= colluders; c += 1) {
      if (c <= others) honestUpTo += binomial(others, q, c);
      sum += binomial(colluders, q, c) * honestUpTo;
    }
    return sum;
  }

  test.each([
    [12, [0, 0, 0, 0]],
    [50, [0, 0, 0, 0]],
    [500, [0, 0, 1e-12, 9e-5]],
    [5_000, [0, 0, 1e-10, 4e-4]],
  ])(
    "with %i nodes, has the documented odds that one node, a tenth, a fifth or a third move an honest score",
    (nodes, expected) => {
      const found = [1, ...[10, 5, 3].map((share) => Math.floor(nodes / share))].map((colluders) =>
        probability(nodes, colluders),
      );
      expect(found.map((p) => (p < 1e-15 ? 0 : Number(p.toExponential(0))))).toEqual(expected);
    },
  );

  test.each([102, 500, 5_000])(
    "with %i nodes, makes 38 colluders try 10^12 seeds to outnumber a member's honest observers",
    (nodes) => {
      const critics = Array.from({ length: 38 }, (_, h) => binomial(nodes - 38, OBSERVERS_PER_NODE / (nodes - 1), h));
      expect(critics.reduce((a, b) => a + b)).toBeLessThan(1e-12);
    },
  );

  test("samples observers as the binomial formula predicts", () => {
    const [nodes, colluders, draws] = [200, 85, 400];
    const names = honest(nodes)
      .slice(1)
      .map(({ name }) => name);
    const captured = Array.from({ length: draws }, (_, day) => {
      const observers = names.filter((name) => isSampledObserver(name, "node-0", seedOf("node-0", String(day)), nodes));
      return observers.filter((name) => names.indexOf(name) < colluders).length * 2 >= observers.length;
    }).filter(Boolean).length;
    const expected = probability(nodes, colluders);
    expect(Math.abs(captured / draws - expected)).toBeLessThan(3 * Math.sqrt((expected * (1 - expected)) / draws));
  });
});
