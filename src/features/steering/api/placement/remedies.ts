/**
 * Says in fixed words what to do about a row. Every local user can open the web UI, and a reason's own sentences can quote
 * a job file, which can hold secrets.
 */
import type { JobName } from "../../../../agents/nomad/job-name.js";
import { skipText } from "../../../../agents/nomad/steering/selection.js";
import { FAILED_STARTS } from "../../explain/row/nearness.js";
import { withRealNames } from "../../explain/row/real-names.js";
import type { MoveState } from "../../explain/row/row.js";
import { NEARNESS_TEXTS } from "../../planner/jobs/nearness.js";

const DETAILS = "`hypercore cluster explain JOB` has the details.";
const MAKE_ROOM = "Add a client, or free CPU and memory on those that the allocation should move to.";
const REPAIR_OTHERS = "Repair the group's unhealthy allocations. `nomad job status JOB` lists them.";
const KEEPS_DATA = "The group's volume ties it to its client. Move the allocation yourself, with its data.";
const SIGNAL =
  'Use `change_mode = "signal"` only if the program rereads that file on the signal, as nginx does on SIGHUP.';
const SIGNAL_OR_RESTART = `${SIGNAL} Otherwise add \`ibrl_may_restart = "true"\` to the \`meta\` of the template's job.`;
const FIX_BLOCKS = "Replace the job's blocks for the policy with the output of `hypercore policy render POLICY`.";
const NOMAD_CHOSE = "Nomad kept choosing other clients. Check the job's constraints, affinities and spreads.";

/** The keys are the codes of moves/stay-reason.ts, and those that a row adds. */
const REMEDIES: ReadonlyMap<string, string> = new Map(
  Object.entries({
    "move-failed": "The group lacks an allocation. `nomad job status JOB` shows why its replacement is not healthy.",
    "awaits-repair": "Repair the job whose move has failed, or change or stop it.",
    "no-leader": "Start a controller. `hypercore cluster leader` says why none leads.",
    "no-permission": "Run `hypercore install --follow-namespace NAMESPACE`, and repeat the flag for each namespace.",
    "call-failed": `Check that the leader reaches Nomad, and that its token may move the job. ${DETAILS}`,
    "health-unknown": `Check that the leader's tokens may read the job's services and checks. ${DETAILS}`,
    "mark-failed": `Check that the leader can write to Consul. ${DETAILS}`,
    "ranks-frozen": "`hypercore policy list` shows why the ranks are not updated.",
    "ranks-mismatch": "Rank only the clients that the job may use. `hypercore cluster explain JOB` has the commands.",
    "no-near-client": `${NEARNESS_TEXTS["no-near-client"]} Repair one, or make it eligible.`,
    [FAILED_STARTS.code]: FAILED_STARTS.text,
    "unranked-node": NEARNESS_TEXTS["unranked-node"],
    "not-a-service": "IBRL moves only service jobs. Remove its keys from the job's `meta`.",
    "not-one-policy": FIX_BLOCKS,
    "ranks-not-preferred": FIX_BLOCKS,
    "poor-node-chosen": FIX_BLOCKS,
    "invalid-min-healthy": "Set `ibrl_min_healthy` to a whole number.",
    "group-too-small":
      'Raise the count above `ibrl_min_healthy`. A group of one needs `ibrl_min_healthy = "0"`, and is down during its move.',
    "not-rescheduled": "Allow attempts in the group's `reschedule` block.",
    "restarts-itself": `A template of the group lists its own service. ${SIGNAL}`,
    "restarts-others": `A template of another job or group lists the service. ${SIGNAL_OR_RESTART}`,
    "unknown-lookup": `A template looks up a service whose name its job does not show. ${SIGNAL_OR_RESTART}`,
    "no-check": "Add a check to the service that takes the requests.",
    "no-shutdown-delay": 'Add `shutdown_delay = "20s"` to the group, or to the task that declares the service.',
    "must-not-overlap":
      "Stop the allocation yourself, or remove `replace = false` from the group's `disconnect` block.",
    "update-failed": "Revert the job's failed update, or deploy a version that works.",
    "deployment-blocked": "Make room for the group that Nomad cannot place. `nomad job status JOB` names it.",
    "sticky-disk": "If the data may be lost, remove `sticky` and `migrate` from the group's `ephemeral_disk`.",
    "sticky-volume": KEEPS_DATA,
    "per-allocation-volume": KEEPS_DATA,
    "single-node-volume": KEEPS_DATA,
    "local-data": 'If the data may stay behind, add `ibrl_leave_data = "true"` to the group\'s `meta`.',
    "is-primary": "Switch the primary over to an allocation on a better client.",
    "serves-alone": "Switch the service over to another allocation, or repair those that are not ready.",
    "in-maintenance": "End the maintenance in Consul with `consul maint -disable`.",
    "none-serving": REPAIR_OTHERS,
    "too-few-serving": REPAIR_OTHERS,
    "too-few-healthy": REPAIR_OTHERS,
    unhealthy: REPAIR_OTHERS,
    "no-allowed-node": "Repair the faulty client, or add one that the job's rules allow.",
    "no-room": MAKE_ROOM,
    "no-room-on-better-nodes": MAKE_ROOM,
    "no-room-on-far-nodes": MAKE_ROOM,
    "no-room-to-rebalance": MAKE_ROOM,
    "too-few-better-nodes": MAKE_ROOM,
    "rebalancing-given-up": NOMAD_CHOSE,
    "too-many-misses": NOMAD_CHOSE,
    "no-lasting-gain": "Check whether the job's own traffic worsens the rank of each client that it runs on.",
  }),
);

/** Replaces the reason's text with its remedy, which is empty if the group only has to wait. */
export function withRemedy(state: MoveState | null, job: JobName, policy?: string | null): MoveState | null {
  if (state?.reason === undefined) return state;
  const { code } = state.reason;
  const remedy = state.code === "not-selected" ? skipText(code, job) : REMEDIES.get(code);
  const text = remedy ?? (state.code === "blocked" ? DETAILS : "");
  return { ...state, reason: { code, text: withRealNames(text, job, policy) } };
}
