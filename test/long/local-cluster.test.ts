/**
 * Runs two variants of `hypercore dev`. test/e2e/tour-failover.test.ts lets a job follow the database of `--zones`, and
 * test/e2e/readme-sentences.test.ts covers `--job`.
 */
import { runCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { notRoot, testUnless } from "../harness/needs.js";
import { passingNodes } from "../harness/readers.js";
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

test("dev --zones: a killed primary can be replaced, cannot be promoted, and returns as the replica", async () => {
  dev = new RunningDev(["--zones"]);
  await dev.untilPrinted("Ctrl-C stops");
  const consul = { getJson: async <T>(path: string) => (await (await fetch(dev.consulUrl + path)).json()) as T };
  const failOver = () => runCli(["dev", "--failover", dev.directory]);
  await runCli(["dev", "--kill", `${dev.directory}/node-2`]);
  expect((await failOver()).stdout).toContain("to node-4 (zone-b).");
  expect(await failOver()).toMatchObject({ code: 1, stderr: expect.stringContaining("node-2 cannot") as unknown });
  await runCli(["dev", "--start", `${dev.directory}/node-2`]);
  await eventually(async () => expect(await passingNodes(consul, "postgres", "replica")).toEqual(["node-2"]), {
    timeoutMs: 180_000,
    everyMs: 2_000,
  });
  expect(await passingNodes(consul, "postgres", "primary")).toEqual(["node-4"]);
}, 900_000);
