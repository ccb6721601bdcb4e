/** Runs `policy check` as a process on valid and invalid WebAssembly policies. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { runCli } from "../harness/built-cli.js";
import { LOOP_FOREVER, type ModuleParts, wasmModule } from "../harness/wasm-bytes.js";
import { tempDir } from "../harness/temp-dir.js";

let folder: string;
beforeAll(() => {
  folder = tempDir("ibrl-policy-modules-");
});

const check = (path: string, ...flags: string[]) => runCli(["policy", "check", path, ...flags], {});
function module(parts: ModuleParts): string {
  const path = join(folder, "mine.wasm");
  writeFileSync(path, wasmModule(parts));
  return path;
}

test.each([
  ["low-latency", "ibrl"],
  ["high-trust", "ibrl"],
  ["short-queue", "opa"],
])("policy check: the example %s is a module of profile %s", async (name, profile) => {
  const { code, stdout, stderr } = await check(join(projectRoot(), `nomad/policies/wasm/${name}.wasm`));
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  expect(stdout).toMatch(new RegExp(`^${name}: module, profile ${profile}, enforce, sha256 [0-9a-f]{64}\\n$`));
});

test.each<[string, ModuleParts, RegExp]>([
  [
    "imports something",
    { imports: [{ module: "env", name: "abort" }] },
    /mine\.wasm is not a valid policy:\n +the file is a WebAssembly module that cannot be a policy: the module imports env\.abort/,
  ],
  ["lacks an export", { evaluate: null }, /the file does not answer \(no-start\): exports no function `evaluate/],
  ["never answers", { evaluate: LOOP_FOREVER }, /the file does not answer \(deadline\): no answer within 1000 ms/],
])("policy check: rejects a module that %s, with the reason and exit code 2", async (_, parts, said) => {
  const { code, stdout, stderr } = await check(module(parts), "--json");
  expect({ code, stderr }).toEqual({ code: 2, stderr: "" });
  expect(JSON.parse(stdout)).toMatchObject({
    error: { code: "usage", message: expect.stringMatching(said) as string },
  });
});
