/** Undoes in Nomad and Consul what the controllers did. Their leader has only seconds for that when it stops, and may be dead. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import { isRefusal } from "../../../agents/nomad/call.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { leaderProblemKey } from "../../../features/placement/leader/leader-problem.js";
import { ledgerKey } from "../../../features/placement/leader/ledger-key.js";
import { pauseKey } from "../../../features/placement/leader/pause.js";
import { pauseHistoryKey } from "../../../features/placement/leader/pause-history.js";
import { failoversKey } from "../../../features/placement/targets/stored-failovers.js";
import { isIneligibleByUs } from "../../../features/steering/eligibility/eligibility-rules.js";
import { encodeLedger, type LedgerEntry, readLedger } from "../../../features/steering/ledger.js";
import { noticesKey } from "../../../features/steering/notices/stored-notices.js";
import { nodeReportsKey } from "../../../features/steering/notices/stored-node-reports.js";
import { rebalancingKey } from "../../../features/steering/notices/stored-rebalancing.js";
import { forgetWrittenPolicies } from "../../../features/steering/ranks/policies/written-policies.js";
import { targetHistoryKey } from "../../../features/steering/ranks/target-history.js";
import { targetHostsKey } from "../../../sidecar/view/target-hosts.js";
import type { Connections } from "../connections.js";
import type { HeldClients } from "../held-clients.js";
import { rankKeysOf } from "../plan/client-keys.js";

/** Something that stays behind, with the commands that remove it. */
export interface Leftover {
  what: string;
  commands: readonly string[];
}

/** Each write of metadata makes Nomad evaluate the client's system jobs. */
const MAX_CONCURRENT_WRITES = 2;

export interface PlacementEnd {
  /** If other placers run, the ranks and the ledger must stay theirs. */
  endsRanks: boolean;
  /** True if another install uses the same lock and ledger in Consul. */
  sharesConsul?: boolean;
}

/** Call this function after the controllers have stopped. Held clients stay as they are, for another call. */
export async function endPlacement(
  connections: Connections,
  held: Pick<HeldClients, "isHeld">,
  { endsRanks, sharesConsul = false }: PlacementEnd,
): Promise<Leftover[]> {
  const { consul, consulAdmin, datacenter } = connections;
  // A leader that is left finds its marks gone, and marks again before it stops anything.
  for (const mark of await consul.marks()) await consul.removeMark(mark);
  if (!sharesConsul) {
    // Removing the ranks can take minutes. The sidecars report a lost leader as long as the written policies are listed.
    if (endsRanks) {
      await forgetWrittenPolicies(consul, datacenter);
      for (const keyOf of [
        leaderProblemKey,
        pauseKey,
        pauseHistoryKey,
        targetHostsKey,
        targetHistoryKey,
        failoversKey,
        noticesKey,
        nodeReportsKey,
        rebalancingKey,
      ])
        await consul.kvDelete(keyOf(datacenter));
    }
    if ((await consul.nodeEntry(CONTROLLER_NODE)) !== null) await consulAdmin.deregister(CONTROLLER_NODE);
  }
  if (!endsRanks) return [];
  await restoreEligibility(connections, held, sharesConsul);
  const commands = await removeKeys(connections, held, rankKeysOf);
  return commands.length === 0
    ? []
    : [{ what: "Some clients are down and still have ranks. When they are back", commands }];
}

async function restoreEligibility(
  { consul, nomad, datacenter }: Connections,
  held: Pick<HeldClients, "isHeld">,
  sharesConsul: boolean,
): Promise<void> {
  const { ledger, index } = await readLedger(consul, datacenter);
  if (ledger.notes.length === 0) return;
  const notes: LedgerEntry[] = [];
  for (const entry of ledger.notes) {
    const client = await undefinedOnError("not-found", nomad.steering.client(entry.clientId));
    if (client === undefined || !isIneligibleByUs(entry, client)) continue;
    if (await held.isHeld(client.id)) notes.push(entry);
    else await nomad.steering.setEligible(client.id, true);
  }
  if (!sharesConsul) await consul.kvPut(ledgerKey(datacenter), encodeLedger({ ...ledger, notes }), { cas: index });
}

/** Removes keys from the metadata of each client that is not held. Returns the commands for those that cannot be reached. */
export async function removeKeys(
  { nomad }: Connections,
  held: Pick<HeldClients, "isHeld">,
  keysOf: (client: ClientDetails) => string[],
): Promise<string[]> {
  const commands: string[] = [];
  await forEachConcurrently(await nomad.clients(), MAX_CONCURRENT_WRITES, async ({ id, isReady }) => {
    const client = await nomad.clientDetails(id);
    const keys = client === undefined ? [] : keysOf(client);
    if (keys.length === 0 || (isReady && (await held.isHeld(id)))) return;
    try {
      if (isReady) return await nomad.setNodeMeta(id, Object.fromEntries(keys.map((key) => [key, null])));
    } catch (error) {
      if (!isRefusal(error)) throw error;
    }
    commands.push(`nomad node meta apply -node-id ${id} -unset ${keys.join(",")}`);
  });
  return commands.sort();
}
