/**
 * Tries to make Nomad reject a plan of the sidecar's job: the client whose ID is the first argument becomes eligible, and
 * ineligible again while the scheduler plans its sidecar. This runs as a program, in the network namespace of a lab's shell.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { connectNomadAdmin } from "../../src/agents/nomad/admin/connect.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";

const ROUNDS = 8;
const MAX_ATTEMPTS = 50;
const CONNECTIONS = 4;

const [, , clientId = ""] = process.argv;
const nomad = connectNomadAdmin(nomadSettingsFrom(process.env));
const setEligible = (isEligible: boolean) => nomad.steering.setEligible(clientId, isEligible);

async function placedSidecars() {
  const allocations = await nomad.taskAllocations("hypercore-ibrl");
  return allocations.filter((allocation) => allocation.isWanted && allocation.clientId === clientId);
}

/** Nomad ignores the request to make an ineligible client ineligible, so that request is repeated without a pause. */
async function makeBrieflyEligible(): Promise<void> {
  const enabled = new AbortController();
  const disabling = Array.from({ length: CONNECTIONS }, async () => {
    while (!enabled.signal.aborted) await setEligible(false);
  });
  await Promise.all([setEligible(true).finally(() => enabled.abort()), ...disabling]);
  await setEligible(false);
}

await setEligible(false);
for (let round = 0; round < ROUNDS; round += 1) {
  for (const { id } of await placedSidecars()) await nomad.steering.stopAllocation("default", id);
  await sleep(2_000);
  for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt += 1) {
    await makeBrieflyEligible();
    if ((await placedSidecars()).length > 0) break;
  }
}
