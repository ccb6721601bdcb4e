/**
 * Runs the rounds in which the placement leader changes clients' eligibility and moves allocations. Each round reads the
 * ledger and the nodes' conditions. The keeper and then the mover get a turn to write the ledger and call Nomad. If Consul
 * or Nomad does not respond, the round ends.
 */
import type { Logger } from "pino";
import type { ConsulApi } from "../../agents/consul/api.js";
import type { Clock } from "../../runtime/clock.js";
import { every } from "../../runtime/loops.js";
import { ledgerKey } from "../placement/leader/ledger-key.js";
import type { MoveCount } from "../placement/leader/leader-report.js";
import {
  EligibilityKeeper,
  type EligibilityKeeperDeps,
  type EligibilityOutcome,
} from "./eligibility/eligibility-keeper.js";
import { addToArchive, appendToHistory } from "./round/history.js";
import { fitLedger } from "./round/ledger-size.js";
import { countEndedMoves, NO_MOVES } from "./planner/move-counts.js";
import type { EligibilityMode, Round } from "./round/round.js";
import { addObservation, NO_CONDITIONS, type NodeCondition } from "./round/node-conditions.js";
import type { MovePlanner } from "./planner/move-planner.js";
import { encodeLedger, inPhase, type Ledger, readLedger, withRefusals } from "./ledger.js";
import type { SteeringMetrics } from "./metrics.js";
import { Mover, type MoverDeps } from "./moves/mover.js";
import { allocationText } from "./moves/move-step.js";
import type { Stay } from "./moves/stay.js";
import { stayText } from "./moves/stay-reason.js";
import type { UpdateGuard } from "./update-guard.js";

export interface RoundLoopDeps extends MoverDeps {
  mode: Exclude<EligibilityMode, "stopping">;
  nomad: MoverDeps["nomad"] & EligibilityKeeperDeps["nomad"];
  planner: MovePlanner;
  guard: Pick<UpdateGuard, "check">;
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  metrics: Pick<SteeringMetrics, "setStays" | "setMoves">;
  clock: Pick<Clock, "nowMs" | "monoMs" | "sleep">;
  logger: Pick<Logger, "info" | "warn">;
  /** The loop calls this after each round, with the error if the round failed and otherwise with undefined. */
  onRound: (error: unknown) => void;
  /** Returns the datacenter if this sidecar was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  /** Asks Consul whether this sidecar still holds the leader lock. */
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  /** Resolves with each node's condition by name, or with undefined during a Consul outage. */
  conditions: () => Promise<ReadonlyMap<string, NodeCondition> | undefined>;
}

/** The ledger as it was read from KV, with the index for a check-and-set. */
interface StoredLedger {
  datacenter: string;
  ledger: Ledger;
  index: string;
}

/**
 * Says whether the ledger in KV has changes to finish or undo. The state is `unknown` until this sidecar
 * has read the ledger as the leader.
 */
type LedgerState = "unknown" | "idle" | "busy";

const ROUND_INTERVAL_MS = 5_000;
/** After a call to Nomad, the next round follows this soon to record the result. */
const CONFIRM_DELAY_MS = 1_000;
/** A move with a mark takes four rounds. If marks queue up, a second between the rounds would keep them all out of rotation. */
const WITH_MANY_MARKS = { atLeast: 4, delayMs: 250 };
const SHUTDOWN_TIMEOUT_MS = 4_000;
const MAX_REMEMBERED_WARNINGS = 1_000;

const ACTION_LOG_MESSAGES: Readonly<Record<string, readonly [done: string, dryRun?: string]>> = {
  ineligible: ["made a bad host ineligible in Nomad", "dry run: would make a bad host ineligible in Nomad"],
  eligible: ["made a host eligible in Nomad again", "dry run: would make a host eligible in Nomad again"],
  moved: ["moved an allocation off a bad host"],
  followed: ["moved an allocation toward a better rank, or to rebalance its group"],
  "left-to-operator": ["leaving a host's eligibility to the operator", "dry run: would leave a host to the operator"],
};

