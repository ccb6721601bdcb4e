/** Tests merging and extracting proofs, and that any change to the resulting files is detected. */
import { isDeepStrictEqual } from "node:util";
import * as fc from "fast-check";
import { readJson } from "../../../../src/base/json/read-json.js";
import { type ProofFile } from "../../../../src/beacon/proofs/proof-file.js";
import {
  extractProof,
  looksLikeMergedProofs,
  hashMerkleLeaf,
  serializeMergedProofs,
  type MergedProofs,
  type MergedProofsResult,
  mergeProofs,
  verifyMergedProofs,
} from "../../../../src/beacon/proofs/proof-merge.js";
import { signRotation } from "../../../../src/beacon/records/rotation.js";
import { merkleRoot } from "../../../../src/base/merkle.js";
import { proofVerifyDocument, proofVerifyText } from "../../../../src/cli/proofs/proofs.js";
import { verifyAndSummarizeDecision } from "../../../../src/policy/decision/decision-document.js";
import { base64, fileOf, rootOver, segmentAfter } from "../../../harness/proofs.js";
import { identity, NOW_MS } from "../../../harness/records.js";
import { sampledCount } from "../../../harness/sampling.js";

const hex = (which: number): string => Buffer.from(identity(which).publicKey).toString("hex");
const TRUSTED = new Set([1, 2, 3].map(hex));
const idOf = (number: number): string => `${number.toString(16).padStart(8, "0")}-0000-4000-8000-112233445566`;

/** Returns the chain that node `which` signs for allocation `number`. */
function proofOf(number: number, which = 1, length = 2): ProofFile["chains"][number] {
  const subject = { node: `node-${String(which)}`, allocation: idOf(number) };
  const chain = [segmentAfter(undefined, subject, identity(which))];
  while (chain.length < length) chain.push(segmentAfter(chain.at(-1), subject, identity(which)));
  const newest = chain.at(-1) as (typeof chain)[number];
  return fileOf(chain, { root: rootOver(newest, identity(which)) }).chains[0] as ProofFile["chains"][number];
}
const rotation = signRotation(
  { node: "node-2", datacenter: "dc1", epoch: 5, issuedAtMs: NOW_MS },
  identity(2),
  identity(4),
);
const FILES: ProofFile[] = [
  { v: 1, chains: [proofOf(2), proofOf(5)], rotations: [] },
  { v: 1, chains: [proofOf(1, 2), proofOf(4, 2)], rotations: [[base64(rotation.byOld), base64(rotation.byNew)]] },
  { v: 1, chains: [proofOf(3, 3)], rotations: [] },
];
const merge = (files: readonly ProofFile[], trusted: ReadonlySet<string> = TRUSTED): MergedProofs =>
  mergeProofs(
    files.map((file, i) => ({ name: `file-${String(i + 1)}`, content: file })),
    trusted,
    verifyAndSummarizeDecision,
  );
const verify = (file: unknown, root?: string): MergedProofsResult =>
  verifyMergedProofs(file, root, TRUSTED, verifyAndSummarizeDecision);

const merged = merge(FILES);
const { root } = merged.aggregate;
const extracted = extractProof(merged, idOf(3));

