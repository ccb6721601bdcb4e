/** Builds the JSON that the receiver gets (docs/how-to/get-notified.md). Pure. */
import { formatSinceUtc } from "../../../beacon/time-text.js";
import { escapeCharacter, UNSAFE_CHARACTERS } from "../../../runtime/unsafe-text.js";
import type { IncidentState, MessageStatus } from "../../../beacon/incidents/told.js";

/** The notifier needs these facts about an incident. */
export interface NotifiedIncident extends IncidentState {
  id: string;
  sinceMs: number;
  outages: number;
  /** The message has this object as `finding`. `text` is a sentence, and `worst` has the figures, or is empty. */
  fault: { text: string; worst: string };
  advice?: string | undefined;
}

export interface DueMessage {
  incident: NotifiedIncident;
  status: MessageStatus;
}

/** A message comes from this sidecar. */
export interface Sender {
  node: string;
  datacenter?: string | undefined;
}

export interface Message {
  schemaVersion: 1;
  id: string;
  status: MessageStatus | "test";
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

export function incidentMessage({ incident, status }: DueMessage, from: Sender, nowMs: number): Message {
  const { id, fault, sinceMs, outages, advice = "" } = incident;
  const count = outages > 1 ? `, ${outages} outages` : "";
  const lines = [
    `${heading(status, from)} ${faultText(incident)}`,
    // The advice marks commands with backticks, which would be escaped.
    ...(status === "firing" && advice !== "" ? [advice.replaceAll("`", "")] : []),
    `Incident ${id}, ${formatSinceUtc(sinceMs, nowMs)}${count}. Details: hypercore cluster faults --id ${id}`,
  ];
  return message({ id, status, finding: fault }, from, lines);
}

/** Joins many messages into one. Its status is `firing` if the last message of any incident has that status. */
export function summaryMessage(due: readonly DueMessage[], from: Sender): Message {
  const latest = [...new Map(due.map((one) => [one.incident.id, one])).values()];
  const firing = latest.filter(({ status }) => status === "firing");
  const resolved = latest.filter(({ status }) => status === "resolved");
  const status = firing.length > 0 ? "firing" : "resolved";
  const more = latest.length - MAX_SUMMARY_LINES;
  const lines = [
    `${heading(status, from)} Summary of incidents: ${firing.length} firing, ${resolved.length} resolved.`,
    ...[...firing, ...resolved]
      .slice(0, MAX_SUMMARY_LINES)
      .map((one) => `${one.status.toUpperCase()} ${one.incident.id}: ${faultText(one.incident)}`),
    `${more > 0 ? `And ${more} more. ` : ""}Details: hypercore cluster faults`,
  ];
  const incidents = due.map(({ incident, status }) => ({ id: incident.id, status, finding: incident.fault }));
  return message({ id: "summary", status, finding: null, incidents }, from, lines);
}

/** Says that the sender cannot reach Consul, and so cannot see faults, or that it can again. */
export function consulMessage(
  { status, sinceMs, detail }: { status: MessageStatus; sinceMs: number; detail: string },
  from: Sender,
  nowMs: number,
): Message {
  const { node } = from;
  const text =
    status === "firing"
      ? `${node} has not reached Consul ${formatSinceUtc(sinceMs, nowMs)}.`
      : `${node} reaches Consul again.`;
  const advice = "It sends the notifications. If no other node reaches Consul either, faults are not reported.";
  const finding = { kind: "consul-unreachable", scope: "host", level: "bad", nodes: [node], sinceMs, text };
  const lines = [`${heading(status, from)} ${text}`, ...(status === "firing" ? [detail, advice] : [])];
  return message({ id: `consul-${node}-${Math.floor(sinceMs / 1_000)}`, status, finding }, from, lines);
}

export function testMessage(from: Sender): Message {
  const text = `${heading("test", from)} This is a test message from IBRL on ${from.node}. No action is needed.`;
  return message({ id: "test", status: "test", finding: null }, from, [text]);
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

function faultText({ fault: { text, worst } }: NotifiedIncident): string {
  return worst === "" ? text : `${text} Worst link: ${worst}.`;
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
