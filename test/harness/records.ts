/**
 * Builds properly signed and verified records for tests. Keys are derived from a seed, so test vectors are
 * reproducible.
 */
import { createPrivateKey, createPublicKey, type KeyObject } from "node:crypto";
import {
  BEACON,
  verifyRecord,
  type VerifyContext,
  signRecord,
  STATE,
  type Verified,
} from "../../src/beacon/records/envelope.js";
import { isTrusted } from "../../src/beacon/trust/node-view.js";
import { type Pin, PinStore } from "../../src/beacon/trust/pins.js";
import type { Registry } from "../../src/beacon/trust/registry.js";
import type { Beacon, NodeState, Workload } from "../../src/beacon/records/record.js";
import { attachWorkloadBatches } from "../../src/beacon/records/consul-documents.js";
import { encodeBatches } from "../../src/beacon/records/codecs/workload-codec.js";

export const NOW_MS = 1_795_000_000_000;

export interface TestIdentity {
  publicKey: Uint8Array;
  privateKey: KeyObject;
}

/** OpenSSL takes about a millisecond to parse a key, and the tests ask for the same few keys all the time. */
const identities = new Map<number, TestIdentity>();

/** Returns the key pair for a number. */
export function identity(number: number): TestIdentity {
  const known = identities.get(number) ?? deriveIdentity(number);
  identities.set(number, known);
  return { privateKey: known.privateKey, publicKey: known.publicKey.slice() };
}

/** The PKCS #8 form of an Ed25519 key is a fixed prefix and the 32-byte seed (RFC 8410). */
function deriveIdentity(number: number): TestIdentity {
  const seed = number < 256 ? number : Buffer.from(new Uint32Array([number]).buffer);
  const der = Buffer.concat([Buffer.from("302e020100300506032b657004220420", "hex"), Buffer.alloc(32, seed)]);
  const privateKey = createPrivateKey({ key: der, format: "der", type: "pkcs8" });
  const jwk = createPublicKey(privateKey).export({ format: "jwk" });
  return { privateKey, publicKey: Uint8Array.from(Buffer.from(jwk.x ?? "", "base64url")) };
}

export function beacon(overrides: Partial<Beacon> = {}): Beacon {
  return {
    node: "provider-fra1-rack07-12", // The beacon's size budget assumes a name of 23 characters.
    datacenter: "dc1",
    epoch: 12,
    sequence: 4_321,
    issuedAtMs: NOW_MS,
    validityMs: 300_000,
    latency: { us: 12_350, source: "measured" },
    jitterUs: 1_000,
    lossRatio: 0.0012,
    queueDepth: 3,
    priceMicroUsdPerGb: 10_000,
    capabilities: ["container", "vm"],
    declaredReputation: 1,
    ...overrides,
  };
}

export function state(overrides: Partial<NodeState> = {}): NodeState {
  const { node, datacenter, epoch, sequence, issuedAtMs, validityMs } = beacon();
  return {
    node,
    datacenter,
    epoch,
    sequence,
    issuedAtMs,
    validityMs,
    nodeId: "5f3c2d1e-0a9b-4c8d-8e7f-112233445566",
    address: "192.0.2.17",
    workloads: [],
    ...overrides,
  };
}

export function workload(i: number): Workload {
  const id = `${String(i).padStart(8, "0")}-0a9b-4c8d-8e7f-112233445566`;
  return {
    id,
    job: `web-${String(i)}`,
    namespace: "default",
    taskGroup: "app",
    status: "running",
    createdAtMs: NOW_MS - 60_000,
  };
}

/** Returns workloads with placement data and a run record, so they are as large as in a cluster that uses placement. */
export function placedWorkloads(count: number, from = 0): Workload[] {
  return Array.from({ length: count }, (_, i) => {
    const n = String(from + i).padStart(20, "0");
    const proof = {
      hash: n.padStart(64, "a"),
      signature: n.padStart(128, "c"),
      issuedAtMs: NOW_MS,
      driver: "raw_exec",
      totals: { watchedMs: 3_600_000, gapMs: 0, restarts: 0 },
      cpuPpm: 12_000,
      memoryBytes: 33_554_432,
    };
    const source = {
      requestId: `request-${n}`,
      decisionId: n.padStart(32, "d"),
      generation: 1,
      imageRef: "docker://registry.example/app:1.27",
      cores: 1,
      memoryMb: 256,
      ports: [{ host: 8_080, workload: 80 }],
      allowOverlap: false,
    };
    return {
      ...workload(from + i),
      job: `ibrl-${n}`,
      source,
      proof,
      endpoints: [{ address: "192.0.2.17", port: 8_080 }],
    };
  });
}

export function context(overrides: Partial<VerifyContext> = {}): VerifyContext {
  return { nowMs: NOW_MS, skewMs: 10_000, datacenter: "dc1", ...overrides };
}

/** Signs a beacon and verifies it. Throws if verification fails. */
export function verifiedBeacon(
  overrides: Partial<Beacon> = {},
  by = identity(1),
  at: Partial<VerifyContext> = {},
): Verified<Beacon> {
  const opened = verifyRecord(
    BEACON,
    signRecord(BEACON, beacon(overrides), by),
    context({ nowMs: overrides.issuedAtMs ?? NOW_MS, ...at }),
  );
  if (!opened.ok) throw new Error(`${opened.reason}: ${opened.detail}`);
  return opened.verified;
}

/** Signs and verifies a state, including any workloads that are stored in separate batches. */
export function verifiedState(overrides: Partial<NodeState> = {}, by = identity(1)): Verified<NodeState> {
  const opened = verifyRecord(
    STATE,
    signRecord(STATE, state(overrides), by),
    context({ nowMs: overrides.issuedAtMs ?? NOW_MS }),
  );
  const whole = opened.ok ? attachWorkloadBatches(opened.verified, encodeBatches(overrides.workloads ?? [])) : opened;
  if (!whole.ok) throw new Error(`${whole.reason}: ${whole.detail}`);
  return whole.verified;
}

/** Returns the pin store of a reader whose token cannot read the pins in KV, so it trusts each node's first key. */
export function firstUsePins(pins: Iterable<Pin> = [], onLearned?: (pins: readonly Pin[]) => void): PinStore {
  const book = new PinStore(pins, onLearned);
  book.reconcileVisible("dc1", []);
  return book;
}

/** Returns the names of the nodes whose records are trusted and have not expired. */
export function trustedNodes(registry: Registry, monoMs: number): string[] {
  return [...registry.entries()]
    .map(({ verified }) => verified.record.node)
    .filter((node) => isTrusted(registry.trustOf(node, monoMs).trust));
}