describe("mergeProofs and verifyMergedProofs", () => {
  test("put each allocation once under one root, whatever the order of the files", () => {
    expect(merged.aggregate.count).toBe(5);
    expect(merged.proofs.map(({ allocation, index, file }) => [allocation, index, file.chains.length])).toEqual(
      [1, 2, 3, 4, 5].map((number, index) => [idOf(number), index, 1]),
    );
    expect(root).toBe(
      Buffer.from(merkleRoot(merged.proofs.map(({ file }, i) => hashMerkleLeaf(file, i, 5)))).toString("hex"),
    );
    expect(merge([...FILES].reverse())).toEqual(merged);
    expect(merge([...FILES, FILES[1] as ProofFile])).toEqual(merged);
    expect(verify(merged, root)).toMatchObject({
      ok: true,
      aggregate: { count: 5, root },
      chains: [{ last: { record: { node: "node-2" } } }, {}, {}, {}, {}],
    });
  });

  test("verify each extracted proof alone, with at most log2(count) hashes", async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 40 }), fc.nat(), (count, which) => {
        const all = merge([{ v: 1, chains: Array.from({ length: count }, (_, i) => proofOf(i, 1, 1)), rotations: [] }]);
        const one = extractProof(all, idOf(which % count));
        expect(one.proofs[0]?.path.length).toBeLessThanOrEqual(Math.ceil(Math.log2(count)));
        expect(verify(one, all.aggregate.root)).toMatchObject({
          ok: true,
          aggregate: all.aggregate,
          chains: [{ last: { record: { allocation: idOf(which % count) } } }],
        });
      }),
      { numRuns: 15 },
    );
  });

  test("reject a valid file if the reader expects another root", () => {
    for (const file of [merged, extracted])
      expect(verify(file, "ab".repeat(32))).toMatchObject({
        ok: false,
        step: "aggregate",
        detail: expect.stringContaining(`root ${root}`),
      });
  });

  test.each([
    ["merged", merged],
    ["extracted", extracted],
  ])("reject a change to any value in the %s file", async (_, file) => {
    const text = Buffer.from(serializeMergedProofs(file));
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
        expect(verify(content).ok).toBe(isDeepStrictEqual(content, file)); // A change of whitespace is accepted.
      }),
      { numRuns: sampledCount(1_000) },
    );
  });

  test("reject a proof with any other index or count under the same root", () => {
    const [proof] = extracted.proofs as [MergedProofs["proofs"][0]];
    for (let count = 0; count < 40; count++) {
      for (let index = 0; index < 40; index++) {
        if (index === 2 && count === 5) continue;
        expect(verify({ ...extracted, aggregate: { count, root }, proofs: [{ ...proof, index }] })).toMatchObject({
          ok: false,
          step: "aggregate",
        });
      }
    }
  });

  const [first, second, ...rest] = merged.proofs as [
    MergedProofs["proofs"][0],
    MergedProofs["proofs"][0],
    ...MergedProofs["proofs"],
  ];
  const bare = (proof: MergedProofs["proofs"][0], field: "root" | "rotations"): MergedProofs["proofs"][0] => {
    const {
      chains: [chain],
      rotations,
    } = proof.file;
    const { root: place, ...others } = chain as ProofFile["chains"][0];
    return {
      ...proof,
      file: {
        v: 1,
        chains: [field === "root" ? others : { ...others, ...(place === undefined ? {} : { root: place }) }],
        rotations: field === "rotations" ? [] : rotations,
      },
    };
  };
  test.each<[string, MergedProofs["proofs"], number]>([
    ["two exchanged", [second, first, ...rest], 2],
    ["one twice", [first, first, second, ...rest], 2],
    ["one under another's name", [{ ...first, allocation: idOf(0) }, second, ...rest], 1],
    ["one in another's place", [{ ...second, index: 0 }, ...rest], 1],
    ["one without its node's root", [bare(first, "root"), second, ...rest], 1],
    ["one without its rotations", [bare(first, "rotations"), second, ...rest], 1],
    [
      "two at one place",
      [
        {
          ...first,
          file: { v: 1, chains: [...first.file.chains, ...second.file.chains], rotations: first.file.rotations },
        },
        second,
        ...rest,
      ],
      1,
    ],
    ["one with a hash too many", [{ ...first, path: [...first.path, "00".repeat(32)] }, second, ...rest], 1],
  ])("reject a list of proofs with %s, and give the position", (_, proofs, chain) => {
    expect(verify({ ...merged, proofs })).toMatchObject({ ok: false, step: "aggregate", chain });
  });

  test("report an invalid inner proof with the same step as in its own file", () => {
    const [last] = merged.proofs.slice(-1) as [MergedProofs["proofs"][0]];
    const [chain] = last.file.chains as [ProofFile["chains"][0]];
    const cut: MergedProofs = {
      ...merged,
      proofs: [
        ...merged.proofs.slice(0, 4),
        { ...last, file: { ...last.file, chains: [{ ...chain, segments: chain.segments.slice(1) }] } },
      ],
    };
    expect(verify(cut)).toMatchObject({ ok: false, step: "chain", chain: 5, position: 1 });
    expect(verifyMergedProofs(merged, root, new Set([1, 2].map(hex)), verifyAndSummarizeDecision)).toMatchObject({
      ok: false,
      step: "key",
      chain: 3,
      position: 1,
    });
  });

  test("give a result whose text says how many proofs the file has and whether the root was compared", () => {
    const some = { ...merged, proofs: merged.proofs.slice(1, 3) };
    const words = (file: MergedProofs, given?: string) =>
      proofVerifyText(proofVerifyDocument(verify(file, given), TRUSTED, given !== undefined));
    expect(words(some)).toContain(
      `Root ${root} of 5 allocations: 2 of them in the file, verified\n  root       not compared`,
    );
    expect(words(merged, root)).toContain(
      `Root ${root} of 5 allocations: all are in the file and verified\n  root       the same as the one that you gave\nAllocation ${idOf(1)}`,
    );
    expect(words(merged)).toContain("the root is not signed");
    expect(words({ ...merged, aggregate: { ...merged.aggregate, count: 6 } })).toMatch(
      /^fails verification: aggregate \(chain 1\): /,
    );
  });

  test("refuse to merge an invalid file, or two files that differ about one allocation", () => {
    expect(() => merge(FILES, new Set([1, 2].map(hex)))).toThrow(
      expect.objectContaining({
        code: "unverified",
        message: expect.stringContaining("file-3 does not verify: key (chain 1, entry 1)") as string,
      }) as Error,
    );
    expect(() => merge([...FILES, { v: 1, chains: [proofOf(3, 3, 3)], rotations: [] }])).toThrow(
      expect.objectContaining({
        code: "contradiction",
        message: expect.stringMatching(/has different records in file-3 and file-4/) as string,
      }) as Error,
    );
  });
});

