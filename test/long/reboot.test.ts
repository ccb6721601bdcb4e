/** Reboots clients after `hypercore install`, on Nomad 1.11.3 without ACLs. The journey has one reboot with ACLs. */
import { setTimeout as sleep } from "node:timers/promises";
import { InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { valueIn } from "../harness/soak/resource-usage.js";

const TIMEOUT_MS = 900_000;
const test = testUnless(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"));
let lab: InstallLab;

beforeAll(async () => {
  lab = new InstallLab(await newerNomad(), false);
  await lab.start();
  // The first node has the only servers, so it cannot reboot and must not get the volumes' task.
  await lab.run("nomad node eligibility -disable $ID1");
  await lab.install();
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
    `install: the sidecars return with their keys after a reboot of ${title}`,
    async () => {
      const keys = await lab.keysWith("exec", 2);
      const [task] = await lab.running("volumes");
      await lab.reboot(choose(task!.NodeName, task!.NodeName === "node-2" ? "node-3" : "node-2"));
      expect(await lab.keysWith("exec", 2)).toEqual(keys);
    },
    TIMEOUT_MS,
  );

test(
  "install: a sidecar keeps running if its client restarts while no server answers",
  async () => {
    const [server, client] = [lab.node(0).nomad!, lab.node(1).nomad!];
    const startTime = async () => valueIn(await lab.get(1, "/metrics"), "process_start_time_seconds");
    const before = await startTime();
    for (const agent of [server, client]) agent.kill();
    await client.exited;
    await client.start();
    // The client retries a call for 5 s.
    await sleep(12_000);
    await server.restart();
    await lab.keysWith("exec", 2);
    expect([before, await startTime()]).toEqual([expect.any(Number), before]);
  },
  TIMEOUT_MS,
);
