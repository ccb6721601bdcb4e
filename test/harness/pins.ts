/** Builds pins of the test keys. */
import type { Pin } from "../../src/beacon/trust/pins.js";
import { keyHex } from "./rotations.js";

/** Returns the pin in KV that gives a node in dc1 the test key with this seed. */
export function clusterPin(node: string, seed: number, more: Partial<Pin> = {}): Pin {
  return { node, datacenter: "dc1", publicKey: keyHex(seed), origin: "cluster", ...more };
}
