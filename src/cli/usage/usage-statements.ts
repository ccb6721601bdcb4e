/**
 * Reads traffic reports from a sidecar's state directory or from saved `cluster usage --json` output. Each report is
 * verified against its node's key, and those that fail are listed as rejected.
 */
import { type VerifiedStatement, verifyStatement } from "../../beacon/records/envelope.js";
import { groupBy } from "../../base/group-by.js";
import { stringEnum, time } from "../../base/fields.js";
import { verifyRotation, type Rotation } from "../../beacon/records/rotation.js";
import { PIN_TERMS } from "../../beacon/trust/pin-terms.js";
import { createFirstKeyLookup } from "../../beacon/trust/rotation-chain.js";
import { isWithinQuery, MONTHLY_TOTAL, type MonthlyTotal, monthlyTotalKey } from "../../beacon/proofs/monthly-total.js";
import { type Billed, dropSupersededReports, machineId } from "../../beacon/proofs/usage.js";
import {
  compareStatements,
  matchesUsageQuery,
  parsePeriodStart,
  USAGE,
  usageKey,
  type UsageQuery,
  type UsageStatement,
} from "../../beacon/proofs/usage-record.js";
import type { BillScope } from "../../features/traffic/bill/coverage.js";
import { nodeId, type UsageRecords } from "../../features/traffic/bill/rows.js";
import type { BillQuery } from "../../features/traffic/bill/stored-usage.js";
import { NODE_STATES, VerifiedUsage } from "../../features/traffic/bill/verify.js";
import { readExportFile } from "../../base/node/read-file.js";
import { SeriesDirectory, TRAFFIC_REPORTS } from "../../features/signed-series.js";
import { runAsDirectoryOwner } from "../identity/host-users.js";
import { readOwnIdentity } from "../identity/own-identity.js";
import { UsageError } from "../command/failure.js";
import { array, checked, lenient, object, optional, string } from "../../base/json/json-fields.js";

export interface CheckedStatements extends UsageRecords {
  /** Lists the reports that are not used, with the reason. */
  rejected: VerifiedUsage["rejected"];
  /** The key rotations that link the keys that signed the reports to the nodes' current keys. */
  rotations: readonly Rotation[];
  scope?: BillScope;
}

export function toCheckedStatements(
  { statements, months, rejected }: VerifiedUsage,
  rotations: readonly Rotation[],
  scope: BillScope,
): CheckedStatements {
  return {
    statements: statements.sort((a, b) => compareStatements(a.record, b.record)),
    months,
    rejected,
    rotations,
    scope,
  };
}

/** Reads the reports that this host's sidecar keeps on disk for a month. Throws StateError or CommandError. */
export function readStatementsFromStateDir(stateDir: string, query: UsageQuery): CheckedStatements {
  return runAsDirectoryOwner(stateDir, () => {
    const { publicKey, rotations } = readOwnIdentity(stateDir);
    const trust = { trusted: new Set([publicKey.toHex()]), rotations };
    const verified = new VerifiedUsage();
    const series = new SeriesDirectory(stateDir, TRAFFIC_REPORTS);
    const open = (name: string) => verifyStatement(USAGE, series.read(name) ?? new Uint8Array());
    const names = series.list();
    for (const name of names) {
      const place = { node: "", periodStartMs: parsePeriodStart(name) };
      // Only the period is checked, because all reports here belong to this node.
      if (!matchesUsageQuery({ fromMs: query.fromMs, toMs: query.toMs }, place)) continue;
      verified.add(verified.statements, `${stateDir}/usage/${name}`, open(name), () => trust);
    }
    return toCheckedStatements(verified, rotations, scopeOfReports(query, names.slice(-1).map(open)));
  });
}

/** The reports name the nodes, which a range without any report would not. Only a given range can end too early. */
function scopeOfReports(
  { fromMs, toMs }: UsageQuery,
  reports: readonly VerifiedStatement<UsageStatement>[],
): BillScope {
  const byNode = groupBy(
    reports.flatMap((report) => (report.ok ? report.signed.record : [])),
    nodeId,
  );
  const nodes = byNode.map(([{ node, datacenter }]) => ({ node, datacenter, state: "running" as const }));
  return { fromMs, toMs, readAtMs: fromMs === 0 && toMs === 0 ? 0 : Date.now(), nodes };
}

/**
 * Reads saved `cluster usage --json` output. `trusted` holds public keys in hex. Rejects with UsageError for other
 * files.
 */
