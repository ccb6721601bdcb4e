/**
 * Records the probes that each end of a link saw, so that a third party can compare the two ends. Pure.
 *
 * An exchange is a probe and its reply: (sequence, T1, T3). The reply carries all three, so both ends know them, and a
 * sender cannot know T3 of a reply that it did not receive. Each end groups its exchanges into chunks of 16 sequence
 * numbers and publishes a bitmap and a hash per chunk. The sender records the replies that arrived in time, and the
 * reflector the probes that it replied to, so the sender's set is a subset of the reflector's.
 *
 * If the two bitmaps are equal, the hashes must be equal. If the reflector's has more bits, replies were lost or late,
 * and only the bitmaps are compared. Chunks are small so that at 2 % loss on the return path 72 % of the hashes can
 * still be compared.
 *
 * The comparison detects invented samples, shifted times and replies that the reflector denies. It cannot detect a
 * reply that the sender denies (which counts as loss on the sender's own link), delay that one end adds, or two ends
 * that collude.
 */
import { hash } from "node:crypto";

export const PROBES_PER_CHUNK = 16;
const HASH_DOMAIN = "hypercore-ibrl exchange v1";
/**
 * A chunk covers 16 probes. It is a bitmap, in which bit i stands for sequence 16·index + i, followed by the first 8
 * bytes of a SHA-256.
 */
const BITMAP_BYTES = 2;
export const CHUNK_BYTES = BITMAP_BYTES + 8;
const DEFAULT_MAX_CLOSED_CHUNKS = 32;

/**
 * A record says which probes one end of a link saw, in chunks of 16 probes. It contains only finished chunks, which do
 * not change any more.
 */
export interface ExchangeRecord {
  /** The STAMP session identifier. */
  session: number;
  firstChunk: number;
  lastChunk: number;
  /**
   * Each chunk of 16 probes takes CHUNK_BYTES, and is all zeros if none of them was seen. The chunks share one array
   * because a sidecar can hold thousands of links.
   */
  chunks: Uint8Array;
}

/** The loss of one end's probes, counted over the probes that both the sender's and the reflector's record cover. */
export interface LossFromBothEnds {
  sent: number;
  /** The number of probes lost on the way to the reflector. */
  forwardLost: number;
  /** The replies to these probes were lost or arrived too late. */
  backwardLost: number;
  /** The number of probes whose timestamps the two ends agree on, as equal hashes show. */
  compared: number;
}

/** Counts the record's chunks of 16 probes in which at least one probe got a reply. */
export function countNonEmptyChunks(record: ExchangeRecord): number {
  let filled = 0;
  for (let index = record.firstChunk; index <= record.lastChunk; index += 1)
    if (readChunkBitmap(record, index) !== 0) filled += 1;
  return filled;
}

/**
 * Compares the sender's and the reflector's record of the same probes. Returns undefined if the records do not overlap.
 */
export function compareExchanges(
  sender?: ExchangeRecord,
  reflector?: ExchangeRecord,
): { loss: LossFromBothEnds; dispute?: "hash-mismatch" | "unanswered-claim" } | undefined {
  if (sender === undefined || reflector === undefined || sender.session !== reflector.session) return undefined;
  const first = Math.max(sender.firstChunk, reflector.firstChunk);
  const last = Math.min(sender.lastChunk, reflector.lastChunk);
  if (last < first) return undefined;
  const sent = (last - first + 1) * PROBES_PER_CHUNK;
  const loss: LossFromBothEnds = { sent, forwardLost: sent, backwardLost: 0, compared: 0 };
  let isFalseClaim = false;
  let isMismatch = false;
  for (let index = first; index <= last; index += 1) {
    const senderBitmap = readChunkBitmap(sender, index);
    const reflectorBitmap = readChunkBitmap(reflector, index);
    loss.forwardLost -= bitCount(reflectorBitmap);
    loss.backwardLost += bitCount(reflectorBitmap & ~senderBitmap);
    if ((senderBitmap & ~reflectorBitmap) !== 0) isFalseClaim = true;
    else if (senderBitmap !== reflectorBitmap) continue;
    else if (isSameChunk(sender, reflector, index)) loss.compared += bitCount(senderBitmap);
    else isMismatch = true;
  }
  if (isMismatch) return { loss, dispute: "hash-mismatch" };
  return isFalseClaim ? { loss, dispute: "unanswered-claim" } : { loss };
}

function readChunkBitmap({ firstChunk, chunks }: ExchangeRecord, index: number): number {
  const at = (index - firstChunk) * CHUNK_BYTES;
  return ((chunks[at] ?? 0) << 8) | (chunks[at + 1] ?? 0);
}

function isSameChunk(a: ExchangeRecord, b: ExchangeRecord, index: number): boolean {
  const ofA = (index - a.firstChunk) * CHUNK_BYTES;
  const ofB = (index - b.firstChunk) * CHUNK_BYTES;
  for (let i = 0; i < CHUNK_BYTES; i += 1) if (a.chunks[ofA + i] !== b.chunks[ofB + i]) return false;
  return true;
}

