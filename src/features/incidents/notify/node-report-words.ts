/** Words the leader's reports on the nodes that it has made ineligible. Pure. */
import { DRY_RUN, LEAVE_BAD_HOSTS_META_KEY } from "../../../agents/nomad/steering/move-keys.js";
import { skipText } from "../../../agents/nomad/steering/selection.js";
import { groupBy } from "../../../base/group-by.js";
import { listText, someNames } from "../../../base/text/figure-text.js";
import { formatTimeSpan } from "../../../base/text/time-text.js";
import type { Incident } from "../../../beacon/incidents/incident.js";
import type { NodeReport, StayingJob } from "../../steering/notices/stored-node-reports.js";
import { withRealNames } from "../../steering/explain/row/real-names.js";
import type { LedgerAction } from "../../steering/ledger.js";
import { jobText } from "../../steering/moves/move-step.js";
import { stayText } from "../../steering/moves/stay-reason.js";
import type { Info } from "./messages.js";

type Jobs = NonNullable<NodeReport["jobs"]>;
type End = NonNullable<NodeReport["end"]>;

/** The ledger's actions say why a node's eligibility has changed. */
export interface ReportContext {
  actions: readonly LedgerAction[];
  incidents: readonly Incident[];
  nowMs: number;
}

/** If more nodes than this change at once, they share one message. */
const MAX_SINGLE_MESSAGES = 5;
/** A fault's end is dated by its last bad probe, which is this long at most before the leader notices. */
const END_NOTICE_MS = 120_000;
const SEE_EXPLAIN = "`hypercore cluster explain` shows why.";
const VERDICT_TEXTS: ReadonlyMap<string, string> = new Map([
  [
    "unmatched",
    `IBRL may not move the job. To allow that, select it with --rebalance, or add ${LEAVE_BAD_HOSTS_META_KEY} = "true" to its meta.`,
  ],
  ["excepted", "--rebalance-except excludes the job."],
  ["opted-out", "The meta of the job or its group turns such moves off."],
  [DRY_RUN, "The job's moves are in a dry run."],
]);

export function ineligibleInfo(report: NodeReport, { moved, staying }: Jobs, context: ReportContext): Info {
  const { node } = report;
  const failed = moved.first.filter((job) => job.failed > 0).map((job) => ({ ...job, count: job.failed }));
  const lines = [
    `IBRL has made ${node} ineligible in Nomad, so it gets no new allocations.`,
    reasonOf(node, "ineligible", context),
    moved.first.length === 0
      ? "IBRL has moved no allocation off it."
      : `IBRL has moved these allocations off it: ${jobsText(moved.first, moved.more)}.`,
    failed.length === 0 ? "" : `These replacements have failed: ${jobsText(failed)}.`,
    ...stayingLines(staying, context.nowMs),
  ];
  return { ...aboutNode("node-ineligible", report, context), lines };
}

export function endInfo(report: NodeReport, { untilMs, what }: End, context: ReportContext): Info {
  const { node, sinceMs } = report;
  const lines = [
    what === "eligible"
      ? `IBRL has made ${node} eligible in Nomad again, after ${formatTimeSpan(untilMs - sinceMs)}.`
      : `IBRL now leaves the eligibility of ${node} in Nomad to the operator.`,
    reasonOf(node, what, context),
  ];
  return { ...aboutNode("node-released", report, context), untilMs, lines };
}

/** Takes messages of one kind, and joins them if they are many. */
export function joinedIfMany(infos: readonly Info[]): readonly Info[] {
  const [first] = infos;
  if (first === undefined || infos.length <= MAX_SINGLE_MESSAGES) return infos;
  const { id, kind, sinceMs } = first;
  const nodes = infos.flatMap((one) => one.nodes);
  const line =
    kind === "node-ineligible"
      ? `IBRL has made ${nodes.length} nodes ineligible in Nomad: ${someNames(nodes)}.`
      : `IBRL no longer keeps ${nodes.length} nodes ineligible in Nomad: ${someNames(nodes)}.`;
  return [{ id, kind, nodes, sinceMs, lines: [line] }];
}

function aboutNode(kind: Info["kind"], { node, sinceMs }: NodeReport, { incidents }: ReportContext) {
  const ofNode = incidents.filter(
    (one) =>
      one.partOf === undefined &&
      one.finding.level === "bad" &&
      one.finding.nodes.includes(node) &&
      one.sinceMs <= sinceMs &&
      sinceMs < (one.untilMs ?? Infinity) + END_NOTICE_MS,
  );
  const incident = ofNode.findLast(({ finding }) => finding.scope === "host") ?? ofNode.at(-1);
  return {
    id: `${kind}-${node}-${Math.floor(sinceMs / 1_000)}`,
    kind,
    nodes: [node],
    sinceMs,
    incidentId: incident?.id,
  };
}

function reasonOf(node: string, what: string, { actions }: ReportContext): string {
  return actions.findLast((one) => one.node === node && one.what === what && !one.isDryRun)?.reason ?? "";
}

/** Jobs with the same reason share a line. */
function stayingLines(staying: Jobs["staying"], nowMs: number): string[] {
  if (staying === undefined) return ["Nomad has not shown which allocations stay there."];
  if (staying.first.length === 0) return ["No job is left there, apart from system jobs and IBRL's own."];
  const reasons = staying.first.map((job) => ({ ...job, reason: stayingText(job, nowMs) }));
  return [
    ...groupBy(reasons, ({ reason }) => reason).map((same) => `Still there: ${jobsText(same)}. ${same[0].reason}`),
    staying.more === 0 ? "" : `${staying.more} more jobs are still there. ${SEE_EXPLAIN}`,
  ];
}

function stayingText(job: StayingJob, nowMs: number): string {
  const { stay, verdict = "" } = job;
  if (stay === undefined) return VERDICT_TEXTS.get(verdict) ?? skipText(verdict, job) ?? SEE_EXPLAIN;
  try {
    return withRealNames(stayText(stay, nowMs), job);
  } catch {
    // A leader of another release can store another code, or other details.
    return SEE_EXPLAIN;
  }
}

function jobsText(jobs: readonly Pick<StayingJob, "namespace" | "jobId" | "count">[], more = 0): string {
  const names = jobs.map((job) => `${job.count} of ${jobText(job)}`);
  return listText(more === 0 ? names : [...names, `those of ${more} more jobs`]);
}
