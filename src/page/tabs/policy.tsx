/** Shows how a policy ranks the nodes now. */
import { useEffect, useState } from "preact/hooks";
import { rankText } from "../../cli/placement/jobs/rank-text.js";
import type { ListedPolicy, PageRanking } from "../../features/steering/api/ranking-fields.js";
import { fetchJson } from "../state.js";

const ROWS_PER_PAGE = 50;
/** The entry of the list that stands for the policy in the text field. */
const OWN_POLICY = "";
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

const NOMAD_FAILURE_TEXTS = {
  permission: "To show the ranks in Nomad too, NOMAD_TOKEN needs the permission node:read.",
  unavailable: "The ranks in Nomad are not shown, because Nomad could not be read at NOMAD_ADDR.",
};

export function PolicyDryRun() {
  const [policies, setPolicies] = useState<ListedPolicy[]>();
  // Without Consul there is no list, but a policy from the text field can still be applied.
  useEffect(() => void fetchJson<ListedPolicy[]>("/page/policies").then(setPolicies, () => setPolicies([])), []);
  return policies === undefined ? null : <PolicyChoice policies={policies} />;
}

function PolicyChoice({ policies }: { policies: readonly ListedPolicy[] }) {
  const [text, setText] = useState(EXAMPLE_POLICY);
  const [asked, setAsked] = useState({ name: policies[0]?.name ?? OWN_POLICY, text });
  const ranking = useRanking(asked);
  const steers = policies.some(({ name, isRanked }) => name === asked.name && isRanked);
  return (
    <>
      <p class="rank-by">
        <select
          aria-label="Rank by"
          value={asked.name}
          onChange={({ currentTarget }) => setAsked({ name: currentTarget.value, text })}
        >
          {policies.map(({ name, isRanked }) => (
            <option key={name} value={name}>
              {isRanked ? `${name} (steers Nomad)` : name}
            </option>
          ))}
          <option value={OWN_POLICY}>Write your own</option>
        </select>
        <button class="main" onClick={() => setAsked({ name: asked.name, text })}>
          Rank the nodes
        </button>
        <span class="quiet">Nothing is stored, and nothing is started.</span>
      </p>
      {asked.name === OWN_POLICY && (
        <textarea
          aria-label="Policy"
          rows={12}
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      )}
      {ranking?.problems.map((problem) => (
        <p key={problem} class="bad">
          {problem}
        </p>
      ))}
      {steers && ranking?.nomadFailure !== undefined && (
        <p class="quiet">{NOMAD_FAILURE_TEXTS[ranking.nomadFailure]}</p>
      )}
      {ranking !== undefined && ranking.nodes.length > 0 && <RankingTable nodes={ranking.nodes} />}
    </>
  );
}

/** Fetches a ranking whenever `asked` is a new object. A late response to an earlier request is ignored. */
function useRanking(asked: { name: string; text: string }): PageRanking | undefined {
  const [ranking, setRanking] = useState<PageRanking>();
  useEffect(() => {
    let isCurrent = true;
    const response =
      asked.name === OWN_POLICY
        ? fetchJson<PageRanking>("/page/rank", asked.text)
        : fetchJson<PageRanking>(`/page/ranking?policy=${encodeURIComponent(asked.name)}`);
    void response
      .catch((error: Error) => ({ problems: [error.message], nodes: [] }))
      .then((result) => isCurrent && setRanking(result));
    return () => {
      isCurrent = false;
    };
  }, [asked]);
  return ranking;
}

function RankingTable({ nodes }: Pick<PageRanking, "nodes">) {
  const [maxRows, setMaxRows] = useState(ROWS_PER_PAGE);
  const hasRanks = nodes.some(({ rank }) => rank !== null);
  return (
    <div class="wide" role="region" aria-label="Ranking" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th>place</th>
            <th>node</th>
            <th>score</th>
            {hasRanks && <th>rank in Nomad</th>}
            <th>what it lacks</th>
          </tr>
        </thead>
        <tbody>
          {nodes.slice(0, maxRows).map(({ node, place, score, rank, isBorrowed, lacks }) => (
            <tr key={node}>
              <td>{place ?? "-"}</td>
              <td>{node}</td>
              <td>{score?.toFixed(2) ?? "-"}</td>
              {hasRanks && <td>{rankText(rank, isBorrowed)}</td>}
              <td>{lacks}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {nodes.length > maxRows && (
        <button onClick={() => setMaxRows(maxRows + ROWS_PER_PAGE)}>
          {(nodes.length - maxRows).toLocaleString("en")} more
        </button>
      )}
    </div>
  );
}