/** Counts the set bits of a 16-bit number by parallel addition. */
function bitCount(bits: number): number {
  const pairs = bits - ((bits >> 1) & 0x5555);
  const fours = (pairs & 0x3333) + ((pairs >> 2) & 0x3333);
  const eights = (fours + (fours >> 4)) & 0x0f0f;
  return (eights + (eights >> 8)) & 0x1f;
}

/** Returns the record cut down to the given number of newest chunks. */
export function newestChunks(record: ExchangeRecord | undefined, maxChunks: number): ExchangeRecord | undefined {
  if (record === undefined) return undefined;
  const firstChunk = Math.max(record.firstChunk, record.lastChunk - maxChunks + 1);
  return { ...record, firstChunk, chunks: record.chunks.slice((firstChunk - record.firstChunk) * CHUNK_BYTES) };
}

export class ExchangeLog {
  /**
   * Both maps are keyed by the index of a chunk of 16 probes. An open chunk holds the send times of each probe (T1) and
   * of its reply (T3).
   */
  private readonly openChunks = new Map<number, { bitmap: number; times: bigint[] }>();
  private readonly closedChunks = new Map<number, Uint8Array>();
  private firstChunkIndex: number | undefined;
  private nextChunkToClose = 0;

  /** The log keeps the newest `capacity` finished chunks of 16 probes. */
  constructor(
    private readonly session: number,
    private readonly capacity = DEFAULT_MAX_CLOSED_CHUNKS,
  ) {}

  /**
   * Adds a probe and its reply with their raw 64-bit timestamps. A duplicate is ignored, and so is a probe whose chunk
   * is already closed.
   */
  add(sequence: number, sentTimestamp: bigint, answeredTimestamp: bigint): void {
    const index = Math.floor(sequence / PROBES_PER_CHUNK);
    if (index < this.nextChunkToClose) return;
    // A reflector that joins a running session skips the first chunk of 16 probes, because it saw only a part of it.
    this.firstChunkIndex ??= sequence === 0 ? 0 : index + 1;
    if (index < this.firstChunkIndex) return;
    let chunk = this.openChunks.get(index);
    if (chunk === undefined) this.openChunks.set(index, (chunk = { bitmap: 0, times: [] }));
    const at = sequence % PROBES_PER_CHUNK;
    if ((chunk.bitmap >> at) & 1) return;
    chunk.bitmap |= 1 << at;
    chunk.times[2 * at] = sentTimestamp;
    chunk.times[2 * at + 1] = answeredTimestamp;
  }

  /**
   * Makes the log begin at sequence 0 even if the first probes are lost. The sender calls this, because it numbers the
   * probes.
   */
  startAtZero(): void {
    this.firstChunkIndex ??= 0;
  }

  /**
   * Finishes the chunks of 16 probes that lie entirely below `sequence`. The caller expects no more replies for them.
   */
  closeBelow(sequence: number): void {
    const end = Math.floor(sequence / PROBES_PER_CHUNK);
    if (end <= this.nextChunkToClose) return;
    this.nextChunkToClose = end;
    for (const [index, { bitmap, times }] of this.openChunks) {
      if (index >= end) continue;
      this.openChunks.delete(index);
      this.closedChunks.set(index, encodeChunk(this.session, index, bitmap, times));
    }
    for (const index of this.closedChunks.keys()) if (index < end - this.capacity) this.closedChunks.delete(index);
  }

  /** Returns the finished chunks of 16 probes, or undefined until the first one is finished. */
  record(): ExchangeRecord | undefined {
    if (this.firstChunkIndex === undefined) return undefined;
    const firstChunk = Math.max(this.firstChunkIndex, this.nextChunkToClose - this.capacity);
    const lastChunk = this.nextChunkToClose - 1;
    if (lastChunk < firstChunk) return undefined;
    const chunks = new Uint8Array((lastChunk - firstChunk + 1) * CHUNK_BYTES);
    for (const [index, chunk] of this.closedChunks) chunks.set(chunk, (index - firstChunk) * CHUNK_BYTES);
    return { session: this.session, firstChunk, lastChunk, chunks };
  }
}

/**
 * Encodes a chunk of 16 probes as its bitmap and hash. The hash covers HASH_DOMAIN, a header and each probe's
 * timestamps in sequence order, as big-endian fixed-width numbers.
 */
function encodeChunk(session: number, index: number, bitmap: number, times: readonly bigint[]): Uint8Array {
  const bytes = Buffer.allocUnsafe(HASH_DOMAIN.length + 8 + 20 * bitCount(bitmap));
  const view = new DataView(bytes.buffer, bytes.byteOffset + bytes.write(HASH_DOMAIN));
  view.setUint16(0, session);
  view.setUint32(2, index);
  view.setUint16(6, bitmap);
  for (let i = 0, at = 8; i < PROBES_PER_CHUNK; i += 1) {
    if (((bitmap >> i) & 1) === 0) continue;
    view.setUint32(at, index * PROBES_PER_CHUNK + i);
    view.setBigUint64(at + 4, times[2 * i] as bigint);
    view.setBigUint64(at + 12, times[2 * i + 1] as bigint);
    at += 20;
  }
  return Uint8Array.of(bitmap >> 8, bitmap, ...hash("sha256", bytes, "buffer").subarray(0, CHUNK_BYTES - BITMAP_BYTES));
}
