/**
 * Lists each reason why an allocation stays on its node, by class. A row has the reason's code, its words and its
 * remedy. The ledger stores the code, and a metric has it as a label, so a code keeps its name.
 */
import {
  CROSS_DATACENTERS_META_KEY,
  FOLLOW_META_KEY,
  LEAVE_DATA_META_KEY,
  MAY_RESTART_META_KEY,
  MIN_HEALTHY_META_KEY,
} from "../../../agents/nomad/steering/move-keys.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { listText, someNames } from "../../../base/text/figure-text.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import { firstNamesText } from "../../../beacon/diagnosis/summary/own-failures.js";
import { formatTimeSpan, formatUtcTime } from "../../../base/text/time-text.js";
import { healthText, type Shortfall, shortfallText, type UnhealthyAllocation } from "../health/health-text.js";
import { CALLER_NOTICE_MS } from "./marks/mark-rules.js";

const MAX_NAMED_JOBS = 5;
const SIGNAL_ADVICE =
  'Use change_mode = "signal" only if the program rereads that file on the change_signal, as nginx does on SIGHUP. ' +
  "SIGINT, SIGTERM, SIGQUIT and SIGKILL count as restarts.";
/** A task that a signal ends uses up its restart attempts, and one that its template restarts does not. */
export const TEMPLATE_ADVICE =
  `${SIGNAL_ADVICE} Otherwise use change_mode = "restart", and ` +
  `add ${MAY_RESTART_META_KEY} = "true" to the meta of the job or group that has the template.`;

export const SEE_DETAILS = "`hypercore cluster explain JOB` has the details.";
const MAKE_ROOM = "Add a client, or free CPU and memory on those that the allocation should move to.";
const REPAIR_OTHERS = "Repair the group's unhealthy allocations. `nomad job status JOB` lists them.";
const KEEPS_DATA = "The group's volume ties it to its client. Move the allocation yourself, with its data.";
const SIGNAL_REMEDY =
  'Use `change_mode = "signal"` only if the program rereads that file on the signal, as nginx does on SIGHUP.';
const SIGNAL_OR_RESTART = `${SIGNAL_REMEDY} Otherwise add \`ibrl_may_restart = "true"\` to the \`meta\` of the template's job.`;
const FIX_BLOCKS = "Replace the job's blocks for the policy with the output of `hypercore policy render POLICY`.";
const NOMAD_CHOSE = "Nomad kept choosing other clients. Check the job's constraints, affinities and spreads.";

/** The words that depend only on a reason's code. */
export interface FixedWords {
  /** A few words for a table's cell. Absent if the code reads well with spaces for its hyphens. */
  label?: string;
  /**
   * The advice in the web UI, which is absent if the group only has to wait. Every local user can open the web UI, so
   * it does not show a reason's text, which can quote secrets from a job file.
   */
  remedy?: string;
}

interface Row<Details> extends FixedWords {
  /** The sentences of commands and messages. Their first parameter declares the reason's details. */
  text: (details: Details, nowMs: number) => string;
}

/** The other jobs, and the groups of the moving job, that a template would restart. */
interface Restarted {
  jobs: readonly string[];
  groups: readonly string[];
}

