/** Places the faults of one past moment, by the same rules as present faults (places.ts). Pure. */
import { groupBy } from "../../group-by.js";
import type { Network, ReportedLink } from "../evidence/network.js";
import type { FaultLevel } from "../kinds.js";
import { mergeClaims } from "../link-issue.js";
import { type Place, placeFaults } from "../places.js";
import type { SignedFault } from "./signed-faults.js";

export interface PastPlace {
  place: Place;
  level: FaultLevel;
  /** These signed faults show the place. */
  faults: readonly SignedFault[];
  /** The place explains the faults of these links. */
  links: ReadonlySet<ReportedLink>;
}

/** Returns the nodes, boundaries or the cluster that explain the faults that were all active at `atMs`. */
export function placeMoment(active: readonly SignedFault[], network: Network, atMs: number): PastPlace[] {
  const claims = new Map(groupBy(active, ({ link }) => link).map((ofLink) => [ofLink[0].link, ofLink]));
  const faults = new Map([...claims].map(([link, ofLink]) => [link, mergeClaims(ofLink)]));
  const placesWithout = (excused: readonly string[]): PastPlace[] =>
    placeFaults({ ...network, faults, atMs }, excused)
      .filter(({ place }) => place.scope !== "link")
      .map(({ place, level, issues, explained }) => ({
        place,
        level,
        faults: (issues as SignedFault[]).flatMap(
          ({ link, kind }) => claims.get(link)?.filter((one) => one.kind === kind) ?? [],
        ),
        links: new Set(explained.keys()),
      }));

  const outages = outagesOfDownNodes(active);
  // A whole rack or zone that was down counts as one fault.
  const together = outages.length > 1 ? placesWithout([]) : [];
  if (together.some(({ place }) => place.sides?.[0].label !== undefined)) return together;
  const down = outages.map((towardsNode): PastPlace => ({
    place: { scope: "host", nodes: [towardsNode[0].to.name] },
    level: "bad",
    faults: towardsNode,
    links: new Set(towardsNode.map(({ link }) => link)),
  }));
  return [...down, ...placesWithout(down.flatMap(({ place }) => place.nodes))];
}

/**
 * Returns the outages towards each node that was down. Consul says that of the present, but keeps no history. A node was
 * down if at least two peers got no reply from it, and it signed no outage towards a running node. A node that is only
 * cut off keeps running, and so signs the outage too.
 */
function outagesOfDownNodes(faults: readonly SignedFault[]): [SignedFault, ...SignedFault[]][] {
  const outages = faults.filter(({ kind, level }) => kind === "no-answer" && level === "bad");
  const signers = new Set(outages.map(({ from }) => from.name));
  const running = new Set(outages.filter(({ to }) => signers.has(to.name)).map(({ from }) => from.name));
  return groupBy(outages, ({ to }) => to.name).filter(
    (towardsNode) =>
      !running.has(towardsNode[0].to.name) && new Set(towardsNode.map(({ from }) => from.name)).size >= 2,
  );
}
