/** Follows the manual out of a failed deployment of the sidecar's job, on Nomad 1.11.3. */
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { fromJobPage, Journey, WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";

const TIMEOUT_MS = 900_000;
const JOB = "/v1/job/hypercore-ibrl";
let lab: Journey;

beforeAll(async () => {
  lab = new Journey(await newerNomad(), false);
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const runJob = (flags = "") => lab.run(`nomad job run ${flags} -var-file=ibrl.vars.hcl nomad/sidecar.nomad.hcl`);
const deploymentStates = async () =>
  (await lab.readNomad<{ Status: string }[]>(`${JOB}/deployments`)).map(({ Status }) => Status);

/** Expects the job's current version in three sidecars and the volumes' task. */
async function expectUpdated(): Promise<void> {
  const { Version } = await lab.readNomad<{ Version: number }>(JOB);
  expect(await lab.running("")).toMatchObject(Array.from({ length: 4 }, () => ({ JobVersion: Version })));
}

testUnless(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"))(
  "Nomad job: after a refused capability and the manual's steps, an update reaches every node again",
  async () => {
    await lab.run(...fromJobPage("--new-key"));
    await runJob();
    const keys = await lab.keysWith("exec", 3);
    await runJob("-detach -var count_traffic=true");
    await eventually(async () => expect(await deploymentStates()).toContain("failed"), WAIT);

    await lab.run(...fromJobPage("release=repair"));
    await eventually(
      async () => {
        await lab.run(...fromJobPage("job allocs hypercore-ibrl"));
        await expectUpdated();
      },
      { ...WAIT, everyMs: 15_000 },
    );
    await lab.run(...fromJobPage("system gc"));
    await eventually(async () => expect(await deploymentStates()).not.toContain("failed"), WAIT);

    await runJob("-var release=next");
    await eventually(expectUpdated, WAIT);
    expect(await lab.keysWith("exec", 3)).toEqual(keys);
  },
  TIMEOUT_MS,
);
