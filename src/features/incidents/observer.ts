/** Reads and diagnoses the whole cluster for the writer. This keeps the sidecar's cluster watch running. */
import { findPossibleGroup } from "../../beacon/diagnosis/causes/closed-group.js";
import type { Finding } from "../../beacon/diagnosis/findings.js";
import { type Client, clientsOf, currentStatesOf } from "../../beacon/diagnosis/reach/calls.js";
import { silenceLookup } from "../../beacon/diagnosis/silences/matching.js";
import type { EndedFault, Fault } from "../../beacon/diagnosis/summary/faults.js";
import { unresponsiveNodes } from "../../beacon/diagnosis/summary/unanswered.js";
import { isStillReported } from "../../beacon/diagnosis/summary/watched-hosts.js";
import { healthForIncidentsOf } from "../../beacon/diagnosis/verdict.js";
import type { Incident } from "../../beacon/incidents/incident.js";
import { endedFaultsOf } from "../../beacon/incidents/relation.js";
import { CLOSED_GROUP_WAIT_MS } from "../../beacon/incidents/waits.js";
import type { LinkView } from "../../beacon/quality/links.js";
import { isNotInFuture } from "../../beacon/records/record.js";
import { isTrusted, type NodeView } from "../../beacon/trust/node-view.js";
import { signedStateOf } from "../../sidecar/watch/records/state-store.js";
import { actionsOf, type LedgerAction, readLedger } from "../steering/ledger.js";
import type { Core } from "../../feature.js";
import { AgentRestarts } from "./notify/agent-restarts.js";
import { UnannouncedRestarts } from "./notify/unannounced-restarts.js";
import {
  endOnLinks,
  type FaultStatus,
  type LinkEvidence,
  statusOnLinks,
  statusOnPorts,
  waitForNodeMs,
} from "./locating.js";
import { OutageLabels } from "./notify/outage-labels.js";
import { Restarts } from "./restarts.js";
import { SeenCauses } from "./seen-causes.js";
import { SideEffectWaits } from "./side-effects.js";
import { SustainedLoss } from "./sustained-loss.js";
import type { Observation } from "./tracker.js";

/** The actions of --nomad-eligibility only annotate an incident, so every third round is soon enough to read them. */
const LEDGER_INTERVAL_MS = 15_000;

/** The cluster as one round of the writer has read it. */
export interface ObservedNetwork {
  atMs: number;
  nodes: readonly NodeView[];
  links: readonly LinkView[];
  unresponsive: readonly NodeView[];
}

type Observer = (
  signal: AbortSignal,
) => Promise<(Omit<Observation, "previous"> & { network?: ObservedNetwork }) | undefined>;

export function clusterObserver(core: Core, diagnose = healthForIncidentsOf): Observer {
  const { view, watch, self } = core;
  const { clock } = core.runtime;
  const readActions = actionReader(core);
  const linkWaits = new LinkWaits();
  const sideEffectWaits = new SideEffectWaits();
  const outageWait = new OutageWait();
  const agentRestarts = new AgentRestarts();
  const unannouncedRestarts = new UnannouncedRestarts();
  const loss = new SustainedLoss();
  const seenCauses = new SeenCauses();
  const restarts = new Restarts();
  const labels = new OutageLabels({ consul: core.agents.consul, clock });
  return async (signal) => {
    const nodes = await readAllNodes(core);
    const nowMs = clock.nowMs();
    if (nodes === undefined || isViewOutOfDate(nodes, self, nowMs)) return undefined;
    const links = view.cache.links(nodes, nowMs);
    const verdict = diagnose({ nodes, silent: view.outages(), nowMs, links });
    const isConsulDown = verdict.silent.some(({ source }) => source !== "this-host");
    if (isConsulDown) return undefined;
    const rekeyed = verdict.refused.filter(({ node, trust }) => trust === "pin-conflict" && hasUnknownKey(watch, node));
    await labels.refresh(self.nodeRef?.datacenter ?? "", signal);
    const present = [
      ...loss.update(verdict.faults, links, nowMs).map((fault) => labels.label(fault, verdict.lostZones)),
      ...rekeyed.map(({ node }) => newKeyFault(node, nodes, nowMs)),
    ];
    const ended = checkedAgainst(nodes, endedFaultsOf(verdict)).map(seenCauses.update(present, nowMs));
    // A node with a new key is back, which ends its outage.
    const others = [...rekeyed, ...(verdict.watchedHosts ?? [])].map(({ node }) => node);
    const measured = new Set([...namesOf(nodes.filter(isMeasured)), ...others]);
    const awaitsNode = linkWaits.update(present, { links, undecided: verdict.undecided }, clock.monoMs());
    const awaitsBoundary = sideEffectWaits.update(present, { nodes, links, nowMs }, clock.monoMs());
    const awaitsAgent = agentRestarts.update(verdict.faults, nodes, clock.monoMs());
    const awaitsSidecar = unannouncedRestarts.update(nodes, nowMs);
    const awaitsGroup = outageWait.update(nodes, clock.monoMs());
    return {
      network: { atMs: nowMs, nodes, links, unresponsive: unresponsiveNodes(nodes, verdict) },
      present,
      ended,
      actions: await readActions([...present, ...ended], signal),
      statusOf: faultStatusLookup(nodes, links, restarts.update(nodes, clock.monoMs()), nowMs),
      endOf: (incident) => endOnLinks(incident, links),
      isBeingLocated: (fault) =>
        awaitsSidecar(fault) ||
        awaitsBoundary(fault) ||
        (fault.finding.scope === "link" ? awaitsNode(fault) : awaitsGroup(fault) || awaitsAgent(fault)),
      isMeasured: (node) => measured.has(node),
      isMember: (node) => nodes.some(({ name, alive }) => name === node && alive !== false),
      hasRejoined: (node) => nodes.some((one) => one.name === node && hasRejoined(watch, one)),
    };
  };
}

