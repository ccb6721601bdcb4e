/** Formats the policies stored in Consul KV as table rows and as JSON. */
import type { Signed } from "../../../beacon/records/envelope.js";
import { PUT_BY_COMMAND, type StoredPolicy, type verifyStoredPolicy } from "../../../policy/stored-policy.js";
import { type Columns, layOutTable, type TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { formatIsoTime } from "../../terminal/format-values.js";
import { wrapWords } from "../../terminal/wrap.js";

export interface ListedPolicy {
  name: string;
  opened: ReturnType<typeof verifyStoredPolicy>;
  /** Names the trusted node whose key signed the policy. It is undefined if no trusted node has that key. */
  node: string | undefined;
}

const verifiedPolicyCell =
  (write: (record: StoredPolicy) => string) =>
  ({ opened }: ListedPolicy): string | undefined =>
    opened.ok ? write(opened.signed.record) : undefined;
const COLUMNS: Columns<ListedPolicy> = {
  name: { isLeftAligned: true },
  kind: { cell: verifiedPolicyCell(({ kind }) => kind), isLeftAligned: true },
  bytes: { cell: verifiedPolicyCell(({ sizeBytes }) => `${sizeBytes}`) },
  sha256: { cell: verifiedPolicyCell(({ hash }) => hash), isLeftAligned: true, shrinkOrder: 1 },
  put: {
    cell: verifiedPolicyCell(({ putAtMs }) => formatIsoTime(putAtMs).replace(/\.\d+Z$/, "Z")),
    isLeftAligned: true,
    dropOrder: 2,
  },
  by: { cell: verifiedPolicyCell(({ putBy }) => putBy), isLeftAligned: true, dropOrder: 1 },
  signed: {
    heading: "SIGNED BY",
    cell: ({ opened, node }) =>
      opened.ok ? (node ?? otherSigner(opened.signed)) : `FAILS VERIFICATION: ${opened.reason}`,
    isLeftAligned: true,
    shrinkOrder: 2,
  },
};

function otherSigner({ record, beaconId }: Signed<StoredPolicy>): string {
  return record.putBy === PUT_BY_COMMAND ? "a command" : `unknown key ${beaconId}`;
}

/** Renders the table without a trailing newline. */
export function policyTable(policies: readonly ListedPolicy[], options: TableOptions): string {
  if (policies.length === 0) return "No policies are stored. To store one, run `hypercore policy put FILE`.";
  return layOutTable(COLUMNS, policies, options).lines.join("\n");
}

export function shippedPoliciesText(
  shipped: readonly string[],
  stored: readonly ListedPolicy[],
  { columns }: TableOptions,
): string {
  const names = shipped.map((name) =>
    stored.some((policy) => policy.name === name) ? `${name} (replaced by the stored one)` : name,
  );
  return wrapWords(`Shipped policies: ${names.join(", ")}. \`hypercore policy get NAME\` prints one.`, columns).join(
    "\n",
  );
}

export function listedPolicyDocument({ name, opened, node }: ListedPolicy): object {
  if (opened.ok) return { verified: true, ...storedPolicyDocument(opened.signed, node), detail: null };
  return { verified: false, name, detail: `${opened.reason}: ${opened.detail}` };
}

export function storedPolicyDocument({ record, key, beaconId }: Signed<StoredPolicy>, node?: string): object {
  return { ...record, signedBy: { publicKey: key.hex, beaconId, node: node ?? null } };
}

export function storedPolicyText({ record, key }: Signed<StoredPolicy>): string {
  const { name, kind, sizeBytes, hash, putBy } = record;
  return printable(`${name}: ${kind}, ${sizeBytes} bytes, sha256 ${hash}, put by ${putBy}, signed by ${key.hex}`);
}
