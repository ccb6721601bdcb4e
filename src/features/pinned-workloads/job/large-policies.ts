/**
 * Keeps large policies out of a job's meta. Nomad passes meta to the program as environment variables, which Linux
 * limits to 128 KiB each. A larger policy, such as a WebAssembly module, is therefore stored in Consul KV under its
 * hash, and the meta has only the hash.
 */
import { POLICY_META_KEY } from "../../../agents/nomad/job-meta.js";
import type { JobDocument, NomadJob, NomadJobs } from "../../../agents/nomad/api.js";
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import { policyBytesKey, policyHash } from "../../../policy/stored-policy.js";
import { PlacementError } from "../../placement/placement-error.js";

const POLICY_HASH_META = "ibrl_policy_sha256";
const MAX_POLICY_META_LENGTH = 90_000;
const MAX_CACHED_POLICIES = 8;

/**
 * Wraps the Nomad client so that callers always see the whole policy in a job's meta, whatever its size. The wrapped
 * calls can also reject with ConsulError.
 */
export function withLargePolicies(nomad: NomadJobs, consul: Pick<ConsulApi, "kvGet" | "kvPut">): NomadJobs {
  /** The cache holds policies in base64, keyed by hash. */
  const cached = new Map<string, string>();

  const read = async (hash: string, options: CallOptions): Promise<string> => {
    const bytes = (await consul.kvGet(policyBytesKey(hash), options)).value?.value;
    if (bytes === undefined || policyHash(bytes) !== hash)
      throw new PlacementError("unavailable", `the job's policy ${hash} is no longer in Consul KV`);
    const text = bytes.toBase64();
    const [oldest] = cached.keys();
    if (cached.size >= MAX_CACHED_POLICIES && oldest !== undefined) cached.delete(oldest);
    cached.set(hash, text);
    return text;
  };
  const restorePolicy = async <J extends NomadJob | null>(job: J, { signal }: CallOptions = {}): Promise<J> => {
    const hash = job?.meta.get(POLICY_HASH_META);
    if (job === null || hash === undefined) return job;
    const policy = cached.get(hash) ?? (await read(hash, { signal }));
    return { ...job, meta: new Map([...job.meta, [POLICY_META_KEY, policy]]) };
  };
  return {
    ...nomad,
    job: async (id, options) => restorePolicy(await nomad.job(id, options), options),
    document: async (id, options) => {
      const found = await nomad.document(id, options);
      return found === null ? null : { ...found, job: await restorePolicy(found.job, options) };
    },
    plan: (job, options) => nomad.plan(extractLargePolicy(job).job, options),
    register: async (job, index, options = {}) => {
      const { job: document, policy } = extractLargePolicy(job);
      if (policy !== undefined) {
        const key = policyBytesKey(policyHash(policy));
        const kvOptions = { signal: options.signal };
        if ((await consul.kvGet(key, kvOptions)).value === null) await consul.kvPut(key, policy, kvOptions);
      }
      return nomad.register(document, index, options);
    },
  };
}

/**
 * Replaces a large policy in the job's meta by its hash. `policy` has the removed bytes, and is absent for a small one.
 */
function extractLargePolicy(job: JobDocument): { job: JobDocument; policy?: Uint8Array } {
  const { [POLICY_META_KEY]: text = "", ...meta } = (job["Meta"] ?? {}) as Record<string, string>;
  if (text.length <= MAX_POLICY_META_LENGTH) return { job };
  const policy = Buffer.from(text, "base64");
  return { job: { ...job, Meta: { ...meta, [POLICY_HASH_META]: policyHash(policy) } }, policy };
}
