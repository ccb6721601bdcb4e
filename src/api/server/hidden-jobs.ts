/** Removes jobs and services from the routes that stay open with --private-reads, and words the refusal of the others. */
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import type { NoticeKind } from "../../beacon/records/codecs/watchdog-codec.js";
import type { LeftOutItem } from "../../sidecar/self/left-out.js";
import { errorResponse, type HttpResponse, type JsonReplacer } from "./http-route.js";

const HIDDEN = "(hidden)";
/** These notices name only clients and certificates. Any other kind loses its names and its reason. */
const OPEN_NOTICES: ReadonlySet<NoticeKind> = new Set(["clients-waiting", "sidecar-missing", "certificate-expiring"]);

/** The web UI shows this text in place of the jobs. */
export const JOBS_HIDDEN_TEXT =
  "This cluster has ACLs, so a sidecar shows jobs and services only to a caller with a credential. " +
  "To see them in a browser, run `hypercore ui` on your workstation.";

/** `reason` is from `CallerGuard.refusalToRead`. */
export function hiddenJobsResponse(reason: string): HttpResponse {
  const advice =
    "A script can send the API token as `Authorization: Bearer`, or a Nomad token that may list the jobs of every " +
    `namespace as \`X-Nomad-Token\` (${reason}).`;
  return { ...errorResponse(401, `${JOBS_HIDDEN_TEXT} ${advice}`), headers: { "WWW-Authenticate": "Bearer" } };
}

/**
 * Hides the jobs and services in the web UI's state and in incidents. It goes by the names of fields, because a node's
 * workloads and a fault's hint appear at many depths.
 */
export const withoutJobs: JsonReplacer = (key, value) => {
  if (value === undefined) return undefined;
  switch (key) {
    case "workloads":
      return undefined;
    case "actions":
      return [];
    case "job":
    case "namespace":
    case "service":
      return HIDDEN;
    case "downWorkloads":
      return { ...(value as ClusterHealth["downWorkloads"]), oldest: [] };
    case "notices":
      return (value as ClusterHealth["notices"])?.map((notice) =>
        OPEN_NOTICES.has(notice.kind) ? notice : { ...notice, first: notice.first.map(() => HIDDEN), reason: HIDDEN },
      );
    default:
      return value;
  }
};

/** A skipped item can be any client's job, or any service. The log has its name. */
export function withoutItemName(item: LeftOutItem): LeftOutItem {
  return { ...item, item: HIDDEN, reason: "see the log" };
}
