/** Builds NodeViews from properly signed and verified records, for tests of the output. */
import type { Verified } from "../../src/beacon/records/envelope.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { Beacon, NodeState } from "../../src/beacon/records/record.js";
import { identity, NOW_MS, verifiedBeacon, verifiedState, workload } from "./records.js";

/** These values match the sample node in Vistara Hypercore's listing. Every value is known and measured. */
export const FULL_BEACON: Partial<Beacon> = {
  node: "node-1",
  latency: { us: 12_350, source: "measured" },
  jitterUs: 1_000,
  lossRatio: 0,
  queueDepth: 3,
  priceMicroUsdPerGb: 10_000,
  capabilities: ["vm", "container"],
};
/** A beacon can omit these fields. */
export type OptionalBeaconField =
  | "latency"
  | "jitterUs"
  | "lossRatio"
  | "queueDepth"
  | "priceMicroUsdPerGb"
  | "declaredReputation";

export interface ViewSpec {
  name?: string;
  /** The node's key is derived from this seed. */
  key?: number;
  beacon?: Partial<Beacon>;
  /** Removed from the sample beacon. */
  without?: readonly OptionalBeaconField[];
  /** The node has this many workloads. Null means that it does not run Nomad. */
  workloads?: number | null;
  view?: Partial<NodeView>;
  /** The beacon and the state get this timestamp. Readers that use the real clock need a recent one. */
  issuedAtMs?: number;
}

export function fullView({
  name = "node-1",
  key = 1,
  beacon = {},
  without = [],
  workloads = 2,
  view = {},
  issuedAtMs = NOW_MS,
}: ViewSpec = {}): NodeView {
  const by = identity(key);
  // verifiedBeacon fills in defaults, so omitted fields must be set to undefined explicitly.
  const absent = Object.fromEntries(without.map((field) => [field, undefined]));
  const record = { ...FULL_BEACON, node: name, issuedAtMs, ...beacon, ...absent } as Partial<Beacon>;
  return {
    name,
    id: `5f3a2b1c-0000-4000-8000-${String(key).padStart(12, "0")}`,
    address: `192.0.2.${String(key)}`,
    datacenter: "dc1",
    trust: "pinned",
    alive: true,
    beacon: verifiedBeacon(record, by),
    state: stateOf(name, workloads, issuedAtMs, by),
    reputation: { score: 1, observers: 3 },
    ...view,
  };
}

/** Returns the view of a node that is in Consul's catalog but has no sidecar. */
export function bareView(name: string, view: Partial<NodeView> = {}): NodeView {
  return {
    name,
    id: "9e8d7c6b-0000-4000-8000-000000000000",
    address: "192.0.2.99",
    datacenter: "dc1",
    trust: "no-sidecar",
    ...view,
  };
}

/** Returns the view without a reputation, as for a node that no peer has observed yet. */
export function unobserved(view: NodeView): NodeView {
  const { reputation: _, ...rest } = view;
  return rest;
}

function stateOf(
  node: string,
  workloads: number | null,
  issuedAtMs: number,
  by: ReturnType<typeof identity>,
): Verified<NodeState> {
  const listed = workloads === null ? undefined : Array.from({ length: workloads }, (_, i) => workload(i + 1));
  return verifiedState({ node, issuedAtMs, workloads: listed } as Partial<NodeState>, by);
}

/** A node that is short of CPU signs these fields. */
export const STARVED = {
  isTooBusy: true,
  starvedSinceMs: NOW_MS - 60_000,
  hostDelay: { p50Us: 10_000, p95Us: 55_000 },
} as const;
