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
  reason: string;
}

type Words = Record<"text" | "proof" | "fix" | "resolvedText", string>;

export const NOTICE_WORDS: Readonly<Record<NoticeKind, (subject: Subject) => Words>> = {
  "replacement-failed": ({ names, count, oldest, since }) => ({
    text: `A replacement has failed in ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `IBRL stopped an allocation of ${oldest} to move it, and no replacement has become healthy ${since}.`,
    fix:
      "Find the allocation with `hypercore cluster explain`, and fix the cause that `nomad alloc status` shows. " +
      "If Nomad has stopped trying, run `nomad job eval -force-reschedule` for the job.",
    resolvedText: "Each failed replacement is healthy now, or is no longer needed.",
  }),
  "move-blocked": ({ names, count, oldest, since, reason }) => ({
    text: `IBRL cannot move ${count === 1 ? "1 job" : `${count} jobs`}: ${names}.`,
    proof: `A move of ${oldest} has been blocked ${since}. ${reason}`,
    fix: "`hypercore cluster explain` shows each job's obstacle, and `hypercore install` restores the permissions that it granted.",
    resolvedText: "No move is blocked by unreadable health or a refused call any more.",
  }),
  "ranks-frozen": ({ names, count, oldest, since, reason }) => ({
    text: `The ranks of ${count === 1 ? "1 policy" : `${count} policies`} are frozen: ${names}.`,
    proof: `The leader has been unable to rank by ${oldest} ${since}: ${reason}`,
    fix: "Jobs follow a frozen policy again once you fix that cause. Remove an unused one with `hypercore policy remove`.",
    resolvedText: "The frozen ranks are current again, or their policy has been removed.",
  }),
  "clients-waiting": ({ names, count, oldest, since }) => ({
    text: `${count === 1 ? "1 new Nomad client has" : `${count} new Nomad clients have`} no sidecar: ${names}.`,
    proof: `${oldest} has waited ${since}. A client without a sidecar is not measured, and gets the worst rank.`,
    fix: "Run `hypercore install` again. To leave a client without a sidecar, add it to `--exclude`.",
    resolvedText: "No new Nomad client waits for a sidecar any more.",
  }),
};
