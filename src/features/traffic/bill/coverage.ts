/** Finds the times and nodes of a range that the reports and monthly totals do not cover. Pure. */
import { groupBy, groupByKey } from "../../../base/group-by.js";
import type { Coverage, Gap } from "../../../beacon/proofs/monthly-total.js";
import { REPORT_DUE_MS } from "../../../beacon/proofs/usage.js";
import { floorToPeriodStart, type UsageStatement } from "../../../beacon/proofs/usage-record.js";
import { USAGE_PREFIX } from "../../../beacon/records/consul-documents.js";
import type { Signed } from "../../../beacon/records/envelope.js";
import { compareStrings } from "../../../base/fields.js";
import { HOUR_MS } from "../../../base/text/time-text.js";
import { type MachineRecords, nodeId, recordsByMachine, type UsageRecords } from "./rows.js";
import type { BilledNode, VerifiedUsage } from "./verify.js";

/** Counters are read a little after a period's end, so a period's metered time can be this much too short. */
const METERING_SLACK_MS = 2_000;
/** Further gaps are merged, which keeps their sum. */
const MAX_GAPS = 24;

/** What the records were read for. A limit of 0 means that none was given. */
export interface BillScope {
  fromMs: number;
  toMs: number;
  /** When the records were read from their node. If it is 0, the range ends with each node's last report. */
  readAtMs: number;
  nodes: readonly BilledNode[];
  /** The nodes that are left out although they might run jobs, because Nomad's clients are not known. */
  assumedJobless?: readonly string[];
}

/** cli/usage/usage-notes.ts has the meaning of each reason. */
export type MissingReason =
  | "no-reports"
  | "not-started"
  | "not-stored"
  | "hours-only"
  | "gap"
  | "stopped"
  | "left"
  | "other-jobs";

export interface Missing extends Gap {
  node: string;
  datacenter: string;
  reason: MissingReason;
}

export type ReportParts = readonly [Signed<UsageStatement>, ...Signed<UsageStatement>[]];

export function coverageOfPeriod(parts: ReportParts): Coverage {
  const records = parts.map(({ record }) => record);
  const { periodStartMs, previousHash, uplinkSinceMs = periodStartMs } = parts[0].record;
  const isFirst = previousHash === undefined;
  // A node's first report begins when the node began to count.
  const fromMs = isFirst ? uplinkSinceMs : periodStartMs;
  const untilMs = Math.max(...records.map((record) => record.untilMs));
  const metered = records.flatMap(({ uplinkMeteredMs }) => uplinkMeteredMs ?? []);
  // Releases up to 0.5 mark a gap only in the rows of the allocations.
  const missingMs = metered.length === 0 ? 0 : metered.reduce((left, ms) => left - ms, untilMs - fromMs);
  return { fromMs, untilMs, isFirst, gaps: missingMs > METERING_SLACK_MS ? [{ fromMs, untilMs, missingMs }] : [] };
}

export function joinCoverage(earlier: Coverage, later: Coverage): Coverage {
  const gaps = [...earlier.gaps];
  for (const gap of [...gapBetween(earlier.untilMs, later.fromMs), ...later.gaps]) {
    const last = gaps.at(-1);
    if (last === undefined || (last.untilMs < gap.fromMs && gaps.length < MAX_GAPS)) gaps.push(gap);
    else gaps.splice(-1, 1, { fromMs: last.fromMs, untilMs: gap.untilMs, missingMs: last.missingMs + gap.missingMs });
  }
  return { ...earlier, untilMs: Math.max(earlier.untilMs, later.untilMs), gaps };
}

/** Without a lower limit, the range begins with the oldest record of any node. */
export function findMissing(records: UsageRecords, scope: BillScope): Missing[] {
  const byNode = groupByKey(recordsByMachine(records), nodeId);
  const signers = [...records.statements, ...(records.months ?? [])].map(({ record }) => record);
  const nodes = new Map<string, BilledNode>();
  for (const { node, datacenter } of signers)
    nodes.set(nodeId({ node, datacenter }), { node, datacenter, state: "running" });
  for (const node of scope.nodes) nodes.set(nodeId(node), node);
  const oldestMs = signers.reduce(
    (ms, record) => Math.min(ms, "coverage" in record ? record.coverage.fromMs : record.periodStartMs),
    Infinity,
  );
  return [...nodes.values()]
    .sort((a, b) => compareStrings(a.node, b.node))
    .flatMap((node) => missingOfNode(node, byNode.get(nodeId(node)) ?? [], scope, scope.fromMs || oldestMs));
}

