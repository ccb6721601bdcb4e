/**
 * Makes Nomad reject a plan of the sidecar's job: the client whose ID is the first argument becomes eligible, and ineligible
 * again while the scheduler plans its sidecar. This runs as a program, in the network namespace of a lab's shell.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connectNomadAdmin } from "../../src/agents/nomad/admin/connect.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";

const [, , clientId = "", stepMs = "1"] = process.argv;
const nomad = connectNomadAdmin(nomadSettingsFrom(process.env));
// Two calls at once open the two connections, so that no handshake delays the race.
await Promise.all([1, 2].map(() => nomad.eligibility.setEligible(clientId, false)));
for (let step = 1; step <= 8; step += 1) {
  for (const { id, isWanted, clientId: runsOn } of await nomad.taskAllocations("hypercore-ibrl"))
    if (isWanted && runsOn === clientId) await nomad.eligibility.stopAllocation("default", id);
  await sleep(2_000);
  await Promise.all([
    nomad.eligibility.setEligible(clientId, true),
    sleep(step * Number(stepMs)).then(() => nomad.eligibility.setEligible(clientId, false)),
  ]);
  await nomad.eligibility.setEligible(clientId, false);
}
