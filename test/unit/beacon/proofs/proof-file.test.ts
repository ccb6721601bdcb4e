/** Tests that a file of `proof export` verifies with only a pinned key, and that any change to it is detected. */
import { createHash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import * as fc from "fast-check";
import { readJson } from "../../../../src/base/json/read-json.js";
import { BEACON, signRecord, type Signed } from "../../../../src/beacon/records/envelope.js";
import { PROOF, type ProofSegment } from "../../../../src/beacon/proofs/proof-record.js";
import {
  type ProofFile,
  type ProofFileResult,
  serializeProofFile,
  verifyProofFile,
} from "../../../../src/beacon/proofs/proof-file.js";
import { proofVerifyDocument, proofVerifyText } from "../../../../src/cli/proofs/proofs.js";
import { decide } from "../../../../src/policy/decide.js";
import { signDecision } from "../../../../src/policy/decision/decision-document.js";
import { verifyAndSummarizeDecision } from "../../../../src/policy/decision/decision-document.js";
import { signRotation } from "../../../../src/beacon/records/rotation.js";
import { base64, chainOf, fileOf, rootOver, segmentAfter } from "../../../harness/proofs.js";
import { evaluator } from "../../../harness/candidates.js";
import { fullView } from "../../../harness/node-views.js";
import { beacon, identity, NOW_MS } from "../../../harness/records.js";
import { sampledCount } from "../../../harness/sampling.js";

const hex = (which: number): string => Buffer.from(identity(which).publicKey).toString("hex");
const verify = (file: ProofFile, ...trusted: number[]): ProofFileResult =>
  verifyProofFile(
    readJson(serializeProofFile(file)),
    new Set((trusted.length === 0 ? [1] : trusted).map(hex)),
    verifyAndSummarizeDecision,
  );

const chain = chainOf(4);
const newest = chain[3] as Signed<ProofSegment>;
const whole = fileOf(chain, { root: rootOver(newest) });
const segments = whole.chains[0]?.segments as string[];
const withSegments = (changed: string[]): ProofFile => ({
  ...whole,
  chains: [{ ...whole.chains[0], segments: changed }],
});

/** This object has another valid value for each field of a segment. */
const OTHER: { [F in keyof Required<ProofSegment>]: ProofSegment[F] } = {
  portsOnly: true,
  partial: true,
  node: "node-9",
  datacenter: "dc9",
  allocation: "other",
  job: "other",
  namespace: "other",
  taskGroup: "other",
  jobVersion: 7,
  jobHash: "99".repeat(32),
  driver: "docker",
  decisionId: "cd".repeat(16),
  epoch: 9,
  issuedAtMs: NOW_MS + 1,
  beaconHash: "99".repeat(32),
  index: 7,
  previousHash: "99".repeat(32),
  fromMs: (chain[1]?.record.fromMs as number) - 1,
  spans: [{ endMs: (chain[1]?.record.fromMs as number) + 60_000, memoryBytes: 5 }],
  events: [{ task: "web", type: "Started", atMs: NOW_MS }],
  totals: { watchedMs: 1, gapMs: 2, restarts: 3 },
  ended: "failed",
  keptFrom: 1,
};

/** Asserts that changing any byte fails verification, unless the parsed JSON stays the same, as with whitespace. */
async function expectAllCovered(file: ProofFile): Promise<void> {
  const text = Buffer.from(serializeProofFile(file));
  await fc.assert(
    fc.property(fc.nat(text.length - 1), fc.integer({ min: 1, max: 255 }), (at, by) => {
      const changed = Buffer.from(text);
      changed[at] = (changed[at] ?? 0) ^ by;
      let content: unknown;
      try {
        content = readJson(changed.toString("latin1"));
      } catch {
        return;
      }
      const { ok } = verifyProofFile(content, new Set([hex(1)]), verifyAndSummarizeDecision);
      expect(ok).toBe(isDeepStrictEqual(content, file));
    }),
    { numRuns: sampledCount(1_000) },
  );
}

describe("verifyProofFile", () => {
  test("accepts a chain and returns its events and its position under the root", () => {
    expect(verify(whole)).toMatchObject({
      ok: true,
      chains: [
        {
          segments: 4,
          signers: [hex(1)],
          last: { record: { ended: "complete" } },
          root: { position: 4, aggregate: { count: 3 } },
          events: [{ type: "Started" }, { type: "Terminated", exitCode: 3, signal: 9 }],
        },
      ],
    });
  });

  test("gives a result that can be printed with more chains than a function call can have arguments", () => {
    const document = proofVerifyDocument(verify(whole), new Set([hex(1)]));
    const one = proofVerifyText(document);
    const many = proofVerifyText({
      ...document,
      chains: Array.from({ length: 140_000 }, () => document.chains).flat(),
    });
    expect(many.length).toBe(one.length + 139_999 * one.indexOf("Not proved:"));
  }, 30_000);
  test.each(Object.entries(OTHER))("rejects a changed %s in the second segment, whoever signs it", (field, value) => {
    const second = chain[1] as Signed<ProofSegment>;
    const changed = { ...second.record, [field]: value } as ProofSegment;
    const strangers = signRecord(PROOF, changed, identity(2));
    expect(verify(withSegments([segments[0] as string, base64(strangers), ...segments.slice(2)]))).toMatchObject({
      ok: false,
      step: "key",
      chain: 1,
      position: 2,
    });
    // This is the changed payload with the node's key and original signature.
    const forged = Buffer.from(strangers);
    Buffer.from(identity(1).publicKey).copy(forged, forged.indexOf(Buffer.from(identity(2).publicKey)));
    Buffer.from(second.signature).copy(forged, forged.length - second.signature.length);
    expect(verify(withSegments([segments[0] as string, base64(forged), ...segments.slice(2)]))).toMatchObject({
      ok: false,
      step: "signature",
      chain: 1,
      position: 2,
    });
    // If the node itself signs the changed segment, the hash chain breaks.
    expect(
      verify(
        withSegments([segments[0] as string, base64(signRecord(PROOF, changed, identity(1))), ...segments.slice(2)]),
      ),
    ).toMatchObject({ ok: false, step: "chain", chain: 1 });
  });

  test.each([
    ["removed", [0, 2, 3], 2],
    ["the first removed", [1, 2, 3], 1],
    ["reordered", [0, 2, 1, 3], 2],
    ["doubled", [0, 1, 1, 2, 3], 3],
  ])("gives the position if a segment is %s", (_, order, position) => {
    expect(verify(withSegments(order.map((at) => segments[at] as string)))).toMatchObject({
      ok: false,
      step: "chain",
      chain: 1,
      position,
    });
  });

  test("rejects a file without its last segment, because the root covers no other", () => {
    expect(verify(withSegments(segments.slice(0, 3)))).toMatchObject({
      ok: false,
      step: "root",
      chain: 1,
      detail: expect.stringContaining("none of the run record's"),
    });
  });

  test("rejects a change to any value in the file", () => expectAllCovered(whole));

  test.each<unknown>([
    "",
    {},
    null,
    [],
    { v: 1, chains: [], rotations: [] },
    { v: 1, chains: [null], rotations: [] },
    { v: 1, chains: [{ segments: [] }], rotations: [] },
    { v: 1, chains: [{ segments: [], more: 1 }], rotations: [] },
  ])("rejects %j without throwing", (content) => {
    expect(verifyProofFile(content, new Set([hex(1)]), verifyAndSummarizeDecision)).toMatchObject({ ok: false });
  });

  test("requires the chains to be sorted by allocation", () => {
    const other = [segmentAfter(undefined, { allocation: "1b9b4c8d-0000-4000-8000-112233445566" })];
    const [first, second] = [fileOf(chain).chains, fileOf(other).chains].flat() as [
      ProofFile["chains"][0],
      ProofFile["chains"][0],
    ];
    expect(verify({ v: 1, chains: [first, second], rotations: [] })).toMatchObject({ ok: true });
    expect(verify({ v: 1, chains: [second, first], rotations: [] })).toMatchObject({
      ok: false,
      step: "file",
      chain: 2,
    });
  });
});

describe("verifyProofFile: key rotated at epoch 5", () => {
  const { byOld, byNew } = signRotation(
    { node: "node-1", datacenter: "dc1", epoch: 5, issuedAtMs: NOW_MS },
    identity(1),
    identity(2),
  );
  const rotations: [string, string][] = [[base64(byOld), base64(byNew)]];
  const before = segmentAfter(undefined, { epoch: 4 });
  const after = segmentAfter(before, { epoch: 5 }, identity(2));
  const rotated = fileOf([before, after], { rotations, root: rootOver(after, identity(2), 5) });

  test("accepts segments from before and after the rotation if either key is trusted", () => {
    for (const trusted of [1, 2])
      expect(verify(rotated, trusted)).toMatchObject({ ok: true, chains: [{ signers: [hex(1), hex(2)] }] });
    expect(verify(rotated, 3)).toMatchObject({ ok: false, step: "key", position: 1 });
  });

  test("rejects the new key if the rotation is missing or is for another node", () => {
    const foreign = signRotation(
      { node: "node-2", datacenter: "dc1", epoch: 5, issuedAtMs: NOW_MS },
      identity(1),
      identity(2),
    );
    for (const other of [[], [[base64(foreign.byOld), base64(foreign.byNew)]]] as [string, string][][])
      expect(verify({ ...rotated, rotations: other })).toMatchObject({ ok: false, step: "key", position: 2 });
  });

  test("rejects the old key from that epoch on, and the new key before it", () => {
    expect(verify(fileOf([before, segmentAfter(before, { epoch: 5 })], { rotations }), 2)).toMatchObject({
      ok: false,
      step: "key",
      position: 2,
      detail: expect.stringContaining("replaced at epoch 5"),
    });
    expect(verify(fileOf([segmentAfter(undefined, { epoch: 4 }, identity(2))], { rotations }), 2)).toMatchObject({
      ok: false,
      step: "key",
      position: 1,
      detail: expect.stringContaining("valid only from epoch 5"),
    });
  });

  test("rejects a rotation with a wrong envelope and gives its position", () => {
    expect(verify({ ...rotated, rotations: [[base64(byNew), base64(byNew)]] })).toMatchObject({
      ok: false,
      step: "rotations",
      position: 1,
    });
  });

  test("rejects unrelated rotations without checking their signatures, and more than 256 rotations", () => {
    const strange = Array.from({ length: 100 }, (_, i): [string, string] => {
      const sealed = signRotation(
        { node: "node-1", datacenter: "dc1", epoch: 5, issuedAtMs: NOW_MS },
        identity(100 + i),
        identity(101 + i),
      );
      sealed.byOld.set([0, 0], sealed.byOld.length - 2); // This makes the signature invalid.
      return [base64(sealed.byOld), base64(sealed.byNew)];
    });
    const file = { ...rotated, rotations: [...strange, ...rotations] };
    expect(verifyProofFile(file, new Set([hex(1)]), verifyAndSummarizeDecision)).toMatchObject({
      ok: false,
      step: "rotations",
      position: 1,
      detail: "the key rotation is not linked to any of the given keys",
    });
    expect(
      verify({ ...rotated, rotations: Array.from({ length: 300 }, () => rotations[0] as [string, string]) }),
    ).toMatchObject({ ok: false, step: "file", detail: expect.stringContaining("at most 256") });
  });
});

describe("verifyProofFile: beacons and decision", () => {
  const beacons = [1, 2].map((sequence) =>
    signRecord(BEACON, beacon({ node: "node-1", sequence, priceMicroUsdPerGb: 10_000 * sequence }), identity(1)),
  );
  const hashes = beacons.map((sealed) => createHash("sha256").update(sealed).digest("hex"));
  let full: ProofFile;
  let decisionId: string;
  let sealedDecision: (by: { node: string; key: number }) => Promise<{ id: string; sealed: Uint8Array }>;

  beforeAll(async () => {
    sealedDecision = async ({ node, key }) => {
      const made = signDecision(
        await decide({
          nodes: [fullView({ name: node, key })],
          policies: { spawn: evaluator({ name: "near" }) },
          nowMs: NOW_MS,
        }),
        { node: "node-2", datacenter: "dc1" },
        identity(2),
      );
      return { id: made.id, sealed: made.signed.sealed };
    };
    const { id, sealed } = await sealedDecision({ node: "node-1", key: 1 });
    decisionId = id;
    const first = segmentAfter(undefined, { beaconHash: hashes[0] as string, decisionId });
    const second = segmentAfter(first, { beaconHash: hashes[0] as string, decisionId });
    const third = segmentAfter(second, { beaconHash: hashes[1] as string, decisionId, ended: "complete" });
    const [plain] = fileOf([first, second, third]).chains as [ProofFile["chains"][0]];
    full = {
      v: 1,
      chains: [{ ...plain, beacons: beacons.map(base64), decision: base64(sealed), root: rootOver(third) }],
      rotations: [],
    };
  });
  const changed = (change: Partial<ProofFile["chains"][0]>): ProofFile => ({
    ...full,
    chains: [{ ...(full.chains[0] as ProofFile["chains"][0]), ...change }],
  });

  test("returns the node's beacons and the decision's signer, policies and rank", () => {
    expect(verify(full)).toMatchObject({
      ok: true,
      chains: [
        {
          beacons: [
            { sequence: 1, priceMicroUsdPerGb: 10_000 },
            { sequence: 2, priceMicroUsdPerGb: 20_000 },
          ],
          decision: {
            id: decisionId,
            deciderKey: hex(2),
            decider: { node: "node-2" },
            place: 1,
            candidates: 1,
            policies: [{ role: "spawn", name: "near", sha256: expect.stringMatching(/^[0-9a-f]{64}$/) as string }],
          },
        },
      ],
    });
    const {
      chains: [chainSaid],
    } = proofVerifyDocument(verify(full), new Set([hex(1)]));
    expect(chainSaid).toMatchObject({
      decision: { trusted: false },
      beacons: { count: 2, latest: { sequence: 2, priceMicroUsdPerGb: 20_000 } },
    });
    expect(proofVerifyDocument(verify(full, 1, 2), new Set([hex(1), hex(2)])).chains).toMatchObject([
      { decision: { trusted: true } },
    ]);
    expect(proofVerifyText(proofVerifyDocument(verify(whole), new Set([hex(1)])))).toMatch(
      /beacon +sha256 [0-9a-f]{64}, not in the file\n +decision +\S+, not in the file/,
    );
    expect(proofVerifyText(proofVerifyDocument(verify(full), new Set([hex(1)])))).toMatch(
      /decided by node-2, key [0-9a-f]{64}, which is not one of the given keys\n +policy +spawn near, sha256 /,
    );
  });

  test("rejects a change to any value in the file", () => expectAllCovered(full));

  test.each<[string, () => string[], number]>([
    ["one missing", () => beacons.slice(0, 1).map(base64), 2],
    [
      "one too many",
      () => [...beacons, signRecord(BEACON, beacon({ node: "node-1", sequence: 3 }), identity(1))].map(base64),
      3,
    ],
    ["reordered", () => [...beacons].reverse().map(base64), 1],
    [
      "another of the node's",
      () =>
        [beacons[0] as Uint8Array, signRecord(BEACON, beacon({ node: "node-1", sequence: 9 }), identity(1))].map(
          base64,
        ),
      2,
    ],
    ["no beacon at all", () => [base64(Buffer.from("x")), base64(beacons[1] as Uint8Array)], 1],
  ])("rejects wrong beacons: %s", (_, make, position) => {
    expect(verify(changed({ beacons: make() }))).toMatchObject({ ok: false, step: "beacon", chain: 1, position });
  });

  test("rejects a beacon by another key even if the segment refers to it", () => {
    const stranger = signRecord(BEACON, beacon({ node: "node-1" }), identity(3));
    const only = segmentAfter(undefined, { beaconHash: createHash("sha256").update(stranger).digest("hex") });
    expect(
      verify({
        v: 1,
        chains: [{ ...(fileOf([only]).chains[0] as ProofFile["chains"][0]), beacons: [base64(stranger)] }],
        rotations: [],
      }),
    ).toMatchObject({ ok: false, step: "beacon", position: 1 });
  });

  test("rejects a beacon that the same key signed for another node", () => {
    const other = signRecord(BEACON, beacon({ node: "node-2" }), identity(1));
    const only = segmentAfter(undefined, { beaconHash: createHash("sha256").update(other).digest("hex") });
    const file = { ...whole, chains: [{ segments: [base64(only.sealed)], beacons: [base64(other)] }] };
    expect(verify(file)).toMatchObject({ ok: false, step: "beacon", position: 1, detail: "a beacon of dc1/node-2" });
  });

  test("rejects a decision in the chain of a job that no decision placed", async () => {
    const { decisionId: _, ...unplaced } = segmentAfter(undefined).record;
    const { id, sealed } = await sealedDecision({ node: "node-1", key: 1 });
    const only = { segments: [base64(signRecord(PROOF, unplaced, identity(1)))], decision: base64(sealed) };
    expect(verify({ ...whole, chains: [only] })).toMatchObject({
      step: "decision",
      detail: `the file contains decision ${id}, but the run record refers to none`,
    });
  });

  test("lets an unexpected error of the decision's verifier through, instead of calling the file invalid", () => {
    const broken = () => {
      throw new TypeError("a bug");
    };
    expect(() => verifyProofFile(full, new Set([hex(1)]), broken)).toThrow(TypeError);
  });

  test("rejects a different decision, one without the node, and invalid bytes", async () => {
    const other = await sealedDecision({ node: "node-7", key: 7 });
    expect(verify(changed({ decision: base64(other.sealed) }))).toMatchObject({
      ok: false,
      step: "decision",
      detail: expect.stringContaining("node-1 is no candidate"),
    });
    expect(verify(changed({ decision: base64(Buffer.from("x")) }))).toMatchObject({ ok: false, step: "decision" });
    const mine = await sealedDecision({ node: "node-1", key: 4 });
    expect(verify(changed({ decision: base64(mine.sealed) }))).toMatchObject({
      ok: false,
      step: "decision",
      detail: expect.stringContaining(`the run record refers to ${decisionId}`),
    });
  });
});

describe("verifyProofFile: incomplete or foreign parts", () => {
  test("rejects a root that includes the chain but was signed for another node", () => {
    const root = rootOver({ ...newest, record: { ...newest.record, node: "node-2" } });
    expect(verify(fileOf(chain, { root }))).toMatchObject({ ok: false, step: "root", detail: "a root of dc1/node-2" });
  });

  test.each([0, 1])("rejects a rotation with %d of its two envelopes", (count) => {
    const { byOld } = signRotation(
      { node: "node-1", datacenter: "dc1", epoch: 5, issuedAtMs: NOW_MS },
      identity(1),
      identity(2),
    );
    expect(verify({ ...whole, rotations: [[base64(byOld)].slice(0, count)] })).toMatchObject({
      ok: false,
      step: "rotations",
      position: 1,
    });
  });
});