/** Resolves with undefined until the first read of the catalog has ended. Before that, list() has only the peers. */
export async function readAllNodes({ view, watch }: Pick<Core, "view" | "watch">): Promise<NodeView[] | undefined> {
  watch.demand.keepAlive();
  return (await view.peek()) ?? (await view.list().then(() => view.peek()));
}

/**
 * Returns true if no other node has a fresh record. Either this node's clock is wrong, or the others have not written
 * yet after an outage of Consul.
 */
function isViewOutOfDate(nodes: readonly NodeView[], self: Core["self"], nowMs: number): boolean {
  const others = nodes.filter(
    ({ name, alive, fault }) => name !== self.nodeRef?.node && alive && fault?.what !== "sidecar-down",
  );
  // A single peer without a fresh record is as likely to be at fault as this node.
  const isThisNodeSuspect = others.length > 1 || self.problems.has("clock");
  return isThisNodeSuspect && !others.some((node) => hasFreshState(node, nowMs));
}

/** A pin that a restored snapshot lacks is a conflict too, but the node mends that by itself. */
function hasUnknownKey({ states, registry }: Core["watch"], node: string): boolean {
  const state = signedStateOf(states.get(node));
  return state !== undefined && !registry.knowsKey(state);
}

/** A sidecar that stops deletes its state. A state with another node ID is that of a predecessor, which never returned. */
function hasRejoined({ states, peerRecords }: Core["watch"], { name, id, alive }: NodeView): boolean {
  if (alive === false || peerRecords.statusOf(name) !== "alive") return false;
  const state = signedStateOf(states.get(name));
  return state === undefined || state.record.nodeId === id;
}

function newKeyFault(node: string, nodes: readonly NodeView[], nowMs: number): Fault {
  const finding: Finding = {
    kind: "not-publishing",
    scope: "host",
    level: "bad",
    nodes: [node],
    links: 0,
    hint: { type: "new-key" },
  };
  const silence = silenceLookup(nodes, nowMs)(finding);
  return silence === undefined ? { finding } : { finding, silence };
}

/** Returns a reader of the actions in Nomad. It asks Consul only while one of the faults is that of a bad node. */
function actionReader({ agents, self, runtime: { clock } }: Core) {
  let actions: readonly LedgerAction[] = [];
  let readAtMs = Number.NEGATIVE_INFINITY;
  return async (faults: readonly Fault[], signal: AbortSignal): Promise<readonly LedgerAction[]> => {
    const isAnyNodeBad = faults.some(({ finding }) => finding.scope === "host" && finding.level === "bad");
    if (!isAnyNodeBad || clock.monoMs() - readAtMs < LEDGER_INTERVAL_MS) return actions;
    readAtMs = clock.monoMs();
    // The placement leader reports a broken ledger. It must not keep an incident from being stored.
    const read = await readLedger(agents.consul, self.nodeRef?.datacenter ?? "", { signal }).catch(() => undefined);
    // An incident copies each action once, so it would keep an outdated outcome.
    if (read !== undefined)
      actions = actionsOf(read.ledger).map(({ atMs, node, what, reason, isDryRun }) => ({
        atMs,
        node,
        what,
        reason,
        isDryRun,
      }));
    return actions;
  };
}

