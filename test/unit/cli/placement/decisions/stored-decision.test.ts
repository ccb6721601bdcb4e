import { explainSpawn } from "../../../../../src/cli/placement/decisions/stored-decision.js";
import { signDecision } from "../../../../../src/policy/decision/decision-document.js";
import type { Evaluator } from "../../../../../src/policy/evaluate/evaluator.js";
import { policyHash } from "../../../../../src/policy/stored-policy.js";
import { candidate, decideOver, evaluator } from "../../../../harness/candidates.js";
import { identity } from "../../../../harness/records.js";
import { OP, wasmModule } from "../../../../harness/wasm-bytes.js";

async function spawnResponseFor(spawn: Evaluator) {
  const decision = await decideOver([candidate(1)], { spawn });
  const { id, document } = signDecision(decision, { node: "node-1", datacenter: "dc1" }, identity(1));
  return { node: "node-1", decision_id: id, decision: Buffer.from(document) };
}

describe("explainSpawn", () => {
  test("derives the explanation from the signed decision", async () => {
    const response = await spawnResponseFor(evaluator({ name: "any" }));
    expect(await explainSpawn(response, undefined)).toBe("the only node that can run it by policy any");
  });

  test("returns undefined instead of failing if the module traps during the replay", async () => {
    const module = wasmModule({ evaluate: [OP.unreachable] });
    const response = await spawnResponseFor({
      identity: { name: "module", mode: "enforce", hash: policyHash(module) },
      policy: undefined,
      file: undefined,
      evaluate: (batch) => evaluator().evaluate(batch),
    });
    expect(await explainSpawn(response, module)).toBeUndefined();
  });
});
