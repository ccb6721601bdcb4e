/** Outcomes: what the leader reports about a failover agrees with where the allocations really run. */
import {
  type Failover,
  failoversKey,
  parseFailovers,
} from "../../../../src/features/placement/targets/stored-failovers.js";
import { sum } from "../../generated-clusters/costs.js";
import { type JobSpec, LONGEST_MIN_HEALTHY_TIME_MS, MINUTE_MS } from "../generate.js";
import type { ModelGroup } from "../model-nomad.js";
import { isWorker, servesCallers } from "../registry.js";
import type { World } from "../world.js";

/** A leader that freezes between its reading and its write can store an outcome this much later. */
const READING_AGE_MS = MINUTE_MS;
/** A job that has been in its place for this long, without any fault, must not be reported as behind. */
const CORRECTED_WITHIN_MS = LONGEST_MIN_HEALTHY_TIME_MS + 2 * MINUTE_MS;

type Outcome = NonNullable<Failover["outcome"]>;

/** The model's state at one time of the timeline. */
interface Snapshot {
  atMs: number;
  /** Each following group's count, and the node of each of its live allocations. */
  groups: Map<ModelGroup, { count: number; nodes: number[] }>;
  /** The nodes without a running sidecar, whose zone the leader may not know. */
  unmeasured: number[];
  /** The nodes whose links all take as long as those to a distant zone. */
  slow: number[];
}

export class Outcomes {
  /** The number of outcomes that were checked, corrections included. */
  checked = 0;
  /** The number of those that had a count of near allocations. */
  counted = 0;
  /** The last outcome that was checked, by the time of its failover. */
  readonly #lastChecked = new Map<number, string>();
  /** The last time at which a job had too few near allocations that serve, by the job's ID and the database's node. */
  readonly #awayAtMs = new Map<string, number>();
  /** The nodes that the database has had, in order. */
  readonly #hosts: number[] = [];
  /** One snapshot for each second in which the leader can have read the places. */
  #recent: Snapshot[] = [];

  constructor(private readonly world: World) {}

