/** Verifies traffic reports and monthly totals against the keys of their nodes, and lists those that fail. Pure. */
import {
  MONTHLY_TOTAL,
  type MonthlyTotal,
  monthlyTotalKey,
  parseMonthStart,
} from "../../../beacon/proofs/monthly-total.js";
import { type TrustedKeysAndRotations, untrustedKeyReason } from "../../../beacon/proofs/proof-file.js";
import { extractSignedUsageBytes, USAGE, usageKey, type UsageStatement } from "../../../beacon/proofs/usage-record.js";
import { usagePrefix } from "../../../beacon/records/consul-documents.js";
import { type Signed, type VerifiedStatement, verifyStatement } from "../../../beacon/records/envelope.js";
import type { Rotation } from "../../../beacon/records/rotation.js";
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
}

/** The unverified documents that a query needs from one node. */
export interface NodeUsage extends BilledNode, NodeKeys {
  documents: readonly StoredDocument[];
  /** The node probably runs no jobs. A bill expects no reports from the node, but names it as left out. */
  isAssumedJobless?: boolean;
}

/** The verified records, and the reasons why the others are not used. */
export class VerifiedUsage {
  statements: Signed<UsageStatement>[] = [];
  months: Signed<MonthlyTotal>[] = [];
  rejected: { name: string; reason: string }[] = [];

  addNode({ node, datacenter, trustedKey, rotations, documents }: NodeUsage): this {
    for (const { name, value } of documents) {
      const sealed = extractSignedUsageBytes(value);
      const trustIfStoredAt = (key: string) => {
        if (key !== name || !key.startsWith(usagePrefix(datacenter, node)))
          return "is stored under another report's key";
        if (trustedKey === undefined) return `no pinned or allowed key of ${node} is known`;
        return { trusted: new Set([trustedKey]), rotations };
      };
      if (sealed === null) this.rejected.push({ name, reason: "is not a traffic report" });
      else if (parseMonthStart(name) === undefined)
        this.add(this.statements, name, verifyStatement(USAGE, sealed), (record) => trustIfStoredAt(usageKey(record)));
      else
        this.add(this.months, name, verifyStatement(MONTHLY_TOTAL, sealed), (record) =>
          trustIfStoredAt(monthlyTotalKey(record, name.slice(name.lastIndexOf(".") + 1))),
        );
    }
    return this;
  }

  /** Adds a record to `accepted` or rejects it. `trustOf` returns the trusted keys, or a reason to reject it. */
  add<R extends UsageStatement | MonthlyTotal>(
    accepted: Signed<R>[],
    name: string,
    opened: VerifiedStatement<R>,
    trustOf: (record: R) => TrustedKeysAndRotations | string,
  ): void {
    if (!opened.ok) return void this.rejected.push({ name, reason: `${opened.reason}: ${opened.detail}` });
    const trust = trustOf(opened.signed.record);
    const reason = typeof trust === "string" ? trust : untrustedKeyReason(opened.signed, trust);
    if (reason === undefined) accepted.push(opened.signed);
    else this.rejected.push({ name, reason });
  }
}
