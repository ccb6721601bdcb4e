/**
 * Lists the values by which policies choose a node, in the units of the signed records. Each limit and each term of the
 * score is one line here. policy-fields.ts defines the matching fields of the file.
 */

/** Decision records contain these unit names. The unit `score` is a millionth. */
export const UNITS = ["us", "ppm", "microusd", "microusd-per-gb", "count", "yes-no", "score", "kbps"] as const;
export type Unit = (typeof UNITS)[number];

/** Each factor converts a displayed value (ms, percent, dollars, Mbit/s) to the internal unit. */
export const UNITS_PER_DISPLAY_UNIT: Readonly<Record<Unit, number>> = {
  us: 1_000,
  ppm: 10_000,
  microusd: 1_000_000,
  "microusd-per-gb": 1_000_000,
  count: 1,
  "yes-no": 1,
  score: 1_000_000,
  kbps: 1_000,
};

/** The table gives the unit of each candidate value. `subject` is the value's key in a policy's `unknown` object. */
export const CANDIDATE_VALUES = {
  latencyUs: { unit: "us", subject: "latency" },
  jitterUs: { unit: "us", subject: "jitter" },
  lossPpm: { unit: "ppm", subject: "packet_loss" },
  queueDepth: { unit: "count", subject: "queue_depth" },
  priceMicroUsdPerGb: { unit: "microusd-per-gb", subject: "price" },
  reputationPpm: { unit: "score", subject: "reputation" },
  freeBandwidthKbit: { unit: "kbps", subject: "bandwidth" },
  disputedLinks: { unit: "count", subject: "link" },
  /**
   * The values `link` and `copies` depend on a policy's link targets and jobs, so they are computed for each policy.
   */
  link: { unit: "us", subject: "link" },
  copies: { unit: "count", subject: "workloads" },
} as const satisfies Record<string, { unit: Unit; subject: string }>;
export type ValueName = keyof typeof CANDIDATE_VALUES;

/** Returns true if a higher value is better, and false if a lower one is. */
export function isHigherBetter(value: ValueName): boolean {
  return value === "reputationPpm" || value === "freeBandwidthKbit";
}

/** Maps each field of `rules` to the value that it limits. Decision records keep the rules in this order. */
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
 * Lists the terms of the score, in the order of decision records. `range` and `prefer` are the term's names in the
 * file's `scoring` object. `minDifference` is the smallest difference that counts: a smaller one is measurement noise,
 * or does not affect a workload.
 */
export const SCORE_TERMS = {
  // Within a datacenter, latency varies by up to 0.5 ms from one measurement to the next.
  latency: { of: "latencyUs", range: "latency_ms", prefer: "low_latency", minDifference: 500 },
  // A price is exact, so every difference counts.
  price: { of: "priceMicroUsdPerGb", range: "price_per_gb", prefer: "low_price", minDifference: 0 },
  // A few lost probes change a reputation by 0.01.
  reputation: { of: "reputationPpm", range: "reputation", prefer: "high_reputation", minDifference: 10_000 },
  // One or two queued events are usually gone a moment later.
  queue: { of: "queueDepth", range: "queue_depth", prefer: "short_queue", minDifference: 2 },
  jitter: { of: "jitterUs", range: "jitter_ms", prefer: "low_jitter", minDifference: 500 },
  // Loss differences below 0.1 % do not count.
  loss: { of: "lossPpm", range: "packet_loss", prefer: "low_loss", minDifference: 1_000 },
  // Even 0.1 ms counts, because one request can need several round trips to a database.
  link: { of: "link", range: "link_ms", prefer: "near_link", minDifference: 100 },
  spread: { of: "copies", range: "copies", prefer: "few_copies", minDifference: 0 },
  // The bandwidth in use varies by more than 10 Mbit/s within an hour.
  bandwidth: { of: "freeBandwidthKbit", range: "bandwidth_mbit", prefer: "more_bandwidth", minDifference: 10_000 },
} as const;
export type TermName = keyof typeof SCORE_TERMS;
export const TERM_NAMES = Object.keys(SCORE_TERMS) as TermName[];
