/** Shows how a policy ranks the nodes now. */
import { useState } from "preact/hooks";
import { fetchJson } from "../state.js";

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
