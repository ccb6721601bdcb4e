import * as fc from "fast-check";
import {
  CHUNK_BYTES,
  PROBES_PER_CHUNK,
  ExchangeLog,
  type ExchangeRecord,
  newestChunks,
} from "../../../../src/beacon/quality/exchange.js";
import { joinReports, type LinkReport } from "../../../../src/beacon/quality/join.js";

type Fate = "back" | "forward" | "backward";
interface Seen {
  sequence: number;
  sent: bigint;
  answered: bigint;
}

const fates = fc.array(fc.constantFrom<Fate>("back", "back", "back", "forward", "backward"), {
  minLength: 3 * PROBES_PER_CHUNK,
  maxLength: 200,
});
const seen = (sequence: number): Seen => ({
  sequence,
  sent: BigInt(sequence) * 1000n + 7n,
  answered: BigInt(sequence) * 1000n + 400n,
});

function record(exchanges: readonly Seen[], until: number, session = 77, fromZero = true): ExchangeRecord | undefined {
  const log = new ExchangeLog(session);
  if (fromZero) log.startAtZero();
  for (const { sequence, sent, answered } of exchanges) log.add(sequence, sent, answered);
  log.closeBelow(until);
  return log.record();
}

/** Returns the exchanges that an honest sender and an honest reflector record for the same probes. */
function bothEnds(list: readonly Fate[]): { acknowledged: Seen[]; answered: Seen[] } {
  const probes = list.map((fate, sequence) => ({ fate, ...seen(sequence) }));
  return {
    acknowledged: probes.filter(({ fate }) => fate === "back"),
    answered: probes.filter(({ fate }) => fate !== "forward"),
  };
}

const report = (parts: Partial<LinkReport>): LinkReport => ({ startMs: 0, endMs: 60_000, received: 0, ...parts });
const join = (outgoing?: ExchangeRecord, incoming?: ExchangeRecord): ReturnType<typeof joinReports> =>
  joinReports(report(outgoing === undefined ? {} : { outgoing }), report(incoming === undefined ? {} : { incoming }));

const clean = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
const honest = record(clean.answered, 64);

describe("joinReports", () => {
  test("never disputes honest ends, and finds the true loss in each direction", async () => {
    await fc.assert(
      fc.property(fates, (list) => {
        const { acknowledged, answered } = bothEnds(list);
        const link = join(record(acknowledged, list.length), record(answered, list.length));
        expect(link.state).not.toBe("disputed");
        const covered = list.slice(0, Math.floor(list.length / PROBES_PER_CHUNK) * PROBES_PER_CHUNK);
        expect(link.fromA).toMatchObject({
          sent: covered.length,
          forwardLost: covered.filter((fate) => fate === "forward").length,
          backwardLost: covered.filter((fate) => fate === "backward").length,
        });
      }),
    );
  });

  test("compares all probes if no reply was lost", () => {
    expect(join(record(clean.acknowledged, 64), honest)).toEqual({
      state: "agreed",
      fromA: { sent: 64, forwardLost: 0, backwardLost: 0, compared: 64 },
    });
  });

  test("disputes a reply that the sender invents for a probe that never arrived", () => {
    const lossy = bothEnds(Array.from({ length: 64 }, (_, index): Fate => (index === 20 ? "forward" : "back")));
    expect(join(record([...lossy.acknowledged, seen(20)], 64), record(lossy.answered, 64))).toMatchObject({
      state: "disputed",
      reason: "unanswered-claim",
    });
  });

  test("disputes an invented copy of a lost reply, because the sender cannot know T3", () => {
    const lossy = bothEnds(Array.from({ length: 64 }, (_, index): Fate => (index === 20 ? "backward" : "back")));
    const invented = [...lossy.acknowledged, { ...seen(20), answered: 123n }];
    expect(join(record(invented, 64), record(lossy.answered, 64))).toMatchObject({
      state: "disputed",
      reason: "hash-mismatch",
    });
  });

  test.each(["sent", "answered"] as const)("disputes a shifted %s timestamp", (field) => {
    const shifted = clean.acknowledged.map((item) =>
      item.sequence === 33 ? { ...item, [field]: item[field] + 1n } : item,
    );
    expect(join(record(shifted, 64), honest)).toMatchObject({ state: "disputed", reason: "hash-mismatch" });
  });

  test("disputes a reply that the reflector denies, and counts one that the sender denies as loss", () => {
    const denied = clean.answered.filter(({ sequence }) => sequence !== 5);
    expect(join(record(clean.acknowledged, 64), record(denied, 64))).toMatchObject({
      state: "disputed",
      reason: "unanswered-claim",
    });
    expect(join(record(denied, 64), honest)).toMatchObject({
      state: "agreed",
      fromA: { backwardLost: 1, compared: 48 },
    });
  });

  test("returns unconfirmed if nothing can be compared", () => {
    const every = join(
      record(
        clean.acknowledged.filter(({ sequence }) => sequence % 4 > 0),
        64,
      ),
      honest,
    );
    expect(every).toMatchObject({ state: "unconfirmed", fromA: { backwardLost: 16, compared: 0 } });
    expect(join(honest, undefined)).toEqual({ state: "unconfirmed" });
    expect(join(record(clean.acknowledged, 64, 78), honest)).toEqual({ state: "unconfirmed" });
    expect(join(record([], 64), record([], 64))).toMatchObject({ state: "unconfirmed", fromA: { forwardLost: 64 } });
  });

  test("compares only whole chunks if the reflector joined the session late", () => {
    const joined = record(
      clean.answered.filter(({ sequence }) => sequence >= 20),
      64,
      77,
      false,
    );
    expect(joined?.firstChunk).toBe(2);
    expect(join(record(clean.acknowledged, 64), joined)).toMatchObject({
      state: "agreed",
      fromA: { sent: 32, compared: 32 },
    });
  });

  test("leaves a link unconfirmed if the two records cover different probes of one session", () => {
    const newest = newestChunks(honest, 1);
    expect(join(record(clean.acknowledged, 32), newest)).toEqual({ state: "unconfirmed" });
  });
});

