/** Serves /page/placement. All visitors share its reads of Consul and Nomad, and it reads nothing without a visitor. */
import pLimit from "p-limit";
import { NomadError } from "../../../../agents/nomad/api.js";
import { READ_METHODS, type Routes } from "../../../../api/server/http-route.js";
import { compareNames } from "../../../../base/text/natural-order.js";
import type { ClusterCache } from "../../../../beacon/quality/cluster-cache.js";
import { hasVisibleValues, type NodeView } from "../../../../beacon/trust/node-view.js";
import type { Decision } from "../../../../policy/decide.js";
import { nodesWithWarnings } from "../../../../policy/node-warnings.js";
import { isLedgerKey } from "../../../placement/leader/ledger-key.js";
import { pauseStatusIn } from "../../../placement/leader/pause.js";
import { PlacementError } from "../../../placement/placement-error.js";
import type { StoredRecords } from "../../../placement/stored-records.js";
import { servicesOf } from "../../../placement/targets/target.js";
import { type ClusterFacts, clusterFactsOf } from "../../explain/job-reader.js";
import { type LeaderState, leaderStateOf } from "../../explain/leader-state.js";
import { withLossyZones } from "../../explain/lossy-zones.js";
import { nearClientsByPolicy } from "../../explain/row/nearness.js";
import { urgencyOf } from "../../explain/row/row.js";
import { NamedPolicies } from "../../ranks/policies/named-policies.js";
import { isPattern } from "../../ranks/policies/ranked-names.js";
import type { RankStatus } from "../../ranks/rank-status.js";
import { decideForRanks, sitesOf } from "../../ranks/standings.js";
import { badClientIds } from "../../round/node-conditions.js";
import type { Sites } from "../../sites/site-latencies.js";
import { forPage } from "../ranking-routes.js";
import { type AllocationFinder, allocationFinder, groupKey } from "./allocations.js";
import type { PagePlacement } from "./fields.js";
import { jobGaps, NO_LEADER_GAP, nomadGap, targetGaps, workloadGaps } from "./gaps.js";
import { completeJobs, groupsInLedger, groupsOf } from "./groups.js";
import { movesOf } from "./moves.js";
import { asNomadError, NomadCache, type NomadCacheDeps } from "./nomad-cache.js";
import { pictureOf } from "./picture.js";

export interface PlacementRouteDeps extends NomadCacheDeps {
  stored: Pick<StoredRecords, "policies" | "policy" | "policyBytes" | "eligibility">;
  /** Lists the nodes of this cluster. */
  nodes: () => Promise<NodeView[]>;
  cache?: ClusterCache;
}

/** One reading of the cluster, with the responses that visitors have asked for since. */
interface Snapshot {
  expiresAtMs: number;
  pauseReadAtMs: number;
  overview: Omit<PagePlacement, "picture">;
  draw: (policy: string | undefined) => Promise<PagePlacement>;
  drawn: Map<string | undefined, PagePlacement>;
}

const MIN_TTL_MS = 1_500;
/** The cost of a snapshot grows with the cluster. */
const TTL_PER_NODE_MS = 10;
const TTL_PER_GROUP_MS = 10;

export function placementRoute(deps: PlacementRouteDeps): Routes {
  const reader = new PlacementReader(deps);
  const read = forPage((_, { query, signal }) => reader.read(query.get("policy") ?? "", signal));
  return { "/page/placement": { methods: READ_METHODS, read } };
}

export class PlacementReader {
  readonly #nomad: NomadCache;
  readonly #policies: NamedPolicies;
  readonly #mutex = pLimit(1);
  #snapshot: Snapshot | undefined;

  constructor(private readonly deps: PlacementRouteDeps) {
    this.#nomad = new NomadCache(deps);
    this.#policies = new NamedPolicies({ stored: deps.stored, wasm: {} });
  }

