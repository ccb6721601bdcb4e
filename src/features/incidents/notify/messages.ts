/** Builds the JSON that the receiver gets (docs/how-to/get-notified.md). Pure. */
import { type LostZone, lostZonePastText, lostZoneWords } from "../../../beacon/diagnosis/causes/lost-zones.js";
import { NO_WRITES_CURE } from "../../../beacon/diagnosis/causes/node-causes.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { KINDS } from "../../../beacon/diagnosis/kinds.js";
import { lostQuorumWords, retireAdvice } from "../../../beacon/diagnosis/summary/quorum.js";
import { aboutText, adviceText, causeWordsOf } from "../../../beacon/diagnosis/wording.js";
import { faultMeasurementsJson, faultPortsJson, faultSidesJson } from "../../../beacon/incidents/figures-json.js";
import { type Incident, isNodeOutage } from "../../../beacon/incidents/incident.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import {
  faultText as presentText,
  incidentText,
  listedKindOf,
  returnsText,
  serviceText,
  textWithWorst,
  worstText,
} from "../../../beacon/incidents/wording.js";
import { groupBy } from "../../../base/group-by.js";
import { formatSinceUtc, formatUtcTime } from "../../../base/text/time-text.js";
import { escapeCharacter, UNSAFE_CHARACTERS } from "../../../runtime/unsafe-text.js";
import type { MessageStatus } from "../../../beacon/incidents/outbox.js";
import type { Webhook } from "../settings.js";
import type { NoticeChange } from "./notice.js";
import type { OpenNotice } from "./notice-file.js";

export interface DueMessage {
  incident: Incident;
  status: MessageStatus;
  /** The zone with which the incident's node has failed, and those of its nodes that are still unresponsive. */
  zone?: LostZone | undefined;
}

/** A message comes from this sidecar. */
export interface Sender {
  node: string;
  datacenter?: string | undefined;
}

export interface Message {
  schemaVersion: 1;
  id: string;
  status: MessageStatus | "info" | "test";
  datacenter: string | null;
  sender: string;
  finding: object | null;
  /** Only a summary has this list. */
  incidents?: Pick<Message, "id" | "status" | "finding">[];
  text: string;
  /** With this value, Slack does not turn a name such as `db.example.com` into a link. */
  parse: "none";
}

const MAX_SUMMARY_LINES = 10;
/** Discord refuses a longer text. */
const MAX_SHORT_TEXT_CHARS = 2_000;
const DETAILS = "Details: hypercore cluster faults";

/** Returns the JSON in the receiver's format. Google Chat refuses every field that it does not know. */
export function bodyOf(whole: Message, format: Webhook["format"]): object {
  if (format === "discord") return { content: shortText(whole), allowed_mentions: { parse: [] } };
  if (format === "teams") return adaptiveCard(whole);
  return format === "text" ? { text: whole.text } : whole;
}

/** The Workflows of Teams post only cards. A card has no inline code, but a TextRun is never read as Markdown. */
function adaptiveCard({ text }: Message): object {
  const lines = text.replaceAll("`", "").split("\n");
  const content = {
    $schema: "http://adaptivecards.io/schemas/adaptive-card.json",
    type: "AdaptiveCard",
    version: "1.2",
    body: lines.map((line) => ({ type: "RichTextBlock", inlines: [{ type: "TextRun", text: line }] })),
  };
  return {
    type: "message",
    attachments: [{ contentType: "application/vnd.microsoft.card.adaptive", contentUrl: null, content }],
  };
}

/** Returns the message with only its text, and then a form that has nothing of it which a receiver could refuse. */
export function shorterForms(original: Message): [textOnly: Message, nameless: Message] {
  const { incidents: _, ...whole } = original;
  const { status, sender: node, datacenter } = whole;
  const from = { node, datacenter: datacenter ?? undefined };
  const text = `${heading(status, from)} The webhook rejected the full text of this notification. ${DETAILS}`;
  return [
    { ...whole, finding: null, text: shortText(whole) },
    message({ id: "summary", status, finding: null }, from, [text]),
  ];
}

/** Keeps whole lines, because a cut within inline code would turn a name into markup. */
function shortText({ text }: Message): string {
  if (text.length <= MAX_SHORT_TEXT_CHARS) return text;
  const end = `And more. ${DETAILS}`;
  return text.slice(0, text.lastIndexOf("\n", MAX_SHORT_TEXT_CHARS - end.length - 1) + 1) + end;
}

export function isAboutLostNode({ incident }: DueMessage): boolean {
  return isNodeOutage(incident);
}

