/** Divides the clients of one node pool into bands of score, and ranks the bands. It is pure. */
import { RANK, type Rank } from "./rank.js";
import type { Standing } from "./standings.js";

/** For a job with affinities, Nomad scores a random sample of this many nodes. */
export const NOMAD_SAMPLE_SIZE = 100;
/** Nomad's sample nearly always contains a few nodes of a set that has this share of all nodes. */
const RELIABLY_SAMPLED_SHARE = 0.05;
/** A client stays in its band until it is this many widths below the band's top, which is the hysteresis. */
const LEAVE_BAND_WIDTHS = 2;
/** The noise of a latency grows with it, so a band is as wide as this share of its distance from the best band. */
const WIDTH_PER_DISTANCE = 0.1;
const MAX_WIDTH_TOLERANCES = 4;
/** A band gets rank 2 within this share of the way from the best score to the worst, and keeps it a little further. */
const NEAR_BEST_SHARE = { enter: 0.5, leave: 0.6 };

export interface Contender extends Standing {
  id: string;
  isSchedulable: boolean;
  /** The client has this rank so far. */
  rank: Rank | undefined;
}

/** Returns each client's rank by its ID. */
export function rankByBands(clients: readonly Contender[], tolerancePpm: number): Map<string, Rank> {
  const ranks = new Map<string, Rank>(clients.map(({ id, state }) => [id, RANK[state === "good" ? "rest" : state]]));
  // If no good node can take work, the scores of the poor ones decide.
  const hasGood = clients.some(({ state, isSchedulable }) => state === "good" && isSchedulable);
  const remaining = clients
    .filter(({ state }) => state === "good" || (state === "poor" && !hasGood))
    .sort((a, b) => b.scorePpm - a.scorePpm);
  const wanted = nodesNeededForSample(countSchedulable(clients));
  const bestPpm = remaining.find(({ isSchedulable }) => isSchedulable)?.scorePpm ?? 0;
  const rangePpm = bestPpm - (remaining.at(-1)?.scorePpm ?? 0);
  const isNearBest = ({ scorePpm, rank }: Contender) =>
    bestPpm - scorePpm < rangePpm * NEAR_BEST_SHARE[rank === RANK.runnerUp ? "leave" : "enter"];
  let better = 0;
  while (remaining.length > 0) {
    const band = remaining.splice(0, firstBandLength(remaining, bestPpm, tolerancePpm));
    const size = countSchedulable(band);
    const rank = rankOfBand(better, size, wanted, remaining.length > 0 && band.some(isNearBest));
    for (const { id } of band) ranks.set(id, rank);
    if (rank === RANK.next) break;
    better += size;
  }
  return ranks;
}

/** Returns how many of `total` nodes must be preferred for Nomad to find them. It is 0 if Nomad scores all nodes. */
export function nodesNeededForSample(total: number): number {
  return total > NOMAD_SAMPLE_SIZE ? Math.ceil(total * RELIABLY_SAMPLED_SHARE) : 0;
}

/** `better` counts the nodes in the bands above. */
function rankOfBand(better: number, size: number, wanted: number, isNearBest: boolean): Rank {
  if (better === 0) return RANK.best;
  return isNearBest || better === 1 || better + size <= wanted ? RANK.runnerUp : RANK.next;
}

/** Returns the size of the best band in `sorted`. Its top is a schedulable client, so that the band can take work. */
function firstBandLength(sorted: readonly Contender[], bestPpm: number, tolerancePpm: number): number {
  const top = sorted.find(({ isSchedulable }) => isSchedulable);
  if (top === undefined) return sorted.length;
  const noisePpm = Math.min(WIDTH_PER_DISTANCE * (bestPpm - top.scorePpm), MAX_WIDTH_TOLERANCES * tolerancePpm);
  const widthPpm = Math.max(tolerancePpm, noisePpm);
  // A band that has just become the best is formed anew, because its nodes tied under other conditions.
  const worstKeptRank = top.scorePpm === bestPpm ? RANK.best : RANK.next;
  const isMember = ({ scorePpm, rank }: Contender) => {
    const wasMember = rank !== undefined && rank <= worstKeptRank && rank === (top.rank ?? rank);
    return top.scorePpm - scorePpm < widthPpm * (wasMember ? LEAVE_BAND_WIDTHS : 1);
  };
  // Hysteresis must not invert the order, so each client that scores at least as high as a member joins the band.
  const lowestPpm = (sorted.findLast(isMember) ?? top).scorePpm;
  return sorted.filter(({ scorePpm }) => scorePpm >= lowestPpm).length;
}

function countSchedulable(clients: readonly Contender[]): number {
  return clients.filter(({ isSchedulable }) => isSchedulable).length;
}
