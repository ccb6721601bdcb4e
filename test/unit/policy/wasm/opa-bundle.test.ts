import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync, gzipSync } from "node:zlib";
import { checkPolicy } from "../../../../src/cli/placement/policies/policy-source.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { unpackIfBundle } from "../../../../src/policy/wasm/opa-bundle.js";
import { WasmEvaluator } from "../../../../src/policy/wasm/wasm-evaluator.js";
import { candidate, decideOver } from "../../../harness/candidates.js";

const PATH = join(projectRoot(), "test/vectors/opa/bundle.tar.gz");
const bundle = readFileSync(PATH);
const archive = gunzipSync(bundle);
const edited = (from: string, to: string) =>
  gzipSync(Buffer.from(archive.toString("latin1").replace(from, to), "latin1"));

test("checkPolicy: reads OPA's bundle, and names the absent field that drops a verdict", async () => {
  await expect(checkPolicy(PATH)).rejects.toThrow('the sample node "unknown", whose latencyUs is unknown');
}, 30_000);

test("WasmEvaluator: names the node for which Rego has no verdict", async () => {
  const spawn = new WasmEvaluator(unpackIfBundle(bundle, PATH), "bundle");
  const candidates = [candidate(1, { workloads: undefined }), candidate(2, { latencyUs: undefined }), candidate(3)];
  await expect(decideOver(candidates, { spawn })).rejects.toThrow('none for the node "node-2", which lacks latencyUs');
}, 30_000);

test.each([
  ["is cut off", bundle.subarray(0, 900), "cannot be unpacked"],
  ["has a cut archive", gzipSync(archive.subarray(0, 9_000)), "not a complete tar archive"],
  ["is too large", gzipSync(Buffer.alloc(17 * 1024 * 1024)), "unpacks to more than 16 MiB"],
  ["has no module", edited("policy.wasm", "policy.rego"), "opa build -t wasm"],
  ["has data", edited("{}\n", "[1]"), "has values in data.json"],
])("unpackIfBundle: refuses a bundle that %s", (_, bytes, message) => {
  expect(() => unpackIfBundle(bytes, "bundle.tar.gz")).toThrow(message);
});
