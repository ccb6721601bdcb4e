/** Lets the placement leader record each failover of a target, and how the jobs followed it. README.md has the reasons. */
import { isDeepStrictEqual } from "node:util";
import type { ConsulApi } from "../../../agents/consul/api.js";
import { jobKey } from "../../../agents/nomad/job-name.js";
import { formatTimeSpan } from "../../../base/text/time-text.js";
import type { Clock } from "../../../runtime/clock.js";
import { placeText } from "../../placement/targets/place-text.js";
import { hostsOf } from "../../placement/targets/primaries.js";
import { type Failover, failoversKey, readFailovers } from "../../placement/targets/stored-failovers.js";
import { readLedger } from "../ledger.js";
import { jobText } from "../moves/move-step.js";
import type { RankStatus } from "../ranks/rank-status.js";
import type { TargetState } from "../ranks/target-moves.js";
import { type FollowProgressDeps, type JobProgress, readFollowProgress } from "./follow-progress.js";

/** A failover gets its outcome by then, even if jobs are still moving. */
const MAX_OPEN_MS = 1_800_000;
/**
 * The moves have ended if nothing happens for this long. The leader checks each job twice in the shorter time. An obstacle
 * gets longer, because a job's checks often fail for a while after a failover of its database.
 */
const QUIET_MS = { allFollowed: 60_000, otherwise: 300_000 };
/** These limits keep the value small for the sidecar that polls it. */
const MAX_FAILOVERS = 50;
const MAX_NAMED_JOBS = 5;
const MAX_REASON_LENGTH = 300;
const NOT_RANKED = "The ranks are not up to date, so jobs may not have followed. `hypercore policy list` shows why.";

export interface FailoversDeps extends FollowProgressDeps {
  consul: Pick<ConsulApi, "kvGet" | "kvPut">;
  rankStatus: () => readonly RankStatus[];
  targetOf: (policy: string) => TargetState | undefined;
  /** Returns true if Nomad shows the policy's best clients. */
  areRanksShown: (policy: string) => boolean;
  /** Returns the datacenter if this process was the placement leader at the last check, otherwise undefined. */
  leads: () => string | undefined;
  stillLeads: (signal: AbortSignal) => Promise<boolean>;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

export class Failovers {
  /** The monotonic time since which no job has been following an open failover, by selector. */
  readonly #quietSinceMs = new Map<string, number>();

  constructor(private readonly deps: FailoversDeps) {}

