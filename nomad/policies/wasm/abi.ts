// Implements version 1 of the `ibrl` policy ABI for AssemblyScript (README.md): the batch of
// candidates that a policy reads, and the verdicts that it writes. Copy this file beside your policy and write
// `judge(candidate)`.

/** A field has this value if it is unknown. It never has 0 for that. */
export const UNKNOWN: i64 = -1;

const VERSION: u32 = 1;
const HEADER_BYTES: usize = 16;
const RESULT_HEADER_BYTES: u32 = 8;
const RESULT_BYTES: u32 = 24;

/**
 * Describes one node of the batch, and is read in place. The units are microseconds, parts per million, and millionths
 * of a dollar per 10^9 bytes.
 */
@unmanaged
export class Candidate {
  latencyUs: i64;
  jitterUs: i64;
  lossPpm: i64;
  queueDepth: i64;
  priceMicroUsdPerGb: i64;
  reputationPpm: i64;
  declaredReputationPpm: i64;
  workloads: i64;
  /** Bit n is set if the node has capability number n (README.md). */
  capabilities: u64;
  flags: u64;
  /** 1 if the operator has set no price. `priceMicroUsdPerGb` then has the default. */
  priceIsDefault: u64;
  private nodeAt: u32;
  private nodeBytes: u32;
  private datacenterAt: u32;
  private datacenterBytes: u32;

  /** `batch` is the first argument of `evaluate`. Keep it in a global variable for `judge`. */
  node(batch: usize): string {
    return String.UTF8.decodeUnsafe(batch + this.nodeAt, this.nodeBytes);
  }

  datacenter(batch: usize): string {
    return String.UTF8.decodeUnsafe(batch + this.datacenterAt, this.datacenterBytes);
  }

  get verified(): bool {
    return (this.flags & 1) != 0;
  }
}

export class Verdict {
  constructor(
    public pass: bool,
    /** The score is in millionths. A higher score is better, but scores less than 20,000 apart can tie. */
    public scorePpm: i64,
    public reason: string,
  ) {}
}

/** The host calls this to get the memory that it writes the batch to. */
export function alloc(length: i32): usize {
  return heap.alloc(length);
}

/**
 * Implements `evaluate` by calling `judge` for each candidate. The result has the pointer to the verdicts in its upper
 * 32 bits, and their length in the lower 32.
 */
export function evaluateBatch(batch: usize, judge: (candidate: Candidate) => Verdict): u64 {
  const count = load<u32>(batch, 4);
  const recordBytes = load<u32>(batch, 8);
  const verdicts = new StaticArray<Verdict>(count);
  let textBytes: u32 = 0;
  for (let i: u32 = 0; i < count; i++) {
    const verdict = judge(changetype<Candidate>(batch + HEADER_BYTES + i * recordBytes));
    textBytes += String.UTF8.byteLength(verdict.reason) as u32;
    verdicts[i] = verdict;
  }
  const length = RESULT_HEADER_BYTES + count * RESULT_BYTES + textBytes;
  const result = heap.alloc(length);
  store<u32>(result, VERSION);
  store<u32>(result, count, 4);
  let textAt = RESULT_HEADER_BYTES + count * RESULT_BYTES;
  for (let i: u32 = 0; i < count; i++) {
    const verdict = verdicts[i];
    const reason = verdict.reason;
    const at = result + RESULT_HEADER_BYTES + i * RESULT_BYTES;
    const reasonBytes = String.UTF8.byteLength(reason) as u32;
    String.UTF8.encodeUnsafe(changetype<usize>(reason), reason.length, result + textAt);
    store<u32>(at, verdict.pass ? 1 : 0);
    store<u32>(at, textAt as u32, 4);
    store<u32>(at, reasonBytes, 8);
    store<u32>(at, 0, 12);
    store<i64>(at, verdict.scorePpm, 16);
    textAt += reasonBytes;
  }
  return ((result as u64) << 32) | (length as u64);
}
