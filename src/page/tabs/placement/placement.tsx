/** Shows where the jobs of one policy run, what moves, and why the rest stays. */
import { rankStatusWarnings } from "../../../cli/placement/policies/rank-warnings.js";
import type { PagePlacement, PolicyPicture } from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";
import { changeView, view } from "../../address/router.js";
import { Outdated, ReadAt } from "../../outdated.js";
import { fetchJson, useResource } from "../../requests.js";
import { Sentence } from "../../words.js";
import { LeaderReport } from "../nomad.js";
import { homeZones, leadingSentence } from "./sentence.js";
import { Zones } from "./zones.js";

const POLL_INTERVAL_MS = 2_000;
const MAX_NAMED_JOBS = 5;
const FIRST_COMMANDS = [
  "hypercore policy put near-pg --near primary.postgres",
  "hypercore policy render near-pg    # prints three blocks: paste them into your job file",
  "nomad job run api.nomad.hcl",
];

export function Placement() {
  const { policy } = view.value;
  const path = `/page/placement?policy=${encodeURIComponent(policy ?? "")}`;
  const { data: placement, status } = useResource(path, () => fetchJson<PagePlacement>(path), POLL_INTERVAL_MS);
  if (status.isRefused) return <Outdated what="the jobs" status={status} />;
  return (
    <div class="placement">
      <Outdated what="the jobs" status={status} />
      {placement === undefined ? (
        <ReadAt status={status} waiting="Reading the jobs …" />
      ) : (
        <Overview {...placement} wanted={policy} />
      )}
      <LeaderReport />
      <p class="limits">
        {placement?.scope === "following" && (
          <Sentence text="Only jobs with `ibrl_follow_ranks` or `ibrl_rebalance` are shown. `hypercore ui` with `NOMAD_ADDR` also finds the others. " />
        )}
        {placement?.picture?.target !== undefined &&
          "If the database's host has no sidecar, round trips are measured to the nodes in its zone instead. "}
        <Sentence text="This tab does not read health checks or constraints, but `hypercore cluster explain` does." />
      </p>
    </div>
  );
}

function Overview({
  policies,
  rebalanced,
  scope,
  gaps,
  picture,
  wanted,
}: PagePlacement & { wanted: string | undefined }) {
  // The server responds to an unknown name with its first policy.
  if (wanted !== undefined && wanted !== picture?.policy)
    return (
      <Lead text={`The policy ${wanted} does not rank the nodes.`} policies={[wanted, ...policies]} chosen={wanted} />
    );
  return (
    <>
      <Lead
        text={picture === undefined ? "No policy ranks the nodes yet." : leadingSentence(picture, scope)}
        policies={policies}
        chosen={picture?.policy}
      />
      {picture !== undefined && <Zones {...picture} />}
      {picture !== undefined && <Reasons {...picture} />}
      <Lines title="Rebalanced jobs" lines={rebalanced.map(sharedLine)} />
      <Lines title="Not shown" lines={gaps} />
      {(picture === undefined || (picture.groups === 0 && scope !== "none")) && <FirstSteps />}
    </>
  );
}

function Lead({ text, policies, chosen }: { text: string; policies: readonly string[]; chosen: string | undefined }) {
  return (
    <div class="lead">
      <h2>{text}</h2>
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

function Reasons(picture: PolicyPicture) {
  const { policy, status, stays, advice, pauses } = picture;
  const warnings = rankStatusWarnings(policy, status);
  const homeRanks = homeZones(picture).flatMap(({ nodes }) => nodes.flatMap(({ rank }) => rank ?? []));
  const lag = "No node near the database has the best rank. After a failover, the ranks take about a minute to change.";
  const isBehind = homeRanks.length > 0 && !homeRanks.includes(RANK.best);
  return (
    <>
      <Lines title="Paused" lines={pauses} />
      <Lines title="Ranks" lines={isBehind ? [lag, ...warnings] : warnings} />
      <Lines title="Why allocations stay" lines={stays.map(sharedLine)} />
      <Lines title="What to check" lines={advice.map(sharedLine)} />
    </>
  );
}

function sharedLine({ labels, reason }: PolicyPicture["stays"][number]): string {
  const more = labels.length - MAX_NAMED_JOBS;
  return `${labels.slice(0, MAX_NAMED_JOBS).join(", ")}${more > 0 ? ` and ${more} more` : ""}: ${reason}`;
}

function FirstSteps() {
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

function Lines({ title, lines }: { title: string; lines: readonly string[] }) {
  if (lines.length === 0) return null;
  return (
    <>
      <h3>{title}</h3>
      <ul>
        {lines.map((line) => (
          <li key={line}>
            <Sentence text={line} />
          </li>
        ))}
      </ul>
    </>
  );
}
