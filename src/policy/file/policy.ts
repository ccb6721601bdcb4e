/**
 * A policy as the evaluation uses it, and how it is made of a policy file: the same for both versions of the file, with
 * all defaults, in the units of the signed records. Limits are rounded to these units: 1 µs, 1 ppm, a millionth of a
 * dollar.
 */
import { type FileV1, type FileV2, type Subject, VERSION_1, VERSION_2 } from "./policy-fields.js";
import type { Problem } from "./read-fields.js";
import {
  LIMIT_NAMES,
  type LimitName,
  LIMITS,
  PER_SHOWN,
  TERM_NAMES,
  type TermName,
  TERMS,
  type Unit,
  VALUES,
} from "./values.js";

export type Mode = FileV2["mode"];
/**
 * What an unknown value means: the rule is broken and the term scores 0, or the rule passes and the term scores 0.5.
 */
export type Handling = "reject" | "neutral";

/** Values that score 1 and 0, in the units of the facts (µs, micro-dollars, ppm, counts). */
export interface Range {
  best: number;
  worst: number;
}

/** For a service, the nearest node that runs it counts. */
export type LinkTarget = { node: string } | { service: string };

/** A part of the workload's traffic. For a service, its cheapest node counts. */
export interface TrafficPart {
  to: LinkTarget | "internet" | "other-datacenter";
  share: number;
}

/** Copies of these jobs in the candidate's group count. Empty: the workload's own job. */
export interface Copies {
  by: "node" | "datacenter" | "link";
  /** With `link`: nodes nearer to each other than this are one group. */
  nearerThanUs?: number | undefined;
  jobs: readonly string[];
}

/** Unless the policy says otherwise. */
export const EQUAL_WITHIN_PPM = 20_000;

export const DEFAULT_GRACE_MS = 60_000;

export type Policy = ReturnType<typeof policyOfV2>;
export type LinkRule = Policy["links"][number];
export type Rebalance = NonNullable<Policy["rebalance"]>;

/**
 * A file of Vistara Hypercore. It keeps that formula: fixed scales and a sum of weighted terms. What such a file does
 * not define is as in version 2. `prefer_*` orders nodes with equal scores, which was left to chance there.
 */
export function policyOfV1({ name, description = "", mode, rules = {}, scoring = {} }: FileV1): Policy {
  // Only its own fields: others have no effect there. Zero means no limit.
  const own = (fields: object, given: Readonly<Record<string, unknown>>): object =>
    Object.fromEntries(Object.keys(fields).map((field) => [field, given[field] || undefined]));
  const policy = policyOfV2({
    version: 2,
    name,
    description,
    mode,
    rules: own(VERSION_1.rules.fields, rules),
    scoring: {
      ...own(VERSION_1.scoring.fields, scoring),
      ranges: {
        latency_ms: { best: 0, worst: 200 },
        price_per_gb: { best: 0, worst: 1 },
        reputation: { best: 1, worst: 0 },
        queue_depth: { best: 0, worst: 100 },
      },
      prefer: (["low_latency", "low_price", "high_reputation"] as const).filter((each) => rules[`prefer_${each}`]),
    },
  });
  // These scales are wide, so a smaller difference of the scores is felt: 2 ms, or $0.01.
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
    /** Whether nodes of other clusters count as verified. Otherwise they are never chosen. */
    federated: file.federated === "use",
    disputed: file.disputed ?? "unknown",
    reputation: file.reputation ?? "observed",
    /**
     * As long as no node can have a reputation, an unknown one breaks no rule. False if the file says what unknown means.
     */
    allowsUnrated: file.unknown?.reputation === undefined,
    unknown: { ...handlingByMode(file.mode), ...(file.unknown as Partial<Record<Subject, Handling>>) },
    requiredCapabilities: rules.required_capabilities ?? [],
    /** By the value that is limited. */
    limits: Object.fromEntries(
      LIMIT_NAMES.map((name) => [LIMITS[name], scaled(rules[name], VALUES[LIMITS[name]].unit)]),
    ) as Partial<Record<(typeof LIMITS)[LimitName], number | undefined>>,
    budget: budget && { expectedGb: budget.expected_gb, maxMicroUsd: scaled(budget.max_usd, "microusd") },
    links: (rules.links ?? []).map(({ node, service = "", max_latency_ms, max_packet_loss }) => ({
      target: (node === undefined ? { service } : { node }) as LinkTarget,
      maxLatencyUs: scaled(max_latency_ms, "us"),
      maxLossPpm: scaled(max_packet_loss, "ppm"),
    })),
    /** Empty: each node's price without a destination counts. */
    traffic: (file.traffic ?? []).map(({ to, service, node, share }): TrafficPart => ({
      to: to ?? (service === undefined ? { node: node ?? "" } : { service }),
      share,
    })),
    antiAffinity: antiAffinity && copies(antiAffinity.by ?? "node", antiAffinity.jobs),
    spread: spread && { ...copies(spread.by, spread.jobs, spread.nearer_than_ms), max: spread.max },
    /** Fields of `rules` that also exclude nodes if a workload moves after a failure. */
    move: (file.move ?? []) as readonly string[],
    scoring: scoringOf(file.scoring ?? {}),
    /** How long a running workload may stay on a node that breaks a rule. */
    graceMs: file.grace_s === undefined ? DEFAULT_GRACE_MS : Math.round(file.grace_s * 1_000),
    rebalance: file.rebalance && rebalanceOf(file.rebalance, budget?.expected_gb),
  };
}

