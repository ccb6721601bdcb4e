/** Plans and carries out `hypercore uninstall`. The record is changed last, so a second run finishes an interrupted one. */
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { type Hold, releaseCommands, releaseText } from "../../../agents/nomad/steering/stuck-job.js";
import { FEDERATION_NODES_PREFIX, KV_ROOT, SERVICE_NAME } from "../../../beacon/records/consul-documents.js";
import { RANK_KEY_PREFIX } from "../../../features/steering/ranks/rank.js";
import { ledgerKey } from "../../../features/placement/leader/ledger-key.js";
import { encodeLedger, readLedger } from "../../../features/steering/ledger.js";
import { deleteStoredScope } from "../../../features/placement/install/stored-scope.js";
import { systemClock } from "../../../runtime/clock.js";
import { readInstances } from "../../../sidecar/watch/catalog.js";
import { CommandError } from "../../command/command-error.js";
import { deleteVolumes } from "../volumes/state-volumes.js";
import { listText, someNames } from "../../../base/text/figure-text.js";
import { revokeAccess } from "../apply/access.js";
import { deleteTaskVariables } from "../apply/secrets.js";
import type { Connections } from "../connections.js";
import { HeldClients } from "../held-clients.js";
import { measurementKeysOf } from "../plan/client-keys.js";
import { CONTROLLER_JOB, PROGRAM_VOLUME, SIDECAR_JOB, STATE_VOLUME } from "../names.js";
import { refuseFor, spawnedWorkloadRefusal } from "../plan/refusals.js";
import { type InstallRecord, RECORD_VARIABLE, writeRecord } from "../record.js";
import { type Survey, surveyAgain, surveyCluster } from "../survey.js";
import { endPlacement, type Leftover, removeKeys } from "../apply/end-placement.js";
import { manualLeftovers } from "./leftovers.js";
import { purgeJob } from "../apply/purge-job.js";

export interface Removal {
  survey: Survey;
  record: InstallRecord;
  purges: boolean;
  endsRanks: boolean;
  /** The users' jobs that name a rank. */
  steeredJobs: readonly { namespace: string; jobId: string }[];
}

/** Returns undefined if nothing is installed. Rejects with CommandError, which lists every reason against it. */
export async function planRemoval(connections: Connections, purges: boolean): Promise<Removal | undefined> {
  const { nomad } = connections;
  const survey = await surveyCluster(connections);
  const { record, otherSidecars, otherPlacers } = survey;
  if (survey.sidecarJob !== undefined && !survey.ownsSidecarJob)
    throw new CommandError(
      "not-ours",
      `\`hypercore install\` did not submit the job ${SIDECAR_JOB}. ` +
        `Remove it with \`nomad job stop -purge ${SIDECAR_JOB}\`, and run this command again.`,
    );
  if (record === undefined) return undefined;
  const endsRanks = (record.choices?.hasPlacement ?? record.hasRanksLeft) === true && otherPlacers.length === 0;
  const refusals = [
    ...(endsRanks ? spawnedWorkloadRefusal(survey) : []),
    ...(purges && otherSidecars.length > 0
      ? [
          `--purge would delete the data of the sidecars that are still running on ${someNames(otherSidecars)}. ` +
            "Stop them first.",
        ]
      : []),
  ];
  refuseFor(refusals);
  const steeredJobs = endsRanks ? await nomad.userJobs.jobsNaming(`\${meta.${RANK_KEY_PREFIX}`, {}) : [];
  return { survey, record, purges, endsRanks, steeredJobs };
}

