import {
  type ExpectedAttestation,
  ATTESTATION,
  type Attestation,
  checkAttestation,
} from "../../../../src/beacon/trust/attestation.js";
import { BEACON, verifyStatement, signRecord, STATE } from "../../../../src/beacon/records/envelope.js";
import { AttestError, Attestor, type AttestationRequest } from "../../../../src/sidecar/view/attestor.js";
import type { SignedRecords } from "../../../../src/sidecar/self/self.js";
import { context, identity, NOW_MS, state, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";

const NONCE = "ab".repeat(32);
const runs = { ...workload(1), job: "web" };
const held = verifiedState({
  node: "node-1",
  workloads: [{ ...runs, id: "0000-old", status: "complete", createdAtMs: NOW_MS }, runs],
});
const at = (overrides = {}) => context({ node: "node-1", ...overrides });

let signed: [string, number][];
function attestor(
  sealed: SignedRecords | undefined = { beacon: verifiedBeacon({ node: "node-1" }), state: held },
): Attestor {
  signed = [];
  return new Attestor({
    self: { records: sealed, identity: identity(1) },
    clock: { nowMs: () => NOW_MS + 5, monoMs: () => 1 },
    onSigned: (...told) => void signed.push(told),
  });
}
const question = (overrides: Partial<AttestationRequest> = {}): AttestationRequest => ({
  nodeId: "",
  type: "NODE_IDENTITY",
  nonce: Buffer.from(NONCE, "hex"),
  workload: "",
  ...overrides,
});
const check = (sealed: Uint8Array, asked: Partial<ExpectedAttestation> = {}, overrides = {}, against = held) =>
  checkAttestation(
    sealed,
    { type: "NODE_IDENTITY", nonce: NONCE, ...asked },
    at({ nowMs: NOW_MS + 20, ...overrides }),
    against,
  );

describe("Attestor", () => {
  test.each<[ExpectedAttestation["type"], string | undefined]>([
    ["NODE_IDENTITY", undefined],
    ["STATE_HASH", undefined],
    ["WORKLOAD", "web"],
    ["WORKLOAD", runs.id],
  ])("signs a verifiable attestation of type %s for the workload %s", (type, asked) => {
    const { sealed, nodeId } = attestor().attest(question({ type, workload: asked ?? "", nodeId: held.record.nodeId }));
    const checked = check(sealed, { type, ...(asked === undefined ? {} : { workload: asked }) });
    if (!checked.ok) throw new Error(checked.detail);
    const { record, ageMs } = checked.verified;
    expect(nodeId).toBe(held.record.nodeId);
    expect({ ageMs, ...record }).toMatchObject({
      nodeId,
      ageMs: 15,
      type,
      nonce: NONCE,
      stateHash: held.hash,
      epoch: held.record.epoch,
      sequence: held.record.sequence,
    });
    expect(record.workload).toEqual(
      type === "WORKLOAD" ? { allocation: runs.id, job: "web", namespace: "default", status: "running" } : undefined,
    );
    expect(signed).toEqual([[type, 0]]);
  });

  test.each<[string, Partial<AttestationRequest>, AttestError["code"], RegExp]>([
    ["another type", { type: "TEE" }, "invalid", /none of NODE_IDENTITY, STATE_HASH, WORKLOAD/],
    ["a short nonce", { nonce: new Uint8Array(15) }, "invalid", /15 bytes; it takes 16 to 64/],
    ["a long nonce", { nonce: new Uint8Array(65) }, "invalid", /65 bytes/],
    ["another node", { nodeId: "no-such" }, "not-found", /attests for node-1/],
    ["no workload", { type: "WORKLOAD" }, "invalid", /workload is missing/],
    ["a workload of another type", { workload: "web" }, "invalid", /does not go with NODE_IDENTITY/],
    ["a workload that is not here", { type: "WORKLOAD", workload: "db" }, "not-found", /no workload "db"/],
  ])("rejects a request with %s", (_, asked, code, message) => {
    const ask = () => attestor().attest(question(asked));
    expect(ask).toThrow(AttestError);
    expect(ask).toThrow(message);
    expect(ask).toThrow(expect.objectContaining({ code }) as Error);
  });

  test("throws unavailable if the sidecar has no signed records", () => {
    const nobody = new Attestor({
      self: { records: undefined, identity: identity(1) },
      clock: { nowMs: () => NOW_MS, monoMs: () => 1 },
      onSigned: () => {},
    });
    expect(() => nobody.attest(question())).toThrow(expect.objectContaining({ code: "unavailable" }) as Error);
  });
});

describe("checkAttestation", () => {
  const { sealed } = attestor().attest(question({ type: "WORKLOAD", workload: "web" }));
  const asked: Partial<ExpectedAttestation> = { type: "WORKLOAD", workload: "web" };
  const opened = verifyStatement(ATTESTATION, sealed);
  if (!opened.ok) throw new Error(opened.detail);
  const by = (changes: Partial<Attestation>, seed = 1) =>
    signRecord(ATTESTATION, { ...opened.signed.record, ...changes }, identity(seed));

  test("accepts an unchanged attestation", () => expect(check(sealed, asked)).toMatchObject({ ok: true }));

  test.each<[string, string, () => ReturnType<typeof check>]>([
    ["with an old answer's nonce", "wrong-nonce", () => check(by({ nonce: "cd".repeat(32) }), asked)],
    [
      "that another asked for and carried on",
      "wrong-audience",
      () => check(by({ audience: "cd".repeat(32) }), { ...asked, audience: "ab".repeat(32) }),
    ],
    [
      "that was asked for without a certificate",
      "wrong-audience",
      () => check(sealed, { ...asked, audience: "ab".repeat(32) }),
    ],
    ["to another question", "wrong-type", () => check(sealed, { type: "STATE_HASH" })],
    ["by another key", "wrong-key", () => check(by({}, 2), asked)],
    ["for another node", "wrong-node", () => check(by({ node: "node-2" }), asked)],
    ["for another datacenter", "wrong-node", () => check(by({ datacenter: "dc2" }), asked)],
    ["for another Consul node ID", "wrong-node", () => check(by({ nodeId: "other" }), asked)],
    ["over its validity", "expired", () => check(sealed, asked, { nowMs: NOW_MS + 61_000 })],
    ["from the future", "issued-in-future", () => check(sealed, asked, { nowMs: NOW_MS - 60_000 })],
    ["to a state before the one held", "superseded", () => check(by({ sequence: held.record.sequence - 1 }), asked)],
    ["to a state that nobody holds", "wrong-state", () => check(by({ sequence: held.record.sequence + 1 }), asked)],
    ["to other bytes of the state", "wrong-state", () => check(by({ stateHash: "00".repeat(32) }), asked)],
    ["about another workload", "wrong-workload", () => check(sealed, { ...asked, workload: "db" })],
    [
      "about a workload that is not in the state",
      "wrong-workload",
      () => check(by({ workload: { allocation: "x", job: "web", namespace: "default", status: "running" } }), asked),
    ],
    [
      "that calls a workload something else",
      "wrong-workload",
      () => check(by({ workload: { allocation: runs.id, job: "web", namespace: "default", status: "failed" } }), asked),
    ],
    [
      "signed as a state",
      "wrong-purpose",
      () => check(signRecord(STATE, state({ node: "node-1" }), identity(1)), asked),
    ],
  ])("rejects an attestation %s as %s", (_, reason, checked) => expect(checked()).toMatchObject({ ok: false, reason }));

  test("rejects any changed byte and malformed input without throwing", () => {
    for (let i = 0; i < sealed.length; i += 1) {
      const changed = Uint8Array.from(sealed);
      changed[i] = (changed[i] ?? 0) ^ 0x01;
      expect(check(changed, asked).ok).toBe(false);
    }
    for (const bytes of [new Uint8Array(), new Uint8Array(9_000), sealed.slice(0, 40)])
      expect(check(bytes, asked).ok).toBe(false);
  });

  test("has a purpose of its own, so that an attestation is no valid beacon or state", () => {
    for (const opened of [verifyStatement(BEACON, sealed), verifyStatement(STATE, sealed)])
      expect(opened).toMatchObject({
        ok: false,
        reason: expect.stringMatching(/^(?:wrong-purpose|oversized)$/) as string,
      });
  });
});

describe("ATTESTATION", () => {
  const attested = { allocation: runs.id, job: "web", namespace: "default", status: "running" };
  const valid = (): Attestation => {
    const opened = verifyStatement(ATTESTATION, attestor().attest(question()).sealed);
    if (!opened.ok) throw new Error(opened.detail);
    return opened.signed.record;
  };

  test.each<[Partial<Attestation>, string]>([
    [{ type: "WORKLOAD" }, "allocation: is required for WORKLOAD and not allowed otherwise; the type is WORKLOAD"],
    [
      { workload: attested },
      "allocation: is required for WORKLOAD and not allowed otherwise; the type is NODE_IDENTITY",
    ],
    [{ nonce: "ab" }, "nonce: 1 bytes; it must have 16 to 64"],
  ])("rejects an attestation with %j", (change, message) => {
    expect(() => ATTESTATION.encode({ ...valid(), ...change })).toThrow(message);
  });

  test("is rejected by a caller without a certificate if the node saw one", () => {
    const relayed = signRecord(ATTESTATION, { ...valid(), audience: "cd".repeat(32) }, identity(1));
    expect(check(relayed)).toMatchObject({
      reason: "wrong-audience",
      detail: expect.stringContaining(`${"cd".repeat(32)}, not none`) as string,
    });
  });
});