  /** Writes only if something has changed. Rejects with ConsulError, LedgerError or NomadError. */
  async round(signal: AbortSignal): Promise<void> {
    const { consul, leads, rankStatus, stillLeads } = this.deps;
    const datacenter = leads();
    if (datacenter === undefined) return this.#quietSinceMs.clear();
    if (rankStatus().length === 0) return;
    const { failovers: before, index } = await readFailovers(consul, datacenter, { signal });
    const failovers: Failover[] = [];
    for (const one of rankStatus().reduce((all, status) => this.#withLastMove(all, status), before))
      failovers.push(one.outcome === undefined ? await this.#review(one, datacenter, signal) : one);
    if (isDeepStrictEqual(failovers, before) || !(await stillLeads(signal))) return;
    const value = JSON.stringify({ failovers: failovers.slice(-MAX_FAILOVERS) });
    await consul.kvPut(failoversKey(datacenter), value, { cas: index, signal });
  }

  /** Policies with the same target see its move in the same round, and so share one entry. */
  #withLastMove(all: Failover[], { policy }: RankStatus): Failover[] {
    const { targetOf, clock } = this.deps;
    const { lastMove, targets = [] } = targetOf(policy) ?? {};
    const { selector = "", atMs = 0 } = lastMove ?? {};
    const { places = [] } = targets.find((one) => one.selector === selector) ?? {};
    const [[place], [node, ...otherHosts]] = [places, hostsOf(places)];
    // A service on several hosts has no primary, and leaves its places in every rolling deployment.
    if (place === undefined || node === undefined || otherHosts.length > 0) return all;
    const last = all.findLast((one) => one.selector === selector);
    if (atMs <= (last?.movedAtMs ?? 0) || clock.nowMs() - atMs > MAX_OPEN_MS) return all;
    this.#quietSinceMs.delete(selector);
    const moved = { selector, policies: [], movedAtMs: atMs, node, place: placeText(place), movers: [] };
    if (last === undefined || last.outcome !== undefined) return [...all, { ...moved, sinceMs: atMs, count: 1 }];
    return all.with(all.indexOf(last), { ...moved, sinceMs: last.sinceMs, count: last.count + 1 });
  }

  async #review(before: Failover, datacenter: string, signal: AbortSignal): Promise<Failover> {
    const { consul, targetOf, areRanksShown, clock } = this.deps;
    const { selector, sinceMs } = before;
    const policies = [...new Set([...before.policies, ...this.#policiesOf(selector)])];
    const { ledger } = await readLedger(consul, datacenter, { signal });
    const jobs = await readFollowProgress(this.deps, policies, ledger, signal);
    const failover = { ...before, policies, movers: moversOf(before, jobs, clock.nowMs()) };

    const isRanked = policies.every((one) => targetOf(one) !== undefined && areRanksShown(one));
    // The leader checks no job during a move.
    const isQuiet =
      isRanked &&
      ledger.moves.every(({ phase }) => phase !== "stopping") &&
      jobs.every(({ state }) => state === "placed" || state === "stuck");
    const quietSinceMs = this.#quietSinceMs.get(selector) ?? clock.monoMs();
    if (isQuiet) this.#quietSinceMs.set(selector, quietSinceMs);
    else this.#quietSinceMs.delete(selector);
    const neededMs = QUIET_MS[jobs.every(({ state }) => state === "placed") ? "allFollowed" : "otherwise"];
    const hasEnded = isQuiet && clock.monoMs() - quietSinceMs >= neededMs;
    if (!hasEnded && clock.nowMs() - sinceMs < MAX_OPEN_MS) return failover;
    const lines = jobs.length === 0 ? [] : isRanked ? outcomeLines(failover, jobs) : [NOT_RANKED];
    return { ...failover, movers: [], outcome: { atMs: clock.nowMs(), lines } };
  }

  /** Leaves out a policy that ranks nothing at present, so that it does not delay the outcome. */
  #policiesOf(selector: string): string[] {
    const { rankStatus, targetOf } = this.deps;
    const hasTarget = (policy: string) => targetOf(policy)?.targets?.some((one) => one.selector === selector);
    return rankStatus().flatMap(({ policy, hasMatch }) => (hasMatch !== false && hasTarget(policy) ? policy : []));
  }
}

/** A new leader does not know the jobs at first, so an entry stays without its job. */
function moversOf({ movers }: Failover, jobs: readonly JobProgress[], nowMs: number): Failover["movers"] {
  const byKey = new Map(movers.map((one) => [one.key, one]));
  for (const job of jobs) {
    const key = jobKey(job);
    const known = byKey.get(key);
    if (job.state === "moving" || job.state === "stuck") byKey.set(key, { key });
    else if (known !== undefined && job.state === "placed") byKey.set(key, { doneAtMs: nowMs, ...known });
  }
  return [...byKey.values()];
}

function outcomeLines({ movers, movedAtMs, count }: Failover, jobs: readonly JobProgress[]): string[] {
  const behind = jobs.flatMap((job) => (job.reason === undefined ? [] : { name: jobText(job), reason: job.reason }));
  const followed = `${jobs.length - behind.length} of ${jobs.length} ${jobs.length === 1 ? "job" : "jobs"} followed`;
  const tookMs = Math.max(...movers.flatMap(({ doneAtMs }) => doneAtMs ?? [])) - movedAtMs;
  const howSoon =
    tookMs > 0
      ? ` within ${formatTimeSpan(Math.ceil(tookMs / 1_000) * 1_000)}${count > 1 ? " of the last move" : ""}`
      : behind.length < jobs.length
        ? ", without a move by IBRL"
        : "";
  const more = behind.length - MAX_NAMED_JOBS;
  return [
    `${followed}${howSoon}.`,
    ...behind
      .slice(0, MAX_NAMED_JOBS)
      .map(({ name, reason }) => `${name} did not: ${reason.slice(0, MAX_REASON_LENGTH)}`),
    ...(more > 0 ? [`And ${more} more did not.`] : []),
  ];
}