  /** An unknown name gets the first policy, so that invented names cause no reads. Rejects with ConsulError or LedgerError. */
  read(wanted: string, signal?: AbortSignal): Promise<PagePlacement> {
    return this.#mutex(async () => {
      // While Consul hangs, the requests that visitors have given up must not pile up.
      signal?.throwIfAborted();
      if (this.#snapshot === undefined || (await this.#isOutdated(this.#snapshot)))
        this.#snapshot = await this.#readSnapshot();
      const { overview, draw, drawn } = this.#snapshot;
      const policy = overview.policies.includes(wanted) ? wanted : overview.policies[0];
      const result = drawn.get(policy) ?? (await draw(policy));
      drawn.set(policy, result);
      return result;
    });
  }

  /** An operator who resumes the moves expects to see that at once, however large the cluster is. */
  async #isOutdated(snapshot: Snapshot): Promise<boolean> {
    const { stored, clock } = this.deps;
    if (clock.monoMs() >= snapshot.expiresAtMs) return true;
    if (snapshot.overview.pause === undefined || clock.monoMs() - snapshot.pauseReadAtMs < MIN_TTL_MS) return false;
    snapshot.pauseReadAtMs = clock.monoMs();
    return pauseStatusIn(await stored.eligibility(), clock.nowMs()) === undefined;
  }

  async #readSnapshot(): Promise<Snapshot> {
    const { stored, clock, cache, scope } = this.deps;
    const documents = await stored.eligibility();
    const nodes = (await this.deps.nodes()).filter(({ trust }) => hasVisibleValues(trust));
    const nowMs = clock.nowMs();
    const { ledger, statusOf, inputs } = leaderStateOf(documents, [], nowMs);
    const allocationsOf = allocationFinder(nodes, ledger);
    const { jobs, gaps: ofJobs, isPartial } = await this.#readJobs(clusterFactsOf(nodes, documents), allocationsOf);
    const isLeaderless = inputs.isLeaderless && documents.some(({ name }) => isLedgerKey(name));
    const gaps = isLeaderless ? [NO_LEADER_GAP, ...ofJobs] : ofJobs;

    const rankings = new Map(jobs?.flatMap((job) => job.rankings.map(({ policy, clients }) => [policy, clients])));
    const policies = policiesByInterest([...rankings.keys()], inputs.rankedNames, statusOf);
    await this.#policies.close(policies);
    const clients = [...rankings.values()].flat();
    const sites = sitesOf({ nodes, clients, nowMs }, cache);
    const warned = withLossyZones(nodesWithWarnings(nodes, nowMs, cache), sites.lossyBoundaries, nodes, clients);
    const decide = (policy: string) => this.#decide(policy, statusOf(policy), { nodes, sites, nowMs });
    const decisions = new Map<string, Decision>();
    for (const policy of rankings.keys()) {
      const decision = await decide(policy);
      if (decision !== undefined) decisions.set(policy, decision);
    }

    const leader = leaderStateOf(documents, jobs === undefined ? policies : [...rankings.keys()], nowMs);
    const explaining = {
      ...leader.inputs,
      nodes,
      sites,
      warned,
      badClientIds: badClientIds({ nodes, nowMs, ...(cache && { links: cache.links(nodes, nowMs) }) }),
      decisions,
      nearClients: nearClientsByPolicy(rankings, { ...leader.inputs, nodes, decisions, warned }),
      incomparable: policies,
      sourceArguments: [],
    };
    const groups =
      jobs?.flatMap((job) => groupsOf(job, explaining, allocationsOf, isPartial)) ??
      groupsInLedger(nodes, leader, allocationsOf);
    const overview: Snapshot["overview"] = {
      policies,
      scope: jobs === undefined ? "none" : scope,
      gaps,
      isLeaderless,
      pause: pauseStatusIn(documents, nowMs),
      pauses: inputs.pauses,
      rows: groups.map(({ row }) => row).sort((a, b) => urgencyOf(a) - urgencyOf(b) || compareNames(a.label, b.label)),
      moves: movesOf(documents, ledger, new Map(groups.map(({ name, row }) => [groupKey(name), row.label]))),
    };
    const draw = async (policy: string | undefined): Promise<PagePlacement> => {
      const common = { policy, nodes, sites, warned, groups };
      if (policy === undefined)
        return { ...overview, picture: pictureOf({ ...common, status: undefined, decision: undefined, clients: [] }) };
      const [status, decision] = [statusOf(policy), decisions.get(policy) ?? (await decide(policy))];
      const ranks = await this.#nomad.ranks(policy).catch(asNomadError);
      const rankGaps = ranks instanceof NomadError ? [nomadGap("the ranks", "node:read", ranks)] : [];
      return {
        ...overview,
        gaps: [...gaps, ...rankGaps, ...targetGaps(status)],
        picture: pictureOf({ ...common, status, decision, clients: ranks instanceof NomadError ? [] : ranks }),
      };
    };
    const ttlMs = Math.max(MIN_TTL_MS, TTL_PER_NODE_MS * nodes.length + TTL_PER_GROUP_MS * groups.length);
    return { expiresAtMs: clock.monoMs() + ttlMs, pauseReadAtMs: clock.monoMs(), overview, draw, drawn: new Map() };
  }

  /** `jobs` is undefined if Nomad cannot be read. */
  async #readJobs(facts: ClusterFacts, allocationsOf: AllocationFinder) {
    const known = await this.#nomad.jobs(facts.selection);
    const unread = { jobs: undefined, gaps: jobGaps(known), isPartial: true };
    if (known.jobs === undefined) return unread;
    try {
      const unreported = await workloadGaps(facts.nodes, this.#nomad);
      const jobs = await completeJobs(known.jobs, this.#nomad, facts, allocationsOf);
      return { jobs, gaps: [...jobGaps(known), ...unreported], isPartial: unreported.length > 0 };
    } catch (error) {
      return { ...unread, gaps: [nomadGap("the jobs", "node:read and read-job", asNomadError(error))] };
    }
  }

  /** Returns undefined for a WebAssembly module, which has no value to show, and so is never run here. */
  async #decide(
    policy: string,
    status: RankStatus | undefined,
    cluster: { nodes: NodeView[]; sites: Sites; nowMs: number },
  ) {
    const spawn = await this.#policies.open(policy).catch((error: unknown) => {
      // The leader's status names a policy that is gone or invalid.
      if (error instanceof PlacementError) return undefined;
      throw error;
    });
    return (
      spawn?.policy && decideForRanks({ ...cluster, policies: { spawn }, services: servicesOf(status?.targets ?? []) })
    );
  }
}

/** A visitor most likely looks for a policy with jobs, and then for one with a database. */
function policiesByInterest(
  used: readonly string[],
  ranked: readonly string[],
  statusOf: LeaderState["statusOf"],
): string[] {
  const interest = (name: string) =>
    (used.includes(name) ? 2 : 0) + (statusOf(name)?.targets?.some(({ problem }) => !problem) ? 1 : 0);
  return [...new Set([...used, ...ranked.filter((name) => !isPattern(name))])]
    .sort()
    .sort((a, b) => interest(b) - interest(a));
}
