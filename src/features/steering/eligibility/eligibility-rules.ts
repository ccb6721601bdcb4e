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
import type { ListedClient, NomadClient } from "../../../agents/nomad/steering/clients.js";
import type { EligibilityMode } from "../round/round.js";
import type { TimedNodeCondition } from "../round/node-conditions.js";
import { type LedgerAction, CALL_LOST_AFTER_MS, type Ledger, type LedgerEntry } from "../ledger.js";
import { HAND_OVER_SENTENCE } from "../ledger-sentences.js";

export interface EligibilityInput {
  mode: EligibilityMode;
  nowMs: number;
  datacenter: string;
  ledger: Ledger;
  nodes: ReadonlyMap<string, TimedNodeCondition>;
  /** All of Nomad's clients. */
  listed: readonly ListedClient[];
  /**
   * The details of the Nomad clients from `clientsToRead()`, by ID. A client is missing if Nomad does not know it, or
   * refused to show it.
   */
  clients: ReadonlyMap<string, NomadClient>;
  /**
   * The clients that a stuck job holds, each with the reason. A return to eligibility would resume its update. And a
   * half-updated system job would lose its allocation on an ineligible client at its next evaluation.
   */
  held: ReadonlyMap<string, string>;
}

export interface EligibilityDecision {
  /**
   * The entries that replace those in the ledger of eligibility changes. They must be written to KV before any of the
   * `calls` to Nomad is made.
   */
  notes: LedgerEntry[];
  /** The actions that are appended to the history of eligibility changes in KV. */
  actions: LedgerAction[];
  calls: { clientId: string; isEligible: boolean }[];
  /** The bad nodes that stay eligible, each for the given reason. */
  skipped: ({ node: string } & Obstacle)[];
}

/** What keeps a bad node eligible. The ledger stores the code beside the sentence. */
interface Obstacle {
  code: "unknown-client" | "other-agent" | "not-ready" | "held" | "limit" | "last-of-pool";
  reason: string;
}

const FAULTY_TIME_BEFORE_INELIGIBLE_MS = 120_000;
const HEALTHY_TIME_BEFORE_ELIGIBLE_MS = 300_000;
/**
 * An ineligible node is made eligible again once its sidecar has been unresponsive for this long. A restart of the
 * sidecar takes less time.
 */
const UNRESPONSIVE_BEFORE_ELIGIBLE_MS = 30_000;
/** An ineligible node gives its place to a bad one after this time, so that two flapping nodes do not keep swapping. */
const NOT_BAD_TIME_BEFORE_YIELDING_MS = 120_000;

/** Returns how many nodes can be ineligible at once in a cluster of this size. */
export function maxIneligibleNodes(nodeCount: number): number {
  return nodeCount < 3 ? 0 : Math.max(1, Math.floor(nodeCount / 10));
}

/** Returns the IDs of the Nomad clients that decideEligibility() needs: those in the ledger and those of bad nodes. */
export function clientsToRead(input: Pick<EligibilityInput, "mode" | "nowMs" | "ledger" | "nodes">): string[] {
  const noted = input.ledger.notes.map(({ clientId }) => clientId);
  return [...new Set([...noted, ...nodesToMakeIneligible(input).map(({ clientId }) => clientId)])];
}

