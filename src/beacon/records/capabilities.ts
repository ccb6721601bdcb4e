/**
 * Encodes capability names. A beacon must be small, so it carries the known ones as bits. A bit is never reused for
 * another name, because that would change the meaning of old records. sidecar/measure/capabilities.ts detects them.
 */

/** A name is short and in lower case, so that it can be a Consul service tag. */
export const CAPABILITY_NAME_RULE = /^[a-z0-9][a-z0-9._-]{0,31}$/;

/**
 * The index of a name is its bit number. Only append, and keep at most 32 names, because the wire field is a uint32.
 */
export const KNOWN_CAPABILITIES = [
  "container",
  "vm",
  "docker",
  "podman",
  "exec",
  "raw_exec",
  "java",
  "qemu",
  "kvm",
  "wasm",
  "gpu",
  "placer",
] as const;

const BIT_BY_NAME: ReadonlyMap<string, number> = new Map(KNOWN_CAPABILITIES.map((name, bit) => [name, bit]));

export interface CapabilityBits {
  /** Bit n of this unsigned 32-bit number stands for KNOWN_CAPABILITIES[n]. */
  bits: number;
  /** These capabilities are not in KNOWN_CAPABILITIES, so they are sent by name. They are sorted and unique. */
  others: string[];
}

export function isCapabilityName(name: string): boolean {
  return CAPABILITY_NAME_RULE.test(name);
}

/** Removes duplicates and sorts the names by UTF-16 code unit. */
export function canonicalCapabilities(names: Iterable<string>): string[] {
  return [...new Set(names)].sort();
}

/** Ignores the order and duplicates of `names`. Throws RangeError if a name does not match CAPABILITY_NAME_RULE. */
export function encodeCapabilities(names: Iterable<string>): CapabilityBits {
  let bits = 0;
  const others: string[] = [];
  for (const name of canonicalCapabilities(names)) {
    const bit = BIT_BY_NAME.get(name);
    if (bit !== undefined) bits = (bits | (1 << bit)) >>> 0;
    else if (isCapabilityName(name)) others.push(name);
    else throw new RangeError(`capability ${JSON.stringify(name)} does not match ${CAPABILITY_NAME_RULE}`);
  }
  return { bits, others };
}

/** Returns the capability names for these bits. It ignores unknown bits, which a newer release has set. */
export function decodeCapabilities(bits: number, others: Iterable<string> = []): string[] {
  const known = KNOWN_CAPABILITIES.filter((_, bit) => (bits & (1 << bit)) !== 0);
  return canonicalCapabilities([...known, ...others]);
}
