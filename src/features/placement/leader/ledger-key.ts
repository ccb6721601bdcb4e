/** Names the KV key of the leader's ledger (steering/ledger.ts), which readers list together with its lock. */
import { placementPrefix } from "../../../beacon/records/consul-documents.js";

export function ledgerKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}eligibility`;
}

/** A reader that does not know the datacenter's name lists this KV prefix to find the ledger. */
export const LEDGERS_PREFIX = placementPrefix("").slice(0, -1);

export function isLedgerKey(key: string): boolean {
  return key === ledgerKey(datacenterOf(key));
}

/** The ledger's older actions (steering/round/history.ts). */
export function archiveKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}archive`;
}

export function isArchiveKey(key: string): boolean {
  return key === archiveKey(datacenterOf(key));
}

function datacenterOf(key: string): string {
  return key.slice(LEDGERS_PREFIX.length).split("/")[0] ?? "";
}
