/**
 * Runs a module on sample nodes, for `policy check` and `policy put`. Most samples differ from a typical node in one
 * field, so that a failure can name that field.
 */
import { decodeCapabilities } from "../../beacon/records/capabilities.js";
import { DEFAULT_SCORE_TOLERANCE_PPM } from "../file/policy.js";
import { MAX_SCORE_PPM, NUMERIC_FIELDS, type WasmCandidate, type WasmVerdict } from "./wasm-abi.js";
import { WasmHost, WasmPolicyError } from "./wasm-host.js";

const WITHOUT_SIDECAR: WasmCandidate = { node: "no-sidecar", datacenter: "dc1", verified: false, capabilities: [] };
/** The node has every capability that has a bit, so that a module gets past its requirements to its arithmetic. */
const UNKNOWN: WasmCandidate = {
  node: "unknown",
  datacenter: "dc1",
  verified: true,
  alive: true,
  capabilities: decodeCapabilities(0xffff_ffff, []),
};
/** The values are not round, so that a division shows its fraction. */
const TYPICAL: WasmCandidate = {
  ...UNKNOWN,
  node: "typical",
  latencySource: "measured",
  latencyUs: 2_341,
  jitterUs: 317,
  lossPpm: 101,
  queueDepth: 1,
  priceMicroUsdPerGb: 8_501,
  reputationPpm: 991_003,
  declaredReputationPpm: 991_003,
  workloads: 3,
};
const NEAR: WasmCandidate = {
  ...TYPICAL,
  node: "near",
  latencyUs: 53,
  jitterUs: 0,
  lossPpm: 0,
  queueDepth: 0,
  priceMicroUsdPerGb: 0,
  reputationPpm: 1_000_000,
  declaredReputationPpm: 1_000_000,
  workloads: 0,
};
const FAR: WasmCandidate = {
  ...TYPICAL,
  node: "far",
  latencyUs: 1_200_007,
  jitterUs: 250_007,
  lossPpm: 1_000_000,
  queueDepth: 4_096,
  priceMicroUsdPerGb: 5_000_000,
  reputationPpm: 0,
  declaredReputationPpm: 0,
  workloads: 500,
};

interface Trial {
  what: string;
  batch: WasmCandidate[];
}

/** Returns the first failure, or else a warning if there is one. Rejects with WasmPolicyError if the module is refused. */
export async function checkModule(module: Uint8Array): Promise<{ problem?: string; warning?: string | undefined }> {
  const host = new WasmHost(module);
  let verdicts: WasmVerdict[] = [];
  try {
    for (const { what, batch } of trials()) {
      try {
        verdicts = await host.evaluate(batch);
      } catch (error) {
        if (!(error instanceof WasmPolicyError)) throw error;
        const input = error.fault === "no-start" ? "" : `. The input was ${what}`;
        return { problem: `does not answer (${error.fault}): ${error.detail}${input}` };
      }
    }
    return { warning: tieWarning(verdicts) };
  } finally {
    await host.close();
  }
}

/** The last trial has all samples. */
function trials(): Trial[] {
  const sample = (one: WasmCandidate, trait: string) => ({
    what: `the sample node "${one.node}", ${trait}`,
    batch: [one],
  });
  const withOneFieldOf = (other: WasmCandidate) =>
    NUMERIC_FIELDS.map((field) =>
      sample({ ...TYPICAL, node: other.node, [field]: other[field] }, `whose ${field} is ${other[field] ?? "unknown"}`),
    );
  const samples = [
    sample(TYPICAL, "with ordinary values"),
    ...[UNKNOWN, NEAR, FAR].flatMap(withOneFieldOf),
    sample({ ...TYPICAL, node: "unpriced", priceIsDefault: true }, "whose priceIsDefault is true"),
    sample({ ...TYPICAL, node: "new", latencySource: "estimated" }, "whose latencySource is estimated"),
    sample({ ...TYPICAL, node: "down", alive: false }, "whose alive is false"),
    sample(NEAR, "with the best values"),
    sample(FAR, "with the worst values"),
    sample(UNKNOWN, "with all values unknown, latencySource too"),
    sample(WITHOUT_SIDECAR, "which is not verified and has no values, no capabilities and no alive"),
  ];
  return [
    ...samples,
    { what: "an empty list of nodes", batch: [] },
    { what: "all sample nodes together", batch: samples.flatMap(({ batch }) => batch) },
  ];
}

function tieWarning(verdicts: readonly WasmVerdict[]): string | undefined {
  const scores = verdicts.flatMap(({ pass, scorePpm }) => (pass ? scorePpm : []));
  const highest = Math.max(...scores);
  if (new Set(scores).size < 2 || highest >= DEFAULT_SCORE_TOLERANCE_PPM) return undefined;
  return (
    `scores no sample node above ${highest}, and scores less than ${DEFAULT_SCORE_TOLERANCE_PPM} apart can tie. ` +
    `Use the scale from 0 to ${MAX_SCORE_PPM}`
  );
}
