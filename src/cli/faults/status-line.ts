/**
 * Turns the cluster's verdict into the status line that every output begins with: the suspected cause, the evidence,
 * and what to do. This file only chooses the words, and the diagnosis is made elsewhere.
 */
import { slowPortText } from "../../beacon/diagnosis/causes/words.js";
import { type FaultLevel, KINDS } from "../../beacon/diagnosis/kinds.js";
import type { DownWorkloadReport } from "../../beacon/diagnosis/summary/down-workloads.js";
import { type EndedFault, isBadFault } from "../../beacon/diagnosis/summary/faults.js";
import type { LatencyRise } from "../../beacon/diagnosis/summary/latency-rises.js";
import { firstNamesText, reportedFailures } from "../../beacon/diagnosis/summary/own-failures.js";
import { pauseText } from "../../beacon/diagnosis/summary/pause-status.js";
import { CONTAINER_BRIDGES, type LinkTestSummary, NEVER_TESTED } from "../../beacon/diagnosis/summary/test-coverage.js";
import type { ClusterHealth } from "../../beacon/diagnosis/verdict.js";
import { aboutText, labelText, locationText } from "../../beacon/diagnosis/wording.js";
import { percentBoundText, timeText } from "../../base/text/figure-text.js";
import { groupBy } from "../../base/group-by.js";
import { incidentText } from "../../beacon/incidents/wording.js";
import { formatSinceUtc, formatUtcTime } from "../../base/text/time-text.js";
import type { NodeView, DependencyOutage } from "../../beacon/trust/node-view.js";
import type { TableOptions } from "../terminal/columns.js";
import { formatDuration, formatTimeSpan, pluralize, formatIsoTime } from "../terminal/format-values.js";
import { printable } from "../terminal/printable.js";
import { wrapWords } from "../terminal/wrap.js";
import { withIncidentTimes } from "./fault-list.js";
import { nodeFaultLines, outageLines } from "./outages.js";
import {
  hostsText,
  type Problem,
  problemsOf,
  type Sentences,
  presentFaultText,
  TRUST_LIST_ADVICE,
} from "./problems.js";
import type { Incident } from "../../beacon/incidents/incident.js";

export interface StatusLine {
  suspect: string;
  proof: string;
  advice: string;
  /** If all is good, this text says what was tested. Otherwise it is empty. */
  basis: string;
  /** Selects the colour. `over` means that a recent fault has ended. */
  look: "good" | "wait" | "over" | FaultLevel;
}

export interface ClusterSnapshot {
  nodes: readonly NodeView[];
  silent: readonly DependencyOutage[];
  verdict: ClusterHealth;
  incidents?: readonly Incident[];
  nowMs: number;
}

/** The advice for the fault that `text` names. */
interface Cure {
  text: string;
  advice: Sentences;
}

/** A statement on several faults also has its advice in `cures`, one for each fault. */
type Statement = Pick<Problem, "text" | "proof"> & { advice: Sentences; cures?: readonly Cure[] };

export function statusLineOf(verdict: ClusterHealth, nowMs: number): StatusLine {
  const { state, level, tested } = verdict;
  const { text, proof, advice } = statementOf(verdict, nowMs);
  const look = level === "unknown" ? "wait" : level === "good" && state === "over" ? state : level;
  return {
    suspect: printable(text),
    proof: joinSentences([...proof, ...remarksOf(verdict, nowMs)]),
    advice: joinSentences(advice),
    basis: look === "good" && tested !== undefined ? basisText(tested, verdict) : "",
    look,
  };
}