const REASONS = {
  /** The job file keeps all allocations of the group in place. */
  jobFile: {
    "not-opted-in": { text: () => `The job's meta does not set ${FOLLOW_META_KEY} = "true".` },
    "opted-out": { text: ({ key }: { key: string }) => `The group's meta turns ${key} off.` },
    "not-a-service": {
      text: () => "IBRL moves only service jobs.",
      remedy: "IBRL moves only service jobs. Remove its keys from the job's `meta`.",
    },
    "not-one-policy": {
      label: "needs one policy",
      text: () => "The group's affinities must refer to the ranks of exactly one policy.",
      remedy: FIX_BLOCKS,
    },
    "invalid-min-healthy": {
      label: "invalid ibrl_min_healthy",
      text: () => `The group's ${MIN_HEALTHY_META_KEY} must be a whole number, such as "1".`,
      remedy: "Set `ibrl_min_healthy` to a whole number.",
    },
    "group-too-small": {
      text: tooSmallText,
      remedy:
        'Raise the count above `ibrl_min_healthy`. A group of one needs `ibrl_min_healthy = "0"`, and is down during its move.',
    },
    "not-rescheduled": {
      text: () => "Nomad would not reschedule a failed replacement. Allow attempts in the group's reschedule block.",
      remedy: "Allow attempts in the group's `reschedule` block.",
    },
    "restarts-itself": {
      label: "would restart itself",
      text: ({ service }: { service: string }) =>
        `A template of the group lists its own service "${service}", so a move would restart all of its allocations. ` +
        `${SIGNAL_ADVICE} If the program needs the list only when it starts, use change_mode = "noop".`,
      remedy: `A template of the group lists its own service. ${SIGNAL_REMEDY}`,
    },
    "restarts-others": {
      label: "would restart others",
      text: (listing: Restarted & { service: string }) =>
        `A move would restart ${restartedText(listing)}, because a template there lists the service "${listing.service}". ${TEMPLATE_ADVICE}`,
      remedy: `A template of another job or group lists the service. ${SIGNAL_OR_RESTART}`,
    },
    "unknown-lookup": {
      label: "might restart others",
      text: (listing: Restarted) =>
        `A move might restart ${restartedText(listing)}, because a template there looks up a service whose name the job does not show. ` +
        `Only urgent moves go ahead. ${TEMPLATE_ADVICE}`,
      remedy: `A template looks up a service whose name its job does not show. ${SIGNAL_OR_RESTART}`,
    },
    "no-check": {
      label: "no health check",
      text: () =>
        "None of the group's services has a check, so a replacement would get requests before it is ready. " +
        "Add a check to the service that takes the requests.",
      remedy: "Add a check to the service that takes the requests.",
    },
    "no-shutdown-delay": {
      label: "no shutdown_delay",
      text: noShutdownDelayText,
      remedy: 'Add `shutdown_delay = "20s"` to the group, or to the task that declares the service.',
    },
    "must-not-overlap": {
      label: "replace = false",
      text: () =>
        "The group's disconnect block has replace = false, and two copies could run if a client lost contact during a move. " +
        "Stop the allocation yourself while its client is reachable, or remove that setting.",
      remedy: "Stop the allocation yourself, or remove `replace = false` from the group's `disconnect` block.",
    },
    "update-failed": {
      text: ({ revert }: { revert: string }) =>
        `The job's last update has failed or was rejected, and a move would start that version again. Run \`${revert}\`, or deploy a version that works.`,
      remedy: "Revert the job's failed update, or deploy a version that works.",
    },
    "deployment-blocked": {
      label: "deployment stuck",
      text: ({ groups }: { groups: readonly string[] }) =>
        `The job's deployment cannot end, because Nomad finds no node for the ${groups.length === 1 ? "group" : "groups"} ${someNames(groups)}. ` +
        "`nomad job status JOB` shows why. Make room, or submit the job with a count of 0 there.",
      remedy: "Make room for the group that Nomad cannot place. `nomad job status JOB` names it.",
    },
    "sticky-disk": {
      text: () =>
        "The group's ephemeral disk is sticky or migrates. If its data may be lost, remove those two settings.",
      remedy: "If the data may be lost, remove `sticky` and `migrate` from the group's `ephemeral_disk`.",
    },
    "sticky-volume": {
      text: ({ volume }: { volume: string }) => `The volume "${volume}" is sticky.`,
      remedy: KEEPS_DATA,
    },
    "per-allocation-volume": {
      label: "per_alloc volume",
      text: ({ volume }: { volume: string }) => `The volume "${volume}" is per allocation.`,
      remedy: KEEPS_DATA,
    },
    "single-node-volume": {
      label: "single-node volume",
      text: ({ volume }: { volume: string }) => `The volume "${volume}" allows only one node or writer.`,
      remedy: KEEPS_DATA,
    },
    "local-data": {
      text: ({ kind, name }: { kind: "host volume" | "mount"; name: string }) =>
        `The data of the ${kind} "${name}" would stay behind. To accept that, add ${LEAVE_DATA_META_KEY} = "true" to the group's meta.`,
      remedy: 'If the data may stay behind, add `ibrl_leave_data = "true"` to the group\'s `meta`.',
    },
  },
  /** The stop could harm the service, or the replacement would probably not reach a better node. */
  obstacle: {
    "group-removed": { text: () => "The group is not in the job's current version." },
    "serves-alone": {
      label: "no other serves",
      text: (sibling: Shortfall) =>
        `No other allocation on a good node serves "${sibling.service}". The others are standbys, or are not ready. ` +
        shortfallText(sibling),
      remedy: "Switch the service over to another allocation, or repair those that are not ready.",
    },
    "is-primary": {
      label: "runs a primary",
      text: ({ service, tag }: { service: string; tag: string }) =>
        `The allocation is a primary, because its service "${service}" has the tag "${tag}", unlike that of another allocation. ` +
        "To let it move, switch the primary over to an allocation on a better node.",
      remedy: "Switch the primary over to an allocation on a better client.",
    },
    "in-maintenance": {
      text: () =>
        "An operator has put the allocation's service or node into maintenance in Consul. The move waits until `consul maint -disable` ends that.",
      remedy: "End the maintenance in Consul with `consul maint -disable`.",
    },
    "none-serving": {
      text: ({ service }: { service: string }) =>
        `No allocation on a good node serves "${service}", so the move waits until one does.`,
      remedy: REPAIR_OTHERS,
    },
    "too-few-serving": {
      text: (sibling: Shortfall) =>
        `The move waits until the service "${sibling.service}" is at least as healthy in all other allocations as in this one. ${shortfallText(sibling)}`,
      remedy: REPAIR_OTHERS,
    },
    "too-few-healthy": {
      label: "too few on good nodes",
      text: tooFewOnGoodNodesText,
      remedy: `Other allocations run on faulty or unresponsive nodes. Repair those nodes or their sidecars. ${SEE_DETAILS}`,
    },
    unhealthy: {
      label: "health",
      text: (reason: UnhealthyAllocation) => `The move waits until the group is healthy. ${healthText(reason)}`,
      remedy: REPAIR_OTHERS,
    },
    "closed-client": { text: closedClientText },
    "ranks-not-preferred": {
      text: () => "The job's affinities treat this node and the better nodes alike.",
      remedy: FIX_BLOCKS,
    },
    "no-room": {
      text: ({ obstacles }: { obstacles: readonly string[] }) =>
        `No node has room for another allocation: ${obstacles.join(", ")}.`,
      remedy: MAKE_ROOM,
    },
    "no-allowed-node": {
      text: ({ rules }: { rules: readonly string[] }) =>
        `The node is faulty, but the job's ${rules.join(" or ")} rules out every healthy one. Repair the node, or add another.`,
      remedy: "Repair the faulty client, or add one that the job's rules allow.",
    },
    "no-room-on-better-nodes": { label: "no room", text: noRoomText, remedy: MAKE_ROOM },
    "no-room-on-far-nodes": { label: "no room", text: noRoomText, remedy: MAKE_ROOM },
    "no-room-to-rebalance": { label: "no room", text: noRoomText, remedy: MAKE_ROOM },
    // The backoff can last for weeks, so the time always has its date.
    "rebalancing-given-up": {
      label: "too many misses",
      text: ({ moves, untilMs }: { moves: number; untilMs: number }) =>
        `Nomad placed ${moves} replacements where they did not even the group out. ` +
        `The leader tries again at ${formatUtcTime(untilMs, Infinity)} UTC, or when the job's placement rules change.`,
      remedy: NOMAD_CHOSE,
    },
    "too-few-better-nodes": {
      text: ({ needed, sampled }: { needed: number; sampled: number }) =>
        `Fewer than ${needed} better nodes have room for the allocation. ` +
        `Nomad scores only a sample of ${sampled} nodes, which might not include a better one.`,
      remedy: MAKE_ROOM,
    },
    "too-many-misses": { text: tooManyMissesText, remedy: NOMAD_CHOSE },
    "poor-node-chosen": {
      text: ({ untilMs }: { untilMs: number }, nowMs) =>
        "Nomad placed the last replacement on a node of rank 6 (poor) or 9 (refused) again, " +
        `so the leader waits until ${formatUtcTime(untilMs, nowMs)} UTC. ` +
        "The usual cause is the job's own spread block, or outdated affinity and spread blocks from " +
        "`hypercore policy render POLICY`.",
      remedy: FIX_BLOCKS,
    },
    "no-lasting-gain": {
      text: ({ moves }: { moves: number }) =>
        `The allocation moved ${moves} times without a lasting improvement, so it stays. Its own traffic might worsen the rank of each node that it runs on.`,
      remedy: "Check whether the job's own traffic worsens the rank of each client that it runs on.",
    },
  },
  /** The allocation is where the ranks and the job's own rules want it. */
  wellPlaced: {
    "small-gain": { text: () => "The node is nearly as good as the best ones, so a move is not worth the outage." },
    "better-nodes-taken": {
      text: () =>
        "Each better node already runs at least as many of the group's allocations as this one, or has only a provisional rank.",
    },
    "far-by-design": { text: () => "The job's spread keeps up to half of the group outside the target's zone." },
    "ranks-count-alike": {
      text: () =>
        "The job's spread only distinguishes nodes inside and outside the target's zone, so a move to a better rank would not help.",
    },
    "no-far-node": {
      text: ({ needsToCross }: { needsToCross: boolean }) =>
        needsToCross
          ? `The other zones are separate Nomad datacenters, and ${CROSS_DATACENTERS_META_KEY} keeps the group in its own.`
          : "The group cannot spread out, because it has no healthy node to move to outside the target's zone.",
    },
    "own-rules": {
      text: ({ rules }: { rules: readonly string[] }) => `A move would go against the job's ${rules.join(" or ")}.`,
    },
  },
  /** The reason usually ends by itself. Until then, it hides any other one. */
  transient: {
    "old-version": { text: () => "The allocation does not run the job's current version." },
    "group-incomplete": { text: () => "The group is being deployed, or one of its allocations is missing." },
    deploying: { label: "deployment", text: () => "The move waits until the job's deployment has ended." },
    paused: { text: () => "An operator has paused all moves." },
    queued: {
      label: "its turn",
      text: () => "The allocation is waiting for its turn, because a job moves one allocation at a time.",
    },
    moving: { text: () => "The allocation is being moved." },
    "dry-run": {
      text: ({ atMs }: { atMs: number }, nowMs) =>
        `Without the dry run, the leader would have moved the allocation at ${formatUtcTime(atMs, nowMs)} UTC.`,
    },
    "dry-run-queued": {
      text: () => "The dry run has recorded the group's first move, and cannot tell which would come next.",
    },
    "dry-run-full": {
      text: () => "The dry run cannot record this move, because it has reached its limit of pending moves.",
    },
    "ranks-unknown": {
      text: () =>
        "The countdown to the move is paused, because the leader cannot read the policy, " +
        "or the policy's target service is missing or has a second primary.",
    },
    "ranks-changing": { text: () => "The countdown to the move is paused while the ranks are changing." },
    "ranks-not-written": { text: () => "The move waits until the leader has written all changed ranks." },
    waiting: {
      text: ({ untilMs }: { untilMs: number }, nowMs) =>
        `The allocation can move after ${formatUtcTime(untilMs, nowMs)} UTC, if its node stays worse.`,
    },
    "waiting-to-spread": {
      text: ({ untilMs, isProlonged }: { untilMs: number; isProlonged?: boolean }, nowMs) =>
        `Too many of the group's allocations run in the target's zone. Some can move to other zones after ${formatUtcTime(untilMs, nowMs)} UTC.` +
        (isProlonged
          ? " The wait is longer than usual, because the nodes outside that zone have had repeated faults."
          : ""),
    },
    "unresponsive-node": {
      text: ({ node }: { node: string }) =>
        `The move is on hold, because Nomad could still choose ${node}, ` +
        "which is unresponsive or has outdated metadata about whether it is in the target's zone.",
    },
    "untested-client": {
      text: ({ nodes }: { nodes: readonly string[] }) =>
        `The move waits up to ten minutes for a test of whether the other nodes reach the workloads of ${someNames(nodes)}.`,
    },
    "clients-held": {
      label: "stuck update",
      text: () =>
        "Nomad would choose the replacement's node by outdated ranks, which IBRL cannot correct while a job's update is stuck. " +
        "`hypercore cluster faults` names that job once this has lasted a few minutes.",
    },
    "template-settling": {
      label: "other moves",
      text: ({ job, spacingS }: { job: string; spacingS: number }) =>
        `Optional moves begin ${spacingS} s apart, because a template of the job ${job} looks up all services, ` +
        "and Nomad renders it only while none of them changes.",
    },
    "other-moves-first": {
      label: "other moves",
      text: () => "Rebalancing waits for the moves off faulty nodes and toward better ranks.",
    },
    draining: {
      label: "drain",
      text: ({ node, untilMs }: { node: string; untilMs?: number }, nowMs) =>
        untilMs === undefined
          ? `The move waits until the drain of ${node} has ended.`
          : `Rebalancing waits until ${formatUtcTime(untilMs, nowMs)} UTC, because ${node} has just been drained.`,
    },
    "faulty-node": {
      text: ({ node, runsGroup }: { node: string; runsGroup: boolean }) =>
        runsGroup
          ? `Rebalancing is on hold while the group runs on ${node}, which is faulty, refused or in maintenance.`
          : `Rebalancing is on hold, because Nomad could choose ${node}, which is faulty, refused or in maintenance. ` +
            "It continues when that node has recovered or is ineligible.",
    },
    "busy-node": {
      text: ({ node }: { node: string }) =>
        `The move is on hold, because the sidecar of ${node} is too busy to measure, and would not notice a fault there. ` +
        "Look for a process that starves it of CPU time.",
    },
    "unmeasured-node": {
      text: ({ node }: { node: string }) =>
        `Rebalancing is on hold, because the sidecar of ${node} does not show whether that node is healthy. ` +
        "`hypercore cluster metrics` shows why.",
    },
    "network-fault": {
      text: ({ untilMs }: { untilMs?: number }, nowMs) =>
        untilMs === undefined
          ? "Rebalancing is on hold during a network fault that affects the job's clients. " +
            "`hypercore cluster faults` describes it. If it will not be repaired, accept it with `hypercore silence add NODE --accept`."
          : `Rebalancing waits until ${formatUtcTime(untilMs, nowMs)} UTC, because a network fault has just ended.`,
    },
    "waiting-to-rebalance": {
      text: ({ untilMs, node }: { untilMs: number; node: string | undefined }, nowMs) =>
        `IBRL rebalances the group after ${formatUtcTime(untilMs, nowMs)} UTC, ` +
        (node === undefined ? "if it stays uneven." : `if ${node} stays healthy until then.`),
    },
    "rebalancing-missed": {
      text: ({ untilMs }: { untilMs: number }, nowMs) =>
        `The last replacement did not even the group out. The leader tries again at ${formatUtcTime(untilMs, nowMs)} UTC.`,
    },
    "retry-backoff": {
      label: "last move missed",
      text: ({ backoffMs }: { backoffMs: number }) =>
        `The group's last move did not reach a better node. The leader tries again ${formatTimeSpan(backoffMs)} after that move.`,
    },
    "target-flapping": {
      label: "database keeps failing over",
      text: ({ untilMs }: { untilMs: number }, nowMs) =>
        "The policy's target service keeps failing over. " +
        `Moves to better-ranked nodes are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
    },
    "dns-name-changing": {
      text: () =>
        "The policy's DNS name has pointed to several zones recently. Moves to better-ranked nodes wait until its answers settle.",
    },
    "replacement-failed": {
      text: ({ jobId, untilMs, isOptional }: { jobId: string; untilMs: number; isOptional?: boolean }, nowMs) =>
        `A replacement in job ${jobId} has failed. Moves ${isOptional ? "that even a group out" : "to better-ranked nodes"} ` +
        `are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
    },
    "awaits-repair": {
      label: "failed replacement",
      text: awaitsRepairText,
      remedy: "Repair the job whose move has failed, or change or stop it.",
    },
    "first-move": {
      label: "other moves",
      text: ({ job }: { job: string }) =>
        `The first optional move runs alone, so this one waits until the replacement in job ${job} is healthy.`,
    },
    "too-many-replacements": {
      label: "other moves",
      text: ({ count }: { count: number }) =>
        `The replacements of ${count} earlier moves are not healthy yet. The leader waits up to an hour for each.`,
    },
    "other-replacement": {
      label: "other moves",
      text: ({ jobId }: { jobId: string }) =>
        `A group with one allocation is down during its move, so this move waits up to an hour until the replacement in job ${jobId} is healthy.`,
    },
    "reading-too-old": {
      label: "slow servers",
      text: () =>
        "The leader did not stop the allocation, because Consul or Nomad responded too slowly. It will try again.",
    },
  },
  /** The leader cannot do its work, and sends a notice if that lasts. */
  blocked: {
    "health-unknown": {
      text: (reason: UnhealthyAllocation) =>
        `The leader cannot tell whether the group is healthy. ${healthText(reason)}`,
      remedy: `Check that the leader's tokens may read the job's services and checks. ${SEE_DETAILS}`,
    },
    "call-failed": {
      label: "call to Nomad failed",
      text: failedCallText,
      remedy: `Check that the leader reaches Nomad, and that its token may move the job. ${SEE_DETAILS}`,
    },
    "mark-failed": {
      text: ({ error }: { error: string }) =>
        `The leader could not take the allocation out of Consul's rotation, and will try again. ${error}`,
      remedy: `Check that the leader can write to Consul. ${SEE_DETAILS}`,
    },
  },
} satisfies Record<string, Record<string, Row<never>>>;

