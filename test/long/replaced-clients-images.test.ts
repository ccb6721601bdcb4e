/**
 * Launches clients whose image cannot run the sidecar, after `hypercore install --url`. The install has seen that obstacle
 * in the node pool "windows", but not in the default pool. The tests continue from one another.
 */
import { AutoscaledLab } from "../harness/autoscaled-lab.js";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 1_200_000;
const PATIENTLY = { timeoutMs: 900_000, everyMs: 5_000 };
const FLAGS = "--url $URL --sha256 $SHA256";
const WITHOUT_EXEC = { options: { "driver.allowlist": "raw_exec" } };
const WINDOWS = { ...WITHOUT_EXEC, node_pool: "windows" };

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
let lab: AutoscaledLab;

const { step } = scenario(whyNot, TIMEOUT_MS);

beforeAll(async () => {
  if (whyNot !== null) return;
  const images = { 5: WINDOWS, 6: WITHOUT_EXEC, 7: WINDOWS };
  lab = new AutoscaledLab(await newerNomad(), { flags: FLAGS, hasStaticVolume: true, images });
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

step("a new obstacle is reported after ten minutes, but not that of a pool which was scaled to zero", async () => {
  await lab.scaleIn(5);
  await lab.install(FLAGS);
  await lab.launch(7);
  const launchedAtMs = Date.now();
  await lab.launch(6);
  await eventually(() => expect(lab.messages()).not.toEqual([]), PATIENTLY);
  lab.note(lab.messages().join("\n"));
  expect(lab.messages()).toEqual([
    expect.stringMatching(/^firing sidecar-missing: .* 1 Nomad client: node-6\..*Run hypercore install/),
  ]);
  expect(Date.now() - launchedAtMs).toBeGreaterThan(600_000);
});

step("the next install names the obstacle, which ends the notice", async () => {
  const output = await lab.install("");
  lab.note(output);
  expect(output).toMatch(/node-6.*lacks the driver exec/);
  await lab.expectMessage(/^resolved sidecar-missing/);
  await lab.expectStatus(/^good/);
  expect(lab.messages()).toHaveLength(2);
});
