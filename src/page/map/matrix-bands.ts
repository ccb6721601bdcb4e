/**
 * Fits the matrix of all nodes on a screen. Up to 24 nodes get a row each, and larger clusters are shown in groups. A
 * suspect node gets its own row within its group's space. One bad node therefore appears as one thin cross in a cluster
 * of any size, and no other row moves.
 */
import { compareNames } from "../../base/text/natural-order.js";
import { groupByKey } from "../../base/group-by.js";

export interface MatrixNode {
  name: string;
  zone?: string;
  datacenter: string;
}

/** A band is one row of the matrix together with the column for the same nodes. */
export interface MatrixBand {
  /** The key is stable as long as the band contains the same nodes. */
  key: string;
  /** The label omits the prefix that all node names share. */
  label: string;
  /** A shorter label that omits the zone or datacenter, for narrow screens. */
  short?: string;
  /** The members are indexes into the list of all nodes. */
  members: readonly number[];
  isGroup: boolean;
  /** A suspect band has its row and column highlighted, which forms a cross. */
  isSuspect: boolean;
  /** The band's height is this fraction of a full row. */
  share: number;
}

/** Names the nodes that should get a row of their own instead of staying in their group. */
export interface HighlightedNodes {
  /** Names the faulty nodes, worst first. */
  suspects: readonly string[];
  /** Names the two nodes of each bad link whose fault cannot be attributed to one faulty node, worst first. */
  ends: readonly string[];
}

const MAX_UNGROUPED_NODES = 24;
const [MIN_GROUPS, MAX_GROUPS] = [8, 12];
/** At most 2 nodes per group, and 6 in total, are taken out of their group and given their own matrix row. */
const [MAX_OWN_ROWS_PER_GROUP, MAX_OWN_ROWS] = [2, 6];
const SUBGROUP_SIZES = [5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000];
const SUSPECT_ROW_HEIGHT = 0.6;

interface Group {
  /** Names the group's zone or datacenter. It is empty if the nodes are grouped by name only. */
  place: string;
  members: readonly number[];
}

/** Returns the rows of the matrix. `shown` holds the indexes into `hosts` of the nodes to display. */
export function buildMatrixBands(
  hosts: readonly MatrixNode[],
  shown: readonly number[],
  { suspects, ends }: HighlightedNodes,
  shared = sharedNamePrefix(hosts),
): MatrixBand[] {
  const nameOf = (place: number): string => hosts[place]?.name ?? "";
  const labelOf = (place: number): string => nameOf(place).slice(shared.length);
  const inOrder = [...shown].sort((a, b) => compareNames(nameOf(a), nameOf(b)));
  const single = (place: number, share: number): MatrixBand => ({
    key: nameOf(place),
    label: labelOf(place),
    members: [place],
    isGroup: false,
    isSuspect: suspects.includes(nameOf(place)),
    share,
  });
  if (shown.length <= MAX_UNGROUPED_NODES) return inOrder.map((place) => single(place, 1));

  const groups = groupNodes(hosts, inOrder);
  const hasManySuspects = ({ members }: Group): boolean =>
    members.filter((place) => suspects.includes(nameOf(place))).length > MAX_OWN_ROWS_PER_GROUP;
  const out = nodesWithOwnRow(
    groups.filter((group) => !hasManySuspects(group)).map(({ members }) => members.map(nameOf)),
    [...suspects, ...ends],
  );
  return groups.flatMap((group): MatrixBand[] => {
    const alone = group.members.filter((place) => out.has(nameOf(place)));
    const rest = group.members.filter((place) => !out.has(nameOf(place)));
    const share = alone.length > 1 ? 1 / (alone.length + 1) : SUSPECT_ROW_HEIGHT;
    const singles = alone.map((place) => single(place, rest.length === 0 ? 1 / alone.length : share));
    if (rest.length === 0) return singles;
    const isCut = group.place === "" || groups.filter(({ place }) => place === group.place).length > 1;
    const range = rangeText(labelOf(group.members[0] ?? 0), labelOf(group.members.at(-1) ?? 0));
    return [
      {
        key: `${group.place} ${nameOf(group.members[0] ?? 0)}`,
        label: isCut ? `${group.place} ${range}`.trimStart() : `${group.place} ${group.members.length}`,
        ...(isCut ? { short: range } : {}),
        members: rest,
        isGroup: true,
        isSuspect: hasManySuspects(group),
        share: 1 - alone.length * share,
      },
      ...singles,
    ];
  });
}

function nodesWithOwnRow(groups: readonly (readonly string[])[], names: readonly string[]): ReadonlySet<string> {
  const out = new Set<string>();
  for (const name of names) {
    const group = groups.find((members) => members.includes(name));
    if (group === undefined || out.size >= MAX_OWN_ROWS) continue;
    if (group.filter((member) => out.has(member)).length < MAX_OWN_ROWS_PER_GROUP) out.add(name);
  }
  return out;
}

/**
 * Groups the nodes by zone, or else by datacenter, and splits the groups further if there are only a few. If neither
 * gives a usable number of groups, the sorted list of all nodes is split into groups of a fixed size.
 */
function groupNodes(hosts: readonly MatrixNode[], inOrder: readonly number[]): Group[] {
  for (const placeOf of [(host?: MatrixNode) => host?.zone, (host?: MatrixNode) => host?.datacenter]) {
    const places = groupByKey(inOrder, (host) => placeOf(hosts[host]) ?? "no zone");
    if (places.size < 2 || places.size > MAX_GROUPS) continue;
    const groups = [...places]
      .map(([place, members]) => ({ place, members }))
      .sort((a, b) => compareNames(a.place, b.place));
    return places.size < MIN_GROUPS ? splitIntoSubgroups(groups) : groups;
  }
  return splitIntoSubgroups([{ place: "", members: inOrder }]);
}

/** Splits the groups into subgroups. It uses the smallest subgroup size that yields at most MAX_GROUPS subgroups. */
function splitIntoSubgroups(groups: readonly Group[]): Group[] {
  const pieces = (step: number): Group[] =>
    groups.flatMap(({ place, members }) =>
      Array.from({ length: Math.ceil(members.length / step) }, (_, i) => ({
        place,
        members: members.slice(i * step, (i + 1) * step),
      })),
    );
  const step = SUBGROUP_SIZES.find((each) => pieces(each).length <= MAX_GROUPS);
  return step === undefined ? [...groups] : pieces(step);
}

/**
 * Returns the prefix that all names share. It ends at a separator that a letter follows, so that labels stay readable:
 * `prod-web-1` and `prod-web-2` share `prod-`, while `node-1` and `node-2` share nothing.
 */
export function sharedNamePrefix(hosts: readonly Pick<MatrixNode, "name">[]): string {
  const [first = "", ...others] = hosts.map(({ name }) => name);
  if (others.length === 0) return "";
  let length = first.length;
  for (const name of others) while (!name.startsWith(first.slice(0, length))) length -= 1;
  const ends = [...first.slice(0, length).matchAll(/[-._]/g)].map(({ index }) => index + 1);
  const end = ends.findLast((at) => [first, ...others].every((name) => /^[a-z]/i.test(name.slice(at))));
  return first.slice(0, end ?? 0);
}

/** Returns a label such as `web-001 – 010`. */
function rangeText(first: string, last: string): string {
  if (first === last) return first;
  const word = /^.*?(?=\d+$)/.exec(first)?.[0] ?? "";
  return `${first} – ${word !== "" && last.startsWith(word) ? last.slice(word.length) : last}`;
}
