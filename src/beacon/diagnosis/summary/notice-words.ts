/** Has the words for the notices with which IBRL asks for a person. Pure. */
import type { NoticeKind } from "../../records/codecs/watchdog-codec.js";

interface Subject {
  /** A text such as `a, b, c and 2 more`. */
  names: string;
  count: number;
  /** The name that `since` and `reason` are about. */
  oldest: string;
  /** A text such as `since 03:12 UTC`. */
  since: string;
  sinceMs: number;
  reason: string;
}

type Words = Record<"text" | "proof" | "fix" | "resolvedText", string>;

export const NOTICE_WORDS: Readonly<Record<NoticeKind, (subject: Subject) => Words>> = {
  "replacement-failed": ({ names, count, oldest, since }) => ({
    text: `A replacement has failed in ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `IBRL stopped an allocation of ${oldest} to move it, and no replacement has taken over its work ${since}.`,
    fix:
      "Find the allocation with `hypercore cluster explain`, and fix the failing check that it reports, " +
      "or the cause that `nomad alloc status` shows. " +
      "If Nomad has stopped trying, run `nomad job eval -force-reschedule` for the job.",
    resolvedText: "All failed replacements have recovered, or are no longer needed.",
  }),
  "move-blocked": ({ names, count, oldest, since, reason }) => ({
    text: `IBRL cannot move ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `A move of ${oldest} has been blocked ${since}. ${asSentence(reason)}`,
    fix: "Run `hypercore cluster explain` to see what blocks each job. If a permission was removed, `hypercore install` restores it.",
    resolvedText: "Moves are no longer blocked by unreadable health checks or refused API calls.",
  }),
  "ranks-frozen": ({ names, count, oldest, since, reason }) => ({
    text: `The ranks of ${count === 1 ? "1 policy" : `${count} policies`} are frozen: ${names}.`,
    proof: `The leader has been unable to update the ranks of ${oldest} ${since}: ${asSentence(reason)}`,
    fix: "Once you fix that cause, jobs follow the policy again. If the policy is unused, remove it with `hypercore policy remove`.",
    resolvedText: "The frozen ranks are current again, or their policy is no longer in use.",
  }),
  "clients-waiting": ({ names, count, oldest, since }) => ({
    text: `${count === 1 ? "1 new Nomad client has" : `${count} new Nomad clients have`} no sidecar: ${names}.`,
    proof: `${oldest} has been waiting ${since}. A client without a sidecar is not measured.`,
    fix: "Run `hypercore install` again. To leave a client without a sidecar, add it to `--exclude`.",
    resolvedText: "No new Nomad clients are waiting for a sidecar any more.",
  }),
  "sidecar-missing": ({ names, count, oldest, since, reason: allocation }) => ({
    text: `The sidecar does not start on ${count === 1 ? "1 Nomad client" : `${count} Nomad clients`}: ${names}.`,
    proof: `${oldest} has had no sidecar ${since}, so it is not measured.`,
    fix:
      allocation === ""
        ? "Nomad has not placed a sidecar there. Run `hypercore install`, which creates a missing volume or reports what prevents the placement."
        : `\`nomad alloc status ${allocation}\` shows why. ` +
          "If the download fails, restore the file, or run `hypercore install` with another `--url`.",
    resolvedText: "Sidecars are no longer reported as failing to start.",
  }),
  "certificate-expiring": ({ names, count, oldest, sinceMs, reason: flags }) => ({
    text: `${count === 1 ? "1 certificate" : `${count} certificates`} of the install must be renewed: ${names}.`,
    proof: `Connections that need ${oldest} stop working at ${new Date(sinceMs).toISOString().slice(0, 16).replace("T", " ")} UTC.`,
    fix: `Run \`hypercore install${flags && ` ${flags}`}\`.`,
    resolvedText: "The install's certificates no longer need to be renewed.",
  }),
};

function asSentence(text: string): string {
  return /[.?]$/.test(text) ? text : `${text}.`;
}