export function incidentMessage(due: DueMessage, from: Sender, nowMs: number): Message {
  const { incident, status } = due;
  const { id, finding, sinceMs, untilMs } = incident;
  const returns = untilMs === undefined ? returnsText({ ...incident, kind: finding.kind }, nowMs) : undefined;
  const timeText = (ms: number): string => `${aboutText(finding)}${formatUtcTime(ms, nowMs)}`;
  const end = untilMs === undefined || incident.isCutShort ? "" : ` and ended at ${timeText(untilMs)}`;
  const lines = [
    ...headlines(status, from, [due], textWithWorst(incident)),
    // The advice marks commands with backticks, which would be escaped.
    status === "firing" ? adviceOn(incident).replaceAll("`", "") : "",
    noRecoveryText(due),
    status === "resolved" && untilMs === undefined && incident.level !== "bad"
      ? "The fault has eased from bad to degraded."
      : "",
    `It began at ${timeText(sinceMs)}${end} UTC${returns ? ` (${returns})` : ""}. Details: hypercore cluster faults --id ${id}`,
  ];
  return message({ id, status, finding: findingJson(incident) }, from, lines);
}

/**
 * A lost zone comes before the message's own `text`, because it is the cause of its nodes' outages. The hosts of
 * databases follow it, so that a long list of nodes cannot hide them.
 */
function headlines(status: MessageStatus, from: Sender, due: readonly DueMessage[], text: string): string[] {
  const zonesOf = (messages: readonly DueMessage[]): string[] =>
    groupBy(messages, ({ zone }) => zone?.zone).flatMap(([one]) => zoneText(one) ?? []);
  const zones = zonesOf(due.filter((one) => one.status === status));
  const [first, ...others] = [...zones.slice(0, MAX_SUMMARY_LINES), text];
  const remarks = [
    ...due.flatMap(({ incident }) => serviceText(incident) ?? []),
    ...zonesOf(due.filter((one) => one.status !== status)),
  ];
  return [`${heading(status, from)} ${first}`, ...others, ...remarks.slice(0, MAX_SUMMARY_LINES)];
}

function zoneText({ zone, status }: DueMessage): string | undefined {
  if (zone === undefined) return undefined;
  // A `firing` that the receiver has held up can be sent after the zone's return.
  if (status === "resolved" || zone.nodes.length === 0) return lostZonePastText(zone);
  const { text, proof, cure } = lostZoneWords(zone);
  return `${text} ${proof} ${cure}`;
}

function lacksRecovery({ incident, status }: DueMessage): boolean {
  return status === "resolved" && incident.isCutShort === true;
}

function noRecoveryText(due: DueMessage): string {
  return lacksRecovery(due) ? `No recovery was seen: ${whyNoRecovery(due.incident)}.` : "";
}

function whyNoRecovery({ finding, condition }: Incident): string {
  if (finding.hint?.type === "quorum") return "the server was replaced or retired, or has been gone for a day";
  if (finding.hint?.type === "ports")
    return "the ports are no longer tested, or are as closed as those of similar clients";
  return condition === "down" || condition === "cut-off"
    ? "the node is no longer monitored, for example because it was removed from Consul or Nomad"
    : "the affected links are no longer probed";
}

function adviceOn({ finding, condition }: Incident): string {
  const mayBeGone = condition === "down" && causeWordsOf(finding) === undefined;
  return mayBeGone ? `${adviceText(finding)} ${retireAdvice(finding.nodes)}` : adviceText(finding);
}

/** Joins many messages into one. Its status is `firing` if the last message of any incident has that status. */
export function summaryMessage(due: readonly DueMessage[], from: Sender): Message {
  const latest = [...new Map(due.map((one) => [one.incident.id, one])).values()];
  const firing = latest.filter(({ status }) => status === "firing");
  const resolved = latest.filter(({ status }) => status === "resolved");
  const status = firing.length > 0 ? "firing" : "resolved";
  const counts = `Summary of incidents: ${firing.length} firing, ${resolved.length} resolved.`;
  const entries = [...summaryLines(firing, "firing"), ...summaryLines(resolved, "resolved")];
  const lines = [...headlines(status, from, latest, counts), ...firstLines(entries)];
  const incidents = due.map(({ incident, status }) => ({ id: incident.id, status, finding: findingJson(incident) }));
  return message({ id: "summary", status, finding: null, incidents }, from, lines);
}

/** Many unresponsive nodes share a line, so that they leave room for the other faults. */
function summaryLines(due: readonly DueMessage[], status: MessageStatus): string[] {
  const lost = due.filter(isAboutLostNode);
  if (lost.length <= MAX_SUMMARY_LINES / 2) return due.map(summaryLine);
  const are = status === "firing" ? "are" : "were";
  const line = `${status.toUpperCase()}: ${lost.length} nodes ${are} unresponsive: ${firstNodesText(lost)}.`;
  const unrecovered = lost.filter(lacksRecovery);
  return [
    unrecovered.length === 0 ? line : `${line} No recovery was seen for ${firstNodesText(unrecovered)}.`,
    ...due.filter((one) => !isAboutLostNode(one)).map(summaryLine),
  ];
}

