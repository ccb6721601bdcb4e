/**
 * Takes the jobs of harness/shape-table through one failover under requests, after `hypercore install` on Nomad 1.11.3
 * with the shipped waits. The tests of each lab continue from one another.
 */
import { rmSync } from "node:fs";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { PATIENTLY, ShapeLab } from "../harness/shape-table/shape-lab.js";
import { SHAPES, shapesNamed } from "../harness/shape-table/shapes.js";

const TIMEOUT_MS = 1_800_000;
const whyNot =
  whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "iptables", "/usr/lib/cni/bridge");
const step = (title: string, body: () => Promise<void>) => testUnless(whyNot)(title, body, TIMEOUT_MS);
const scratch = testRunFolder();
let lab: ShapeLab;

afterAll(() => scratch.remove(), TIMEOUT_MS);

async function endLab(): Promise<void> {
  const requests = lab?.requests() ?? [];
  const failed = requests.filter((line) => !line.endsWith(" ok"));
  process.stderr.write(
    `${[`${failed.length} of ${requests.length} requests failed`, ...new Set(failed)].join("\n")}\n`,
  );
  await lab?.end();
}

describe("all shapes side by side", () => {
  beforeAll(async () => {
    lab = new ShapeLab(await newerNomad(scratch), false, SHAPES);
    await lab.prepare("");
    await lab.failOver();
  }, TIMEOUT_MS);
  afterAll(endLab, TIMEOUT_MS);

  for (const shape of SHAPES) step(`${shape.name}: ${shape.stays?.[0] ?? "follows"}`, () => lab.expectOutcome(shape));

  step("neither a standby nor a restart for a template is a failed replacement", async () => {
    expect((await lab.live("templated")).map(({ TaskStates }) => TaskStates?.["main"]?.Restarts)).toEqual([1, 1]);
    expect((await lab.ledger()).lastFailure).toBeUndefined();
  });

  step("cluster explain gives the reasons", async () => {
    const reasons = {
      standby: 'No other allocation on a good node serves "standby"',
      unready: 'No allocation on a good node serves "unready"',
      "never-rescheduled": "Nomad would not reschedule a failed replacement",
      deploying: "until the job's deployment has ended",
    };
    for (const [job, reason] of Object.entries(reasons))
      expect((await lab.run(`hypercore cluster explain ${job}`)).replaceAll(/\s+/g, " ")).toContain(reason);
  });

  step("a job follows once its deployment has succeeded", async () => {
    await lab.run("nomad job promote -detach deploying");
    await lab.expectDeployment("deploying", "successful");
    for (const shape of shapesNamed("deploying")) await lab.expectOutcome({ ...shape, stays: [] });
  });

  step("a restart by check_restart fails a replacement before its deadline", async () => {
    for (const allocation of await lab.live("unready")) rmSync(lab.fileOf(allocation, "not-ready"));
    await eventually(async () => expect((await lab.ledger()).lastFailure?.jobId).toBe("unready"), PATIENTLY);
    const { lastFailure, replacing = [] } = await lab.ledger();
    const move = replacing.find(({ jobId }) => jobId === "unready");
    expect(lastFailure!.atMs - move!.atMs).toBeLessThan(300_000);
  });
});

describe("with a token that lacks service:read for the jobs", () => {
  const hidden = shapesNamed("broken-readiness", "unchecked");
  const others = shapesNamed("worker", "broken-readiness-nomad");
  let policy: { ID: string; Rules: string };

  beforeAll(async () => {
    lab = new ShapeLab(await newerNomad(scratch), true, [...hidden, ...others]);
    await lab.prepare(CERTIFICATE_FLAGS);
    const { consul } = lab.node(0);
    const policies = await consul.getJson<{ ID: string; Name: string }[]>("/v1/acl/policies");
    policy = await consul.getJson(
      `/v1/acl/policy/${policies.find(({ Name }) => /^hypercore.*-controller$/.test(Name))?.ID}`,
    );
    const Rules = policy.Rules.replace(
      'service_prefix ""',
      'service "orders" { policy = "read" }\nservice_prefix "ibrl"',
    );
    await lab.putInConsul(`/v1/acl/policy/${policy.ID}`, { ...policy, Rules });
    await lab.failOver();
  }, TIMEOUT_MS);
  afterAll(endLab, TIMEOUT_MS);

  step("only the jobs without a service in Consul follow", async () => {
    for (const shape of others) await lab.expectOutcome(shape);
    for (const shape of hidden) await lab.expectOutcome({ ...shape, stays: ["health-unknown", "health-unknown"] });
    expect(await lab.run("hypercore cluster explain unchecked")).toContain("service:read");
  });

  step("the others follow once the token may read them, also from a node with a warning", async () => {
    // The callers ask for passing instances, of which such a node has none.
    await lab.stopCallers();
    await lab.putInConsul("/v1/agent/check/register", { Name: "disk", TTL: "1h", Status: "warning" });
    await lab.putInConsul(`/v1/acl/policy/${policy.ID}`, policy);
    for (const shape of hidden) await lab.expectOutcome(shape);
  });
});
