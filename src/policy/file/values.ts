/**
 * The values by which policies choose a node, in the units of the signed records. A limit, a term of the score and a
 * preference are each one line here. What the file's fields are is in policy-fields.ts.
 */

/** Decision records contain these names. `score` is in millionths. */
export const UNITS = ["us", "ppm", "microusd", "microusd-per-gb", "count", "yes-no", "score", "kbps"] as const;
export type Unit = (typeof UNITS)[number];

/** So many of the unit are one of what people write and read: ms, percent, dollars, Mbit/s. */
export const PER_SHOWN: Readonly<Record<Unit, number>> = {
  us: 1_000,
  ppm: 10_000,
  microusd: 1_000_000,
  "microusd-per-gb": 1_000_000,
  count: 1,
  "yes-no": 1,
  score: 1_000_000,
  kbps: 1_000,
};

/** Of a candidate. `subject`: in the policy's `unknown`. */
export const VALUES = {
  latencyUs: { unit: "us", subject: "latency" },
  jitterUs: { unit: "us", subject: "jitter" },
  lossPpm: { unit: "ppm", subject: "packet_loss" },
  queueDepth: { unit: "count", subject: "queue_depth" },
  priceMicroUsdPerGb: { unit: "microusd-per-gb", subject: "price" },
  reputationPpm: { unit: "score", subject: "reputation" },
  freeBandwidthKbit: { unit: "kbps", subject: "bandwidth" },
  disputedLinks: { unit: "count", subject: "link" },
  /** Of its links and of other nodes' copies, so they are computed for each policy. */
  link: { unit: "us", subject: "link" },
  copies: { unit: "count", subject: "workloads" },
} as const satisfies Record<string, { unit: Unit; subject: string }>;
export type ValueName = keyof typeof VALUES;

/** Of all others, less is better. */
export function isMoreBetter(value: ValueName): boolean {
  return value === "reputationPpm" || value === "freeBandwidthKbit";
}

/** Fields of `rules` that limit one value, in the order of decision records. */
export const LIMITS = {
  max_latency_ms: "latencyUs",
  max_jitter_ms: "jitterUs",
  max_packet_loss: "lossPpm",
  max_queue_depth: "queueDepth",
  max_price_per_gb: "priceMicroUsdPerGb",
  min_reputation_score: "reputationPpm",
  min_bandwidth_mbit: "freeBandwidthKbit",
  max_disputed_links: "disputedLinks",
} as const satisfies Record<string, ValueName>;
export type LimitName = keyof typeof LIMITS;
export const LIMIT_NAMES = Object.keys(LIMITS) as LimitName[];

/**
 * In the order of decision records. `range` and `prefer`: their names in the file's `scoring`; the weight has the term's
 * own. `felt`: the smallest difference that counts. Smaller ones are within the measurement's own error, or no workload
 * feels them.
 */
export const TERMS = {
  // 0.5 ms. Within a datacenter, it differs by up to that from one measurement to the next.
  latency: { of: "latencyUs", range: "latency_ms", prefer: "low_latency", felt: 500 },
  // A price has no error.
  price: { of: "priceMicroUsdPerGb", range: "price_per_gb", prefer: "low_price", felt: 0 },
  // 0.01: a few lost probes.
  reputation: { of: "reputationPpm", range: "reputation", prefer: "high_reputation", felt: 10_000 },
  // Events that have just arrived, and are gone a moment later.
  queue: { of: "queueDepth", range: "queue_depth", prefer: "short_queue", felt: 2 },
  jitter: { of: "jitterUs", range: "jitter_ms", prefer: "low_jitter", felt: 500 },
  // 0.1 %.
  loss: { of: "lossPpm", range: "packet_loss", prefer: "low_loss", felt: 1_000 },
  // 0.1 ms: a request can need several answers of a database.
  link: { of: "link", range: "link_ms", prefer: "near_link", felt: 100 },
  spread: { of: "copies", range: "copies", prefer: "few_copies", felt: 0 },
  // 10 Mbit/s. What is in use changes by more within an hour.
  bandwidth: { of: "freeBandwidthKbit", range: "bandwidth_mbit", prefer: "more_bandwidth", felt: 10_000 },
} as const;
export type TermName = keyof typeof TERMS;
export const TERM_NAMES = Object.keys(TERMS) as TermName[];
