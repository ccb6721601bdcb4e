/**
 * What two ends can say about the same packets so that a third can compare. Pure.
 *
 * An exchange is a probe and its answer: (sequence, T1, T3), all three on the wire in the answer, so
 * both ends know them and nobody knows T3 of an answer that did not reach him. Each end keeps the
 * exchanges it saw in chunks of 16 sequence numbers and publishes of each a bitmap and a hash:
 *   the sender     of the answers that came back in time (set A),
 *   the reflector  of the probes that it answered (set R).
 * A is a subset of R. Where they are equal the hashes must be equal. Where R has more, the answers
 * were lost on their way back (or late) and only the bitmaps are compared, which is why chunks are
 * small: at 2 % loss on the return path 72 % of them can still be compared.
 *
 * What it shows: samples invented, times shifted, answers denied by the reflector. What it cannot
 * show: an answer that the sender denies (it counts as loss against the sender's own link), delay
 * that one end adds, and two ends that agree to lie.
 */
import { hash } from "node:crypto";

export const CHUNK_PROBES = 16;
const DOMAIN = "hypercore-ibrl exchange v1";
/** Of a chunk: a bitmap, in which bit i is sequence 16·index + i, and the first octets of SHA-256. */
const BITMAP_BYTES = 2;
export const CHUNK_BYTES = BITMAP_BYTES + 8;
const DEFAULT_CAPACITY = 32;

/** Chunks that will not change any more. */
export interface ExchangeRecord {
  /** The STAMP session identifier. */
  session: number;
  firstChunk: number;
  lastChunk: number;
  /** CHUNK_BYTES of each, all 0 if it is empty. One array, because a reader has those of thousands of links. */
  chunks: Uint8Array;
}

/** Loss of one direction of probing, from the chunks that both ends cover. */
export interface JoinedLoss {
  sent: number;
  /** Lost on the way to the reflector. */
  forwardLost: number;
  /** Lost on the way back, or come back too late. */
  backwardLost: number;
  /** Probes in chunks whose hashes were compared and equal. */
  compared: number;
}

/** How many chunks have an exchange. */
export function countFilled(record: ExchangeRecord): number {
  let filled = 0;
  for (let index = record.firstChunk; index <= record.lastChunk; index += 1)
    if (bitmapOf(record, index) !== 0) filled += 1;
  return filled;
}

/** What the two ends say of the same probes. Undefined if their records share no chunk. */
export function compareExchanges(
  sender?: ExchangeRecord,
  reflector?: ExchangeRecord,
): { loss: JoinedLoss; dispute?: "hash-mismatch" | "unanswered-claim" } | undefined {
  if (sender === undefined || reflector === undefined || sender.session !== reflector.session) return undefined;
  const first = Math.max(sender.firstChunk, reflector.firstChunk);
  const last = Math.min(sender.lastChunk, reflector.lastChunk);
  if (last < first) return undefined;
  const sent = (last - first + 1) * CHUNK_PROBES;
  const loss: JoinedLoss = { sent, forwardLost: sent, backwardLost: 0, compared: 0 };
  let isFalseClaim = false;
  let isMismatch = false;
  for (let index = first; index <= last; index += 1) {
    const back = bitmapOf(sender, index);
    const there = bitmapOf(reflector, index);
    loss.forwardLost -= bitCount(there);
    loss.backwardLost += bitCount(there & ~back);
    if ((back & ~there) !== 0) isFalseClaim = true;
    else if (back !== there) continue;
    else if (isSameChunk(sender, reflector, index)) loss.compared += bitCount(back);
    else isMismatch = true;
  }
  if (isMismatch) return { loss, dispute: "hash-mismatch" };
  return isFalseClaim ? { loss, dispute: "unanswered-claim" } : { loss };
}

function bitmapOf({ firstChunk, chunks }: ExchangeRecord, index: number): number {
  const at = (index - firstChunk) * CHUNK_BYTES;
  return ((chunks[at] ?? 0) << 8) | (chunks[at + 1] ?? 0);
}

function isSameChunk(a: ExchangeRecord, b: ExchangeRecord, index: number): boolean {
  const ofA = (index - a.firstChunk) * CHUNK_BYTES;
  const ofB = (index - b.firstChunk) * CHUNK_BYTES;
  for (let i = 0; i < CHUNK_BYTES; i += 1) if (a.chunks[ofA + i] !== b.chunks[ofB + i]) return false;
  return true;
}