/** Times how long the fault of each link has waited for a finding on one of its nodes. */
class LinkWaits {
  /** Each level has its own time, so a link that has been degraded for long waits again when it first turns bad. */
  #firstSeenMs = new Map<string, Partial<Record<Fault["finding"]["level"], number>>>();

  /** Takes the faults of one round. The returned function says whether a fault must still wait. */
  update(present: readonly Fault[], evidence: Omit<LinkEvidence, "findings">, monoMs: number) {
    const ofLinks = present.filter(({ finding }) => finding.scope === "link");
    const firstSeenMs = new Map(ofLinks.map(linkOf).map((link) => [link, this.#firstSeenMs.get(link) ?? {}]));
    for (const fault of ofLinks)
      firstSeenMs.set(linkOf(fault), { [fault.finding.level]: monoMs, ...firstSeenMs.get(linkOf(fault)) });
    this.#firstSeenMs = firstSeenMs;
    const findings = ofLinks.map(({ finding }) => finding);
    return (fault: Fault): boolean => {
      const waitedMs = monoMs - (firstSeenMs.get(linkOf(fault))?.[fault.finding.level] ?? 0);
      return waitedMs < waitForNodeMs(fault.finding, { findings, ...evidence });
    };
  }
}

/** Times how long some nodes have looked like the beginning of a closed group, whose members Consul calls failed by turns. */
class OutageWait {
  #firstSeenMs: number | undefined;

  /** Takes the nodes of one round. The returned function says whether a fault must still wait. */
  update(nodes: readonly NodeView[], monoMs: number) {
    const group = findPossibleGroup(nodes);
    this.#firstSeenMs = group.size === 0 ? undefined : (this.#firstSeenMs ?? monoMs);
    const isEarly = monoMs - (this.#firstSeenMs ?? monoMs) < CLOSED_GROUP_WAIT_MS;
    return ({ condition, finding }: Fault): boolean =>
      isEarly && condition !== undefined && finding.nodes.some((node) => group.has(node));
  }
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
function faultStatusLookup(
  nodes: readonly NodeView[],
  links: readonly LinkView[],
  restarting: Set<string>,
  nowMs: number,
) {
  const inService = nodes.filter((node) => node.alive && node.fault?.isMaintenance !== true);
  const paused = namesOf(inService.filter(isPaused));
  const reporting = namesOf(inService.filter((node) => !isPaused(node) && hasFreshState(node, nowMs)));
  const down = namesOf(nodes.filter(({ fault }) => fault?.what === "node-down"));
  const reportedLinks = links.filter(({ a, b }) => reporting.has(a.name) && reporting.has(b.name));
  const areMostPaused = paused.size > reporting.size;
  let clients: Client[] | undefined;
  return (incident: Incident): FaultStatus => {
    const { scope, nodes: place, worst, hint } = incident.finding;
    if (hint?.type === "target-host") return isStillReported(incident.finding, nodes) ? "ongoing" : "ended";
    const involves = (names: ReadonlySet<string>): boolean => place.some((node) => names.has(node));
    if (hint?.type === "ports") {
      const status = statusOnPorts(incident.finding, hint, (clients ??= clientsOf(currentStatesOf(nodes))));
      return status === "unknown" && (areMostPaused || involves(paused) || involves(restarting)) ? "ongoing" : status;
    }
    const onLinks = statusOnLinks(incident, reportedLinks);
    const isOfUnresponsiveNode = incident.condition !== undefined;
    if (isOfUnresponsiveNode) return onLinks === "ongoing" ? "ongoing" : "ended";
    const canLinksShowIt = worst !== undefined && !(scope === "link" && involves(down));
    if (!canLinksShowIt) return "unknown";
    // The few links that remain while most sidecars are paused cannot show the end of a wide fault.
    if (scope === "boundary" || scope === "cluster")
      return areMostPaused || onLinks === "ongoing" ? "ongoing" : "ended";
    if (involves(restarting)) return "ongoing";
    if (onLinks !== "unknown") return onLinks;
    return areMostPaused || involves(paused) ? "ongoing" : "ended";
  };
}

function isPaused({ trust, fault }: NodeView): boolean {
  return trust === "expired" || fault?.what === "sidecar-down";
}

function isMeasured({ trust, alive, fault }: NodeView): boolean {
  return isTrusted(trust) && alive !== false && fault?.isMaintenance !== true;
}

function namesOf(nodes: readonly NodeView[]): Set<string> {
  return new Set(nodes.map(({ name }) => name));
}

function linkOf({ finding }: Fault): string {
  return finding.nodes.toSorted().join(" ");
}