export async function readStatementsFromFile(
  path: string,
  trusted: ReadonlySet<string>,
  query: UsageQuery & Partial<BillQuery>,
): Promise<CheckedStatements> {
  const { statements, months = [], scope, rotations: listed, pinTerms = [] } = parseUsageFile(path);
  const rotations = listed.map(([byOld, byNew], i) => {
    const opened = verifyRotation({ byOld: Buffer.from(byOld, "base64"), byNew: Buffer.from(byNew, "base64") });
    if (!opened.ok) throw new UsageError(`${path}: key rotation ${i + 1}: ${opened.reason}: ${opened.detail}`);
    return opened.rotation;
  });
  const terms = pinTerms.map((sealed, i) => {
    const opened = verifyStatement(PIN_TERMS, Buffer.from(sealed, "base64"));
    if (!opened.ok) throw new UsageError(`${path}: pin terms ${i + 1}: ${opened.reason}: ${opened.detail}`);
    return opened.signed;
  });
  const trust = { trusted, rotations, terms };
  const verified = new VerifiedUsage();
  const reports = statements.map(({ sealed }) => verifyStatement(USAGE, Buffer.from(sealed, "base64")));
  for (const [i, opened] of reports.entries()) {
    if (opened.ok && !matchesUsageQuery(query, opened.signed.record)) continue;
    const name = opened.ok ? usageKey(opened.signed.record) : `statement ${i + 1} of ${path}`;
    verified.add(verified.statements, name, opened, () => trust);
  }
  for (const [i, { sealed }] of months.entries()) {
    const opened = verifyStatement(MONTHLY_TOTAL, Buffer.from(sealed, "base64"));
    if (query.monthlyTotals === "never" || (opened.ok && !isWithinQuery(opened.signed.record, query))) continue;
    verified.add(verified.months, `monthly total ${i + 1} of ${path}`, opened, () => trust);
  }
  rejectAmbiguousSigners(verified, rotations);
  const saved = scope ?? scopeOfReports(query, reports);
  return toCheckedStatements(verified, rotations, {
    fromMs: query.fromMs || saved.fromMs,
    toMs: query.toMs || saved.toMs,
    // A range that ends after the export lacks the time since then.
    readAtMs: Math.max(saved.readAtMs, Math.min(query.toMs, Date.now())),
    nodes: saved.nodes.filter(({ node }) => node === (query.node ?? node)),
    assumedJobless: (saved.assumedJobless ?? []).filter((node) => node === (query.node ?? node)),
  });
}

/**
 * Rejects the reports of a key that signs for two nodes, and of a node that two unrelated keys sign for. This check is
 * needed because the keys given with --trust are not bound to node names. A predecessor counts as the key that names it.
 */
function rejectAmbiguousSigners(verified: VerifiedUsage, rotations: readonly Rotation[]): void {
  const first = createFirstKeyLookup(rotations);
  const namesOf = (one: Billed<UsageStatement | MonthlyTotal>) => [
    nodeId(one.record),
    first((one.predecessor?.terms ?? one).key.hex),
  ];
  const records = [...verified.statements, ...verified.months];
  const names = groupBy(records.map(namesOf), String).flatMap(([pair]) => pair);
  const doubted = new Set(
    groupBy(names, String)
      .filter((uses) => uses.length > 1)
      .flat(),
  );
  const isClear = (one: Billed<UsageStatement | MonthlyTotal>) => !namesOf(one).some((name) => doubted.has(name));
  for (const { record, key } of records.filter((one) => !isClear(one)))
    verified.rejected.push({
      name: "coverage" in record ? monthlyTotalKey(record, key.hex) : usageKey(record),
      reason: `signed by key ${key.hex}: this key signs for two nodes, or two keys sign for this node`,
    });
  verified.statements = verified.statements.filter(isClear);
  verified.months = verified.months.filter(isClear);
}

/**
 * Returns the traffic reports whose `previousHash` is not the hash of the machine's preceding report. A mismatch means
 * that the preceding report was replaced.
 */
export function hashChainBreaks(
  statements: readonly Billed<UsageStatement>[],
): { node: string; datacenter: string; periodStartMs: number }[] {
  const lastHashes = new Map<string, string>();
  return dropSupersededReports(statements).flatMap((report) => {
    const { node, datacenter, periodStartMs, previousHash } = report.record;
    const before = lastHashes.get(machineId(report));
    lastHashes.set(machineId(report), report.hash);
    return before === undefined || before === previousHash ? [] : [{ node, datacenter, periodStartMs }];
  });
}

const textPair = checked<[string, string]>("a pair", (pair) => array(string).read(pair).length === 2);
const billedNode = object({ node: string, datacenter: string, state: stringEnum(NODE_STATES) });
const usageFile = object({
  statements: lenient(array(object({ sealed: string }))),
  rotations: lenient(array(textPair)),
  pinTerms: optional(array(string)),
  months: optional(array(object({ sealed: string }))),
  scope: lenient(
    object({
      fromMs: time,
      toMs: time,
      readAtMs: time,
      nodes: array(billedNode),
      assumedJobless: optional(array(string)),
    }),
  ),
});

function parseUsageFile(path: string) {
  const { statements, rotations, ...rest } = lenient(usageFile).read(readExportFile(path)) ?? {};
  if (statements !== undefined && rotations !== undefined) return { statements, rotations, ...rest };
  const missing = statements === undefined ? "signed reports" : "list of key rotations";
  throw new UsageError(`${path} is not a file of cluster usage --json: it has no ${missing}`);
}
