/**
 * Converts a policy file of either version into the Policy that the evaluation uses. A Policy has all defaults filled
 * in and uses the units of the signed records. Limits are rounded to those units: 1 µs, 1 ppm, a millionth of a dollar.
 */
import {
  type FileV1,
  type FileV2,
  INTERNET_PRICE_TAG,
  type MissingValueKind,
  PREFER_UPTIME_TAG,
  PRICE_BY_RATIO_TAG,
  UNSET_PRICE_AS_HIGHEST_TAG,
  VERSION_1_FIELDS,
  VERSION_2_FIELDS,
} from "./policy-fields.js";
import { parseAmongTag } from "./among.js";
import type { PolicyProblem } from "./read-fields.js";
import { formatSelector, HOST_RULE } from "./service-selector.js";
import { subnetsProblem } from "./subnets.js";
import {
  LIMIT_NAMES,
  type LimitName,
  LIMITS,
  UNITS_PER_DISPLAY_UNIT,
  TERM_NAMES,
  SCORE_TERMS,
  type Unit,
  CANDIDATE_VALUES,
} from "./values.js";

export type PolicyMode = FileV2["mode"];
/** With `reject`, an unknown value breaks its rule and scores 0. With `neutral`, it passes and scores 0.5. */
export type MissingValueHandling = "reject" | "neutral";

/**
 * A term of the score, such as latency, is 1 at `best` and 0 at `worst`. Both are in the value's unit, such as µs or
 * ppm.
 */
export interface ScoreRange {
  best: number;
  worst: number;
}

/** `service` is a selector (service-selector.ts), and the link goes to its nearest instance. */
export type LinkTarget = { node: string } | { service: string };

/**
 * Describes one share of the workload's traffic and its destination. If the destination is a service, the traffic is
 * assumed to go to its cheapest node.
 */
export interface TrafficPart {
  to: LinkTarget | "internet" | "other-datacenter" | "range" | "unknown";
  /** Measured traffic went to the address range of this name. */
  range?: string;
  /** Measured traffic can be incoming. All other traffic has the price of outgoing bytes. */
  direction?: "in";
  /** Measured traffic went to this zone, which counts if no signed state gives the zone of `to`. */
  zone?: string;
  share: number;
}

/**
 * The rules `anti_affinity` and `spread` count the allocations of `jobs` in each group of nodes, and `by` defines the
 * groups. An empty `jobs` list means the workload's own job.
 */
export interface CopyGroup {
  by: "node" | "datacenter" | "link";
  /** If `by` is `link`, the group is the nodes whose latency to the candidate is below this value. */
  nearerThanUs?: number | undefined;
  jobs: readonly string[];
}

/** Scores within 0.02 of the best one are tied, unless the policy sets `decimals`. */
export const DEFAULT_SCORE_TOLERANCE_PPM = 20_000;

export const DEFAULT_GRACE_MS = 60_000;
const MISSING_VALUE_KINDS = Object.keys(VERSION_2_FIELDS.unknown.fields) as MissingValueKind[];

export type Policy = ReturnType<typeof policyOfV2>;
export type LinkRule = Policy["links"][number];
export type Rebalance = NonNullable<Policy["rebalance"]>;

/**
 * Converts a Vistara Hypercore file. It keeps that project's formula: fixed scales and a weighted sum. Settings that
 * the format lacks get the defaults of version 2. The `prefer_*` flags break ties, which Vistara Hypercore leaves to
 * chance.
 */
export function policyOfV1({ name, description = "", mode, rules = {}, scoring = {} }: FileV1): Policy {
  // Fields that version 1 does not define are ignored, and zero means no limit.
  const own = (fields: object, given: Readonly<Record<string, unknown>>): object =>
    Object.fromEntries(Object.keys(fields).map((field) => [field, given[field] || undefined]));
  const policy = policyOfV2({
    version: 2,
    name,
    description,
    mode,
    rules: own(VERSION_1_FIELDS.rules.fields, rules),
    scoring: {
      ...own(VERSION_1_FIELDS.scoring.fields, scoring),
      ranges: {
        latency_ms: { best: 0, worst: 200 },
        price_per_gb: { best: 0, worst: 1 },
        reputation: { best: 1, worst: 0 },
        queue_depth: { best: 0, worst: 100 },
      },
      prefer: (["low_latency", "low_price", "high_reputation"] as const).filter((each) => rules[`prefer_${each}`]),
    },
  });
  // Version 1 scores on wide fixed scales, where 2 ms or $0.01 change a term by only 0.01. So scores must be closer to
  // count as tied.
  return {
    ...policy,
    version: 1,
    scoring: {
      ...policy.scoring,
      mean: false,
      equalWithinPpm: 10_000,
      withoutBeaconPpm: mode === "permissive" ? 500_000 : undefined,
    },
  };
}

