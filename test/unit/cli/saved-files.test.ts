/**
 * Feeds each kind of JSON file to its command in the forms in which editors and programs save it. Every form must give
 * the same result, or an error that names the file, the line and the cause. harness/saved-forms.ts makes the forms.
 */
import { createHash } from "node:crypto";
import { mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Config } from "@oclif/core";
import * as fc from "fast-check";
import { serializeMergedProofs, mergeProofs } from "../../../src/beacon/proofs/proof-merge.js";
import { serializeProofFile } from "../../../src/beacon/proofs/proof-file.js";
import { buildRecordExport } from "../../../src/beacon/quality/reputation-document.js";
import { signRecord, verifyStatement } from "../../../src/beacon/records/envelope.js";
import { ALLOW_LIST, allowListDocument, AllowListStore } from "../../../src/beacon/trust/allow-list.js";
import { describeFailure } from "../../../src/cli/command/failure.js";
import type { PlainCommand } from "../../../src/cli/command/plain-command.js";
import { checkPolicy } from "../../../src/cli/placement/policies/policy-source.js";
import { usageDocument } from "../../../src/cli/usage/usage.js";
import ClusterUsage from "../../../src/commands/cluster/usage.js";
import PolicyCheck from "../../../src/commands/policy/check.js";
import PolicyReplay from "../../../src/commands/policy/replay.js";
import ProofVerify from "../../../src/commands/proof/verify.js";
import TrustRecompute from "../../../src/commands/trust/recompute.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { verifyAndSummarizeDecision, signDecision } from "../../../src/policy/decision/decision-document.js";
import { readPolicy } from "../../../src/policy/file/policy-file.js";
import { readJsonFile } from "../../../src/base/node/read-file.js";
import type { RawSettings } from "../../../src/runtime/settings/settings.js";
import { resolveSettings } from "../../../src/settings.js";
import { loadTemplates } from "../../../src/features/pinned-workloads/job/job-template.js";
import { candidate, decideOver, evaluator } from "../../harness/candidates.js";
import { mesh } from "../../harness/observers.js";
import { chainOf, fileOf } from "../../harness/proofs.js";
import { identity, NOW_MS } from "../../harness/records.js";
import { MISTAKES, EQUIVALENT_FORMS } from "../../harness/saved-forms.js";
import { statement } from "../../harness/usage.js";
import { tempDir } from "../../harness/temp-dir.js";

const folder = tempDir("ibrl-saved-");
const root = projectRoot();
const config = await Config.load(root);
const key = Buffer.from(identity(1).publicKey).toString("hex");
const pretty = (value: unknown) => `${JSON.stringify(value, undefined, 2)}\n`;

/** Runs a command and returns its --json output with its exit code. Rejects with the command's error. */
async function run(Command: new (argv: string[], config: Config) => PlainCommand, ...argv: string[]): Promise<unknown> {
  const command = new Command([...argv, "--json"], config);
  const result: unknown = await command.run();
  const exitCode = process.exitCode ?? 0;
  process.exitCode = 0;
  return { exitCode, ...(result as object) };
}

interface FileKind {
  text: string;
  /** Returns the file's content as the command understood it. */
  read: (path: string) => unknown;
}

const decision = signDecision(
  await decideOver([candidate(1), candidate(2)], { spawn: evaluator({ rules: { max_latency_ms: 20 } }) }),
  { node: "node-1", datacenter: "dc1" },
  identity(1),
);
const allowed = verifyStatement(
  ALLOW_LIST,
  signRecord(
    ALLOW_LIST,
    { datacenter: "dc1", serial: 3, issuedAtMs: NOW_MS, nodes: [{ node: "node-1", publicKey: key }] },
    identity(200),
  ),
);
if (!allowed.ok) throw new Error(allowed.detail);
const proof = fileOf(chainOf(3));
const policyOf = async (path: string) => {
  const { sha256: _, ...said } = (await run(PolicyCheck, path)) as { sha256: string };
  return { ...said, policy: (await checkPolicy(path)).evaluator.policy };
};

const FILE_KINDS: Record<string, FileKind> = {
  policy: { text: readFileSync(join(root, "nomad/policies/low-latency.json"), "utf8"), read: policyOf },
  "policy of Vistara Hypercore": {
    text: pretty({ name: "near", mode: "enforce", rules: { max_latency_ms: 30, max_packet_loss: 0.5 } }),
    read: policyOf,
  },
  settings: {
    text: pretty({
      "beacon-price": 0.02,
      "node-name": "node-1",
      capability: ["gpu", "ssd"],
      "bandwidth-test-mb": 2000,
    }),
    read: (path) => {
      const file = { path: "", content: readJsonFile(path) as RawSettings };
      return resolveSettings({ flags: {}, env: {}, hostname: "node-1", isRoot: true, file });
    },
  },
  "job template": {
    text: readFileSync(join(root, "nomad/templates/docker.json"), "utf8"),
    read: (path) => {
      const own = tempDir("ibrl-templates-");
      writeFileSync(join(own, "docker.json"), readFileSync(path));
      return loadTemplates(join(root, "nomad/templates"), own).get("docker");
    },
  },
  "run record": { text: serializeProofFile(proof), read: (path) => run(ProofVerify, path, "--trust", key) },
  "merged run records": {
    text: serializeMergedProofs(
      mergeProofs([{ name: "a", content: proof }], new Set([key]), verifyAndSummarizeDecision),
    ),
    read: (path) => run(ProofVerify, path, "--trust", key),
  },
  "records of all nodes": {
    text: pretty(buildRecordExport({ states: mesh(4), rotations: [] }, { datacenter: "dc1", readAtMs: NOW_MS })),
    read: (path) => run(TrustRecompute, path),
  },
  "traffic reports": {
    text: pretty(usageDocument({ statements: [statement()], rejected: [], rotations: [] }, ["node"], [])),
    read: (path) => run(ClusterUsage, "--from", path, "--trust", key),
  },
  decision: { text: `${decision.document}\n`, read: (path) => run(PolicyReplay, path) },
  "allow-list": {
    text: allowListDocument(allowed.signed),
    read: (path) => {
      const operators = new Set([Buffer.from(identity(200).publicKey).toString("hex")]);
      const offer = new AllowListStore(operators).offer(readFileSync(path), "dc1");
      if (offer.ok) return offer.signed.record;
      throw new Error(`${path}: ${offer.detail}`);
    },
  },
};

