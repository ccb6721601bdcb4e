/** Outcomes: what the leader reports about a failover agrees with where the allocations really run. */
import {
  type Failover,
  failoversKey,
  parseFailovers,
} from "../../../../src/features/placement/targets/stored-failovers.js";
import { LOAN_KEY } from "../../../../src/features/steering/ranks/loans/mark.js";
import { type JobSpec, LONGEST_MIN_HEALTHY_TIME_MS, MINUTE_MS } from "../generate.js";
import type { ModelGroup } from "../model-nomad.js";
import { isWorker, servesCallers } from "../registry.js";
import type { World } from "../world.js";

/** A leader that freezes between its reading and its write can store an outcome this much later. */
const READING_AGE_MS = MINUTE_MS;
/** A job that has been in its place for this long, without any fault, must not be reported as behind. */
const CORRECTED_WITHIN_MS = LONGEST_MIN_HEALTHY_TIME_MS + 2 * MINUTE_MS;

/** What the model has shown of one job since a target's move. Times are those of the timeline. */
interface Seen {
  /** The last time at which the job was as near as its blocks could ask. */
  nearAtMs: number;
  /** The last time at which a group of the job had too few allocations near that serve. */
  awayAtMs: number;
}

export class Outcomes {
  /** The number of outcomes that were checked, corrections included. */
  checked = 0;
  readonly #lastLines = new Map<string, string>();
  /** Keyed by the job's ID and the database's node. */
  readonly #seen = new Map<string, Seen>();
  /** The nodes that the database has had, in order. */
  readonly #hosts: number[] = [];

  constructor(private readonly world: World) {}

  /** Call this once a second. Returns a violation. */
  observe(): string | undefined {
    const { consul, database, timeline } = this.world;
    if (this.#hosts.at(-1) !== database) this.#hosts.push(database);
    if (this.#hosts.length === 1 || timeline.nowMs % 5_000 !== 0) return undefined;
    for (const host of new Set(this.#hosts)) for (const job of this.#jobs()) this.#look(job, host);
    const failovers = parseFailovers(consul.storedValue(failoversKey("dc1")));
    return failovers.map((one) => this.#violation(one, one === failovers.at(-1))).find(Boolean);
  }

  #violation(failover: Failover, isLast: boolean): string | undefined {
    const { timeline, time, nomad, areFaultsOver, scenario } = this.world;
    const { node, from, to = node, movedAtMs, outcome } = failover;
    // A DNS name moves between zones.
    const isNamed = (name: string | undefined) => (one: number) =>
      [`node-${one + 1}`, nomad.zoneOf(one)].includes(name ?? "");
    const index = this.#hosts.findLastIndex(isNamed(to));
    const host = this.#hosts[index];
    if (host === undefined || !this.#hosts.slice(0, index).some(isNamed(from)))
      return `the database did not move from ${from} to ${to}`;
    const [line] = outcome?.lines ?? [];
    if (line === undefined || line.startsWith("The ranks are not up to date")) return undefined;
    const jobs = this.#jobs();
    const [followed = 0, movers = 0] = /^(\d+) of (\d+)/.exec(line)?.slice(1).map(Number) ?? [];
    const count = (is: (seen: Seen) => boolean) => jobs.filter((job) => is(this.#seenOf(job, host))).length;

    const isSettled = isLast && areFaultsOver && timeline.nowMs > scenario.quietAtMs + CORRECTED_WITHIN_MS;
    const away = count(({ awayAtMs }) => timeline.nowMs - awayAtMs < CORRECTED_WITHIN_MS);
    if (isSettled && host === this.#hosts.at(-1) && movers - followed > away)
      return `"${outcome?.lines.join(" ")}" still stands, but only ${away} jobs are away from ${to}`;

    const before = this.#lastLines.get(String(movedAtMs));
    if (before === line) return undefined;
    this.#lastLines.set(String(movedAtMs), line);
    this.checked++;
    const sinceMs = movedAtMs - time.nowMs() + timeline.nowMs;
    // A correction does not look again at the jobs that had followed.
    const readAtMs = before === undefined ? timeline.nowMs - READING_AGE_MS : sinceMs;
    const near = count(({ nearAtMs }) => nearAtMs >= readAtMs);
    if (jobs.length - (movers - followed) > near)
      return `"${outcome?.lines.join(" ")}", but ${near} of ${jobs.length} are near ${to}`;
    // An allocation that is still starting at the failover can complete its job's move.
    const isNew = (one: (typeof nomad.allocations)[number]) => (one.firstHealthyAtMs ?? Infinity) >= sinceMs;
    const moved = jobs.filter((job) => nomad.allocations.some((one) => one.placed.group.job === job && isNew(one)));
    return followed > moved.length
      ? `"${outcome?.lines.join(" ")}", but only ${moved.length} jobs have a new allocation`
      : undefined;
  }

  #jobs(): JobSpec[] {
    return this.world.nomad.jobs.filter((job) => this.#groupsOf(job).length > 0);
  }

  #groupsOf(job: JobSpec): ModelGroup[] {
    return job.followsRanks ? this.world.nomad.groupsOf(job).filter(({ spec }) => !spec.hasNoPolicy) : [];
  }

  #seenOf(job: JobSpec, host: number): Seen {
    return this.#seen.getOrInsert(`${job.id} ${host}`, { nearAtMs: -Infinity, awayAtMs: -Infinity });
  }

  #look(job: JobSpec, host: number): void {
    const { nomad, timeline } = this.world;
    const zone = this.world.zoneAround(host);
    const eligible = zone.filter((node) => nomad.rankOf(node) === 1 && nomad.clients[node]?.isEligible);
    // The leader moves nothing to a client with a borrowed rank.
    const best = eligible.filter((node) => !nomad.clients[node]?.meta.has(LOAN_KEY));
    const groups = this.#groupsOf(job).map((group) => {
      const { spec, count } = group;
      const live = nomad.live(group);
      const near = live.filter(({ placed }) => zone.includes(placed.client));
      // A single allocation may stay on a runner-up. Without the spread, so may a part of a larger group.
      const isRunnerUp = (node: number) =>
        nomad.rankOf(node) === 2 && (count === 1 || (!spec.hasSpread && near.length > 0));
      const inPlace = live.filter((one) => near.includes(one) || isRunnerUp(one.placed.client));
      const wanted = spec.hasSpread ? Math.ceil(count / 2) : count;
      // The leader never puts a whole group on one client.
      const possible = Math.max(1, best.length) * (spec.hasDistinctHosts ? 1 : Math.max(1, count - 1));
      const healthy = near.filter((one) => one.isHealthy && (isWorker(one) || servesCallers(one, timeline.nowMs)));
      return { isNear: inPlace.length >= Math.min(wanted, possible), isAway: healthy.length < wanted };
    });
    const seen = this.#seenOf(job, host);
    if (groups.every(({ isNear }) => isNear)) seen.nearAtMs = timeline.nowMs;
    if (groups.some(({ isAway }) => isAway)) seen.awayAtMs = timeline.nowMs;
  }
}
