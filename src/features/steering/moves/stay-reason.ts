/**
 * Lists each reason why an allocation stays on its node, by class. A row has the reason's code, its details and its words.
 * The ledger stores the code, and a metric has it as a label, so a code keeps its name.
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

/** The other jobs, and the groups of the moving job, that a template would restart. */
interface Restarted {
  jobs: readonly string[];
  groups: readonly string[];
}

const REASONS = {
  /** The job file keeps all allocations of the group in place. */
  jobFile: {
    "not-opted-in": () => `The job's meta does not set ${FOLLOW_META_KEY} = "true".`,
    "opted-out": ({ key }: { key: string }) => `The group's meta turns ${key} off.`,
    "not-a-service": () => "IBRL moves only service jobs.",
    "not-one-policy": () => "The group's affinities must refer to the ranks of exactly one policy.",
    "invalid-min-healthy": () => `The group's ${MIN_HEALTHY_META_KEY} must be a whole number, such as "1".`,
    "group-too-small": tooSmallText,
    "not-rescheduled": () =>
      "Nomad would not reschedule a failed replacement. Allow attempts in the group's reschedule block.",
    "restarts-itself": ({ service }: { service: string }) =>
      `A template of the group lists its own service "${service}", so a move would restart all of its allocations. ` +
      `${SIGNAL_ADVICE} If the program needs the list only when it starts, use change_mode = "noop".`,
    "restarts-others": (listing: Restarted & { service: string }) =>
      `A move would restart ${restartedText(listing)}, because a template there lists the service "${listing.service}". ${TEMPLATE_ADVICE}`,
    "unknown-lookup": (listing: Restarted) =>
      `A move might restart ${restartedText(listing)}, because a template there looks up a service whose name the job does not show. ` +
      `Only urgent moves go ahead. ${TEMPLATE_ADVICE}`,
    "no-check": () =>
      "None of the group's services has a check, so a replacement would get requests before it is ready. " +
      "Add a check to the service that takes the requests.",
    "no-shutdown-delay": noShutdownDelayText,
    "must-not-overlap": () =>
      "The group's disconnect block has replace = false, and two copies could run if a client lost contact during a move. " +
      "Stop the allocation yourself while its client is reachable, or remove that setting.",
    "update-failed": ({ revert }: { revert: string }) =>
      `The job's last update has failed or was rejected, and a move would start that version again. Run \`${revert}\`, or deploy a version that works.`,
    "deployment-blocked": ({ groups }: { groups: readonly string[] }) =>
      `The job's deployment cannot end, because Nomad finds no node for the ${groups.length === 1 ? "group" : "groups"} ${someNames(groups)}. ` +
      "`nomad job status JOB` shows why. Make room, or submit the job with a count of 0 there.",
    "sticky-disk": () =>
      "The group's ephemeral disk is sticky or migrates. If its data may be lost, remove those two settings.",
    "sticky-volume": ({ volume }: { volume: string }) => `The volume "${volume}" is sticky.`,
    "per-allocation-volume": ({ volume }: { volume: string }) => `The volume "${volume}" is per allocation.`,
    "single-node-volume": ({ volume }: { volume: string }) => `The volume "${volume}" allows only one node or writer.`,
    "local-data": ({ kind, name }: { kind: "host volume" | "mount"; name: string }) =>
      `The data of the ${kind} "${name}" would stay behind. To accept that, add ${LEAVE_DATA_META_KEY} = "true" to the group's meta.`,
  },
  /** The stop could harm the service, or the replacement would probably not reach a better node. */
  obstacle: {
    "group-removed": () => "The group is not in the job's current version.",
    "serves-alone": (sibling: Shortfall) =>
      `No other allocation on a good node serves "${sibling.service}". The others are standbys, or are not ready. ` +
      shortfallText(sibling),
    "is-primary": ({ service, tag }: { service: string; tag: string }) =>
      `The allocation is a primary, because its service "${service}" has the tag "${tag}", unlike that of another allocation. ` +
      "To let it move, switch the primary over to an allocation on a better node.",
    "in-maintenance": () =>
      "An operator has put the allocation's service or node into maintenance in Consul. The move waits until `consul maint -disable` ends that.",
    "none-serving": ({ service }: { service: string }) =>
      `No allocation on a good node serves "${service}", so the move waits until one does.`,
    "too-few-serving": (sibling: Shortfall) =>
      `The move waits until the service "${sibling.service}" is at least as healthy in all other allocations as in this one. ${shortfallText(sibling)}`,
    "too-few-healthy": ({ needed }: { needed: number }) =>
      needed === 1
        ? "The group has no healthy allocation on another good node."
        : `The group has fewer than ${needed} healthy allocations on other good nodes.`,
    unhealthy: (reason: UnhealthyAllocation) => `The move waits until the group is healthy. ${healthText(reason)}`,
    "closed-client": closedClientText,
    "ranks-not-preferred": () => "The job's affinities treat this node and the better nodes alike.",
    "no-room": ({ obstacles }: { obstacles: readonly string[] }) =>
      `No node has room for another allocation: ${obstacles.join(", ")}.`,
    "no-allowed-node": ({ rules }: { rules: readonly string[] }) =>
      `The node is faulty, but the job's ${rules.join(" or ")} rules out every healthy one. Repair the node, or add another.`,
    "no-room-on-better-nodes": noRoomText,
    "no-room-on-far-nodes": noRoomText,
    "no-room-to-rebalance": noRoomText,
    // The rest can last for weeks, so the time always has its date.
    "rebalancing-given-up": ({ moves, untilMs }: { moves: number; untilMs: number }) =>
      `Nomad placed ${moves} replacements where they did not even the group out. ` +
      `The leader tries again at ${formatUtcTime(untilMs, Infinity)} UTC, or when the job's placement rules change.`,
    "too-few-better-nodes": ({ needed, sampled }: { needed: number; sampled: number }) =>
      `Fewer than ${needed} better nodes have room for the allocation. ` +
      `Nomad scores only a sample of ${sampled} nodes, which might not include a better one.`,
    "too-many-misses": tooManyMissesText,
    "poor-node-chosen": ({ untilMs }: { untilMs: number }, nowMs) =>
      "Nomad placed the last replacement on a node of rank 6 (poor) or 9 (refused) again, " +
      `so the leader waits until ${formatUtcTime(untilMs, nowMs)} UTC. ` +
      "The usual cause is the job's own spread block, or outdated affinity and spread blocks from " +
      "`hypercore policy render POLICY`.",
    "no-lasting-gain": ({ moves }: { moves: number }) =>
      `The allocation moved ${moves} times without a lasting improvement, so it stays. Its own traffic might worsen the rank of each node that it runs on.`,
  },
  /** The allocation is where the ranks and the job's own rules want it. */
  wellPlaced: {
    "small-gain": () => "The node is nearly as good as the best ones, so a move is not worth the outage.",
    "better-nodes-taken": () =>
      "Each better node already runs at least as many of the group's allocations as this one, or has only a provisional rank.",
    "far-by-design": () => "The job's spread keeps up to half of the group outside the target's zone.",
    "ranks-count-alike": () =>
      "The job's spread only distinguishes nodes inside and outside the target's zone, so a move to a better rank would not help.",
    "no-far-node": ({ needsToCross }: { needsToCross: boolean }) =>
      needsToCross
        ? `The other zones are separate Nomad datacenters, and ${CROSS_DATACENTERS_META_KEY} keeps the group in its own.`
        : "The group cannot spread out, because it has no healthy node to move to outside the target's zone.",
    "own-rules": ({ rules }: { rules: readonly string[] }) =>
      `A move would go against the job's ${rules.join(" or ")}.`,
  },
  /** The reason usually ends by itself. Until then, it hides any other one. */
  transient: {
    "old-version": () => "The allocation does not run the job's current version.",
    "group-incomplete": () => "The group is being deployed, or one of its allocations is missing.",
    deploying: () => "The move waits until the job's deployment has ended.",
    paused: () => "An operator has paused all moves.",
    queued: () => "The allocation is waiting for its turn, because a job moves one allocation at a time.",
    moving: () => "The allocation is being moved.",
    "dry-run": ({ atMs }: { atMs: number }, nowMs) =>
      `Without the dry run, the leader would have moved the allocation at ${formatUtcTime(atMs, nowMs)} UTC.`,
    "dry-run-queued": () => "The dry run has recorded the group's first move, and cannot tell which would come next.",
    "dry-run-full": () => "The dry run cannot record this move, because it has reached its limit of pending moves.",
    "ranks-unknown": () =>
      "The countdown to the move is paused, because the leader cannot read the policy, " +
      "or the policy's target service is missing or has a second primary.",
    "ranks-changing": () => "The countdown to the move is paused while the ranks are changing.",
    "ranks-not-written": () => "The move waits until the leader has written all changed ranks.",
    waiting: ({ untilMs }: { untilMs: number }, nowMs) =>
      `The allocation can move after ${formatUtcTime(untilMs, nowMs)} UTC, if its node stays worse.`,
    "waiting-to-spread": ({ untilMs, isProlonged }: { untilMs: number; isProlonged?: boolean }, nowMs) =>
      `Too many of the group's allocations run in the target's zone. Some can move to other zones after ${formatUtcTime(untilMs, nowMs)} UTC.` +
      (isProlonged
        ? " The wait is longer than usual, because the nodes outside that zone have had repeated faults."
        : ""),
    "unresponsive-node": ({ node }: { node: string }) =>
      `The move is on hold, because Nomad could still choose ${node}, ` +
      "which is unresponsive or has outdated metadata about whether it is in the target's zone.",
    "untested-client": ({ nodes }: { nodes: readonly string[] }) =>
      `The move waits up to ten minutes for a test of whether the other nodes reach the workloads of ${someNames(nodes)}.`,
    "clients-held": () =>
      "Nomad would choose the replacement's node by outdated ranks, which IBRL cannot correct while a job's update is stuck. " +
      "`hypercore cluster faults` names that job once this has lasted a few minutes.",
    "template-settling": ({ job, spacingS }: { job: string; spacingS: number }) =>
      `Optional moves begin ${spacingS} s apart, because a template of the job ${job} looks up all services, ` +
      "and Nomad renders it only while none of them changes.",
    "other-moves-first": () => "Rebalancing waits for the moves off faulty nodes and toward better ranks.",
    draining: ({ node, untilMs }: { node: string; untilMs?: number }, nowMs) =>
      untilMs === undefined
        ? `The move waits until the drain of ${node} has ended.`
        : `Rebalancing waits until ${formatUtcTime(untilMs, nowMs)} UTC, because ${node} has just been drained.`,
    "faulty-node": ({ node, runsGroup }: { node: string; runsGroup: boolean }) =>
      runsGroup
        ? `Rebalancing is on hold while the group runs on ${node}, which is faulty, refused or in maintenance.`
        : `Rebalancing is on hold, because Nomad could choose ${node}, which is faulty, refused or in maintenance. ` +
          "It continues when that node has recovered or is ineligible.",
    "busy-node": ({ node }: { node: string }) =>
      `The move is on hold, because the sidecar of ${node} is too busy to measure, and would not notice a fault there. ` +
      "Look for a process that starves it of CPU time.",
    "unmeasured-node": ({ node }: { node: string }) =>
      `Rebalancing is on hold, because the sidecar of ${node} does not show whether that node is healthy. ` +
      "`hypercore cluster metrics` shows why.",
    "network-fault": ({ untilMs }: { untilMs?: number }, nowMs) =>
      untilMs === undefined
        ? "Rebalancing is on hold during a network fault that affects the job's clients. " +
          "`hypercore cluster faults` describes it. If it will not be repaired, accept it with `hypercore silence add NODE --accept`."
        : `Rebalancing waits until ${formatUtcTime(untilMs, nowMs)} UTC, because a network fault has just ended.`,
    "waiting-to-rebalance": ({ untilMs, node }: { untilMs: number; node: string | undefined }, nowMs) =>
      `IBRL rebalances the group after ${formatUtcTime(untilMs, nowMs)} UTC, ` +
      (node === undefined ? "if it stays uneven." : `if ${node} stays healthy until then.`),
    "rebalancing-missed": ({ untilMs }: { untilMs: number }, nowMs) =>
      `The last replacement did not even the group out. The leader tries again at ${formatUtcTime(untilMs, nowMs)} UTC.`,
    "retry-backoff": ({ backoffMs }: { backoffMs: number }) =>
      `The group's last move did not reach a better node. The leader tries again ${formatTimeSpan(backoffMs)} after that move.`,
    "target-flapping": ({ untilMs }: { untilMs: number }, nowMs) =>
      "The policy's target service keeps failing over. " +
      `Moves to better-ranked nodes are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
    "dns-name-changing": () =>
      "The policy's DNS name has pointed to several zones recently. Moves to better-ranked nodes wait until its answers settle.",
    "replacement-failed": (
      { jobId, untilMs, isOptional }: { jobId: string; untilMs: number; isOptional?: boolean },
      nowMs,
    ) =>
      `A replacement in job ${jobId} has failed. Moves ${isOptional ? "that even a group out" : "to better-ranked nodes"} ` +
      `are paused until ${formatUtcTime(untilMs, nowMs)} UTC.`,
    "awaits-repair": awaitsRepairText,
    "first-move": ({ job }: { job: string }) =>
      `The first optional move runs alone, so this one waits until the replacement in job ${job} is healthy.`,
    "too-many-replacements": ({ count }: { count: number }) =>
      `The replacements of ${count} earlier moves are not healthy yet. The leader waits up to an hour for each.`,
    "other-replacement": ({ jobId }: { jobId: string }) =>
      `A group with one allocation is down during its move, so this move waits up to an hour until the replacement in job ${jobId} is healthy.`,
    "reading-too-old": () =>
      "The leader did not stop the allocation, because Consul or Nomad responded too slowly. It will try again.",
  },
  /** The leader cannot do its work, and sends a notice if that lasts. */
  blocked: {
    "health-unknown": (reason: UnhealthyAllocation) =>
      `The leader cannot tell whether the group is healthy. ${healthText(reason)}`,
    "call-failed": failedCallText,
    "mark-failed": ({ error }: { error: string }) =>
      `The leader could not take the allocation out of Consul's rotation, and will try again. ${error}`,
  },
} satisfies Record<string, Record<string, Wording<never>>>;

type Wording<Details> = (details: Details, nowMs: number) => string;
type StayClass = keyof typeof REASONS;
type ReasonIn<Rows> = {
  [Code in keyof Rows]: Rows[Code] extends Wording<infer Details> ? { code: Code } & Details : never;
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

export function stayText(reason: StayReason, nowMs: number): string {
  const rows: Record<string, Wording<never>> = REASONS[classOf(reason.code)];
  return (rows[reason.code] as Wording<StayReason>)(reason, nowMs);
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
