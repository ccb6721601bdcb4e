/** Verifies traffic reports and monthly totals against the keys of their nodes, and lists those that fail. Pure. */
import {
  MONTHLY_TOTAL,
  type MonthlyTotal,
  monthlyTotalKey,
  parseMonthStart,
} from "../../../beacon/proofs/monthly-total.js";
import { type TrustedKeysAndRotations, untrustedKeyReason } from "../../../beacon/proofs/proof-file.js";
import type { Billed } from "../../../beacon/proofs/usage.js";
import {
  extractSignedUsageBytes,
  inheritedUsageKey,
  USAGE,
  usageKey,
  type UsageStatement,
} from "../../../beacon/proofs/usage-record.js";
import { usagePrefix } from "../../../beacon/records/consul-documents.js";
import { type Signed, type VerifiedStatement, verifyStatement } from "../../../beacon/records/envelope.js";
import { isNotInFuture } from "../../../beacon/records/record.js";
import type { Rotation } from "../../../beacon/records/rotation.js";
import type { PinTerms } from "../../../beacon/trust/pin-terms.js";
import type { StoredDocument } from "../../placement/stored-records.js";

/** A `stopped` node is in Consul's catalog without a healthy sidecar. */
export const NODE_STATES = ["running", "stopped", "left"] as const;

export interface BilledNode {
  node: string;
  datacenter: string;
  /** A node that has a report after the range counts as running. */
  state: (typeof NODE_STATES)[number];
}

export interface NodeKeys {
  /** The pinned or allowed key in hex, or undefined if no key is trusted for the node. */
  trustedKey: string | undefined;
  rotations: readonly Rotation[];
  /** The terms of the node's pin, if they name earlier machines. */
  terms?: Signed<PinTerms> | undefined;
}

interface UsageTrust extends TrustedKeysAndRotations {
  /** The predecessors in these terms count only if the signer of the terms is trusted. */
  terms?: readonly Signed<PinTerms>[];
}

/** The unverified documents that a query needs from one node. */
export interface NodeUsage extends BilledNode, NodeKeys {
  documents: readonly StoredDocument[];
  /** The node probably runs no jobs. A bill expects no reports from the node, but names it as left out. */
  isAssumedJobless?: boolean;
}

/** The verified records, and the reasons why the others are not used. */
export class VerifiedUsage {
  statements: Billed<UsageStatement>[] = [];
  months: Billed<MonthlyTotal>[] = [];
  rejected: { name: string; reason: string }[] = [];

  addNode({ node, datacenter, trustedKey, rotations, terms, documents }: NodeUsage): this {
    for (const { name, value } of documents) {
      const sealed = extractSignedUsageBytes(value);
      const trustIfStoredAt = (key: string, signerHex: string) => {
        if (![key, inheritedUsageKey(key, signerHex)].includes(name) || !key.startsWith(usagePrefix(datacenter, node)))
          return "is stored under another report's key";
        if (trustedKey === undefined) return `no pinned or allowed key of ${node} is known`;
        return { trusted: new Set([trustedKey]), rotations, terms: terms ? [terms] : [] };
      };
      if (sealed === null) this.rejected.push({ name, reason: "is not a traffic report" });
      else if (parseMonthStart(name) === undefined)
        this.add(this.statements, name, verifyStatement(USAGE, sealed), ({ record, key }) =>
          trustIfStoredAt(usageKey(record), key.hex),
        );
      else
        this.add(this.months, name, verifyStatement(MONTHLY_TOTAL, sealed), ({ record, key }) =>
          trustIfStoredAt(monthlyTotalKey(record, name.slice(name.lastIndexOf(".") + 1)), key.hex),
        );
    }
    return this;
  }

  /** Adds a record to `accepted` or rejects it. `trustOf` returns the trusted keys, or a reason to reject it. */
  add<R extends UsageStatement | MonthlyTotal>(
    accepted: Billed<R>[],
    name: string,
    opened: VerifiedStatement<R>,
    trustOf: (signed: Signed<R>) => UsageTrust | string,
  ): void {
    if (!opened.ok) return void this.rejected.push({ name, reason: `${opened.reason}: ${opened.detail}` });
    const { signed } = opened;
    const trust = trustOf(signed);
    if (typeof trust === "string") return void this.rejected.push({ name, reason: trust });
    const predecessor = findPredecessor(signed, trust);
    const reason = predecessor
      ? lateRecordReason(signed.record, predecessor.untilMs)
      : untrustedKeyReason(signed, trust);
    if (reason === undefined) accepted.push(predecessor ? { predecessor, ...signed } : signed);
    else this.rejected.push({ name, reason });
  }
}

/** Returns the earlier machine that signed the record, if the name's trusted owner has named it. */
function findPredecessor(signed: Signed<UsageStatement | MonthlyTotal>, trust: UsageTrust) {
  const { node, datacenter } = signed.record;
  const terms = trust.terms?.find(({ record }) => record.node === node && record.datacenter === datacenter);
  if (terms === undefined) return undefined;
  // Terms have no epoch, so only the newest key of a chain of rotations may sign them.
  if (untrustedKeyReason({ ...terms, record: { node, datacenter, epoch: Infinity } }, trust) !== undefined)
    return undefined;
  const predecessor = terms.record.predecessors.find(
    ({ publicKey }) => untrustedKeyReason(signed, { ...trust, trusted: new Set([publicKey]) }) === undefined,
  );
  return predecessor && { terms, ...predecessor };
}

function lateRecordReason(record: UsageStatement | MonthlyTotal, replacedAtMs: number): string | undefined {
  if (isNotInFuture("coverage" in record ? record.lastPeriodMs : record.periodStartMs, replacedAtMs)) return undefined;
  return `signed by a machine that was replaced at ${new Date(replacedAtMs).toISOString()}, before this period`;
}
