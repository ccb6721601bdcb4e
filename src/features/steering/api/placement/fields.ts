/** Declares the JSON of /page/placement. The browser imports this file too. */
import type { PauseStatus } from "../../../../beacon/diagnosis/summary/pause-status.js";
import type { GroupRow } from "../../explain/row/row.js";
import type { LabelledState } from "../../explain/row/words.js";
import type { Rank } from "../../ranks/rank.js";
import type { RankStatus } from "../../ranks/rank-status.js";

export interface PagePlacement {
  /** The policies that the leader ranks or that a job names. Those with jobs come first. */
  policies: string[];
  /** The jobs that the server has looked for. */
  scope: "all" | "following" | "none";
  /** Sentences that name what could not be read. */
  gaps: string[];
  /** True if there has been a placement leader, but none holds the lock now. */
  isLeaderless: boolean;
  /** An operator's pause. */
  pause: PauseStatus | undefined;
  /** A sentence for each pause, also for one after a failed replacement. */
  pauses: readonly string[];
  /** The groups that IBRL may move, that name a policy, or that the selection skips. Those that need a person come first. */
  rows: PageRow[];
  moves: PageMove[];
  picture: Picture;
}

/** A row of `cluster explain`, whose reason has its remedy as its text (remedies.ts). */
export interface PageRow extends Omit<GroupRow, "places" | "state"> {
  /** The job's name, with its namespace and group where those are needed. */
  label: string;
  policy: string | null;
  /** True if a move would even the group out, and its owner has not turned moves off. */
  isUneven: boolean;
  /** Null if some allocations might run on a client without a sidecar. */
  places: GroupRow["places"] | null;
  state: LabelledState | null;
}

/** A move of an allocation, or an event: a failover of a policy's target, a pause or its end. */
export interface PageMove {
  atMs: number;
  label: string;
  from: string | undefined;
  to: string | undefined;
  reason: string;
  outcome: string;
  look: "bad" | "degraded" | "event" | undefined;
}

/** Has the groups of one policy, and those without any. */
export interface Picture {
  /** Undefined if there is no policy. */
  policy: string | undefined;
  /** The policy's database, such as `primary.postgres`, if the leader knows where that is. */
  target: string | undefined;
  zones: PageZone[];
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
  /** The label of its group's row. */
  label: string;
  state: "running" | "starting" | "leaving" | "arriving" | "failed" | "unknown";
  /** The same at both ends of a move: the ID of the stopped allocation, and the replacement's node once that is known. */
  move?: { id: string; to: string | undefined };
}
