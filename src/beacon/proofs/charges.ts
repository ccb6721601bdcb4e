/** Computes what reported traffic costs. A charge is the traffic with one kind of destination, and its amount. Pure. */
import { groupBy } from "../../base/group-by.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { destinationName, type Price } from "../records/prices.js";
import type { Charge } from "./monthly-total.js";
import type { ByteCounts, PricedTraffic, UsageRow, UsageStatement } from "./usage-record.js";

/** Releases up to 0.4 do not report where traffic went. */
export const NO_DESTINATION = "";

/** The traffic has the price and the mark of `fallback`, unless it has its own. */
export function chargeOf(traffic: ByteCounts & Partial<PricedTraffic>, fallback: Price = {}): Charge {
  const { to, range, bytesIn, bytesOut } = traffic;
  const { priceMicroUsdPerGb = fallback.priceMicroUsdPerGb, isDefaultPrice = fallback.isDefaultPrice } = traffic;
  const charge: Charge = {
    destination: to === undefined ? NO_DESTINATION : destinationName({ to, range }),
    bytesIn,
    bytesOut,
    unsetPriceBytes: isDefaultPrice && to !== "same-node" ? bytesIn + bytesOut : 0,
    isIncomingCharged: bytesIn > 0 && (priceMicroUsdPerGb ?? 0) > 0,
  };
  if (priceMicroUsdPerGb !== undefined) {
    charge.priceMicroUsdPerGb = priceMicroUsdPerGb;
    charge.amountFemtoUsd = BigInt(priceMicroUsdPerGb) * (BigInt(bytesIn) + BigInt(bytesOut));
  }
  return charge;
}

/** Splits the row into its destinations, its peers with a price of their own, and the rest. No charge is empty. */
export function chargesOfRow(row: UsageRow, report: UsageStatement): Charge[] {
  const parts = [...(row.destinations ?? []), ...row.peers.filter((peer) => peer.priceMicroUsdPerGb !== undefined)];
  const rest = (way: "bytesIn" | "bytesOut") => parts.reduce((left, part) => left - part[way], row[way]);
  const price = omitUndefined({ priceMicroUsdPerGb: row.priceMicroUsdPerGb, isDefaultPrice: report.isDefaultPrice });
  return [{ bytesIn: rest("bytesIn"), bytesOut: rest("bytesOut") }, ...parts]
    .filter(({ bytesIn, bytesOut }) => bytesIn !== 0 || bytesOut !== 0)
    .map((part) => chargeOf(part, price));
}

export type ChargeSum = Omit<Charge, "destination">;

/** Returns the amount of the bytes that had a price, in 1e-15 US dollars. */
export function pricedAmountOf({ amountFemtoUsd, pricedFemtoUsd }: ChargeSum): bigint {
  return amountFemtoUsd ?? pricedFemtoUsd ?? 0n;
}

/** Returns how many bytes had no price, as while a price script fails. */
export function unpricedBytesOf({ amountFemtoUsd, unpricedBytes, bytesIn, bytesOut }: ChargeSum): number {
  return amountFemtoUsd === undefined ? (unpricedBytes ?? bytesIn + bytesOut) : 0;
}

export function sumCharges(charges: readonly Charge[]): ChargeSum {
  const sum: ChargeSum = { bytesIn: 0, bytesOut: 0, unsetPriceBytes: 0, isIncomingCharged: false };
  let commonPrice = charges[0]?.priceMicroUsdPerGb;
  let pricedFemtoUsd = 0n;
  for (const charge of charges) {
    sum.bytesIn += charge.bytesIn;
    sum.bytesOut += charge.bytesOut;
    sum.unsetPriceBytes += charge.unsetPriceBytes;
    sum.isIncomingCharged ||= charge.isIncomingCharged;
    pricedFemtoUsd += pricedAmountOf(charge);
    if (charge.amountFemtoUsd === undefined) sum.unpricedBytes = (sum.unpricedBytes ?? 0) + unpricedBytesOf(charge);
    if (charge.priceMicroUsdPerGb !== commonPrice) commonPrice = undefined;
  }
  if (commonPrice !== undefined) sum.priceMicroUsdPerGb = commonPrice;
  if (sum.unpricedBytes === undefined) sum.amountFemtoUsd = pricedFemtoUsd;
  else sum.pricedFemtoUsd = pricedFemtoUsd;
  return sum;
}

export function sumChargesByDestination(charges: readonly Charge[]): Charge[] {
  const groups = groupBy(charges, ({ destination }) => destination);
  if (groups.length === charges.length) return [...charges];
  return groups.map((group) => ({ destination: group[0].destination, ...sumCharges(group) }));
}
