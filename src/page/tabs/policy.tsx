/** Shows how a policy ranks the nodes now. */
import { signal } from "@preact/signals";
import { useLayoutEffect, useState } from "preact/hooks";
import { rankText } from "../../cli/placement/jobs/rank-text.js";
import type { ListedPolicy, PageRanking } from "../../features/steering/api/ranking-fields.js";
import { changeView, correctView, view } from "../address/router.js";
import { Outdated, ReadAt } from "../outdated.js";
import { fetchJson, useResource } from "../requests.js";
import { Sentence } from "../words.js";
import { usePages } from "./lists.js";

/** The entry of the list that stands for the policy in the text field. No stored policy can have this name. */
const OWN_POLICY = "~own";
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

/** The typed policy outlives a change of tab and a reload. A browser that forbids storage keeps it only in memory. */
const draft = signal(withStorage((storage) => storage.getItem("policy")) ?? EXAMPLE_POLICY);

function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(sessionStorage);
  } catch {
    return undefined;
  }
}

function saveDraft(text: string): void {
  draft.value = text;
  withStorage((storage) => storage.setItem("policy", text));
}

export function PolicyDryRun() {
  const { data, status } = useResource("policies", () => fetchJson<ListedPolicy[]>("/page/policies"));
  const { policy } = view.value;
  // Without Consul there is no list, but a policy from the text field can still be applied.
  const isSettled = data !== undefined || (status.problem !== undefined && !status.isRefused);
  useLayoutEffect(() => {
    if (isSettled && policy === undefined) correctView({ policy: data?.[0]?.name ?? OWN_POLICY });
  });
  return (
    <>
      <Outdated what="the stored policies" status={status} />
      {!isSettled && <ReadAt status={status} waiting="Reading the policies …" />}
      {isSettled && policy !== undefined && <PolicyChoice policies={data} chosen={policy} />}
    </>
  );
}

function PolicyChoice({ policies, chosen }: { policies: readonly ListedPolicy[] | undefined; chosen: string }) {
  const [clicks, setClicks] = useState(0);
  const listed = policies?.find(({ name }) => name === chosen);
  const isUnlisted = listed === undefined && chosen !== OWN_POLICY;
  return (
    <>
      <p class="rank-by">
        <select
          aria-label="Rank by"
          value={chosen}
          onChange={({ currentTarget }) => changeView({ policy: currentTarget.value })}
        >
          {isUnlisted && <option value={chosen}>{chosen}</option>}
          {policies?.map(({ name, isRanked }) => (
            <option key={name} value={name}>
              {isRanked ? `${name} (steers Nomad)` : name}
            </option>
          ))}
          <option value={OWN_POLICY}>Write your own</option>
        </select>
        <button class="main" onClick={() => setClicks(clicks + 1)}>
          Rank the nodes
        </button>
        <span class="quiet">Nothing is stored, and nothing is started.</span>
      </p>
      {chosen === OWN_POLICY && (
        <textarea
          aria-label="Policy"
          rows={12}
          value={draft.value}
          onInput={({ currentTarget }) => saveDraft(currentTarget.value)}
        />
      )}
      {isUnlisted && policies !== undefined ? (
        <p class="note">There is no policy {chosen}. It may have been removed.</p>
      ) : (
        <Ranking key={`${chosen} ${clicks}`} policy={chosen} steers={listed?.isRanked === true} />
      )}
    </>
  );
}

function Ranking({ policy, steers }: { policy: string; steers: boolean }) {
  const [body] = useState(draft.peek());
  const { data: ranking, status } = useResource(policy, () =>
    policy === OWN_POLICY
      ? fetchJson<PageRanking>("/page/rank", { body })
      : fetchJson<PageRanking>(`/page/ranking?policy=${encodeURIComponent(policy)}`),
  );
  return (
    <>
      {policy === OWN_POLICY && draft.value !== body && (
        <p class="note outdated">
          <strong>This result is old.</strong> The text has changed since. Rank the nodes again.
        </p>
      )}
      <Outdated what="the ranking" status={status} />
      {ranking?.problems.map((problem) => (
        <p key={problem} class="bad">
          {/* Unlike a backtick in the server's own advice, one in the visitor's text does not mark a command. */}
          {policy === OWN_POLICY && body.includes("`") ? problem : <Sentence text={problem} />}
        </p>
      ))}
      {steers && ranking?.nomadFailure !== undefined && (
        <p class="quiet">{NOMAD_FAILURE_TEXTS[ranking.nomadFailure]}</p>
      )}
      {ranking !== undefined && ranking.nodes.length > 0 && <RankingTable nodes={ranking.nodes} />}
      <ReadAt status={status} waiting="Ranking the nodes …" />
    </>
  );
}

function RankingTable({ nodes }: Pick<PageRanking, "nodes">) {
  const { rows, more } = usePages(nodes);
  const hasRanks = nodes.some(({ rank }) => rank !== null);
  return (
    <div class="wide" role="region" aria-label="Ranking" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th>place</th>
            <th>node</th>
            <th>status</th>
            <th>score</th>
            {hasRanks && <th>rank in Nomad</th>}
            <th>what it lacks</th>
          </tr>
        </thead>
        <tbody>
          {rows.map(({ node, place = "-", status, score = "-", rank, isBorrowed, why }) => (
            <tr key={node}>
              <td>{place}</td>
              <td>{node}</td>
              <td>{status}</td>
              <td>{score}</td>
              {hasRanks && <td>{rankText(rank, isBorrowed)}</td>}
              <td class="prose">{why}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </div>
  );
}
