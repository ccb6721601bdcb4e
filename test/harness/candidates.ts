/** Builds placement candidates and policies for tests of policy evaluation. */
import type { Candidate } from "../../src/policy/evaluate/candidate.js";
import { CandidateTable } from "../../src/policy/evaluate/candidate-table.js";
import { type Decision, decideAmong, type PlacementRequest, type Policies } from "../../src/policy/decide.js";
import { JsonEvaluator } from "../../src/policy/evaluate/json-evaluator.js";
import { type PolicyInputs, policyInputsOf } from "../../src/policy/evaluate/policy-inputs.js";
import { substitutePrice } from "../../src/policy/evaluate/unset-prices.js";
import type { Policy } from "../../src/policy/file/policy.js";
import { type PolicyFile, readPolicy } from "../../src/policy/file/policy-file.js";
import { NOW_MS } from "./records.js";

/** Returns a healthy candidate. `n` determines its name and key: candidate 1 is node-1 with the key 0101…. */
export function candidate(n: number, facts: Partial<Candidate> = {}): Candidate {
  return {
    node: `node-${String(n)}`,
    datacenter: "dc1",
    trust: "pinned",
    alive: true,
    publicKey: n.toString(16).padStart(2, "0").repeat(32).slice(0, 64),
    beaconHash: "b".repeat(64),
    stateHash: "a".repeat(64),
    latencyUs: 10_000,
    latencyEstimated: false,
    jitterUs: 1_000,
    lossPpm: 0,
    queueDepth: 0,
    priceMicroUsdPerGb: 10_000,
    internetPriceMicroUsdPerGb: undefined,
    isDefaultPrice: undefined,
    reputationPpm: 900_000,
    declaredReputationPpm: 1_000_000,
    dependabilityPpm: undefined,
    capabilities: ["container", "vm"],
    workloads: 0,
    workloadCount: undefined,
    freeCpuPpm: undefined,
    freeMemoryPpm: undefined,
    freeBandwidthKbit: undefined,
    freeBandwidthPpm: undefined,
    disputedLinks: 0,
    links: [],
    copies: [],
    ...facts,
  };
}

/** Returns a candidate that is in Consul's catalog but has no sidecar, so all of its values are unknown. */
export function bareCandidate(n: number): Candidate {
  return candidate(n, {
    trust: "no-sidecar",
    alive: undefined,
    publicKey: undefined,
    beaconHash: undefined,
    stateHash: undefined,
    latencyUs: undefined,
    jitterUs: undefined,
    lossPpm: undefined,
    queueDepth: undefined,
    priceMicroUsdPerGb: undefined,
    reputationPpm: undefined,
    declaredReputationPpm: undefined,
    capabilities: undefined,
    workloads: undefined,
    disputedLinks: undefined,
  });
}

/** Parses `content` as a policy file. Throws with the validation problems if it is invalid. */
export function policyFile(content: object): PolicyFile {
  const read = readPolicy(Buffer.from(JSON.stringify(content)));
  if (!read.ok) throw new Error(JSON.stringify(read.problems));
  return read.file;
}

/** Returns an evaluator for a policy that defaults to version 2, mode "enforce" and the name "test". */
export function evaluator(content: object = {}): JsonEvaluator {
  return new JsonEvaluator(policyFile({ version: 2, name: "test", mode: "enforce", ...content }));
}

/**
 * Makes a placement decision. Each candidate's `links` and `copies` must be in the order in which the policies use
 * them.
 */
export function decideOver(
  candidates: readonly Candidate[],
  policies: Policies,
  request: PlacementRequest = {},
): Promise<Decision> {
  return decideAmong(
    new CandidateTable(candidates, inputsOf(candidates, policies, request)),
    policies,
    request,
    NOW_MS,
  );
}

function inputsOf(
  candidates: readonly Candidate[],
  { cluster, spawn }: Policies,
  { job }: PlacementRequest,
): PolicyInputs {
  const policies = [cluster?.policy, spawn?.policy].filter((policy): policy is Policy => policy !== undefined);
  return { ...policyInputsOf(policies, job), substitutePriceMicroUsdPerGb: substitutePrice(candidates, policies) };
}
