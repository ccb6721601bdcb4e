/** Shows the workloads, with the reason for their placement. */
import { signal } from "@preact/signals";
import { useState } from "preact/hooks";
import { formatUtcTime } from "../beacon/time-text.js";
import { fetchJson, cluster, nowMs } from "./state.js";
import type { PageNode } from "../sidecar/view/live-state.js";

interface PlacementReason {
  why: string;
  moves: string;
  others: { node: string; lacks: string }[];
  decidedAtMs: number;
  decidedBy: string;
}

const ROWS_PER_PAGE = 50;
const maxRows = signal(ROWS_PER_PAGE);

export function placedWorkloads(): PlacedWorkload[] {
  return (cluster.value?.nodes ?? []).flatMap(({ name: node, isCurrent, workloads = [] }) =>
    workloads.map((work) => ({ ...work, isCurrent, node })),
  );
}

export function Workloads() {
  const all = placedWorkloads();
  if (all.length === 0) return <p class="quiet">No workload is known.</p>;
  return (
    <>
      <ul class="works">
        {all.slice(0, maxRows.value).map((work) => (
          <Workload key={work.id} {...work} />
        ))}
      </ul>
      {all.length > maxRows.value && (
        <button onClick={() => (maxRows.value += ROWS_PER_PAGE)}>
          {(all.length - maxRows.value).toLocaleString("en")} more
        </button>
      )}
    </>
  );
}

type PlacedWorkload = NonNullable<PageNode["workloads"]>[number] & Pick<PageNode, "isCurrent"> & { node: string };

function Workload({ name, node, status, isCurrent, decisionId }: PlacedWorkload) {
  const [reason, setReason] = useState<PlacementReason | string>();
  const open = (isOpen: boolean): void => {
    if (isOpen && decisionId !== undefined)
      void fetchJson<PlacementReason>(
        `/page/why?${new URLSearchParams({ decision: decisionId, node }).toString()}`,
      ).then(setReason, (error: Error) => setReason(error.message));
  };
  const text = isCurrent
    ? `${name} is ${status} on ${node}.`
    : `${name} ${status === "running" ? "ran" : `was ${status}`} on ${node}, which does not answer.`;
  if (decisionId === undefined) return <li>{text}</li>;
  return (
    <li>
      <details onToggle={({ currentTarget }) => open(currentTarget.open)}>
        <summary>
          {text} <span class="quiet">Why here?</span>
        </summary>
        {typeof reason === "string" ? (
          <p>{reason}</p>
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
    </li>
  );
}