export function decideEligibility(input: EligibilityInput): EligibilityDecision {
  // The number of ineligible nodes is limited in proportion to the cluster's size. A node that has only just become
  // unresponsive counts toward that size when nodes are kept ineligible, but not when another one is added.
  const unidentified = [...input.nodes.values()].filter(
    (host) => host.condition === "unresponsive" && !isLongUnresponsive(host) && host.clientId === undefined,
  );
  const keepLimit = maxIneligibleNodes(
    countWorkingNodes(input, (host) => !isLongUnresponsive(host)) + unidentified.length,
  );
  const addLimit = maxIneligibleNodes(countWorkingNodes(input, ({ condition }) => condition !== "unresponsive"));
  const skipped: EligibilityDecision["skipped"] = [];
  const transitions = new Map<LedgerEntry, EntryTransition>();
  const nextNotes = () => [...transitions.values()].flatMap(({ note }) => note ?? []);
  for (const note of input.ledger.notes) {
    const isOverLimit = nextNotes().filter(keepsNodeIneligible).length >= keepLimit;
    const next = nextTransition(note, input, reasonToMakeEligible(note, input, isOverLimit));
    transitions.set(note, next.call !== undefined && input.held.has(note.clientId) ? { note } : next);
  }
  for (const host of nodesToMakeIneligible(input)) {
    const client = verifiedClient(host, input);
    if ("code" in client) {
      skipped.push({ node: host.node, ...client });
      continue;
    }
    const note: LedgerEntry = {
      node: host.node,
      clientId: client.id,
      phase: "disabling",
      atMs: input.nowMs,
      reason: host.finding,
      clientIndex: client.index,
      lastDrain: client.lastDrain,
      isDryRun: input.mode === "dry-run",
    };
    if (!client.isEligible) {
      transitions.set(note, leaveToOperator(note, input, "An operator has made it ineligible."));
      continue;
    }
    const hold = input.held.get(client.id);
    if (hold !== undefined) {
      skipped.push({ node: host.node, code: "held", reason: hold });
      continue;
    }
    const notes = nextNotes();
    const obstacle = reasonToStayEligible(client, notes, input.listed, addLimit);
    if (obstacle === undefined) {
      transitions.set(note, note.isDryRun ? confirmIneligible(note) : { note, call: "disable" });
      continue;
    }
    // The bad node takes the place in a later round, when Nomad shows the other node as eligible.
    const yielding = entryToYield(client, notes, input, addLimit);
    if (yielding === undefined) skipped.push({ node: host.node, ...obstacle });
    else
      transitions.set(
        yielding,
        nextTransition(
          yielding,
          input,
          `It is no longer bad, and the limit on ineligible nodes would otherwise keep ${host.node} eligible.`,
        ),
      );
  }
  const decision: EligibilityDecision = { notes: nextNotes(), actions: [], calls: [], skipped };
  for (const [{ node, clientId, isDryRun }, { action, call }] of transitions) {
    if (action !== undefined) decision.actions.push({ atMs: input.nowMs, node, ...action, isDryRun });
    if (call !== undefined) decision.calls.push({ clientId, isEligible: call === "enable" });
  }
  return decision;
}

/** Returns why a bad node's client cannot become ineligible in addition to those in `notes`, or undefined if it can. */
function reasonToStayEligible(
  client: ListedClient,
  notes: readonly LedgerEntry[],
  listed: readonly ListedClient[],
  limit: number,
): Obstacle | undefined {
  if (notes.filter(({ phase }) => phase !== "operator").length >= limit)
    return { code: "limit", reason: `At most ${limit} of the nodes can be ineligible.` };
  const reason = reasonPoolNeeds(client, notes, listed);
  return reason === undefined ? undefined : { code: "last-of-pool", reason };
}

/**
 * Returns a reason if no other client of the same node pool and datacenter takes work. The two are checked together,
 * because a job names both, and runs only on the clients that match both.
 */
function reasonPoolNeeds(
  { id, pool, datacenter }: ListedClient,
  notes: readonly LedgerEntry[],
  listed: readonly ListedClient[],
): string | undefined {
  const held = new Set(notes.filter(keepsNodeIneligible).map(({ clientId }) => clientId));
  const others = listed.filter((other) => other.id !== id && other.pool === pool && other.datacenter === datacenter);
  return others.some((other) => other.isReady && other.isEligible && !held.has(other.id))
    ? undefined
    : `No other node of pool ${pool} in datacenter ${datacenter} can accept work.`;
}

/** Returns the entry of an ineligible node that is not bad, and whose release would let `client` become ineligible. */
function entryToYield(client: ListedClient, notes: readonly LedgerEntry[], input: EligibilityInput, limit: number) {
  return input.ledger.notes.find((note) => {
    const isUnchanged = note.phase === "ineligible" && notes.includes(note) && !input.held.has(note.clientId);
    if (!isUnchanged || !input.clients.has(note.clientId) || !canYield(input.nodes.get(note.node))) return false;
    const remaining = notes.filter((other) => other !== note);
    const listed = input.listed.map((other) => (other.id === note.clientId ? { ...other, isEligible: true } : other));
    return reasonToStayEligible(client, remaining, listed, limit) === undefined;
  });
}

