/** Says what --nomad-eligibility does at present, from the ledger and the leader lock. Neither is signed. */
import { omitUndefined } from "../../../base/omit-undefined.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import type { StoredDocument } from "../../placement/stored-records.js";
import { isLeaderLockKey, parseLeaderLock } from "../../placement/leader/leader-lock.js";
import { parseLeaderReport } from "../../placement/leader/leader-report.js";
import { pauseEventsIn } from "../../placement/leader/pause-history.js";
import {
  type Failover,
  failoverLines,
  isFailoversKey,
  parseFailovers,
} from "../../placement/targets/stored-failovers.js";
import { actionsOf, type LedgerAction, parseLedger } from "../ledger.js";
import { withArchive } from "../round/history.js";
import type { NomadStatus } from "./nomad-status-fields.js";
import { isArchiveKey, isLedgerKey } from "../../placement/leader/ledger-key.js";

/** The node of a pause, which concerns all. */
const ALL_NODES = "*";

export type NomadReport = ReturnType<typeof nomadReportOf>;

/** Takes the result of `StoredRecords.eligibility()`, and ignores other documents. Throws LedgerError. */
export function nomadReportOf(documents: readonly StoredDocument[]) {
  const ledgers = documents.filter(({ name }) => isLedgerKey(name)).map(({ name, value }) => parseLedger(name, value));
  const lock = documents.find(({ name }) => isLeaderLockKey(name));
  const archive = documents.find(({ name }) => isArchiveKey(name))?.value;
  const failovers = documents.filter(({ name }) => isFailoversKey(name)).flatMap(({ value }) => parseFailovers(value));
  const leader = lock && parseLeaderLock(lock.value);
  const ineligible = ledgers
    .flatMap(({ notes }) => notes.filter(({ phase }) => phase === "ineligible"))
    .map(({ node, atMs, reason, isDryRun }) => ({ node, sinceMs: atMs, reason, isDryRun }));
  // Only a leader with the setting keeps its refusals up to date. A node stays ineligible without one.
  const declined = (leader?.mode === undefined ? [] : ledgers)
    .flatMap(({ refusals = [] }) => refusals.filter(({ untilMs }) => untilMs === undefined))
    .map(({ node, atMs, what, reason, isDryRun }) => ({ node, sinceMs: atMs, what, reason, isDryRun }));
  const controllerHost = leader?.node === CONTROLLER_NODE ? parseLeaderReport(lock?.value).host : undefined;
  const whoLeads = { leader: leader?.node ?? null, ...omitUndefined({ controllerHost }), mode: leader?.mode ?? null };
  return {
    status: { ...whoLeads, ineligible, declined } satisfies NomadStatus,
    /** The oldest action comes first. */
    actions: ledgers
      .flatMap((ledger) =>
        actionsOf({ ...ledger, actions: withArchive(archive, ledger.actions) }, ledger.following?.dryRuns),
      )
      .concat(failovers.map(failoverAction))
      .concat(pauseEventsIn(documents).map((event) => ({ ...event, node: ALL_NODES, isDryRun: false })))
      .sort((a, b) => a.atMs - b.atMs),
  };
}

function failoverAction(failover: Failover): LedgerAction {
  const { movedAtMs: atMs, node } = failover;
  return { atMs, node, what: "failover", reason: failoverLines(failover).join(" "), isDryRun: false };
}