/** Returns the status line for a terminal or the web UI, where a good cluster gets one fact as proof and no advice. */
export function displayedStatusLineOf(verdict: ClusterHealth, nowMs: number): StatusLine {
  const line = statusLineOf(verdict, nowMs);
  const { cures = [] } = statementOf(verdict, nowMs);
  // The web UI's header has a fixed height, and so no room for a list.
  if (cures.length > 1) return { ...line, advice: cures.map(({ advice }) => joinSentences(advice)).join(" • ") };
  if (line.look !== "good" || verdict.tested === undefined) return line;
  const fact = lastFaultText(verdict.ended.find(isBadFault), nowMs) ?? distanceText(verdict.tested);
  return {
    ...line,
    proof: fact === undefined ? line.proof : joinSentences([fact, ...remarksOf(verdict, nowMs)]),
    advice: "",
  };
}

function remarksOf(verdict: ClusterHealth, nowMs: number): Sentences {
  const { stuckSender, pause } = verdict;
  const unsent =
    stuckSender && `Notifications are not being delivered: run \`hypercore notify test\` on ${stuckSender}.`;
  return [
    risesText(verdict),
    pause && pauseText(pause, nowMs),
    unsent,
    slowPortsText(verdict),
    silencedText(verdict),
    ...watchedHostsTexts(verdict),
    excludedNodesText(verdict),
    newClientsText(verdict),
    ...(verdict.ineligibleClients ?? []).map(ineligibleClientsText),
  ];
}

/** Two problems share the headline if they fit on one line of a terminal. */
const MAX_SHARED_HEADLINE_CHARS = 80;
const MAX_NAMED_PROBLEMS = 3;

function statementOf(verdict: ClusterHealth, nowMs: number): Statement {
  const failures: Statement[] = reportedFailures(verdict, nowMs).map(({ text, proof, fix }) => ({
    text,
    proof: [proof],
    advice: [fix],
  }));
  // A fault stays the headline, but must not hide that nothing moves away from it.
  const headline = statementOnFaults(verdict, nowMs) ?? failures.shift() ?? statementAtRest(verdict, nowMs);
  const cures = [...(headline.cures ?? [headline]), ...failures].filter(({ advice }) => advice.some(Boolean));
  return {
    text: headline.text,
    proof: [...headline.proof, ...failures.flatMap(({ text, proof }) => [`Also: ${text}`, ...proof])],
    advice: [...new Set([headline, ...failures].flatMap(({ advice }) => advice))],
    cures: groupBy(cures, ({ advice }) => joinSentences(advice)).map(([cure]) => cure),
  };
}

/** A bad fault stays the headline, because it is the likely cause. Workloads that are down are named in any case. */
function statementOnFaults(verdict: ClusterHealth, nowMs: number): Statement | undefined {
  const problems = problemsOf(verdict, nowMs);
  const down = verdict.downWorkloads && downWorkloadsProblem(verdict.downWorkloads, nowMs);
  if (down !== undefined && problems[0]?.level !== "bad") problems.unshift(down);
  const statement = statementOnProblems(problems);
  if (statement === undefined || down === undefined || problems[0] === down) return statement;
  return { ...statement, proof: [...statement.proof, `Also: ${down.text}`, ...down.proof] };
}

const MAX_REASON_CHARS = 160;

function downWorkloadsProblem({ count, oldest, reporter }: DownWorkloadReport, nowMs: number): Problem {
  const proof = oldest.slice(0, 1).map(({ name, reason, sinceMs }) => {
    const why = reason.length > MAX_REASON_CHARS ? `${reason.slice(0, MAX_REASON_CHARS)}…` : `${reason}.`;
    return `${reporter} reports ${name} down ${formatSinceUtc(sinceMs, nowMs)}: ${why}`;
  });
  return {
    level: "bad",
    text: count === 1 ? "1 workload is not running." : `${count} workloads are not running.`,
    proof,
    cure: () => "`hypercore cluster list` shows each workload with its reason.",
  };
}

