/** Implements the reads that tell whether Nomad has lost or evicted a system job's allocations, and for which job. */
import * as json from "../../../base/json/json-fields.js";
import { jobPath, jobRead } from "../call.js";
import type { NomadSender } from "./sender.js";

const allocation = json.object({
  id: json.at("ID", json.text),
  clientId: json.at("NodeID", json.text),
  createIndex: json.at("CreateIndex", json.count),
  /** A client that returns overwrites the status `lost` with `complete`, so only the scheduler's description lasts. */
  isLost: json.at("DesiredDescription", json.equals("alloc is lost since its node is down")),
  isEvicted: json.at("DesiredStatus", json.equals("evict")),
  /** Nomad has made room for the allocation with this ID. */
  evictorId: json.at("PreemptedByAllocation", json.textOrAbsent),
});

const constraint = json.object({
  isAboutId: json.at("LTarget", json.equals("${node.unique.id}")),
  excludes: json.at("Operand", json.equals("!=")),
  value: json.at("RTarget", json.stringOrEmpty),
});
const constraints = json.property("Constraints", json.arrayOrEmpty(constraint));

export function evictionCalls({ callById }: NomadSender) {
  return {
    /** Lists the newest allocation of the job on each client. The list is empty for an unknown job. */
    newestAllocations: callById(
      (jobId) => jobRead("job allocations", `${jobPath(jobId)}/allocations`),
      (value) => {
        const oldestFirst = json
          .arrayOrEmpty(allocation)
          .read(value)
          .toSorted((a, b) => a.createIndex - b.createIndex);
        return [...new Map(oldestFirst.map((one) => [one.clientId, one])).values()];
      },
    ),
    /** Returns the ID of an allocation's job, in any namespace. */
    jobOfAllocation: callById(
      (id) => jobRead("allocation", `/v1/allocation/${encodeURIComponent(id)}`),
      json.property("JobID", json.text).read,
    ),
    /** Returns the IDs of the clients that the job's constraints exclude one by one. */
    excludedClients: callById(
      (jobId) => jobRead("job", jobPath(jobId)),
      (job) =>
        constraints
          .read(job)
          .filter(({ isAboutId, excludes }) => isAboutId && excludes)
          .map(({ value }) => value),
    ),
  };
}
