/**
 * The first sentence, the same in every output: who is the suspect, what proves it, and what to do.
 * beacon/diagnosis/verdict.ts decides.
 */
import type { Trouble } from "../../../beacon/diagnosis/trouble.js";
import type { MissedHost, PastFault, Verdict } from "../../../beacon/diagnosis/verdict.js";
import type { NodeView, SilentSource } from "../../../beacon/trust/node-view.js";
import { clockText, sinceText, TROUBLES } from "../../../policy/wording.js";
import type { TableOptions } from "../../terminal/columns.js";
import { printable } from "../../terminal/printable.js";
import { displayWidth } from "../../terminal/width.js";
import { age, counted, iso } from "../../terminal/wording.js";
import { awayLines, consulAdvice, silenceLines } from "./silence.js";

export interface Sentence {
  suspect: string;
  proof: string;
  advice: string;
  /** `over`: it is good again. */
  look: "good" | "wait" | "over" | "bad";
}

export function sentenceOf(verdict: Verdict, nowMs: number): Sentence {
  const { state, isBad } = verdict;
  const [suspect, proof, ...advice] = SENTENCES[state](verdict, nowMs);
  return {
    suspect: printable(suspect),
    proof: joined([...proof, knownText(verdict), asideText(verdict)]),
    advice: joined(advice),
    look: isBad ? "bad" : state === "good" || state === "over" ? state : "wait",
  };
}

/** For one line: suspect and proof. */
export function verdictText(verdict: Verdict, nowMs: number): string {
  const { suspect, proof } = sentenceOf(verdict, nowMs);
  return `${suspect} ${proof}`.trimEnd();
}

/** For the top of a screen: the sentence, what to do, and what both leave out. No line is wider than the screen. */
export function headLines(
  {
    nodes,
    silent,
    verdict,
    nowMs,
  }: { nodes: readonly NodeView[]; silent: readonly SilentSource[]; verdict: Verdict; nowMs: number },
  { columns, color }: TableOptions,
): string[] {
  const { look, advice } = sentenceOf(verdict, nowMs);
  const code = look === "bad" ? 31 : look === "good" ? 32 : undefined;
  const named = new Set(verdict.missed.length > 2 ? [] : verdict.missed.map(({ node }) => node));
  const more = [
    advice,
    ...silenceLines(
      silent.filter((one) => !verdict.silent.includes(one)),
      nowMs,
    ),
    ...awayLines(
      nodes.filter(({ name }) => !named.has(name)),
      nowMs,
    ),
  ];
  return [
    ...wrapped(verdictText(verdict, nowMs), columns).map((line) =>
      color && code !== undefined ? `\u001b[${code}m${line}\u001b[0m` : line,
    ),
    ...more.flatMap((line) => (line === "" ? [] : wrapped(line, columns))),
  ];
}

function wrapped(text: string, columns: number): string[] {
  const lines = [""];
  for (const word of text.split(" ")) {
    const longer = `${lines.at(-1) ?? ""} ${word}`.trimStart();
    if (displayWidth(longer) > columns && lines.at(-1) !== "") lines.push(word);
    else lines[lines.length - 1] = longer;
  }
  return lines;
}

type Text = string | undefined;
const SENTENCES: Record<
  Verdict["state"],
  (verdict: Verdict, nowMs: number) => readonly [suspect: string, proof: readonly Text[], ...advice: Text[]]