  /** Call this once a second. Returns a violation. */
  observe(): string | undefined {
    const { consul, database, timeline } = this.world;
    if (this.#hosts.at(-1) !== database) this.#hosts.push(database);
    if (this.#hosts.length === 1) return undefined;
    this.#recent = [...this.#recent.filter(({ atMs }) => timeline.nowMs - atMs <= READING_AGE_MS), this.#snapshot()];
    if (timeline.nowMs % 5_000 !== 0) return undefined;
    for (const host of new Set(this.#hosts))
      for (const job of this.#jobs())
        if (this.#isAway(job, host)) this.#awayAtMs.set(`${job.id} ${host}`, timeline.nowMs);
    const failovers = parseFailovers(consul.storedValue(failoversKey("dc1")));
    return failovers.map((one) => this.#violation(one, one === failovers.at(-1))).find(Boolean);
  }

  #violation(failover: Failover, isLast: boolean): string | undefined {
    const { timeline, time, nomad, areFaultsOver, scenario } = this.world;
    const { node, from, to = node, movedAtMs, behind, outcome } = failover;
    // A DNS name moves between zones.
    const isNamed = (name: string | undefined) => (one: number) =>
      [`node-${one + 1}`, nomad.zoneOf(one)].includes(name ?? "");
    const index = this.#hosts.findLastIndex(isNamed(to));
    const host = this.#hosts[index];
    if (host === undefined || !this.#hosts.slice(0, index).some(isNamed(from)))
      return `the database did not move from ${from} to ${to}`;
    const [line] = outcome?.lines ?? [];
    if (outcome === undefined || line === undefined || outcome.isUnknown) return undefined;
    const jobs = this.#jobs();
    const text = `"${outcome.lines.join(" ")}"`;
    const followed = Number(/^(\d+) of /.exec(line)?.[1] ?? 0);

    const isSettled = isLast && areFaultsOver && timeline.nowMs > scenario.quietAtMs + CORRECTED_WITHIN_MS;
    const awayAtMs = ({ id }: JobSpec) => this.#awayAtMs.get(`${id} ${host}`) ?? -Infinity;
    const away = jobs.filter((job) => timeline.nowMs - awayAtMs(job) < CORRECTED_WITHIN_MS).length;
    if (isSettled && host === this.#hosts.at(-1) && (behind?.count ?? 0) > away)
      return `${text} still stands, but only ${away} jobs are away from ${to}`;

    if (this.#lastChecked.get(movedAtMs) === JSON.stringify(outcome)) return undefined;
    this.#lastChecked.set(movedAtMs, JSON.stringify(outcome));
    this.checked++;
    if (outcome.near !== undefined) this.counted++;
    const miscount = this.#miscount(outcome, host);
    if (miscount !== undefined) return `${text} about ${to} ${miscount}`;
    const sinceMs = movedAtMs - time.nowMs() + timeline.nowMs;
    // An allocation that is still starting at the failover can complete its job's move.
    const isNew = (one: (typeof nomad.allocations)[number]) => (one.firstHealthyAtMs ?? Infinity) >= sinceMs;
    const moved = jobs.filter((job) => nomad.allocations.some((one) => one.placed.group.job === job && isNew(one)));
    return followed > moved.length ? `${text}, but only ${moved.length} jobs have a new allocation` : undefined;
  }

  /**
   * Compares the outcome's count with the allocations in the zone of the database's `host`. The leader reads one job
   * after another, so each group may count as in any recent snapshot.
   */
  #miscount({ near }: Outcome, host: number): string | undefined {
    const zone = this.world.zoneAround(host);
    const unmeasured = new Set(this.#recent.flatMap((one) => one.unmeasured));
    if (near === undefined) return unmeasured.size === 0 ? "has no count" : undefined;
    const groups = this.#groups().map((group) => this.#recent.flatMap((one) => one.groups.get(group) ?? []));
    const bound = (pick: typeof Math.min, valueOf: (state: (typeof groups)[number][number]) => number) =>
      sum(groups.map((states) => pick(...states.map(valueOf))));
    const inZone = (nodes: number[]) => nodes.filter((node) => zone.includes(node));
    const slow = new Set(this.#recent.flatMap((one) => one.slow));
    const isSurelyNear = (node: number) =>
      !unmeasured.has(node) && (node === host || !(slow.has(node) || slow.has(host)));
    const least = {
      count: bound(Math.min, ({ nodes }) => inZone(nodes).filter(isSurelyNear).length),
      total: bound(Math.min, ({ count }) => count),
    };
    const most = {
      count: bound(Math.max, ({ nodes }) => inZone(nodes).length),
      total: bound(Math.max, ({ count }) => count),
    };
    if ((["count", "total"] as const).every((key) => least[key] <= near[key] && near[key] <= most[key]))
      return undefined;
    const real = `between ${least.count} of ${least.total} and ${most.count} of ${most.total}`;
    return `counts ${near.count} of ${near.total} near, but there were ${real}`;
  }

  #snapshot(): Snapshot {
    const { nomad, timeline, faults } = this.world;
    const nodesOf = (group: ModelGroup) => nomad.live(group).map(({ placed }) => placed.client);
    return {
      atMs: timeline.nowMs,
      groups: new Map(this.#groups().map((group) => [group, { count: group.count, nodes: nodesOf(group) }])),
      unmeasured: [...nomad.clients.keys()].filter((node) => !this.world.hasSidecar(node)),
      slow: [...nomad.clients.keys()].filter((node) => faults.has("slow node", node)),
    };
  }

  /** Returns true if a group has fewer near allocations that serve than its blocks ask for. */
  #isAway(job: JobSpec, host: number): boolean {
    const { nomad, timeline } = this.world;
    const zone = this.world.zoneAround(host);
    return nomad.groupsOf(job).some((group) => {
      const near = nomad.live(group).filter(({ placed }) => zone.includes(placed.client));
      const serving = near.filter((one) => one.isHealthy && (isWorker(one) || servesCallers(one, timeline.nowMs)));
      return follows(group) && serving.length < (group.spec.hasSpread ? Math.ceil(group.count / 2) : group.count);
    });
  }

  #groups(): ModelGroup[] {
    return this.world.nomad.groups.filter(follows);
  }

  #jobs(): JobSpec[] {
    return [...new Set(this.#groups().map(({ spec }) => spec.job))];
  }
}

function follows({ spec }: ModelGroup): boolean {
  return spec.job.followsRanks && !spec.hasNoPolicy;
}
