/**
 * Supplies the tab "Placement" with jobs, ranks and the leader's documents for a cluster of shown-cluster.ts. Nomad's
 * responses are JSON that passes through the real decoders.
 */
import { NomadError, type SendNomadCall } from "../../src/agents/nomad/call.js";
import { steeringCalls } from "../../src/agents/nomad/steering/calls.js";
import { userJobCalls } from "../../src/agents/nomad/user-jobs.js";
import type { NodeState } from "../../src/beacon/records/record.js";
import { leaderLockKey } from "../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import { pauseKey } from "../../src/features/placement/leader/pause.js";
import { storedRecordsInConsul } from "../../src/features/placement/stored-records.js";
import { type AllocationMove, encodeLedger, type Ledger } from "../../src/features/steering/ledger.js";
import { guardSpread, rankAffinities } from "../../src/features/steering/ranks/blocks.js";
import type { RankStatus } from "../../src/features/steering/ranks/rank-status.js";
import { KvStore } from "./kv-store.js";
import { nomadJob } from "./nomad-job.js";
import { NOW_MS, workload } from "./records.js";

export interface ShownJob {
  id: string;
  /** The host of each signed allocation. */
  hosts: readonly number[];
  /** The group's count. Allocations beyond it are replacements that have just been placed. */
  count?: number;
  policy?: string;
  follows?: boolean;
  /** The value of ibrl_rebalance. */
  rebalance?: string;
  index?: number;
  /** Further fields of the group. */
  group?: object;
}

export interface ShownPlacement {
  jobs: readonly ShownJob[];
  /** The ranks of host 1 and the following ones, by every policy. */
  ranks: readonly number[];
  /** The hosts with the mark of a loan. */
  borrowers?: readonly number[];
  /** The hosts with the side `far`. */
  far?: readonly number[];
  statuses: readonly RankStatus[];
  ledger?: Partial<Ledger>;
  pausedUntilMs?: number;
  hostWithoutNomad?: number;
  /** The paths for which Nomad refuses the token. */
  refused?: RegExp;
}

const clientId = (host: number) => `c${workload(host).id.slice(1)}`;
/** Both numbers count from 0. */
export const allocationId = (job: number, allocation: number) => workload(job * 1_000 + allocation).id;

/** Returns the status of the shipped policy near-db, whose database runs on the host. */
export function databaseOn(host: number, zone: string): RankStatus {
  const place = { node: `node-${host}`, host: `node-${host}`, zone, how: "sidecar", standIns: [] } as const;
  return {
    policy: "near-db",
    warnings: [],
    targets: [{ selector: "postgres[tag=primary]", places: [place], warnings: [] }],
  };
}

/** Returns the move of the first job's first allocation. */
export function firstMove({ id, hosts }: ShownJob): AllocationMove {
  const names = { node: `node-${hosts[0]}`, namespace: "default", jobId: id, group: "g" };
  return {
    ...names,
    allocationId: allocationId(0, 0),
    atMs: NOW_MS - 2_000,
    isStopped: true,
    kind: "rank" as const,
    rankReason: "Its node had rank 3 by policy near-db.",
  };
}

export function placedState({ jobs, hostWithoutNomad }: ShownPlacement, host: number): Partial<NodeState> {
  if (host === hostWithoutNomad) return {};
  const workloads = jobs.flatMap(({ id, hosts, count = hosts.length }, job) =>
    hosts.flatMap((on, i) =>
      on === host
        ? {
            ...workload(0),
            id: allocationId(job, i),
            job: id,
            taskGroup: "g",
            ...(i >= count && { createdAtMs: NOW_MS }),
          }
        : [],
    ),
  );
  return { nomadNodeId: clientId(host), workloads };
}

/** `calls` collects the path of each request to Nomad. */
export function placementSources(current: () => ShownPlacement | undefined) {
  const shown = (): ShownPlacement => current() ?? { jobs: [], ranks: [], statuses: [] };
  const calls: string[] = [];
  const send: SendNomadCall = async ({ operation, path, query }, decode) => {
    calls.push(path);
    if (shown().refused?.test(path)) throw new NomadError("permission", operation, "Permission denied");
    return decode(nomadResponse(shown(), path, query?.["filter"] ?? ""));
  };
  return {
    calls,
    nomad: { ...steeringCalls(send), ...userJobCalls(send) },
    stored: { ...storedRecordsInConsul(new KvStore()), eligibility: async () => leaderDocuments(shown()) },
  };
}

function nomadResponse({ jobs, ranks, borrowers, far }: ShownPlacement, path: string, filter: string): unknown {
  if (path === "/v1/jobs") return jobs.map(jobDocument);
  if (path !== "/v1/nodes")
    return jobs.filter(({ id }) => path === `/v1/job/${encodeURIComponent(id)}`).map(jobDocument)[0];
  const client = { Status: "ready", SchedulingEligibility: "eligible", Datacenter: "dc1" };
  const matches = (host: number, rank: number) => {
    if (filter.endsWith('"far"')) return far?.includes(host);
    return filter.endsWith("in Meta") ? borrowers?.includes(host) : filter.endsWith(`"${rank}"`);
  };
  return ranks.flatMap((rank, i) =>
    matches(i + 1, rank) ? { ...client, ID: clientId(i + 1), Name: `node-${i + 1}` } : [],
  );
}

function jobDocument({
  id,
  hosts,
  count = hosts.length,
  policy = "near-db",
  follows = true,
  rebalance,
  index = 1,
  group,
}: ShownJob) {
  return nomadJob(id, ["serve"], {
    job: {
      Namespace: "default",
      Version: 0,
      JobModifyIndex: index,
      Meta: { ibrl_follow_ranks: String(follows), ibrl_rebalance: rebalance },
    },
    group: {
      Count: count,
      Affinities: rankAffinities(policy),
      Spreads: [guardSpread(policy)],
      ReschedulePolicy: { Unlimited: true },
      ...group,
    },
  });
}

function leaderDocuments({ statuses, ledger, pausedUntilMs }: ShownPlacement) {
  return Object.entries({
    [leaderLockKey("dc1")]: JSON.stringify({ node: "node-1", ranks: statuses, pausedUntilMs }),
    [ledgerKey("dc1")]: encodeLedger({ notes: [], actions: [], ...ledger }),
    [pauseKey("dc1")]: JSON.stringify({ v: 1, untilMs: pausedUntilMs }),
  }).map(([name, text]) => ({ name, value: Buffer.from(text) }));
}
