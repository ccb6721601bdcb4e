import fc from "fast-check";
import {
  CHUNK_BYTES,
  CHUNK_PROBES,
  ExchangeLog,
  type ExchangeRecord,
  newestChunks,
} from "../../../../src/beacon/quality/exchange.js";
import { joinHalves, type LinkHalf } from "../../../../src/beacon/quality/join.js";

type Fate = "back" | "forward" | "backward";
interface Seen {
  sequence: number;
  sent: bigint;
  answered: bigint;
}

const fates = fc.array(fc.constantFrom<Fate>("back", "back", "back", "forward", "backward"), {
  minLength: 3 * CHUNK_PROBES,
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

/** What an honest sender (A) and an honest reflector (R) keep of the same probes. */
function bothEnds(list: readonly Fate[]): { acknowledged: Seen[]; answered: Seen[] } {
  const probes = list.map((fate, sequence) => ({ fate, ...seen(sequence) }));
  return {
    acknowledged: probes.filter(({ fate }) => fate === "back"),
    answered: probes.filter(({ fate }) => fate !== "forward"),
  };
}

const half = (parts: Partial<LinkHalf>): LinkHalf => ({ startMs: 0, endMs: 60_000, received: 0, ...parts });
const join = (outgoing?: ExchangeRecord, incoming?: ExchangeRecord): ReturnType<typeof joinHalves> =>
  joinHalves(half(outgoing === undefined ? {} : { outgoing }), half(incoming === undefined ? {} : { incoming }));

test("honest ends never dispute, whatever was lost, and the loss of each direction is the one that happened", () => {
  fc.assert(
    fc.property(fates, (list) => {
      const { acknowledged, answered } = bothEnds(list);
      const link = join(record(acknowledged, list.length), record(answered, list.length));
      expect(link.state).not.toBe("disputed");
      const covered = list.slice(0, Math.floor(list.length / CHUNK_PROBES) * CHUNK_PROBES);
      expect(link.fromA).toMatchObject({
        sent: covered.length,
        forwardLost: covered.filter((fate) => fate === "forward").length,
        backwardLost: covered.filter((fate) => fate === "backward").length,
      });
    }),
  );
});

const clean = bothEnds(Array.from<Fate>({ length: 64 }).fill("back"));
const honest = record(clean.answered, 64);

test("without return loss everything is compared", () => {
  expect(join(record(clean.acknowledged, 64), honest)).toEqual({
    state: "agreed",
    fromA: { sent: 64, forwardLost: 0, backwardLost: 0, compared: 64 },
  });
});

test("a sender that invents an answer to a probe that never arrived is found", () => {
  const lossy = bothEnds(Array.from({ length: 64 }, (_, index): Fate => (index === 20 ? "forward" : "back")));
  expect(join(record([...lossy.acknowledged, seen(20)], 64), record(lossy.answered, 64))).toMatchObject({
    state: "disputed",
    reason: "unanswered-claim",
  });
});

test("a sender that invents an answer which was lost on its way back cannot know T3", () => {
  const lossy = bothEnds(Array.from({ length: 64 }, (_, index): Fate => (index === 20 ? "backward" : "back")));
  const invented = [...lossy.acknowledged, { ...seen(20), answered: 123n }];
  expect(join(record(invented, 64), record(lossy.answered, 64))).toMatchObject({
    state: "disputed",
    reason: "hash-mismatch",
  });
});

test.each(["sent", "answered"] as const)("an end that shifts the time %s is found", (field) => {
  const shifted = clean.acknowledged.map((item) =>
    item.sequence === 33 ? { ...item, [field]: item[field] + 1n } : item,
  );
  expect(join(record(shifted, 64), honest)).toMatchObject({ state: "disputed", reason: "hash-mismatch" });
});

test("a reflector that denies an answer is found; a sender that denies one only raises its own loss", () => {
  const denied = clean.answered.filter(({ sequence }) => sequence !== 5);
  expect(join(record(clean.acknowledged, 64), record(denied, 64))).toMatchObject({
    state: "disputed",
    reason: "unanswered-claim",
  });
  expect(join(record(denied, 64), honest)).toMatchObject({ state: "agreed", fromA: { backwardLost: 1, compared: 48 } });
});

test("nothing to compare is unconfirmed, never agreed", () => {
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

test("a reflector that came into a session late answers only for whole chunks", () => {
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

test("order of arrival, repetition and what comes after closing change nothing", () => {
  const log = new ExchangeLog(77);
  log.startAtZero();
  for (const { sequence, sent, answered } of [...clean.answered].reverse()) log.add(sequence, sent, answered);
  log.add(3, 1n, 1n);
  log.closeBelow(64);
  log.add(4, 1n, 1n);
  expect(log.record()).toEqual(honest);
});

test("chunks have the bytes that every release computes", () => {
  const log = new ExchangeLog(7);
  for (const sequence of [0, 15, 3, 17])
    log.add(sequence, (0xen << 60n) + BigInt(sequence), (0xfn << 60n) + BigInt(sequence));
  log.closeBelow(32);
  expect(Buffer.from(log.record()?.chunks ?? []).toString("hex")).toBe("80097d66332000d2e0a60002424ec99cc7812cfd");
});

test("a log keeps its newest chunks, and a record can be cut to fewer", () => {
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

const rttOf = (us: number) => ({ minUs: us, p50Us: us, p95Us: us, p99Us: us });

test.each([
  [500, 10_400, false],
  [500, 10_600, true],
  [100_000, 124_000, false],
  [100_000, 126_000, true],
])("round trips of %i and %i µs: disputed %s", (a, b, apart) => {
  const received = 20;
  const link = joinHalves(half({ rtt: rttOf(a), received }), half({ rtt: rttOf(b), received }));
  expect(link.reason).toBe(apart ? "rtt-apart" : undefined);
  const [few, later] = [{ received: 19 }, { startMs: 50_000, endMs: 110_000 }];
  for (const other of [few, later])
    expect(
      joinHalves(half({ rtt: rttOf(a), received }), half({ rtt: rttOf(b), received, ...other })).reason,
    ).toBeUndefined();
});