/** Problems between fields, which the table of fields cannot describe. */
export function contradictionsIn(file: FileV2): Problem[] {
  const problems: Problem[] = [];
  const { spread, links = [], budget } = file.rules ?? {};
  const { link_weight: linkWeight = 0, spread_weight: spreadWeight = 0, prefer = [], ranges = {} } = file.scoring ?? {};
  const check = (isWrong: boolean, path: string, message: string) => void (isWrong && problems.push({ path, message }));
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
    "requires rules.budget, which has the amount of traffic",
  );
  return problems;
}

function handlingByMode(mode: Mode) {
  const handling = mode === "enforce" ? "reject" : "neutral";
  const subjects = Object.keys(VERSION_2.unknown.fields);
  return Object.fromEntries(subjects.map((subject) => [subject, handling])) as Record<Subject, Handling>;
}

function copies(by: Copies["by"], jobs: Copies["jobs"] = [], nearerThanMs?: number): Copies {
  return { by, jobs, nearerThanUs: scaled(nearerThanMs, "us") };
}

function scoringOf({ ranges = {}, prefer = [], decimals, ...given }: NonNullable<FileV2["scoring"]>) {
  const weights = eachTerm((term) => given[`${term}_weight`] ?? 0);
  const hasWeight = Object.values(weights).some((weight) => weight > 0);
  return {
    weights: hasWeight ? weights : { ...weights, latency: 0.25, price: 0.25, reputation: 0.25, queue: 0.25 },
    /** Without one, a term is scaled over the candidates. */
    ranges: eachTerm((term): Range | undefined => {
      const { range, of } = TERMS[term];
      const { unit } = VALUES[of];
      const asked = ranges[range];
      return asked && { best: scaled(asked.best, unit), worst: scaled(asked.worst, unit) };
    }),
    /** True: the score is the weighted mean of the terms. False: it is their weighted sum, as in Vistara Hypercore. */
    mean: true,
    /** Vistara Hypercore's score for a node without a beacon, in millionths. */
    withoutBeaconPpm: undefined as number | undefined,
    prefer,
    /** Scores within this of the best one are equal, in millionths. */
    equalWithinPpm: decimals === undefined ? EQUAL_WITHIN_PPM : 10 ** (6 - decimals),
  };
}

function eachTerm<T>(of: (term: TermName) => T): Record<TermName, T> {
  return Object.fromEntries(TERM_NAMES.map((term) => [term, of(term)])) as Record<TermName, T>;
}

function rebalanceOf(
  {
    min_gain,
    hold_s = 300,
    cooldown_s = 3_600,
    max_parallel = 1,
    min_saving_usd: saving,
    dry_run = true,
  }: NonNullable<FileV2["rebalance"]>,
  expectedGb: number | undefined,
) {
  return {
    minGainPpm: scaled(min_gain, "score"),
    holdMs: Math.round(hold_s * 1_000),
    cooldownMs: Math.round(cooldown_s * 1_000),
    maxParallel: max_parallel,
    dryRun: dry_run,
    /** For `expectedGb` of traffic. */
    minSaving:
      saving === undefined || expectedGb === undefined
        ? undefined
        : { microUsd: scaled(saving, "microusd"), expectedGb },
  };
}

/** Limits beyond the largest exact integer have no effect anyway. */
function scaled<T extends number | undefined>(value: T, unit: Unit): T {
  return (
    value === undefined ? undefined : Math.min(Number.MAX_SAFE_INTEGER, Math.round(value * PER_SHOWN[unit]))
  ) as T;
}
