/**
 * This worker thread ranks a federation's nodes by a policy and verifies files of run records, for queries.ts. The work
 * is off the main thread because anyone may send a query, and one takes 0.1 s for 1,000 nodes.
 */
import { constants, setPriority } from "node:os";
import { parentPort } from "node:worker_threads";
import { verifyProofFile } from "../../beacon/proofs/proof-file.js";
import { readJson } from "../../base/json/read-json.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { decide } from "../../policy/decide.js";
import { verifyAndSummarizeDecision, signDecision } from "../../policy/decision/decision-document.js";
import { openPolicy } from "../../policy/open-policy.js";
import { problemText } from "../../policy/wording.js";
import type { ibrl } from "../../proto/messages.js";
import type { KeyPair } from "./record.js";

export interface RankRequest {
  policy: Uint8Array;
  nodes: readonly NodeView[];
  identity: KeyPair;
  nowMs: number;
}
export type RankResponse = ibrl.v1.StoredDocument.$Properties | { problems: string };

export interface VerifyFileRequest {
  file: Uint8Array;
  /** The records must be signed by one of these public keys, in hex. */
  trusted: ReadonlySet<string>;
}
export type VerifyFileResponse = ibrl.v1.NetworkProofVerdict.$Properties;

/** A signed decision names its decider. The federation server is not a node, so it uses this fixed name. */
const FEDERATION_DECIDER = { node: "beacon-network", datacenter: "beacon-network" };

const port = parentPort;
if (port === null) throw new Error("this module runs as a worker");
// other systems would lower the whole process's priority
if (process.platform === "linux") setPriority(0, constants.priority.PRIORITY_BELOW_NORMAL);

port.on("message", (request: RankRequest | VerifyFileRequest) => {
  if ("file" in request) port.postMessage(verifyFile(request));
  else void rankNodes(request).then((answer) => port.postMessage(answer));
});

async function rankNodes({ policy, nodes, identity, nowMs }: RankRequest): Promise<RankResponse> {
  const result = openPolicy(policy, "query");
  if (!result.ok) return { problems: result.problems.map(problemText).join("; ") };
  const decision = await decide({ nodes, policies: { spawn: result.evaluator }, nowMs });
  const { id, document } = signDecision(decision, FEDERATION_DECIDER, identity);
  return { name: id, value: Buffer.from(document), policy_warnings: result.warnings.map(problemText) };
}

function verifyFile({ file, trusted }: VerifyFileRequest): VerifyFileResponse {
  let content: unknown;
  try {
    content = readJson(file);
  } catch (error) {
    return { verified: false, step: "file", detail: String(error) };
  }
  const verdict = verifyProofFile(content, trusted, verifyAndSummarizeDecision);
  if (!verdict.ok) return { verified: false, step: verdict.step, detail: verdict.detail };
  const workloads = verdict.chains.map(({ last: { record, hash: proof_hash } }) => {
    const { node, datacenter, job, allocation, ended } = record;
    return { node, datacenter, job, allocation, ended, proof_hash };
  });
  return { verified: true, workloads };
}