type StayClass = keyof typeof REASONS;
type ReasonIn<Rows> = {
  [Code in keyof Rows]: Rows[Code] extends Row<infer Details> ? { code: Code } & Details : never;
}[keyof Rows];

export type StayReason = { [Class in StayClass]: ReasonIn<(typeof REASONS)[Class]> }[StayClass];
export type GroupObstacle = ReasonIn<typeof REASONS.jobFile>;

/** Holds the result of a rule that lets a move proceed with some values, or says why the allocation stays. */
export type Verdict<T> = (T & { stay?: undefined }) | { stay: StayReason };

/** A leader of another release can store a code that the table lacks, which counts as an obstacle. */
export function classOf(code: string): StayClass {
  return (Object.keys(REASONS) as StayClass[]).find((name) => Object.hasOwn(REASONS[name], code)) ?? "obstacle";
}

export function isWellPlaced({ code }: StayReason): boolean {
  return classOf(code) === "wellPlaced";
}

/** No wait ends such a reason. */
export function isInJobFile({ code }: StayReason): boolean {
  return classOf(code) === "jobFile";
}

/** Returns undefined for a code that the table lacks. */
export function stayRowOf(code: string): Row<never> | undefined {
  const rows: Record<string, Row<never>> = REASONS[classOf(code)];
  return Object.hasOwn(rows, code) ? rows[code] : undefined;
}

