/**
 * Handles the 64-bit timestamps of STAMP packets as BigInt, in two formats: NTP (RFC 5905: seconds since 1900 and a
 * binary fraction) and truncated PTP (RFC 8186: seconds and nanoseconds). Seconds wrap at 2^32 on the wire, so a
 * difference is correct if the two times are within 68 years of each other.
 */

const NS_PER_SECOND = 1_000_000_000n;
/** Seconds between 1900-01-01 and 1970-01-01, 17 leap days included. */
const NTP_UNIX_OFFSET_SECONDS = 2_208_988_800n;
const LOW_32_BITS = 0xffff_ffffn;
const FRACTION_ROUNDING_OFFSET = 1n << 31n;
const PTP_FORMAT_BIT = 0x4000;

/**
 * Converts Unix nanoseconds to NTP. It rounds to the nearest fraction (0.23 ns), so that converting back gives the same
 * nanosecond.
 */
export function ntpFromUnixNs(unixNs: bigint): bigint {
  const seconds = unixNs / NS_PER_SECOND;
  const fraction = (((unixNs % NS_PER_SECOND) << 32n) + NS_PER_SECOND / 2n) / NS_PER_SECOND;
  return (((seconds + NTP_UNIX_OFFSET_SECONDS) & LOW_32_BITS) << 32n) | fraction;
}

/**
 * Returns `later - earlier` in nanoseconds, which can be negative. `error` is the packet's Error Estimate field, whose
 * Z bit selects the timestamp format.
 */
export function timestampDifferenceNs(later: bigint, earlier: bigint, error: number): bigint {
  if ((error & PTP_FORMAT_BIT) === 0)
    return (BigInt.asIntN(64, later - earlier) * NS_PER_SECOND + FRACTION_ROUNDING_OFFSET) >> 32n;
  const seconds = BigInt.asIntN(32, (later >> 32n) - (earlier >> 32n));
  return seconds * NS_PER_SECOND + ((later & LOW_32_BITS) - (earlier & LOW_32_BITS));
}
