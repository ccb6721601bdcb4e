/**
 * Validates public keys that a person enters, such as an operator's key. The full curve check catches most typing
 * errors.
 */
import { Point } from "@noble/ed25519";
import { invalidKeyReason, type InvalidKeyReason } from "../records/keys.js";

/** Returns why the key is invalid, or null if an ordinary key generator could have produced it. */
export function strictKeyCheckFailure(key: Uint8Array): InvalidKeyReason | "not-on-the-curve" | "torsion" | null {
  const fault = invalidKeyReason(key);
  if (fault !== null) return fault;
  try {
    return Point.fromBytes(key, false).isTorsionFree() ? null : "torsion";
  } catch {
    return "not-on-the-curve";
  }
}
