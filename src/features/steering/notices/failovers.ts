/** Lets the placement leader record each failover of a target, and how the jobs followed it. README.md has the reasons. */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { jobKey, type JobName } from "../../../agents/nomad/job-name.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { DAY_MS } from "../../../base/text/time-text.js";
import { isDnsName } from "../../../policy/file/service-selector.js";
import type { Clock } from "../../../runtime/clock.js";
import { placeText } from "../../placement/targets/place-text.js";
import { hostsOf } from "../../placement/targets/primaries.js";
import { type Failover, failoversKey, readFailovers } from "../../placement/targets/stored-failovers.js";
import { readLedger } from "../ledger.js";
import { nameOf } from "../planner/jobs/movable-groups.js";
import type { RankStatus } from "../ranks/rank-status.js";
import { isBehind, moversAfter, nearCountOf, outcomeLines, summaryOf, withNamesBehind } from "./failover-outcome.js";
import { type FollowProgressDeps, type JobProgress, readFollowProgress } from "./follow-progress.js";

/** A failover gets its outcome by then, even if jobs are still moving. */
const MAX_OPEN_MS = 1_800_000;
/**
 * The moves have ended if nothing happens for this long. The leader checks each job twice in the shorter time. An obstacle
 * gets longer, because a job's checks often fail for a while after a failover of its database.
 */
const QUIET_MS = { allFollowed: 60_000, otherwise: 300_000 };
/** After the outcome, the jobs that are behind are checked at this interval, for longer than a pause can last. */
const LATE_CHECKS = { intervalMs: 60_000, forMs: 8 * DAY_MS };
/** The time within which a new leader has listed the jobs. */
const SETTLED_AFTER_MS = 60_000;
/** This limit keeps the value small for the sidecar that polls it. */
const MAX_FAILOVERS = 50;
const UNKNOWN = "The ranks are not up to date, so jobs may not have followed. `hypercore policy list` shows why.";

export interface FailoversDeps extends FollowProgressDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  rankStatus: () => readonly RankStatus[];
  /** Returns true if Nomad shows the policy's best clients. */
  areRanksShown: (policy: string) => boolean;
  /** Returns the datacenter if this process was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** This process's time as the leader. All times are monotonic. */
interface Term {
  datacenter: string;
  sinceMs: number;
  lateCheckAtMs: number;
  /** The time since which no job has been following an open failover, by selector. */
  quietSinceMs: Map<string, number>;
}

export class Failovers {
  #term: Term | undefined;

  constructor(private readonly deps: FailoversDeps) {}

  /** Writes only if something has changed. Rejects with ConsulError or LedgerError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, leads, rankStatus, stillLeads, clock } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return void (this.#term = undefined);
    if (rankStatus().length === 0) return;
    const monoMs = clock.monoMs();
    const term = (this.#term ??= { datacenter, sinceMs: monoMs, lateCheckAtMs: monoMs, quietSinceMs: new Map() });
    const isLateCheckDue = monoMs - term.lateCheckAtMs >= LATE_CHECKS.intervalMs;
    if (isLateCheckDue) term.lateCheckAtMs = monoMs;
    const { failovers: before, index } = await readFailovers(consul, datacenter, { signal });
    const failovers: Failover[] = [];
    for (const one of rankStatus().reduce((all, status) => this.#withLastMove(all, status, term), before)) {
      if (one.outcome === undefined) failovers.push(await this.#review(one, term, signal));
      else failovers.push(isLateCheckDue && one.movers.length > 0 ? await this.#correct(one, term, signal) : one);
    }
    if (isDeepStrictEqual(failovers, before) || !(await stillLeads(signal))) return;
    const value = JSON.stringify({ failovers: failovers.slice(-MAX_FAILOVERS) });
    await consul.kvPut(failoversKey(datacenter), value, { cas: index, signal });
  }

  /** Policies with the same target see its move in the same round, and so share one entry. */
  #withLastMove(all: Failover[], { policy }: RankStatus, term: Term): Failover[] {
    const { targetOf, clock } = this.deps;
    const { lastMove, targets = [] } = targetOf(policy) ?? {};
    const { selector = "", atMs = 0, from } = lastMove ?? {};
    const { places = [] } = targets.find((one) => one.selector === selector) ?? {};
    const [[place], [host, ...otherHosts]] = [places, hostsOf(places)];
    // A service on several hosts has no primary, and leaves its places in every rolling deployment.
    if (place === undefined || host === undefined || otherHosts.length > 0) return all;
    const last = all.findLast((one) => one.selector === selector);
    if (atMs <= (last?.movedAtMs ?? 0) || clock.nowMs() - atMs > MAX_OPEN_MS) return all;
    term.quietSinceMs.delete(selector);
    const isJoining = last !== undefined && last.outcome === undefined;
    const next: Failover = {
      selector,
      policies: [],
      sinceMs: isJoining ? last.sinceMs : atMs,
      movedAtMs: atMs,
      count: isJoining ? last.count + 1 : 1,
      node: this.#nodeName(host),
      place: placeText(place),
      movers: [],
      // A DNS name has no host, so its zones tell its places apart.
      ...omitUndefined(
        isDnsName(selector)
          ? { from: from?.zone, to: place.zone }
          : { from: from && this.#nodeName(from.node), fromZone: from?.zone, toZone: place.zone },
      ),
    };
    return [...all.map((one) => (one === last ? overtaken(one, atMs) : one)), next];
  }

