/**
 * The calls of Nomad's HTTP API that this project makes, on one connection. Specification: Nomad's HTTP API, tried with
 * 1.6.1 and 1.10.5.
 */
import { unless } from "../agent-error.js";
import { AgentHttp } from "../http.js";
import { forEachOf } from "../for-each-of.js";
import { object, type OnSkipped, parse } from "../json.js";
import {
  type BlockingCallOptions,
  type Indexed,
  isFaultOfItem,
  type JobDocument,
  type NodeAllocation,
  type NodeMeta,
  type NomadCall,
  type NomadCallOptions,
  NomadError,
} from "./api.js";
import {
  decodeAllocations,
  decodeCapacities,
  decodeDocument,
  decodeIndexed,
  decodeIsQueued,
  decodeJobAllocations,
  decodeJobs,
  decodeNode,
  decodeNodeAllocation,
  decodeNodeAllocations,
  decodePlan,
  decodePorts,
  decodePromises,
  decodeRegistered,
  decodeReservedWork,
  decodeSelf,
  decodeServerVersions,
  decodeStopsOnClient,
  decodeToken,
  decodeUsage,
  decodeWaitingEvaluations,
  type Skip,
} from "./decode.js";
import { eligibilityCalls } from "./eligibility.js";
import { BANDWIDTH_META } from "./job-meta.js";
import type { NomadSettings } from "./settings.js";

/** Each user declares the part that it needs. Every call rejects with NomadError, and with nothing else. */
export type NomadConnection = ReturnType<typeof connectNomad>;

const READ = "namespace:read-job";
const SUBMIT = "namespace:submit-job";
const TOKEN_FORM = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
/** Nomad adds up to a sixteenth to the wait of a blocking query, so that not all answers come at once. */
const WAIT_SPREAD = 17 / 16;
/** The longest that a timer of Node can run: 24 days. */
const NEVER_MS = 0x7fff_ffff;
/** Never registered. */
const probeJob = (Driver: string) => ({
  ID: "ibrl-may-submit",
  Name: "ibrl-may-submit",
  Type: "batch",
  Datacenters: ["*"],
  TaskGroups: [{ Name: "none", Count: 1, Tasks: [{ Name: "none", Driver, Config: { command: "true" } }] }],
});

export interface NomadLimits {
  timeoutMs: number;
  /** An agent or a node has some 10 kB, and so has an allocation, which contains its job. */
  maxBytes: number;
}

const DEFAULT_LIMITS: NomadLimits = { timeoutMs: 5_000, maxBytes: 16 * 1024 * 1024 };
/** If a node's allocations are read one by one, each has an equal share of `maxBytes`, but at least this part of it. */
const MIN_SHARE = 1 / 128;
const READS_AT_ONCE = 4;

export interface LogRequest {
  allocationId: string;
  task: string;
  stream: "stdout" | "stderr";
  follow: boolean;
  /** Bytes before the end to begin at; absent: from the beginning. */
  lastBytes?: number | undefined;
}

/** Reads the value of an answer. `next`: its X-Nomad-Index. */
type Decode<T> = (value: unknown, next: string | undefined) => T;

/** For a read that can wait for the next change. */
function indexed<T>(of: (value: unknown) => T): Decode<Indexed<T>> {
  return (value, next) => ({ value: of(value), index: decodeIndexed(next) });
}

/**
 * Reads the certificate files; throws SettingsError if one cannot be used. It opens no connection before the first
 * call.
 */
