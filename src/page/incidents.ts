/** Holds the faults with the stored incidents, and the one that the page's address selects. */
import { computed, effect } from "@preact/signals";
import { type Incident, isSettled } from "../beacon/incidents/incident.js";
import { type ListedFault, listFaults } from "../cli/faults/fault-list.js";
import type { IncidentListing } from "../features/incidents/listing.js";
import type { Item } from "./address/address.js";
import { findFault, firstNodesOf } from "./address/find-fault.js";
import { correctView, view } from "./address/router.js";
import { fetchJson, type ReadStatus, Resource } from "./requests.js";
import { cluster, incidents, nowMs, RECENT_FAULT_MS } from "./state.js";

/** If Consul fails, the server responds with what it read last, and with the problem. */
export type ServedListing = IncidentListing & { problem?: string };

/** Only the last day is polled often, because older incidents never change. */
export const DAY_POLL_INTERVAL_MS = 5_000;
const MONTH_POLL_INTERVAL_MS = 600_000;
const NO_LISTING: ServedListing = { incidents: [], isStored: false };
export const lastDay = new Resource(NO_LISTING);
const lastMonth = new Resource(NO_LISTING);

export const incidentsStatus = computed((): ReadStatus => {
  const failed = [lastDay, lastMonth].map(({ status }) => status.value).find(({ problem }) => problem !== undefined);
  return failed ?? { problem: lastDay.data.value?.problem };
});

function joinListings(): Incident[] {
  const old = lastMonth.data.value?.incidents.filter((incident) => isSettled(incident, nowMs.peek())) ?? [];
  const all = [...old, ...(lastDay.data.value?.incidents ?? [])];
  return [...new Map(all.map((incident) => [incident.id, incident])).values()];
}

export const faults = computed(() => (cluster.value ? listFaults(cluster.value.verdict, incidents.value) : []));

/** The worst fault of the network that lasts or has just ended, unless it is silenced. */
export const leadingFault = computed(() => {
  const { atMs = 0 } = cluster.value ?? {};
  return faults.value.find(
    ({ level, nodes, links, untilMs, silence }) =>
      level !== "info" && nodes.length + links > 0 && silence === null && (untilMs ?? atMs) > atMs - RECENT_FAULT_MS,
  );
});

/** The address names this fault or incident, which need not exist. */
export const selection = computed(() => {
  const { item } = view.value;
  return item?.type === "incident" || item?.type === "fault" ? item : undefined;
});

export const selectedFault = computed((): ListedFault | undefined => {
  const item = selection.value;
  return item?.type === "fault" ? findFault(faults.value, item) : faults.value.find(({ id }) => id === item?.id);
});

export function itemOf(fault: ListedFault): Item {
  const { id, kind, sinceMs } = fault;
  if (id !== null) return { type: "incident", id };
  return { type: "fault", kind, sinceMs: Math.round(sinceMs ?? cluster.peek()?.atMs ?? 0), nodes: firstNodesOf(fault) };
}

/** Polls the incidents, and puts the selected fault's ID into the address once it has one. */
export function followIncidents(): void {
  lastDay.poll(() => fetchJson("/incidents"), DAY_POLL_INTERVAL_MS);
  lastMonth.poll(() => fetchJson("/incidents?since=0"), MONTH_POLL_INTERVAL_MS);
  effect(() => void (incidents.value = joinListings()));
  effect(() => {
    const id = selectedFault.value?.id;
    if (id && selection.value?.type === "fault") correctView({ item: { type: "incident", id } });
  });
}