  /** Nomad's registry knows a node only by its client's ID. */
  #nodeName(node: string): string {
    const client = this.deps.clients()?.find(({ id }) => id === node);
    return client === undefined ? node : nameOf(client);
  }

  async #review(before: Failover, term: Term, signal: AbortSignal): Promise<Failover> {
    const { planner, areRanksShown, clock } = this.deps;
    const { selector, sinceMs } = before;
    const policies = [...new Set([...before.policies, ...this.#policiesOf(selector)])];
    const isSettled = clock.monoMs() - term.sinceMs >= SETTLED_AFTER_MS;
    const jobs = await this.#readProgress(planner.jobs.names, policies, term, signal);
    const failover = { ...before, policies, ...(jobs && this.#tally(before, jobs, { isComplete: isSettled })) };
    if (jobs?.some(({ isPaused }) => isPaused)) failover.wasPaused = true;

    const isKnown = jobs !== undefined && policies.every(areRanksShown);
    const isQuiet = isKnown && jobs.every(hasStoppedMoving);
    const quietSinceMs = term.quietSinceMs.get(selector) ?? clock.monoMs();
    if (isQuiet) term.quietSinceMs.set(selector, quietSinceMs);
    else term.quietSinceMs.delete(selector);
    const hasAllFollowed = !failover.movers.some(isBehind);
    const hasEnded = isQuiet && clock.monoMs() - quietSinceMs >= QUIET_MS[hasAllFollowed ? "allFollowed" : "otherwise"];
    if (!hasEnded && (clock.nowMs() - sinceMs < MAX_OPEN_MS || !isSettled)) return failover;
    const atMs = clock.nowMs();
    if ((jobs ?? planner.jobs.names).length === 0) return withOutcome(failover, { atMs, lines: [] });
    if (!isKnown) return withOutcome(failover, { atMs, lines: [UNKNOWN], isUnknown: true });
    return withOutcome(failover, { atMs, lines: outcomeLines(failover, jobs), ...nearCountOf(jobs) });
  }

  /** Corrects the outcome if a job has followed since. The outcome's time changes when the moves end, which sends it again. */
  async #correct(before: Failover, term: Term, signal: AbortSignal): Promise<Failover> {
    const { planner, areRanksShown, clock } = this.deps;
    const { policies, movedAtMs, outcome, unmoved = 0 } = before;
    if (outcome === undefined || clock.nowMs() - movedAtMs > LATE_CHECKS.forMs) return { ...before, movers: [] };
    const behind = new Set(before.movers.filter(isBehind).map(({ key }) => key));
    const names = planner.jobs.names.filter((name) => behind.has(jobKey(name)));
    const jobs = await this.#readProgress(names, policies, term, signal);
    if (jobs === undefined || !policies.every(areRanksShown)) return before;
    const movers = moversAfter(before, jobs, clock.nowMs());
    const hasTally = outcome.lines.length > 0 && outcome.isUnknown !== true;
    if (hasTally && movers.filter(isBehind).length === behind.size) return before;
    const failover = { ...before, movers, unmoved: unmoved + before.movers.length - movers.length };
    // The count also covers the jobs that had followed before.
    const all = await this.#readProgress(planner.jobs.names, policies, term, signal);
    if (all === undefined) return before;
    const atMs = jobs.every(hasStoppedMoving) ? clock.nowMs() : outcome.atMs;
    return withOutcome(failover, { atMs, lines: outcomeLines(failover, jobs), ...nearCountOf(all) });
  }

  /** A new leader does not know the jobs at first. Later, a job that is missing has been stopped or has opted out. */
  #tally(before: Failover, jobs: readonly JobProgress[], { isComplete }: { isComplete: boolean }) {
    const keys = new Set(jobs.map(jobKey));
    const movers = moversAfter(before, jobs, this.deps.clock.nowMs()).filter(({ key }) => keys.has(key) || !isComplete);
    return { movers, unmoved: jobs.length - movers.filter(({ key }) => keys.has(key)).length };
  }

  /** Returns undefined if the places are unknown. The failover itself is recorded even while Nomad does not respond. */
  async #readProgress(names: readonly JobName[], policies: readonly string[], term: Term, signal: AbortSignal) {
    const { ledger } = await readLedger(this.deps.consul, term.datacenter, { signal });
    return readFollowProgress(this.deps, { names, policies, ledger }, signal).catch((error: unknown) => {
      if (!(error instanceof NomadError) || signal.aborted) throw error;
      return undefined;
    });
  }

  /** Leaves out a policy that ranks nothing at present, so that it does not delay the outcome. */
  #policiesOf(selector: string): string[] {
    const { rankStatus, targetOf } = this.deps;
    const hasTarget = (policy: string) => targetOf(policy)?.targets?.some((one) => one.selector === selector);
    return rankStatus().flatMap(({ policy, hasMatch }) => (hasMatch !== false && hasTarget(policy) ? policy : []));
  }
}

function hasStoppedMoving({ state }: JobProgress): boolean {
  return state === "placed" || state === "stuck";
}

/** The jobs stay in the entry only while it can need a correction. */
function withOutcome(failover: Failover, outcome: NonNullable<Failover["outcome"]>): Failover {
  const isFinal = !failover.movers.some(isBehind) && outcome.isUnknown !== true;
  return { ...withNamesBehind(failover), ...(isFinal && { movers: [] }), outcome };
}

/** Ends an entry at its target's next move. An open one gets no `lines`, because the next entry's message covers both. */
function overtaken(failover: Failover, atMs: number): Failover {
  if (failover.outcome !== undefined) return { ...failover, movers: [] };
  const { movers, unmoved } = failover;
  const isKnown = movers.length + (unmoved ?? 0) > 0;
  const interim = isKnown ? summaryOf(failover, "before the next failover") : "The next failover came first.";
  return { ...withNamesBehind(failover), movers: [], outcome: { atMs, lines: [], interim } };
}
