/** Reboots clients under README's Nomad job, on Nomad 1.11.3 without ACLs. The journey has this step with ACLs. */
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { fromJobPage, Journey } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";

const TIMEOUT_MS = 900_000;
const test = testUnless(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"));
let lab: Journey;

beforeAll(async () => {
  lab = new Journey(await newerNomad(), false);
  await lab.start();
  // The first node has the only servers, so it cannot reboot and must not get the volumes' task.
  await lab.run("nomad node eligibility -disable $ID1", ...fromJobPage("state=dynamic"));
  await lab.keysWith("exec", 2);
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

for (const [title, choose] of [
  ["a client", (_: string, other: string) => [other]],
  ["the client of the volumes' task", (withTask: string) => [withTask]],
  ["all clients at once", (...all: string[]) => all],
] as const)
  test(
    `Nomad job: the sidecars return with their keys after a reboot of ${title}`,
    async () => {
      const keys = await lab.keysWith("exec", 2);
      const [task] = await lab.running("volumes");
      await lab.reboot(choose(task!.NodeName, task!.NodeName === "node-2" ? "node-3" : "node-2"));
      expect(await lab.keysWith("exec", 2)).toEqual(keys);
    },
    TIMEOUT_MS,
  );
