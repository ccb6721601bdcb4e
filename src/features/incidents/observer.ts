/** Reads and diagnoses the whole cluster for the writer. This keeps the sidecar's cluster watch running. */
import { silenceLookup } from "../../beacon/diagnosis/silences/matching.js";
import type { EndedFault, Fault } from "../../beacon/diagnosis/summary/faults.js";
import { clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { endedFaultsOf } from "../../beacon/incidents/relation.js";
import type { LinkView } from "../../beacon/quality/links.js";
import { isNotInFuture } from "../../beacon/records/record.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { actionsOf, type LedgerAction, readLedger } from "../steering/ledger.js";
import type { Core } from "../../feature.js";
import { lastsOnLinks, waitForNodeMs } from "./locating.js";
import { Restarts } from "./restarts.js";
import { SustainedLoss } from "./sustained-loss.js";
import type { WriterDeps } from "./writer.js";

/** The ledger of --nomad-eligibility is read at this interval, and only after a node has had a bad fault that day. */
const LEDGER_INTERVAL_MS = 15_000;

export function clusterObserver(
  { view, watch, self, runtime: { clock }, agents }: Core,
  diagnose = clusterHealthOf,
): WriterDeps["observe"] {
  let actions: readonly LedgerAction[] = [];
  let ledgerAtMs = Number.NEGATIVE_INFINITY;
  /** A link that has been degraded for long waits for its node again when it first turns bad. */
  let firstSeenMs = new Map<string, Partial<Record<Fault["finding"]["level"], number>>>();
  const loss = new SustainedLoss();
  const restarts = new Restarts();
  return async (signal) => {
    watch.demand.keepAlive();
    // Until the first read of the catalog has ended, list() has only this node's peers, and peek() has nothing.
    const nodes = (await view.peek()) ?? (await view.list().then(() => view.peek()));
    if (nodes === undefined) return undefined;
    const nowMs = clock.nowMs();
    // If all others seem out of date, this node's clock is wrong, or they have not yet written after Consul's outage.
    const others = nodes.filter(
      ({ name, alive, fault }) => name !== self.nodeRef?.node && alive && fault?.what !== "sidecar-down",
    );
    const isOutvoted = others.length > 1 || self.problems.has("clock");
    if (isOutvoted && !others.some((node) => hasFreshState(node, nowMs))) return undefined;
    const links = view.cache.links(nodes, nowMs);
    const verdict = diagnose({ nodes, silent: view.outages(), nowMs, links });
    if (verdict.silent.some(({ source }) => source !== "this-host")) return undefined;
    const present = loss.update(verdict.faults, links, nowMs);
    const ended = checkedAgainst(nodes, endedFaultsOf(verdict));
    const isAnyNodeBad = [...present, ...ended].some(
      ({ finding }) => finding.scope === "host" && finding.level === "bad",
    );
    if (isAnyNodeBad && clock.monoMs() - ledgerAtMs >= LEDGER_INTERVAL_MS) {
      ledgerAtMs = clock.monoMs();
      // The placement leader reports a broken ledger. It must not keep an incident from being stored.
      const read = await readLedger(agents.consul, self.nodeRef?.datacenter ?? "", { signal }).catch(() => undefined);
      if (read !== undefined) actions = actionsOf(read.ledger);
    }
    const measured = new Set(
      nodes
        .filter(({ trust, alive, fault }) => isTrusted(trust) && alive !== false && fault?.isMaintenance !== true)
        .map(({ name }) => name),
    );
    const ofLinks = present.filter(({ finding }) => finding.scope === "link");
    firstSeenMs = new Map(ofLinks.map(linkOf).map((link) => [link, firstSeenMs.get(link) ?? {}]));
    for (const fault of ofLinks)
      firstSeenMs.set(linkOf(fault), { [fault.finding.level]: clock.monoMs(), ...firstSeenMs.get(linkOf(fault)) });
    const evidence = { links, findings: ofLinks.map(({ finding }) => finding), undecided: verdict.undecided };
    const isBeingLocated = (fault: Fault): boolean =>
      clock.monoMs() - (firstSeenMs.get(linkOf(fault))?.[fault.finding.level] ?? 0) <
      waitForNodeMs(fault.finding, evidence);
    const lasts = lastingTest(nodes, links, restarts.update(nodes, clock.monoMs()), nowMs);
    return { present, ended, actions, lasts, isBeingLocated, isMeasured: (node) => measured.has(node) };
  };
}

function hasFreshState({ state }: NodeView, nowMs: number): boolean {
  const { issuedAtMs = 0, validityMs = 0 } = state?.record ?? {};
  return isNotInFuture(issuedAtMs, nowMs) && nowMs - issuedAtMs <= validityMs;
}

/** Drops the links to names that the cluster does not have, and adds the silence under which a fault has ended. */
function checkedAgainst(nodes: readonly NodeView[], ended: readonly EndedFault[]): EndedFault[] {
  const byName = new Map(nodes.map((node) => [node.name, node]));
  return ended.flatMap((fault) => {
    const { finding, sinceMs, untilMs } = fault;
    const named = finding.nodes.flatMap((name) => byName.get(name) ?? []);
    if (finding.scope === "link" && named.length < 2) return [];
    const silence = silenceLookup(named.length > 0 ? named : nodes, untilMs)({ ...finding, sinceMs });
    return silence === undefined ? fault : { ...fault, silence };
  });
}

/** A fault does not end because the sidecars that would report it are restarting, or late with their records. */
function lastingTest(nodes: readonly NodeView[], links: readonly LinkView[], restarting: Set<string>, nowMs: number) {
  const alive = nodes.filter((node) => node.alive && node.fault?.isMaintenance !== true);
  const isPaused = ({ trust, fault }: NodeView): boolean => trust === "expired" || fault?.what === "sidecar-down";
  const paused = new Set(alive.filter(isPaused).map(({ name }) => name));
  const reporting = new Set(
    alive.filter((node) => !isPaused(node) && hasFreshState(node, nowMs)).map(({ name }) => name),
  );
  const down = new Set(nodes.filter(({ fault }) => fault?.what === "node-down").map(({ name }) => name));
  const reported = links.filter(({ a, b }) => reporting.has(a.name) && reporting.has(b.name));
  return (incident: Incident): boolean | undefined => {
    const { scope, nodes: place, worst } = incident.finding;
    const onLinks = lastsOnLinks(incident, reported);
    if (incident.condition !== undefined) return onLinks ?? false;
    // No link can show these faults, so they last as long as a wider one, such as the outage of that node.
    if (worst === undefined || (scope === "link" && place.some((node) => down.has(node)))) return undefined;
    const areMostPaused = paused.size > reporting.size;
    // The few links that remain cannot show the end of a wide fault.
    if (scope === "boundary" || scope === "cluster") return areMostPaused || onLinks === true;
    if (place.some((node) => restarting.has(node))) return true;
    return onLinks ?? (areMostPaused || place.some((node) => paused.has(node)));
  };
}

function linkOf({ finding }: Fault): string {
  return finding.nodes.toSorted().join(" ");
}
