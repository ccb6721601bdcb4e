/** Charts the cluster's faults, its zones and its worst links on a common time axis, or the links of the selected fault. */
import { signal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { isInterruption } from "../../beacon/diagnosis/summary/faults.js";
import { LINKS_PER_NODE, type ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { linkIssueText } from "../../beacon/diagnosis/wording.js";
import { incidentText } from "../../beacon/incidents/wording.js";
import { DAY_MS } from "../../base/text/time-text.js";
import type { ListedFault } from "../../cli/faults/fault-list.js";
import { CloseButton, ItemLink, view } from "../address/router.js";
import { isEndUnknown, SelectedFaultFacts } from "../tabs/faults.js";
import { faults as listedFaults, leadingFault, selectedFault, selection } from "../incidents.js";
import { clusterStatus, Outdated } from "../outdated.js";
import {
  badLinks,
  cluster,
  faultAffectsLink,
  recentlyEndedFaults,
  isStale,
  linkBetween,
  unresponsiveHosts,
  nodeNameByIndex,
  observerOf,
  silencedIssueBetween,
  shortName,
  issueBetween,
  verdictKey,
} from "../state.js";
import { compactLatencyText } from "../words.js";
import { FaultChart, TimeAxis } from "./chart.js";
import { type HostPair, LinkChart, useLinkHistories } from "./link-chart.js";
import { chosenRange, PeriodChoice } from "./range.js";
import { type FaultPeriod, overlaps, type TimeRange } from "./steps.js";
import { useZoneHistory, ZoneChart } from "./zones.js";

/** This many links are charted, until the user asks for more. The zones' chart takes the place of one. */
const MAX_CHARTS = { initial: 3, more: 50 };

function faultRange({ sinceMs, untilMs }: ListedFault, atMs: number): TimeRange {
  return { sinceMs: sinceMs ?? atMs, untilMs: untilMs ?? atMs };
}

/**
 * Returns the links that a fault affected. A host that has left has no current links, but this sidecar may still have
 * their history.
 */
function affectedLinks({ scope, nodes, sides }: ListedFault): HostPair[] {
  const { links = [], nodes: hosts = [] } = cluster.value ?? {};
  const [first = "", second = ""] = nodes;
  if (scope === "link") return [{ from: first, to: second }];
  const all = links.map(({ a, b }) => ({ from: nodeNameByIndex(a), to: nodeNameByIndex(b) }));
  if (scope !== "host")
    return all.filter(({ from, to }) => (sides ?? []).every((side) => side.nodes.some((n) => n === from || n === to)));
  const linked = all.flatMap(({ from, to }) => (from === first ? [to] : to === first ? [from] : []));
  // The observer has the longest history, but in a large cluster it may not probe the host.
  const observer = observerOf(first);
  const peers = new Set([
    ...(linked.length === 0 || linked.includes(observer) ? [observer] : []),
    ...linked,
    ...(hosts.length > LINKS_PER_NODE + 1 ? [] : hosts.map(({ name }) => name)),
  ]);
  return [...peers].filter((from) => from !== first).map((from) => ({ from, to: first }));
}

/**
 * Returns the faulty links, worst first. If there are none, it returns the silenced or recently faulty ones and then
 * the slowest. The order stays fixed until the verdict or the set of nodes changes.
 */
function useWorstLinks(): { pairs: HostPair[]; isBad: boolean } {
  const kept = useRef<{ key: string; pairs: HostPair[] }>({ key: "", pairs: [] });
  const { links = [], nodes = [], verdict } = cluster.value ?? {};
  const bad = badLinks.value.map(({ from, to }) => ({ from: from.name, to: to.name }));
  const key = [verdictKey.value, links.length, verdict?.silencedLinks.length, ...nodes.map(({ name }) => name)].join();
  if (kept.current.key !== key) {
    const others = (): HostPair[] =>
      links
        .map(({ a, b, rtt }) => {
          const [from, to] = [nodeNameByIndex(a), nodeNameByIndex(b)];
          return {
            from,
            to,
            us: rtt?.p50Us ?? 0,
            was: Number(hasQuietFault({ from, to })),
          };
        })
        .sort((x, y) => y.was - x.was || y.us - x.us)
        .slice(0, MAX_CHARTS.initial);
    kept.current = { key, pairs: bad.length > 0 ? bad : others() };
  }
  return { pairs: kept.current.pairs, isBad: bad.length > 0 };
}

/** Returns true if the link's fault is silenced or has just ended. */
function hasQuietFault({ from, to }: HostPair): boolean {
  const hasEnded = recentlyEndedFaults.value.some((past) => faultAffectsLink(past, from, to));
  return hasEnded || silencedIssueBetween(from, to) !== undefined;
}

const showsAllCharts = signal(false);

export function HistoryCharts() {
  // The panel of a node or link takes the place of the charts.
  return view.value.item === undefined || selection.value !== undefined ? <Charts /> : null;
}

function Charts() {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const worst = useWorstLinks();
  const [item, fault] = [selection.value, selectedFault.value];
  const around = fault ?? leadingFault.value;
  const focus = around && faultRange(around, atMs);
  const zones = useZoneHistory(fault !== undefined || view.value.period === undefined ? focus : undefined);
  const hasLinks = item === undefined || (fault !== undefined && faultRange(fault, atMs).untilMs > atMs - DAY_MS);
  const hasCharts = hasLinks || (fault !== undefined && zones.chart !== undefined);
  const rows = MAX_CHARTS.initial - Number(zones.chart !== undefined);
  const [pairs, isBad] = fault === undefined ? [worst.pairs, worst.isBad] : [affectedLinks(fault), false];
  const shown = pairs.slice(0, !hasLinks ? 0 : showsAllCharts.value && isBad ? MAX_CHARTS.more : rows);
  const { stepsOf, status } = useLinkHistories(shown);
  const faults = clusterFaultPeriods();
  const { range, title } = chosenRange(focus, [
    ...shown.flatMap((pair) => stepsOf(pair) ?? []),
    ...[...faults, ...zones.steps].filter(({ untilMs }) => untilMs > atMs - DAY_MS),
  ]);
  return (
    <section class="days" aria-labelledby="days">
      <div class="head">
        <h2 id="days" tabIndex={-1}>
          {item?.type === "incident" ? `Incident ${item.id}` : item && fault === undefined ? "Fault" : title}
        </h2>
        <PeriodChoice hasFault={leadingFault.value !== undefined} />
        {item && <CloseButton />}
      </div>
      {item && <Outdated what="the cluster" status={clusterStatus.value} />}
      {item && <SelectedFaultFacts />}
      {!isStale.value && <Outdated what="the charts" status={status} />}
      {hasCharts && (
        <>
          <TimeAxis range={range} />
          <ul class="charts">
            <li>
              <strong>Whole cluster</strong>
              <span class={isBad ? (verdict?.isBad === true ? "bad" : "degraded") : ""}>
                {item === undefined && clusterChartCaption(verdict)}
              </span>
              <FaultChart name="Faults of the whole cluster" {...{ range, faults }} />
            </li>
            <ZoneChart {...zones} range={range} />
            {shown.map(({ from, to }) => (
              <li key={`${from} ${to}`}>
                {/* The present values would be read as those of a fault that has ended. */}
                <LinkCaption {...{ from, to }} hasValues={typeof fault?.untilMs !== "number"} />
                <LinkChart {...{ from, to, range }} steps={stepsOf({ from, to })} />
              </li>
            ))}
          </ul>
        </>
      )}
      {!hasLinks && fault !== undefined && <p class="none">The charts of links reach back only 24 hours.</p>}
      {isBad && pairs.length > rows && (
        <button onClick={() => (showsAllCharts.value = !showsAllCharts.value)}>
          {showsAllCharts.value ? "fewer" : `${pairs.length - rows} more`}
        </button>
      )}
      {hasCharts && <p class="limits">Hatched: no data. Each sidecar's own page has the history of its links.</p>}
    </section>
  );
}

function LinkCaption({ from, to, hasValues }: HostPair & { hasValues: boolean }) {
  const bad = hasValues ? issueBetween(from, to) : undefined;
  const issue = hasValues ? (bad ?? silencedIssueBetween(from, to)) : undefined;
  const rtt = hasValues ? linkBetween(from, to)?.rtt : undefined;
  const value = issue !== undefined ? linkIssueText(issue) : rtt && compactLatencyText(rtt.p50Us);
  return (
    <>
      <ItemLink item={{ type: "link", from, to }}>
        {issue?.oneWayLossRatio === undefined
          ? [from, to].sort().map(shortName).join(" ↔ ")
          : `${shortName(issue.from.name)} → ${shortName(issue.to.name)}`}
      </ItemLink>
      <span class={bad?.level ?? ""} title={value}>
        {value && selection.value !== undefined && !isStale.value ? `Now: ${value}` : value}
      </span>
    </>
  );
}

function clusterChartCaption(verdict: ClusterHealth | undefined): string {
  if (verdict === undefined || isStale.value) return "old values";
  const { hosts, allLinks, bad, degraded, state, waiting } = verdict;
  if (unresponsiveHosts.value.size > 0)
    return `${unresponsiveHosts.value.size} of ${hosts.toLocaleString("en")} nodes missing`;
  if (bad.length > 0) return `${bad.length} of ${allLinks.toLocaleString("en")} links bad`;
  if (degraded.length > 0) return `${degraded.length} of ${allLinks.toLocaleString("en")} links degraded`;
  const silenced = verdict.silenced.length;
  if (silenced > 0) return `${silenced} ${silenced === 1 ? "fault" : "faults"} silenced`;
  return state === "consul-silent" ? "old values" : waiting > 0 ? "measuring" : "all good";
}

/** Returns the faults of the list. An incident dates only its last occurrence, so the nodes' history adds the others. */
function clusterFaultPeriods(): FaultPeriod[] {
  const { atMs = 0, verdict } = cluster.value ?? {};
  const listed = listedFaults.value.flatMap((fault): FaultPeriod | [] => {
    const { level, silence, text, lastSinceMs } = fault;
    if (level === "info" || isEndUnknown(fault)) return [];
    const { sinceMs, untilMs } = faultRange(fault, atMs);
    return { sinceMs: lastSinceMs ?? sinceMs, untilMs, text, level: silence === null ? level : "silenced" };
  });
  const earlier = (verdict?.ended ?? [])
    .filter((past) => !isInterruption(past) && !listed.some((one) => overlaps(one, past)))
    .map((past) => ({ ...past, level: past.finding.level, text: incidentText(past) }));
  // A fault that has spread from a link is listed with its later start.
  const firstLinks = badLinks.value.flatMap(({ level, sinceMs = atMs }) =>
    listed.some((one) => one.sinceMs <= sinceMs && one.untilMs === atMs) ? [] : { level, sinceMs, untilMs: atMs },
  );
  return [...listed, ...earlier, ...firstLinks];
}