/** Returns the expected outcome for the mistakes that are tolerated in this kind of file. */
const toleratedOutcome = (kind: string, mistake: string): RegExp | undefined => {
  // Go's JSON parser accepts a duplicate key, so it is only a warning.
  if (kind === "policy of Vistara Hypercore" && mistake === "a name twice") return /^read: .*appears twice \(line 3\)/;
  // An allow-list is machine-written and its content is signed, so a duplicate key does no harm.
  return kind === "allow-list" && mistake === "a name twice" ? /^read: .*"serial":3,/ : undefined;
};

describe.each(Object.entries(FILE_KINDS))(
  "readJsonFile and its callers, with a file of the kind: %s",
  (kind, { text, read }) => {
    const path = join(folder, `${kind.replaceAll(" ", "-")}.json`);
    const readAs = async (form: string | Buffer) => {
      writeFileSync(path, form);
      return read(path);
    };
    const refusal = async (form: string | Buffer): Promise<string> => {
      try {
        return `read: ${JSON.stringify(await readAs(form))}`;
      } catch (error) {
        return describeFailure(error, { flags: {}, baseFlags: {} }).message;
      }
    };

    test("gives the same result for every equivalent encoding and formatting", async () => {
      const expected = await readAs(text);
      for (const [name, of] of Object.entries(EQUIVALENT_FORMS)) {
        const form = of(text);
        if (form !== undefined) expect({ name, result: await readAs(form) }).toEqual({ name, result: expected });
      }
    });

    test("rejects common mistakes and names the file, line and cause", async () => {
      const found: string[] = [];
      for (const [name, [of, said]] of Object.entries(MISTAKES)) {
        const form = of(text);
        if (form === undefined) continue;
        const message = await refusal(form);
        const isNamed = message.includes(".json") || message.startsWith("read: ");
        if (!(toleratedOutcome(kind, name) ?? said).test(message) || !isNamed)
          found.push(`${name}: ${message.slice(0, 300)}`);
      }
      expect(found).toEqual([]);
    });

    test("names the path if it is missing or is a directory", async () => {
      rmSync(path, { force: true });
      expect(() => readJsonFile(path)).toThrow(`${path}: does not exist`);
      mkdirSync(path);
      expect(() => readJsonFile(path)).toThrow(`${path}: is a folder`);
    });
  },
);

describe("readPolicy", () => {
  test("opens a stored policy in UTF-16 without a byte order mark, and hashes the stored bytes", () => {
    const little = Buffer.from('{"version":2,"name":"old","mode":"enforce"}', "utf16le");
    for (const bytes of [little, Buffer.from(little).swap16()])
      expect(readPolicy(bytes)).toMatchObject({
        file: { policy: { name: "old" }, hash: createHash("sha256").update(bytes).digest("hex") },
      });
  });

  test("returns the same policy for every combination of equivalent formattings", async () => {
    const number = fc.oneof(
      fc.nat(1_000),
      fc.integer({ min: 1, max: 999 }).map((n) => n / 1_000),
    );
    const policy = fc.record({
      version: fc.constant(2),
      name: fc.stringMatching(/^[a-z]{1,9}$/),
      description: fc.string(),
      mode: fc.constantFrom("enforce", "permissive"),
      rules: fc.record(
        { max_latency_ms: number, max_jitter_ms: number, max_packet_loss: fc.nat(100) },
        { requiredKeys: [] },
      ),
      scoring: fc.record({ latency_weight: number, price_weight: number }, { requiredKeys: [] }),
    });
    const spellings = fc.subarray(Object.values(EQUIVALENT_FORMS).slice(5), { maxLength: 4 });
    const encoding = fc.constantFrom(...Object.values(EQUIVALENT_FORMS).slice(0, 5), (text: string) => text);
    await fc.assert(
      fc.property(policy, spellings, encoding, (content, forms, encode) => {
        const spelled = forms.reduce((text, form) => String(form(text) ?? text).replace("\ufeff", ""), pretty(content));
        const [one, other] = [pretty(content), encode(spelled) ?? ""].map((text) => readPolicy(Buffer.from(text)));
        expect(other?.ok === true && other.file.policy).toEqual(one?.ok === true && one.file.policy);
        expect(one?.ok).toBe(true);
      }),
    );
  });
});
