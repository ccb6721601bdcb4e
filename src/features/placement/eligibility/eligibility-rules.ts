/**
 * Decides which Nomad clients become ineligible, and which become eligible again. It does no I/O: its state is the
 * ledger's entries and the durations from node-conditions.ts. An entry goes through the phases of `EntryPhase`:
 *
 *   bad for 2 min ─► disabling ─► ineligible ─► enabling ─► (deleted)
 *                        └────────────┴────────────┴─► operator ─► (deleted once the node has been good for 5 min)
 *
 * A phase ends only when Nomad shows the result of its call. So a crash, a lost response and a change of leader take the
 * same path as a call that succeeds.
 */
import type { ListedClient, NomadClient } from "../../../agents/nomad/eligibility.js";
import type { TimedCondition } from "./host-conditions.js";
import { type Action, CALL_MS, type Ledger, type Note } from "./ledger.js";

/**
 * The mode is the value of --nomad-eligibility, or `stopping` while the leader's sidecar shuts down and cannot know
 * whether another sidecar will take over.
 */
export type Mode = "off" | "dry-run" | "on" | "stopping";

export interface Situation {
  mode: Mode;
  nowMs: number;
  datacenter: string;
  ledger: Ledger;
  hosts: ReadonlyMap<string, TimedCondition>;
  /** This list has all of Nomad's clients. */
  listed: readonly ListedClient[];
  /**
   * The map has the details of the clients from `clientsToRead()`, by ID. Nomad does not know a client that is missing.
   */
  clients: ReadonlyMap<string, NomadClient>;
}

export interface Decision {
  /** These entries replace those in the ledger. They must be written to KV before any of the `calls` is made. */
  notes: Note[];
  /** These actions are appended to the ledger's history. */
  actions: Action[];
  calls: { clientId: string; isEligible: boolean }[];
  /** These bad nodes stay eligible, each for the given reason. */
  skipped: { node: string; reason: string }[];
}

const BAD_MS = 120_000;
const GOOD_MS = 300_000;
/** A sidecar restarts in less time than this, so a restart does not make its node eligible again. */
const SILENT_MS = 30_000;
const LEADER_STOPS = "The placement leader stopped.";

/** Returns how many nodes can be ineligible at once in a cluster of this size. */
export function limitOf(hosts: number): number {
  return hosts < 3 ? 0 : Math.max(1, Math.floor(hosts / 10));
}

/** Returns the IDs of the Nomad clients that decideEligibility() needs: those in the ledger and those of bad nodes. */
export function clientsToRead(situation: Pick<Situation, "mode" | "nowMs" | "ledger" | "hosts">): string[] {
  const noted = situation.ledger.notes.map(({ clientId }) => clientId);
  return [...new Set([...noted, ...dueHosts(situation).map(({ clientId }) => clientId)])];
}

export function decide(situation: Situation): Decision {
  const decision: Decision = { notes: [], actions: [], calls: [], skipped: [] };
  // A node that has only just become unresponsive still counts toward the limit for keeping nodes ineligible, but not
  // toward the limit for adding one.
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

/** One step in the life of a ledger entry. If `note` is absent, the entry is deleted. */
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
  // The call has had no effect so far. The entry stays for as long as the call can still be in flight.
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

/** Returns why the node must become eligible again, or undefined if it can stay ineligible. */
function releaseReason(note: Note, { mode, hosts }: Situation, isOverLimit: boolean): string | undefined {
  if (mode === "stopping") return LEADER_STOPS;
  if (mode === "off" || (mode === "dry-run" && !note.isDryRun)) return `--nomad-eligibility is ${mode}.`;
  const host = hosts.get(note.node);
  if (isSilent(host)) return "Its sidecar does not publish.";
  if (hasRecovered(host)) return "It has been good for five minutes.";
  if (host?.clientId !== undefined && host.clientId !== note.clientId) return "It has another Nomad client.";
  return isOverLimit ? "Too few other hosts take work." : undefined;
}

/** Returns the nodes that have been bad for long enough and are not in the ledger yet, the longest first. */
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
  // A node that became eligible only because the last leader stopped has already been bad for two minutes.
  const last = ledger.actions.findLast((action) => action.node === node);
  return host.forMs >= BAD_MS || (last?.reason === LEADER_STOPS && nowMs - last.atMs < BAD_MS);
}

/**
 * Returns the node's Nomad client, or the reason why it must not be changed. A node can sign any client ID, and a
 * client can claim any Consul node, so both must name each other.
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

/**
 * Counts the nodes that accept work, or would if IBRL had not made them ineligible. Two nodes that name the same client
 * count once.
 */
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
