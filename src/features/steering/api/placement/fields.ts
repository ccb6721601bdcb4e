/** Declares the JSON of /page/placement. The browser imports this file too. */
import type { Rank } from "../../ranks/rank.js";
import type { RankStatus } from "../../ranks/rank-status.js";

export interface PagePlacement {
  /** The policies that the leader ranks or that a job names. Those with jobs come first. */
  policies: string[];
  /** The jobs that the server has looked for. */
  scope: "all" | "following" | "none";
  /** Sentences that name what could not be read. */
  gaps: string[];
  /** Where each rebalanced group runs, and what the leader will do. It does not depend on the chosen policy. */
  rebalanced: { labels: string[]; reason: string }[];
  picture?: PolicyPicture;
}

export interface PolicyPicture {
  policy: string;
  /** The policy's database, such as `primary.postgres`, if the leader knows where that is. */
  target: string | undefined;
  zones: PageZone[];
  /** The number of task groups that name the policy. */
  groups: number;
  /** The number of allocations that those groups should have. */
  total: number;
  /** Why allocations stay, with the groups to which each reason applies. */
  stays: { labels: string[]; reason: string }[];
  /** The warnings and notes of `cluster explain`, with the groups to which each applies. */
  advice: { labels: string[]; reason: string }[];
  pauses: readonly string[];
  /** Undefined if no leader ranks by the policy. */
  status: RankStatus | undefined;
}

export interface PageZone {
  /** Empty for the nodes without a zone. */
  name: string;
  /** The hosts of the database's instances in this zone. */
  targetHosts: string[];
  /** The median round trip from the zone's nodes to the database. */
  rttUs: number | undefined;
  nodes: RankedNode[];
}

export interface RankedNode {
  name: string;
  rank: Rank | undefined;
  isBorrowed?: boolean | undefined;
  /** The value that decides in a policy without a database, such as `price $0.01/GB`. */
  value: string | undefined;
  /** Why the node is unfit for work. */
  fault: string | undefined;
  allocations: PageAllocation[];
}

export interface PageAllocation {
  id: string;
  /** The job's name, with its namespace and group where those are needed. */
  label: string;
  state: "running" | "starting" | "leaving" | "arriving" | "failed" | "unknown";
  /** The same at both ends of a move: the ID of the stopped allocation, and the replacement's node once that is known. */
  move?: { id: string; to: string | undefined };
}
