/** Builds a small cluster with signed faults and silences, for the tests of silences. */
import { withNetworkValues } from "../../src/beacon/quality/peer-measurements.js";
import type { LinkFault } from "../../src/beacon/records/record.js";
import { silenceId } from "../../src/beacon/silence-codec.js";
import type { Silence, SilenceTarget } from "../../src/beacon/silence.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { attachSilences } from "../../src/sidecar/view/silence-reader.js";
import { linkedView, linkReportAbout } from "./links.js";
import { NOW_MS } from "./records.js";

const NUMBERS = [1, 2, 3, 4, 5];
export const DOWN: Partial<NodeView> = { alive: false, fault: { what: "node-down", sinceMs: NOW_MS - 120_000 } };

/** The fault is on all links of a node, as in "3", or on one link, as in "1-3". */
export type PlacedFault = readonly [where: string, fault: Omit<LinkFault, "sinceMs"> & { sinceMs?: number }];

export function silence(target: SilenceTarget, kind: string, more: Partial<Silence> = {}): Silence {
  const untilMs = NOW_MS + 3_600_000;
  return { id: silenceId(target, kind), mode: "silenced", target, kind, untilMs, reason: "", ...more };
}

/** Returns five nodes that measure each other. node-4 and node-5 have the metadata `site=office`. */
export function silencedCluster(
  faults: readonly PlacedFault[],
  silences: readonly Silence[] = [],
  changes: Record<number, Partial<NodeView>> = {},
): NodeView[] {
  const faultsOf = (a: number, b: number): LinkFault[] =>
    faults
      .filter(([where]) => where.split("-").every((end) => [a, b].includes(Number(end))))
      .map(([, fault]) => ({ sinceMs: NOW_MS - 120_000, ...fault }));
  const reportsOf = (own: number) =>
    NUMBERS.filter((peer) => peer !== own).map((peer) =>
      linkReportAbout(peer, { faults: faultsOf(own, peer), scanned: { paths: 32, packetBytes: 1_500, tcp: true } }),
    );
  const views = withNetworkValues(
    NUMBERS.map((own) => linkedView(own, reportsOf(own), {}, changes[own])),
    NOW_MS,
  );
  const office = ["node-4", "node-5"].map((node) => ({
    node,
    nodeId: "",
    datacenter: "",
    address: "",
    nodeMeta: { site: "office" },
  }));
  attachSilences(views, silences, office);
  return views;
}
