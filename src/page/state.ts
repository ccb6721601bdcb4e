/** Holds the cluster as the sidecar streams it, and what the parts of the page derive from it. */
import { batch, computed, signal } from "@preact/signals";
import { omitUndefined } from "../base/omit-undefined.js";
import type { LinkIssue } from "../beacon/diagnosis/link-issue.js";
import { type EndedFault, isBadFault } from "../beacon/diagnosis/summary/faults.js";
import type { PauseStatus } from "../beacon/diagnosis/summary/pause-status.js";
import type { Incident } from "../beacon/incidents/incident.js";
import { withIncidentTimes } from "../cli/faults/fault-list.js";
import { isWithinScope, toleranceMsOf } from "../cli/faults/fault-starts.js";
import { overlaps, type TimeRange } from "./charts/steps.js";
import { sharedNamePrefix } from "./map/matrix-bands.js";
import type { PageLink, PageNode, PageState } from "../sidecar/view/live-state.js";

const streamedState = signal<PageState | undefined>(undefined);
/** The stored incidents, which incidents.ts reads. */
export const incidents = signal<readonly Incident[]>([]);
/** The pause as the tab "Placement" reads it from Consul while it is open. The nodes sign its end about ten seconds later. */
export const storedPause = signal<{ pause: PauseStatus | undefined } | undefined>(undefined);
/** Its faults have the times of their incidents, so that the status line, the map and the charts agree with the list. */
export const cluster = computed((): PageState | undefined => {
  const state = streamedState.value;
  if (state === undefined) return undefined;
  const { pause, ...verdict } = withIncidentTimes(state.verdict, incidents.value);
  const hasEnded = storedPause.value !== undefined && storedPause.value.pause === undefined;
  return { ...state, verdict: pause === undefined || hasEnded ? verdict : { ...verdict, pause } };
});
/** Two times by the browser's clock: when the last state arrived, and the latest one-second tick. */
const stateReceivedAtMs = signal(Date.now());
const tickMs = signal(Date.now());
/** The time since the last state arrived. */
export const stateAgeMs = computed(() => Math.max(0, tickMs.value - stateReceivedAtMs.value));
/** The current time follows the sidecar's clock, because the browser's may be wrong. */
export const nowMs = computed(() => (cluster.value?.atMs ?? tickMs.value) + stateAgeMs.value);

/** `hypercore ui` serves the page from a workstation, which is not a node. */
export const isViewer = computed(() => cluster.value?.isViewer === true);

/** True while the sidecar has not read the cluster yet. `cluster` then keeps the state of the previous process. */
export const isStarting = signal(false);

const STALE_AFTER_MS = 10_000;
const STALE_EXTRA_MS_PER_HOST = 30;
/** A state is stale after several missed updates. Larger clusters send theirs less often. */
const staleAfterMs = computed(() => STALE_AFTER_MS + STALE_EXTRA_MS_PER_HOST * (cluster.value?.nodes.length ?? 0));
export const isStale = computed(() => isStarting.value || stateAgeMs.value > staleAfterMs.value);

/** The matrix still marks a fault for this long after it has ended. */
export const RECENT_FAULT_MS = 300_000;
export const recentlyEndedFaults = computed((): readonly EndedFault[] => {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  return (
    verdict?.ended.filter((one) => isBadFault(one) && one.untilMs > atMs - RECENT_FAULT_MS && !one.isCutShort) ?? []
  );
});

const linksByPair = computed(() => {
  const { links: all = [] } = cluster.value ?? {};
  return new Map(all.map((link) => [pairKey(nodeNameByIndex(link.a), nodeNameByIndex(link.b)), link]));
});

/** The order of the two names does not matter. */
export function linkBetween(a: string, b: string): PageLink | undefined {
  return linksByPair.value.get(pairKey(a, b));
}

/** Returns the node whose link stands for all links to this host. That is the serving node, or else one of its peers. */
export function observerOf(host: string): string {
  const { self = "", nodes = [] } = cluster.value ?? {};
  if (!isViewer.value) return self;
  const others = nodes.filter(({ name, isCurrent }) => name !== host && isCurrent).map(({ name }) => name);
  return others.find((name) => linkBetween(name, host) !== undefined) ?? others[0] ?? host;
}

const NO_REPLY_ISSUE = { kind: "no-answer", level: "bad", what: "no-answer", lossRatio: 1, signers: [] } as const;

/** An issue for each unresponsive host, keyed by name. A host whose Consul agent alone is down has none. */
export const unresponsiveHosts = computed(() => {
  const { verdict } = cluster.value ?? {};
  return new Map(
    verdict?.missed.flatMap(({ node, what, sinceMs, cause }): [string, LinkIssue][] => {
      if (cause?.worst !== undefined) return [[node, cause.worst]];
      const [from, to] = [observerOf(node), node].map((name) => ({ name, publicKey: "" })) as [
        LinkIssue["from"],
        LinkIssue["to"],
      ];
      const since = omitUndefined({
        sinceMs: verdict.faults.find((one) => one.node === node)?.finding.sinceMs ?? sinceMs,
      });
      return what === "agent-down" ? [] : [[node, { ...NO_REPLY_ISSUE, from, to, ...since }]];
    }),
  );
});

