/** Chooses the Consul members that the doctor tests. Pure. */
import type { Member } from "../../agents/consul/api.js";
import { nearestName } from "../../base/text/nearest-name.js";
import { UsageError } from "../command/failure.js";

export interface Choice {
  members: Member[];
  /** The number of other members that could have been tested. */
  total: number;
  by: "all" | "sample" | "name";
}

/** Each of this many members gets its packet every second, within the limit for all of them. */
const MAX_MEMBERS = 50;
/** A sample keeps this many places for live clients, which show whether the fault is this node's own. */
const MIN_SAMPLED_MEMBERS = 10;

/** `others` has no entry for this node. Throws UsageError if it lacks one of the `names`. */
export function chooseMembers(
  others: readonly Member[],
  { names, isAll, random }: { names: readonly string[]; isAll: boolean; random: () => number },
): Choice {
  const present = others.filter(({ status }) => status === "alive" || status === "failed");
  const total = present.length;
  if (names.length > 0) {
    const members = [...new Set(names.map((name) => memberNamed(name, present)))];
    return { members, total, by: members.length === total ? "all" : "name" };
  }
  if (isAll || total <= MAX_MEMBERS) return { members: present, total, by: "all" };
  const shuffled = present
    .map((member) => ({ member, order: random() }))
    .sort((a, b) => a.order - b.order)
    .map(({ member }) => member);
  const servers = shuffled.filter(({ serverId }) => serverId !== undefined);
  const failed = shuffled.filter(({ status }) => status === "failed");
  const first = [...new Set([...servers, ...failed])].slice(0, MAX_MEMBERS - MIN_SAMPLED_MEMBERS);
  const alive = shuffled.filter(({ status }) => status === "alive");
  return { members: [...new Set([...first, ...alive, ...failed])].slice(0, MAX_MEMBERS), total, by: "sample" };
}

function memberNamed(name: string, members: readonly Member[]): Member {
  const found =
    members.find((member) => member.name === name) ??
    members.find((member) => member.name.toLowerCase() === name.toLowerCase());
  if (found !== undefined) return found;
  const meant = nearestName(
    name,
    members.map((member) => member.name),
  );
  const advice = meant === undefined ? "`consul members` lists them." : `Did you mean ${meant}?`;
  throw new UsageError(`${name} is not one of the other members that are alive or failed. ${advice}`);
}