function summaryLine(due: DueMessage): string {
  const { incident, status } = due;
  const needsAdvice = status === "firing" && incident.finding.hint?.type === "quorum";
  const remark = needsAdvice ? adviceText(incident.finding) : noRecoveryText(due);
  return `${status.toUpperCase()} ${incident.id}: ${textWithWorst(incident)} ${remark}`.trimEnd();
}

function firstNodesText(due: readonly DueMessage[]): string {
  const nodes = due.flatMap(({ incident }) => incident.finding.nodes);
  return `${nodes.slice(0, MAX_SUMMARY_LINES).join(", ")}${nodes.length > MAX_SUMMARY_LINES ? " and others" : ""}`;
}

function firstLines(lines: readonly string[]): string[] {
  const more = lines.length - MAX_SUMMARY_LINES;
  return [...lines.slice(0, MAX_SUMMARY_LINES), `${more > 0 ? `And ${more} more. ` : ""}${DETAILS}`];
}

/** Says that some bad faults have no incident (limits.ts), or that all have one again. */
export function leftOutMessage(
  { status, sinceMs }: NoticeChange,
  faults: readonly Fault[],
  from: Sender,
  hasHandedOver = false,
): Message {
  const end = hasHandedOver ? "Another sidecar now reports the faults." : "Faults are reported individually again.";
  const text = status === "firing" ? "Too many links are faulty to report each one individually." : end;
  const finding = { kind: "too-many-faults", scope: "cluster", level: "bad", nodes: [], sinceMs, text };
  const lines = [`${heading(status, from)} ${text}`, ...firstLines(faults.map(presentText))];
  return message({ id: finding.kind, status, finding }, from, lines);
}

/** Says that a part of IBRL has failed, or that the failure has ended. The first line is the headline. */
export function failureMessage(
  status: MessageStatus,
  { id, kind, nodes, sinceMs }: OpenNotice,
  from: Sender,
  [text, ...details]: readonly [string, ...string[]],
): Message {
  const finding = { kind, scope: nodes.length === 1 ? "host" : "cluster", level: "bad", nodes, sinceMs, text };
  const lines = [`${heading(status, from)} ${text}`, ...details.map((line) => line.replaceAll("`", ""))];
  return message({ id, status, finding }, from, lines);
}

/** Says what the placement leader has done. The first line is the headline. */
export interface Info extends Pick<OpenNotice, "id" | "nodes" | "sinceMs"> {
  kind: "failover" | "rebalancing" | "node-ineligible" | "node-released";
  /** The start of the last move of rebalancing, or the end of a node's ineligibility. */
  untilMs?: number | undefined;
  /** The incident of the fault for which a node was made ineligible. */
  incidentId?: string | undefined;
  lines: readonly string[];
}

/** No resolution follows. */
export function infoMessage(info: Info, from: Sender, nowMs: number): Message {
  const { id, kind, nodes, sinceMs, untilMs = null, incidentId = null, lines } = info;
  const [text = "", ...details] = lines;
  const scope = kind.startsWith("node-") && nodes.length === 1 ? "host" : "cluster";
  const finding = { kind, scope, level: "good", nodes, sinceMs, untilMs, incidentId, text };
  const more = kind === "rebalancing" ? "Details: hypercore cluster explain" : DETAILS;
  return message({ id, status: "info", finding }, from, [
    `${heading("info", from)} ${text}`,
    ...details.map((line) => line.replaceAll("`", "")),
    `${infoTimesText(info, nowMs)} ${more}${incidentId === null ? "" : ` --id ${incidentId}`}`,
  ]);
}

function infoTimesText({ kind, sinceMs, untilMs }: Info, nowMs: number): string {
  const [since, until] = [sinceMs, untilMs].map((ms) => ms && formatUtcTime(ms, nowMs));
  if (kind === "node-ineligible") return `The change was made at ${since} UTC.`;
  if (until === undefined) return `It began at ${since} UTC.`;
  if (kind === "node-released") return `IBRL kept it ineligible from ${since} to ${until} UTC.`;
  return since === until ? `The move was made at ${since} UTC.` : `The moves were made from ${since} to ${until} UTC.`;
}

