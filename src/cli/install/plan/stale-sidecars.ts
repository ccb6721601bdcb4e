/**
 * Finds the sidecars that have ended although Nomad's servers list them as running. A restore of Nomad brings them back,
 * and a client never reports the same state twice. Their ports stay reserved, so a successor would collide with them,
 * and Nomad then places no job at all on that client.
 */
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { Survey } from "../survey.js";
import { someNames } from "../../../base/text/figure-text.js";

const MAX_CONCURRENT_READS = 8;

/** Returns the reason to refuse the install, if there is such a sidecar. It takes one call for each client. */
export async function staleSidecarRefusals(
  nomad: Pick<NomadAdmin, "hasChecks">,
  { ownsSidecarJob, allocations, clients }: Pick<Survey, "ownsSidecarJob" | "allocations" | "clients">,
): Promise<string[]> {
  if (!ownsSidecarJob) return [];
  const running = allocations.filter(({ isTaskRunning }) => isTaskRunning);
  // A sidecar that is shutting down has no checks either, but its successor waits for it.
  const served = new Set(running.filter(({ isWanted }) => isWanted).map(({ clientId }) => clientId));
  const asked = new Set(clients.filter(({ id, isReady }) => isReady && served.has(id)).map(({ id }) => id));
  const stale = new Set<string>();
  await forEachConcurrently(running, MAX_CONCURRENT_READS, async ({ id, clientId }) => {
    // A client that does not respond proves nothing.
    if (asked.has(clientId) && !(await nomad.hasChecks(id).catch(() => true))) stale.add(clientId);
  });
  if (stale.size === 0) return [];
  const names = someNames(clients.filter(({ id }) => stale.has(id)).map(({ name }) => name));
  return [
    `A sidecar has stopped on ${names}, but the Nomad servers still list it as running. ` +
      "This can happen after a snapshot restore. " +
      "A new sidecar would cause a port collision, and Nomad could then no longer place any job there. " +
      "Garbage-collect the stopped allocations on the clients:",
    "  nomad node status -quiet | xargs -I ID nomad operator api -X PUT '/v1/client/gc?node_id=ID'",
    "Then restart the Nomad agent on each affected client, and run `hypercore install` again.",
  ];
}
