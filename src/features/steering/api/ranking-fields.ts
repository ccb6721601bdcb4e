/** Declares the JSON of ranking-routes.ts. The browser imports this file too. */
import type { Rank } from "../ranks/rank.js";

export interface ListedPolicy {
  name: string;
  /** The placement leader writes this policy's ranks into Nomad. */
  isRanked: boolean;
}

export interface PageRanking {
  problems: string[];
  /** The ranks are missing, because Nomad refused the token or could not be read. */
  nomadFailure?: "permission" | "unavailable";
  /** The rows of `policy rank`. `rank` is the value in the metadata of the node's Nomad client. */
  nodes: {
    place?: string | undefined;
    node: string;
    status: string;
    score?: string | undefined;
    why: string;
    rank: Rank | null;
    isBorrowed?: boolean | undefined;
  }[];
}
