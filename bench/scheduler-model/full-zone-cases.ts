/** Lists what bench/full-zones.ts measures. Each case runs on the model of the scheduler or on a real server. */
import { RANK } from "../../src/features/steering/ranks/rank.js";
import { type Client, type Job, NODE_CAPACITY } from "../../test/harness/generated-clusters/scheduler.js";
import type { Random } from "../../test/harness/seeded-random.js";

/** An allocation takes this much of NODE_CAPACITY. */
export const SIZE = 2;
/** The leader gives up on a move after about this many stops that gain nothing. */
const MAX_MISSES = 3;

type Range = readonly [least: number, most: number];

export interface LoadedClient extends Client {
  /** Other jobs take this much of NODE_CAPACITY. */
  used: number;
}

export interface Placer {
  setClients(clients: readonly Client[]): Promise<void> | void;
  deploy(job: Job): Promise<void> | void;
  replace(job: Job, allocation: number): Promise<void> | void;
  nodesOf(job: Job): readonly (number | undefined)[];
}

export interface Case {
  name: string;
  count: number;
  layout: (random: Random) => LoadedClient[];
  /** Gets the job after its deployment. */
  measure: (placer: Placer, job: Job, clients: readonly LoadedClient[]) => Promise<number> | number;
}

/** Places the other jobs on the clients that pass the test. */
export async function fill(placer: Placer, clients: readonly LoadedClient[], test: (client: Client) => boolean) {
  for (const [i, client] of clients.entries()) {
    const job = { id: `fill-${i}`, count: 1, size: client.used, isRanked: false, datacenter: "*", nodes: new Set([i]) };
    if (client.used > 0 && test(client)) await placer.deploy(job);
  }
}

/** The first of three zones is near. */
function zones(random: Random, nearLoad: Range = [5, 70], farLoad = nearLoad): LoadedClient[] {
  const draw = ([least, most]: Range) => least + Math.round(4 * (most - least) * random()) / 4;
  return ["a", "a", "b", "b", "c", "c"].map((datacenter) =>
    datacenter === "a"
      ? { datacenter, isDown: false, used: draw(nearLoad), rank: RANK.best, side: "near" }
      : { datacenter, isDown: false, used: draw(farLoad), rank: RANK.next, side: "far" },
  );
}

/** Leaves the near zone room for one allocation. */
function fullNearZone(random: Random): LoadedClient[] {
  return zones(random).map((one, i) => (i > 1 ? one : { ...one, used: NODE_CAPACITY - i * SIZE }));
}

function withRank<T extends Client>(clients: readonly T[], index: number, rank: number): T[] {
  return clients.with(index, { ...(clients[index] as T), rank, side: undefined });
}

function countOn(placer: Placer, job: Job, test: (client: number) => boolean): number {
  return placer.nodesOf(job).filter((client) => client !== undefined && test(client)).length;
}

/** Stops allocations on the clients that pass the test, until at most `limit` are left. Returns 100 if that fails. */
async function percentStuck(placer: Placer, job: Job, test: (client: number) => boolean, limit: number) {
  for (let misses = 0; countOn(placer, job, test) > limit;) {
    const allocation = placer.nodesOf(job).findIndex((client = -1) => test(client));
    await placer.replace(job, allocation);
    if (test(placer.nodesOf(job)[allocation] ?? -1) && ++misses === MAX_MISSES) return 100;
  }
  return 0;
}

function returningZones(name: string, farLoad: Range): Case {
  return {
    name,
    count: 2,
    layout: (random) => zones(random, [50, 85], farLoad).map((one) => ({ ...one, isDown: one.side === "far" })),
    measure: async (placer, job, clients) => {
      await placer.setClients(clients.map((one) => ({ ...one, isDown: false })));
      await fill(placer, clients, ({ isDown }) => isDown);
      return percentStuck(placer, job, (client) => clients[client]?.side === "near", 1);
    },
  };
}

const LAST = 5;
const onLastClient: Case["measure"] = (placer, job) => countOn(placer, job, (client) => client === LAST);

export const CASES: readonly Case[] = [
  {
    name: "Of 12, on a faulty client",
    count: 12,
    layout: (random) => withRank(fullNearZone(random), LAST, RANK.poor),
    measure: onLastClient,
  },
  {
    name: "Of 12, on a client of rank 5",
    count: 12,
    layout: (random) => withRank(fullNearZone(random), LAST, RANK.noData),
    measure: onLastClient,
  },
  {
    name: "Of 12, on the busiest client",
    count: 12,
    layout: fullNearZone,
    measure: (placer, job, clients) => Math.max(...clients.map((_, i) => countOn(placer, job, (one) => one === i))),
  },
  {
    name: "Groups of six that cannot leave a faulty client, %",
    count: 6,
    layout: fullNearZone,
    measure: async (placer, job, clients) => {
      const faulty = placer.nodesOf(job).find((client = -1) => clients[client]?.side === "far") as number;
      await placer.setClients(withRank(clients, faulty, RANK.poor));
      return percentStuck(placer, job, (client) => client === faulty, 0);
    },
  },
  {
    name: "Of 6, near, if all zones have room",
    count: 6,
    layout: zones,
    measure: (placer, job, clients) => countOn(placer, job, (client) => clients[client]?.side === "near"),
  },
  returningZones("Pairs that stay in a busy zone when others return 1 to 5 % full, %", [1, 5]),
  returningZones("The same if they return empty, %", [0, 0]),
];
