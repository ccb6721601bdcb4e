/** Finds the keys that IBRL has written into a client's metadata. */
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { LOAN_KEY } from "../../../features/steering/ranks/loans/mark.js";
import { RANK_KEY_PREFIX, SIDE_KEY_PREFIX } from "../../../features/steering/ranks/rank.js";
import { toNodeMeta } from "../../../sidecar/publish/node-metadata.js";

/** Returns the placement leader's keys. */
export function rankKeysOf({ meta }: ClientDetails): string[] {
  return [...meta.keys()].filter(
    (key) => key.startsWith(RANK_KEY_PREFIX) || key.startsWith(SIDE_KEY_PREFIX) || key === LOAN_KEY,
  );
}

/** Returns the keys of --nomad-metadata. */
export function measurementKeysOf({ meta }: ClientDetails): string[] {
  return Object.keys(toNodeMeta(undefined)).filter((key) => meta.has(key));
}
