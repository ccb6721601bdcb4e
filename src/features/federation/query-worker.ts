/**
 * The thread that works for queries.ts: it orders a network's nodes by a policy, and verifies files of run records.
 * Anybody can ask, and an answer takes a tenth of a second for 1,000 nodes.
 */
import { constants, setPriority } from "node:os";
import { parentPort } from "node:worker_threads";
import { verifyProofFile } from "../../beacon/proofs/proof-file.js";
import { readJson } from "../../beacon/read-json.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { decide } from "../../policy/decide.js";
import { openDecision, signDecision } from "../../policy/decision/decision-document.js";
import { openPolicy } from "../../policy/open-policy.js";
import { problemText } from "../../policy/wording.js";
import type { ibrl } from "../../proto/messages.js";
import type { KeyPair } from "./record.js";

export interface PolicyQuestion {
  policy: Uint8Array;
  nodes: readonly NodeView[];
  identity: KeyPair;
  nowMs: number;
}
export type PolicyAnswer = ibrl.v1.StoredDocument.$Properties | { problems: string };

export interface ProofQuestion {
  file: Uint8Array;
  /** Hex of whole keys. */
  trusted: ReadonlySet<string>;
}
export type ProofAnswer = ibrl.v1.NetworkProofVerdict.$Properties;

/** The name in the signed decision. The key is the network's. */
const DECIDER = { node: "beacon-network", datacenter: "beacon-network" };

const port = parentPort;
if (port === null) throw new Error("this module runs as a worker");
if (process.platform === "linux") setPriority(0, constants.priority.PRIORITY_BELOW_NORMAL); // of this thread; elsewhere of the process

port.on("message", (question: PolicyQuestion | ProofQuestion) => {
  if ("file" in question) port.postMessage(verify(question));
  else void order(question).then((answer) => port.postMessage(answer));
});

async function order({ policy, nodes, identity, nowMs }: PolicyQuestion): Promise<PolicyAnswer> {
  const result = openPolicy(policy, "query");
  if (!result.ok) return { problems: result.problems.map(problemText).join("; ") };
  const decision = await decide({ nodes, policies: { spawn: result.evaluator }, nowMs });
  const { id, document } = signDecision(decision, DECIDER, identity);
  return { name: id, value: Buffer.from(document), policy_warnings: result.warnings.map(problemText) };
}

function verify({ file, trusted }: ProofQuestion): ProofAnswer {
  let content: unknown;
  try {
    content = readJson(file);
  } catch (error) {
    return { verified: false, step: "file", detail: String(error) };
  }
  const verdict = verifyProofFile(content, trusted, openDecision);
  if (!verdict.ok) return { verified: false, step: verdict.step, detail: verdict.detail };
  const workloads = verdict.chains.map(({ last: { record, hash: proof_hash } }) => {
    const { node, datacenter, job, allocation, ended } = record;
    return { node, datacenter, job, allocation, ended, proof_hash };
  });
  return { verified: true, workloads };
}
