/**
 * Runs `trust export`, `trust recompute` and `cluster metrics` as processes against the sidecar's real gRPC server, to
 * test reputation scores.
 */
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { pino } from "pino";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import type { RecordExport } from "../../src/beacon/quality/reputation-document.js";
import { formatHostPort } from "../../src/api/guard/bind-address.js";
import { GrpcApi } from "../../src/api/server/grpc-server.js";
import { workloadApi } from "../../src/features/pinned-workloads/api/calls.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { fullView, unobserved } from "../harness/node-views.js";
import { mesh } from "../harness/observers.js";
import { someWorkloads } from "../harness/some-workloads.js";
import { someGuard } from "../harness/some-guard.js";
import { tempDir } from "../harness/temp-dir.js";

let api: GrpcApi;
let address: string;
let folder: string;
let file: string;

/** Returns five nodes that all probe each other. node-2 signs forged exchanges. */
function views(): NodeView[] {
  const now = Date.now();
  const states = mesh(5, (from) => (from === 2 ? { exchanges: "forged" } : { received: 63 }), now);
  return states.map((state, i) =>
    unobserved(fullView({ name: `node-${String(i + 1)}`, key: i + 1, issuedAtMs: now, view: { state } })),
  );
}

beforeAll(async () => {
  builtProject();
  folder = tempDir("ibrl-recompute-");
  file = join(folder, "records.json");
  api = new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    reader: { list: async () => views() },
    calls: [workloadApi(someWorkloads())],
    logger: pino({ level: "silent" }),
  });
  address = formatHostPort(await api.start());
  api.setServing(true);
});
afterAll(async () => {
  await api.close(1_000);
});

const run = (...args: string[]): Promise<Finished> => runCli(args, { IBRL_GRPC_ADDR: address });
/** Runs a command that cannot reach a sidecar. */
const offline = (...args: string[]): Promise<Finished> => runCli(args, { IBRL_GRPC_ADDR: "127.0.0.1:1" });

test("trust recompute: reproduces the sidecar's exact result offline from the file of `trust export`", async () => {
  expect(await run("trust", "export", "-o", file)).toEqual({
    code: 0,
    stdout: `Saved 5 records to ${file}\n`,
    stderr: "",
  });
  const exported = JSON.parse(readFileSync(file, "utf8")) as RecordExport;
  const raw = await offline("trust", "recompute", file, "--raw");
  expect(raw).toMatchObject({ code: 0, stderr: "" });
  expect(createHash("sha256").update(raw.stdout).digest("hex")).toBe(exported.servedSha256);

  const { stdout, stderr, code } = await offline("trust", "recompute", file, "--json");
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(
    JSON.parse(readFileSync(join(builtProject(), "schemas/trust-recompute.schema.json"), "utf8")) as object,
  );
  const document = JSON.parse(stdout) as { nodes: { node: string; reputation: unknown }[] };
  validate(document);
  expect({ errors: validate.errors, stderr, code }).toEqual({ errors: null, stderr: "", code: 0 });
  expect(document).toMatchObject({ sameAsServed: true, servedSha256: exported.servedSha256 });
  expect(document.nodes.find(({ node }) => node === "node-2")).toMatchObject({
    reputation: { score: 0, observers: 4 },
  });
});

test("trust recompute: reads from the sidecar if no file is given, and prints a table", async () => {
  const { code, stdout } = await run("trust", "recompute");
  expect(code).toBe(0);
  expect(stdout).toMatch(/^NODE +REPUTATION +OBSERVERS +PUBLIC KEY\n/);
  expect(stdout).toMatch(/^node-2 +0\.000000 +4 /m);
  // 63 of 64 probes got a reply, and node-2's forged report does not count.
  expect(stdout).toMatch(/^node-1 +0\.988281 +3 /m);
  expect(stdout).toMatch(
    /5 nodes observe others\. A score needs at least 3 observations\.\nSHA-256 [0-9a-f]{64} \(the same as the sidecar's\)\n$/,
  );
});

test("cluster metrics: shows the reputation score, and sorts and filters by it", async () => {
  const { stdout } = await run("cluster", "metrics", "--node=node-1");
  expect(stdout).toContain("  Reputation:      0.99\n");
  const json = JSON.parse(
    (await run("cluster", "metrics", "--json", "--filter", "reputation>=0.5", "--sort=reputation")).stdout,
  ) as { nodes: { node: string; reputation: unknown }[] };
  expect(json.nodes.map(({ node }) => node).sort()).toEqual(["node-1", "node-3", "node-4", "node-5"]);
  expect(json.nodes[0]?.reputation).toEqual({ score: 0.988281, observers: 3 });
});

test("trust recompute: exits with 3 if the scores differ, 1 for a modified or invalid file, and 2 for a missing file", async () => {
  await run("trust", "export", "-o", file);
  const exported = JSON.parse(readFileSync(file, "utf8")) as RecordExport;
  const changed = join(folder, "changed.json");
  writeFileSync(changed, JSON.stringify({ ...exported, servedSha256: "0".repeat(64) }));
  expect(await offline("trust", "recompute", changed)).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("computed other scores") as string,
  });
  writeFileSync(
    changed,
    JSON.stringify({ ...exported, records: exported.records.map((record) => ({ ...record, node: "node-1" })) }),
  );
  expect(await offline("trust", "recompute", changed)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("does not verify: wrong-node") as string,
  });
  writeFileSync(changed, "{}");
  expect(JSON.parse((await offline("trust", "recompute", changed, "--json")).stdout)).toMatchObject({
    error: { code: "bad-export", exitCode: 1 },
  });
  expect((await offline("trust", "recompute", join(folder, "none.json"))).code).toBe(2);
});
