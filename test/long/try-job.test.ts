/** Runs a sidecar of the local cluster as a Nomad job by hand. test/e2e/readme-sentences.test.ts covers `dev --job`. */
import { eventually } from "../harness/cluster.js";
import { notRoot, testUnless } from "../harness/needs.js";
import { RunningDev } from "../harness/running-dev.js";

let dev: RunningDev;
afterEach(() => dev.stop(), 60_000);

testUnless(notRoot)(
  "dev --try-job: the printed command runs the job on node-3, which is then pinned and reads Nomad",
  async () => {
    dev = new RunningDev(["--try-job"]);
    await dev.untilPrinted("Ctrl-C stops");
    await dev.untilPrinted("job status");
    await dev.run(dev.suggested("nomad/jobs/sidecar.nomad.hcl"));
    await eventually(
      async () => {
        const table = await dev.run("node bin/run.js cluster metrics --format=table");
        expect(table).toMatch(/^node-3 .* pinned /m);
        // Only a sidecar that reads its Nomad client knows the driver.
        expect(table).toMatch(/^node-3 .*exec/m);
      },
      { timeoutMs: 180_000, everyMs: 2_000 },
    );
  },
  900_000,
);
