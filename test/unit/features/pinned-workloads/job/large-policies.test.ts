/** A policy that is too large for an environment variable is stored in Consul KV, and the job has only its hash. */
import type { ConsulApi } from "../../../../../src/agents/consul/api.js";
import type { JobDocument, NomadJob, NomadJobs } from "../../../../../src/agents/nomad/api.js";
import { policyBytesKey, policyHash } from "../../../../../src/policy/stored-policy.js";
import { withLargePolicies } from "../../../../../src/features/pinned-workloads/job/large-policies.js";

const kv = new Map<string, Uint8Array>();
const registered: JobDocument[] = [];
const consul = {
  kvGet: async (key: string) => ({ value: kv.has(key) ? { key, value: kv.get(key) } : null }),
  kvPut: async (key: string, value: Uint8Array) => (kv.set(key, value), true),
} as unknown as ConsulApi;
const nomad = {
  register: async (job: JobDocument) => registered.push(job),
  job: async () =>
    ({ id: "j", meta: new Map(Object.entries(registered.at(-1)?.["Meta"] ?? {})) }) as unknown as NomadJob,
} as unknown as NomadJobs;
const jobs = () => withLargePolicies(nomad, consul);

describe("withLargePolicies", () => {
  test.each([
    [1_000, false],
    [200_000, true],
  ])("returns a policy of %i bytes unchanged", async (size, isStored) => {
    const policy = Buffer.alloc(size, "p");
    const Meta = { ibrl_policy: policy.toString("base64"), other: "x" };
    await jobs().register({ ID: "j", Meta }, 0);
    expect(registered.at(-1)?.["Meta"]).toEqual(
      isStored ? { other: "x", ibrl_policy_sha256: policyHash(policy) } : Meta,
    );
    expect(kv.has(policyBytesKey(policyHash(policy)))).toBe(isStored);
    expect((await jobs().job("j"))?.meta.get("ibrl_policy")).toBe(Meta.ibrl_policy);
  });

  test("rejects with `unavailable` if the job's policy is missing from KV", async () => {
    kv.clear();
    await expect(jobs().job("j")).rejects.toMatchObject({
      code: "unavailable",
      message: expect.stringContaining("no longer in Consul KV") as string,
    });
  });
});