export function stayText(reason: StayReason, nowMs: number): string {
  return (stayRowOf(reason.code) as Row<StayReason>).text(reason, nowMs);
}

export function failedCallText(call: { namespace: string; error: string; permission?: string | undefined }): string {
  const { namespace, error, permission } = call;
  if (permission === undefined) return `The leader cannot move the allocation: ${error}`;
  return (
    `The leader may not move jobs in the namespace ${namespace}, because its token lacks ${permission} there. ` +
    `Run \`hypercore install --follow-namespace ${quoteForShell(namespace)}\`, and repeat the flag for each ` +
    "namespace that you have named before. If you run sidecars with --enable-placement instead, " +
    "add the permission to their Nomad ACL policy."
  );
}

/** A node report of release 0.16 has no `nodes`. */
function tooFewOnGoodNodesText({ needed, nodes = [] }: { needed: number; nodes?: readonly string[] }): string {
  return (
    `The group also runs on ${nodes.length === 0 ? "a node" : someNames(nodes)}, ` +
    `which ${nodes.length > 1 ? "are faulty or have unresponsive sidecars" : "is faulty or has an unresponsive sidecar"}. ` +
    "An allocation there does not count as healthy, even if its checks pass, " +
    `and the move needs ${needed === 1 ? "another healthy allocation" : `${needed} other healthy allocations`}. ` +
    "`hypercore cluster metrics` shows what is wrong."
  );
}

