/** Builds properly signed and verified traffic reports for tests. */
import { verifyStatement, signRecord, type Signed } from "../../src/beacon/records/envelope.js";
import {
  USAGE,
  type UsageRow,
  type PeerWorkloadTraffic,
  type UsageStatement,
} from "../../src/beacon/proofs/usage-record.js";
import { identity, NOW_MS, type TestIdentity } from "./records.js";

export const PERIOD_MS = 60_000;
export const START_MS = Math.floor(NOW_MS / PERIOD_MS) * PERIOD_MS;
export const ALLOCATION = "0a9b4c8d-0000-4000-8000-112233445566";
export const keyOf = (by: TestIdentity): string => Buffer.from(by.publicKey).toString("hex");

export function row(fields: Partial<UsageRow> = {}): UsageRow {
  return {
    allocation: ALLOCATION,
    job: "web",
    namespace: "default",
    priceMicroUsdPerGb: 10_000,
    meteredMs: PERIOD_MS,
    bytesIn: 1_000_000,
    bytesOut: 50_000_000,
    peers: [],
    ...fields,
  };
}

export function seenOf(by: TestIdentity, fields: Partial<PeerWorkloadTraffic> = {}): PeerWorkloadTraffic {
  return {
    key: keyOf(by),
    node: "node-1",
    allocation: ALLOCATION,
    meteredMs: PERIOD_MS,
    bytesIn: 0,
    bytesOut: 0,
    ...fields,
  };
}

export function statement(
  fields: Partial<UsageStatement> = {},
  by: TestIdentity = identity(1),
): Signed<UsageStatement> {
  const record = {
    node: "node-1",
    datacenter: "dc1",
    epoch: 1,
    issuedAtMs: START_MS + PERIOD_MS,
    periodStartMs: START_MS,
    periodMs: PERIOD_MS,
    part: 0,
    untilMs: START_MS + PERIOD_MS,
    rows: [row()],
    seen: [],
    ...fields,
  };
  const opened = verifyStatement(USAGE, signRecord(USAGE, record, by));
  if (!opened.ok) throw new Error(`${opened.reason}: ${opened.detail}`);
  return opened.signed;
}
