/** Words the sentences that lead the tab "Placement". */
import { listText } from "../../../base/text/figure-text.js";
import type {
  PageAllocation,
  PagePlacement,
  PageRow,
  Picture,
  RankedNode,
} from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";

export function leadingSentences(placement: PagePlacement): string[] {
  const { pause, pauses, rows, picture } = placement;
  const nodes = picture.zones.flatMap((zone) => zone.nodes);
  const moving = allocationsOn(nodes).filter(({ state }) => state === "leaving").length;
  const blocked = rows.filter(({ state }) => state?.code === "blocked").length;
  const follows = picture.policy !== undefined && rows.some(({ policy }) => policy === picture.policy);
  const paused =
    pause === undefined
      ? "Some moves are paused."
      : pause.isConfirmed
        ? "Moves are paused."
        : "A pause is not confirmed.";
  return [
    pauses.length > 0 && paused,
    // The ranks that Nomad still shows would make the jobs look well placed.
    picture.status?.problem !== undefined
      ? `IBRL cannot update the ranks of the policy ${picture.policy}.`
      : follows
        ? placeSentence(picture, rows)
        : (balanceSentence(rows) ?? withoutJobs(placement)),
    moving > 0 && (moving === 1 ? "One allocation is moving." : `${moving} allocations are moving.`),
    blocked > 0 && (blocked === 1 ? "One job is blocked." : `${blocked} jobs are blocked.`),
  ].filter((sentence) => sentence !== false);
}

/** Counts only the groups without a policy. Returns undefined if there is none. */
function balanceSentence(all: readonly PageRow[]): string | undefined {
  const rows = all.filter(({ policy }) => policy === null);
  const even = rows.filter(({ balance }) => balance === "even").length;
  if (rows.length === 0) return undefined;
  if (rows.every(({ balance }) => balance === "unknown")) return "The balance of the jobs is unknown.";
  if (even > 1 && even === rows.length) return `All ${even} rebalanced jobs are even.`;
  return `${even} of ${rows.length} rebalanced ${rows.length === 1 ? "job" : "jobs"} ${even === 1 ? "is" : "are"} even.`;
}

function withoutJobs({ picture, scope }: PagePlacement): string {
  const home = homeZones(picture).map(({ name }) => name);
  const jobs =
    scope === "none"
      ? "The jobs cannot be read."
      : picture.policy === undefined
        ? "No job is selected for moves."
        : `No job ${scope === "all" ? "uses" : "follows"} the policy ${picture.policy}.`;
  return home.length > 0 ? `${picture.target} is in ${listText(home)}. ${jobs}` : jobs;
}

function placeSentence(picture: Picture, rows: readonly PageRow[]): string {
  const { policy, target, total } = picture;
  if (total === 0) return `No allocation runs with the policy ${policy}.`;
  const nodes = picture.zones.flatMap((zone) => zone.nodes);
  const home = homeZones(picture);
  const labels = new Set(rows.filter((row) => row.policy === policy).map(({ label }) => label));
  const share = (on: readonly RankedNode[]) => {
    // Like the table, this counts a replacement as soon as it is placed.
    const { length: count } = allocationsOn(on).filter(
      ({ label, state }) => labels.has(label) && state !== "leaving" && state !== "unknown",
    );
    return `${count} of ${total} ${total === 1 ? "allocation" : "allocations"} ${count === 1 ? "runs" : "run"}`;
  };
  if (home.length > 0)
    return `${share(home.flatMap((zone) => zone.nodes))} beside ${target} in ${listText(home.map(({ name }) => name))}.`;
  if (nodes.every(({ rank }) => rank === undefined))
    return `${share(nodes)}, but the ranks of policy ${policy} are unknown.`;
  const best = nodes.filter(({ rank, fault }) => rank === RANK.best && fault === undefined);
  return `${share(best)} on the best nodes by policy ${policy}.`;
}

/** Returns the database's zones. If all nodes share one zone, that says nothing about nearness. */
export function homeZones({ zones }: Picture) {
  return zones.length < 2 ? [] : zones.filter(({ name, targetHosts }) => name !== "" && targetHosts.length > 0);
}

function allocationsOn(nodes: readonly RankedNode[]): PageAllocation[] {
  return nodes.flatMap(({ allocations }) => allocations);
}
