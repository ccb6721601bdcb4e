/** Says in a policy's status how it fares while stuck jobs hold clients whose ranks must change. It does no I/O. */
import { heldIds, type Hold, holdText } from "../../../agents/nomad/steering/stuck-job.js";
import type { PolicyRanks } from "./policy-ranks.js";
import type { RankedClient } from "./rank.js";
import type { RankStatus } from "./rank-status.js";

/** A held client does not count as pending, because it can wait for days. Only a policy without any current rank fails. */
export function statusWithHolds(
  status: RankStatus,
  ranks: Pick<PolicyRanks, "damped" | "scope"> | undefined,
  clients: readonly RankedClient[],
  holds: readonly Hold[],
): RankStatus {
  if (holds.length === 0) return status;
  const text = holdText(holds);
  const warned = { ...status, warnings: [...status.warnings, text] };
  if (ranks === undefined || status.pendingClients === undefined) return warned;
  const held = heldIds(holds);
  const working = clients.filter(({ isSchedulable }) => isSchedulable);
  const matching = working.filter(({ id }) => !ranks.scope.outsiders.has(id));
  if (matching.length > 0 && matching.every((client) => held.has(client.id) && !ranks.damped.confirms(client)))
    return { ...status, isHeld: true, problem: text };
  const pending = working.filter((client) => !held.has(client.id) && !ranks.damped.confirms(client));
  return { ...warned, pendingClients: Math.min(status.pendingClients, pending.length) };
}
