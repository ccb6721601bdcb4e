/** Lists the clusters on which the blocks of `policy render` are measured. */

export interface Layout {
  name: string;
  /** Each entry is the number of nodes with the same score, the best first. */
  bands: readonly number[];
  /** A copy hits if it lands in one of this many best bands. The default is 1. */
  wantedBands?: number;
  /** The job has one group with each of these counts. */
  counts: readonly number[];
  /** The job's own constraint excludes the best band, which also stands for a band that is full. */
  excludesBest?: true;
  /** The job has its own `spread` over the bands. A copy then hits unless its band has more than an even share. */
  spread?: "even" | "targets";
}

const ONE_TO_SIX = [1, 2, 3, 4, 5, 6];

export const LAYOUTS: readonly Layout[] = [
  { name: "two zones of 3", bands: [3, 3], counts: ONE_TO_SIX },
  { name: "2 best of 5, or the next", bands: [2, 1, 1, 1], wantedBands: 2, counts: ONE_TO_SIX },
  { name: "2 best, 8 tied", bands: [2, 8], counts: ONE_TO_SIX },
  { name: "2 best, 48 tied", bands: [2, 48], counts: [1, 3, 6] },
  { name: "lone best of 5", bands: [1, 1, 1, 1, 1], counts: [1] },
  { name: "lone best, 9 tied", bands: [1, 9], counts: [1] },
  { name: "lone best of 5, or the next", bands: [1, 1, 1, 1, 1], wantedBands: 2, counts: [2, 3, 6] },
  { name: "2 best excluded, next 2 of 5", bands: [2, 2, 3], wantedBands: 2, excludesBest: true, counts: [1, 2, 3] },
  { name: "own spread", bands: [3, 3], spread: "even", counts: [2, 3, 4, 6] },
  { name: "own spread, 50 % targets", bands: [3, 3], spread: "targets", counts: [4] },
  { name: "15 best of 300", bands: [15, 285], counts: [1, 3, 6] },
  { name: "2 best of 300", bands: [2, 298], counts: [1, 3, 6] },
];

export function nodeCount({ bands }: Layout): number {
  return bands.reduce((sum, size) => sum + size);
}
