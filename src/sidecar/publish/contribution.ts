import type { NodeState, ProofReference } from "../../beacon/records/record.js";
import type { ExtraReader } from "../measure/local-node-reader.js";

/** A feature adds these values to this node's signed records. */
export interface Contribution {
  capabilities?: readonly string[];
  /** Measures further values of the beacon. */
  read?: ExtraReader;
  stateFields?: () => Pick<NodeState, "policy" | "workOutcomes" | "bandwidthTests">;
  /** Returns the newest run record of a Nomad allocation. */
  proofOf?: (allocationId: string) => ProofReference | undefined;
}