describe("ExchangeLog", () => {
  test("ignores the order of arrival, duplicates and exchanges for closed chunks", () => {
    const log = new ExchangeLog(77);
    log.startAtZero();
    for (const { sequence, sent, answered } of [...clean.answered].reverse()) log.add(sequence, sent, answered);
    log.add(3, 1n, 1n);
    log.closeBelow(64);
    log.add(4, 1n, 1n);
    expect(log.record()).toEqual(honest);
  });

  test("encodes chunks with the same bytes as earlier releases", () => {
    const log = new ExchangeLog(7);
    for (const sequence of [0, 15, 3, 17])
      log.add(sequence, (0xen << 60n) + BigInt(sequence), (0xfn << 60n) + BigInt(sequence));
    log.closeBelow(32);
    expect(Buffer.from(log.record()?.chunks ?? []).toString("hex")).toBe("80097d66332000d2e0a60002424ec99cc7812cfd");
  });

  test("keeps only its newest chunks, which newestChunks can cut down further", () => {
    const log = new ExchangeLog(77, 4);
    for (let sequence = 0; sequence < 3200; sequence += 1) {
      log.add(sequence, BigInt(sequence), 0n);
      log.closeBelow(sequence);
    }
    log.closeBelow(3200);
    expect(log.record()).toMatchObject({ firstChunk: 196, lastChunk: 199 });
    expect(log.record()?.chunks).toHaveLength(4 * CHUNK_BYTES);
    const newest = log.record()?.chunks.slice(-2 * CHUNK_BYTES);
    expect(newestChunks(log.record(), 2)).toMatchObject({ firstChunk: 198, lastChunk: 199, chunks: newest });
  });
});

const rttOf = (us: number) => ({ minUs: us, p50Us: us, p95Us: us, p99Us: us });

describe("joinReports: round-trip times", () => {
  test.each([
    [500, 10_400, false],
    [500, 10_600, true],
    [100_000, 124_000, false],
    [100_000, 126_000, true],
  ])("with medians of %i and %i µs, disputes the link: %s", (a, b, apart) => {
    const received = 20;
    const link = joinReports(report({ rtt: rttOf(a), received }), report({ rtt: rttOf(b), received }));
    expect(link.reason).toBe(apart ? "rtt-apart" : undefined);
    const [few, later] = [{ received: 19 }, { startMs: 50_000, endMs: 110_000 }];
    for (const other of [few, later])
      expect(
        joinReports(report({ rtt: rttOf(a), received }), report({ rtt: rttOf(b), received, ...other })).reason,
      ).toBeUndefined();
  });
});

describe("ExchangeLog.record", () => {
  test("returns nothing before the first probe", () => {
    expect(newestChunks(new ExchangeLog(77).record(), 4)).toBeUndefined();
  });
});
