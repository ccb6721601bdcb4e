/**
 * Decides which Nomad clients become ineligible, and which eligible again. Pure. The state is the ledger's notes and the
 * durations of host-conditions.ts. A note goes through these phases:
 *
 *   bad for 2 min ─► disabling ─► ineligible ─► enabling ─► (no note)
 *                        └────────────┴────────────┴─► operator ─► (no note, once the host was good for 5 min)
 *
 * A phase ends only when Nomad shows the result of its call. So a crash, a lost response and a change of leader take the
 * same path as a call that succeeds.
 */
import type { ListedClient, NomadClient } from "../../../agents/nomad/eligibility.js";
import type { TimedCondition } from "./host-conditions.js";
import { type Action, CALL_MS, type Ledger, type Note } from "./ledger.js";

/** `stopping`: the leader's sidecar is shutting down, and cannot know whether another one takes over. */
export type Mode = "off" | "dry-run" | "on" | "stopping";

export interface Situation {
  mode: Mode;
  nowMs: number;
  datacenter: string;
  ledger: Ledger;
  hosts: ReadonlyMap<string, TimedCondition>;
  /** All of Nomad's clients. */
  listed: readonly ListedClient[];
  /** The clients of `clientsToRead()`, by ID. One that is absent here is unknown to Nomad. */
  clients: ReadonlyMap<string, NomadClient>;
}

export interface Decision {
  /** They must be in KV before any call is made. */
  notes: Note[];
  /** What has happened since the last decision. */
  actions: Action[];
  calls: { clientId: string; isEligible: boolean }[];
  /** Bad hosts that stay eligible, and why. */
  skipped: { node: string; reason: string }[];
}

const BAD_MS = 120_000;
const GOOD_MS = 300_000;
/** A sidecar that restarts is silent for a shorter time. */
const SILENT_MS = 30_000;
const LEADER_STOPS = "The placement leader stopped.";

/** How many of so many hosts can be ineligible. */
export function limitOf(hosts: number): number {
  return hosts < 3 ? 0 : Math.max(1, Math.floor(hosts / 10));
}

/** The IDs of the clients about which there can be something to decide. */
export function clientsToRead(situation: Pick<Situation, "mode" | "nowMs" | "ledger" | "hosts">): string[] {
  const noted = situation.ledger.notes.map(({ clientId }) => clientId);
  return [...new Set([...noted, ...dueHosts(situation).map(({ clientId }) => clientId)])];
}

export function decide(situation: Situation): Decision {
  const decision: Decision = { notes: [], actions: [], calls: [], skipped: [] };
  // A host that is silent for a moment still counts for those that are ineligible, but allows no new one.
  const unread = [...situation.hosts.values()].filter(
    (host) => host.condition === "silent" && !isSilent(host) && host.clientId === undefined,
  );
  const keepLimit = limitOf(countHosts(situation, (host) => !isSilent(host)) + unread.length);
  const addLimit = limitOf(countHosts(situation, ({ condition }) => condition !== "silent"));
  const take = ({ note, action, call }: Step, { node, clientId, isDryRun }: Note): void => {
    if (note !== undefined) decision.notes.push(note);
    if (action !== undefined) decision.actions.push({ atMs: situation.nowMs, node, ...action, isDryRun });
    if (call !== undefined) decision.calls.push({ clientId, isEligible: call === "enable" });
  };
  for (const note of situation.ledger.notes) {
    const isOverLimit = decision.notes.filter(isHolding).length >= keepLimit;
    take(advance(note, situation, releaseReason(note, situation, isOverLimit)), note);
  }
  for (const host of dueHosts(situation)) {
    const client = verifiedClient(host, situation);
    if (typeof client === "string") {
      decision.skipped.push({ node: host.node, reason: client });
      continue;
    }
    const note: Note = {
      node: host.node,
      clientId: client.id,
      phase: "disabling",
      atMs: situation.nowMs,
      reason: host.finding,
      clientIndex: client.index,
      lastDrain: client.lastDrain,
      isDryRun: situation.mode === "dry-run",
    };
    if (!client.isEligible) take(leaveToOperator(note, situation, "An operator has made it ineligible."), note);
    else if (decision.notes.filter(({ phase }) => phase !== "operator").length >= addLimit)
      decision.skipped.push({ node: host.node, reason: `At most ${addLimit} of the hosts can be ineligible.` });
    else take(note.isDryRun ? confirm(note) : { note, call: "disable" }, note);
  }
  return decision;
}

/** The next state of one note. Without `note`, it is deleted. */
interface Step {
  note?: Note;
  action?: Pick<Action, "what" | "reason">;
  call?: "disable" | "enable";
}

