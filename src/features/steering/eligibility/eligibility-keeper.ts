/**
 * Makes nodes with a bad network ineligible in Nomad, and eligible again once they recover (--nomad-eligibility). Only
 * the placement leader acts. Each round reads the ledger of changes in KV, the cluster and Nomad, lets
 * eligibility-rules.ts decide, writes the ledger, and only then calls Nomad. If Consul or Nomad does not respond, the
 * round ends. If Nomad refuses a call about one client or job, the round continues with the others.
 *
 * The same rounds move the jobs that follow their ranks, so that no two copies of a group are stopped at once.
 */
import type { Logger } from "pino";
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { forEachConcurrently } from "../../../agents/for-each-concurrently.js";
import { isRefusal, type NomadError } from "../../../agents/nomad/api.js";
import type { NomadClient, NomadEligibility } from "../../../agents/nomad/eligibility.js";
import type { Clock } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import { AllocationMoves, type MoveStep } from "../moves/allocation-moves.js";
import type { HealthReader } from "../health/health-reader.js";
import { MAX_READING_AGE_MS } from "../moves/stop-guard.js";
import { clientsToRead, decideEligibility, type EligibilityMode } from "./eligibility-rules.js";
import type { RankFollower } from "../follow/rank-follower.js";
import { type NodeCondition, NO_CONDITIONS, addObservation } from "./node-conditions.js";
import {
  type LedgerAction,
  CALL_LOST_AFTER_MS,
  encodeLedger,
  type Ledger,
  readLedger,
  appendToHistory,
  withRefusals,
} from "../ledger.js";
import { ledgerKey } from "../../placement/leader/ledger-key.js";

export interface EligibilityKeeperDeps {
  mode: Exclude<EligibilityMode, "stopping">;
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  nomad: NomadEligibility;
  health: HealthReader;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  logger: Pick<Logger, "info" | "warn">;
  /** The keeper calls this after each round, with the error if the round failed and otherwise with undefined. */
  onRound: (error: unknown) => void;
  /** Returns the datacenter if this sidecar was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  /** Asks Consul whether this sidecar still holds the leader lock. */
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  /** Resolves with each node's condition by name, or with undefined during a Consul outage. */
  conditions: () => Promise<ReadonlyMap<string, NodeCondition> | undefined>;
  /** The follower is absent without --nomad-policies. */
  follower?: RankFollower | undefined;
}

/** This is the ledger of eligibility changes as it was read from KV, with the index for a check-and-set. */
interface StoredLedger {
  datacenter: string;
  ledger: Ledger;
  index: string;
}

/**
 * Says whether the ledger in KV has eligibility changes to finish or undo. The state is `unknown` until this sidecar
 * has read the ledger as the leader.
 */
type LedgerState = "unknown" | "idle" | "busy";

const ROUND_INTERVAL_MS = 5_000;
/** After a call to Nomad, the next round follows this soon to record the result. */
const CONFIRM_DELAY_MS = 1_000;
const SHUTDOWN_TIMEOUT_MS = 4_000;
const MAX_CONCURRENT_READS = 4;
const MAX_REMEMBERED_WARNINGS = 1_000;

const ACTION_LOG_MESSAGES: Readonly<Record<string, readonly [done: string, dryRun?: string]>> = {
  ineligible: ["made a bad host ineligible in Nomad", "dry run: would make a bad host ineligible in Nomad"],
  eligible: ["made a host eligible in Nomad again", "dry run: would make a host eligible in Nomad again"],
  moved: ["moved an allocation off a bad host", "dry run: would move an allocation off a bad host"],
  followed: ["moved an allocation toward a better rank"],
  "left-to-operator": ["leaving a host's eligibility to the operator", "dry run: would leave a host to the operator"],
};

export class EligibilityKeeper {
  #conditions = NO_CONDITIONS;
  #ledgerState: LedgerState = "unknown";
  #nextRoundDelayMs = ROUND_INTERVAL_MS;
  /** Nomad refused this call about a client in the current round. It is reported when the round ends. */
  #refusal: NomadError | undefined;
  /** These bad nodes stayed eligible in the current round. */
  #skipped: readonly { node: string; reason: string }[] = [];
  readonly #loggedWarnings = new Set<string>();
  readonly #moves: AllocationMoves;

  constructor(private readonly deps: EligibilityKeeperDeps) {
    const onStay = (fields: object) => this.#warnOnce(fields, "an allocation stays on a bad host");
    this.#moves = new AllocationMoves({ ...deps, onStay });
  }

