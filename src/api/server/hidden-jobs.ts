/** Removes jobs and services from the routes that stay open with --private-reads, and words the refusal of the others. */
import { isObject } from "../../base/json/read-json.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { type NoticeKind, NOTICES_OF_CLIENTS } from "../../beacon/records/codecs/watchdog-codec.js";
import type { LeftOutItem } from "../../sidecar/self/left-out.js";
import { errorResponse, type HttpResponse } from "./http-route.js";
import { PUBLIC_FIELDS, type PublicField } from "./public-fields.js";

const HIDDEN = "(hidden)";
/** These notices name only clients and certificates. Any other kind loses its names and its reason. */
const OPEN_NOTICES: ReadonlySet<NoticeKind> = new Set([...NOTICES_OF_CLIENTS, "certificate-expiring"]);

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

/** Each of these fields is replaced by what its function returns. */
const STAND_INS = {
  workloads: () => undefined,
  actions: () => [],
  oldest: () => [],
  job: () => HIDDEN,
  service: () => HIDDEN,
  notices: (notices: ClusterHealth["notices"]) =>
    notices?.map((notice) =>
      publicPart(
        OPEN_NOTICES.has(notice.kind) ? notice : { ...notice, first: notice.first.map(() => HIDDEN), reason: HIDDEN },
      ),
    ),
  /** The keys of a node's metadata are the operator's, so no list can have them. */
  meta: (meta: unknown) => meta,
};

/** The names of the fields in T, at any depth, that are neither public nor have a stand-in. */
type UnlistedField<T> = T extends readonly (infer Item)[]
  ? UnlistedField<Item>
  : T extends object
    ? {
        [K in keyof T]-?: K extends keyof typeof STAND_INS ? never : K extends PublicField ? UnlistedField<T[K]> : K;
      }[keyof T]
    : never;

/**
 * Returns a copy with only the public fields. The web UI would miss a new field, so the compiler names any that is not
 * listed.
 */
export function withoutJobs<T extends object>(
  value: T & ([UnlistedField<T>] extends [never] ? unknown : { unlistedField: UnlistedField<T> }),
): object {
  return publicPart(value) as object;
}

function publicPart(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(publicPart);
  if (!isObject(value)) return value;
  const kept: Record<string, unknown> = {};
  for (const [name, field] of Object.entries(value)) {
    if (PUBLIC_FIELDS.has(name)) kept[name] = publicPart(field);
    else if (field !== undefined && Object.hasOwn(STAND_INS, name))
      kept[name] = STAND_INS[name as keyof typeof STAND_INS](field as never);
  }
  return kept;
}

/** A skipped item can be any client's job, or any service. The log has its name. */
export function withoutItemName(item: LeftOutItem): LeftOutItem {
  return { ...item, item: HIDDEN, reason: "see the log" };
}