describe("extractProof", () => {
  test("finds an allocation by eight characters, and throws for a missing or damaged proof", () => {
    expect(extractProof(merged, idOf(3).slice(0, 8))).toEqual(extracted);
    expect(extractProof(extracted, idOf(3))).toEqual(extracted);
    for (const [given, workload, code] of [
      [merged, idOf(9), "no-proof"],
      [merged, "00000", "no-proof"],
      [FILES[0], idOf(2), "damaged-proof"],
      [{ ...merged, aggregate: { ...merged.aggregate, root: "ab".repeat(32) } }, idOf(3), "damaged-proof"],
    ] as const) {
      expect(() => extractProof(given, workload)).toThrow(expect.objectContaining({ code }) as Error);
    }
  });
});

describe("verifyMergedProofs", () => {
  test("rejects a plain proof file and any other JSON without throwing", async () => {
    expect(looksLikeMergedProofs(FILES[0])).toBe(false);
    const { aggregate } = merged;
    for (const file of [
      null,
      1,
      [],
      {},
      { aggregate },
      { v: 1, aggregate: null, proofs: [] },
      { v: 1, aggregate, proofs: [] },
      { v: 1, aggregate, proofs: [null] },
      { ...extracted, v: 2 },
      { v: 1, aggregate, proofs: [{ ...extracted.proofs[0], file: null }] },
      { v: 1, aggregate, proofs: [{ ...extracted.proofs[0], path: [1] }] },
    ]) {
      expect(verify(file)).toMatchObject({ ok: false });
    }
    await fc.assert(fc.property(fc.anything(), (content) => !verify(content).ok));
  });
});

describe("mergeProofs: error messages", () => {
  test("name no chain if the file as a whole is invalid, and no entry if a chain as a whole is", () => {
    expect(() => merge([{ v: 1, chains: [], rotations: [] }])).toThrow(
      "file-1 does not verify: file: contains no run records",
    );
    expect(() => merge([{ v: 1, chains: [proofOf(2), proofOf(1)], rotations: [] }])).toThrow(
      "file-1 does not verify: file (chain 2): allocation",
    );
  });
});

describe("extractProof: ambiguous IDs", () => {
  test("rejects a prefix that two allocations share, and accepts the whole ID", () => {
    const ids = ["0a9b4c8d-1", "0a9b4c8d-2"] as const;
    const both = merge(ids.map((allocation) => fileOf([segmentAfter(undefined, { allocation })])));
    expect(() => extractProof(both, "0a9b4c8d")).toThrow(expect.objectContaining({ code: "ambiguous" }) as Error);
    expect(extractProof(both, ids[1]).proofs).toMatchObject([{ allocation: ids[1], index: 1 }]);
  });
});
