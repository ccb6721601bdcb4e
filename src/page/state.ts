/** Holds the page's state as signals: the cluster as the sidecar streams it, and what the user has selected. */
import { computed, type Signal, signal } from "@preact/signals";
import type { LinkIssue } from "../beacon/diagnosis/link-issue.js";
import { type EndedFault, isBadFault, isInterruption } from "../beacon/diagnosis/summary/faults.js";
import { sharedNamePrefix } from "./matrix-bands.js";
import type { PageLink, PageNode, PageState } from "../sidecar/view/live-state.js";

export const cluster = signal<PageState | undefined>(undefined);
/** Two times by the browser's clock: when the last state arrived, and the latest one-second tick. */
const stateReceivedAtMs = signal(Date.now());
const tickMs = signal(Date.now());
/** The time since the last state arrived. */
export const stateAgeMs = computed(() => Math.max(0, tickMs.value - stateReceivedAtMs.value));
/** The current time follows the sidecar's clock, because the browser's may be wrong. */
export const nowMs = computed(() => (cluster.value?.atMs ?? tickMs.value) + stateAgeMs.value);

/** `hypercore ui` serves the page from a workstation, which is not a node. */
export const isViewer = computed(() => cluster.value?.viewerSinceMs !== undefined);

const STALE_AFTER_MS = 10_000;
const STALE_EXTRA_MS_PER_HOST = 30;
/** The state is stale if none has arrived for several update intervals. Large clusters are updated less often. */
export const isStale = computed(
  () => stateAgeMs.value > STALE_AFTER_MS + STALE_EXTRA_MS_PER_HOST * (cluster.value?.nodes.length ?? 0),
);

export const LINK_METRICS = ["latency", "loss", "jitter", "bandwidth"] as const;
export type LinkMetric = (typeof LINK_METRICS)[number];
export const selectedMetric = signal<LinkMetric>("latency");

/** The details panel shows this host or link. */
export type DetailsTarget = { node: string } | { from: string; to: string };
export const detailsTarget = signal<DetailsTarget | undefined>(undefined);
let detailsOpener: Element | null = null;

export function openDetails(what: DetailsTarget): void {
  if (detailsTarget.value === undefined) detailsOpener = document.activeElement;
  detailsTarget.value = what;
}

/** Closes the details panel and returns the focus to the element that opened it. */
export function closeDetails(): void {
  detailsTarget.value = undefined;
  // The focus is set later, because the element that opened the panel can be hidden until the next render.
  setTimeout(() => detailsOpener instanceof HTMLElement && detailsOpener.focus());
}

export const activeTab = signal<"Nodes" | "Faults" | "Workloads" | "Traffic" | "Placement" | "Try a policy">("Nodes");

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
      const since = sinceMs === undefined ? {} : { sinceMs };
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

export interface FaultPeriod extends Pick<EndedFault, "sinceMs" | "untilMs"> {
  level: LinkIssue["level"] | "silenced";
  /** False if the link only lies within the fault's scope, and might not have existed at that time. */
  isCertain: boolean;
}

/** Returns the periods of the last day in which the link had a fault, including a current one. */
export function linkFaultPeriods(from: string, to: string): FaultPeriod[] {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  const issue = issueBetween(from, to);
  const { sinceMs } = issue ?? silencedIssueBetween(from, to) ?? {};
  const level: FaultPeriod["level"] = issue?.level ?? "silenced";
  return [
    ...(verdict?.ended ?? [])
      .filter((past) => faultAffectsLink(past, from, to) && !isInterruption(past))
      .map((past) => ({ ...past, level: past.finding.level, isCertain: isOnLink(past.finding.worst, from, to) })),
    ...(sinceMs === undefined ? [] : [{ level, sinceMs, untilMs: atMs, isCertain: true }]),
  ];
}

/** Returns true if the link was within the fault's scope. */
export function faultAffectsLink({ finding }: EndedFault, from: string, to: string): boolean {
  if (finding.scope === "link") return isOnLink(finding.worst, from, to);
  const groups = finding.sides ?? [finding];
  return finding.scope === "cluster" || groups.every(({ nodes }) => nodes.includes(from) || nodes.includes(to));
}

function isOnLink({ from, to }: LinkIssue, a: string, b: string): boolean {
  return pairKey(from.name, to.name) === pairKey(a, b);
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

/** Subscribes to the sidecar's stream of states. The browser reconnects by itself. */
export function subscribeToState(): void {
  const source = new EventSource("/page/live");
  source.onmessage = ({ data }) => {
    cluster.value = JSON.parse(String(data)) as PageState;
    stateReceivedAtMs.value = tickMs.value = Date.now();
  };
  setInterval(() => (tickMs.value = Date.now()), 1_000);
}

const RETRY_INTERVAL_MS = 10_000;
/** A path is absent if its feature is off, which only a restart of the sidecar changes. */
const ABSENT_PATH_INTERVAL_MS = 600_000;

/** Keeps `target` up to date with the JSON at `path`, or with `absent` if the sidecar does not have that path. */
export function poll<T>(path: string, intervalMs: number, target: Signal<T>, absent: T): void {
  let lastText: string | undefined;
  const read = async (): Promise<number> => {
    const response = await fetch(path);
    if (!response.ok && response.status !== 404) return RETRY_INTERVAL_MS;
    // An unchanged response renders nothing again.
    const text = await response.text();
    if (text !== lastText) target.value = response.ok ? (JSON.parse(text) as T) : absent;
    lastText = text;
    return response.ok ? intervalMs : ABSENT_PATH_INTERVAL_MS;
  };
  const next = (): void =>
    void read()
      .catch(() => RETRY_INTERVAL_MS)
      .then((delayMs) => setTimeout(next, delayMs));
  next();
}

/** Sends a GET, or a POST if there is a body. Rejects with the error message in the server's response. */
export async function fetchJson<T>(path: string, body?: string): Promise<T> {
  const response = await fetch(path, body === undefined ? {} : { method: "POST", body });
  const json = (await response.json()) as T & { error?: string };
  if (json.error !== undefined) throw new Error(json.error);
  return json;
}
