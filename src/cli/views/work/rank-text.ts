/** Words a node's rank, for `cluster explain` and the web UI. */
import { RANK, type Rank } from "../../../features/steering/ranks/rank.js";

export const RANK_WORDS: Readonly<Record<Rank, string>> = {
  [RANK.best]: "best",
  [RANK.runnerUp]: "runner-up",
  [RANK.next]: "next best",
  [RANK.rest]: "worse",
  [RANK.noData]: "no data",
  [RANK.poor]: "poor",
  [RANK.refused]: "refused",
};

export function rankText(rank: Rank | null): string {
  return rank === null ? "-" : `${rank} (${RANK_WORDS[rank]})`;
}