function closedClientText({ nodes, isContainers }: { nodes: readonly string[]; isContainers: boolean }): string {
  const [which, node] = nodes.length === 1 ? ["that client", quoteForShell(nodes[0] ?? "")] : ["each", "NODE"];
  const repair = isContainers ? `Repair ${which} and start a container there` : `Repair ${which}`;
  return (
    `Nomad could choose ${someNames(nodes)}, whose ${isContainers ? "containers" : "dynamic ports"} the other nodes cannot reach. ` +
    `${repair}, or make it ineligible. If your callers do reach it, ` +
    `run \`hypercore silence add ${node} --kind workload-ports --accept\`.`
  );
}

function restartedText({ jobs, groups }: Restarted): string {
  const named = (kind: string, names: readonly string[]) => {
    const list = firstNamesText({ count: names.length, first: names.slice(0, MAX_NAMED_JOBS) });
    return names.length === 0 ? [] : `the ${kind}${names.length === 1 ? "" : "s"} ${list}`;
  };
  return [named("job", jobs), named("group", groups)].flat().join(", and ");
}

function awaitsRepairText({ jobs, trialAtMs }: { jobs: readonly string[]; trialAtMs?: number }, nowMs: number): string {
  const [failed, which] =
    jobs.length === 1 ? ["A replacement has failed in job", "it"] : ["Replacements have failed in the jobs", "each"];
  return (
    `${failed} ${someNames(jobs)}. ` +
    `Optional moves wait until ${which} is healthy, or its job is changed, stopped or excluded with --rebalance-except.` +
    (trialAtMs === undefined ? "" : ` After ${formatUtcTime(trialAtMs, nowMs)} UTC, one other group may try.`)
  );
}

