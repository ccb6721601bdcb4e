/** Gives the placement blocks of the controllers' job to a small task, and lets real Nomad place it in two zones. */
import { ZONE_ATTRIBUTES } from "../../src/agents/nomad/decode.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { planned } from "../harness/install-plans.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { nomadJob } from "../harness/nomad-job.js";
import { allocationsOf, runningOn } from "../harness/ranked-jobs.js";

const TIMEOUT_MS = 180_000;
const SLEEP = ["/bin/sleep", "3600"];
type Group = Record<"Count" | "Constraints" | "RestartPolicy" | "ReschedulePolicy", unknown> & {
  Spreads: { Attribute: string }[];
};
let cluster: LocalCluster;
let group: Group;

async function post(path: string, body: object): Promise<unknown> {
  const response = await cluster.nodes[0]!.nomad!.request(path, { method: "POST", body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}

beforeAll(async () => {
  const nomadConfig = (index: number) => {
    const zone = index < 2 ? "a" : "b";
    return { datacenter: zone, client: { meta: { zone } } };
  };
  cluster = await startTestCluster({ env: await preferringNewerNomad(), sidecars: false, nomad: true, nomadConfig });
  const { source, variables } = planned().jobs.controller!;
  const job = (await post("/v1/jobs/parse", { JobHCL: source, Variables: variables })) as { TaskGroups: [Group] };
  const [{ Count, Constraints, Spreads, RestartPolicy, ReschedulePolicy }] = job.TaskGroups;
  group = { Count, Constraints, Spreads, RestartPolicy, ReschedulePolicy };
  // Bin packing now prefers both clients of zone a.
  for (const node of ["node-1", "node-2"]) {
    await post("/v1/jobs", { Job: nomadJob(node, SLEEP, { node }) });
    await runningOn(cluster, node, 1);
  }
}, TIMEOUT_MS);
afterAll(() => stopTestCluster(cluster), TIMEOUT_MS);

describe("the controllers' job", () => {
  test.each(ZONE_ATTRIBUTES)("spreads over the cloud's attribute %s", (name) => {
    expect(group.Spreads.map(({ Attribute }) => Attribute)).toContain(`\${attr.${name}}`);
  });

  test(
    "tries the other zone first, and leaves its only client if the task fails there",
    async () => {
      const command = ["/bin/sh", "-c", "[ ${meta.zone} = a ] && exec sleep 3600"];
      await post("/v1/jobs", { Job: nomadJob("pair", command, { group }) });
      const placed = async () => (await allocationsOf(cluster, "pair")).map(({ NodeName }) => NodeName).sort();
      await eventually(async () => expect(await placed()).toEqual(["node-1", "node-2", "node-3"]), {
        timeoutMs: 60_000,
      });
    },
    TIMEOUT_MS,
  );
});
