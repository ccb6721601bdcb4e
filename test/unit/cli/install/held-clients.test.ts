import type { Connections } from "../../../../src/cli/install/connections.js";
import { readStuckJobs } from "../../../../src/cli/install/held-clients.js";
import { CONTROLLER_JOB, PROGRAM_VOLUME, SIDECAR_JOB, STATE_VOLUME } from "../../../../src/cli/install/names.js";
import { client, DOWNLOAD, installed, planned, STATIC_VOLUME } from "../../../harness/install-plans.js";
import { STUCK_SYSTEM_JOB, stuckServiceOn } from "../../../harness/stuck-jobs.js";

const volumes = new Map([STATE_VOLUME, PROGRAM_VOLUME].map((name) => [name, "dynamic" as const]));
const stuckJobs = [STUCK_SYSTEM_JOB];
const withMeta = (key: string) => [client("a", { volumes, meta: new Map([[key, "1"]]) }), client("b", { volumes })];

describe("readStuckJobs", () => {
  test("leaves out the install's own jobs, but not their namesakes", async () => {
    const own = [SIDECAR_JOB, CONTROLLER_JOB].map((jobId) => ({ ...STUCK_SYSTEM_JOB, namespace: "ibrl", jobId }));
    const others = [STUCK_SYSTEM_JOB, { ...STUCK_SYSTEM_JOB, jobId: SIDECAR_JOB }];
    const cluster = { namespace: "ibrl", nomad: { stuckJobs: async () => [...own, ...others] } };
    expect(await readStuckJobs(cluster as unknown as Connections)).toEqual(others);
  });
});

describe("refusalsOf: held clients", () => {
  test("refuses to create a volume on a held client, and names only such clients", () => {
    const clients = [client("a"), client("b", { volumes }), client("c"), client("d", { isReady: false })];
    const { refusals } = planned({ clients, stuckJobs: [stuckServiceOn("id-of-a", "id-of-b", "id-of-d")] });
    expect(refusals).toContain("To release a, run `nomad job revert -namespace default shop 7`.");
  });

  test("accepts a first install that needs no volume, or leaves the held client out", () => {
    const clients = [client("a", { volumes: STATIC_VOLUME })];
    expect(planned({ clients, stuckJobs }, { downloads: [DOWNLOAD] }).refusals).toBe("");
    expect(planned({ stuckJobs: [stuckServiceOn("id-of-a")] }, { exclude: ["a"] }).refusals).toBe("");
  });

  test("accepts an update, unless it turns placement off", () => {
    const cluster = installed({ clients: withMeta("unique.ibrl.rank.near"), stuckJobs });
    expect(planned(cluster, { set: { "beacon-price": "0.1" } }).refusals).toBe("");
    expect(planned(cluster, { hasPlacement: false }).refusals).toContain("To release a, run");
  });

  test("refuses to turn --nomad-metadata off, whose values would stay for ever", () => {
    const cluster = installed(
      { clients: withMeta("unique.ibrl.state"), stuckJobs },
      { set: { "nomad-metadata": "true" } },
    );
    expect(planned(cluster).refusals).toBe("");
    expect(planned(cluster, { set: { "nomad-metadata": "false" } }).refusals).toContain("To release a, run");
  });
});