/** The sentence names the nodes, because the leader has asked Nomad only about those. */
function noRoomText(reason: { nodes: readonly string[]; needs: MovableGroup["needs"]; obstacles: readonly string[] }) {
  const { cores, cpuMhz, memoryMb } = reason.needs;
  const cpu = [
    ...(cores > 0 ? [`${cores} CPU ${cores === 1 ? "core" : "cores"}`] : []),
    ...(cpuMhz > 0 ? [`${cpuMhz} MHz of CPU`] : []),
  ];
  return (
    `The allocation does not fit on ${someNames(reason.nodes)}: ${reason.obstacles.join(", ")}. ` +
    `It needs ${listText([...cpu, `${memoryMb} MB of memory`])}. See docs/how-to/troubleshoot.md#make-room.`
  );
}

function tooManyMissesText({
  moves,
  isAfterFailures,
}: {
  moves: number;
  isAfterFailures?: boolean | undefined;
}): string {
  const misses = `${moves === 1 ? "The last move" : `${moves} moves`} did not reach a better node`;
  if (!isAfterFailures) return `${misses}, so the group stays until the ranks or the job's placement rules change.`;
  return (
    `${misses}, and a replacement failed. The leader tries to spread the group out again after the job's next ` +
    "deployment. If the job cannot run outside the target's zone, exclude those nodes with a constraint, " +
    "or use the output of `hypercore policy render POLICY --no-spread`."
  );
}

function noShutdownDelayText(reason: { service: string; task?: string | undefined; canBeMarked: boolean }): string {
  const { service, task, canBeMarked } = reason;
  const place = task === undefined ? "the group" : `the task "${task}", because a group's delay does not cover it`;
  return (
    `The service "${service}" has no effective shutdown_delay, so a move could make requests fail. ` +
    `Add shutdown_delay = "${CALLER_NOTICE_MS / 1_000}s" to ${place}. Adding it restarts nothing.` +
    (canBeMarked ? " After `hypercore install --rebalance NAMESPACE`, the group needs no delay." : "")
  );
}

function tooSmallText({ count, minHealthy }: { count: number; minHealthy: number | undefined }): string {
  if (count === 0) return "The group's count is 0.";
  if (count === 1)
    return `A single allocation is down during a move. To accept that, add ${MIN_HEALTHY_META_KEY} = "0" to the group's meta.`;
  return `The group's count of ${count} must exceed its ${MIN_HEALTHY_META_KEY} of ${minHealthy}.`;
}