> = {
  "consul-silent": (verdict, nowMs) => {
    const { missed, reached, hosts } = verdict;
    const [cause] = verdict.silent;
    if (cause === undefined) return ["Consul does not answer.", []];
    const { reason } = cause;
    const sinceWhen = sinceText(cause.sinceMs, nowMs);
    if (cause.source === "this-host") {
      const [suspect = "", ...more] = silentText(cause).split(/(?<=:) /);
      return [suspect.replace(/:$/, "."), [othersText(verdict)], capital(more.join(" "))];
    }
    if (missed.length > 0) {
      const isAll = hosts > 2 && missed.length === hosts - 1;
      const isOne = missed.length === 1;
      const who = isOne ? namesOf(missed) : capital(`${NUMBERS[missed.length] ?? missed.length} hosts`);
      return [
        `${who} and Consul do not answer.`,
        [
          missedSince(missed, nowMs),
          `Consul ${SILENT[reason].since} ${sinceWhen}, and cannot say if ${isOne ? "it is" : "they are"} down.`,
          reachedText(verdict),
          othersText(verdict),
        ],
        ...(isAll
          ? ["No other host answers: look at this host's own network first."]
          : [`Look at ${isOne ? who : "these hosts"} first, then at Consul's servers.`, workText(missed, "ran")]),
      ];
    }
    const oldestMs = Math.max(...verdict.silent.map(({ forMs }) => forMs));
    return [
      silentText(cause),
      [
        `${capital(sinceWhen)}.`,
        reachedText(verdict),
        reached > 0 ? `Other values are up to ${age(oldestMs)} old.` : undefined,
        othersText(verdict),
      ],
      consulAdvice(cause),
    ];
  },
  "hosts-down": (verdict, nowMs) => {
    const [suspect, advice] = missedTexts(verdict.missed);
    return [
      suspect,
      [witnessText(verdict.missed, nowMs), othersText(verdict)],
      advice,
      workText(verdict.missed, "ran"),
    ];
  },
  "hosts-bad": ({ suspects, bad, measured }, nowMs) => {
    const names = suspects.map(({ node }) => node);
    const own = bad.filter(({ from, to }) => names.includes(from.name) || names.includes(to.name));
    const isMany = suspects.length > 2;
    const share = own.length === bad.length ? "all" : "most";
    return [
      suspectText(suspects),
      [
        `${bad.length} of ${counted(measured, "link")} are bad, ` +
          `${share} with ${isMany ? "one of these hosts" : names.join(" or ")} at one end.`,
        worstText(own, nowMs),
      ],
      `Look at ${isMany ? "these hosts" : namesOf(suspects)} first.`,
      workText(suspects, "run"),
    ];
  },
  "links-bad": ({ bad, measured }, nowMs) => {
    const [worst] = bad;
    if (bad.length !== 1 || worst === undefined)
      return [
        `${bad.length} of ${counted(measured, "link")} are bad.`,
        [commonText(bad), worstText(bad, nowMs)],
        "Look at what these links have in common: switches, routes, uplinks.",
      ];
    return [
      troubledLinkText(worst),
      [
        `${capital(troubleText(worst))}${sinceOf(worst, nowMs)}.`,
        measured > 2
          ? `The other ${measured - 1} links are good, also those of these two hosts.`
          : measured === 2
            ? "The other link is good."
            : undefined,
      ],
      "Look at the path between them: cables, switches, routes.",
    ];
  },
  "hosts-refused": (verdict) => {
    const { refused } = verdict;
    const [is, them] = refused.length === 1 ? ["is", "it"] : ["are", "them"];
    const reasons = [...new Set(refused.map(({ trust }) => trust))].join(", ");
    return [
      `${namesOf(refused)} ${is} not trusted.`,
      [`What Consul has of ${them} is refused: ${reasons}.`, othersText(verdict)],
      SAYS_WHY,
    ];
  },
  measuring: ({ measured, waiting, readyInMs, unlinked }) => [
    `Still measuring: ${measured} of ${counted(measured + waiting, "link")} ${measured === 1 ? "is" : "are"} known.`,
    [
      measured === 0 ? undefined : measured === 1 ? "It is good." : `All ${measured} are good.`,
      measured > 0 && unlinked.length > 0
        ? `${namesOf(unlinked.map((node) => ({ node })))} ${unlinked.length === 1 ? "has" : "have"} no link yet.`
        : undefined,
      `${measured === 0 ? "They" : "The others"} need 20 probes each${readyInMs === undefined ? "" : `: about ${age(readyInMs + 999)} more`}.`,
    ],
    "Nothing to do yet.",
  ],
  over: ({ past: [last] }, nowMs) => {
    if (last === undefined) return ["All is good again.", []];
    const { what, sinceMs, untilMs } = last;
    const [since, until, forgotten] = [sinceMs, untilMs, untilMs + 300_000].map((ms) => clockText(ms, nowMs));
    return [
      `${pastName(last)} is good again.`,
      [
        `It ${TROUBLES[what].past} for ${age(untilMs - sinceMs)}, ${since} to ${until} UTC.`,
        `The averages over 5 minutes still show it until ${forgotten} UTC.`,
      ],
      "Nothing to do now.",
    ];
  },
  good: ({ measured, hosts, past }, nowMs) => [
    measured === 1 ? "The only link is good." : `All ${measured} links are good.`,
    [`${hosts} hosts reach each other as usual.`, lastText(past, nowMs)],
    "Something is slow? It is not the network between these hosts.",
  ],
  "nothing-measured": ({ hosts, aside }) => {
    const isOpen = hosts === 0 && aside["not-trusted"] > 0;
    return [
      isOpen ? "No host is trusted." : "No link is measured yet.",
      [hosts === 1 ? "There is one host with a sidecar." : undefined],
      isOpen ? SAYS_WHY : "Start a sidecar on a second host.",
    ];
  },
};
const SAYS_WHY = "`hypercore trust list` says why.";
const NUMBERS = ["no", "one", "two", "three", "four", "five", "six"];

