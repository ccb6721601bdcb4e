/** Words the sentence that leads the tab "Placement". */
import { listText } from "../../../base/text/figure-text.js";
import type {
  PageAllocation,
  PagePlacement,
  PolicyPicture,
  RankedNode,
} from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";

export function leadingSentence(picture: PolicyPicture, scope: PagePlacement["scope"]): string {
  // The ranks that Nomad still shows would make the jobs look well placed.
  if (picture.status?.problem !== undefined) return `IBRL cannot update the ranks of the policy ${picture.policy}.`;
  if (picture.groups === 0) return withoutJobs(picture, scope);
  const nodes = picture.zones.flatMap((zone) => zone.nodes);
  const moving = countOn(nodes, "leaving");
  const moves = moving === 1 ? "One is moving." : `${moving} are moving.`;
  return moving === 0 ? placeSentence(picture, nodes) : `${placeSentence(picture, nodes)} ${moves}`;
}

function withoutJobs(picture: PolicyPicture, scope: PagePlacement["scope"]): string {
  const home = homeZones(picture).map(({ name }) => name);
  const jobs = {
    all: `No job uses the policy ${picture.policy}.`,
    following: `No job follows the policy ${picture.policy}.`,
    none: "The jobs cannot be read.",
  }[scope];
  return home.length > 0 ? `${picture.target} is in ${listText(home)}. ${jobs}` : jobs;
}

function placeSentence(picture: PolicyPicture, nodes: readonly RankedNode[]): string {
  const { policy, target, total } = picture;
  if (total === 0) return `No allocation runs with the policy ${policy}.`;
  const home = homeZones(picture);
  const share = (on: readonly RankedNode[]) => {
    const count = countOn(on, "running");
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
export function homeZones({ zones }: PolicyPicture) {
  return zones.length < 2 ? [] : zones.filter(({ name, targetHosts }) => name !== "" && targetHosts.length > 0);
}

function countOn(nodes: readonly RankedNode[], wanted: PageAllocation["state"]): number {
  return nodes.flatMap(({ allocations }) => allocations).filter(({ state }) => state === wanted).length;
}
