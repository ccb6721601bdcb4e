/** Tests the Merkle trees of RFC 6962, including the vectors that Certificate Transparency's implementations share. */
import { createHash } from "node:crypto";
import * as fc from "fast-check";
import { inclusionProof, verifyInclusion, merkleRoot } from "../../../src/base/merkle.js";

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");
/** These inputs come from the Merkle tree tests of certificate-transparency. */
const INPUTS = ["", "00", "10", "2021", "3031", "40414243", "5051525354555657", "606162636465666768696a6b6c6d6e6f"].map(
  (text) => Buffer.from(text, "hex"),
);
const ROOTS = [
  "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
  "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
  "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
  "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
  "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
  "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
  "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
  "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
];

describe("merkleRoot", () => {
  test("returns the hash of the empty string for no leaves", () => {
    expect(hex(merkleRoot([]))).toBe(createHash("sha256").digest("hex"));
  });

  test.each(ROOTS.map((root, i) => [i + 1, root]))(
    "matches the Certificate Transparency vector for %s leaves",
    (count, root) => {
      expect(hex(merkleRoot(INPUTS.slice(0, Number(count))))).toBe(root);
    },
  );
});

const leaves = fc.array(fc.uint8Array({ minLength: 32, maxLength: 32 }), { minLength: 1, maxLength: 70 });

describe("verifyInclusion", () => {
  test("accepts the proof of every leaf, which has at most log2(count) hashes", async () => {
    await fc.assert(
      fc.property(leaves, (all) =>
        all.every((leaf, i) => {
          const proof = inclusionProof(all, i);
          return (
            proof.length <= Math.ceil(Math.log2(all.length)) &&
            verifyInclusion(leaf, i, all.length, proof, merkleRoot(all))
          );
        }),
      ),
      { numRuns: 40 },
    );
  });

  test("rejects a changed leaf, proof or root, and an invalid index", async () => {
    await fc.assert(
      fc.property(leaves, fc.nat(), fc.nat(), (all, which, bit) => {
        const index = which % all.length;
        const [leaf, proof, root] = [all[index] as Uint8Array, inclusionProof(all, index), merkleRoot(all)];
        const flip = (bytes: Uint8Array): Uint8Array =>
          bytes.map((byte, i) => (i === bit % 32 ? byte ^ (1 << (bit % 8)) : byte));
        expect(verifyInclusion(flip(leaf), index, all.length, proof, root)).toBe(false);
        expect(verifyInclusion(leaf, index, all.length, proof, flip(root))).toBe(false);
        proof.forEach((_, i) =>
          expect(
            verifyInclusion(
              leaf,
              index,
              all.length,
              proof.map((hash, j) => (i === j ? flip(hash) : hash)),
              root,
            ),
          ).toBe(false),
        );
        expect(verifyInclusion(leaf, index, all.length, [...proof, root], root)).toBe(false);
        if (proof.length > 0) expect(verifyInclusion(leaf, index, all.length, proof.slice(1), root)).toBe(false);
        for (const [at, count] of [
          [-1, all.length],
          [all.length, all.length],
          [0.5, all.length],
          [Number.NaN, 1],
        ] as const)
          expect(verifyInclusion(leaf, at, count, proof, root)).toBe(false);
      }),
      { numRuns: 100 },
    );
  });

  test("rejects an inner node that is presented as a leaf", () => {
    const all = INPUTS.slice(0, 4).map((input) => createHash("sha256").update(input).digest());
    const [a, b] = all as [Buffer, Buffer];
    const inner = Buffer.concat([a, b]);
    expect(verifyInclusion(inner, 0, 2, [merkleRoot(all.slice(2))], merkleRoot(all))).toBe(false);
  });
});

describe("inclusionProof and verifyInclusion: invalid arguments", () => {
  test.each([-1, INPUTS.length, Number.NaN])("inclusionProof throws for the index %s", (index) => {
    expect(() => inclusionProof(INPUTS, index)).toThrow(RangeError);
  });

  test("verifyInclusion rejects a sibling hash of another length, even if it leads to the root", () => {
    const leaf = Buffer.from("leaf");
    const short = Buffer.alloc(31, 7);
    const root = createHash("sha256")
      .update(Uint8Array.of(1))
      .update(merkleRoot([leaf]))
      .update(short)
      .digest();
    expect(verifyInclusion(leaf, 0, 2, [short], root)).toBe(false);
  });
});
