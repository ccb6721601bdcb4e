/**
 * Encodes and decodes the record of which probes two nodes exchanged (quality/exchange.ts). It consists of chunks: a
 * bitmap and a hash for each block of 16 probes. A node's state has hundreds of chunks, and protobufjs creates four
 * objects for each. With 1,000 nodes that takes longer than verifying all signatures, so this file replaces the
 * generated decoder with one that fills a single array.
 */
import type { Reader, Writer } from "protobufjs";
import { ibrl } from "../../../proto/messages.js";
import { CHUNK_BYTES, PROBES_PER_CHUNK, type ExchangeRecord } from "../../quality/exchange.js";
import { type Field, int, MAX_U32, message, RecordError } from "../../../base/fields.js";

const MAX_CHUNKS = 64;
const BITMAP_BYTES = 2;
/** A local copy of CHUNK_BYTES, because reading an imported constant is slow in the decoder's inner loop. */
const CHUNK_SIZE = CHUNK_BYTES;
const FULL_BITMAP = 2 ** PROBES_PER_CHUNK - 1;
const HASH_BYTES = CHUNK_SIZE - BITMAP_BYTES;
const chunkIndexField = int(Math.floor(MAX_U32 / PROBES_PER_CHUNK));
const packedChunksField: Field<Uint8Array> = { read: (value) => value as Uint8Array, write: (value) => value };

export const probeExchangesField = message(
  { session: int(0xffff), firstChunk: chunkIndexField, lastChunk: chunkIndexField, chunks: packedChunksField },
  (record) => {
    const count = record.lastChunk - record.firstChunk + 1;
    if (count < 1 || count > MAX_CHUNKS || record.chunks.length > count * CHUNK_BYTES)
      throw new RecordError("chunks", `must lie within a range of 1 to ${MAX_CHUNKS} chunks`);
  },
);

/** The protobuf message `Exchanges`, but its chunks (one per block of 16 probes) are packed into one byte array. */
type PackedExchangesMessage = Record<"session" | "first_chunk" | "last_chunk", number> & Pick<ExchangeRecord, "chunks">;
const { encode } = ibrl.v1.Exchanges;
Object.assign(ibrl.v1.Exchanges, { decode: readExchanges, encode: writeExchanges });

function writeExchanges(found: PackedExchangesMessage, writer: Writer): Writer {
  const listed = Array.from({ length: found.chunks.length / CHUNK_SIZE }, (_, i) => {
    const chunk = found.chunks.subarray(i * CHUNK_SIZE, (i + 1) * CHUNK_SIZE);
    const [high = 0, low = 0] = chunk;
    return { index: found.first_chunk + i, bitmap: (high << 8) | low, hash: chunk.subarray(BITMAP_BYTES) };
  });
  return encode({ ...found, chunks: listed.filter(({ bitmap }) => bitmap !== 0) }, writer);
}

/**
 * Decodes an `Exchanges` message, whose fields must be in the order of their numbers. Throws if a chunk (the bitmap and
 * hash of 16 probes) is incomplete, out of range or out of order.
 */
function readExchanges(reader: Reader, length: number): PackedExchangesMessage {
  const { buf } = reader;
  const end = reader.pos + length;
  const session = readVarintField(reader, 8, end);
  const first = readVarintField(reader, 16, end);
  const last = readVarintField(reader, 24, end);
  // The buffer comes from Node's pool, because a separate allocation would take longer than decoding all chunks.
  const pooled = Buffer.allocUnsafe(Math.max(0, Math.min(MAX_CHUNKS, last - first + 1)) * CHUNK_SIZE);
  const all = new Uint8Array(pooled.buffer, pooled.byteOffset, pooled.length).fill(0);
  let minOffset = 0;
  while (reader.pos < end && buf[reader.pos] === 34) {
    const size = readVarintField(reader, 34, end);
    const chunkEnd = reader.pos + size;
    const at = (readVarintField(reader, 8, chunkEnd) - first) * CHUNK_SIZE;
    const bitmap = readVarintField(reader, 16, chunkEnd);
    const isWhole =
      readVarintField(reader, 26, chunkEnd) === HASH_BYTES && reader.pos + HASH_BYTES <= chunkEnd && chunkEnd <= end;
    if (!isWhole || bitmap === 0 || bitmap > FULL_BITMAP || at < minOffset || at >= all.length)
      throw new RecordError(
        "chunks",
        "must be sorted, unique and within the declared range, and each must have a bitmap and a hash",
      );
    all[at] = bitmap >> 8;
    all[at + 1] = bitmap;
    for (let i = 0; i < HASH_BYTES; i += 1) all[at + BITMAP_BYTES + i] = buf[reader.pos + i] ?? 0;
    minOffset = at + CHUNK_SIZE;
    reader.pos = chunkEnd;
  }
  reader.pos = end; // This skips fields that a later release adds.
  return { session, first_chunk: first, last_chunk: last, chunks: all };
}

/** Reads the varint (a value or a length) of the next field. Returns 0 if that field does not have this tag. */
function readVarintField(reader: Reader, tag: number, end: number): number {
  const { buf, pos } = reader;
  if (pos >= end || buf[pos] !== tag) return 0;
  const byte = buf[pos + 1] ?? 0;
  reader.pos = byte < 128 ? pos + 2 : pos + 1;
  return byte < 128 ? byte : reader.uint32();
}
