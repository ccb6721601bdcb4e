/** Shows two tabs: the workloads with the reason for their placement, and a dry run of a policy on the cluster. */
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

interface Ranking {
  problems: string[];
  nodes: { node: string; place: number | null; status: string; score: number | null; lacks: string }[];
}

const EXAMPLE_POLICY = JSON.stringify(
  {
    version: 2,
    name: "near",
    mode: "enforce",
    rules: { max_latency_ms: 30, max_packet_loss: 1 },
    scoring: { latency_weight: 0.7, price_weight: 0.3 },
  },
  null,
  2,
);

export function PolicyDryRun() {
  const [text, setText] = useState(EXAMPLE_POLICY);
  const [ranking, setRanking] = useState<Ranking>();
  const rank = (): void =>
    void fetchJson<Ranking>("/page/rank", text).then(setRanking, (error: Error) =>
      setRanking({ problems: [error.message], nodes: [] }),
    );
  return (
    <>
      <p class="quiet">Which nodes would it choose now? Nothing is stored, and nothing is started.</p>
      <textarea
        aria-label="Policy"
        rows={12}
        value={text}
        onInput={({ currentTarget }) => setText(currentTarget.value)}
      />
      <p>
        <button class="main" onClick={rank}>
          Rank the nodes
        </button>
      </p>
      {ranking?.problems.map((problem) => (
        <p key={problem} class="bad">
          {problem}
        </p>
      ))}
      {ranking !== undefined && ranking.nodes.length > 0 && (
        <table>
          <thead>
            <tr>
              <th>place</th>
              <th>node</th>
              <th>score</th>
              <th>what it lacks</th>
            </tr>
          </thead>
          <tbody>
            {ranking.nodes.map(({ node, place, score, lacks }) => (
              <tr key={node}>
                <td>{place ?? "-"}</td>
                <td>{node}</td>
                <td>{score?.toFixed(2) ?? "-"}</td>
                <td>{lacks}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </>
  );
}
