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
      "Find the allocation with `hypercore cluster explain`, and fix the check that it names, " +
      "or the cause that `nomad alloc status` shows. " +
      "If Nomad has stopped trying, run `nomad job eval -force-reschedule` for the job.",
    resolvedText: "Each failed replacement works now, or is no longer needed.",
  }),
  "move-blocked": ({ names, count, oldest, since, reason }) => ({
    text: `IBRL cannot move ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `A move of ${oldest} has been blocked ${since}. ${asSentence(reason)}`,
    fix: "`hypercore cluster explain` shows each job's obstacle, and `hypercore install` restores the permissions that it granted.",
    resolvedText: "No move is blocked by unreadable health or a refused call any more.",
  }),
  "ranks-frozen": ({ names, count, oldest, since, reason }) => ({
    text: `The ranks of ${count === 1 ? "1 policy" : `${count} policies`} are frozen: ${names}.`,
    proof: `The leader has been unable to rank by ${oldest} ${since}: ${asSentence(reason)}`,
    fix: "Jobs follow a frozen policy again once you fix that cause. Remove an unused one with `hypercore policy remove`.",
    resolvedText: "The frozen ranks are current again, or their policy is no longer in use.",
  }),
  "clients-waiting": ({ names, count, oldest, since }) => ({
    text: `${count === 1 ? "1 new Nomad client has" : `${count} new Nomad clients have`} no sidecar: ${names}.`,
    proof: `${oldest} has waited ${since}. A client without a sidecar is not measured.`,
    fix: "Run `hypercore install` again. To leave a client without a sidecar, add it to `--exclude`.",
    resolvedText: "No new Nomad client waits for a sidecar any more.",
  }),
  "sidecar-missing": ({ names, count, oldest, since, reason: allocation }) => ({
    text: `The sidecar does not start on ${count === 1 ? "1 Nomad client" : `${count} Nomad clients`}: ${names}.`,
    proof: `${oldest} has had no sidecar ${since}, so it is not measured.`,
    fix:
      allocation === ""
        ? "Nomad has placed no sidecar there. Run `hypercore install`, which creates a missing volume or names the obstacle."
        : `\`nomad alloc status ${allocation}\` shows why. ` +
          "If the download fails, restore the file, or run `hypercore install` with another `--url`.",
    resolvedText: "No sidecar is reported as unable to start any more.",
  }),
  "certificate-expiring": ({ names, count, oldest, sinceMs, reason: flags }) => ({
    text: `${count === 1 ? "1 certificate" : `${count} certificates`} of the install must be renewed: ${names}.`,
    proof: `Connections that need ${oldest} fail from ${new Date(sinceMs).toISOString().slice(0, 16).replace("T", " ")} UTC.`,
    fix: `Run \`hypercore install${flags && ` ${flags}`}\`.`,
    resolvedText: "No certificate of the install is about to expire any more.",
  }),
};

function asSentence(text: string): string {
  return /[.?]$/.test(text) ? text : `${text}.`;
}
