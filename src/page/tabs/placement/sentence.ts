/** Words the sentences that lead the tab "Placement". All their counts come from the rows. */
import { listText } from "../../../base/text/figure-text.js";
import type { PagePlacement, PageRow, Picture } from "../../../features/steering/api/placement/fields.js";
import { isBlocked } from "../../../features/steering/explain/row/words.js";

/** With more jobs, a sentence gives their number. */
const MAX_NAMES = 2;

export interface LeadingSentence {
  text: string;
  /** True if only a person can end what it describes. */
  isBad: boolean;
}

/** What needs a person comes first. */
export function leadingSentences(placement: PagePlacement): LeadingSentence[] {
  const { rows, picture } = placement;
  const failed = rows.filter(({ state }) => state?.reason?.code === "move-failed");
  const blocked = rows.filter((row) => isBlocked(row.state) && !failed.includes(row));
  const uneven = rows.filter(({ isUneven }) => isUneven);
  const moving = rows.filter(({ state }) => state?.code === "moving").length;
  const isAllBlocked = uneven.length === blocked.length && uneven.every((row) => blocked.includes(row));
  const bad = [
    (placement.isLeaderless || rows.some(({ state }) => state?.reason?.code === "no-leader")) &&
      "There is no placement leader.",
    failed.length === 1 && `A move of ${namesOf(failed)} has failed.`,
    failed.length > 1 && `Moves of ${namesOf(failed)} have failed.`,
    stateSentence(blocked, isAllBlocked ? "uneven and blocked" : "blocked"),
    picture.status?.problem !== undefined && `IBRL cannot update the ranks of the policy ${picture.policy}.`,
  ];
  const others = [
    !isAllBlocked && stateSentence(uneven, "uneven"),
    pauseSentence(placement),
    // The ranks that Nomad still shows would make the jobs look well placed.
    picture.status?.problem === undefined && summary(placement, { hasUneven: uneven.length > 0 }),
    moving > 0 && (moving === 1 ? "One allocation is moving." : `${moving} allocations are moving.`),
  ];
  return [...bad, ...others].flatMap((text) => (text ? { text, isBad: bad.includes(text) } : []));
}

function namesOf(rows: readonly PageRow[]): string {
  return rows.length > MAX_NAMES ? `${rows.length} jobs` : listText(rows.map(({ label }) => label));
}

function stateSentence(rows: readonly PageRow[], state: string): string | false {
  const article = rows.length > MAX_NAMES ? "" : rows.length === 1 ? "The job " : "The jobs ";
  return rows.length > 0 && `${article}${namesOf(rows)} ${rows.length === 1 ? "is" : "are"} ${state}.`;
}

function pauseSentence({ pause, pauses }: PagePlacement): string | false {
  if (pause === undefined) return pauses.length > 0 && "Some moves are paused.";
  return pause.isConfirmed ? "Moves are paused." : "A pause is not confirmed.";
}

/** Says how near the policy's jobs are, or else how even the others are. */
function summary(placement: PagePlacement, { hasUneven }: { hasUneven: boolean }): string | false {
  const { rows, picture } = placement;
  const ofPolicy = rows.filter(({ policy }) => policy === picture.policy);
  if (ofPolicy.length > 0) return nearnessSentence(picture, ofPolicy);
  const rebalanced = rows.filter(({ policy, state }) => policy === null && state?.code !== "not-selected");
  if (rebalanced.length === 0) return withoutJobs(placement);
  return !hasUneven && balanceSentence(rebalanced);
}

function balanceSentence(rows: readonly PageRow[]): string {
  const even = rows.filter(({ balance }) => balance === "even").length;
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

function nearnessSentence(picture: Picture, rows: readonly PageRow[]): string {
  const { policy, target = "the database" } = picture;
  const known = rows.flatMap(({ nearness }) => (nearness === null || nearness.count === null ? [] : nearness));
  if (known.length === 0) return `The nearness of the jobs with the policy ${policy} is unknown.`;
  const sumOf = (field: "count" | "total") => known.reduce((sum, one) => sum + (one[field] ?? 0), 0);
  const [count, total] = [sumOf("count"), sumOf("total")];
  if (total === 0) return `No allocation runs with the policy ${policy}.`;
  const share = `${count} of ${total} ${total === 1 ? "allocation" : "allocations"} ${count === 1 ? "runs" : "run"}`;
  if (known.some(({ to }) => to === "best")) return `${share} on the best nodes by policy ${policy}.`;
  const home = homeZones(picture).map(({ name }) => name);
  return `${share} beside ${target}${home.length > 0 ? ` in ${listText(home)}` : ""}.`;
}

/** Returns the database's zones. If all nodes share one zone, that says nothing about nearness. */
export function homeZones({ zones }: Picture) {
  return zones.length < 2 ? [] : zones.filter(({ name, targetHosts }) => name !== "" && targetHosts.length > 0);
}
