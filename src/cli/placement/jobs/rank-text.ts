/** Words a node's rank, for `cluster explain` and the web UI. */
import { RANK, type Rank } from "../../../features/steering/ranks/rank.js";

const RANK_WORDS: Readonly<Record<Rank, string>> = {
  [RANK.best]: "best",
  [RANK.runnerUp]: "second choice",
  [RANK.next]: "third choice",
  [RANK.rest]: "fourth choice",
  [RANK.noData]: "no data",
  [RANK.poor]: "poor",
  [RANK.refused]: "refused",
};

export function rankWords(rank: Rank, isBorrowed = false): string {
  return RANK_WORDS[rank] + (isBorrowed ? ", provisional" : "");
}

export function rankText(rank: Rank | null, isBorrowed = false): string {
  return rank === null ? "-" : `${rank} (${rankWords(rank, isBorrowed)})`;
}
