import type { NodeState, ProofReference } from "../../beacon/records/record.js";
import type { WatchdogState } from "../../beacon/records/codecs/watchdog-codec.js";
import type { FeatureReader } from "../measure/local-node-reader.js";

/** A feature, or the uptime observer, adds these values to this node's signed records. */
export interface RecordContribution {
  /** The core reads this field for each beacon, so it can be a getter. */
  capabilities?: readonly string[];
  /** Measures the values that the feature adds to this node's beacon. */
  read?: FeatureReader;
  stateFields?: () => Pick<
    NodeState,
    | "policy"
    | "workOutcomes"
    | "bandwidthTests"
    | "hasOverdueMessage"
    | "downWorkloads"
    | "uptimes"
    | "offersHandshakes"
    | "handshakes"
    | "portOffer"
    | "portTests"
    | keyof WatchdogState
  >;
  /** Returns a reference to the newest signed record of a Nomad allocation's run, or undefined if there is none. */
  proofOf?: (allocationId: string) => ProofReference | undefined;
}