const SILENT = {
  "no-leader": { now: "has no leader", since: "has had no leader" },
  "no-answer": { now: "does not answer", since: "has not answered" },
  refused: { now: "refuses this sidecar", since: "has refused this sidecar" },
};

/** What is wrong with hosts that do not answer, and what to do. */
function missedTexts(missed: readonly MissedHost[]): [suspect: string, advice: string] {
  const names = namesOf(missed);
  const [s, is, does, them] = missed.length === 1 ? ["", "is", "does", "it"] : ["s", "are", "do", "them"];
  const [kind, ...others] = new Set(
    missed.map(({ what, isDown }) =>
      what === "agent-down" || what === "sidecar-down" ? what : isDown ? "down" : "silent",
    ),
  );
  switch (others.length === 0 ? kind : "silent") {
    case "agent-down":
      return [`The Consul agent${s} on ${names} ${is} down.`, "Start the agent there. The host itself answers."];
    case "sidecar-down":
      return [
        `The sidecar${s} on ${names} ${is} down.`,
        `Start ${them}: without a sidecar nobody knows the network there.`,
      ];
    case "down":
      return [`${names} ${is} down.`, `Start ${them}.`];
    default:
      return [`${names} ${does} not answer.`, `Look at ${them}, and at the way there.`];
  }
}

/** `node-2 and node-3 are down.` */
export function lostText(missed: readonly MissedHost[]): string {
  return missedTexts(missed)[0];
}

/** `Consul has no leader.` */
export function silentText({ source, reason, detail }: SilentSource): string {
  return source === "this-host" ? (detail ?? "") : `Consul ${SILENT[reason].now}.`;
}

/** `node-3 is slow.` */
export function suspectText(suspects: Verdict["suspects"]): string {
  const isOne = suspects.length === 1;
  const [what, ...others] = new Set(suspects.map(({ worst }) => worst.what));
  const verbs =
    what === undefined || others.length > 0 ? (["has bad links", "have bad links"] as const) : TROUBLES[what].verbs;
  return `${namesOf(suspects)} ${verbs[isOne ? 0 : 1]}.`;
}

/** `node-1 → node-4 loses packets.` */
export function troubledLinkText(link: Trouble): string {
  return `${wayText(link)} ${TROUBLES[link.what].verbs[0]}.`;
}

/** `12 % loss`, `41 ms (usually 0.5 ms)`. */
export function troubleText({
  what,
  lossRatio,
  rttUs = 0,
  usualUs = 0,
}: Pick<Trouble, "what" | "lossRatio" | "rttUs" | "usualUs">): string {
  switch (what) {
    case "no-answer":
      return "no answer";
    case "loss":
      return `${short(lossRatio * 100)} % loss`;
    case "slow":
      return `${short(rttUs / 1_000)} ms (usually ${short(usualUs / 1_000)} ms)`;
    case "disputed":
      return "its two hosts sign different things of the same packets";
  }
}

/** Two digits are enough to see what is wrong. */
function short(value: number): number {
  return value >= 10 ? Math.round(value) : Number(value.toPrecision(value < 1 ? 1 : 2));
}

function wayText({ from, to }: Pick<Trouble, "from" | "to">): string {
  return `${from.name} → ${to.name}`;
}

function commonText(bad: readonly Trouble[]): Text {
  const [first, ...others] = bad.map(({ from, to }) => [from.name, to.name]);
  const common = first?.find((name) => others.every((ends) => ends.includes(name)));
  return common && `${bad.length === 2 ? "Both" : "All"} have ${common} at one end.`;
}

function worstText([worst]: readonly Trouble[], nowMs: number): Text {
  return worst && `Worst: ${wayText(worst)}, ${troubleText(worst)}${sinceOf(worst, nowMs)}.`;
}

/** The host, or else the link. */
function pastName({ node, from, to }: PastFault): string {
  return node ?? `${from} → ${to}`;
}

/** `node-3 was slow for 14 min`. */
export function pastText(past: PastFault): string {
  return `${pastName(past)} ${TROUBLES[past.what].past} for ${age(past.untilMs - past.sinceMs)}`;
}

function lastText([last]: readonly PastFault[], nowMs: number): Text {
  if (last === undefined) return undefined;
  const day = (ms: number): string => iso(ms).slice(0, 10);
  const when = day(last.untilMs) < day(nowMs) ? "yesterday at" : "at";
  return `The last fault ended ${when} ${clockText(last.untilMs, nowMs)} UTC: ${pastText(last)}.`;
}

