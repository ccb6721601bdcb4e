/**
 * What nodes carried for their workloads, put together from verified traffic reports: of each period, node and allocation
 * the node's own bytes, what they cost at the node's price, and what the peers that it exchanged them with counted at
 * their end. Pure.
 */
import type { Signed } from "../records/envelope.js";
import {
  type Carried,
  compareStatements,
  isClosed,
  ordered,
  type UsagePeer,
  type UsageRow,
  type UsageStatement,
} from "./usage-record.js";

/**
 * How far two ends' counts may lie apart. One end counts segments as the network carries them, the other what its card
 * joined or is still to split, so one header of 52 bytes may stand for many of 1,448 bytes of payload: 3.6 %. And
 * packets that one counted before the period's end and the other after it.
 */
const TOLERANCE_RATIO = 0.05;
const TOLERANCE_BYTES = 64 * 1024;

/**
 * `agreed`: both ends counted the same; `differs`: they did not, by loss on the way or because one says what is not so;
 * `unconfirmed`: the peer counted for a shorter time, or says nothing of it; `open`: the period has not ended at both.
 */
export type PeerVerdict = "agreed" | "differs" | "unconfirmed" | "open";

interface Seen extends Carried {
  meteredMs: number;
}

export type AllocationUsage = ReturnType<typeof usageOf>[number];

/** In the order of period, node and allocation. Several statements of one node, period and part: the latest counts. */
export function usageOf(statements: readonly Signed<UsageStatement>[]) {
  const newest = newestOf(statements);
  const latest = new Map<string, number>();
  for (const { record, key } of newest) latest.set(key.hex, Math.max(latest.get(key.hex) ?? 0, record.periodStartMs));
  // One that was cut short, by a restart in a later period, is not gone on with.
  const isOver = (key: string, { periodStartMs, periodMs }: Period, untilMs: number): boolean =>
    isClosed({ untilMs, periodStartMs, periodMs }) || (latest.get(key) ?? 0) > periodStartMs;
  const witnesses = seenIn(newest);
  const found = new Map<string, Part[]>();
  for (const { record, key, hash } of newest) {
    const { periodStartMs, periodMs, datacenter, node } = record;
    for (const row of record.rows) {
      const id = JSON.stringify([periodStartMs, periodMs, datacenter, node, key.hex, row.allocation]);
      const parts = found.get(id) ?? [];
      parts.push({ record, key: key.hex, hash, row });
      found.set(id, parts);
    }
  }
  const usages = [...found.values()].map((parts) => {
    const usage = sumOf(parts);
    const sums = new Map<string, Carried & Pick<UsagePeer, "key" | "node">>();
    for (const { key, node, ...more } of parts.flatMap(({ row }) => row.peers))
      sums.set(key, { key, node, ...plus(sums.get(key), more) });
    const peers = [...sums.values()].map((peer) => {
      const witness = witnesses.get(witnessOf(peer.key, usage));
      const seen = witness?.seen.get(`${usage.key} ${usage.allocation}`);
      const areOver =
        isOver(usage.key, usage, usage.untilMs) &&
        (seen === undefined || isOver(peer.key, usage, witness?.untilMs ?? 0));
      const verdict = areOver ? verdictOf(peer, seen, usage.meteredMs) : "open";
      /** `seen`: at the peer's end, and for how long it counted; absent where it says nothing of it. */
      return { ...peer, ...(seen && { seen }), verdict };
    });
    /** Of the bytes, those that a peer counted too: the lesser of the two counts. */
    const confirmed = peers.reduce(
      (sum, { bytesIn, bytesOut, seen }) =>
        plus(sum, {
          bytesIn: Math.min(bytesIn, seen?.bytesIn ?? 0),
          bytesOut: Math.min(bytesOut, seen?.bytesOut ?? 0),
        }),
      NOTHING,
    );
    return { ...usage, peers: peers.sort((a, b) => ordered(a.key, b.key)), confirmed };
  });
  return usages.sort(
    (a, b) =>
      a.periodStartMs - b.periodStartMs ||
      ordered(a.datacenter, b.datacenter) ||
      ordered(a.node, b.node) ||
      ordered(a.allocation, b.allocation) ||
      ordered(a.key, b.key),
  );
}

/** What one statement says of an allocation, at one price. */
interface Part {
  record: UsageStatement;
  key: string;
  hash: string;
  row: UsageRow;
}

