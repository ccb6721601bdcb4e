/**
 * Implements the client for the parts of Nomad's HTTP API that this project uses. It is tested with Nomad 1.6.1 and
 * 1.10.5.
 */
import * as json from "../../beacon/json/json-fields.js";
import { undefinedOnError } from "../agent-error.js";
import { AgentHttp } from "../http.js";
import { forEachConcurrently } from "../for-each-concurrently.js";
import { type OnSkipped, parseJsonBody, decodeEntries } from "../json.js";
import {
  type BlockingCallOptions,
  type Indexed,
  isSingleItemError,
  type JobDocument,
  type NodeMeta,
  type NomadCall,
  type NomadCallOptions,
  NomadError,
  JOB_LIST,
  jobPath,
  jobRead,
  jobWrite,
  NODE_LIST,
  nodePath,
} from "./call.js";
import {
  decodeAllocations,
  decodeCapacities,
  decodeJobDocument,
  decodeIndexHeader,
  decodeHasPendingEvaluation,
  decodeJobAllocations,
  listedJob,
  decodeNode,
  decodeNodeAllocation,
  decodeNodeAllocations,
  decodePlan,
  decodePorts,
  bandwidthReservation,
  decodeAllocationReservations,
  decodeSelf,
  decodeServerVersions,
  decodeStopOnDisconnectDelays,
  aclToken,
  decodeUsage,
  decodeWaitingEvaluations,
  type SkipHandler,
} from "./decode.js";
import { listedClientFields, eligibilityCalls } from "./eligibility.js";
import { BANDWIDTH_META_KEY } from "./job-meta.js";
import { permissionTests } from "./permissions.js";
import { planSender } from "./plan.js";
import type { NomadSettings } from "./settings.js";
import { userJobCalls } from "./user-jobs.js";
import { volumeCalls } from "./volumes.js";
import type { Field } from "../../beacon/records/fields.js";

/** Every call rejects only with NomadError. Code that uses the client declares the subset of calls that it needs. */
export type NomadConnection = ReturnType<typeof connectNomad>;

type NodeAllocation = ReturnType<typeof decodeNodeAllocation>;

const UUID_PATTERN = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
/** Nomad adds random jitter of up to a sixteenth to the wait of a blocking query. */
const WAIT_JITTER_FACTOR = 17 / 16;
/** This is the longest delay that a Node.js timer supports, about 24 days. */
const MAX_TIMER_MS = 0x7fff_ffff;

export interface NomadLimits {
  timeoutMs: number;
  /** This limits the size of a response. The JSON of one node, or of one allocation with its job, takes about 10 kB. */
  maxBytes: number;
}

const DEFAULT_LIMITS: NomadLimits = { timeoutMs: 5_000, maxBytes: 16 * 1024 * 1024 };
/**
 * If a node's allocations are read one by one, the response size limit `maxBytes` is divided equally among them, but
 * each gets at least this fraction of it.
 */
const MIN_SIZE_LIMIT_SHARE_PER_ALLOCATION = 1 / 128;
const MAX_CONCURRENT_READS = 4;

export interface LogRequest {
  allocationId: string;
  task: string;
  stream: "stdout" | "stderr";
  follow: boolean;
  /** The log starts this many bytes before its end. If the field is absent, the whole log is read. */
  lastBytes?: number | undefined;
}

/** Decodes the JSON of a response. The second parameter is the response's X-Nomad-Index header. */
type ResponseDecoder<T> = (value: unknown, next: string | undefined) => T;

/** Wraps a decoder so that it also returns the index for the next blocking query. */
function withBlockingIndex<T>(of: (value: unknown) => T): ResponseDecoder<Indexed<T>> {
  return (value, next) => ({ value: of(value), index: decodeIndexHeader(next) });
}

