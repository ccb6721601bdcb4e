/** Implements the calls that read allocations, with their usage, reservations and logs. */
import { decodeEntries } from "../../json.js";
import { JOB_LIST, jobPath, jobRead, nodePath, type NomadCallOptions } from "../call.js";
import {
  bandwidthReservation,
  decodeAllocationReservations,
  decodeAllocations,
  decodeJobAllocations,
  decodePorts,
  decodeStopOnDisconnectDelays,
  decodeUsage,
} from "../decode.js";
import { BANDWIDTH_META_KEY } from "../job-meta.js";
import { type NomadSender, withBlockingIndex } from "./sender.js";

/** The longest delay that a Node.js timer supports, about 24 days. */
const MAX_TIMER_MS = 0x7fff_ffff;

export interface LogRequest {
  allocationId: string;
  task: string;
  stream: "stdout" | "stderr";
  follow: boolean;
  /** The log starts this many bytes before its end. If the field is absent, the whole log is read. */
  lastBytes?: number | undefined;
}

/** Describes a request for an allocation list without task states. */
export const allocationList = (query: Record<string, string>) =>
  jobRead("allocations", "/v1/allocations", { ...query, task_states: "false" });
export const allocationCall = (id: string) => jobRead("allocation", `/v1/allocation/${encodeURIComponent(id)}`);

export function allocationCalls(sender: NomadSender) {
  const { send, callById, reportingSkips } = sender;
  return {
    /** Reads the current CPU and memory use of an allocation. */
    usage: callById((id) => jobRead("usage", `/v1/client/allocation/${encodeURIComponent(id)}/stats`), decodeUsage),
    /** Lists the running and pending allocations of the cluster, with the resources that each has reserved. */
    reservedWork: async (options?: NomadCallOptions) => {
      const filter = 'DesiredStatus == "run" and (ClientStatus == "pending" or ClientStatus == "running")';
      const work = await send(
        allocationList({ resources: "true", namespace: "*", filter }),
        reportingSkips("allocations", decodeAllocationReservations),
        options,
      );
      // The jobs are read second. An earlier list could lack the job of a new allocation, whose bandwidth would seem free.
      const reservations = await send(
        { ...JOB_LIST, query: { meta: "true", namespace: "*", filter: `"${BANDWIDTH_META_KEY}" in Meta` } },
        reportingSkips("jobs", (value, skip) => decodeEntries(value, bandwidthReservation, skip)),
        options,
      );
      return work.map((one) => ({
        ...one,
        /** The outgoing bandwidth that the allocation's job reserves, in kbit/s. */
        promisedKbit:
          reservations.find(({ namespace, jobId }) => namespace === one.namespace && jobId === one.jobId)?.kbit ?? 0,
      }));
    },
    /**
     * Returns how long a node's allocations keep running after it disconnects from the Nomad servers. Allocations that
     * the token may not read are omitted.
     */
    stopsOnClient: callById(
      (nodeId) => jobRead("node allocations", `${nodePath(nodeId)}/allocations`),
      decodeStopOnDisconnectDelays,
    ),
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
      return sender.stream(call, { ...options, ...(follow && { timeoutMs: MAX_TIMER_MS }) });
    },
  };
}
