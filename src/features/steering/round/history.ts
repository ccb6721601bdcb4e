/**
 * Moves the older actions out of the ledger, into an archive with a KV key of its own. The leader writes the whole ledger
 * several times for each move, but the archive only once for dozens of them. The archive is a ledger that has only actions.
 * It is compressed with gzip, because each reader of the leader's state lists all of its keys.
 */
import { gunzipSync, gzipSync } from "node:zlib";
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import { archiveKey } from "../../placement/leader/ledger-key.js";
import { encodeLedger, type Ledger, type LedgerAction, parseLedger } from "../ledger.js";

const MIN_ACTIONS_IN_LEDGER = 100;
const MIN_BATCH = 50;
/** After a zone's return, 200 jobs of twelve allocations make 800 moves. */
const MAX_ARCHIVED_ACTIONS = 1_000;
const MAX_ARCHIVE_BYTES = 4 * 2 ** 20;
/** A move has its outcome by then, unless the leader has lost track of it. */
const MAX_OPEN_MOVE_MS = 2 * 3_600_000;

/** Returns the ledger with the actions added, and without those that are due for the archive. */
export function appendToHistory(ledger: Ledger, added: readonly LedgerAction[], nowMs: number) {
  const all = [...ledger.actions, ...added];
  const isSettled = ({ outcome, atMs }: LedgerAction) => outcome !== "moving" || nowMs - atMs > MAX_OPEN_MOVE_MS;
  const older = all.slice(0, -MIN_ACTIONS_IN_LEDGER).filter(isSettled);
  const due = older.length >= MIN_BATCH ? older : [];
  return { ledger: { ...ledger, actions: all.filter((one) => !due.includes(one)) }, due };
}

/** Returns false if another process has written the archive meanwhile. Rejects with ConsulError. */
export async function addToArchive(
  consul: Pick<ConsulApi, "kvGet" | "kvPut">,
  datacenter: string,
  added: readonly LedgerAction[],
  options: CallOptions,
): Promise<boolean> {
  const key = archiveKey(datacenter);
  const { value: entry } = await consul.kvGet(key, options);
  const actions = withArchive(entry?.value, added).slice(-MAX_ARCHIVED_ACTIONS);
  const value = gzipSync(encodeLedger({ notes: [], moves: [], actions }));
  return consul.kvPut(key, value, { ...options, cas: entry?.modifyIndex ?? "0" });
}

/** Returns the archived actions, and then the `newer` ones. An invalid archive counts as empty. */
export function withArchive(archive: Uint8Array | undefined, newer: readonly LedgerAction[]): LedgerAction[] {
  // An action is archived before it leaves the ledger, so it is in both if the ledger's write has failed.
  const keyOf = ({ atMs, node, what, allocationId }: LedgerAction) => JSON.stringify([atMs, node, what, allocationId]);
  const known = new Set(newer.map(keyOf));
  return [...parseArchive(archive).filter((one) => !known.has(keyOf(one))), ...newer];
}

function parseArchive(archive: Uint8Array | undefined): readonly LedgerAction[] {
  try {
    return archive ? parseLedger("", gunzipSync(archive, { maxOutputLength: MAX_ARCHIVE_BYTES })).actions : [];
  } catch {
    return [];
  }
}