/**
 * Creates the client, which opens no connection before the first call. Reads the certificate files, and throws
 * SettingsError if one cannot be used.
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
  const get = <T>(call: NomadCall, read: ResponseDecoder<T>, options: BlockingCallOptions = {}): Promise<T> => {
    const { index, waitMs = 0, timeoutMs = limits.timeoutMs } = options;
    const request =
      index === undefined
        ? httpCall(call, options)
        : httpCall(
            { ...call, query: { ...call.query, index, wait: `${waitMs}ms` } },
            { ...options, timeoutMs: timeoutMs + waitMs * WAIT_JITTER_FACTOR },
          );
    return http.call(request, (response) =>
      read(parseJsonBody(response), response.headers["x-nomad-index"]?.toString()),
    );
  };
  /** Describes a request for an allocation list without task states. */
  const allocationList = (query: Record<string, string>) =>
    jobRead("allocations", "/v1/allocations", { ...query, task_states: "false" });
  /** Makes a client method that takes no argument except the options. */
  const fixedCall =
    <T>(call: NomadCall, read: ResponseDecoder<T>) =>
    (options?: NomadCallOptions) =>
      get(call, read, options);
  /** Makes a client method that takes an ID or an ID prefix. */
  const callById =
    <T>(call: (id: string) => NomadCall, read: ResponseDecoder<T>) =>
    (id: string, options?: BlockingCallOptions) =>
      get(call(id), read, options);

  /** Wraps a list decoder so that the entries that it skips are reported to `onSkipped`. */
  const reportingSkips =
    <T>(operation: string, read: (value: unknown, skip: SkipHandler) => T) =>
    (value: unknown) =>
      read(value, (skipped) => onSkipped(operation, skipped));
  const listedJobs = <T>(job: Field<T>) => reportingSkips("jobs", (value, skip) => decodeEntries(value, job, skip));
  const allocationCall = (id: string) => jobRead("allocation", `/v1/allocation/${encodeURIComponent(id)}`);
  /**
   * Reads a node's allocations with one request each, for use when their list exceeds the size limit. An allocation
   * contains its whole job, and is skipped if it is too large by itself.
   */
  const readAllocationsSingly = async (nodeId: string, skip: SkipHandler, options: NomadCallOptions) => {
    const query = { namespace: "*", filter: `NodeID == ${JSON.stringify(nodeId)}` };
    const read = withBlockingIndex((value) => decodeAllocations(value, skip));
    const { value: listed, index } = await get({ ...allocationList(query), stale: true }, read, options);
    const maxBytes = Math.floor(limits.maxBytes * Math.max(MIN_SIZE_LIMIT_SHARE_PER_ALLOCATION, 1 / listed.length));
    const found = new Map<string, NodeAllocation>();
    await forEachConcurrently(listed, MAX_CONCURRENT_READS, async ({ id }) => {
      try {
        found.set(id, await get({ ...allocationCall(id), stale: true, maxBytes }, decodeNodeAllocation, options));
      } catch (error) {
        if (!isSingleItemError(error)) throw error;
        skip({ item: id, reason: error.message });
      }
    });
    return { value: listed.flatMap(({ id }) => found.get(id) ?? []), index };
  };

  const readDocument = callById((id) => jobRead("job", jobPath(id)), decodeJobDocument);
  /**
   * Returns the whole job and its version, so that it can be changed and registered again. Returns null for an unknown
   * job.
   */
  const document = async (jobId: string, options?: NomadCallOptions) =>
    (await undefinedOnError("not-found", readDocument(jobId, options))) ?? null;
  /**
   * Registers the job and returns its new modify index. Rejects with `conflict` if the current index is not
   * `expectedIndex`. An index of 0 requires that the job does not exist.
   */
  const register = (job: JobDocument, expectedIndex: number, options?: NomadCallOptions) => {
    const body = { Job: job, EnforceIndex: true, JobModifyIndex: expectedIndex };
    return get(jobWrite("register", "/v1/jobs", body), json.property("JobModifyIndex", json.count).read, options);
  };

  return {
    self: fixedCall({ operation: "self", needs: "agent:read", path: "/v1/agent/self", stale: true }, decodeSelf),
    /** Reads a Nomad node. With `stale`, any server can respond, even without a leader, so the data might be old. */
    node: (nodeId: string, options?: BlockingCallOptions & { stale?: boolean }) =>
      get(
        { operation: "node", needs: "node:read", path: nodePath(nodeId), stale: options?.stale ?? false },
        decodeNode,
        options,
      ),
    /**
     * Lists a node's allocations, including ended ones that Nomad still keeps. Nomad silently omits namespaces in which
     * the token lacks `read-job`. `skipped` counts the allocations that were malformed or too large.
     */
    allocations: async (
      nodeId: string,
      options: BlockingCallOptions = {},
    ): Promise<Indexed<NodeAllocation[]> & { skipped?: number }> => {
      let skipped = 0;
      const skip: SkipHandler = (entry) => {
        skipped += 1;
        onSkipped("allocations", entry);
      };
      const path = `${nodePath(nodeId)}/allocations`;
      const call = { operation: "allocations", needs: "node:read, namespace:read-job", path, stale: true };
      const decode = withBlockingIndex((value) => decodeNodeAllocations(value, skip));
      const { index: _, waitMs: __, ...plain } = options;
      const read =
        (await undefinedOnError("too-large", get(call, decode, options))) ??
        (await readAllocationsSingly(nodeId, skip, plain));
      return skipped === 0 ? read : { skipped, ...read };
    },
    /** Reads the current CPU and memory use of an allocation. */
    usage: callById((id) => jobRead("usage", `/v1/client/allocation/${encodeURIComponent(id)}/stats`), decodeUsage),
    /**
     * Lists a node's blocked and pending evaluations in the namespaces that the token may read. Nomad refuses the call
     * if there is no such namespace.
     */
    waitingEvaluations: callById((nodeId) => {
      const filter = `NodeID == ${JSON.stringify(nodeId)} and (Status == "blocked" or Status == "pending")`;
      const query = { filter, namespace: "*" };
      return { ...jobRead("waitingEvaluations", "/v1/evaluations", query), stale: true };
    }, decodeWaitingEvaluations),

    /** Returns the capacity of each node that is ready, eligible and not draining. */
    capacities: fixedCall({ ...NODE_LIST, query: { resources: "true" } }, reportingSkips("nodes", decodeCapacities)),
    /** Lists the running and pending allocations of the cluster, with the resources that each has reserved. */
    reservedWork: async (options?: NomadCallOptions) => {
      const filter = 'DesiredStatus == "run" and (ClientStatus == "pending" or ClientStatus == "running")';
      const work = await get(
        allocationList({ resources: "true", namespace: "*", filter }),
        reportingSkips("allocations", decodeAllocationReservations),
        options,
      );
      // The jobs are read second. An earlier list could lack the job of a new allocation, whose bandwidth would seem free.
      const reservations = await get(
        { ...JOB_LIST, query: { meta: "true", namespace: "*", filter: `"${BANDWIDTH_META_KEY}" in Meta` } },
        listedJobs(bandwidthReservation),
        options,
      );
      return work.map((one) => ({
        ...one,
        /** This is the outgoing bandwidth that the allocation's job reserves, in kbit/s. */
        promisedKbit:
          reservations.find(({ namespace, jobId }) => namespace === one.namespace && jobId === one.jobId)?.kbit ?? 0,
      }));
    },
    /** Returns the Nomad version of each server in this region, such as "1.6.1". */
    serverVersions: fixedCall(
      { operation: "servers", needs: "node:read", path: "/v1/agent/members" },
      decodeServerVersions,
    ),
    /**
     * Returns how long a node's allocations keep running after it disconnects from the Nomad servers. Allocations that
     * the token may not read are omitted.
     */
    stopsOnClient: callById(
      (nodeId) => jobRead("node allocations", `${nodePath(nodeId)}/allocations`),
      decodeStopOnDisconnectDelays,
    ),
    /** Lists all clients. A client's `modifyIndex` changes with its metadata, but not with a heartbeat. */
    clients: fixedCall(NODE_LIST, (value) =>
      json.array(json.object({ modifyIndex: json.at("ModifyIndex", json.count), ...listedClientFields })).read(value),
    ),
    /** Sets dynamic metadata of a Nomad client. Null removes a key, and keys that are not listed stay unchanged. */
    setNodeMeta: async (nodeId: string, meta: NodeMeta, options?: NomadCallOptions): Promise<void> => {
      const call = {
        operation: "nodeMetadata",
        needs: "node:write",
        method: "POST",
        path: "/v1/client/metadata",
        body: { NodeID: nodeId, Meta: meta },
      } as const;
      await get(call, json.property("Meta", json.anyObject).read, options);
    },

    eligibility: eligibilityCalls(get),
    userJobs: userJobCalls(get),
    volumes: volumeCalls(get),

    document,
    /** Returns null if Nomad does not know the job. */
    job: async (jobId: string, options?: NomadCallOptions) => (await document(jobId, options))?.job ?? null,
    /**
     * Returns true if the job has a pending evaluation, which means that Nomad's scheduler has not processed it yet.
     */
    isQueued: callById(
      (jobId) => jobRead("job evaluations", `${jobPath(jobId)}/evaluations`),
      decodeHasPendingEvaluation,
    ),
    /** Lists the jobs whose ID starts with the prefix. */
    jobs: callById((prefix) => ({ ...JOB_LIST, query: { prefix } }), withBlockingIndex(listedJobs(listedJob))),
    /** Runs Nomad's scheduler on the job as a dry run. Rejects with `rejected` if the job is invalid. */
    plan: (job: JobDocument, options?: NomadCallOptions) => {
      const body = { Job: job, Diff: true };
      return planSender(get)(jobWrite("plan", `${jobPath(job.ID)}/plan`, body), decodePlan, options);
    },
    register,
    /** Stops a job. With `purge`, Nomad also deletes it at once. Rejects with `not-found` for an unknown job. */
    stop: (jobId: string, options?: NomadCallOptions & { purge?: boolean }): Promise<void> => {
      const query = { purge: String(options?.purge ?? false) };
      return get({ ...jobWrite("stop", jobPath(jobId)), method: "DELETE", query }, () => undefined, options);
    },

    /** Lists a job's allocations, newest first. */
    jobAllocations: callById(
      (jobId) => jobRead("job allocations", `${jobPath(jobId)}/allocations`),
      withBlockingIndex(decodeJobAllocations),
    ),
    /** Lists the allocations of all jobs whose ID starts with the prefix, newest first and without task states. */
    allocationsOf: callById(
      (prefix) => allocationList({ filter: `JobID matches ${JSON.stringify(`^${prefix}`)}` }),
      withBlockingIndex(reportingSkips("allocations", decodeAllocations)),
    ),
    /** Lists the allocations whose ID starts with the prefix, which is normally the ID's first eight characters. */
    allocationsByPrefix: callById((prefix) => allocationList({ prefix }), decodeJobAllocations),
    /** Returns the host ports of an allocation. */
    ports: callById(allocationCall, decodePorts),
    /**
     * Streams a task's log to its end. With `follow`, the stream ends only if the signal aborts or the caller stops
     * iterating.
     */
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
      // A followed log has no timeout: Nomad sends the headers with the first output, which can take hours.
      return http.stream(httpCall(call, { ...options, ...(follow && { timeoutMs: MAX_TIMER_MS }) }));
    },

    /**
     * Checks whether Nomad knows an API caller's token. `accessor` identifies the token and is not secret. `no-acl`
     * means that Nomad accepts any token, so the token proves nothing. The read is not stale, so a revoked token is
     * refused at once. A workload identity (a JWT) is refused.
     */
    checkToken: async (
      token: string,
      signal?: AbortSignal,
    ): Promise<{ known: true; accessor: string } | { known: false; reason: "refused" | "no-acl" }> => {
      const refused = { known: false, reason: "refused" } as const;
      if (!UUID_PATTERN.test(token)) return refused;
      try {
        const { accessor, secret, expiresAtMs } = await get(
          { operation: "token", needs: "a known token", path: "/v1/acl/token/self" },
          aclToken.read,
          { token, signal },
        );
        // Nomad without ACLs responds with 200 to any token, so only a response that repeats the token counts.
        if (accessor === "acls-disabled") return { known: false, reason: "no-acl" };
        // Before 1.10.1, Nomad still returns an expired token until it deletes it, which can take an hour.
        if (expiresAtMs <= Date.now()) return refused;
        return accessor !== undefined && UUID_PATTERN.test(accessor) && secret === token
          ? { known: true, accessor }
          : refused;
      } catch (error) {
        if (!(error instanceof NomadError)) throw error;
        if (error.fields.status === 400) return { known: false, reason: "no-acl" };
        // Nomad responds to an unknown token with 403, or with 404 before 1.10.1.
        if (error.code === "permission" || error.code === "not-found") return refused;
        throw error;
      }
    },
    permissionTests: permissionTests(get),
    /** Returns true if the token may submit jobs in the sidecar's namespace. */
    maySubmit: async (token: string, drivers: readonly string[], signal: AbortSignal): Promise<boolean> =>
      (await undefinedOnError("permission", permissionTests(get).submit(drivers, { token, signal }))) ?? false,
  };
}