/** Stops IBRL and revokes its tokens, whether or not clients are held. Rejects with ConsulError, NomadError or CommandError. */
export async function removeInstall(connections: Connections, removal: Removal, onStep: (text: string) => void) {
  const { consul, nomad, datacenter } = connections;
  const { survey, record, purges, endsRanks } = removal;
  const sharesConsul = (await surveyAgain(connections, survey)).otherInstall.length > 0;
  onStep("Stopping the controllers, and removing the ranks");
  if (survey.ownsControllerJob) await purgeJob(nomad, CONTROLLER_JOB, systemClock);
  const held = new HeldClients(connections, systemClock);
  const leftovers = await endPlacement(connections, held, { endsRanks, sharesConsul });
  onStep("Stopping the sidecars");
  await purgeJob(nomad, SIDECAR_JOB, systemClock);
  if (!sharesConsul) await deleteStoredScope(consul, datacenter);

  onStep(`Deleting the tokens, ACL policies, variables and ${purges ? "volumes" : "uploaded programs"}`);
  await revokeAccess(connections, record.id);
  await deleteTaskVariables(nomad);
  if (survey.serverVersions.every((version) => nomadHas("dynamicHostVolumes", version)))
    leftovers.push(...(await removeVolumes(connections, held, purges)));
  leftovers.push(...(await removeMeasurements(connections, held, survey)));
  const holds = held.holds();
  const isComplete = holds.length === 0;
  if (purges) {
    onStep("Deleting IBRL's data in Consul");
    await purgeConsul(connections, isComplete);
  }
  const rest = { id: record.id, consulDatacenter: datacenter, index: record.index };
  if (purges && isComplete) await nomad.deleteVariable(RECORD_VARIABLE);
  else await writeRecord(nomad, { ...rest, ...(endsRanks && !isComplete && { hasRanksLeft: true }) });
  leftovers.push(...(await manualLeftovers(connections, survey)));
  return { isComplete, leftovers: isComplete ? leftovers : [heldLeftover(holds, purges), ...leftovers] };
}

function heldLeftover(holds: readonly Hold[], purges: boolean): Leftover {
  const clients = new Set(holds.flatMap((hold) => hold.clients.map(({ name }) => name)));
  // No command ends the hold of a job that needs a repair.
  const repairs = holds.flatMap((hold) => (hold.job.needsRepair ? `${releaseText(hold)} ` : []));
  return {
    what:
      `The metadata, volumes and eligibility of ${someNames([...clients].sort())} were left as they are, because a ` +
      `change could make Nomad resume the unfinished update of ${listText(holds.map(({ job }) => job.jobId))}. ` +
      `${repairs.join("")}To finish`,
    commands: [...releaseCommands(holds), `hypercore uninstall${purges ? " --purge" : ""}`],
  };
}

/** A sidecar removes its keys of --nomad-metadata when it stops, unless its client is held. */
async function removeMeasurements(connections: Connections, held: HeldClients, { otherSidecars }: Survey) {
  const commands = await removeKeys(connections, held, (client) =>
    otherSidecars.includes(client.consulNode ?? "") ? [] : measurementKeysOf(client),
  );
  return commands.length === 0
    ? []
    : [{ what: "Some clients are down and still have measurements in their metadata. When they are back", commands }];
}

/**
 * Without --purge, a client that is down keeps its volume, because it may only be switched off. So does one that Nomad
 * has removed, but only -force deletes that volume.
 */
export async function removeVolumes({ nomad }: Connections, held: HeldClients, purges: boolean): Promise<Leftover[]> {
  const { volumes } = nomad;
  const known = new Set((await nomad.clients()).map(({ id }) => id));
  const down = { what: "Some clients are down and still have volumes. When they are back", commands: [] as string[] };
  const removed = {
    what: "Nomad still lists the volumes of clients that it has removed. To delete them",
    commands: [] as string[],
  };
  const isHeld = (clientId: string) => held.isHeld(clientId);
  for (const name of purges ? [PROGRAM_VOLUME, STATE_VOLUME] : [PROGRAM_VOLUME]) {
    const { failed } = await deleteVolumes(volumes, { name, force: purges, isHeld }, systemClock);
    const left = failed.length === 0 ? [] : await volumes.named(name);
    for (const { id, clientId } of left.filter(({ clientId }) => failed.some(({ client }) => client === clientId))) {
      if (known.has(clientId)) down.commands.push(`nomad volume delete -type host ${id}`);
      else removed.commands.push(`nomad volume delete -type host -force ${id}`);
    }
  }
  return [down, removed].filter(({ commands }) => commands.length > 0);
}

/** A federation server's data is not the install's. The next run needs the ledger's entries of held clients. */
async function purgeConsul({ consul, consulAdmin, datacenter }: Connections, isComplete: boolean): Promise<void> {
  const notes = isComplete ? [] : (await readLedger(consul, datacenter)).ledger.notes;
  for (const key of (await consul.kvKeys(`${KV_ROOT}/`, { separator: "/" })).value)
    if (!FEDERATION_NODES_PREFIX.startsWith(key)) await consulAdmin.kvDeletePrefix(key);
  if (notes.length > 0) await consul.kvPut(ledgerKey(datacenter), encodeLedger({ notes, moves: [], actions: [] }));
  // The sidecar of a node that is down could not deregister.
  for (const { node } of (await readInstances(consul)).value) await consulAdmin.deregister(node, SERVICE_NAME);
}