/**
 * A transition is the next step for one node's entry in the ledger of eligibility changes. If `note` is absent, the
 * entry is deleted.
 */
interface EntryTransition {
  note?: LedgerEntry;
  action?: Pick<LedgerAction, "what" | "reason" | "isHandOver">;
  call?: "disable" | "enable";
}

function nextTransition(note: LedgerEntry, input: EligibilityInput, release: string | undefined): EntryTransition {
  const { mode, nowMs, nodes, listed, clients } = input;
  const client = clients.get(note.clientId);
  if (client === undefined) return listed.some(({ id }) => id === note.clientId) ? { note } : {};
  if (note.phase === "operator") return mode === "off" || hasRecovered(nodes.get(note.node)) ? {} : { note };
  if (note.isDryRun) {
    if (mode === "on" || mode === "off") return {};
    return release === undefined || mode === "stopping" ? { note } : { action: { what: "eligible", reason: release } };
  }
  const takeover = reasonToLeaveToOperator(note, client);
  if (takeover !== undefined) return leaveToOperator(note, input, takeover);
  if (note.phase === "enabling") return client.isEligible ? confirmEligible(note) : { note, call: "enable" };
  if (note.phase === "ineligible") {
    if (release === undefined) return { note };
    const why = { reason: release, ...(mode === "stopping" && { isHandOver: true }) };
    return { note: { ...note, phase: "enabling", atMs: nowMs, ...why }, call: "enable" };
  }
  if (!client.isEligible) return confirmIneligible(note);
  // Nomad does not show the requested change yet. The entry stays for as long as the request might still be in flight.
  const ageMs = Math.abs(nowMs - note.atMs);
  const isWanted =
    release === undefined && shouldMakeIneligible(note.node, input) && verifiedClient(note, input) === client;
  if (!isWanted) return ageMs > CALL_LOST_AFTER_MS ? {} : { note };
  return { note: ageMs > CALL_LOST_AFTER_MS / 2 ? { ...note, atMs: nowMs } : note, call: "disable" };
}

/** Returns true if the client is ineligible because of this entry, and no operator has taken it over. */
export function isIneligibleByUs(note: LedgerEntry, client: NomadClient): boolean {
  if (note.phase === "operator" || note.isDryRun || client.isEligible) return false;
  return reasonToLeaveToOperator(note, client) === undefined;
}

/** Returns a reason if the client shows a change that none of the entry's own calls explains. */
function reasonToLeaveToOperator(note: LedgerEntry, client: NomadClient): string | undefined {
  if (client.isDraining || client.lastDrain !== note.lastDrain) return "An operator has drained it.";
  if (note.phase === "enabling" && client.isEligible) return undefined;
  const changes = client.changes.filter(({ index }) => index > note.clientIndex);
  if (changes.some(({ isEligible }) => isEligible) || (note.phase === "ineligible" && client.isEligible))
    return "An operator has changed its eligibility.";
  const isAfterOwnCall = changes.some(({ atMs }) => atMs > note.atMs + CALL_LOST_AFTER_MS);
  if (note.phase === "disabling" && !client.isEligible && isAfterOwnCall) return "An operator has made it ineligible.";
  return undefined;
}

function confirmIneligible(note: LedgerEntry): EntryTransition {
  return { note: { ...note, phase: "ineligible" }, action: { what: "ineligible", reason: note.reason } };
}

function confirmEligible({ reason, isHandOver }: LedgerEntry): EntryTransition {
  return { action: { what: "eligible", reason, ...(isHandOver && { isHandOver }) } };
}

function leaveToOperator(note: LedgerEntry, { nowMs }: EligibilityInput, reason: string): EntryTransition {
  return { note: { ...note, phase: "operator", atMs: nowMs, reason }, action: { what: "left-to-operator", reason } };
}

/** Returns why the node must become eligible again, or undefined if it can stay ineligible. */
function reasonToMakeEligible(
  note: LedgerEntry,
  { mode, nodes, ledger, listed, clients }: EligibilityInput,
  isOverLimit: boolean,
): string | undefined {
  if (mode === "stopping") return HAND_OVER_SENTENCE;
  if (mode === "off" || (mode === "dry-run" && !note.isDryRun)) return `--nomad-eligibility is ${mode}.`;
  const host = nodes.get(note.node);
  if (isLongUnresponsive(host)) return "Its sidecar has stopped publishing measurements.";
  if (hasRecovered(host)) return "It has been good for five minutes.";
  if (host?.clientId !== undefined && host.clientId !== note.clientId) return "Its Nomad client has changed.";
  if (isOverLimit) return "Too few other nodes can accept work.";
  const client = clients.get(note.clientId);
  return client && reasonPoolNeeds(client, ledger.notes, listed);
}