export function policyOfV2(file: FileV2) {
  const { rules = {} } = file;
  const { budget, spread, anti_affinity: antiAffinity } = rules;
  return {
    version: 2 as 1 | 2,
    name: file.name,
    description: file.description ?? "",
    tags: file.tags ?? [],
    mode: file.mode,
    verifiedOnly: file.verified_only ?? file.mode === "enforce",
    /** If this is true, nodes of other clusters count as verified. Otherwise they break the trust rule. */
    federated: file.federated === "use",
    disputed: file.disputed ?? "unknown",
    reputation: file.reputation ?? "observed",
    /**
     * If this is true, an unknown reputation breaks no rule while the cluster is too small or too young for
     * reputations. Setting `unknown.reputation` turns it off.
     */
    allowsUnrated: file.unknown?.reputation === undefined,
    /** True if a route may treat unknown links as neutral while a target is missing. */
    allowsMissingTarget: file.unknown?.link === undefined,
    unknown: {
      ...tableOf(MISSING_VALUE_KINDS, (): MissingValueHandling => (file.mode === "enforce" ? "reject" : "neutral")),
      ...(file.unknown as Partial<Record<MissingValueKind, MissingValueHandling>>),
    },
    requiredCapabilities: rules.required_capabilities ?? [],
    /** The limits are keyed by the name of the candidate's value, such as `latencyUs`. */
    limits: Object.fromEntries(
      LIMIT_NAMES.map((name) => [LIMITS[name], toRecordUnit(rules[name], CANDIDATE_VALUES[LIMITS[name]].unit)]),
    ) as Partial<Record<(typeof LIMITS)[LimitName], number | undefined>>,
    budget: budget && { expectedGb: budget.expected_gb, maxMicroUsd: toRecordUnit(budget.max_usd, "microusd") },
    links: (rules.links ?? []).map(({ node, service = "", max_latency_ms, max_packet_loss, ...fields }) => ({
      target: (node === undefined ? { service: formatSelector({ ...fields, service }) } : { node }) as LinkTarget,
      maxLatencyUs: toRecordUnit(max_latency_ms, "us"),
      maxLossPpm: toRecordUnit(max_packet_loss, "ppm"),
    })),
    /** If the list is empty, each node's general price is used. */
    traffic: (file.traffic ?? []).map(({ to, service, node, share, ...fields }): TrafficPart => ({
      to: to ?? (service === undefined ? { node: node ?? "" } : { service: formatSelector({ ...fields, service }) }),
      share,
    })),
    antiAffinity: antiAffinity && toCopyGroup(antiAffinity.by ?? "node", antiAffinity.jobs),
    spread: spread && { ...toCopyGroup(spread.by, spread.jobs, spread.nearer_than_ms), max: spread.max },
    /** The fields of `rules` that still exclude nodes when a workload moves after a failure. */
    move: (file.move ?? []) as readonly string[],
    scoring: {
      priceByRatio: file.tags?.includes(PRICE_BY_RATIO_TAG) === true,
      unsetPriceAsHighest: file.tags?.includes(UNSET_PRICE_AS_HIGHEST_TAG) === true,
      internetPrice: file.tags?.includes(INTERNET_PRICE_TAG) === true,
      prefersUptime: file.tags?.includes(PREFER_UPTIME_TAG) === true,
      ...toScoringSettings(file.scoring ?? {}),
    },
    /** A running workload may stay for this time on a node that breaks a rule. */
    graceMs: file.grace_s === undefined ? DEFAULT_GRACE_MS : Math.round(file.grace_s * 1_000),
    rebalance: file.rebalance && toRebalanceSettings(file.rebalance, budget?.expected_gb),
  };
}

