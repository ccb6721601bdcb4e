/**
 * Takes the jobs of harness/shape-table through one failover under requests, after `hypercore install` on Nomad 1.11.3
 * with the shipped waits. The tests continue from one another.
 */
import { rmSync } from "node:fs";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { scenario } from "../harness/scenario.js";
import { PATIENTLY, ShapeLab } from "../harness/shape-table/shape-lab.js";
import { SHAPES, shapesNamed } from "../harness/shape-table/shapes.js";

const TIMEOUT_MS = 1_800_000;
const whyNot =
  whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "iptables", "/usr/lib/cni/bridge");
let lab: ShapeLab;

async function endLab(): Promise<void> {
  const requests = lab?.requests() ?? [];
  const failed = requests.filter((line) => !line.endsWith(" ok"));
  process.stderr.write(
    `${[`${failed.length} of ${requests.length} requests failed`, ...new Set(failed)].join("\n")}\n`,
  );
  await lab?.end();
}

describe("all shapes side by side", () => {
  const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);

  beforeAll(async () => {
    lab = new ShapeLab(await newerNomad(), false, SHAPES);
    await lab.prepare("");
  }, TIMEOUT_MS);
  afterAll(endLab, TIMEOUT_MS);

  independentCase("cluster explain gives each job its warnings, and names those that will not follow", async () => {
    await lab.expectWarnings();
    const list = await lab.run("hypercore cluster explain");
    process.stderr.write(list);
    expect(list).toMatch(/^plain .* nothing to do$/m);
    expect(list.match(/^\S+(?= +app .* ((blocked|cannot move): .*|turned off)$)/gm)?.sort()).toEqual([
      "bare-mesh",
      "before-listed",
      "before-tolerated",
      "careless",
      "exclusive",
      "listed",
      "never-rescheduled",
      "opted-out",
      "peers-nomad",
      "undelayed-nomad",
    ]);
  });

  step("the database fails over", () => lab.failOver());

  for (const shape of SHAPES)
    independentCase(`${shape.name}: ${shape.stays?.[0] ?? "follows"}`, () => lab.expectOutcome(shape));

  independentCase(
    "a standby, a long shutdown, a poststop task and a restart for a template are not failed replacements",
    async () => {
      // If both replacements land on one client, one of them is rebalanced, and its successor restarts once too.
      await eventually(async () => {
        expect((await lab.live("templated")).map(({ TaskStates }) => TaskStates?.["main"]?.Restarts)).toEqual([1, 1]);
      }, PATIENTLY);
      const { lastFailure, lastOptionalFailure } = await lab.ledger();
      expect(lastFailure ?? lastOptionalFailure).toBeUndefined();
    },
  );

  independentCase("cluster explain gives the reasons", async () => {
    const reasons = {
      standby: 'No other allocation on a good node serves "standby"',
      unready: 'No allocation on a good node serves "unready"',
      "never-rescheduled": "Nomad would not reschedule a failed replacement",
      deploying: "until the job's deployment has ended",
      "peers-nomad": "change_mode",
      careless: "Add a check",
      "undelayed-nomad": 'Add shutdown_delay = "20s" to the task "main"',
      listed: 'add ibrl_may_restart = "true"',
      replicated: "switch the primary over",
      exclusive: "two copies could run",
      "opted-out": "turns ibrl_follow_ranks off",
    };
    for (const [job, reason] of Object.entries(reasons))
      expect((await lab.run(`hypercore cluster explain ${job}`)).replaceAll(/\s+/g, " ")).toContain(reason);
  });

  independentCase("a job follows once its deployment has succeeded", async () => {
    await lab.run("nomad job promote -detach deploying");
    await lab.expectDeployment("deploying", "successful");
    for (const shape of shapesNamed("deploying")) await lab.expectOutcome({ ...shape, stays: [] });
  });

  step("cluster explain names the check of a replacement that never serves", async () => {
    await lab.run("nomad job promote -detach never-ready");
    await eventually(
      async () =>
        expect(await lab.run("hypercore cluster explain never-ready")).toMatch(
          /on node-[23] is not passing its check .*never-ready/,
        ),
      { timeoutMs: 240_000, everyMs: 10_000 },
    );
  });

  step("a restart by check_restart fails a replacement before its deadline", async () => {
    for (const allocation of await lab.live("unready")) rmSync(lab.fileOf(allocation, "not-ready"));
    await eventually(async () => expect((await lab.ledger()).lastFailure?.jobId).toBe("unready"), PATIENTLY);
    const { lastFailure, moves } = await lab.ledger();
    const move = moves.find(({ jobId }) => jobId === "unready");
    expect(lastFailure!.atMs - move!.atMs).toBeLessThan(300_000);
  });

  step("the replacement that never serves leads to a notice", async () => {
    await eventually(async () => expect((await lab.ledger()).lastFailure?.jobId).toBe("never-ready"), PATIENTLY);
    await eventually(
      async () =>
        expect(await lab.run("hypercore cluster top --consul --json")).toMatch(/failed in 2 jobs: [^.]*never-ready/),
      { timeoutMs: 180_000, everyMs: 10_000 },
    );
  });
});
