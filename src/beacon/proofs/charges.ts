/** Computes what reported traffic costs. A charge is the traffic with one kind of destination, and its amount. Pure. */
import { groupBy } from "../group-by.js";
import { omitUndefined } from "../omit-undefined.js";
import { destinationName } from "../records/prices.js";
import type { Charge } from "./monthly-total.js";
import type { PricedTraffic, UsageRow, UsageStatement } from "./usage-record.js";

/** Releases up to 0.4 do not report where traffic went. */
export const NO_DESTINATION = "";

export function chargeOf(traffic: Omit<PricedTraffic, "to"> & Partial<PricedTraffic>): Charge {
  const { to, bytesIn, bytesOut, priceMicroUsdPerGb, isDefaultPrice } = traffic;
  return {
    destination: to === undefined ? NO_DESTINATION : destinationName({ ...traffic, to }),
    bytesIn,
    bytesOut,
    unsetPriceBytes: isDefaultPrice && to !== "same-node" ? bytesIn + bytesOut : 0,
    isIncomingCharged: bytesIn > 0 && (priceMicroUsdPerGb ?? 0) > 0,
    ...(priceMicroUsdPerGb !== undefined && {
      priceMicroUsdPerGb,
      amountFemtoUsd: BigInt(priceMicroUsdPerGb) * (BigInt(bytesIn) + BigInt(bytesOut)),
    }),
  };
}

/** Splits the row into its destinations, its peers with a price of their own, and the rest. No charge is empty. */
export function chargesOfRow(row: UsageRow, report: UsageStatement): Charge[] {
  const parts = [...(row.destinations ?? []), ...row.peers.filter((peer) => peer.priceMicroUsdPerGb !== undefined)];
  const rest = (way: "bytesIn" | "bytesOut") => parts.reduce((left, part) => left - part[way], row[way]);
  const price = omitUndefined({ priceMicroUsdPerGb: row.priceMicroUsdPerGb, isDefaultPrice: report.isDefaultPrice });
  return [{ bytesIn: rest("bytesIn"), bytesOut: rest("bytesOut") }, ...parts]
    .filter(({ bytesIn, bytesOut }) => bytesIn !== 0 || bytesOut !== 0)
    .map((part) => chargeOf({ ...price, ...part }));
}

type ChargeSum = Omit<Charge, "destination">;

/** Returns the amount of the bytes that had a price, in 1e-15 US dollars. */
export function pricedAmountOf({ amountFemtoUsd, pricedFemtoUsd }: ChargeSum): bigint {
  return amountFemtoUsd ?? pricedFemtoUsd ?? 0n;
}

/** Returns how many bytes had no price, as while a price script fails. */
export function unpricedBytesOf({ amountFemtoUsd, unpricedBytes, bytesIn, bytesOut }: ChargeSum): number {
  return amountFemtoUsd === undefined ? (unpricedBytes ?? bytesIn + bytesOut) : 0;
}

export function sumCharges(charges: readonly Charge[]): ChargeSum {
  const price = charges[0]?.priceMicroUsdPerGb;
  const hasOnePrice = price !== undefined && charges.every((charge) => charge.priceMicroUsdPerGb === price);
  const hasAmount = charges.every((charge) => charge.amountFemtoUsd !== undefined);
  const pricedFemtoUsd = charges.reduce((sum, charge) => sum + pricedAmountOf(charge), 0n);
  const unpricedBytes = charges.reduce((sum, charge) => sum + unpricedBytesOf(charge), 0);
  return {
    bytesIn: charges.reduce((sum, charge) => sum + charge.bytesIn, 0),
    bytesOut: charges.reduce((sum, charge) => sum + charge.bytesOut, 0),
    unsetPriceBytes: charges.reduce((sum, charge) => sum + charge.unsetPriceBytes, 0),
    isIncomingCharged: charges.some((charge) => charge.isIncomingCharged),
    ...(hasOnePrice && { priceMicroUsdPerGb: price }),
    ...(hasAmount ? { amountFemtoUsd: pricedFemtoUsd } : { pricedFemtoUsd, unpricedBytes }),
  };
}

export function sumChargesByDestination(charges: readonly Charge[]): Charge[] {
  const groups = groupBy(charges, ({ destination }) => destination);
  return groups.map((group) => ({ destination: group[0].destination, ...sumCharges(group) }));
}
