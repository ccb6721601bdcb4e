/** Computes the hash by which a run record names its job. */
import { createHash } from "node:crypto";
import type { JsonObject } from "../../base/json/json-fields.js";
import { isObject } from "../../base/json/read-json.js";

/** Nomad's servers set these job fields and can change them while the same job runs. */
const SERVER_SET_JOB_FIELDS = new Set([
  "Status",
  "StatusDescription",
  "Stable",
  "Stop",
  "SubmitTime",
  "Version",
  "VersionTag",
  "CreateIndex",
  "ModifyIndex",
  "JobModifyIndex",
]);

/**
 * Returns the SHA-256 of the job's JSON without the server-set fields, with sorted keys and no white space. Returns
 * undefined for a job that is nested too deeply for the stack.
 */
export function hashJob(job: JsonObject): string | undefined {
  const submitted = Object.fromEntries(Object.entries(job).filter(([name]) => !SERVER_SET_JOB_FIELDS.has(name)));
  const sorted = (_: string, value: unknown): unknown =>
    isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value;
  try {
    return createHash("sha256").update(JSON.stringify(submitted, sorted)).digest("hex");
  } catch {
    return undefined;
  }
}