/** Names the worst problems, each with its cure. */
function statementOnProblems(problems: readonly Problem[]): Statement | undefined {
  const named = problems.slice(0, MAX_NAMED_PROBLEMS);
  const [first, second] = named;
  if (first === undefined) return undefined;
  const cures = curesOf(named);
  const advice = cures.flatMap((cure) => cure.advice);
  if (second === undefined) return { ...first, advice };
  const both = `${first.text} ${second.text}`;
  const isShared = first.level === second.level && both.length <= MAX_SHARED_HEADLINE_CHARS;
  return {
    text: isShared ? both : first.text,
    proof: [
      ...(isShared ? [first.brief, second.brief] : first.proof),
      ...named.slice(isShared ? 2 : 1).map(({ text }) => `Also: ${text}`),
      problems.length > named.length ? "`hypercore cluster faults` lists more." : undefined,
    ],
    advice,
    cures,
  };
}

/** Gives each piece of advice once, even if it differs in the name of its node. */
function curesOf(problems: readonly Problem[]): Cure[] {
  const distinct = groupBy(problems, ({ cure }) => cure("first")).map(([problem]) => problem);
  const groups = groupBy(distinct, ({ cure, node = "" }) => cure("first")?.replaceAll(node, ""));
  return groups.map(([{ text, cure, workloads }, ...alike], index) => {
    const others = alike.flatMap(({ node }) => node ?? []);
    const same = others.length > 0 ? `The same applies to ${others.join(" and ")}.` : undefined;
    return { text, advice: index === 0 ? [cure("first"), workloads, same] : [cure("too"), same] };
  });
}

export const STARTING = { text: "The sidecar is still starting.", proof: "It has not read the cluster yet." };

function statementAtRest(verdict: ClusterHealth, nowMs: number): Statement {
  const { state, measured, hosts, silenced, silencedLinks, ended, tested, aside } = verdict;
  const last = ended.find(isBadFault);
  if (verdict.areLinksDenied)
    return {
      text: "The links were not checked.",
      proof: ["The Consul token is not allowed to read the measurements."],
      advice: [],
    };
  if (verdict.isStarting) return { text: STARTING.text, proof: [STARTING.proof], advice: ["Wait a few seconds."] };
  if (verdict.hasNoSidecar)
    return {
      text: "The cluster has no sidecars.",
      proof: ["Nothing is measured."],
      advice: [
        "Run `hypercore install` to start the sidecars. If they are already running, their logs show why they have not joined Consul.",
      ],
    };
  if (state === "measuring") return statementOnWaitingLinks(verdict);
  if (state === "over" && last !== undefined) {
    const statement = statementOnEndedFault(last, nowMs);
    // A client can return from its reboot ineligible, so "nothing to do" would contradict the remark on it.
    const needsPerson = verdict.ineligibleClients?.some(({ cause }) => cause === "other" || cause === "drained");
    return needsPerson ? { ...statement, advice: [] } : statement;
  }
  if (state === "nothing-measured")
    return hosts === 0 && aside["not-trusted"] > 0
      ? { text: "No node is trusted.", proof: [], advice: [TRUST_LIST_ADVICE] }
      : {
          text: "No link is measured yet.",
          proof: hosts === 1 ? ["There is one node with a sidecar."] : [],
          advice: ["Start a sidecar on a second node."],
        };
  if (silencedLinks.length > 0) {
    const good = measured - silencedLinks.length;
    const text =
      good === 0 ? "No link has a new fault." : `${good} of ${measured} links ${good === 1 ? "is" : "are"} good.`;
    return { text, proof: [lastFaultText(last, nowMs)], advice: [] };
  }
  const usual = hosts - new Set(silenced.flatMap(({ nodes }) => nodes)).size;
  return {
    text: measured === 1 ? "The only link is good." : `All ${measured} links are good.`,
    proof: [
      usual < 2 || verdict.rises ? undefined : `${usual} nodes reach each other as usual.`,
      lastFaultText(last, nowMs),
    ],
    advice: [tested && adviceWhenGood(tested, verdict)],
  };
}