/** Says which amounts are incomplete for lack of records: the total, and the rows of which nodes. */
export function findIncomplete(missing: readonly Missing[], rejected: VerifiedUsage["rejected"]) {
  const lost = missing.filter(({ reason }) => reason !== "not-started" && reason !== "left");
  // The jobs of these nodes have probably run on without a mark of their own.
  const nodes = new Set(lost.filter(({ reason }) => reason !== "no-reports" && reason !== "other-jobs").map(nodeId));
  for (const { name } of rejected)
    if (name.startsWith(USAGE_PREFIX)) nodes.add(name.slice(USAGE_PREFIX.length, name.lastIndexOf("/")));
  return {
    total: lost.length + rejected.length > 0,
    hasNode: (node: Pick<BilledNode, "node" | "datacenter">) => nodes.has(nodeId(node)),
  };
}

function missingOfNode(
  { node, datacenter, state }: BilledNode,
  records: readonly MachineRecords[],
  scope: BillScope,
  fromMs: number,
): Missing[] {
  const missing = (reason: MissingReason, gaps: readonly Gap[]) =>
    gaps.map((gap) => ({ node, datacenter, reason, ...gap }));
  const untilMs = Math.min(scope.toMs || Infinity, scope.readAtMs);
  const [first, ...successors] = records.map(coverageOfMachine).sort((a, b) => a.fromMs - b.fromMs);
  if (first === undefined) return missing("no-reports", gapBetween(fromMs, untilMs));

  // A query selects the periods that begin in its range.
  const before = gapBetween(Math.ceil(fromMs / first.periodMs) * first.periodMs, first.fromMs);
  const whyBefore = first.isFirst ? "not-started" : first.hasOnlyHours ? "hours-only" : "not-stored";
  const found = [
    ...missing(whyBefore, first.isFirst && scope.fromMs === 0 ? [] : before),
    ...missing("gap", first.gaps),
  ];

  let last = first;
  for (const next of successors) {
    found.push(...missing(next.isFirst ? "left" : "not-stored", gapBetween(last.untilMs, next.fromMs)));
    found.push(...missing("gap", next.gaps));
    if (next.untilMs > last.untilMs) last = next;
  }

  // The name's present owner owes no reports for the time before it took the name.
  const owedFromMs = Math.max(last.untilMs, last.replacedAtMs ?? 0);
  // A running node that has little traffic publishes its report only when the period ends.
  const dueMs = floorToPeriodStart(owedFromMs, last.periodMs) + last.periodMs + REPORT_DUE_MS;
  const after = state === "running" && scope.readAtMs < dueMs ? [] : gapBetween(owedFromMs, untilMs);
  return [
    ...found,
    ...missing("left", gapBetween(last.untilMs, Math.min(owedFromMs, untilMs))),
    ...missing(state === "running" ? "not-stored" : state, after),
  ];
}

function coverageOfMachine({ statements, months, replacedAtMs }: MachineRecords) {
  const periods = groupBy(statements, ({ record }) => record.periodStartMs).map(coverageOfPeriod);
  const covered = [...months.map(({ record }) => record.coverage), ...periods]
    .sort((a, b) => a.fromMs - b.fromMs)
    .reduce(joinCoverage);
  const newest = statements.at(-1)?.record;
  const hasOnlyHours = months.length === 0 && newest?.uplinkMeteredMs === undefined;
  return { periodMs: newest?.periodMs ?? HOUR_MS, hasOnlyHours, replacedAtMs, ...covered };
}

function gapBetween(fromMs: number, untilMs: number): Gap[] {
  return untilMs > fromMs ? [{ fromMs, untilMs, missingMs: untilMs - fromMs }] : [];
}
