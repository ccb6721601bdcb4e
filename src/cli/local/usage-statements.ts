/**
 * Reads traffic reports from the cluster, a sidecar's state directory, or saved `cluster usage --json` output. Each
 * report is verified against its node's key, and those that fail are listed as rejected.
 */
import { type VerifiedStatement, verifyStatement, type Signed } from "../../beacon/records/envelope.js";
import { isTrusted } from "../../beacon/trust/node-view.js";
import { untrustedKeyReason, type TrustedKeysAndRotations } from "../../beacon/proofs/proof-file.js";
import { verifyRotation, type Rotation } from "../../beacon/records/rotation.js";
import { createFirstKeyLookup } from "../../beacon/trust/rotation-chain.js";
import { dropSupersededReports } from "../../beacon/proofs/usage.js";
import {
  compareStatements,
  matchesUsageQuery,
  parsePeriodStart,
  extractSignedUsageBytes,
  USAGE,
  usageKey,
  type UsageQuery,
  type UsageStatement,
} from "../../beacon/proofs/usage-record.js";
import type { PlacementSource } from "../sources/placement-source.js";
import { readNodes } from "../sources/source.js";
import { MAX_EXPORT_FILE_BYTES, readJsonFile } from "../../agents/read-file.js";
import { SeriesDirectory, TRAFFIC_REPORTS } from "../../features/run-records/signed-series.js";
import { runAsDirectoryOwner } from "./host-users.js";
import { readOwnIdentity } from "./own-identity.js";
import { UsageError } from "../command/failure.js";
import { array, checked, lenient, object, string } from "../../beacon/json-fields.js";

export interface CheckedStatements {
  statements: Signed<UsageStatement>[];
  /** Lists the reports that are not used, with the reason. */
  rejected: { name: string; reason: string }[];
  /** These key rotations link the keys that signed the reports to the nodes' current keys. */
  rotations: Rotation[];
}

/** Reads the reports from Consul KV through the source. Rejects with the source's errors. */
export async function readStatementsFromCluster(
  source: PlacementSource,
  query: UsageQuery,
): Promise<CheckedStatements> {
  const views = (await readNodes(source)).filter(({ trust, beacon }) => isTrusted(trust) && beacon !== undefined);
  const rotations = views.flatMap((view) => view.rotations ?? []);
  const read: CheckedStatements = { statements: [], rejected: [], rotations };
  for (const { name, value } of await source.stored.usage(query)) {
    const sealed = extractSignedUsageBytes(value);
    if (sealed === null) {
      read.rejected.push({ name, reason: "is not a traffic report" });
      continue;
    }
    acceptOrRejectStatement(read, name, verifyStatement(USAGE, sealed), ({ record }) => {
      const trusted = new Set(
        views.flatMap((view) =>
          view.name === record.node && view.datacenter === record.datacenter ? (view.beacon?.key.hex ?? []) : [],
        ),
      );
      return usageKey(record) === name ? { trusted, rotations } : "is stored under another report's key";
    });
  }
  return sortStatements(read);
}

/** Reads the reports that this host's sidecar keeps on disk for a month. Throws StateError or CommandError. */
export function readStatementsFromStateDir(stateDir: string, query: UsageQuery): CheckedStatements {
  return runAsDirectoryOwner(stateDir, () => {
    const { publicKey, rotations } = readOwnIdentity(stateDir);
    const trust = { trusted: new Set([Buffer.from(publicKey).toString("hex")]), rotations };
    const read: CheckedStatements = { statements: [], rejected: [], rotations };
    const series = new SeriesDirectory(stateDir, TRAFFIC_REPORTS);
    for (const name of series.list()) {
      const place = { node: "", periodStartMs: parsePeriodStart(name) };
      // Only the period is checked, because all reports here belong to this node.
      if (!matchesUsageQuery({ fromMs: query.fromMs, toMs: query.toMs }, place)) continue;
      const opened = verifyStatement(USAGE, series.read(name) ?? new Uint8Array());
      acceptOrRejectStatement(read, `${stateDir}/usage/${name}`, opened, () => trust);
    }
    return sortStatements(read);
  });
}

/**
 * Reads saved `cluster usage --json` output. `trusted` holds public keys in hex. Rejects with UsageError for other
 * files.
 */
