/** Shows the workloads, sorted by job, with the reason for their placement. */
import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { compareNames } from "../../base/text/natural-order.js";
import { formatSinceUtc, formatUtcTime } from "../../base/text/time-text.js";
import { taskGroupName } from "../../beacon/records/workload-name.js";
import { correctView, view } from "../address/router.js";
import { Outdated } from "../outdated.js";
import { fetchJson } from "../requests.js";
import { cluster, nowMs } from "../state.js";
import { Sentence } from "../words.js";
import { Filter, matches, usePages } from "./lists.js";
import type { PageNode } from "../../sidecar/view/live-state.js";

interface PlacementReason {
  why: string;
  moves: string;
  others: { node: string; lacks: string }[];
  decidedAtMs: number;
  decidedBy: string;
}

/** The filter is kept in the address, and typing adds no step for Back. */
const filter = {
  get value(): string {
    return view.value.filter ?? "";
  },
  set value(text) {
    correctView({ filter: text });
  },
};

/** The files in nomad/ give the sidecar's own job this ID. */
const SIDECAR_JOB = "hypercore-ibrl";
const SHORT_ID_CHARS = 8;
const showsSidecars = signal(false);

function workloadsOnNodes(): PlacedWorkload[] {
  return (cluster.value?.nodes ?? []).flatMap(({ name: node, isCurrent, workloads = [] }) =>
    // As in `cluster list`, only a spawned workload has a name other than its group's.
    workloads.map((work) => ({
      ...work,
      name: work.name === work.job ? taskGroupName(work) : work.name,
      isCurrent,
      node,
    })),
  );
}

/** A workload that is down has a row of its own, even if its last node still lists it. */
function listedWorkloads(): PlacedWorkload[] {
  const down = new Set(cluster.value?.verdict.downWorkloads?.oldest.map(({ id }) => id));
  return workloadsOnNodes().filter(({ job }) => !down.has(job) && (job !== SIDECAR_JOB || showsSidecars.value));
}

/** Returns undefined if the server hides the workloads. */
export function workloadCount(): number | undefined {
  if (cluster.value?.jobsHidden !== undefined) return undefined;
  return listedWorkloads().length + (cluster.value?.verdict.downWorkloads?.count ?? 0);
}

export function Workloads() {
  const all = listedWorkloads();
  const found = all
    .filter((work) => matches(filter.value, [work.name, shortId(work), work.node, statusText(work)], idsOf(work)))
    .sort((a, b) => compareNames(a.name, b.name) || compareNames(a.node, b.node));
  const { rows, more } = usePages(found);
  const hidden = cluster.value?.jobsHidden;
  if (hidden !== undefined) return <Outdated what="the workloads" status={{ problem: hidden, isRefused: true }} />;
  const { count = 0, oldest = [] } = cluster.value?.verdict.downWorkloads ?? {};
  return (
    <>
      <Filter text={filter} what="workloads" example="video node-3" />
      <ul class="down">
        {oldest.map(({ id, name, reason, sinceMs }) => (
          <li key={id}>
            <span class="bad">
              {name} has not run {formatSinceUtc(sinceMs, nowMs.value)}:
            </span>{" "}
            {reason}.
          </li>
        ))}
        {count > oldest.length && (
          <li class="bad">
            And {count - oldest.length} more: run <code>hypercore cluster list</code> on a node.
          </li>
        )}
      </ul>
      {rows.length > 0 && (
        <table class="rows works">
          <thead>
            <tr>
              <th>workload</th>
              <th>allocation</th>
              <th>node</th>
              <th>status</th>
            </tr>
          </thead>
          <tbody>
            {rows.map((work) => (
              <tr key={work.id}>
                <td>{work.name}</td>
                <td>{shortId(work)}</td>
                <td>{work.node}</td>
                <td>
                  <Status {...work} />
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {found.length + count === 0 && (
        <p class="none">{all.length === 0 ? "No workload is known." : "No workload matches."}</p>
      )}
      {more}
      {workloadsOnNodes().some(({ job }) => job === SIDECAR_JOB) && (
        <p>
          <button onClick={() => (showsSidecars.value = !showsSidecars.value)}>
            {showsSidecars.value ? "Hide" : "Show"} the sidecars
          </button>
        </p>
      )}
    </>
  );
}

type PlacedWorkload = NonNullable<PageNode["workloads"]>[number] & Pick<PageNode, "isCurrent"> & { node: string };

function shortId({ id }: PlacedWorkload): string {
  return id.slice(0, SHORT_ID_CHARS);
}

/** Returns the forms in which Nomad, the messages and the other tabs name the workload. A spawned one's ID is that of its job. */
function idsOf({ id, namespace, job, taskGroup, name }: PlacedWorkload): string[] {
  return [id, `${job}.${taskGroup}`, `${namespace}/${job}.${taskGroup}`, `${namespace}/${name}`];
}

function statusText({ status, isCurrent }: PlacedWorkload): string {
  return isCurrent ? status : `was ${status}, but its node does not answer`;
}

function Status(work: PlacedWorkload) {
  const { node, decisionId } = work;
  const [reason, setReason] = useState<PlacementReason | string>();
  const open = (isOpen: boolean): void => {
    if (isOpen && decisionId !== undefined)
      void fetchJson<PlacementReason>(
        `/page/why?${new URLSearchParams({ decision: decisionId, node }).toString()}`,
      ).then(setReason, (error: Error) => setReason(error.message));
  };
  if (decisionId === undefined) return statusText(work);
  return (
    <details onToggle={({ currentTarget }) => open(currentTarget.open)}>
      <summary>
        {statusText(work)} <span class="quiet">Why here?</span>
      </summary>
      {typeof reason === "string" ? (
        <p>
          <Sentence text={reason} />
        </p>
      ) : (
        reason !== undefined && (
          <>
            <p>
              {node} was {reason.why}.
            </p>
            <p>{reason.moves}.</p>
            <ul>
              {reason.others.map(({ node: other, lacks }) => (
                <li key={other}>
                  {other}: {lacks}
                </li>
              ))}
            </ul>
            <p class="quiet">
              Decided by {reason.decidedBy} at {formatUtcTime(reason.decidedAtMs, nowMs.value)} UTC.
            </p>
          </>
        )
      )}
    </details>
  );
}