function witnessText(missed: readonly MissedHost[], nowMs: number): string {
  const observers = Math.min(...missed.map((host) => host.observers));
  const witnesses = Math.min(...missed.map((host) => host.witnesses));
  const who = [
    ...(missed.every(({ what }) => what !== "no-answer") ? ["Consul"] : []),
    ...(witnesses > 0 ? [`${witnesses} of ${counted(observers, "host")}`] : []),
  ];
  const since = missed.flatMap(({ sinceMs }) => sinceMs ?? []).sort((a, b) => a - b);
  const times = [...new Set(since.map((ms) => clockText(ms, nowMs)))];
  const when = times.length > 2 ? `the first since ${times[0] ?? ""}` : `since ${times.join(" and ")}`;
  const said =
    who.length === 0 ? [] : [`${who.join(" and ")} ${who.length === 1 && witnesses <= 1 ? "says" : "say"} so`];
  return capital(`${[...said, ...(times.length === 0 ? [] : [`${when} UTC`])].join(", ")}.`);
}

function missedSince(missed: readonly MissedHost[], nowMs: number): Text {
  const known = missed.flatMap(({ node, sinceMs }) =>
    sinceMs === undefined ? [] : [`${node} ${sinceText(sinceMs, nowMs)}`],
  );
  if (known.length === 0) return undefined;
  return `${known.slice(0, 3).join(", ")}${known.length > 3 ? `, and ${known.length - 3} more` : ""}.`;
}

/** While Consul is silent, the sidecar's own probes are all that is known. Its own host is one of them. */
function reachedText({ reached, hosts, missed }: Verdict): Text {
  const others = reached - 1;
  if (others <= 0) return undefined;
  const all = others === 1 ? "the other host" : others === 2 ? "both other hosts" : `all ${others} other hosts`;
  return `This sidecar still reaches ${others === hosts - 1 - missed.length ? all : counted(others, "other host")}.`;
}

/** What else is wrong, or that nothing else is. */
function othersText({ measured, suspects, bad, missed, refused }: Verdict): Text {
  const [worst] = bad;
  const share = `${bad.length} of the other ${counted(measured, "link")} are bad.`;
  if (suspects.length > 0) return `${suspectText(suspects)} ${share}`;
  if (worst !== undefined) return bad.length === 1 ? troubledLinkText(worst) : share;
  if (measured === 0) return undefined;
  const isAll = missed.length + refused.length === 0;
  return measured === 1
    ? `The ${isAll ? "only" : "other"} link is good.`
    : `${isAll ? "All" : "The other"} ${measured} links are good.`;
}

function knownText({ known }: Verdict): Text {
  if (known.length > 2) return `${known.length} other hosts have a known trouble.`;
  return joined(
    known.map(({ node, untilMs, what }) => {
      const [day = "", time = ""] = iso(untilMs).split("T");
      const until = time === "00:00:00.000Z" ? day : `${day} ${time.slice(0, 5)} UTC`;
      const verb = what === "down" ? "is down" : TROUBLES[what].verbs[0];
      return `${node} ${verb}, as is known until ${until}.`;
    }),
  );
}

const ASIDE: Record<keyof Verdict["aside"], string> = {
  left: "left",
  maintenance: "in maintenance",
  "no-sidecar": "without a sidecar",
  "other-cluster": "in other clusters",
  "not-trusted": "not trusted",
};

function asideText({ aside }: Verdict): Text {
  const counts = (Object.keys(ASIDE) as (keyof typeof ASIDE)[]).filter((reason) => aside[reason] > 0);
  const texts = counts.map((reason) => `${counted(aside[reason], "host")} ${ASIDE[reason]}`);
  return texts.length === 0 ? undefined : `Not counted: ${texts.join(", ")}.`;
}

/** Two names at most, then a number, and the zone if all are in one. */
function namesOf(hosts: readonly { node: string; zone?: string }[]): string {
  if (hosts.length <= 2) return hosts.map(({ node }) => node).join(" and ");
  const [zone, ...others] = new Set(hosts.map((host) => host.zone));
  return `${hosts.length} hosts${zone === undefined || others.length > 0 ? "" : ` in ${zone}`}`;
}

function workText(hosts: readonly { workloads: readonly string[] }[], verb: "run" | "ran"): Text {
  const names = hosts.flatMap(({ workloads }) => workloads);
  if (names.length === 0) return undefined;
  const what = `${counted(names.length, "workload")} ${verb === "run" && names.length === 1 ? "runs" : verb} there`;
  return names.length > 3 ? `${what}.` : `${what}: ${names.join(", ")}.`;
}

function sinceOf({ sinceMs }: Trouble, nowMs: number): string {
  return sinceMs === undefined ? "" : ` ${sinceText(sinceMs, nowMs)}`;
}

function capital(text: string): string {
  return text.slice(0, 1).toUpperCase() + text.slice(1);
}

function joined(parts: readonly Text[]): string {
  return printable(parts.filter(Boolean).join(" "));
}