export async function readStatementsFromFile(
  path: string,
  trusted: ReadonlySet<string>,
  query: UsageQuery,
): Promise<CheckedStatements> {
  const { statements, rotations: listed } = parseUsageFile(path);
  const rotations = listed.map(([byOld, byNew], i) => {
    const opened = verifyRotation({ byOld: Buffer.from(byOld, "base64"), byNew: Buffer.from(byNew, "base64") });
    if (!opened.ok) throw new UsageError(`${path}: key rotation ${i + 1}: ${opened.reason}: ${opened.detail}`);
    return opened.rotation;
  });
  const read: CheckedStatements = { statements: [], rejected: [], rotations };
  for (const [i, { sealed }] of statements.entries()) {
    const opened = verifyStatement(USAGE, Buffer.from(sealed, "base64"));
    if (opened.ok && !matchesUsageQuery(query, opened.signed.record)) continue;
    const name = opened.ok ? usageKey(opened.signed.record) : `statement ${i + 1} of ${path}`;
    acceptOrRejectStatement(read, name, opened, () => ({ trusted, rotations }));
  }
  return sortStatements(rejectAmbiguousSigners(read));
}

/**
 * Rejects the reports of a key that signs for two nodes, and of a node that two unrelated keys sign for. This check is
 * needed because the keys given with --trust are not bound to node names.
 */
function rejectAmbiguousSigners(read: CheckedStatements): CheckedStatements {
  const first = createFirstKeyLookup(read.rotations);
  const pairs = new Set(
    read.statements.map(({ record, key }) => JSON.stringify([`${record.datacenter}/${record.node}`, first(key.hex)])),
  );
  const all = [...pairs].map((pair) => JSON.parse(pair) as [string, string]);
  const doubted = new Set(all.flat().filter((one) => all.filter((pair) => pair.includes(one)).length > 1));
  const isDoubted = ({ record, key }: Signed<UsageStatement>) =>
    doubted.has(`${record.datacenter}/${record.node}`) || doubted.has(first(key.hex));
  return {
    ...read,
    statements: read.statements.filter((one) => !isDoubted(one)),
    rejected: [
      ...read.rejected,
      ...read.statements.filter(isDoubted).map((one) => ({
        name: usageKey(one.record),
        reason: `signed by key ${one.key.hex}: this key signs for two nodes, or two keys sign for this node`,
      })),
    ],
  };
}

/**
 * Returns the traffic reports whose `previousHash` is not the hash of the node's preceding report. A mismatch means
 * that the preceding report was replaced.
 */
export function hashChainBreaks(
  statements: readonly Signed<UsageStatement>[],
): { node: string; datacenter: string; periodStartMs: number }[] {
  const newest = dropSupersededReports(statements);
  return newest.flatMap(({ record }, i) => {
    const before = newest
      .slice(0, i)
      .findLast((one) => one.record.node === record.node && one.record.datacenter === record.datacenter);
    const fits = before === undefined || before.hash === record.previousHash;
    return fits ? [] : [{ node: record.node, datacenter: record.datacenter, periodStartMs: record.periodStartMs }];
  });
}

/** Adds a report to the accepted or the rejected list. `trustOf` returns the trusted keys, or a reason to reject it. */
function acceptOrRejectStatement(
  read: CheckedStatements,
  name: string,
  opened: VerifiedStatement<UsageStatement>,
  trustOf: (signed: Signed<UsageStatement>) => TrustedKeysAndRotations | string,
): void {
  if (!opened.ok) return void read.rejected.push({ name, reason: `${opened.reason}: ${opened.detail}` });
  const trust = trustOf(opened.signed);
  const reason = typeof trust === "string" ? trust : untrustedKeyReason(opened.signed, trust);
  if (reason === undefined) read.statements.push(opened.signed);
  else read.rejected.push({ name, reason });
}

function sortStatements(read: CheckedStatements): CheckedStatements {
  return { ...read, statements: read.statements.sort((a, b) => compareStatements(a.record, b.record)) };
}

const textPair = checked<[string, string]>("a pair", (pair) => array(string).read(pair).length === 2);
const usageFile = object({
  statements: lenient(array(object({ sealed: string }))),
  rotations: lenient(array(textPair)),
});

function parseUsageFile(path: string) {
  const { statements, rotations } = lenient(usageFile).read(readJsonFile(path, MAX_EXPORT_FILE_BYTES)) ?? {};
  if (statements !== undefined && rotations !== undefined) return { statements, rotations };
  const missing = statements === undefined ? "signed reports" : "list of key rotations";
  throw new UsageError(`${path} is not a file of cluster usage --json: it has no ${missing}`);
}
