/**
 * Stores in Consul KV a report on each node that IBRL has recently made ineligible. The placement leader writes the value,
 * and the incidents' writer words and sends it. Times are Unix milliseconds.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import type { StayReason } from "../moves/stay-reason.js";

/** A job, with the number of its allocations that an entry stands for. */
const jobFields = { namespace: json.text, jobId: json.text, count: json.count };

export type StayingJob = ReturnType<typeof stayingJob.read>;
const stayingJob = json.object({
  ...jobFields,
  /** Absent if the group may not leave faulty nodes. Its details are not checked, because each code has its own. */
  stay: json.optional(
    json.checked<StayReason>("a reason", (value) => json.property("code", json.text).read(value) !== ""),
  ),
  /** The SelectionVerdict of such a group, or `opted-out`, or `dry-run`. */
  verdict: json.optional(json.text),
});

/** Lists the first jobs, and counts the others. */
const someJobs = <Job>(job: Parameters<typeof json.array<Job>>[0]) =>
  json.object({ first: json.array(job), more: json.count });

export type NodeReport = ReturnType<typeof nodeReport.read>;
const nodeReport = json.object({
  node: json.text,
  clientId: json.text,
  /** The time at which the node became ineligible. */
  sinceMs: json.time,
  /** What has become of the node's jobs. Absent until their moves have ended. */
  jobs: json.optional(
    json.object({
      atMs: json.time,
      /** `failed` counts the moves whose replacement has failed. */
      moved: someJobs(json.object({ ...jobFields, failed: json.count })),
      /** Absent if Nomad did not list the node's allocations. */
      staying: json.optional(someJobs(stayingJob)),
    }),
  ),
  /** The ledger's action that ended the ineligibility at `untilMs`. The leader added it to the report at `atMs`. */
  end: json.optional(json.object({ atMs: json.time, untilMs: json.time, what: json.text })),
});

export function nodeReportsKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}node-reports`;
}

/** The oldest report comes first. An invalid value counts as empty. `index` is for a check-and-set. Rejects with ConsulError. */
export async function readNodeReports(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options?: CallOptions) {
  const { value: entry } = await consul.kvGet(nodeReportsKey(datacenter), options);
  const reports = json.parse(entry?.value, json.property("reports", json.validItems(nodeReport))) ?? [];
  return { reports, index: entry?.modifyIndex ?? "0" };
}
