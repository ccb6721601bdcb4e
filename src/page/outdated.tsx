/** Tells the user that data is old or missing, and why. The style sheet greys what follows a note on old data. */
import { computed } from "@preact/signals";
import { formatUtcTime } from "../base/text/time-text.js";
import { capitalize, outageText } from "../cli/faults/problems.js";
import { NO_ANSWER, type ReadStatus } from "./requests.js";
import { cluster, isStale, isStarting, nowMs } from "./state.js";
import { Sentence } from "./words.js";

/** The status of all that comes from the stream of states: the nodes, their links, faults and workloads. */
export const clusterStatus = computed((): ReadStatus => {
  const { atMs, verdict } = cluster.value ?? {};
  if (isStale.value) return { atMs, problem: isStarting.value ? "The sidecar is starting again." : NO_ANSWER };
  const outage = verdict?.silent.find(({ source }) => source !== "this-host");
  return outage === undefined ? {} : { atMs: (atMs ?? 0) - outage.forMs, problem: outageText(outage) };
});

/** `what` names the data, as in "the incidents". */
export function Outdated({ what, status: { atMs, problem, isRefused } }: { what: string; status: ReadStatus }) {
  if (problem === undefined) return null;
  // A refusal also has advice for scripts, which the state's sentence leaves out.
  const text = (isRefused && cluster.value?.jobsHidden) || capitalize(problem).replace(/\w$/, "$&.");
  const reason = <Sentence text={text} />;
  if (isRefused) return <p class="note">{reason}</p>;
  if (atMs === undefined)
    return (
      <p class="note">
        <strong>Could not read {what}.</strong> {reason}
      </p>
    );
  return (
    <p class="note outdated">
      <strong>Not up to date.</strong> The last update of {what} was at{" "}
      {formatUtcTime(atMs, cluster.value?.atMs ?? atMs)} UTC. {reason}
    </p>
  );
}

/** Gives the time of data that is read only once, and shows `waiting` until then. */
export function ReadAt({ status: { atMs, problem }, waiting }: { status: ReadStatus; waiting: string }) {
  if (problem !== undefined) return null;
  return <p class="none">{atMs === undefined ? waiting : `As of ${formatUtcTime(atMs, nowMs.value)} UTC.`}</p>;
}