function sumOf(parts: readonly Part[]) {
  const [{ record, key, row }] = parts as [Part];
  const { periodStartMs, periodMs, node, datacenter } = record;
  const { job, namespace, allocation } = row;
  const rows = parts.map((part) => part.row);
  const amounts = rows.flatMap((one) => amountOf(one) ?? []);
  const prices = rows.flatMap((one) => [one, ...one.peers]).flatMap(({ priceMicroUsdPerGb: price }) => price ?? []);
  return {
    periodStartMs,
    periodMs,
    untilMs: Math.max(...parts.map((part) => part.record.untilMs)),
    node,
    datacenter,
    /** Lower-case hex of the key that signed. */
    key,
    job,
    namespace,
    allocation,
    meteredMs: rows.reduce((ms, { meteredMs }) => ms + meteredMs, 0),
    ...rows.reduce<Carried>(plus, NOTHING),
    /** Of each price that was in force, once. */
    pricesMicroUsdPerGb: [...new Set(prices)],
    /** Hashes of the statements that it is from. */
    statements: [...new Set(parts.map(({ hash }) => hash))],
    /** Nobody set the price. */
    ...(parts.some((part) => part.record.isDefaultPrice) && { isDefaultPrice: true as const }),
    /** In 1e-15 US dollars; absent where a part was carried without a price. */
    ...(amounts.length === rows.length && { amountFemtoUsd: amounts.reduce((sum, amount) => sum + amount) }),
  };
}

/** The latest word on each node's period and part, whichever of its keys said it. */
export function newestOf(statements: readonly Signed<UsageStatement>[]): Signed<UsageStatement>[] {
  const newest = new Map<string, Signed<UsageStatement>>();
  for (const one of [...statements].sort((a, b) => compareStatements(a.record, b.record))) {
    const { datacenter, node, periodStartMs, periodMs, part } = one.record;
    newest.set(JSON.stringify([datacenter, node, periodStartMs, periodMs, part]), one);
  }
  return [...newest.values()];
}

type Period = Pick<UsageStatement, "periodStartMs" | "periodMs">;

interface Witness {
  untilMs: number;
  /** By the key of the node that the workload runs on, and the allocation. */
  seen: ReadonlyMap<string, Seen>;
}

/** By the key of the node that saw, and the period. */
function seenIn(statements: readonly Signed<UsageStatement>[]): Map<string, Witness> {
  const witnesses = new Map<string, Witness & { seen: Map<string, Seen> }>();
  for (const { record, key } of statements) {
    const id = witnessOf(key.hex, record);
    const witness = witnesses.get(id) ?? { untilMs: 0, seen: new Map<string, Seen>() };
    witness.untilMs = Math.max(witness.untilMs, record.untilMs);
    for (const one of record.seen) {
      const of = `${one.key} ${one.allocation}`;
      const before = witness.seen.get(of);
      witness.seen.set(of, { ...plus(before, one), meteredMs: (before?.meteredMs ?? 0) + one.meteredMs });
    }
    witnesses.set(id, witness);
  }
  return witnesses;
}

/** `peer`: what the node exchanged with it. `seen`: what the peer says of that. Both periods have ended. */
function verdictOf(peer: Carried, seen: Seen | undefined, meteredMs: number): PeerVerdict {
  if (seen === undefined) return "unconfirmed";
  if (isNear(peer.bytesIn, seen.bytesIn) && isNear(peer.bytesOut, seen.bytesOut)) return "agreed";
  // What was exchanged before the peer heard of the workload it cannot know; more than the node's own it cannot have
  // seen.
  const later =
    seen.meteredMs < (1 - TOLERANCE_RATIO) * meteredMs &&
    seen.bytesIn <= peer.bytesIn &&
    seen.bytesOut <= peer.bytesOut;
  return later ? "unconfirmed" : "differs";
}

function witnessOf(key: string, { periodStartMs, periodMs }: Period): string {
  return `${key} ${periodStartMs} ${periodMs}`;
}

function isNear(a: number, b: number): boolean {
  return Math.abs(a - b) <= Math.max(TOLERANCE_BYTES, TOLERANCE_RATIO * Math.max(a, b));
}

/**
 * What was exchanged with peers costs their price, and the rest that of the row. Undefined if there was none; but
 * nothing carried costs nothing.
 */
function amountOf({ priceMicroUsdPerGb: price, peers, ...carried }: UsageRow): bigint | undefined {
  if (price === undefined) return bytesOf(carried) === 0n ? 0n : undefined;
  return peers.reduce(
    (sum, peer) => sum + BigInt((peer.priceMicroUsdPerGb ?? price) - price) * bytesOf(peer),
    BigInt(price) * bytesOf(carried),
  );
}

function bytesOf({ bytesIn, bytesOut }: Carried): bigint {
  return BigInt(bytesIn) + BigInt(bytesOut);
}

const NOTHING: Carried = { bytesIn: 0, bytesOut: 0 };

function plus(a: Carried | undefined, b: Carried): Carried {
  return { bytesIn: (a?.bytesIn ?? 0) + b.bytesIn, bytesOut: (a?.bytesOut ?? 0) + b.bytesOut };
}
