/** Shows where the jobs run, what IBRL does about each, and what it has moved. */
import { signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { rankStatusWarnings } from "../../../cli/placement/policies/rank-warnings.js";
import type { PagePlacement } from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";
import { changeView, view } from "../../address/router.js";
import { Outdated, ReadAt } from "../../outdated.js";
import { fetchJson, useResource } from "../../requests.js";
import { cluster, storedPause } from "../../state.js";
import { Sentence } from "../../words.js";
import { Filter } from "../lists.js";
import { LeaderReport } from "../nomad.js";
import { homeZones, type LeadingSentence, leadingSentences } from "./sentence.js";
import { JobTable, matchingRows, MoveTable } from "./tables.js";
import { Zones } from "./zones.js";

const POLL_INTERVAL_MS = 2_000;
/** After this time, a failover no longer explains the ranks. */
const RANKS_LAG_MS = 180_000;
const MIN_ROWS_TO_FILTER = 5;
const FIRST_COMMANDS = [
  "hypercore policy put near-pg --near primary.postgres",
  "hypercore policy render near-pg    # prints three blocks: paste them into your job file",
  "nomad job run api.nomad.hcl",
];

const filter = signal("");

export function Placement() {
  const { policy } = view.value;
  const path = `/page/placement?policy=${encodeURIComponent(policy ?? "")}`;
  const { data: placement, status } = useResource(path, () => fetchJson<PagePlacement>(path), POLL_INTERVAL_MS);
  const current = status.problem === undefined ? placement : undefined;
  useEffect(() => {
    storedPause.value = current && { pause: current.pause };
    return () => void (storedPause.value = undefined);
  }, [current === undefined, current?.pause?.untilMs]);
  if (status.isRefused) return <Outdated what="the jobs" status={status} />;
  return (
    <div class="placement">
      <Outdated what="the jobs" status={status} />
      {placement === undefined ? (
        <ReadAt status={status} waiting="Reading the jobs …" />
      ) : (
        <Overview placement={placement} wanted={policy} />
      )}
      <LeaderReport />
      <p class="limits">
        <Sentence text="`hypercore cluster explain JOB` gives a job's details, and also reads its health checks. " />
        {placement?.scope === "following" &&
          "Only the jobs that ask for moves, or that --rebalance matches, are shown. "}
        {placement?.picture.target !== undefined &&
          "If the database's host has no sidecar, round trips are measured to the nodes in its zone instead."}
      </p>
    </div>
  );
}

function Overview({ placement, wanted }: { placement: PagePlacement; wanted: string | undefined }) {
  const { policies, scope, gaps, isLeaderless, pauses, rows, moves, picture } = placement;
  // The server responds to an unknown name with its first policy. Without a leader and the jobs, it knows none.
  const isUnknown = wanted !== undefined && wanted !== picture.policy;
  if (isUnknown && (picture.policy !== undefined || !isLeaderless))
    return (
      <>
        <Lead
          sentences={[{ text: `The policy ${wanted} does not rank the nodes.`, isBad: false }]}
          policies={[wanted, ...policies]}
          chosen={wanted}
        />
        <Notes lines={[...pauses, ...gaps]} />
        <MoveTable moves={moves} filter="" />
      </>
    );
  const found = matchingRows(rows, filter.value);
  const isTargetUnused = picture.target !== undefined && rows.every(({ policy }) => policy !== picture.policy);
  return (
    <>
      {(Math.max(rows.length, moves.length) >= MIN_ROWS_TO_FILTER || filter.value !== "") && (
        <Filter text={filter} what="jobs and moves" example="web blocked" />
      )}
      <Lead sentences={leadingSentences(placement)} policies={policies} chosen={picture.policy} />
      <Notes lines={[...pauses, ...rankWarnings(placement), ...gaps]} />
      <Zones {...picture} labels={found.length < rows.length ? found.map(({ label }) => label) : undefined} />
      {rows.length > 0 ? <JobTable found={found} total={rows.length} /> : scope !== "none" && <HowToRebalance />}
      {scope !== "none" && (rows.length === 0 || isTargetUnused) && <HowToFollow />}
      <MoveTable moves={moves} filter={filter.value} />
    </>
  );
}

function Notes({ lines }: { lines: readonly string[] }) {
  return lines.map((line) => (
    <p key={line} class="note">
      <Sentence text={line} />
    </p>
  ));
}

function Lead({
  sentences,
  policies,
  chosen,
}: {
  sentences: readonly LeadingSentence[];
  policies: readonly string[];
  chosen: string | undefined;
}) {
  return (
    <div class="lead">
      <h2>
        {sentences.map(({ text, isBad }) => (
          <>
            <span class={isBad ? "bad" : ""}>{text}</span>{" "}
          </>
        ))}
      </h2>
      {chosen !== undefined && (
        <label class="rank-by">
          Policy
          <select value={chosen} onChange={({ currentTarget }) => changeView({ policy: currentTarget.value })}>
            {policies.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </label>
      )}
    </div>
  );
}

function rankWarnings({ picture, moves }: PagePlacement): readonly string[] {
  if (picture.policy === undefined) return [];
  const warnings = rankStatusWarnings(picture.policy, picture.status);
  const homeRanks = homeZones(picture).flatMap(({ nodes }) => nodes.flatMap(({ rank }) => rank ?? []));
  if (homeRanks.length === 0 || homeRanks.includes(RANK.best)) return warnings;
  const movedAtMs = moves.find(({ look, label }) => look === "event" && label === picture.target)?.atMs ?? -Infinity;
  const isLagging = (cluster.value?.atMs ?? 0) - movedAtMs < RANKS_LAG_MS;
  const lag = isLagging ? " After a failover, the ranks take about a minute to change." : "";
  return [`No node near the database has the best rank.${lag}`, ...warnings];
}

function HowToRebalance() {
  return (
    <>
      <h3>Rebalance your jobs</h3>
      <p>
        <Sentence text="Run `hypercore install --rebalance NAMESPACE`. IBRL then spreads that namespace's jobs out again after an outage." />
      </p>
    </>
  );
}

function HowToFollow() {
  return (
    <>
      <h3>Put a job beside its database</h3>
      <p>
        <Sentence text="Replace `primary.postgres` with your database's `TAG.SERVICE` in Consul." />
      </p>
      <pre>{FIRST_COMMANDS.join("\n")}</pre>
    </>
  );
}
