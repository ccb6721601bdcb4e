/** Shows where the jobs of one policy run, what moves, and why the rest stays. */
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { rankStatusWarnings } from "../../../cli/placement/policies/rank-warnings.js";
import type { PagePlacement, PolicyPicture } from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";
import { activeTab, fetchJson } from "../../state.js";
import { LeaderReport } from "../nomad.js";
import { homeZones, leadingSentence } from "./sentence.js";
import { Zones } from "./zones.js";

const ADDRESS = "#placement";
const POLL_INTERVAL_MS = 2_000;
const MAX_NAMED_JOBS = 5;
const FIRST_COMMANDS = [
  "hypercore policy put near-pg --near primary.postgres",
  "hypercore policy render near-pg    # prints three blocks: paste them into your job file",
  "nomad job run api.nomad.hcl",
];

/** Opens the tab whenever the page's address names it. */
export function followPlacementAddress(): void {
  const readAddress = (): void => {
    if (location.hash === ADDRESS) activeTab.value = "Placement";
  };
  addEventListener("hashchange", readAddress);
  readAddress();
}

export function Placement() {
  const [policy, setPolicy] = useState("");
  const { placement, error } = usePlacement(policy);
  const isLoaded = placement !== undefined;
  useLayoutEffect(() => {
    if (isLoaded && location.hash === ADDRESS) document.querySelector(".tabs")?.scrollIntoView();
  }, [isLoaded]);
  return (
    <div class={error === undefined ? "placement" : "placement old"}>
      {error !== undefined && <p class="bad">This tab is not up to date: {error}</p>}
      {!isLoaded && error === undefined && <p class="quiet">Reading the jobs …</p>}
      {isLoaded && <Overview {...placement} onChoose={setPolicy} />}
      <LeaderReport />
      <p class="limits">
        {placement?.scope === "following" && (
          <Sentence text='Only jobs with `ibrl_follow_ranks = "true"` are shown. `hypercore ui` with `NOMAD_ADDR` also finds the others. ' />
        )}
        {placement?.picture?.target !== undefined &&
          "If the database's host has no sidecar, round trips are measured to the nodes in its zone instead. "}
        <Sentence text="This tab does not read health checks or constraints, but `hypercore cluster explain` does." />
      </p>
    </div>
  );
}

/** Polls only while the tab and the browser's window are visible, because each request can make the server ask Nomad. */
function usePlacement(policy: string) {
  const [state, setState] = useState<{ placement?: PagePlacement; error?: string }>({});
  useEffect(() => {
    let isCurrent = true;
    const poll = async (): Promise<void> => {
      if (!isCurrent) return;
      if (!document.hidden)
        await fetchJson<PagePlacement>(`/page/placement?policy=${encodeURIComponent(policy)}`).then(
          (placement) => isCurrent && setState({ placement }),
          ({ message }: Error) => isCurrent && setState((before) => ({ ...before, error: message })),
        );
      setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    void poll();
    return () => {
      isCurrent = false;
    };
  }, [policy]);
  return state;
}

function Overview({ policies, scope, gaps, picture, onChoose }: PagePlacement & { onChoose: (name: string) => void }) {
  return (
    <>
      <div class="lead">
        <h2>{picture === undefined ? "No policy ranks the nodes yet." : leadingSentence(picture, scope)}</h2>
        {picture !== undefined && (
          <label class="rank-by">
            Policy
            <select onChange={({ currentTarget }) => onChoose(currentTarget.value)}>
              {policies.map((name) => (
                <option key={name} selected={name === picture.policy}>
                  {name}
                </option>
              ))}
            </select>
          </label>
        )}
      </div>
      {picture !== undefined && <Zones {...picture} />}
      {picture !== undefined && <Reasons {...picture} />}
      <Lines title="Not shown" lines={gaps} />
      {(picture === undefined || (picture.groups === 0 && scope !== "none")) && <FirstSteps />}
    </>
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

/** The terminal's sentences put commands between backticks. */
function Sentence({ text }: { text: string }) {
  return text.split("`").map((part, index) => (index % 2 === 0 ? part : <code key={index}>{part}</code>));
}