/** Returns the nodes that have been bad for long enough and are not in the ledger yet, the longest first. */
function nodesToMakeIneligible(input: Pick<EligibilityInput, "mode" | "nowMs" | "ledger" | "nodes">) {
  const noted = new Set(input.ledger.notes.map(({ node }) => node));
  return [...input.nodes]
    .sort(([, a], [, b]) => b.badForMs - a.badForMs)
    .flatMap(([node, { clientId, finding = "" }]) =>
      clientId !== undefined && !noted.has(node) && shouldMakeIneligible(node, input)
        ? [{ node, clientId, finding }]
        : [],
    );
}

function shouldMakeIneligible(
  node: string,
  { mode, nowMs, ledger, nodes }: Pick<EligibilityInput, "mode" | "nowMs" | "ledger" | "nodes">,
) {
  const host = nodes.get(node);
  if (host?.condition !== "bad" || mode === "off" || mode === "stopping") return false;
  const last = ledger.actions.findLast((action) => action.node === node);
  return (
    host.badForMs >= FAULTY_TIME_BEFORE_INELIGIBLE_MS || (last !== undefined && isReleasedForHandOver(last, nowMs))
  );
}

/**
 * Returns true if the action has just made its node eligible, only because the placement leader shut down. Such a node need
 * not be bad for another two minutes.
 */
export function isReleasedForHandOver({ isHandOver, atMs }: LedgerAction, nowMs: number): boolean {
  return isHandOver === true && nowMs - atMs < FAULTY_TIME_BEFORE_INELIGIBLE_MS;
}

/**
 * Returns the node's Nomad client, or the reason why it must not be changed. A node can sign any client ID, and a
 * client can claim any Consul node, so both must name each other.
 */
function verifiedClient(
  { node, clientId }: { node: string; clientId: string },
  { clients, datacenter }: EligibilityInput,
): NomadClient | Obstacle {
  const client = clients.get(clientId);
  if (client === undefined)
    return { code: "unknown-client", reason: "The node reports a Nomad client ID that cannot be found in Nomad." };
  if (client.consulNode !== node || client.consulDatacenter !== datacenter)
    return {
      code: "other-agent",
      reason: "The node reports a Nomad client that does not use this node's Consul agent.",
    };
  return client.isReady ? client : { code: "not-ready", reason: "Its Nomad client is not ready." };
}

/**
 * Counts the nodes that accept work, or would if IBRL had not made them ineligible. Two nodes that name the same client
 * count once.
 */
function countWorkingNodes(
  { nodes, listed, ledger }: EligibilityInput,
  counts: (host: TimedNodeCondition) => boolean,
): number {
  const named = new Set([...nodes.values()].filter(counts).map(({ clientId }) => clientId));
  const ours = new Set(ledger.notes.filter(({ phase }) => phase !== "operator").map(({ clientId }) => clientId));
  return listed.filter(({ id, isReady, isEligible }) => named.has(id) && (ours.has(id) || (isReady && isEligible)))
    .length;
}

function keepsNodeIneligible({ phase }: LedgerEntry): boolean {
  return phase === "disabling" || phase === "ineligible";
}

function isLongUnresponsive(host: TimedNodeCondition | undefined): boolean {
  return host?.condition === "unresponsive" && host.forMs >= UNRESPONSIVE_BEFORE_ELIGIBLE_MS;
}

function canYield(host: TimedNodeCondition | undefined): boolean {
  if (host === undefined || host.condition === "unresponsive" || host.isUnjudged === true) return false;
  return host.notBadForMs >= NOT_BAD_TIME_BEFORE_YIELDING_MS;
}

function hasRecovered(host: TimedNodeCondition | undefined): boolean {
  return host?.condition === "good" && host.forMs >= HEALTHY_TIME_BEFORE_ELIGIBLE_MS;
}
