/**
 * Runs `proof merge`, `proof extract` and `proof verify` as processes, on files in the format of `proof export`.
 * test/unit/beacon/proofs/proof-merge.test.ts tests the merging itself.
 */
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { serializeProofFile } from "../../src/beacon/proofs/proof-file.js";
import { builtProject, runCli } from "../harness/built-cli.js";
import { fileOf, segmentAfter } from "../harness/proofs.js";
import { identity } from "../harness/records.js";
import { tempDir } from "../harness/temp-dir.js";

const NODES = [1, 2, 3];
const hex = (which: number): string => Buffer.from(identity(which).publicKey).toString("hex");
const allocation = (which: number): string => `${String(which).repeat(8)}-0000-4000-8000-112233445566`;
let folder: string;
const at = (name: string): string => join(folder, name);
const proof = async (...args: string[]) => {
  const { code, stdout, stderr } = await runCli(["proof", ...args]);
  return { code, stdout, stderr };
};

beforeEach(() => {
  builtProject();
  folder = tempDir("ibrl-proofs-");
  for (const which of NODES) {
    const subject = { node: `node-${String(which)}`, allocation: allocation(which) };
    const first = segmentAfter(undefined, subject, identity(which));
    writeFileSync(
      at(`${String(which)}.json`),
      serializeProofFile(fileOf([first, segmentAfter(first, subject, identity(which))])),
    );
  }
  writeFileSync(at("keys.txt"), NODES.map((which) => `${hex(which)}\n`).join(""));
});

test("proof merge and extract: merge three files in any order, extract one allocation, and verify both against the root", async () => {
  const merged = await proof(
    "merge",
    ...NODES.map((which) => at(`${String(which)}.json`)),
    "--trust",
    at("keys.txt"),
    "-o",
    at("merged.json"),
  );
  expect(merged).toEqual({
    code: 0,
    stderr: "",
    stdout: expect.stringMatching(/merged\.json: 3 allocations, root [0-9a-f]{64}\n$/) as string,
  });
  const root = /root ([0-9a-f]{64})/.exec(merged.stdout)?.[1] ?? "";
  const again = await proof(
    "merge",
    "--trust",
    at("keys.txt"),
    ...NODES.map((which) => at(`${String(which)}.json`)).reverse(),
    "-o",
    at("again.json"),
    "--json",
  );
  expect(JSON.parse(again.stdout)).toMatchObject({
    root,
    count: 3,
    places: NODES.map((which, index) => ({ allocation: allocation(which), index })),
  });
  expect(readFileSync(at("again.json"), "utf8")).toBe(readFileSync(at("merged.json"), "utf8"));

  const whole = await proof("verify", at("merged.json"), "--trust", at("keys.txt"), "--root", root.toUpperCase());
  expect(whole.stdout).toMatch(
    new RegExp(
      `^Root ${root} of 3 allocations: all are in the file and verified\n  root       the same as the one that you gave\nAllocation ${allocation(1)}`,
    ),
  );
  expect(await proof("extract", at("merged.json"), allocation(2).slice(0, 8), "-o", at("one.json"))).toMatchObject({
    code: 0,
    stdout: expect.stringContaining(`one.json: allocation ${allocation(2)}, root ${root}\n`) as string,
  });
  expect(statSync(at("one.json")).size).toBeLessThan(statSync(at("merged.json")).size / 2);
  const one = await proof("verify", at("one.json"), "--trust", hex(2), "--root", root, "--json");
  expect(JSON.parse(one.stdout)).toMatchObject({
    verified: true,
    chains: [{ node: "node-2" }],
    aggregate: { root, count: 3, inFile: 1, heldAgainst: "given" },
  });
});

test("proof merge and verify: exit with 3 for an untrusted key, a wrong root, or --root on a file without a root", async () => {
  await proof("merge", at("1.json"), at("2.json"), "--trust", at("keys.txt"), "-o", at("merged.json"));
  await proof("extract", at("merged.json"), allocation(2), "-o", at("one.json"));
  const untrusted = await proof("merge", at("1.json"), at("3.json"), "--trust", hex(1), "-o", at("no.json"), "--json");
  expect({ ...untrusted, stdout: JSON.parse(untrusted.stdout) as object }).toMatchObject({
    code: 3,
    stdout: {
      error: {
        code: "unverified",
        message: expect.stringContaining("3.json does not verify: key (chain 1, entry 1)") as string,
      },
    },
  });
  expect(() => statSync(at("no.json"))).toThrow("ENOENT");
  expect(await proof("verify", at("one.json"), "--trust", hex(2), "--root", "ab".repeat(32))).toMatchObject({
    code: 3,
    stdout: expect.stringMatching(/^fails verification: aggregate: root /) as string,
  });
  expect(await proof("verify", at("1.json"), "--trust", hex(1), "--root", "ab".repeat(32))).toMatchObject({
    code: 3,
    stdout: expect.stringContaining("it has no root") as string,
  });
  const plain = await proof("verify", at("1.json"), "--trust", hex(1), "--json");
  expect(JSON.parse(plain.stdout)).toMatchObject({ verified: true, aggregate: null });
  expect(await proof("verify", at("1.json"), "--trust", hex(1), "--root", "ab")).toMatchObject({ code: 2 });
  expect(
    await proof("merge", at("merged.json"), "--trust", at("keys.txt"), "-o", at("no.json"), "--json"),
  ).toMatchObject({ code: 3, stdout: expect.stringContaining("is not a proof file") as string });
  expect(await proof("extract", at("merged.json"), "99999999", "-o", at("no.json"))).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("no allocation 99999999") as string,
  });
});
