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
  "replacement-failed": ({ names, count, oldest, since, reason }) => ({
    text: `A replacement allocation ${reason === "" ? "has failed" : "cannot start"} in ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof:
      `IBRL stopped an allocation of ${oldest} to move it, and no replacement has taken over its work ${since}.` +
      (reason === ""
        ? " Optional moves, such as rebalancing, wait until it is healthy, or its job is changed, stopped or excluded with --rebalance-except. " +
          "After an hour, one other group may try, and if that succeeds, only the broken job waits."
        : ""),
    fix:
      reason ||
      "Find the allocation with `hypercore cluster explain`, and fix the failing check that it reports, " +
        "or the cause that `nomad alloc status ALLOC` shows. " +
        "If Nomad has stopped trying, run `nomad job eval -force-reschedule JOB`.",
    resolvedText: "All failed replacements have recovered, or are no longer needed.",
  }),
  "move-blocked": ({ names, count, oldest, since, reason }) => ({
    text: `IBRL cannot move ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `A move of ${oldest} has been blocked ${since}. ${asSentence(reason)}`,
    fix: "Run `hypercore cluster explain` to see what blocks each job. If a permission was removed, `hypercore install` restores it.",
    resolvedText: "Unreadable health checks or refused API calls no longer keep IBRL from moving allocations.",
  }),
  "job-stranded": ({ names, count, oldest, since, reason }) => ({
    text: `${count === 1 ? "1 job stays" : `${count} jobs stay`} on a faulty client, or far from the policy's target: ${names}.`,
    proof: `An allocation of ${oldest} has been unable to move ${since}. ${asSentence(reason)}`,
    fix: "Run `hypercore cluster explain` to see what holds each job back. Make room on the better clients, or change the job.",
    resolvedText: "No job is held on a faulty client or far from its target any more.",
  }),
  "ranks-frozen": ({ names, count, oldest, since, reason }) => ({
    text: `The ranks of ${count === 1 ? "1 policy" : `${count} policies`} are frozen: ${names}.`,
    proof: `The placement leader has been unable to rank the clients for ${oldest} ${since}: ${asSentence(reason)}`,
    fix:
      "Fix that cause, and the ranks are updated again. If the policy is unused, remove it with `hypercore policy remove POLICY`." +
      (count > 1 ? " `hypercore policy list` shows the cause for each policy." : ""),
    resolvedText: "The clients' ranks are being updated again, or their placement policy is no longer in use.",
  }),
  "clients-held": ({ names, count, since, reason: releases }) => ({
    text: `${count === 1 ? "1 job holds" : `${count} jobs hold`} Nomad clients after a failed or rejected update: ${names}.`,
    proof:
      `IBRL has left those clients' ranks and eligibility as they are ${since}, ` +
      "because a change would make Nomad resume the update.",
    fix: `${releases} Completing the update releases the clients too.`,
    resolvedText: "Failed or rejected updates no longer keep IBRL from changing Nomad clients.",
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
          "If the sidecar's download fails, restore the file at its URL, or run `hypercore install` with another `--url`.",
    resolvedText: "No Nomad client reports a sidecar that fails to start any more.",
  }),
  "sidecar-lost": ({ names, count, oldest, since }) => ({
    text: `${count === 1 ? "1 Nomad client has" : `${count} Nomad clients have`} had no sidecar since missing heartbeats: ${names}.`,
    proof: `${oldest} has been ready again ${since}, but Nomad has placed no new sidecar there, so it is not measured.`,
    fix: "If you run controllers, they bring the sidecar back within minutes. Otherwise, or if this lasts, run `hypercore install`.",
    resolvedText: "No Nomad client that missed its heartbeats is still waiting for a sidecar.",
  }),
  "certificate-expiring": ({ names, count, oldest, sinceMs, reason: flags }) => ({
    text: `${count === 1 ? "1 certificate" : `${count} certificates`} that IBRL uses must be renewed: ${names}.`,
    proof: `Connections that need ${oldest} stop working at ${new Date(sinceMs).toISOString().slice(0, 16).replace("T", " ")} UTC.`,
    fix: `Run \`hypercore install${flags && ` ${flags}`}\`.`,
    resolvedText: "The certificates that IBRL uses no longer need to be renewed.",
  }),
};

function asSentence(text: string): string {
  return /[.?]$/.test(text) ? text : `${text}.`;
}
