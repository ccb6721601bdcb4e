/** Runs the short form of test/long/journey.test.ts, on two nodes without ACLs. */
import type { RunFolder } from "../../src/dev/run-folder.js";
import { SHIPPED_RULES, testRunFolder } from "../harness/cluster.js";
import { newerNomad, printedCommands, whyNoNewerNomad } from "../harness/job-lab.js";
import { fromJobPage, Journey } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";

const TIMEOUT_MS = 600_000;
let scratch: RunFolder;
let lab: Journey;

beforeAll(async () => {
  scratch = testRunFolder();
  lab = new Journey(await newerNomad(scratch), false, { nodes: 2, servers: 1, rules: SHIPPED_RULES });
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
  await scratch?.remove();
}, TIMEOUT_MS);

testUnless(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"))(
  "README's Nomad job: spawns a workload through a placer, and moves it off a drained node",
  async () => {
    const install = printedCommands("../../README.md", "state=dynamic").at(-1) ?? "";
    await lab.run(install.replace("=URL", "=$URL").replace("=SUM", "=$SHA256"), ...fromJobPage("--new-key"));
    await lab.turnOnPlacement();

    const spawned = await lab.run(...fromJobPage("cluster spawn"));
    const [, first] = /^Failover: +if node-(\d) fails/m.exec(spawned) ?? [];
    expect(first).toBeDefined();
    await lab.run(`nomad node drain -enable -yes -detach $ID${first}`);
    await lab.expectRunsOn("ibrl-", first === "1" ? "node-2" : "node-1");
  },
  TIMEOUT_MS,
);
