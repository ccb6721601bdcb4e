/**
 * Decompresses the LZW variant that memberlist sends: that of GIF and of Go's compress/lzw, with literals of 8 bits and
 * the least significant bit first. Pure.
 */

const CLEAR_CODE = 256;
const END_CODE = 257;
const CODE_BITS = { min: 9, max: 12 };

/** Returns undefined if the input is invalid or incomplete, or if the output would exceed `maxBytes`. */
export function decompressLzw(input: Uint8Array, maxBytes: number): Uint8Array | undefined {
  const output: number[] = [];
  /** The output of the n-th code since the last clear code begins at `starts[n]`. */
  let starts: number[] = [];
  let [buffer, bufferedBits] = [0, 0];
  for (const byte of input) {
    buffer |= byte << bufferedBits;
    bufferedBits += 8;
    const highestCode = END_CODE + starts.length;
    const width = Math.min(CODE_BITS.max, Math.max(CODE_BITS.min, 32 - Math.clz32(highestCode)));
    if (bufferedBits < width) continue;
    const code = buffer & ((1 << width) - 1);
    buffer >>>= width;
    bufferedBits -= width;
    if (code === END_CODE) return Uint8Array.from(output);
    if (code > highestCode) return undefined;
    if (code === CLEAR_CODE) starts = [];
    else starts.push(output.length);
    if (code < CLEAR_CODE) output.push(code);
    if (code > END_CODE) {
      // A table entry is the output of an earlier code, and the byte after it.
      const [from = 0, to = 0] = starts.slice(code - END_CODE - 1, code - END_CODE + 1);
      for (let at = from; at <= to; at += 1) output.push(output[at] as number);
    }
    if (output.length > maxBytes) return undefined;
  }
  return undefined;
}
