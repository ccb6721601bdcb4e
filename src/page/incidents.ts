/** Holds the faults with the stored incidents, and the one that the user or the page's address has selected. */
import { computed, effect, signal } from "@preact/signals";
import { isSettled } from "../beacon/incidents/incident.js";
import { type ListedFault, listFaults } from "../cli/faults/fault-list.js";
import type { IncidentListing } from "../features/incidents/listing.js";
import { activeTab, cluster, detailsTarget, fetchJson, poll, RECENT_FAULT_MS } from "./state.js";

/** Only the last day is polled often, because older incidents never change. */
const DAY_POLL_INTERVAL_MS = 5_000;
const MONTH_POLL_INTERVAL_MS = 600_000;
const NO_LISTING: IncidentListing = { incidents: [], isStored: false };
export const lastDay = signal<(IncidentListing & { problem?: string }) | undefined>(undefined);
export const lastMonth = signal<IncidentListing | undefined>(undefined);

export const faults = computed(() => {
  if (cluster.value === undefined) return [];
  const { verdict, atMs } = cluster.value;
  const old = lastMonth.value?.incidents.filter((incident) => isSettled(incident, atMs)) ?? [];
  const byId = new Map([...old, ...(lastDay.value?.incidents ?? [])].map((incident) => [incident.id, incident]));
  return listFaults(verdict, [...byId.values()]);
});

/** With `fault`, the charts follow the worst fault, and show the day while there is none. */
export const chartPeriod = signal<"fault" | "day" | "hour">("fault");

/** The worst fault of the network that lasts or has just ended, unless it is silenced. */
export const leadingFault = computed(() => {
  const { atMs = 0 } = cluster.value ?? {};
  return faults.value.find(
    ({ level, nodes, links, untilMs, silence }) =>
      level !== "info" && nodes.length + links > 0 && silence === null && (untilMs ?? atMs) > atMs - RECENT_FAULT_MS,
  );
});

/** The selection is an incident's ID, or a fault that has none. */
export const selection = signal<string | ListedFault | undefined>(undefined);

export const selectedFault = computed((): ListedFault | undefined => {
  const chosen = selection.value;
  if (typeof chosen === "object") return faults.value.find((fault) => isSameFault(fault, chosen)) ?? chosen;
  return faults.value.find(({ id }) => id === chosen);
});

/** A fault stays selected when it ends or gets its ID. */
function isSameFault(a: ListedFault, b: ListedFault): boolean {
  const overlap = Math.max(a.sinceMs ?? 0, b.sinceMs ?? 0) <= Math.min(a.untilMs ?? Infinity, b.untilMs ?? Infinity);
  return overlap && a.kind === b.kind && a.scope === b.scope && a.nodes.toSorted().join() === b.nodes.toSorted().join();
}

export const addressOf = (id: string): string => `#incident=${id}`;
const idInAddress = (): string | undefined => /^#incident=(\w{1,32})$/.exec(location.hash)?.[1];

export function select(chosen: string | ListedFault): void {
  detailsTarget.value = undefined;
  selection.value = chosen;
  activeTab.value = "Faults";
  // The charts can be hidden until the next render. Focusing them also scrolls them into view.
  setTimeout(() => document.getElementById("days")?.focus());
}

/** Polls the incidents, and keeps the selection and the page's address in step. */
export function followIncidents(): void {
  poll("/incidents", DAY_POLL_INTERVAL_MS, lastDay, NO_LISTING);
  poll("/incidents?since=0", MONTH_POLL_INTERVAL_MS, lastMonth, NO_LISTING);
  const readAddress = (): void => {
    const id = idInAddress();
    if (id === undefined) return void (selection.value = undefined);
    select(id);
    // A message can name an incident that has since become a part of another one.
    fetchJson<IncidentListing>(`/incidents?since=0&id=${id}`).then(
      ({ incidents: [incident] }) =>
        incident?.partOf !== undefined && selection.value === id && select(incident.partOf),
      () => undefined,
    );
  };
  addEventListener("hashchange", readAddress);
  readAddress();
  effect(() => {
    const id = typeof selection.value === "string" ? selection.value : (selectedFault.value?.id ?? undefined);
    if (id !== idInAddress()) history.replaceState(null, "", id === undefined ? location.pathname : addressOf(id));
  });
}