  /** Runs until the signal aborts, and then makes the nodes eligible again. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, mode, onRound } = this.deps;
    const round = async (until: AbortSignal) => {
      await this.#runRound(mode, until);
      if (this.#refusal !== undefined) throw this.#refusal;
    };
    await every(clock, () => this.#nextRoundDelayMs, round, { onResult: onRound })(signal);
    await this.#makeAllNodesEligible();
  }

  /** Makes all nodes eligible again at shutdown, because no other sidecar with placement may be left to do it. */
  async #makeAllNodesEligible(): Promise<void> {
    const signal = AbortSignal.timeout(SHUTDOWN_TIMEOUT_MS);
    try {
      // Up to three rounds are needed: one confirms a Nomad call that was in flight, one makes the nodes eligible, and
      // one records the result in KV.
      for (let round = 0; round < 3 && this.#ledgerState !== "idle"; round++) await this.#runRound("stopping", signal);
      if (this.#refusal !== undefined) throw this.#refusal;
    } catch (error) {
      this.deps.logger.warn({ err: error }, "hosts may stay ineligible in Nomad until a placing sidecar runs again");
    }
  }

  async #runRound(mode: EligibilityMode, signal: AbortSignal): Promise<void> {
    const { consul, clock, leads, conditions, follower } = this.deps;
    const datacenter = leads();
    this.#nextRoundDelayMs = ROUND_INTERVAL_MS;
    this.#refusal = undefined;
    this.#skipped = [];
    if (datacenter === undefined || this.#conditions.state !== "fresh") follower?.pause();
    if (datacenter === undefined) {
      this.#conditions = NO_CONDITIONS;
      this.#ledgerState = "unknown";
      return;
    }
    if (mode === "off" && follower === undefined && this.#ledgerState === "idle") return;
    const before = this.#conditions;
    // The nodes' conditions are marked as stale first, so that they stay so if a read of this round fails.
    this.#conditions = addObservation(before, undefined, [], clock.monoMs());
    const stored = { datacenter, ...(await readLedger(consul, datacenter, { signal })) };
    const { notes, move } = stored.ledger;
    this.#ledgerState = notes.length === 0 && move === undefined ? "idle" : "busy";
    if (mode !== "stopping" && (mode !== "off" || follower !== undefined)) {
      const inLedger = notes.map(({ node }) => node);
      this.#conditions = addObservation(before, await conditions(), inLedger, clock.monoMs());
      // With "off", nodes become eligible again whatever the view shows.
      if (this.#conditions.state !== "fresh" && mode !== "off") return;
    }
    if ((await this.#reconcileClients(mode, stored, signal)) || mode === "stopping") return;
    if (!(await this.#reconcileAllocations(mode, stored, signal))) await this.#recordRefusals(mode, stored, signal);
  }

  /** Stores what the leader declines to do, so that every node can show it. It writes only if that has changed. */
  async #recordRefusals(mode: EligibilityMode, stored: StoredLedger, signal: AbortSignal): Promise<void> {
    const atMs = this.deps.clock.nowMs();
    const present = [
      ...this.#skipped.map((one) => ({ what: "stays-eligible", ...one })),
      ...this.#moves.stays().map((one) => ({ what: "stays", ...one })),
    ].map(({ node, what, reason }) => ({ atMs, node, what, reason, isDryRun: mode === "dry-run" }));
    const ledger = withRefusals(stored.ledger, present, atMs);
    if (encodeLedger(ledger) !== encodeLedger(stored.ledger)) await this.#writeLedger(mode, stored, ledger, [], signal);
  }

  /** Changes the eligibility of Nomad clients as the rules decide. Returns true if `stored` is out of date. */
  async #reconcileClients(mode: EligibilityMode, stored: StoredLedger, signal: AbortSignal): Promise<boolean> {
    const { nomad, clock } = this.deps;
    const known = { mode, ...stored, nodes: this.#conditions.nodes, nowMs: clock.nowMs() };
    const ids = clientsToRead(known);
    if (ids.length === 0) {
      this.#loggedWarnings.clear();
      return false;
    }
    const listed = await nomad.clients({ signal });
    const clients = new Map<string, NomadClient>();
    // A node can report any text as its Nomad client's ID, so details are requested only for IDs that Nomad lists.
    const existing = listed.filter(({ id }) => ids.includes(id));
    await forEachConcurrently(existing, MAX_CONCURRENT_READS, async ({ id }) => {
      const client = await this.#unlessRefused(undefinedOnError("not-found", nomad.client(id, { signal })));
      if (client !== undefined) clients.set(id, client);
    });
    const { notes, actions, calls, skipped } = decideEligibility({ ...known, listed, clients, nowMs: clock.nowMs() });
    this.#skipped = skipped;
    for (const fields of skipped) this.#warnOnce(fields, "a bad host stays eligible in Nomad");
    const ledger = appendToHistory({ ...stored.ledger, notes }, actions);
    const isChanged = encodeLedger(ledger) !== encodeLedger(stored.ledger);
    if (calls.length === 0 && !isChanged) return false;
    if (!(await this.#writeLedger(mode, stored, ledger, actions, signal))) return true;
    for (const { clientId, isEligible } of calls)
      await this.#unlessRefused(nomad.setEligible(clientId, isEligible, { signal }));
    if (this.#refusal === undefined) this.#nextRoundDelayMs = CONFIRM_DELAY_MS;
    return isChanged;
  }

  /** Resolves with undefined if Nomad refuses the call, and keeps the error for the end of the round. */
  async #unlessRefused<T>(call: Promise<T>): Promise<T | undefined> {
    try {
      return await call;
    } catch (error) {
      if (!isRefusal(error)) throw error;
      this.#refusal ??= error;
      return undefined;
    }
  }

  /** Moves allocations, one step in each round. Returns true if `stored` is out of date. */
  async #reconcileAllocations(mode: EligibilityMode, stored: StoredLedger, signal: AbortSignal): Promise<boolean> {
    const { move, actions = [], stop, ...rest } = await this.#nextAllocationMoveStep(mode, stored.ledger, signal);
    const ledger = appendToHistory({ ...stored.ledger, ...rest, move }, actions);
    if (encodeLedger(ledger) === encodeLedger(stored.ledger)) return false;
    if (!(await this.#writeLedger(mode, stored, ledger, actions, signal))) return true;
    // Each step of a move toward a better rank brings the next job's turn closer.
    if (stored.ledger.move?.rankReason !== undefined) this.#nextRoundDelayMs = CONFIRM_DELAY_MS;
    if (move === undefined || stop === undefined) return true;
    if (this.deps.clock.monoMs() - stop.readAtMs > MAX_READING_AGE_MS) return true;
    await this.deps.nomad.stopAllocation(move.namespace, move.allocationId, { signal }).catch((error: unknown) => {
      this.#moves.postpone(move, 5 * CALL_LOST_AFTER_MS);
      this.deps.follower?.postpone(move, 5 * CALL_LOST_AFTER_MS, error);
      throw error;
    });
    this.#nextRoundDelayMs = CONFIRM_DELAY_MS;
    return true;
  }

  async #nextAllocationMoveStep(mode: EligibilityMode, ledger: Ledger, signal: AbortSignal): Promise<MoveStep> {
    const { notes, move, replacing: before = [] } = ledger;
    const { follower } = this.deps;
    const isOff = mode === "off" && follower === undefined;
    if (move !== undefined) return isOff && move.isStopped ? {} : this.#moves.checkProgress(move, before, signal);
    const { state, nodes } = this.#conditions;
    if (state !== "fresh") return {};
    // Allocations are not moved off a node whose network has recovered.
    const leaving =
      mode === "off"
        ? []
        : notes.filter(({ node, phase }) => phase === "ineligible" && nodes.get(node)?.condition === "bad");
    const avoided = [...nodes.values()].flatMap(({ condition, clientId }) =>
      condition === "bad" || condition === "unresponsive" ? (clientId ?? []) : [],
    );
    const step = await this.#moves.findNextMove(leaving, new Set(avoided), signal);
    if (follower === undefined || step.move !== undefined || step.actions !== undefined) return step;
    const replacing = await this.#moves.stillReplacing(before, signal);
    const next = await follower.findNextMove({ ...ledger, replacing }, new Set(avoided), signal);
    return { ...next, replacing: replacing.length === 0 ? undefined : replacing };
  }

  /**
   * Writes the ledger of eligibility changes to KV and logs the actions. Returns false if another sidecar leads or has
   * written the ledger in the meantime. The caller must not call Nomad then.
   */
  async #writeLedger(
    mode: EligibilityMode,
    stored: StoredLedger,
    ledger: Ledger,
    actions: readonly LedgerAction[],
    signal: AbortSignal,
  ) {
    const { consul, logger, stillLeads } = this.deps;
    // The leader lock is not checked at shutdown, because the sidecar releases it at the same time.
    if (mode !== "stopping" && !(await stillLeads(signal))) return false;
    this.#ledgerState = "busy";
    const value = encodeLedger(ledger);
    // Repeating a call to Nomad does not change the ledger, so nothing needs to be written.
    if (value === encodeLedger(stored.ledger)) return true;
    if (!(await consul.kvPut(ledgerKey(stored.datacenter), value, { cas: stored.index, signal }))) return false;
    for (const { what, node, reason, isDryRun } of actions)
      logger.info({ node, reason }, ACTION_LOG_MESSAGES[what]?.[isDryRun ? 1 : 0] ?? what);
    return true;
  }

  #warnOnce(fields: object, message: string): void {
    const key = JSON.stringify(fields);
    if (this.#loggedWarnings.has(key)) return;
    if (this.#loggedWarnings.size >= MAX_REMEMBERED_WARNINGS) this.#loggedWarnings.clear();
    this.#loggedWarnings.add(key);
    this.deps.logger.warn(fields, message);
  }
}
