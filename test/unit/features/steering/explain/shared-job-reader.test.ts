import { clusterFactsOf } from "../../../../../src/features/steering/explain/job-reader.js";
import { SharedJobReader } from "../../../../../src/features/steering/explain/shared-job-reader.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

/** Returns a reader of 20 following jobs, and the filters with which it has listed the clients. */
function sidecar(more = {}) {
  const model = new EligibilityModel(3);
  model.ranks = [1, 2, 3];
  const group = { Affinities: rankAffinities("near"), Services: [{ Checks: [{ Name: "http" }] }] };
  for (let i = 0; i < 20; i++)
    model.addJobOnNodes(`job-${i}`, [1, 2, 3], { followsRanks: true, group: { ...group, ...more } });
  const nomad = model.nomad();
  const lists: string[] = [];
  const details: string[] = [];
  const reader = new SharedJobReader({
    steering: {
      ...nomad,
      client: (id) => {
        details.push(id);
        return nomad.client(id);
      },
      clientsWithMeta: (key, value) => {
        lists.push(`${key}=${value}`);
        return nomad.clientsWithMeta(key, value);
      },
    },
    userJobs: { clientsOutside: async () => [], unpromotedCanaries: async () => new Map() },
    health: model.health(),
    dependents: model.dependents(),
    facts: async () => clusterFactsOf([], []),
    clock: model.time,
  });
  return { model, lists, details, read: (jobId = "job-0") => reader.read({ namespace: "default", jobId }) };
}

describe("SharedJobReader", () => {
  test("asks for each list of clients once for all jobs, and again after five seconds", async () => {
    const { model, lists, read } = sidecar();
    await Promise.all([...model.jobs.keys()].map((jobId) => read(jobId)));
    expect(lists).toEqual([...new Set(lists)]);
    model.ranks = [4, 4, 4];
    await model.passSeconds(5);
    expect((await read())?.rankings[0]?.clients.map(({ rank }) => rank)).toEqual([4, 4, 4]);
  });

  test("reads each client's metadata once a minute", async () => {
    const { model, details, read } = sidecar({ Spreads: [{ Attribute: "${meta.rack}" }] });
    for (let i = 0; i < 6; i++) {
      await read(`job-${i}`);
      await model.passSeconds(10);
    }
    expect(details).toHaveLength(3);
    await read();
    expect(details).toHaveLength(6);
  });

  test("reads health anew for each request", async () => {
    const { model, read } = sidecar();
    expect((await read())?.groups[0]?.problems).toEqual([]);
    model.jobs.get("job-0")!.allocations[1]!.checks = { http: "critical" };
    expect((await read())?.groups[0]?.problems).toEqual([expect.stringContaining("fails a check")]);
  });

  test("does not repeat the error of a failed list", async () => {
    const { model, read } = sidecar();
    model.failures.set("list clients", "no-leader");
    await expect(read()).rejects.toMatchObject({ code: "no-leader" });
    model.failures.clear();
    expect((await read())?.rankings[0]?.clients).toHaveLength(3);
  });
});
