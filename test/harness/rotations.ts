/** Builds properly signed and verified key rotations for tests. */
import { verifyRotation, type Rotation, signRotation } from "../../src/beacon/records/rotation.js";
import { identity, NOW_MS } from "./records.js";

export const keyHex = (seed: number): string => Buffer.from(identity(seed).publicKey).toString("hex");

/** Returns a rotation from the test key with seed `from` to the one with seed `to`, for a node in dc1. */
export function rotation(from: number, to: number, epoch: number, node = "n1"): Rotation {
  const sealed = signRotation({ node, datacenter: "dc1", epoch, issuedAtMs: NOW_MS }, identity(from), identity(to));
  const opened = verifyRotation(sealed, { node, datacenter: "dc1" });
  if (!opened.ok) throw new Error(`${opened.reason}: ${opened.detail}`);
  return opened.rotation;
}
