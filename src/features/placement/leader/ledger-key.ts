/** Names the KV key of the leader's ledger (steering/ledger.ts), which readers list together with its lock. */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";

export function ledgerKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}eligibility`;
}

/** A reader that does not know the datacenter's name lists this KV prefix to find the ledger. */
export const LEDGERS_PREFIX = placementPrefix("").slice(0, -1);

export function isLedgerKey(key: string): boolean {
  return key === ledgerKey(key.slice(LEDGERS_PREFIX.length).split("/")[0] ?? "");
}