function statementOnWaitingLinks(verdict: ClusterHealth): Statement {
  const { measured, allLinks, undecided, readyInMs, unlinked, silencedLinks } = verdict;
  const all = pluralize(allLinks, "link");
  if (undecided > 0)
    return {
      text: `Checking ${undecided} of ${all}.`,
      proof: [`${undecided === 1 ? "It shows" : "They show"} signs of a fault that is not confirmed yet.`],
      advice: ["`hypercore cluster links` shows the values."],
    };
  const names = hostsText(unlinked.map((node) => ({ node })));
  const wait = readyInMs === undefined ? "" : `: about ${formatDuration(readyInMs + 999)} more`;
  return {
    text: `Still measuring: ${measured} of ${all} ${measured === 1 ? "has" : "have"} results.`,
    proof:
      measured === 0
        ? [`Each link needs 20 probes${wait}.`]
        : [
            silencedLinks.length > 0 ? undefined : measured === 1 ? "That link is good." : `All ${measured} are good.`,
            names && `${names} ${unlinked.length === 1 ? "has" : "have"} no measured link yet.`,
            `The others need 20 probes each${wait}.`,
          ],
    advice: ["Nothing to do yet."],
  };
}

function statementOnEndedFault({ finding, sinceMs, untilMs }: EndedFault, nowMs: number): Statement {
  const { kind, becameUsual, rttUs = 0 } = finding.worst;
  if (becameUsual === true)
    return {
      text: `${locationText(finding)} has been slow for a day.`,
      proof: [`From now on, ${timeText(rttUs)} counts as its normal round-trip time.`],
      advice: ["No action is needed if that change was intended."],
    };
  const [since, until] = [sinceMs, untilMs].map((ms) => formatUtcTime(ms, nowMs));
  const span = `${aboutText(finding)}${formatTimeSpan(untilMs - sinceMs)}`;
  return {
    text: `${locationText(finding)} is good again.`,
    proof: [`It ${KINDS[kind].words.past} for ${span}, ${since} to ${until} UTC.`],
    advice: ["Nothing to do now."],
  };
}

/** A round-trip time of 20 ms or more slows most programs down, even if it is normal for the link. */
const HIGH_RTT_US = 20_000;

function distanceText({ slowest, farNode }: LinkTestSummary): string | undefined {
  if (farNode !== undefined) return `${farNode.node} is ${timeText(farNode.rttUs)} from the others.`;
  if (slowest === undefined || slowest.rttUs < HIGH_RTT_US) return undefined;
  return `${slowest.from} and ${slowest.to} are ${timeText(slowest.rttUs)} apart.`;
}

/** Only JSON has this advice. */
function adviceWhenGood(tested: LinkTestSummary, { rises }: ClusterHealth): string {
  if (rises !== undefined)
    return "The rise is too small for a fault. If it matters, look for a longer route or a full queue.";
  const usual = "Loss and latency between these nodes are normal";
  const distance = distanceText(tested);
  return distance === undefined ? `${usual}.` : `${usual}, but ${distance}`;
}

/** For some minutes after a reboot, the bound still counts the probes to the dead node, and proves nothing. */
const MAX_STATED_LOSS_RATIO = 0.2;

/** Says which tests ran and which did not. */
function testedSentences(tested: LinkTestSummary, { isRaftWatched, reachedClients }: ClusterHealth): string[] {
  const { hostPorts = 0, containers = 0 } = reachedClients ?? {};
  const { maxLossRatio, unscanned, packetBytes, paths, tcp } = tested;
  const scans = packetBytes === undefined ? [] : [`MTU ${packetBytes}`, `ECMP (${pluralize(paths ?? 0, "flow")})`];
  const gaps = [
    ...(scans.length > 0 ? [] : ["MTU", "ECMP"]),
    ...(tcp ? [] : ["TCP"]),
    ...NEVER_TESTED.filter((name) => name !== CONTAINER_BRIDGES || containers === 0),
    ...(isRaftWatched ? [] : ["Raft"]),
  ];
  const loss = `loss below ${percentBoundText(maxLossRatio)}`;
  const passed = [
    ...(maxLossRatio <= MAX_STATED_LOSS_RATIO ? [loss] : []),
    ...scans,
    ...(tcp ? ["TCP handshakes"] : []),
    ...(hostPorts > 0 ? [`dynamic ports (${pluralize(hostPorts, "node")})`] : []),
    ...(containers > 0 ? [`containers (${pluralize(containers, "node")})`] : []),
  ];
  return [
    ...(passed.length > 0 ? [`Checks passed: ${passed.join(", ")}.`] : []),
    `Not tested: ${gaps.join(", ")}.`,
    ...(scans.length > 0 && unscanned > 0 ? [`Not tested on ${pluralize(unscanned, "link")}: MTU, ECMP, TCP.`] : []),
  ];
}

