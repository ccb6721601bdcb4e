import { PROOF, toProofReference } from "../../../../src/beacon/proofs/proof-record.js";
import { segmentAfter } from "../../../harness/proofs.js";

describe("PROOF", () => {
  const first = segmentAfter(undefined).record;

  test.each([
    [{ keptFrom: 1 }, /^kept_from: /],
    [{ index: 1 }, /^previous: /],
    [{ previousHash: "11".repeat(32) }, /^previous: /],
  ])("rejects a first segment that is changed to %j", (change, message) => {
    expect(() => PROOF.encode({ ...first, ...change })).toThrow(message);
  });
});

describe("toProofReference", () => {
  test("has no resource use if the segment has no span", () => {
    const reference = toProofReference(segmentAfter(undefined, { spans: [] }));
    expect(Object.keys(reference).sort()).toEqual(["driver", "hash", "issuedAtMs", "signature", "totals"]);
  });
});
