/**
 * Turns the cluster's verdict into the status line that every output begins with: the suspected cause, the evidence,
 * and what to do. This file only chooses the words, and the diagnosis is made elsewhere.
 */
import type { Finding } from "../../../beacon/diagnosis/findings.js";
import type { FaultLevel } from "../../../beacon/diagnosis/kinds.js";
import { isInterruption } from "../../../beacon/diagnosis/history/past.js";
import { compareIssues, type LinkIssue } from "../../../beacon/diagnosis/link-issue.js";
import {
  adviceText,
  findingText,
  KIND_WORDS,
  locationText,
  timeText,
  linkIssueText,
} from "../../../beacon/diagnosis/wording.js";
import type { UnresponsiveHost } from "../../../beacon/diagnosis/members.js";
import type { PastFault, ClusterHealth } from "../../../beacon/diagnosis/verdict.js";
import type { NodeView, DependencyOutage } from "../../../beacon/trust/node-view.js";
import { formatUtcTime, formatSinceUtc } from "../../../beacon/time-text.js";
import type { TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { displayWidth } from "../../terminal/width.js";
import { formatDuration, pluralize, formatIsoTime } from "../../terminal/format-values.js";
import { nodeFaultLines, consulAdvice, outageLines } from "./outages.js";
import { testCoverageText, adviceWhenHealthy } from "./basis.js";

export interface StatusLine {
  suspect: string;
  proof: string;
  advice: string;
  /** If all is good, this text says what was tested. Otherwise it is empty. */
  basis: string;
  /** Selects the colour. `over` means that a recent fault has ended. */
  look: "good" | "wait" | "over" | FaultLevel;
}

export function statusLineOf(verdict: ClusterHealth, nowMs: number): StatusLine {
  const { state, level, tested } = verdict;
  const [suspect, proof, ...advice] =
    level === "degraded" ? findingStatusLine(verdict, level, nowMs) : STATUS_LINE_BY_STATE[state](verdict, nowMs);
  const look = level === "unknown" ? "wait" : level === "good" && state === "over" ? state : level;
  return {
    suspect: printable(suspect),
    proof: joinSentences([...proof, acknowledgedFaultsText(verdict), excludedNodesText(verdict)]),
    advice: joinSentences(advice),
    basis: look === "good" && tested !== undefined ? printable(testCoverageText(tested)) : "",
    look,
  };
}

const COLORS: Partial<Record<StatusLine["look"], number>> = { bad: 31, degraded: 33, good: 32 };

/** Returns the suspected cause and the evidence as one line. */
export function verdictText(verdict: ClusterHealth, nowMs: number): string {
  const { suspect, proof } = statusLineOf(verdict, nowMs);
  return `${suspect} ${proof}`.trimEnd();
}

/** Returns the top lines of a screen, wrapped to its width: the status line, the advice, and any other outages. */
export function statusHeaderLines(
  {
    nodes,
    silent,
    verdict,
    nowMs,
  }: { nodes: readonly NodeView[]; silent: readonly DependencyOutage[]; verdict: ClusterHealth; nowMs: number },
  { columns, color }: TableOptions,
): string[] {
  const { look, advice, basis } = statusLineOf(verdict, nowMs);
  const code = COLORS[look];
  const named = new Set(verdict.missed.length > 2 ? [] : verdict.missed.map(({ node }) => node));
  const more = [
    advice,
    basis,
    ...outageLines(
      silent.filter((one) => !verdict.silent.includes(one)),
      nowMs,
    ),
    ...nodeFaultLines(
      nodes.filter(({ name }) => !named.has(name)),
      nowMs,
    ),
  ];
  return [
    ...wrapWords(verdictText(verdict, nowMs), columns).map((line) =>
      color && code !== undefined ? `\u001b[${code}m${line}\u001b[0m` : line,
    ),
    ...more.flatMap((line) => (line === "" ? [] : wrapWords(line, columns))),
  ];
}

function wrapWords(text: string, columns: number): string[] {
  const lines = [""];
  for (const word of text.split(" ")) {
    const longer = `${lines.at(-1) ?? ""} ${word}`.trimStart();
    if (displayWidth(longer) > columns && lines.at(-1) !== "") lines.push(word);
    else lines[lines.length - 1] = longer;
  }
  return lines;
}

type OptionalText = string | undefined;
type StatusLineParts = readonly [suspect: string, proof: readonly OptionalText[], ...advice: OptionalText[]];
const STATUS_LINE_BY_STATE: Record<ClusterHealth["state"], (verdict: ClusterHealth, nowMs: number) => StatusLineParts> =
  {
    "consul-silent": (verdict, nowMs) => {
      const { missed, reached, hosts } = verdict;
      const [cause] = verdict.silent;
      if (cause === undefined) return ["Consul does not answer.", []];
      const { reason } = cause;
      const sinceWhen = formatSinceUtc(cause.sinceMs, nowMs);
      if (cause.source === "this-host") {
        const [suspect = "", ...more] = outageText(cause).split(/(?<=:) /);
        return [suspect.replace(/:$/, "."), [otherFaultsText(verdict)], capitalize(more.join(" "))];
      }
      if (missed.length > 0) {
        const isAll = hosts > 2 && missed.length === hosts - 1;
        const isOne = missed.length === 1;
        const who = isOne
          ? nodeNamesOrCountText(missed)
          : capitalize(`${NUMBER_WORDS[missed.length] ?? missed.length} hosts`);
        return [
          `${who} and Consul do not answer.`,
          [
            unresponsiveSinceText(missed, nowMs),
            `Consul ${OUTAGE_PHRASES[reason].since} ${sinceWhen}, and cannot say if ${isOne ? "it is" : "they are"} down.`,
            reachableNodesText(verdict),
            otherFaultsText(verdict),
          ],
          ...(isAll
            ? ["No other host answers: look at this host's own network first."]
            : [
                `Look at ${isOne ? who : "these hosts"} first, then at Consul's servers.`,
                affectedWorkloadsText(missed, "ran"),
              ]),
        ];
      }
      const oldestMs = Math.max(...verdict.silent.map(({ forMs }) => forMs));
      return [
        outageText(cause),
        [
          `${capitalize(sinceWhen)}.`,
          reachableNodesText(verdict),
          reached > 0 ? `Other values are up to ${formatDuration(oldestMs)} old.` : undefined,
          otherFaultsText(verdict),
        ],
        consulAdvice(cause),
      ];
    },
    "hosts-down": (verdict, nowMs) => {
      const { cause } = verdict.missed[0] ?? {};
      if (cause !== undefined && verdict.missed.every((host) => host.cause?.kind === cause.kind))
        return [
          `${nodeNamesOrCountText(verdict.missed)} ${KIND_WORDS[cause.kind].verbs[verdict.missed.length === 1 ? 0 : 1]}.`,
          [
            `That is why Consul calls ${verdict.missed.length === 1 ? "it" : "them"} failed.`,
            worstLinkText(cause.worst && [cause.worst], nowMs),
            otherFaultsText(verdict),
          ],
          adviceText(cause),
        ];
      const [suspect, advice] = unresponsiveNodesTexts(verdict.missed);
      return [
        suspect,
        [whoReportsUnresponsiveText(verdict.missed, nowMs), otherFaultsText(verdict)],
        advice,
        affectedWorkloadsText(verdict.missed, "ran"),
      ];
    },
    "hosts-bad": ({ suspects, findings, bad, measured }, nowMs) => {
      const [first] = findings;
      const isAlike = suspects.every(({ kind }) => kind === first?.kind);
      const isPlain = first?.hint === undefined && KINDS_WITHOUT_ADVICE.has(first?.kind);
      const wider = findings.find(
        ({ scope, level }) => level === "bad" && (scope === "boundary" || scope === "cluster"),
      );
      const names = suspects.map(({ node }) => node);
      const own = bad.filter(({ from, to }) => names.includes(from.name) || names.includes(to.name));
      const isMany = suspects.length > 2;
      const share = own.length === bad.length ? "all" : "most";
      return [
        suspectText(suspects),
        [
          `${bad.length} of ${pluralize(measured, "link")} are bad, ` +
            `${share} with ${isMany ? "one of these hosts" : names.join(" or ")} at one end.`,
          worstLinkText(suspects.map(({ worst }) => worst).sort(compareIssues), nowMs),
          wider && findingText(wider),
        ],
        first !== undefined && isAlike && !isPlain
          ? adviceText(first)
          : `Look at ${isMany ? "these hosts" : nodeNamesOrCountText(suspects)} first.`,
        affectedWorkloadsText(suspects, "run"),
      ];
    },
    "links-bad": (verdict, nowMs) => findingStatusLine(verdict, "bad", nowMs),
    "hosts-refused": (verdict) => {
      const { refused } = verdict;
      const [is, them] = refused.length === 1 ? ["is", "it"] : ["are", "them"];
      const reasons = [...new Set(refused.map(({ trust }) => trust))].join(", ");
      return [
        `${nodeNamesOrCountText(refused)} ${is} not trusted.`,
        [`What Consul has of ${them} is refused: ${reasons}.`, otherFaultsText(verdict)],
        TRUST_LIST_ADVICE,
      ];
    },
    measuring: ({ measured, waiting, readyInMs, unlinked }) => [
      `Still measuring: ${measured} of ${pluralize(measured + waiting, "link")} ${measured === 1 ? "is" : "are"} known.`,
      [
        measured === 0 ? undefined : measured === 1 ? "It is good." : `All ${measured} are good.`,
        measured > 0 && unlinked.length > 0
          ? `${nodeNamesOrCountText(unlinked.map((node) => ({ node })))} ${unlinked.length === 1 ? "has" : "have"} no link yet.`
          : undefined,
        `${measured === 0 ? "They" : "The others"} need 20 probes each${readyInMs === undefined ? "" : `: about ${formatDuration(readyInMs + 999)} more`}.`,
      ],
      "Nothing to do yet.",
    ],
    over: ({ past: [last] }, nowMs) => {
      if (last === undefined) return ["All is good again.", []];
      const { kind, sinceMs, untilMs, becameUsual, rttUs = 0 } = last;
      if (becameUsual === true)
        return [
          `${locationText(last)} has been slow for a day.`,
          [`From now on, ${timeText(rttUs)} counts as its usual round trip.`],
          "Nothing to do if that change was meant.",
        ];
      const [since, until] = [sinceMs, untilMs].map((ms) => formatUtcTime(ms, nowMs));
      return [
        `${locationText(last)} is good again.`,
        [`It ${KIND_WORDS[kind].past} for ${formatDuration(untilMs - sinceMs)}, ${since} to ${until} UTC.`],
        "Nothing to do now.",
      ];
    },
    good: ({ measured, hosts, known, past, tested }, nowMs) => [
      measured === 1 ? "The only link is good." : `All ${measured} links are good.`,
      [
        hosts - known.length < 2 ? undefined : `${hosts - known.length} hosts reach each other as usual.`,
        lastFaultText(past, nowMs),
      ],
      tested && adviceWhenHealthy(tested),
    ],
    "nothing-measured": ({ hosts, aside }) => {
      const isOpen = hosts === 0 && aside["not-trusted"] > 0;
      return [
        isOpen ? "No host is trusted." : "No link is measured yet.",
        [hosts === 1 ? "There is one host with a sidecar." : undefined],
        isOpen ? TRUST_LIST_ADVICE : "Start a sidecar on a second host.",
      ];
    },
  };
/** These kinds of fault have no specific advice, so the advice only says where to look. */
const KINDS_WITHOUT_ADVICE: ReadonlySet<Finding["kind"] | undefined> = new Set([
  "no-answer",
  "loss",
  "slow",
  "flapping",
  "disputed",
]);

/** Builds the status line from the worst finding of this level. Several unrelated links are reported as a count. */
function findingStatusLine(
  { findings, bad, degraded, measured }: ClusterHealth,
  level: FaultLevel,
  nowMs: number,
): StatusLineParts {
  const [first, ...others] = findings.filter((finding) => finding.level === level);
  const faulty = level === "bad" ? bad : degraded;
  const share = (links: number): string =>
    `${links} of ${pluralize(measured, "link")} ${links === 1 ? "is" : "are"} ${level}.`;
  if (first?.worst === undefined) return [share(faulty.length), []];
  const { scope, worst, kind } = first;
  if (scope !== "link")
    return [
      findingText(first),
      [share(first.links), worstLinkText([worst], nowMs), others[0] && `Also: ${findingText(others[0])}`],
      adviceText(first),
    ];
  if (others.length > 0) {
    const isAlike = others.every((other) => other.kind === kind) && !KINDS_WITHOUT_ADVICE.has(kind);
    return [
      share(faulty.length),
      [commonNodeOfLinksText(faulty), worstLinkText(faulty, nowMs)],
      isAlike ? adviceText(first) : "Look at what these links have in common: switches, routes, uplinks.",
    ];
  }
  const good = measured - bad.length - degraded.length;
  const rest =
    good === 1 ? "The other link is good." : `The other ${good} links are good, also those of these two hosts.`;
  return [
    findingText(first),
    [
      `${capitalize(linkIssueText(worst))}${sinceSuffix(worst, nowMs)}.`,
      good > 0 && good === measured - 1 ? rest : undefined,
    ],
    adviceText(first),
  ];
}

const TRUST_LIST_ADVICE = "`hypercore trust list` says why.";
const NUMBER_WORDS = ["no", "one", "two", "three", "four", "five", "six"];

const OUTAGE_PHRASES = {
  "no-leader": { now: "has no leader", since: "has had no leader" },
  "no-answer": { now: "does not answer", since: "has not answered" },
  refused: { now: "refuses this sidecar", since: "has refused this sidecar" },
};

/** Describes what is wrong with the unresponsive nodes, and what to do about it. */
function unresponsiveNodesTexts(missed: readonly UnresponsiveHost[]): [suspect: string, advice: string] {
  const names = nodeNamesOrCountText(missed);
  const [s, is, does, runs] = missed.length === 1 ? ["", "is", "does", "it runs"] : ["s", "are", "do", "they run"];
  // The advice names the nodes instead of saying "it", because the evidence printed before the advice can mention other
  // nodes.
  const which = missed.length > 2 ? `the ${names}` : names;
  const [kind, ...others] = new Set(
    missed.map(({ what, isDown }) =>
      what === "agent-down" || what === "sidecar-down" ? what : isDown ? "down" : "silent",
    ),
  );
  switch (others.length === 0 ? kind : "silent") {
    case "agent-down":
      return [
        `The Consul agent${s} on ${names} ${is} down.`,
        `Start the agent${s} on ${which}. The host itself answers.`,
      ];
    case "sidecar-down":
      return [
        `The sidecar${s} on ${names} ${is} down.`,
        `Start the sidecar${s} on ${which}: without a sidecar nobody knows the network there.`,
      ];
    case "down":
      return [`${names} ${is} down.`, `Start ${which}. If ${runs}, look at the network there.`];
    default:
      return [`${names} ${does} not answer.`, `Look at ${which}, and at the way there.`];
  }
}

/** Returns a sentence such as `node-2 is down.` */
export function unresponsiveNodeText(host: UnresponsiveHost): string {
  return host.cause === undefined ? unresponsiveNodesTexts([host])[0] : findingText(host.cause);
}

/** Returns a sentence such as `Consul has no leader.` */
export function outageText({ source, reason, detail }: DependencyOutage): string {
  return source === "this-host" ? (detail ?? "") : `Consul ${OUTAGE_PHRASES[reason].now}.`;
}

/** Returns a sentence such as `node-3 is slow.` */
function suspectText(suspects: ClusterHealth["suspects"]): string {
  const isOne = suspects.length === 1;
  const [kind, ...others] = new Set(suspects.map((suspect) => suspect.kind));
  const verbs =
    kind === undefined || others.length > 0 ? (["has bad links", "have bad links"] as const) : KIND_WORDS[kind].verbs;
  return `${nodeNamesOrCountText(suspects)} ${verbs[isOne ? 0 : 1]}.`;
}

function directionText({ from, to }: Pick<LinkIssue, "from" | "to">): string {
  return `${from.name} → ${to.name}`;
}

function commonNodeOfLinksText(bad: readonly LinkIssue[]): OptionalText {
  const [first, ...others] = bad.map(({ from, to }) => [from.name, to.name]);
  const common = first?.find((name) => others.every((ends) => ends.includes(name)));
  return common && `${bad.length === 2 ? "Both" : "All"} have ${common} at one end.`;
}

function worstLinkText([worst]: readonly LinkIssue[] = [], nowMs: number): OptionalText {
  return worst && `Worst: ${directionText(worst)}, ${linkIssueText(worst)}${sinceSuffix(worst, nowMs)}.`;
}

/** Describes an ended fault, for example `node-3 was slow for 14 min`. */
export function endedFaultText(past: PastFault): string {
  const { kind, scope, to, sinceMs, untilMs, isCutShort, becameUsual } = past;
  // A stalled host is a fault of one node, so the text names that node instead of the link.
  const place = kind === "host-stalled" && scope === "link" ? to : locationText(past);
  const verb = isInterruption(past) ? "was interrupted" : KIND_WORDS[kind].past;
  const time = `${isCutShort ? "at least " : ""}${formatDuration(untilMs - sinceMs)}`;
  return `${place} ${verb} for ${time}${becameUsual ? ", which is usual now" : ""}`;
}

function lastFaultText([last]: readonly PastFault[], nowMs: number): OptionalText {
  if (last === undefined) return undefined;
  const day = (ms: number): string => formatIsoTime(ms).slice(0, 10);
  const when = day(last.untilMs) < day(nowMs) ? "yesterday at" : "at";
  return `The last fault ended ${when} ${formatUtcTime(last.untilMs, nowMs)} UTC: ${endedFaultText(last)}.`;
}

function whoReportsUnresponsiveText(missed: readonly UnresponsiveHost[], nowMs: number): string {
  const observers = Math.min(...missed.map((host) => host.observers));
  const witnesses = Math.min(...missed.map((host) => host.witnesses));
  const who = [
    ...(missed.every(({ what }) => what !== "no-answer") ? ["Consul"] : []),
    ...(witnesses > 0 ? [`${witnesses} of ${pluralize(observers, "host")}`] : []),
  ];
  const since = missed.flatMap(({ sinceMs }) => sinceMs ?? []).sort((a, b) => a - b);
  const times = [...new Set(since.map((ms) => formatUtcTime(ms, nowMs)))];
  const when = times.length > 2 ? `the first since ${times[0] ?? ""}` : `since ${times.join(" and ")}`;
  const said =
    who.length === 0 ? [] : [`${who.join(" and ")} ${who.length === 1 && witnesses <= 1 ? "says" : "say"} so`];
  return capitalize(`${[...said, ...(times.length === 0 ? [] : [`${when} UTC`])].join(", ")}.`);
}

function unresponsiveSinceText(missed: readonly UnresponsiveHost[], nowMs: number): OptionalText {
  const known = missed.flatMap(({ node, sinceMs }) =>
    sinceMs === undefined ? [] : [`${node} ${formatSinceUtc(sinceMs, nowMs)}`],
  );
  if (known.length === 0) return undefined;
  return `${known.slice(0, 3).join(", ")}${known.length > 3 ? `, and ${known.length - 3} more` : ""}.`;
}

/** Says how many other nodes this sidecar's probes reach, which is all that is known during a Consul outage. */
function reachableNodesText({ reached, hosts, missed }: ClusterHealth): OptionalText {
  const others = reached - 1;
  if (others <= 0) return undefined;
  const all = others === 1 ? "the other host" : others === 2 ? "both other hosts" : `all ${others} other hosts`;
  return `This sidecar still reaches ${others === hosts - 1 - missed.length ? all : pluralize(others, "other host")}.`;
}

/** Describes the faults that the status line has not named yet, or says that the other links are good. */
function otherFaultsText({ measured, suspects, findings, bad, missed, refused }: ClusterHealth): OptionalText {
  const [worst, ...more] = findings.filter(
    ({ nodes, scope }) => scope !== "host" || !missed.some(({ node }) => node === nodes[0]),
  );
  const share = `${bad.length} of the other ${pluralize(measured, "link")} are bad.`;
  if (suspects.length > 0) return `${suspectText(suspects)} ${share}`;
  if (worst !== undefined) return bad.length > 1 && more.length > 0 ? share : findingText(worst);
  if (measured === 0) return undefined;
  const isAll = missed.length + refused.length === 0;
  return measured === 1
    ? `The ${isAll ? "only" : "other"} link is good.`
    : `${isAll ? "All" : "The other"} ${measured} links are good.`;
}

function acknowledgedFaultsText({ known }: ClusterHealth): OptionalText {
  if (known.length > 2) return `${known.length} other hosts have a known trouble.`;
  return joinSentences(
    known.map(({ node, untilMs, what }) => {
      const [day = "", time = ""] = formatIsoTime(untilMs).split("T");
      const until = time === "00:00:00.000Z" ? day : `${day} ${time.slice(0, 5)} UTC`;
      const verb = what === "down" ? "is down" : KIND_WORDS[what].verbs[0];
      return `${node} ${verb}, as is known until ${until}.`;
    }),
  );
}

const EXCLUSION_PHRASES: Record<keyof ClusterHealth["aside"], string> = {
  left: "left the cluster",
  maintenance: "in maintenance",
  "no-sidecar": "without a sidecar",
  "other-cluster": "in other clusters",
  "not-trusted": "not trusted",
};

function excludedNodesText({ aside }: ClusterHealth): OptionalText {
  const counts = (Object.keys(EXCLUSION_PHRASES) as (keyof typeof EXCLUSION_PHRASES)[]).filter(
    (reason) => aside[reason] > 0,
  );
  const texts = counts.map((reason) => `${pluralize(aside[reason], "host")} ${EXCLUSION_PHRASES[reason]}`);
  return texts.length === 0 ? undefined : `Not counted: ${texts.join(", ")}.`;
}

/** Names up to two nodes. More are given as a count, with their zone if they share one. */
function nodeNamesOrCountText(hosts: readonly { node: string; zone?: string }[]): string {
  if (hosts.length <= 2) return hosts.map(({ node }) => node).join(" and ");
  const [zone, ...others] = new Set(hosts.map((host) => host.zone));
  return `${hosts.length} hosts${zone === undefined || others.length > 0 ? "" : ` in ${zone}`}`;
}

function affectedWorkloadsText(hosts: readonly { workloads: readonly string[] }[], verb: "run" | "ran"): OptionalText {
  const names = hosts.flatMap(({ workloads }) => workloads);
  if (names.length === 0) return undefined;
  const what = `${pluralize(names.length, "workload")} ${verb === "run" && names.length === 1 ? "runs" : verb} there`;
  return names.length > 3 ? `${what}.` : `${what}: ${names.join(", ")}.`;
}

function sinceSuffix({ sinceMs }: LinkIssue, nowMs: number): string {
  return sinceMs === undefined ? "" : ` ${formatSinceUtc(sinceMs, nowMs)}`;
}

function capitalize(text: string): string {
  return text.slice(0, 1).toUpperCase() + text.slice(1);
}

function joinSentences(parts: readonly OptionalText[]): string {
  return printable(parts.filter(Boolean).join(" "));
}