function basisText(tested: LinkTestSummary, verdict: ClusterHealth): string {
  const { slowest, farNode } = tested;
  return joinSentences([
    ...testedSentences(tested, verdict),
    slowest && !farNode ? `Slowest link: ${timeText(slowest.rttUs)}, ${slowest.from} to ${slowest.to}.` : undefined,
  ]);
}

const COLORS: Partial<Record<StatusLine["look"], number>> = { bad: 31, degraded: 33, good: 32 };

/** Returns the suspected cause and the evidence as one line. */
export function verdictText(verdict: ClusterHealth, nowMs: number): string {
  const { suspect, proof } = displayedStatusLineOf(verdict, nowMs);
  return `${suspect} ${proof}`.trimEnd();
}

/** Returns the top lines of a screen, wrapped to its width: the status line, the advice, and any other outages. */
export function statusHeaderLines(
  { nodes, silent, verdict: signed, incidents = [], nowMs }: ClusterSnapshot,
  { columns, color }: TableOptions,
): string[] {
  const verdict = withIncidentTimes(signed, incidents);
  const { look, advice } = displayedStatusLineOf(verdict, nowMs);
  const code = COLORS[look];
  const lost = verdict.faults.filter((fault) => fault.lost && (fault.silence || verdict.missed.length <= 2));
  const named = new Set(lost.map(({ node }) => node));
  const more = [
    ...(look === "good" && verdict.tested !== undefined ? testedSentences(verdict.tested, verdict) : []),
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
    ...(advice === "" ? [] : adviceLines(statementOf(verdict, nowMs), columns)),
    ...more.flatMap((line) => (line === "" ? [] : wrapWords(line, columns))),
  ];
}

/** With several faults, the advice is a list in which each item begins with its fault. */
function adviceLines({ advice, cures = [] }: Statement, columns: number): string[] {
  if (cures.length < 2) return wrapWords(joinSentences(advice), columns);
  return cures.flatMap((cure) =>
    wrapWords(joinSentences([cure.text, ...cure.advice]), columns - 2).map(
      (line, i) => `${i === 0 ? "-" : " "} ${line}`,
    ),
  );
}

function lastFaultText(last: EndedFault | undefined, nowMs: number): string | undefined {
  if (last === undefined) return undefined;
  const day = (ms: number): string => formatIsoTime(ms).slice(0, 10);
  const when = day(last.untilMs) < day(nowMs) ? "yesterday at" : "at";
  return `The last network fault ended ${when} ${formatUtcTime(last.untilMs, nowMs)} UTC: ${incidentText(last)}`;
}

function risesText({ rises: [first, ...others] = [] }: ClusterHealth): string | undefined {
  if (first === undefined) return undefined;
  const usual = timeText(first.usualUs).replace(" ms", "");
  const more = others.length === 0 ? "" : ` It has also risen in ${pluralize(others.length, "other place")}.`;
  return `The latency ${risePlaceText(first)} is ${timeText(first.rttUs)}, usually ${usual}.${more}`;
}

function risePlaceText(rise: LatencyRise): string {
  if (!("zones" in rise)) return `of ${"node" in rise ? rise.node : pluralize(rise.links, "link")}`;
  const [a, b] = rise.zones.map((zone) => labelText("zone", zone));
  return a === b ? `within ${a}` : `between ${a} and ${b}`;
}