/** Of 16 bits: in pairs, then fours, eights, and all. */
function bitCount(bits: number): number {
  const pairs = bits - ((bits >> 1) & 0x5555);
  const fours = (pairs & 0x3333) + ((pairs >> 2) & 0x3333);
  const eights = (fours + (fours >> 4)) & 0x0f0f;
  return (eights + (eights >> 8)) & 0x1f;
}

/** At most so many chunks of it. */
export function newestChunks(record: ExchangeRecord | undefined, most: number): ExchangeRecord | undefined {
  if (record === undefined) return undefined;
  const firstChunk = Math.max(record.firstChunk, record.lastChunk - most + 1);
  return { ...record, firstChunk, chunks: record.chunks.slice((firstChunk - record.firstChunk) * CHUNK_BYTES) };
}

export class ExchangeLog {
  /** Both by index. An open chunk has T1 and T3 of each of its sequence numbers. */
  private readonly open = new Map<number, { bitmap: number; times: bigint[] }>();
  private readonly closed = new Map<number, Uint8Array>();
  private first: number | undefined;
  private nextToClose = 0;

  /** `capacity`: how many closed chunks are kept; the oldest go first. */
  constructor(
    private readonly session: number,
    private readonly capacity = DEFAULT_CAPACITY,
  ) {}

  /** A sequence number counts once, and only while its chunk is open. Timestamps are the raw 64 bits. */
  add(sequence: number, sentTimestamp: bigint, answeredTimestamp: bigint): void {
    const index = Math.floor(sequence / CHUNK_PROBES);
    if (index < this.nextToClose) return;
    // An end that joins a session in its middle cannot answer for the chunk it came into.
    this.first ??= sequence === 0 ? 0 : index + 1;
    if (index < this.first) return;
    let chunk = this.open.get(index);
    if (chunk === undefined) this.open.set(index, (chunk = { bitmap: 0, times: [] }));
    const at = sequence % CHUNK_PROBES;
    if ((chunk.bitmap >> at) & 1) return;
    chunk.bitmap |= 1 << at;
    chunk.times[2 * at] = sentTimestamp;
    chunk.times[2 * at + 1] = answeredTimestamp;
  }

  /** The log starts at sequence 0 whatever comes first: true for the sender, who numbers the probes. */
  startAtZero(): void {
    this.first ??= 0;
  }

  /** Nothing below `sequence` is to come: closes the chunks that lie wholly below it. */
  closeBelow(sequence: number): void {
    const end = Math.floor(sequence / CHUNK_PROBES);
    if (end <= this.nextToClose) return;
    this.nextToClose = end;
    for (const [index, { bitmap, times }] of this.open) {
      if (index >= end) continue;
      this.open.delete(index);
      this.closed.set(index, chunkOf(this.session, index, bitmap, times));
    }
    for (const index of this.closed.keys()) if (index < end - this.capacity) this.closed.delete(index);
  }

  /** Absent until a first chunk is closed. */
  record(): ExchangeRecord | undefined {
    if (this.first === undefined) return undefined;
    const firstChunk = Math.max(this.first, this.nextToClose - this.capacity);
    const lastChunk = this.nextToClose - 1;
    if (lastChunk < firstChunk) return undefined;
    const chunks = new Uint8Array((lastChunk - firstChunk + 1) * CHUNK_BYTES);
    for (const [index, chunk] of this.closed) chunks.set(chunk, (index - firstChunk) * CHUNK_BYTES);
    return { session: this.session, firstChunk, lastChunk, chunks };
  }
}

/** Hashes the domain, a head, and each exchange in order of sequence. Fixed widths, big-endian. */
function chunkOf(session: number, index: number, bitmap: number, times: readonly bigint[]): Uint8Array {
  const bytes = Buffer.allocUnsafe(DOMAIN.length + 8 + 20 * bitCount(bitmap));
  const view = new DataView(bytes.buffer, bytes.byteOffset + bytes.write(DOMAIN));
  view.setUint16(0, session);
  view.setUint32(2, index);
  view.setUint16(6, bitmap);
  for (let i = 0, at = 8; i < CHUNK_PROBES; i += 1) {
    if (((bitmap >> i) & 1) === 0) continue;
    view.setUint32(at, index * CHUNK_PROBES + i);
    view.setBigUint64(at + 4, times[2 * i] as bigint);
    view.setBigUint64(at + 12, times[2 * i + 1] as bigint);
    at += 20;
  }
  return Uint8Array.of(bitmap >> 8, bitmap, ...hash("sha256", bytes, "buffer").subarray(0, CHUNK_BYTES - BITMAP_BYTES));
}
