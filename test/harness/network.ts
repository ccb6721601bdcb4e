/**
 * Builds the statements that nodes send to a federation server: a sealed beacon, and an attestation of a nonce with the
 * same sequence number.
 */
import { ATTESTATION } from "../../src/beacon/trust/attestation.js";
import type { AllowList } from "../../src/beacon/trust/allow-list.js";
import { BEACON, signRecord } from "../../src/beacon/records/envelope.js";
import type { MemberStatement } from "../../src/features/federation/record.js";
import type { Beacon } from "../../src/beacon/records/record.js";
import { MemberStore } from "../../src/features/federation/member-store.js";
import { Nonces } from "../../src/features/federation/nonces.js";
import { beacon, identity, NOW_MS, type TestIdentity } from "./records.js";

export const NETWORK_IDENTITY = identity(99);

/** These allow-lists admit node-1 of dc1 with test key 1, and node-1 of dc2 with test key 2. */
export const MEMBER_LISTS: AllowList[] = [1, 2].map((n) => ({
  datacenter: `dc${String(n)}`,
  serial: 1,
  issuedAtMs: NOW_MS,
  nodes: [{ node: "node-1", publicKey: Buffer.from(identity(n).publicKey).toString("hex") }],
}));

export function statement(
  nonce: Uint8Array,
  by = 1,
  overrides: Partial<Beacon> = {},
  attestedBy: TestIdentity = identity(by),
): MemberStatement {
  const record = beacon({ node: "node-1", datacenter: `dc${String(by)}`, ...overrides });
  const { node, datacenter, epoch, sequence, issuedAtMs, validityMs } = record;
  const attestation = {
    node,
    datacenter,
    epoch,
    sequence,
    issuedAtMs,
    validityMs,
    type: "STATE_HASH" as const,
    nonce: Buffer.from(nonce).toString("hex"),
    nodeId: "5f3c2d1e-0a9b-4c8d-8e7f-112233445566",
    stateHash: "ab".repeat(32),
  };
  return {
    sealedBeacon: signRecord(BEACON, record, identity(by)),
    sealedAttestation: signRecord(ATTESTATION, attestation, attestedBy),
  };
}

/** Returns a federation server's member store and nonces, with a clock that the test advances through `at`. */
export function someNetwork(lists: AllowList[] = MEMBER_LISTS) {
  const at = { nowMs: NOW_MS, monoMs: 1_000 };
  const clock = { nowMs: () => at.nowMs, monoMs: () => at.monoMs };
  const nonces = new Nonces(clock.monoMs);
  return {
    at,
    clock,
    nonces,
    memberStore: new MemberStore({ lists, nonces, identity: NETWORK_IDENTITY, clock }),
  };
}
