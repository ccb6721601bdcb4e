/** Undoes in Nomad what the controllers did. Their leader has only seconds for that when it stops, and may be dead. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { isRefusal } from "../../../agents/nomad/call.js";
import { CONTROLLER_NODE } from "../../../beacon/records/consul-documents.js";
import { leaderProblemKey } from "../../../features/placement/leader/leader-problem.js";
import { ledgerKey } from "../../../features/placement/leader/ledger-key.js";
import { pauseKey } from "../../../features/placement/leader/pause.js";
import { isIneligibleByUs } from "../../../features/steering/eligibility/eligibility-rules.js";
import { encodeLedger, readLedger } from "../../../features/steering/ledger.js";
import { noticesKey } from "../../../features/steering/notices/stored-notices.js";
import { forgetWrittenPolicies } from "../../../features/steering/ranks/policies/written-policies.js";
import { targetHistoryKey } from "../../../features/steering/ranks/target-history.js";
import { targetHostsKey } from "../../../sidecar/view/target-hosts.js";
import { LOAN_KEY } from "../../../features/steering/ranks/loans/mark.js";
import { RANK_KEY_PREFIX, SIDE_KEY_PREFIX } from "../../../features/steering/ranks/rank.js";
import type { Connections } from "../connections.js";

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

/** Call this function after the controllers have stopped. */
export async function endPlacement(
  connections: Connections,
  { endsRanks, sharesConsul = false }: PlacementEnd,
): Promise<Leftover[]> {
  const { consul, consulAdmin, datacenter } = connections;
  if (!sharesConsul) {
    // Removing the ranks can take minutes. The sidecars report a lost leader as long as the written policies are listed.
    if (endsRanks) {
      await forgetWrittenPolicies(consul, datacenter);
      for (const keyOf of [leaderProblemKey, pauseKey, targetHostsKey, targetHistoryKey, noticesKey])
        await consul.kvDelete(keyOf(datacenter));
    }
    if ((await consul.nodeEntry(CONTROLLER_NODE)) !== null) await consulAdmin.deregister(CONTROLLER_NODE);
  }
  if (!endsRanks) return [];
  await restoreEligibility(connections, sharesConsul);
  const commands = await removeRanks(connections);
  return commands.length === 0
    ? []
    : [{ what: "Some clients are down and still have ranks. When they are back", commands }];
}

async function restoreEligibility({ consul, nomad, datacenter }: Connections, sharesConsul: boolean): Promise<void> {
  const { ledger, index } = await readLedger(consul, datacenter);
  if (ledger.notes.length === 0) return;
  for (const entry of ledger.notes) {
    const client = await undefinedOnError("not-found", nomad.steering.client(entry.clientId));
    if (client !== undefined && isIneligibleByUs(entry, client)) await nomad.steering.setEligible(client.id, true);
  }
  if (!sharesConsul) await consul.kvPut(ledgerKey(datacenter), encodeLedger({ ...ledger, notes: [] }), { cas: index });
}

/** Returns the commands for the clients that cannot be reached. */
async function removeRanks({ nomad }: Connections): Promise<string[]> {
  const commands: string[] = [];
  await forEachConcurrently(await nomad.clients(), MAX_CONCURRENT_WRITES, async ({ id, isReady }) => {
    const keys = [...((await nomad.clientDetails(id))?.meta.keys() ?? [])].filter(
      (key) => key.startsWith(RANK_KEY_PREFIX) || key.startsWith(SIDE_KEY_PREFIX) || key === LOAN_KEY,
    );
    if (keys.length === 0) return;
    try {
      if (isReady) return await nomad.setNodeMeta(id, Object.fromEntries(keys.map((key) => [key, null])));
    } catch (error) {
      if (!isRefusal(error)) throw error;
    }
    commands.push(`nomad node meta apply -node-id ${id} -unset ${keys.join(",")}`);
  });
  return commands.sort();
}
