/** The line of `cluster spawn` and `cluster run` that says why a node was chosen, which the command computes again. */
import { explainSpawn } from "../../../../src/cli/sources/kept-decision.js";
import { signDecision } from "../../../../src/policy/decision/decision-document.js";
import type { Evaluator } from "../../../../src/policy/evaluate/evaluator.js";
import { policyHash } from "../../../../src/policy/stored-policy.js";
import { candidate, decideOver, evaluator } from "../../../harness/candidates.js";
import { identity } from "../../../harness/records.js";
import { OP, wasmModule } from "../../../harness/wasm-bytes.js";

async function answerBy(spawn: Evaluator) {
  const decision = await decideOver([candidate(1)], { spawn });
  const { id, document } = signDecision(decision, { node: "node-1", datacenter: "dc1" }, identity(1));
  return { node: "node-1", decision_id: id, decision: Buffer.from(document) };
}

test("it comes from the signed decision", async () => {
  const answer = await answerBy(evaluator({ name: "any" }));
  expect(await explainSpawn(answer, undefined)).toBe("the only node that can run it by policy any");
});

test("if a module answered the sidecar and fails here, there is no line and no error: the workload runs", async () => {
  const module = wasmModule({ evaluate: [OP.unreachable] });
  const answer = await answerBy({
    identity: { name: "module", mode: "enforce", hash: policyHash(module) },
    policy: undefined,
    file: undefined,
    evaluate: (batch) => evaluator().evaluate(batch),
  });
  expect(await explainSpawn(answer, module)).toBeUndefined();
});
