/** What the page knows and shows: the cluster as the sidecar sends it, and what the user has chosen. */
import { computed, signal } from "@preact/signals";
import { isInterruption } from "../beacon/diagnosis/past.js";
import type { LinkIssue } from "../beacon/diagnosis/link-issue.js";
import type { PastFault } from "../beacon/diagnosis/verdict.js";
import type { ListedFault } from "../cli/views/nodes/fault-list.js";
import { sharedBeginning } from "../cli/views/nodes/fold.js";
import type { LiveLink, LiveNode, LiveState } from "../sidecar/view/live-state.js";

export const cluster = signal<LiveState | undefined>(undefined);
/** When the last state came, and now, by this computer's clock. */
const cameAtMs = signal(Date.now());
const tickMs = signal(Date.now());
/** How old the state is. */
export const ageMs = computed(() => Math.max(0, tickMs.value - cameAtMs.value));
/** By the sidecar's clock: this computer's may be wrong. */
export const nowMs = computed(() => (cluster.value?.atMs ?? tickMs.value) + ageMs.value);

const [SILENCE_MS, PER_HOST_MS] = [10_000, 30];
/** Nothing came for several times as long as usual: a large cluster's states come less often. */
export const isOld = computed(() => ageMs.value > SILENCE_MS + PER_HOST_MS * (cluster.value?.nodes.length ?? 0));

export const MEASURES = ["latency", "loss", "jitter", "bandwidth"] as const;
export type Measure = (typeof MEASURES)[number];
export const measure = signal<Measure>("latency");

/** What the details show. */
export type Chosen = { node: string } | { from: string; to: string };
export const chosen = signal<Chosen | undefined>(undefined);
let opener: Element | null = null;

export function choose(what: Chosen): void {
  if (chosen.value === undefined) opener = document.activeElement;
  chosen.value = what;
}

/** The focus returns to what opened the details. */
export function closeDetails(): void {
  chosen.value = undefined;
  // What opened them may be hidden until the page is drawn again.
  setTimeout(() => opener instanceof HTMLElement && opener.focus());
}

/** The time that the charts show: the last day, the last hour, or the time around a fault. */
export const period = signal<"day" | "hour" | ListedFault>("day");

/** A host is good again for so long before the map forgets it. */
const OVER_MS = 300_000;
export const justOver = computed((): readonly PastFault[] => {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  return verdict?.past.filter(({ untilMs, isCutShort }) => untilMs > atMs - OVER_MS && !isCutShort) ?? [];
});

const links = computed(() => {
  const { links: all = [] } = cluster.value ?? {};
  return new Map(all.map((link) => [pairKey(nameAt(link.a), nameAt(link.b)), link]));
});

/** In any order. */
export function linkBetween(a: string, b: string): LiveLink | undefined {
  return links.value.get(pairKey(a, b));
}

const SILENCE = { kind: "no-answer", level: "bad", what: "no-answer", lossRatio: 1, signers: [] } as const;

/** Hosts that do not answer. If only its Consul agent is down, the host still does. */
export const missed = computed(() => {
  const { verdict, self = "" } = cluster.value ?? {};
  return new Map(
    verdict?.missed.flatMap(({ node, what, sinceMs, cause }): [string, LinkIssue][] => {
      if (cause?.worst !== undefined) return [[node, cause.worst]];
      const [from, to] = [self, node].map((name) => ({ name, publicKey: "" })) as [LinkIssue["from"], LinkIssue["to"]];
      const since = sinceMs === undefined ? {} : { sinceMs };
      return what === "agent-down" ? [] : [[node, { ...SILENCE, from, to, ...since }]];
    }),
  );
});

/** The worst first. Soon nobody probes a host that does not answer: it has one, from here. */
export const badLinks = computed((): LinkIssue[] => {
  const { bad = [], degraded = [] } = cluster.value?.verdict ?? {};
  return [...missed.value.values(), ...bad, ...degraded];
});
const troubles = computed(() => new Map(badLinks.value.map((bad) => [pairKey(bad.from.name, bad.to.name), bad])));

/** In any order. */
export function troubleBetween(a: string, b: string): LinkIssue | undefined {
  return missed.value.get(a) ?? missed.value.get(b) ?? troubles.value.get(pairKey(a, b));
}

export function pairKey(a: string, b: string): string {
  return a < b ? `${a} ${b}` : `${b} ${a}`;
}

/** What all names begin with. The headline, the details and the list of hosts have whole names. */
export const shared = computed(() => sharedBeginning(cluster.value?.nodes ?? []));
export const shortName = (name: string): string => name.slice(shared.value.length);

/** When the link was bad or degraded in the last day, and since when it is. */
export function faultsOf(from: string, to: string): Pick<PastFault, "level" | "sinceMs" | "untilMs">[] {
  const { verdict, atMs = 0 } = cluster.value ?? {};
  const now = troubleBetween(from, to);
  return [
    ...(verdict?.past ?? []).filter((past) => isOf(past, from, to)),
    ...(verdict?.pastDegraded ?? []).filter((past) => isOf(past, from, to) && !isInterruption(past)),
    ...(now?.sinceMs === undefined ? [] : [{ level: now.level, sinceMs: now.sinceMs, untilMs: atMs }]),
  ];
}

/** Whether the link was part of the fault's place. */
export function isOf(past: PastFault, from: string, to: string): boolean {
  if (past.sides !== undefined) return past.sides.every(({ nodes }) => nodes.includes(from) || nodes.includes(to));
  if (past.scope === "cluster") return true;
  return past.node === undefined
    ? pairKey(past.from, past.to) === pairKey(from, to)
    : past.node === from || past.node === to;
}

export function nodeAt(place: number): LiveNode | undefined {
  return cluster.value?.nodes[place];
}

export function nameAt(place: number): string {
  return nodeAt(place)?.name ?? "";
}

/** Changes only if the verdict does, not with each new value. Lists are sorted anew then. */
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

/** The browser connects again by itself. */
export function listen(): void {
  const source = new EventSource("/page/live");
  source.onmessage = ({ data }) => {
    cluster.value = JSON.parse(String(data)) as LiveState;
    cameAtMs.value = tickMs.value = Date.now();
  };
  setInterval(() => (tickMs.value = Date.now()), 1_000);
}

/** Rejects with the server's own words. */
export async function ask<T>(path: string, body?: string): Promise<T> {
  const response = await fetch(path, body === undefined ? {} : { method: "POST", body });
  const answer = (await response.json()) as T & { error?: string };
  if (answer.error !== undefined) throw new Error(answer.error);
  return answer;
}