/** Finds conflicts between fields, which the table of fields cannot express. */
export function findFieldConflicts(file: FileV2): PolicyProblem[] {
  const problems: PolicyProblem[] = [];
  const { spread, links = [], budget } = file.rules ?? {};
  const { link_weight: linkWeight = 0, spread_weight: spreadWeight = 0, prefer = [], ranges = {} } = file.scoring ?? {};
  const check = (isWrong: boolean, path: string, message: string) => {
    if (isWrong) problems.push({ path, message });
  };
  for (const [i, tag] of (file.tags ?? []).entries()) {
    const selector = parseAmongTag(tag);
    if (typeof selector === "string") problems.push({ path: `tags[${i}]`, message: selector });
  }
  check(
    spread?.by === "link" && spread.nearer_than_ms === undefined,
    "rules.spread.nearer_than_ms",
    'is missing. It is required with by: "link"',
  );
  check(
    spread !== undefined && spread.by !== "link" && spread.nearer_than_ms !== undefined,
    "rules.spread.nearer_than_ms",
    'can only be used with by: "link"',
  );
  for (const [list, targets] of Object.entries({ "rules.links": links, traffic: file.traffic ?? [] })) {
    for (const [i, { service, tag, provider, namespace, subnets }] of targets.entries()) {
      check(
        service === undefined && (tag ?? provider) !== undefined,
        `${list}[${i}]`,
        "tag and provider need a service",
      );
      check(namespace !== undefined && provider !== "nomad", `${list}[${i}].namespace`, 'needs provider: "nomad"');
      if (subnets === undefined) continue;
      const isHost = HOST_RULE.test(service ?? "") && (tag ?? provider) === undefined;
      const message = isHost ? subnetsProblem(subnets) : "needs a full DNS name as the service, and no tag or provider";
      if (message !== undefined) problems.push({ path: `${list}[${i}].subnets`, message });
    }
  }
  for (const [name, range] of Object.entries(ranges))
    check(range?.best === range?.worst, `scoring.ranges.${name}`, "best and worst must differ");
  check(linkWeight > 0 && links.length === 0, "scoring.link_weight", "has no effect without rules.links");
  check(spreadWeight > 0 && spread === undefined, "scoring.spread_weight", "has no effect without rules.spread");
  check(
    prefer.includes("near_link") && links.length === 0,
    "scoring.prefer",
    "near_link has no effect without rules.links",
  );
  check(
    prefer.includes("few_copies") && spread === undefined,
    "scoring.prefer",
    "few_copies has no effect without rules.spread",
  );
  check(
    file.rebalance?.min_saving_usd !== undefined && budget === undefined,
    "rebalance.min_saving_usd",
    "requires rules.budget, which sets the amount of traffic",
  );
  return problems;
}

function toCopyGroup(by: CopyGroup["by"], jobs: CopyGroup["jobs"] = [], nearerThanMs?: number): CopyGroup {
  return { by, jobs, nearerThanUs: toRecordUnit(nearerThanMs, "us") };
}

function toScoringSettings({ ranges = {}, prefer = [], decimals, ...given }: NonNullable<FileV2["scoring"]>) {
  const weights = tableOf(TERM_NAMES, (term) => given[`${term}_weight`] ?? 0);
  const hasWeight = Object.values(weights).some((weight) => weight > 0);
  return {
    weights: hasWeight ? weights : { ...weights, latency: 0.25, price: 0.25, reputation: 0.25, queue: 0.25 },
    /**
     * If the file gives no range for a score term, the range runs from the best candidate's value to the worst one's.
     */
    ranges: tableOf(TERM_NAMES, (term): ScoreRange | undefined => {
      const { range, of } = SCORE_TERMS[term];
      const { unit } = CANDIDATE_VALUES[of];
      const asked = ranges[range];
      return asked && { best: toRecordUnit(asked.best, unit), worst: toRecordUnit(asked.worst, unit) };
    }),
    /**
     * If this is true, the score is the weighted mean of the terms. Otherwise it is their weighted sum, as in Vistara
     * Hypercore.
     */
    mean: true,
    /** A permissive version 1 policy gives this fixed score, in millionths, to a node without a beacon. */
    withoutBeaconPpm: undefined as number | undefined,
    prefer,
    /** Scores within this many millionths of the best one are tied. */
    equalWithinPpm: decimals === undefined ? DEFAULT_SCORE_TOLERANCE_PPM : 10 ** (6 - decimals),
  };
}

function tableOf<K extends string, T>(keys: readonly K[], valueOf: (key: K) => T): Record<K, T> {
  return Object.fromEntries(keys.map((key) => [key, valueOf(key)])) as Record<K, T>;
}

function toRebalanceSettings(given: NonNullable<FileV2["rebalance"]>, expectedGb: number | undefined) {
  const saving = given.min_saving_usd;
  return {
    minGainPpm: toRecordUnit(given.min_gain, "score"),
    holdMs: Math.round((given.hold_s ?? 300) * 1_000),
    cooldownMs: Math.round((given.cooldown_s ?? 3_600) * 1_000),
    maxParallel: given.max_parallel ?? 1,
    dryRun: given.dry_run ?? true,
    /** A move must save at least `microUsd` on `expectedGb` of traffic. */
    minSaving:
      saving === undefined || expectedGb === undefined
        ? undefined
        : { microUsd: toRecordUnit(saving, "microusd"), expectedGb },
  };
}

/**
 * Converts a value from the file's unit to the record's integer unit. It is capped at the largest safe integer, which
 * no real value reaches.
 */
function toRecordUnit<T extends number | undefined>(value: T, unit: Unit): T {
  return (
    value === undefined
      ? undefined
      : Math.min(Number.MAX_SAFE_INTEGER, Math.round(value * UNITS_PER_DISPLAY_UNIT[unit]))
  ) as T;
}

/** Returns true if the policy names a place to be near, such as a database. `policy` is undefined for a WebAssembly module. */
export function hasTarget(policy: Policy | undefined): boolean {
  return policy !== undefined && policy.links.length > 0;
}
