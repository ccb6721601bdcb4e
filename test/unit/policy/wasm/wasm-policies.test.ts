/** Tests the committed example policies in nomad/policies/wasm, and the encoding of their input and output. */
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import * as fc from "fast-check";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { decodeVerdicts, encodeBatch, type WasmCandidate } from "../../../../src/policy/wasm/wasm-abi.js";
import { WasmHost } from "../../../../src/policy/wasm/wasm-host.js";
import { missing, testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const NAMES = ["low-latency", "low-price", "high-trust", "short-queue"];
const KNOWN: WasmCandidate = {
  node: "node-1",
  datacenter: "dc1",
  verified: true,
  alive: true,
  latencyUs: 400,
  latencySource: "measured",
  jitterUs: 100,
  lossPpm: 0,
  queueDepth: 3,
  priceMicroUsdPerGb: 10_000,
  reputationPpm: 900_000,
  declaredReputationPpm: 1_000_000,
  workloads: 0,
  capabilities: ["container"],
};
const hostFor = (name: string): WasmHost =>
  new WasmHost(readFileSync(join(projectRoot(), `nomad/policies/wasm/${name}.wasm`)), { deadlineMs: 30_000 });

describe("WasmHost with the example policies", () => {
  test.each(NAMES)(
    "%s evaluates several batches in one worker, from zero to 1,000 candidates",
    async (name) => {
      const host = hostFor(name);
      try {
        expect(await host.evaluate([])).toEqual([]);
        const first = await host.evaluate([KNOWN, { ...KNOWN, verified: false }]);
        expect(first).toEqual([
          { pass: true, scorePpm: expect.any(Number), reason: "" },
          { pass: false, scorePpm: 0, reason: "not verified" },
        ]);
        // The module keeps no state between batches.
        expect(await host.evaluate([KNOWN, { ...KNOWN, verified: false }])).toEqual(first);
        const many = await host.evaluate(Array.from({ length: 1_000 }, () => KNOWN));
        expect(many).toEqual(Array.from({ length: 1_000 }, () => first[0]));
      } finally {
        await host.close();
      }
    },
    60_000,
  );

  testUnless(missing("clang", "wasm-ld"))(
    "high-trust.c, compiled with clang and lld, gives the verdicts of the committed module",
    async () => {
      const scratch = tempDir("hypercore-wasm-");
      const module = join(scratch, "high-trust.wasm");
      const source = join(projectRoot(), "nomad/policies/wasm/high-trust.c");
      // The source file documents these flags.
      const flags = ["--target=wasm32", "-O2", "-nostdlib", "-Wl,--no-entry", "-Wl,--max-memory=4194304"];
      const hosts: WasmHost[] = [];
      try {
        expect(spawnSync("clang", [...flags, "-o", module, source], { encoding: "utf8" })).toMatchObject({ status: 0 });
        hosts.push(new WasmHost(readFileSync(module), { deadlineMs: 30_000 }), hostFor("high-trust"));
        const candidates = [
          KNOWN,
          { ...KNOWN, reputationPpm: 799_999 },
          { ...KNOWN, lossPpm: 5_001 },
          { ...KNOWN, verified: false },
        ];
        const [here, committed] = await Promise.all(hosts.map((host) => host.evaluate(candidates)));
        expect(here).toEqual(committed);
        expect(here?.map(({ pass }) => pass)).toEqual([true, false, false, false]);
      } finally {
        await Promise.all(hosts.map((host) => host.close()));
      }
    },
    60_000,
  );
});

describe("encodeBatch", () => {
  test("writes -1 for an unknown value and 0 for zero", () => {
    const batch = Buffer.from(
      encodeBatch([{ node: "n", datacenter: "d", verified: true, latencyUs: 0, capabilities: [] }]),
    );
    expect([0, 8, 16].map((at) => batch.readBigInt64LE(16 + at))).toEqual([0n, -1n, -1n]);
  });
});

describe("decodeVerdicts", () => {
  test("returns verdicts or throws AbiError for any memory content", async () => {
    await fc.assert(
      fc.property(
        fc.uint8Array({ maxLength: 200 }),
        fc.nat(300),
        fc.nat(300),
        fc.nat(8),
        (memory, at, length, count) => {
          try {
            return decodeVerdicts(memory, at, length, count).length === count;
          } catch (error) {
            return error instanceof Error && error.name === "AbiError";
          }
        },
      ),
    );
  });
});
