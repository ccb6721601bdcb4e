/**
 * Supplies the tab "Placement" with jobs, ranks and the leader's documents for a cluster of shown-cluster.ts. Nomad's
 * responses are JSON that passes through the real decoders.
 */
import { NomadError, type SendNomadCall } from "../../src/agents/nomad/call.js";
import { steeringCalls } from "../../src/agents/nomad/steering/calls.js";
import { NO_SELECTION } from "../../src/agents/nomad/steering/selection.js";
import { userJobCalls } from "../../src/agents/nomad/user-jobs.js";
import type { NodeState } from "../../src/beacon/records/record.js";
import { leaderLockKey } from "../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";
import { pauseKey } from "../../src/features/placement/leader/pause.js";
import { pauseHistoryKey } from "../../src/features/placement/leader/pause-history.js";
import { storedRecordsInConsul } from "../../src/features/placement/stored-records.js";
import { type Failover, failoversKey } from "../../src/features/placement/targets/stored-failovers.js";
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
  /** With null, the job spreads over the racks instead of naming a policy. */
  policy?: string | null;
  /** By default, the job follows its policy, or else is rebalanced. */
  meta?: Record<string, string>;
  isDeploying?: boolean;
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
  /** The `meta.rack` of host 1 and the following ones. */
  racks?: readonly string[];
  statuses: readonly RankStatus[];
  eligibility?: "on" | "dry-run";
  /** The entries of --rebalance. */
  selected?: readonly string[];
  failovers?: readonly Failover[];
  ledger?: Partial<Ledger>;
  pausedUntilMs?: number;
  pauses?: readonly { sinceMs: number; untilMs: number; endedAtMs?: number }[];
  hostWithoutNomad?: number;
  /** True if no leader holds the lock. */
  isLeaderless?: boolean;
  /** The paths for which Nomad refuses the token. */
  refused?: RegExp;
}

export const clientId = (host: number) => `c${workload(host).id.slice(1)}`;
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
    phase: "replacing",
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

function nomadResponse(shown: ShownPlacement, path: string, filter: string): unknown {
  const { jobs, ranks, borrowers, far, racks } = shown;
  const clients = ranks.map((_, i) => ({
    ID: clientId(i + 1),
    Name: `node-${i + 1}`,
    Status: "ready",
    SchedulingEligibility: "eligible",
    Datacenter: "dc1",
    ModifyIndex: 1,
    Meta: { rack: racks?.[i] },
  }));
  if (path === "/v1/jobs") return jobs.map(jobDocument);
  if (path === "/v1/deployments")
    return jobs
      .filter(({ isDeploying }) => isDeploying)
      .map(({ id }) => ({ JobID: id, Namespace: "default", Status: "running", TaskGroups: { g: {} } }));
  if (path.startsWith("/v1/node/")) return clients.find(({ ID }) => path.endsWith(ID));
  if (path !== "/v1/nodes")
    return jobs.filter(({ id }) => path === `/v1/job/${encodeURIComponent(id)}`).map(jobDocument)[0];
  const matches = (host: number) => {
    // Every client meets every constraint.
    if (filter === "" || filter.startsWith("not (")) return filter === "";
    if (filter.endsWith('"far"')) return far?.includes(host);
    return filter.endsWith("in Meta") ? borrowers?.includes(host) : filter.endsWith(`"${ranks[host - 1]}"`);
  };
  return clients.filter((_, i) => matches(i + 1));
}

function jobDocument({ id, hosts, count = hosts.length, policy = "near-db", meta, index = 1, group }: ShownJob) {
  const blocks =
    policy === null
      ? { Spreads: [{ Attribute: "${meta.rack}", Weight: 100 }] }
      : { Affinities: rankAffinities(policy), Spreads: [guardSpread(policy)] };
  const Meta = meta ?? { [policy === null ? "ibrl_rebalance" : "ibrl_follow_ranks"]: "true" };
  return nomadJob(id, ["serve"], {
    job: { Namespace: "default", Version: 0, JobModifyIndex: index, Meta },
    group: { Count: count, ReschedulePolicy: { Unlimited: true }, ...blocks, ...group },
  });
}

function leaderDocuments(placement: ShownPlacement) {
  const { statuses, selected = [], eligibility, failovers, ledger, pausedUntilMs, pauses } = placement;
  const selection = { ...NO_SELECTION, include: selected };
  return Object.entries({
    [leaderLockKey("dc1")]: JSON.stringify({ node: "node-1", ranks: statuses, selection, eligibility, pausedUntilMs }),
    [failoversKey("dc1")]: JSON.stringify({ failovers }),
    [pauseHistoryKey("dc1")]: JSON.stringify({ pauses }),
    [ledgerKey("dc1")]: encodeLedger({ notes: [], moves: [], actions: [], ...ledger }),
    [pauseKey("dc1")]: JSON.stringify({ v: 1, untilMs: pausedUntilMs }),
  }).flatMap(([name, text]) =>
    placement.isLeaderless && name === leaderLockKey("dc1") ? [] : { name, value: Buffer.from(text) },
  );
}
