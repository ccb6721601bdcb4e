/** Reads and diagnoses the whole cluster for the writer. This keeps the sidecar's cluster watch running. */
import type { Fault } from "../../beacon/diagnosis/summary/faults.js";
import { clusterHealthOf } from "../../beacon/diagnosis/verdict.js";
import { endedFaultsOf } from "../../beacon/incidents/relation.js";
import { isTrusted } from "../../beacon/trust/node-view.js";
import { actionsOf, type LedgerAction, readLedger } from "../placement/eligibility/ledger.js";
import type { Core } from "../../feature.js";
import { waitForNodeMs } from "./locating.js";
import { SustainedLoss } from "./sustained-loss.js";
import type { WriterDeps } from "./writer.js";

/** The ledger of --nomad-eligibility is read at this interval, and only after a node has had a bad fault that day. */
const LEDGER_INTERVAL_MS = 15_000;

export function clusterObserver({ view, watch, self, runtime: { clock }, agents }: Core): WriterDeps["observe"] {
  let actions: readonly LedgerAction[] = [];
  let ledgerAtMs = Number.NEGATIVE_INFINITY;
  let firstSeenMs = new Map<string, number>();
  const loss = new SustainedLoss();
  return async (signal) => {
    watch.demand.keepAlive();
    // Until the first read of the catalog has ended, list() has only this node's peers, and peek() has nothing.
    const nodes = (await view.peek()) ?? (await view.list().then(() => view.peek()));
    if (nodes === undefined) return undefined;
    const nowMs = clock.nowMs();
    const links = view.cache.links(nodes, nowMs);
    const verdict = clusterHealthOf({ nodes, silent: view.outages(), nowMs, links });
    if (verdict.silent.some(({ source }) => source !== "this-host")) return undefined;
    const [present, ended] = [loss.update(verdict.faults, links, nowMs), endedFaultsOf(verdict)];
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
    firstSeenMs = new Map(ofLinks.map(linkOf).map((link) => [link, firstSeenMs.get(link) ?? clock.monoMs()]));
    const evidence = { links, findings: ofLinks.map(({ finding }) => finding), undecided: verdict.undecided };
    const isBeingLocated = (fault: Fault): boolean =>
      clock.monoMs() - (firstSeenMs.get(linkOf(fault)) ?? 0) < waitForNodeMs(fault.finding, evidence);
    return { present, ended, actions, isBeingLocated, isMeasured: (node) => measured.has(node) };
  };
}

function linkOf({ finding }: Fault): string {
  return finding.nodes.toSorted().join(" ");
}