/** Says that the sender cannot use Consul, and so cannot report faults, or that it can again. */
export function consulMessage(
  { status, sinceMs, detail }: NoticeChange,
  from: Sender,
  nowMs: number,
  outage?: DependencyOutage,
): Message {
  const { node } = from;
  const { advice, cure, ...texts } =
    outage?.reason === "no-writes"
      ? noWritesWords(node, formatSinceUtc(outage.sinceMs, nowMs), outage.leader)
      : unreachedWords(node, formatSinceUtc(sinceMs, nowMs), outage?.downServers);
  const text = texts[status];
  const finding = { kind: "consul-unreachable", scope: "host", level: "bad", nodes: [node], sinceMs, text, detail };
  const lines = [`${heading(status, from)} ${text}`, ...(status === "firing" ? [advice, cure] : [])];
  return message({ id: `consul-${node}-${Math.floor(sinceMs / 1_000)}`, status, finding }, from, lines);
}

function unreachedWords(node: string, since: string, downServers: readonly string[] | undefined) {
  const quorum = downServers && lostQuorumWords(downServers);
  return {
    firing: `${node} has been unable to reach Consul ${since}${quorum ? `: ${quorum.clause}` : ""}.`,
    resolved: `${node} can reach Consul again.`,
    advice: `${node} is the node that sends notifications. If no other node can reach Consul either, faults are not reported.`,
    cure:
      quorum?.cure ??
      `Run hypercore cluster top on ${node} to see the cause. ` +
        "If you use hypercore install and Consul works, run the install again to renew the sidecars' CAs.",
  };
}

function noWritesWords(node: string, since: string, leader: string | undefined) {
  const state =
    leader === undefined
      ? "Consul has a leader, and reads still work."
      : `Consul's leader is ${leader}, and reads still work.`;
  return {
    firing: `Consul has not accepted any writes from ${node} ${since}.`,
    resolved: "Consul accepts writes again.",
    advice: `${state} Until Consul accepts writes, faults are not reported.`,
    cure: NO_WRITES_CURE.replaceAll("`", "").replace("this node", node),
  };
}

/** The message is as long as a summary's text, so that a receiver with a low limit fails the test. */
export function testMessage(from: Sender): Message {
  const text = `${heading("test", from)} This is a test message from IBRL on ${from.node}. No action is needed.`;
  const filler =
    "This line is a placeholder for a fault and its details, so that this test is about as large as a real message.";
  return message({ id: "test", status: "test", finding: null }, from, [
    text,
    ...Array<string>(MAX_SUMMARY_LINES).fill(filler),
  ]);
}

function message(
  fields: Pick<Message, "id" | "status" | "finding" | "incidents">,
  { node, datacenter }: Sender,
  lines: readonly string[],
): Message {
  const text = lines.filter(Boolean).map(asChatText).join("\n");
  return { schemaVersion: 1, ...fields, datacenter: datacenter ?? null, sender: node, text, parse: "none" };
}

function heading(status: Message["status"], { datacenter }: Sender): string {
  return `${status.toUpperCase()}${datacenter === undefined ? "" : ` in ${datacenter}`}:`;
}

/** The fields have the names and values that they have in `cluster faults --json`. */
function findingJson(incident: Incident) {
  const { finding, sinceMs, untilMs = null, isCutShort = false, occurrences } = incident;
  const { scope, level, nodes, sides, links, worst, shareRatio } = finding;
  return {
    kind: listedKindOf(incident),
    scope,
    level,
    nodes,
    sides: faultSidesJson(sides),
    links,
    sinceMs,
    untilMs,
    cutShort: isCutShort,
    approximate: KINDS[finding.kind].isTestedRarely === true,
    occurrences,
    figures: faultMeasurementsJson(worst, shareRatio),
    ...faultPortsJson(finding),
    text: incidentText(incident),
    worst: worstText(incident),
  };
}

/** Slack and Mattermost give no meaning to a word of letters, digits and hyphens, to a number, or to these signs. */
const PLAIN_WORD = /^([\p{L}\p{N}'-]*|\d+([.,]\d+)+|\d\d(:\d\d){1,2}|[%→↔])$/u;

/**
 * Makes a line safe for Slack's mrkdwn and for Mattermost's Markdown, which have no escape character in common. Each
 * word that could be markup becomes inline code. Both replace `<!channel>` even there, so some characters are escaped.
 */
function asChatText(line: string): string {
  return line
    .replace(UNSAFE_CHARACTERS, escapeCharacter)
    .split(" ")
    .map((token) => {
      const [, before, word = "", after] = /^(\(?)(.*?)(\)?[.,:;]?)$/su.exec(token) ?? [];
      return PLAIN_WORD.test(word)
        ? token
        : `${before}\`${word.replace(/[<>&@`]|:(?=\/\/)/g, escapeCharacter)}\`${after}`;
    })
    .join(" ");
}
