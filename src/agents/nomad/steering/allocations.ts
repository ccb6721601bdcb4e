/** Decodes the entries of a job's list of allocations. */
import * as json from "../../../base/json/json-fields.js";
import { flag } from "../../../base/fields.js";
import { allocationHealthFields } from "./health.js";

export type GroupAllocation = ReturnType<typeof decodeGroupAllocation>;

const groupAllocation = json.object({
  id: json.at("ID", json.text),
  /** A replacement has the same name, such as `api.web[2]`. */
  name: json.at("Name", json.text),
  clientId: json.at("NodeID", json.text),
  clientName: json.at("NodeName", json.stringOrEmpty),
  createIndex: json.at("CreateIndex", json.withDefault(json.count, 0)),
  group: json.at("TaskGroup", json.text),
  jobVersion: json.at("JobVersion", json.count),
  status: json.at("ClientStatus", json.text),
  shouldRun: json.at("DesiredStatus", json.equals("run")),
  shouldMigrate: json.at("DesiredTransition.Migrate", flag),
  /** True until the deployment is promoted. */
  isCanary: json.at("DeploymentStatus.Canary", json.lenient(json.boolean)),
  ...allocationHealthFields,
});

export function decodeGroupAllocation(entry: unknown) {
  const { shouldRun, shouldMigrate, ...allocation } = groupAllocation.read(entry);
  return {
    /** True if the allocation is running or pending, and is not marked to stop or migrate. */
    isLive: shouldRun && !shouldMigrate && ["running", "pending"].includes(allocation.status),
    ...allocation,
  };
}
