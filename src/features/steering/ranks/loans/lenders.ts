/** Finds what each borrower gets under one policy. It is pure. */
import { groupBy } from "../../../../base/group-by.js";
import type { NodeView } from "../../../../beacon/trust/node-view.js";
import type { ClientValues } from "../../../../policy/file/among.js";
import type { Place, Target } from "../../../placement/targets/target.js";
import { isGood, RANK, type Rank, type RankedClient, type Side } from "../rank.js";
import type { Standing } from "../standings.js";
import type { Loan } from "./loans.js";

/** The keys from which the sidecars' job takes a client's own prices. */
const PRICE_ATTRIBUTES = ["${meta.ibrl_price}", "${meta.ibrl_price_to}", "${meta.ibrl_price_from}"];

/** What a new client borrows: the standing of a measured neighbour (its lender), or else a fixed rank and side. */
export type Borrowed =
  | { lender: RankedClient; rank?: never; side?: never }
  | { lender?: never; rank: Rank; side?: Side };

export interface LendingView {
  policy: string;
  clients: readonly RankedClient[];
  /** The IDs of the clients that do not match the policy's selectors. */
  outsiders: ReadonlySet<string>;
  loans: ReadonlyMap<string, Loan>;
  nodes: readonly NodeView[];
  targets: readonly Target[];
  valuesOf: (clientId: string) => ClientValues;
}

/** Returns an entry for each loan, by the client's ID. */
export function lend(view: LendingView, standingOf: (client: RankedClient) => Standing): Map<string, Borrowed> {
  const { policy, clients, outsiders, loans, nodes, valuesOf } = view;
  const borrowed = new Map<string, Borrowed>();
  if (loans.size === 0) return borrowed;
  const signedLabels = new Map(nodes.map(({ name, state }) => [name, state?.record.zone]));
  const labelOf = ({ id, node = "" }: RankedClient) => signedLabels.get(node) ?? loans.get(id)?.label;
  const zoneOf = (client: RankedClient) => labelOf(client) ?? client.datacenter;
  const pricesOf = ({ id }: RankedClient) => PRICE_ATTRIBUTES.map((attribute) => valuesOf(id)(attribute) ?? "");
  const kindOf = (client: RankedClient) => JSON.stringify([client.pool, zoneOf(client), pricesOf(client)]);

  const measured = clients.filter(({ id }) => !loans.has(id));
  const refusedZones = new Set(measured.filter((one) => standingOf(one).state === "refused").map(zoneOf));
  const healthy = measured
    .filter((one) => standingOf(one).state === "good")
    .sort((a, b) => standingOf(a).scorePpm - standingOf(b).scorePpm);
  const medians = new Map(groupBy(healthy, kindOf).map((same) => [kindOf(same[0]), same[same.length >> 1]]));
  const isFar = farZoneTest(view, signedLabels);

  const borrow = (client: RankedClient): Borrowed => {
    const shown = client.ranks.get(policy);
    if (outsiders.has(client.id) || (shown !== undefined && !isGood(shown))) return { rank: RANK.noData };
    const lender = medians.get(kindOf(client));
    // A refused neighbour prevents a new loan. A running loan continues if it has a healthy lender.
    if (refusedZones.has(zoneOf(client)) && (shown === undefined || lender === undefined)) return { rank: RANK.noData };
    if (lender !== undefined) return { lender };
    const side = isFar(labelOf(client), client.datacenter) ? "far" : "near";
    const byZone = side === "far" ? RANK.next : RANK.best;
    // Without a lender, the effect of the client's own price is unknown, so its rank cannot become better than it is.
    const byPrice = pricesOf(client).some(Boolean) ? (shown ?? RANK.noData) : RANK.best;
    return { rank: Math.max(byZone, byPrice) as Rank, side };
  };
  for (const client of clients) if (loans.has(client.id)) borrowed.set(client.id, borrow(client));
  return borrowed;
}

/**
 * Returns a test of whether labels put a target outside a client's zone. A measured location does not count, because it
 * shifts to another zone when the target's own has no sidecar left.
 */
function farZoneTest({ targets, clients }: LendingView, signedLabels: ReadonlyMap<string, string | undefined>) {
  const datacenters = new Set(clients.map(({ datacenter }) => datacenter));
  const labelOf = ({ how, host = "", zone }: Place) =>
    how === "sidecar" || how === "measured" ? signedLabels.get(host) : zone;
  const zonesByTarget = targets.filter(({ places }) => places.length > 0).map(({ places }) => places.map(labelOf));
  return (label: string | undefined, datacenter: string) => {
    // A datacenter such as dc1 can span all zones, so it is compared only with another datacenter.
    const isOther = (zone: string | undefined) =>
      zone !== undefined && zone !== label && zone !== datacenter && (label !== undefined || datacenters.has(zone));
    return zonesByTarget.some((zones) => zones.every(isOther));
  };
}
