/** Builds pins of the test keys. */
import { signRecord } from "../../src/beacon/records/envelope.js";
import { toBase64 } from "../../src/base/fields.js";
import { PIN_TERMS, type PinTerms } from "../../src/beacon/trust/pin-terms.js";
import type { Pin } from "../../src/beacon/trust/pins.js";
import type { OwnPinDeps } from "../../src/sidecar/publish/own-key/own-pin.js";
import { identity } from "./records.js";
import { keyHex } from "./rotations.js";

/** Returns the pin in KV that gives a node in dc1 the test key with this seed. */
export function clusterPin(node: string, seed: number, more: Partial<Pin> = {}): Pin {
  return { node, datacenter: "dc1", publicKey: keyHex(seed), origin: "cluster", ...more };
}

/** Works like clusterPin(), and signs the terms with the pinned key. */
export function pinWithTerms(node: string, seed: number, terms: Partial<PinTerms>): Pin {
  const sealed = signRecord(PIN_TERMS, { node, datacenter: "dc1", predecessors: [], ...terms }, identity(seed));
  return clusterPin(node, seed, { terms: toBase64(sealed) });
}

/** The terms of a sidecar in a cluster that reuses no names. */
export const NO_TERMS: OwnPinDeps["terms"] = { successionTo: async () => "refused", sign: async () => undefined };
