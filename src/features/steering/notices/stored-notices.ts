/**
 * Stores in Consul KV what may need a person, and since when. The value has its own key, because the lock's value ends
 * with its leader.
 */
import type { CallOptions, ConsulApi } from "../../../agents/consul/api.js";
import * as json from "../../../base/json/json-fields.js";
import { firstNamesOf, type NoticeKind, type SignedNotice } from "../../../beacon/records/codecs/watchdog-codec.js";
import { placementPrefix } from "../../../beacon/records/consul-documents.js";
import { flag, type RecordOf, sanitizeText } from "../../../base/fields.js";
import { servedFields } from "../ledger.js";
import { jobText } from "../moves/move-step.js";

/** The limit of each list, which keeps the value small for the watchers that poll it. */
export const MAX_ENTRIES = 200;
export const MAX_REASON_LENGTH = 400;
const MAX_RELEASES_LENGTH = 800;

const timingFields = {
  sinceMs: json.time,
  /** True once a leader has still seen the problem at the end of its wait. */
  isDue: flag,
};
type Timing = RecordOf<typeof timingFields>;

const allocationFields = { namespace: json.text, jobId: json.text, allocationId: json.text };

/** `allocationId`, `node` and `served` belong to the allocation that was stopped. */
export type FailedReplacement = RecordOf<typeof replacementFields>;
const replacementFields = {
  ...allocationFields,
  group: json.text,
  node: json.text,
  served: json.optional(json.object(servedFields)),
  /** True if the replacement only waits for that allocation's end. `reason` then says why, and what to do. */
  isLingering: json.optional(flag),
  reason: json.optional(json.string),
  ...timingFields,
};

/** A job has one entry, which names one of its blocked allocations. */
export type BlockedMove = RecordOf<typeof blockedFields>;
const blockedFields = { ...allocationFields, reason: json.string, ...timingFields };

/** A leader of release 0.16 stores this reason instead of `isLost`, and recognizes a lost policy by it. Do not reword it. */
export const LOST_POLICY_SENTENCE =
  "Consul KV no longer has this policy, but a job uses its old ranks. Store it again with `hypercore policy put FILE`.";

const frozenFields = {
  policy: json.text,
  reason: json.string,
  /** True if Consul has lost the policy (lost-policies.ts). */
  isLost: json.optional(flag),
  /** The Unix time since which the reason has been a second primary. */
  secondPrimarySinceMs: json.optional(json.time),
  /** True once the status line should name the policy, which is before its message is due. */
  isShown: json.optional(flag),
  ...timingFields,
};

const frozenEntry = json.mapped(json.object(frozenFields), (one) =>
  one.reason === LOST_POLICY_SENTENCE ? { ...one, isLost: true } : one,
);

/** `reason` names the clients that the stuck job holds, and the command that releases them. */
const holdingFields = { namespace: json.text, jobId: json.text, reason: json.string, ...timingFields };

export type StoredNotices = RecordOf<typeof noticesFields>;
const noticesFields = {
  failedReplacements: json.arrayOrEmpty(json.object(replacementFields)),
  blockedMoves: json.arrayOrEmpty(json.object(blockedFields)),
  strandedJobs: json.arrayOrEmpty(json.object(blockedFields)),
  frozenRanks: json.arrayOrEmpty(frozenEntry),
  holdingJobs: json.arrayOrEmpty(json.object(holdingFields)),
  /** The policies whose ranks have been current at some time. */
  provenPolicies: json.arrayOrEmpty(json.text),
};
const storedNotices = json.object(noticesFields);

export function noticesKey(datacenter: string): string {
  return `${placementPrefix(datacenter)}notices`;
}

/** An invalid value counts as empty. `index` is for a check-and-set. Rejects with ConsulError. */
export async function readNotices(consul: Pick<ConsulApi, "kvGet">, datacenter: string, options?: CallOptions) {
  const { value: entry } = await consul.kvGet(noticesKey(datacenter), options);
  return {
    notices: json.parse(entry?.value, storedNotices) ?? storedNotices.read({}),
    index: entry?.modifyIndex ?? "0",
  };
}

/** Returns the timing of a problem that the leader sees now. */
export function seenNow(before: Timing | undefined, waitMs: number, nowMs: number): Timing {
  const { sinceMs = nowMs, isDue = false } = before ?? {};
  return { sinceMs, isDue: isDue || nowMs - sinceMs >= waitMs };
}

/** Returns one notice for each kind that has a due entry, in a form that a signed record can hold. */
export function dueNotices(notices: StoredNotices): SignedNotice[] {
  const { failedReplacements, blockedMoves, strandedJobs, frozenRanks, holdingJobs } = notices;
  return [
    ...summarize("replacement-failed", failedReplacements, jobText),
    ...summarize("move-blocked", blockedMoves, jobText),
    ...summarize("job-stranded", strandedJobs, jobText),
    ...frozenRanksNotice(frozenRanks),
    ...summarize("clients-held", holdingJobs, jobText).map((notice) => ({
      ...notice,
      reason: releasesOf(holdingJobs),
    })),
  ];
}

/** While no entry is due, those that are already shown make an early notice. */
function frozenRanksNotice(entries: StoredNotices["frozenRanks"]): SignedNotice[] {
  const isEarly = !entries.some(({ isDue }) => isDue);
  const named = isEarly ? entries.map((entry) => ({ ...entry, isDue: entry.isShown === true })) : entries;
  return summarize("ranks-frozen", named, ({ policy }) => policy).map((notice) => ({
    ...notice,
    ...(isEarly && { isEarly }),
  }));
}

/** Each job needs its own command. A command is never cut short, because it could then name another version. */
function releasesOf(entries: StoredNotices["holdingJobs"]): string {
  const join = (all: string, { reason }: { reason: string }) =>
    all.length + reason.length < MAX_RELEASES_LENGTH ? `${all} ${reason}`.trimStart() : all;
  return sanitizeText(entries.filter(({ isDue }) => isDue).reduce(join, ""));
}

function summarize<Entry extends Timing & { reason?: string; secondPrimarySinceMs?: number }>(
  kind: NoticeKind,
  entries: readonly Entry[],
  nameOf: (entry: Entry) => string,
): SignedNotice[] {
  // A notice can state only one reason. A second primary comes first, because it endangers data.
  const urgency = (entry: Entry) => Number(entry.secondPrimarySinceMs !== undefined);
  const due = entries.filter(({ isDue }) => isDue).sort((a, b) => urgency(b) - urgency(a) || a.sinceMs - b.sinceMs);
  const [oldest] = due;
  if (oldest === undefined) return [];
  const reason = sanitizeText(oldest.reason ?? "", MAX_REASON_LENGTH);
  return [{ kind, sinceMs: oldest.sinceMs, reason, ...firstNamesOf([...new Set(due.map(nameOf))]) }];
}