function advance(note: Note, situation: Situation, release: string | undefined): Step {
  const { mode, nowMs, hosts, clients } = situation;
  const client = clients.get(note.clientId);
  if (client === undefined) return {};
  if (note.phase === "operator") return mode === "off" || hasRecovered(hosts.get(note.node)) ? {} : { note };
  if (note.isDryRun) {
    if (mode === "on" || mode === "off") return {};
    return release === undefined || mode === "stopping" ? { note } : { action: { what: "eligible", reason: release } };
  }
  const changes = client.changes.filter(({ index }) => index > note.clientIndex);
  if (client.isDraining || client.lastDrain !== note.lastDrain)
    return leaveToOperator(note, situation, "An operator has drained it.");
  if (note.phase === "enabling" && client.isEligible) return { action: { what: "eligible", reason: note.reason } };
  if (changes.some(({ isEligible }) => isEligible) || (note.phase === "ineligible" && client.isEligible))
    return leaveToOperator(note, situation, "An operator has changed its eligibility.");
  if (note.phase === "enabling") return { note, call: "enable" };
  if (note.phase === "ineligible")
    return release === undefined
      ? { note }
      : { note: { ...note, phase: "enabling", atMs: nowMs, reason: release }, call: "enable" };
  if (!client.isEligible)
    return changes.some(({ atMs }) => atMs > note.atMs + CALL_MS)
      ? leaveToOperator(note, situation, "An operator has made it ineligible.")
      : confirm(note);
  // The call has had no effect so far. The note stays for as long as a call can be under way.
  const ageMs = Math.abs(nowMs - note.atMs);
  const isWanted = release === undefined && isDue(note.node, situation) && verifiedClient(note, situation) === client;
  if (!isWanted) return ageMs > CALL_MS ? {} : { note };
  return { note: ageMs > CALL_MS / 2 ? { ...note, atMs: nowMs } : note, call: "disable" };
}

function confirm(note: Note): Step {
  return { note: { ...note, phase: "ineligible" }, action: { what: "ineligible", reason: note.reason } };
}

function leaveToOperator(note: Note, { nowMs }: Situation, reason: string): Step {
  return { note: { ...note, phase: "operator", atMs: nowMs, reason }, action: { what: "left-to-operator", reason } };
}

/** Why the host must be eligible again. Undefined if it can stay ineligible. */
function releaseReason(note: Note, { mode, hosts }: Situation, isOverLimit: boolean): string | undefined {
  if (mode === "stopping") return LEADER_STOPS;
  if (mode === "off" || (mode === "dry-run" && !note.isDryRun)) return `--nomad-eligibility is ${mode}.`;
  const host = hosts.get(note.node);
  if (isSilent(host)) return "Its sidecar does not publish.";
  if (hasRecovered(host)) return "It has been good for five minutes.";
  if (host?.clientId !== undefined && host.clientId !== note.clientId) return "It has another Nomad client.";
  return isOverLimit ? "Too few other hosts take work." : undefined;
}

/** The hosts without a note that have been bad for long enough, the longest first. */
function dueHosts(situation: Pick<Situation, "mode" | "nowMs" | "ledger" | "hosts">) {
  const noted = new Set(situation.ledger.notes.map(({ node }) => node));
  return [...situation.hosts]
    .sort(([, a], [, b]) => b.forMs - a.forMs)
    .flatMap(([node, { clientId, finding = "" }]) =>
      clientId !== undefined && !noted.has(node) && isDue(node, situation) ? [{ node, clientId, finding }] : [],
    );
}

function isDue(node: string, { mode, nowMs, ledger, hosts }: Pick<Situation, "mode" | "nowMs" | "ledger" | "hosts">) {
  const host = hosts.get(node);
  if (host?.condition !== "bad" || mode === "off" || mode === "stopping") return false;
  // A host that was released only because the last leader stopped has had its two minutes.
  const last = ledger.actions.findLast((action) => action.node === node);
  return host.forMs >= BAD_MS || (last?.reason === LEADER_STOPS && nowMs - last.atMs < BAD_MS);
}

/**
 * A host can sign any client ID, and a client can claim any Consul node. Only a pair that names each other counts.
 * Returns the client, or why it must not be changed.
 */
function verifiedClient(
  { node, clientId }: { node: string; clientId: string },
  { clients, datacenter }: Situation,
): NomadClient | string {
  const client = clients.get(clientId);
  if (client === undefined) return "Nomad does not know the client that the host names.";
  if (client.consulNode !== node || client.consulDatacenter !== datacenter)
    return "The Nomad client that the host names does not run beside its Consul agent.";
  return client.isReady ? client : "Its Nomad client is not ready.";
}

/** Counts the hosts that take work, or would without IBRL. Two hosts that name one client count once. */
function countHosts({ hosts, listed, ledger }: Situation, counts: (host: TimedCondition) => boolean): number {
  const named = new Set([...hosts.values()].filter(counts).map(({ clientId }) => clientId));
  const ours = new Set(ledger.notes.filter(({ phase }) => phase !== "operator").map(({ clientId }) => clientId));
  return listed.filter(({ id, isReady, isEligible }) => named.has(id) && (ours.has(id) || (isReady && isEligible)))
    .length;
}

function isHolding({ phase }: Note): boolean {
  return phase === "disabling" || phase === "ineligible";
}

function isSilent(host: TimedCondition | undefined): boolean {
  return host?.condition === "silent" && host.forMs >= SILENT_MS;
}

function hasRecovered(host: TimedCondition | undefined): boolean {
  return host?.condition === "good" && host.forMs >= GOOD_MS;
}