/** Lists all link issues, worst first. Peers soon stop probing an unresponsive host, so it appears as one link. */
export const badLinks = computed((): LinkIssue[] => {
  const { bad = [], degraded = [] } = cluster.value?.verdict ?? {};
  return [...unresponsiveHosts.value.values(), ...bad, ...degraded];
});
const issuesByPair = computed(() => new Map(badLinks.value.map((bad) => [pairKey(bad.from.name, bad.to.name), bad])));

/**
 * Returns the issue of the link, or of one of its two hosts if only that host is unresponsive. The order of the two
 * names does not matter.
 */
export function issueBetween(a: string, b: string): LinkIssue | undefined {
  if (isSilentHost(a) && isSilentHost(b)) return undefined;
  return unresponsiveHosts.value.get(a) ?? unresponsiveHosts.value.get(b) ?? issuesByPair.value.get(pairKey(a, b));
}

const silencedByPair = computed(
  () => new Map(cluster.value?.verdict.silencedLinks.map((issue) => [pairKey(issue.from.name, issue.to.name), issue])),
);

/** Returns the link's issue if a silence covers it. The order of the two names does not matter. */
export function silencedIssueBetween(a: string, b: string): LinkIssue | undefined {
  return silencedByPair.value.get(pairKey(a, b));
}

export function isSilentHost(name: string): boolean {
  return unresponsiveHosts.value.get(name)?.kind === "no-answer";
}

export function pairKey(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`;
}

/** All host names start with this prefix. The matrix and the charts omit it to save space. */
export const commonNamePrefix = computed(() => sharedNamePrefix(cluster.value?.nodes ?? []));
export const shortName = (name: string): string => name.slice(commonNamePrefix.value.length);

/**
 * Returns when the link had this fault. It must have been signed for the link, because a node's link can have stayed
 * good, or not have existed yet. Times near those of the whole fault become these.
 */
export function timesOnLink(fault: EndedFault, from: string, to: string): TimeRange[] {
  const { finding, sinceMs, untilMs } = fault;
  if (!isWithinScope(finding, from, to)) return [];
  const signed = linkBetween(from, to)?.faults?.filter((times) => overlaps(times, fault)) ?? [];
  const isWorst = pairKey(finding.worst.from.name, finding.worst.to.name) === pairKey(from, to);
  if (finding.scope === "link" || signed.length === 0) return isWorst ? [{ sinceMs, untilMs }] : [];
  // The fault can have spread from this link. One of another kind was here for its own reason.
  const firstMs = Math.min(
    ...signed.map((one) => (one.kind === finding.kind ? one.sinceMs : Math.max(one.sinceMs, sinceMs))),
  );
  const lastMs = Math.max(...signed.map((times) => times.untilMs));
  const snap = (ms: number, toMs: number): number => (Math.abs(ms - toMs) <= toleranceMsOf(finding) ? toMs : ms);
  return [{ sinceMs: snap(firstMs, sinceMs), untilMs: Math.min(untilMs, snap(lastMs, untilMs)) }];
}

export function faultAffectsLink(fault: EndedFault, from: string, to: string): boolean {
  return timesOnLink(fault, from, to).length > 0;
}

export function nodeByIndex(index: number): PageNode | undefined {
  return cluster.value?.nodes[index];
}

export function nodeNameByIndex(index: number): string {
  return nodeByIndex(index)?.name ?? "";
}

/** The key changes with the verdict but not with each new measurement. Lists are sorted again when it changes. */
export const verdictKey = computed(() => {
  const { state, level, missed = [], suspects = [] } = cluster.value?.verdict ?? {};
  const names = [...missed, ...suspects].map(({ node }) => node);
  return [
    state,
    level,
    ...names.sort(),
    ...badLinks.value.map(({ from, to }) => pairKey(from.name, to.name)).sort(),
  ].join("\n");
});

/** The first state can take this much longer than the others, because the sidecar must read the whole cluster. */
const FIRST_STATE_MS = 10_000;

/**
 * Subscribes to the sidecar's stream of states. The browser reconnects a stream that has ended, but not one that hangs
 * or that a proxy has refused, so a silent stream is opened again.
 */
export function subscribeToState(): void {
  let source: EventSource | undefined;
  let heardAtMs = -Infinity;
  const onMessage = ({ data }: MessageEvent): void => {
    const state = JSON.parse(String(data)) as PageState;
    batch(() => {
      heardAtMs = tickMs.value = Date.now();
      isStarting.value = state.verdict.isStarting === true && !state.isViewer;
      // The empty state of `hypercore ui` is shown only if an outage explains it.
      if (isStarting.value || (state.verdict.isStarting && state.silent.length === 0)) return;
      streamedState.value = state;
      stateReceivedAtMs.value = heardAtMs;
    });
  };
  const tick = (): void => {
    tickMs.value = Date.now();
    if (tickMs.value - heardAtMs < staleAfterMs.value + FIRST_STATE_MS) return;
    heardAtMs = tickMs.value;
    isStarting.value = false;
    source?.close();
    source = new EventSource("/page/live");
    source.onmessage = onMessage;
  };
  tick();
  setInterval(tick, 1_000);
}
