/**
 * Takes four shapes of harness/shape-table through a failover while the controllers may not read the jobs' services. Consul
 * then returns no instances, and no error. The tests continue from one another.
 */
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { scenario } from "../harness/scenario.js";
import { ShapeLab } from "../harness/shape-table/shape-lab.js";
import { shapesNamed } from "../harness/shape-table/shapes.js";

const TIMEOUT_MS = 1_200_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");

describe("with a token that lacks service:read for the jobs", () => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  const hidden = shapesNamed("broken-readiness", "in-task");
  const others = shapesNamed("worker", "broken-readiness-nomad");
  let lab: ShapeLab;
  let policy: { ID: string; Rules: string };

  beforeAll(async () => {
    lab = new ShapeLab(await newerNomad(), true, [...hidden, ...others]);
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
  afterAll(() => lab?.end(), TIMEOUT_MS);

  step("only the jobs without a service in Consul follow", async () => {
    for (const shape of others) await lab.expectOutcome(shape);
    for (const shape of hidden) await lab.expectOutcome({ ...shape, stays: ["health-unknown", "health-unknown"] });
    expect(await lab.run("hypercore cluster explain in-task")).toContain("service:read");
  });

  step("the others follow once the token may read them, also from a node with a warning", async () => {
    // The callers ask for passing instances, of which such a node has none.
    await lab.stopCallers();
    await lab.putInConsul("/v1/agent/check/register", { Name: "disk", TTL: "1h", Status: "warning" });
    await lab.putInConsul(`/v1/acl/policy/${policy.ID}`, policy);
    for (const shape of hidden) await lab.expectOutcome(shape);
  });
});