export function connectNomad(
  settings: NomadSettings,
  { onSkipped = () => {}, ...given }: Partial<NomadLimits> & { onSkipped?: OnSkipped } = {},
) {
  const limits = { ...DEFAULT_LIMITS, ...given };
  const http = new AgentHttp({ agent: "Nomad", ErrorType: NomadError, ...settings });
  const httpCall = ({ body, query, stale, ...call }: NomadCall, { token, signal, timeoutMs }: NomadCallOptions) => ({
    ...call,
    signal,
    query: {
      ...(stale === true && { stale: "true" }),
      ...(settings.region !== null && { region: settings.region }),
      ...(settings.namespace !== null && { namespace: settings.namespace }),
      ...query,
    },
    token: token ?? settings.token,
    timeoutMs: timeoutMs ?? limits.timeoutMs,
    maxBytes: call.maxBytes ?? limits.maxBytes,
    ...(body !== undefined && { body: JSON.stringify(body) }),
  });
  const get = <T>(call: NomadCall, read: Decode<T>, options: BlockingCallOptions = {}): Promise<T> => {
    const { index, waitMs = 0, timeoutMs = limits.timeoutMs } = options;
    const asked =
      index === undefined
        ? httpCall(call, options)
        : httpCall(
            { ...call, query: { ...call.query, index, wait: `${waitMs}ms` } },
            { ...options, timeoutMs: timeoutMs + waitMs * WAIT_SPREAD },
          );
    return http.call(asked, (answer) => read(parse(answer), answer.headers["x-nomad-index"]?.toString()));
  };
  const jobPath = (id: string) => `/v1/job/${encodeURIComponent(id)}`;
  const nodePath = (id: string) => `/v1/node/${encodeURIComponent(id)}`;
  const jobList = (query: Record<string, string>) => ({
    operation: "jobs",
    needs: "namespace:list-jobs",
    path: "/v1/jobs",
    query,
  });
  /** Without their tasks. */
  const allocationList = (query: Record<string, string>) => ({
    operation: "allocations",
    needs: READ,
    path: "/v1/allocations",
    query: { ...query, task_states: "false" },
  });
  /** A call about the whole cluster. */
  const all =
    <T>(call: NomadCall, read: Decode<T>) =>
    (options?: NomadCallOptions) =>
      get(call, read, options);
  /** A call about what has this ID, or an ID that begins so. */
  const about =
    <T>(call: (id: string) => NomadCall, read: Decode<T>) =>
    (id: string, options?: BlockingCallOptions) =>
      get(call(id), read, options);

  /** Reports the entries that `read` leaves out of a list. */
  const listOf =
    <T>(operation: string, read: (value: unknown, skip: Skip) => T) =>
    (value: unknown) =>
      read(value, (skipped) => onSkipped(operation, skipped));
  const allocationCall = (id: string) => ({
    operation: "allocation",
    needs: READ,
    path: `/v1/allocation/${encodeURIComponent(id)}`,
  });
  /** Each allocation contains its whole job. If the list is too large, only those of the large jobs are left out. */
  const oneByOne = async (nodeId: string, skip: Skip, options: NomadCallOptions) => {
    const query = { namespace: "*", filter: `NodeID == ${JSON.stringify(nodeId)}` };
    const read = indexed((value) => decodeAllocations(value, skip));
    const { value: listed, index } = await get({ ...allocationList(query), stale: true }, read, options);
    const maxBytes = Math.floor(limits.maxBytes * Math.max(MIN_SHARE, 1 / listed.length));
    const decode = (value: unknown) => decodeNodeAllocation(object(value, "allocation"));
    const found = new Map<string, NodeAllocation>();
    await forEachOf(listed, READS_AT_ONCE, async ({ id }) => {
      try {
        found.set(id, await get({ ...allocationCall(id), stale: true, maxBytes }, decode, options));
      } catch (error) {
        if (!isFaultOfItem(error)) throw error;
        skip({ item: id, reason: error.message });
      }
    });
    return { value: listed.flatMap(({ id }) => found.get(id) ?? []), index };
  };

  const readDocument = about((id) => ({ operation: "job", needs: READ, path: jobPath(id) }), decodeDocument);
  /** The whole job with its version, to be registered again with a change. Null if Nomad does not know it. */
  const document = async (jobId: string, options?: NomadCallOptions) =>
    (await unless("not-found", readDocument(jobId, options))) ?? null;
  /**
   * Rejects with `conflict` if the job is not at `expectedIndex` (0: there must be none). Resolves with the new index.
   */
  const register = (job: JobDocument, expectedIndex: number, options?: NomadCallOptions) => {
    const body = { Job: job, EnforceIndex: true, JobModifyIndex: expectedIndex };
    const call = { operation: "register", needs: SUBMIT, method: "PUT", path: "/v1/jobs", body } as const;
    return get(call, decodeRegistered, options);
  };

  return {
    self: all({ operation: "self", needs: "agent:read", path: "/v1/agent/self", stale: true }, decodeSelf),
    /** `stale`: any server can answer, also without a leader. For readings, not for decisions. */
    node: (nodeId: string, options?: BlockingCallOptions & { stale?: boolean }) =>
      get(
        { operation: "node", needs: "node:read", path: nodePath(nodeId), stale: options?.stale ?? false },
        decodeNode,
        options,
      ),
    /**
     * All that Nomad still keeps of this node, the ended ones too. Nomad leaves out namespaces for which the token lacks
     * `read-job`, and does not say so. `skipped`: how many were left out here, if any.
     */
    allocations: async (
      nodeId: string,
      options: BlockingCallOptions = {},
    ): Promise<Indexed<NodeAllocation[]> & { skipped?: number }> => {
      let skipped = 0;
      const skip: Skip = (entry) => {
        skipped += 1;
        onSkipped("allocations", entry);
      };
      const path = `${nodePath(nodeId)}/allocations`;
      const call = { operation: "allocations", needs: `node:read, ${READ}`, path, stale: true };
      const decode = indexed((value) => decodeNodeAllocations(value, skip));
      const { index: _, waitMs: __, ...plain } = options;
      const read = (await unless("too-large", get(call, decode, options))) ?? (await oneByOne(nodeId, skip, plain));
      return skipped === 0 ? read : { skipped, ...read };
    },
    /** Of an allocation. */
    usage: about(
      (id) => ({ operation: "usage", needs: READ, path: `/v1/client/allocation/${encodeURIComponent(id)}/stats` }),
      decodeUsage,
    ),
    /** Blocked and pending ones for this node, in the namespaces that the token may see. Refused if it may see none. */
    waitingEvaluations: about((nodeId) => {
      const filter = `NodeID == ${JSON.stringify(nodeId)} and (Status == "blocked" or Status == "pending")`;
      const query = { filter, namespace: "*" };
      return { operation: "waitingEvaluations", needs: READ, path: "/v1/evaluations", query, stale: true };
    }, decodeWaitingEvaluations),

    /** The nodes that are ready, eligible, and not draining. */
    capacities: all(
      { operation: "nodes", needs: "node:read", path: "/v1/nodes", query: { resources: "true" } },
      listOf("nodes", decodeCapacities),
    ),
    /** The allocations that run or are to run, with what each has reserved. */
    reservedWork: async (options?: NomadCallOptions) => {
      const filter = 'DesiredStatus == "run" and (ClientStatus == "pending" or ClientStatus == "running")';
      const [promises, work] = await Promise.all([
        get(
          jobList({ meta: "true", namespace: "*", filter: `"${BANDWIDTH_META}" in Meta` }),
          listOf("jobs", decodePromises),
          options,
        ),
        get(
          allocationList({ resources: "true", namespace: "*", filter }),
          listOf("allocations", decodeReservedWork),
          options,
        ),
      ]);
      return work.map((one) => ({
        ...one,
        /** Outgoing kbit/s that its job is promised. */
        promisedKbit:
          promises.find(({ namespace, jobId }) => namespace === one.namespace && jobId === one.jobId)?.kbit ?? 0,
      }));
    },
    /** What each server of this region runs: "1.6.1". */
    serverVersions: all({ operation: "servers", needs: "node:read", path: "/v1/agent/members" }, decodeServerVersions),
    /** Of all allocations on this node that the token may see. */
    stopsOnClient: about(
      (nodeId) => ({ operation: "node allocations", needs: READ, path: `${nodePath(nodeId)}/allocations` }),
      decodeStopsOnClient,
    ),
    /** Sets dynamic metadata of a Nomad client. Null removes a key; keys that are not named stay. */
    setNodeMeta: async (nodeId: string, meta: NodeMeta, options?: NomadCallOptions): Promise<void> => {
      const call = {
        operation: "nodeMetadata",
        needs: "node:write",
        method: "POST",
        path: "/v1/client/metadata",
        body: { NodeID: nodeId, Meta: meta },
      } as const;
      await get(call, (value) => object(object(value, "answer")["Meta"], "Meta"), options);
    },

    eligibility: eligibilityCalls(get),

    document,
    /** Null if Nomad does not know it. */
    job: async (jobId: string, options?: NomadCallOptions) => (await document(jobId, options))?.job ?? null,
    /** Whether Nomad's scheduler still has to look at the job, because it is busy. */
    isQueued: about(
      (jobId) => ({ operation: "job evaluations", needs: READ, path: `${jobPath(jobId)}/evaluations` }),
      decodeIsQueued,
    ),
    /** Those whose ID begins so. */
    jobs: about((prefix) => jobList({ prefix }), indexed(listOf("jobs", decodeJobs))),
    /** Changes nothing. Rejects with `rejected` if Nomad does not accept the job. */
    plan: (job: JobDocument, options?: NomadCallOptions) => {
      const body = { Job: job, Diff: true };
      const call = { operation: "plan", needs: SUBMIT, method: "PUT", path: `${jobPath(job.ID)}/plan`, body } as const;
      return get(call, decodePlan, options);
    },
    register,
    /** `purge`: Nomad also forgets the job at once. Rejects with `not-found`. */
    stop: (jobId: string, options?: NomadCallOptions & { purge?: boolean }): Promise<void> => {
      const query = { purge: String(options?.purge ?? false) };
      const call = { operation: "stop", needs: SUBMIT, method: "DELETE", path: jobPath(jobId), query } as const;
      return get(call, () => undefined, options);
    },

    /** Newest first. */
    jobAllocations: about(
      (jobId) => ({ operation: "job allocations", needs: READ, path: `${jobPath(jobId)}/allocations` }),
      indexed(decodeJobAllocations),
    ),
    /** Of all jobs whose ID begins so, newest first, without their tasks. */
    allocationsOf: about(
      (prefix) => allocationList({ filter: `JobID matches ${JSON.stringify(`^${prefix}`)}` }),
      indexed(listOf("allocations", decodeAllocations)),
    ),
    /** By the first eight characters of their ID. */
    allocationsByPrefix: about((prefix) => allocationList({ prefix }), decodeJobAllocations),
    /** Of an allocation. */
    ports: about(allocationCall, decodePorts),
    /** Ends at the end of the log. With `follow` it ends only if the signal aborts or the caller leaves the loop. */
    logs: (
      { allocationId, task, stream, follow, lastBytes }: LogRequest,
      options?: NomadCallOptions,
    ): Promise<AsyncIterable<Uint8Array>> => {
      const from: Record<string, string> =
        lastBytes === undefined ? { origin: "start" } : { origin: "end", offset: String(lastBytes) };
      const query = { task, type: stream, plain: "true", follow: String(follow), ...from };
      const call = {
        operation: "logs",
        needs: "namespace:read-logs",
        path: `/v1/client/fs/logs/${encodeURIComponent(allocationId)}`,
        query,
      };
      // Nomad begins its answer with the first bytes of the log, and a quiet workload has none for hours.
      return http.stream(httpCall(call, { ...options, ...(follow && { timeoutMs: NEVER_MS }) }));
    },

    /**
     * What Nomad says about a caller's token. `accessor` names the token and is no secret. `no-acl`: this Nomad accepts
     * any token, so one proves nothing. Answered by the servers themselves (no `stale`), so that a revoked token ends at
     * once. A workload's identity (a JWT) is not taken.
     */
    checkToken: async (
      token: string,
      signal?: AbortSignal,
    ): Promise<{ known: true; accessor: string } | { known: false; reason: "refused" | "no-acl" }> => {
      const refused = { known: false, reason: "refused" } as const;
      if (!TOKEN_FORM.test(token)) return refused;
      try {
        const { accessor, secret, expiresAtMs } = await get(
          { operation: "token", needs: "a known token", path: "/v1/acl/token/self" },
          decodeToken,
          { token, signal },
        );
        // Nomad without ACLs answers 200 to any text, so only an answer that repeats the token counts.
        if (accessor === "acls-disabled") return { known: false, reason: "no-acl" };
        // Nomad before 1.10.1 has an expired token until it deletes it, which can take an hour.
        if (expiresAtMs <= Date.now()) return refused;
        return accessor !== undefined && TOKEN_FORM.test(accessor) && secret === token
          ? { known: true, accessor }
          : refused;
      } catch (error) {
        if (!(error instanceof NomadError)) throw error;
        if (error.fields.status === 400) return { known: false, reason: "no-acl" };
        // 403 for an unknown token, and 404 before 1.10.1.
        if (error.code === "permission" || error.code === "not-found") return refused;
        throw error;
      }
    },
    /**
     * Whether this token may submit jobs in the sidecar's namespace. Nomad does not say what a token may do, and since
     * 1.11.2 it plans jobs for tokens that may not submit them. So the job is submitted, as the next version of one that
     * is not there: Nomad checks the right first, and then refuses.
     *
     * Before the right, Nomad checks that the namespace allows the job's driver. So each of `drivers` is tried, and
     * then raw_exec. Rejects with `rejected` if the namespace allows none.
     */
    maySubmit: async (token: string, drivers: readonly string[], signal: AbortSignal): Promise<boolean> => {
      const tried = [...new Set([...drivers, "raw_exec"])];
      for (const driver of tried) {
        try {
          await register(probeJob(driver), Number.MAX_SAFE_INTEGER, { token, signal });
          return true;
        } catch (error) {
          if (!(error instanceof NomadError)) throw error;
          if (error.code === "permission" || error.code === "conflict") return error.code === "conflict";
          if (!/driver.* not allowed in namespace/.test(error.message)) throw error;
        }
      }
      throw new NomadError(
        "rejected",
        "register",
        `cannot check the token, because the namespace allows none of the drivers ${tried.join(", ")}. ` +
          "Add one that it allows to the sidecar's --job-drivers.",
      );
    },
  };
}