export class RoundLoop {
  /** The allocations that stayed on a bad or a worse node when this round began. */
  stays: readonly Stay[] = [];
  /** The moves that have ended since this process became the leader. The list is empty while it does not lead. */
  moveCounts: readonly MoveCount[] = [];
  #conditions = NO_CONDITIONS;
  #ledgerState: LedgerState = "unknown";
  #nextRoundDelayMs = ROUND_INTERVAL_MS;
  /** This call has failed in the current round without ending it. It is reported when the round ends. */
  #refusal: Error | undefined;
  readonly #loggedWarnings = new Set<string>();
  readonly #keeper: EligibilityKeeper;
  readonly #mover: Mover;

  constructor(private readonly deps: RoundLoopDeps) {
    this.#keeper = new EligibilityKeeper(deps);
    this.#mover = new Mover(deps);
  }

  /** Runs until the signal aborts, and then removes its marks and makes the nodes eligible again. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, mode, onRound } = this.deps;
    const round = async (until: AbortSignal) => {
      await this.#runRound(mode, until);
      if (this.#refusal !== undefined) throw this.#refusal;
    };
    await every(clock, () => this.#nextRoundDelayMs, round, { onResult: onRound })(signal);
    await this.#makeAllNodesEligible();
  }

  /**
   * Makes the nodes eligible again at shutdown, because no other sidecar with placement may be left to do it. A held
   * client stays in the ledger, for the next leader or for `hypercore uninstall`.
   */
  async #makeAllNodesEligible(): Promise<void> {
    const signal = AbortSignal.timeout(SHUTDOWN_TIMEOUT_MS);
    try {
      // Up to three rounds are needed: one confirms a Nomad call that was in flight, one makes the nodes eligible, and
      // one records the result in KV.
      for (let round = 0; round < 3 && this.#ledgerState !== "idle"; round++) await this.#runRound("stopping", signal);
      if (this.#refusal !== undefined) throw this.#refusal;
    } catch (error) {
      this.deps.logger.warn(
        { err: error },
        "hosts may stay ineligible in Nomad until there is a placement leader again",
      );
    }
  }

  async #runRound(mode: EligibilityMode, signal: AbortSignal): Promise<void> {
    const { consul, clock, leads, conditions, planner, marker } = this.deps;
    const datacenter = leads();
    this.#nextRoundDelayMs = ROUND_INTERVAL_MS;
    this.#refusal = undefined;
    this.#updateMetrics(datacenter !== undefined);
    if (datacenter === undefined || this.#conditions.state !== "fresh") planner.pauseWaits();
    if (datacenter === undefined) {
      this.#conditions = NO_CONDITIONS;
      this.#ledgerState = "unknown";
      marker.resign();
      return;
    }
    const before = this.#conditions;
    // The nodes' conditions are marked as stale first, so that they stay so if a read of this round fails.
    this.#conditions = addObservation(before, undefined, [], clock.monoMs());
    const stored = { datacenter, ...(await readLedger(consul, datacenter, { signal })) };
    const { notes, moves } = stored.ledger;
    this.#ledgerState = notes.length === 0 && moves.every(({ phase }) => phase === "replacing") ? "idle" : "busy";
    // Marks come first, because they must also be removed while the view is stale or Nomad is down.
    await marker.review(this.#beginRound(mode, stored, signal));
    if (mode !== "stopping") {
      const inLedger = notes.map(({ node }) => node);
      this.#conditions = addObservation(before, await conditions(), inLedger, clock.monoMs());
      // With "off", nodes become eligible again whatever the view shows.
      if (this.#conditions.state !== "fresh" && mode !== "off") return;
    }
    await this.#act(this.#beginRound(mode, stored, signal));
  }

  #updateMetrics(isLeader: boolean): void {
    const wasLeader = this.moveCounts.length > 0;
    // A placer that does not lead clears the metrics only once, because its watchdog sets them too.
    if (!isLeader && !wasLeader) return;
    if (isLeader !== wasLeader) this.moveCounts = isLeader ? NO_MOVES : [];
    this.stays = isLeader ? this.deps.planner.stays() : [];
    this.deps.metrics.setStays(this.stays);
    this.deps.metrics.setMoves(this.moveCounts);
  }

  async #act(round: Round): Promise<void> {
    const outcome = await this.#keeper.reconcile(round);
    if (outcome === undefined) this.#loggedWarnings.clear();
    const { hasLedgerChanged = false, skipped = [] } = outcome ?? {};
    for (const { node, reason } of skipped) this.#warnOnce({ node, reason }, "a bad host stays eligible in Nomad");
    if (hasLedgerChanged || round.mode === "stopping") return;
    if (!(await this.#mover.step(round))) await this.#recordRefusals(round, skipped);
  }

  /** Stores what the leader declines to do, so that every node can show it. */
  async #recordRefusals(round: Round, skipped: EligibilityOutcome["skipped"]): Promise<void> {
    const atMs = this.deps.clock.nowMs();
    const staying = this.deps.planner.staysToRecord().map(({ node, ...stay }) => {
      const reason = stayText(stay.reason, atMs);
      this.#warnOnce(
        { node, job: stay.jobId, allocation: stay.allocationId, reason },
        "an allocation stays on a bad host",
      );
      const fields = { node, shortId: stay.allocationId.slice(0, 8), code: stay.reason.code };
      return { what: "stays", ...fields, reason: `${allocationText(stay)} ${reason}` };
    });
    const present = [...skipped.map((one) => ({ what: "stays-eligible", ...one })), ...staying].map((one) => ({
      atMs,
      ...one,
      isDryRun: round.mode === "dry-run",
    }));
    await round.write(withRefusals(round.ledger, present, atMs));
  }

  #beginRound(mode: EligibilityMode, { datacenter, ledger, index }: StoredLedger, signal: AbortSignal): Round {
    const { consul, clock, logger } = this.deps;
    // The leader lock is not checked at shutdown, because the sidecar releases it at the same time.
    const stillLeads = async () => mode === "stopping" || this.deps.stillLeads(signal);
    const write: Round["write"] = async (changed, actions = []) => {
      const { ledger: next, due } = appendToHistory(changed, actions, clock.nowMs());
      const value = encodeLedger(fitLedger(next));
      if (value === encodeLedger(ledger)) return "unchanged";
      if (!(await stillLeads())) return "conflict";
      if (due.length > 0 && !(await addToArchive(consul, datacenter, due, { signal }))) return "conflict";
      this.#ledgerState = "busy";
      if (!(await consul.kvPut(ledgerKey(datacenter), value, { cas: index, signal }))) return "conflict";
      this.moveCounts = countEndedMoves(this.moveCounts, ledger.actions, [...due, ...next.actions]);
      for (const { what, node, reason, isDryRun } of actions)
        logger.info({ node, reason }, ACTION_LOG_MESSAGES[what]?.[isDryRun ? 1 : 0] ?? what);
      return "written";
    };
    return {
      mode,
      datacenter,
      ledger,
      conditions: this.#conditions,
      signal,
      write,
      stillLeads,
      confirmSoon: () => {
        // A refused call is repeated in each round, so it keeps the usual interval.
        if (this.#refusal !== undefined) return;
        const hasManyMarks = inPhase(ledger, "marked").length >= WITH_MANY_MARKS.atLeast;
        this.#nextRoundDelayMs = hasManyMarks ? WITH_MANY_MARKS.delayMs : CONFIRM_DELAY_MS;
      },
      failLater: (error) => void (this.#refusal ??= error),
    };
  }

  #warnOnce(fields: object, message: string): void {
    const key = JSON.stringify(fields);
    if (this.#loggedWarnings.has(key)) return;
    if (this.#loggedWarnings.size >= MAX_REMEMBERED_WARNINGS) this.#loggedWarnings.clear();
    this.#loggedWarnings.add(key);
    this.deps.logger.warn(fields, message);
  }
}