function slowPortsText({ slowPorts: [first, ...others] = [] }: ClusterHealth): string | undefined {
  const nodes = [...new Set(others.map(({ node }) => node))].map((node) => ({ node }));
  const ports = `${pluralize(others.length, "other network interface")} ${others.length === 1 ? "is" : "are"}`;
  const more = others.length === 0 ? "" : ` ${ports} slow too, on ${hostsText(nodes)}.`;
  return first && `${slowPortText(first.node, first)}${more}`;
}

function silencedText({ faults }: ClusterHealth): string {
  const silenced = faults.filter(({ silence }) => silence !== undefined);
  return silenced.length > 2
    ? `${silenced.length} faults are silenced or acknowledged: \`hypercore cluster faults\` lists them.`
    : joinSentences(silenced.map(presentFaultText));
}

const EXCLUSION_PHRASES: Record<keyof ClusterHealth["aside"], string> = {
  left: "left the cluster",
  maintenance: "in maintenance",
  "no-sidecar": "without a sidecar",
  "other-cluster": "in other clusters",
  "not-trusted": "not trusted",
};

function watchedHostsTexts({ watchedHosts = [] }: ClusterHealth): Sentences {
  const measured = hostsText(watchedHosts.filter(({ isMeasured }) => isMeasured));
  const hidden = hostsText(watchedHosts.filter(({ isMeasured }) => !isMeasured));
  return [
    measured && `Probed by other nodes (no sidecar): ${measured}.`,
    hidden && `Not measured: ${hidden}, because no sidecar can reach the gossip port there.`,
  ];
}

function excludedNodesText({ aside: all, watchedHosts = [] }: ClusterHealth): string | undefined {
  const aside = { ...all, "no-sidecar": all["no-sidecar"] - watchedHosts.length };
  const reasons = Object.keys(EXCLUSION_PHRASES) as (keyof typeof aside)[];
  const counted = reasons.filter((reason) => aside[reason] > 0);
  const texts = counted.map((reason) => `${pluralize(aside[reason], "node")} ${EXCLUSION_PHRASES[reason]}`);
  return texts.length === 0 ? undefined : `Not counted: ${texts.join(", ")}.`;
}

function newClientsText({ newClients, notices }: ClusterHealth): string | undefined {
  if (newClients === undefined || notices?.some(({ kind }) => kind === "clients-waiting")) return undefined;
  return `${firstNamesText(newClients)} ${newClients.count === 1 ? "is new, and has" : "are new, and have"} no sidecar yet: run \`hypercore install\` again.`;
}

function ineligibleClientsText(report: NonNullable<ClusterHealth["ineligibleClients"]>[number]): string {
  const { cause, count, first, clientId } = report;
  const [has, it, itIs] = count === 1 ? ["has", "it", "it is"] : ["have", "them", "they are"];
  const subject = `${firstNamesText(report)} ${has} no sidecar`;
  if (cause === "drain") return `${subject}, because Nomad is draining ${it}.`;
  if (cause === "ibrl") return `${subject}, and IBRL keeps ${it} ineligible in Nomad.`;
  const others = count === 1 ? "" : ` for ${first[0]}, and do the same for the rest`;
  return (
    `${subject}, because ${itIs} ${cause === "drained" ? "drained and " : ""}ineligible in Nomad. ` +
    `If that is not intended, run \`nomad node eligibility -enable ${clientId}\`${others}.`
  );
}

function joinSentences(parts: Sentences): string {
  return printable(parts.filter(Boolean).join(" "));
}

/** These lines replace the status of a live view whose last read has failed, so that it does not stay green. */
export function readFailureLines(message: string, { columns, color }: TableOptions): string[] {
  const [reason = "", ...advice] = message.split("\n");
  return [
    ...wrapWords(reason, columns).map((line) => (color ? `\u001b[${COLORS.bad}m${line}\u001b[0m` : line)),
    ...[...advice, "Showing the last known values. Trying again."].flatMap((line) => wrapWords(line, columns)),
  ];
}
