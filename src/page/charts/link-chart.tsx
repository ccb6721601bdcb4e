/** Reads the history of links, and charts one link with its faults. */
import { useEffect, useMemo } from "preact/hooks";
import { type FindingKind, KINDS } from "../../beacon/diagnosis/kinds.js";
import { isInterruption } from "../../beacon/diagnosis/summary/faults.js";
import type { MeasuredStep } from "../../sidecar/probe/links/recent-steps.js";
import { Outdated } from "../outdated.js";
import { fetchJson, Resource } from "../requests.js";
import {
  cluster,
  isViewer,
  issueBetween,
  linkBetween,
  nodeNameByIndex,
  silencedIssueBetween,
  timesOnLink,
} from "../state.js";
import { Chart, TimeAxis } from "./chart.js";
import { chosenRange, PeriodChoice } from "./range.js";
import type { FaultPeriod, TimeRange } from "./steps.js";

/** The newest step still changes. The histories of many links are large, so they are read less often. */
const POLL_INTERVAL_MS = { few: 10_000, many: 60_000 };
const FEW_LINKS = 5;

export interface HostPair {
  from: string;
  to: string;
}

/** Polls the last day of the given links while the component is mounted. A link's steps are undefined until read. */
export function useLinkHistories(pairs: readonly HostPair[]) {
  // Only the shown links are held in memory, because a page can stay open for months.
  const histories = useMemo(() => new Resource<Record<string, MeasuredStep[]>>(), []);
  const queryOf = ({ from, to }: HostPair): string => new URLSearchParams({ a: from, b: to }).toString();
  const queries = pairs.map(queryOf);
  const readOne = async (query: string) =>
    [query, (await fetchJson<{ steps: MeasuredStep[] }>(`/page/day?${query}`)).steps] as const;
  const read = async () => Object.fromEntries(await Promise.all(queries.map(readOne)));
  const intervalMs = POLL_INTERVAL_MS[pairs.length > FEW_LINKS ? "many" : "few"];
  useEffect(() => histories.poll(read, intervalMs), [queries.join()]);
  const byQuery = histories.data.value;
  return { stepsOf: (pair: HostPair) => byQuery?.[queryOf(pair)], status: histories.status.value };
}

/** Returns the link's present fault, and those of the last day. */
function faultPeriodsOf({ from, to }: HostPair): FaultPeriod[] {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  const issue = issueBetween(from, to);
  const { sinceMs, kind } = issue ?? silencedIssueBetween(from, to) ?? {};
  const isScanned = (one: FindingKind | undefined): boolean => one !== undefined && KINDS[one].test === "scan";
  const ended = (verdict?.ended ?? [])
    .filter((past) => !isInterruption(past))
    .flatMap((past) => {
      const { level, kind: pastKind } = past.finding;
      return timesOnLink(past, from, to).map((times) => ({ ...times, level, isScanned: isScanned(pastKind) }));
    });
  if (sinceMs === undefined) return ended;
  return [{ level: issue?.level ?? "silenced", sinceMs, untilMs: atMs, isScanned: isScanned(kind) }, ...ended];
}

export function LinkChart({
  range,
  steps,
  ...pair
}: HostPair & { range: TimeRange; steps: MeasuredStep[] | undefined }) {
  const name = `History of ${[pair.from, pair.to].sort().join(" ↔ ")}`;
  return <Chart {...{ name, range, steps }} highName="p95" faults={faultPeriodsOf(pair)} />;
}

/** The chart in a link's panel, with its own choice of the range. */
export function LinkHistory(pair: HostPair) {
  const { stepsOf, status } = useLinkHistories([pair]);
  const [steps, faults] = [stepsOf(pair), faultPeriodsOf(pair)];
  const present = faults.find(({ untilMs }) => untilMs === cluster.value?.atMs);
  const { range, title } = chosenRange(present, [...(steps ?? []), ...faults]);
  const keepers = keepersOf(pair);
  const isKeptHere = !isViewer.value && keepers.includes(cluster.value?.self ?? "");
  return (
    <div>
      <Outdated what="the chart" status={status} />
      <div class="head">
        <h3>{title}</h3>
        <PeriodChoice hasFault={present !== undefined} />
      </div>
      <TimeAxis range={range} />
      <LinkChart {...pair} {...{ range, steps }} />
      {!isKeptHere && (
        <p class="limits">
          The sidecar on {keepers.join(" or ")} has this link's whole history on its own page (port 8001 by default).
        </p>
      )}
    </div>
  );
}

/** A link's history is kept by the ends that send its probes. */
function keepersOf({ from, to }: HostPair): string[] {
  const link = linkBetween(from, to);
  return link?.probedBy === "a" || link?.probedBy === "b" ? [nodeNameByIndex(link[link.probedBy])] : [from, to];
}
