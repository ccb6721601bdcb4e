/** Reads from Nomad where a user's job runs, and the ranks by the policies that it names. */
import { isDeepStrictEqual } from "node:util";
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal, type NomadCallOptions } from "../../../agents/nomad/api.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { NomadClient } from "../../../agents/nomad/steering/clients.js";
import type { DeployingGroups } from "../../../agents/nomad/steering/health.js";
import { hasMoveMode } from "../../../agents/nomad/steering/move-keys.js";
import { isIbrlJob, type Selection, skipText, withSelection } from "../../../agents/nomad/steering/selection.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import { type JobName, toJobName } from "../../../agents/nomad/job-name.js";
import { type NodeRequirement, requirementsByGroup } from "../../../agents/nomad/node-filters.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { isTrusted, type NodeView } from "../../../beacon/trust/node-view.js";
import type { StoredDocument } from "../../placement/stored-records.js";
import { LOAN_KEY } from "../ranks/loans/mark.js";
import { isGood, RANK, type RankedClient, rankKey, sideKey } from "../ranks/rank.js";
import { evictionModeOf } from "../planner/goals.js";
import {
  NO_POLICY,
  policiesOf,
  reasonNotToFollow,
  reasonNotToRebalance,
  rebalanceModeOf,
} from "../planner/jobs/movable-groups.js";
import { risksOfMoving } from "../moves/allocation-rules.js";
import type { DependentJobs } from "../moves/dependent-jobs.js";
import { type JobState, stalledUpdate } from "../moves/stalled-update.js";
import { type GroupObstacle, stayText } from "../moves/stay-reason.js";
import { canCancelRanks, ownRulesOf } from "../planner/jobs/own-blocks.js";
import { hasSideSpread, renderedBlocksOf } from "../planner/jobs/rendered-blocks.js";
import type { HealthReader } from "../health/health-reader.js";
import { allowedClients } from "./allowed-nodes.js";
import { groupHealth } from "./group-health.js";
import { leaderStateOf } from "./leader-state.js";
import { clientsByPolicy, type LayoutInputs, layoutOf, needsProperties } from "./row/layout.js";
import { keyWarnings } from "./warnings/key-warnings.js";
import { callerWarning, earlyEndWarnings, uncheckedServices } from "./warnings/move-warnings.js";
import { propertyLimitWarnings } from "./warnings/property-limits.js";
import type { ClientRank, RankedGroup, RankedJob } from "./ranked-job.js";

export interface RankedJobReaderDeps {
  steering: Pick<NomadSteering, "job" | "allocations" | "client" | "clients" | "clientsWithMeta" | "deployingGroups">;
  userJobs: Pick<NomadUserJobs, "clientsOutside" | "unpromotedCanaries">;
  /** Without it, no allocation's health is read. */
  health?: HealthReader | undefined;
  dependents: Pick<DependentJobs, "obstacles">;
  /** Takes the place of readClientRanks(), for a caller that caches the ranks. */
  ranks?: (policy: string) => Promise<ClientRank[]>;
}

/** What IBRL knows beyond Nomad. */
export interface ClusterFacts {
  /** The leader's selection. */
  selection: Selection;
  /** True if the leader may take an instance out of Consul's rotation, in place of a shutdown_delay. */
  mayMark: boolean;
  /** The sidecars sign their zones, which can come from Consul's metadata. */
  nodes: readonly NodeView[];
}

/** `documents` is the result of `StoredRecords.eligibility()`. Throws LedgerError. */
export function clusterFactsOf(nodes: readonly NodeView[], documents: readonly StoredDocument[]): ClusterFacts {
  const { selection, mayMark } = leaderStateOf(documents, [], Date.now());
  return { nodes, selection, mayMark };
}

export type ClientsById = Map<string, Promise<NomadClient | undefined>>;

const MAX_CONCURRENT_READS = 4;
const NOT_DEPLOYING: DeployingGroups = { all: [], unplaced: [] };

const poolOf = ({ pool }: MovableJob) => pool || "default";

/** The jobs of one reader share its reads of the clients, so use it for only one request. */
export class RankedJobReader {
  readonly #ranksByPolicy = new Map<string, Promise<ClientRank[]>>();
  readonly #clientsByPolicy = new Map<string, Promise<Map<string, RankedClient>>>();
  readonly #excludedByFilter = new Map<string, Promise<readonly string[] | undefined>>();
  readonly #properties = new Map<string, ReadonlyMap<string, string> | undefined>();
  #allClients: Promise<ClientRank[]> | undefined;
  #sidecarsById: Map<string | undefined, NodeView> | undefined;

  /** Readers can share `clientsById`, because each client's attributes and metadata cost a request. */
  constructor(
    private readonly deps: RankedJobReaderDeps,
    private readonly facts: ClusterFacts = clusterFactsOf([], []),
    private readonly clientsById: ClientsById = new Map(),
  ) {}

  /** Returns undefined if Nomad has no such job. Rejects with NomadError. */
  async read(name: JobName): Promise<RankedJob | undefined> {
    const { steering, health } = this.deps;
    const read = await undefinedOnError("not-found", steering.job(name));
    if (read === undefined) return undefined;
    const job = withSelection({ ...read, ...name }, this.facts.selection);
    const allocations = await steering.allocations(name);
    return this.#describe({ job, allocations, deploying: await steering.deployingGroups(name) }, health);
  }

  /**
   * Completes a job from a list of all jobs, whose allocations need no task states. Only a job that IBRL may move costs
   * further requests, for its health. Rejects with NomadError.
   */
  async complete(listed: MovableJob, running: readonly GroupAllocation[], deploying = NOT_DEPLOYING) {
    const job = withSelection(listed, this.facts.selection);
    const health = job.isService && [...job.groups.values()].some(wantsMoves) ? this.deps.health : undefined;
    const allocations = health ? await this.deps.steering.allocations(job) : running;
    return this.#describe({ job, allocations, deploying }, health);
  }

  async #describe({ job, allocations: all, deploying }: JobState, health?: HealthReader): Promise<RankedJob> {
    const live = all.filter(({ isLive }) => isLive);
    // Only a service keeps `count` allocations running, and has Nomad judge their health.
    const isJudged = job.isService && !job.isStopped;
    const healthOf = await health?.read(job, isJudged ? live : []);
    const canaries = deploying.all.length === 0 ? undefined : await this.deps.userJobs.unpromotedCanaries(job);
    const requirements = requirementsByGroup(job.document);
    const { mayMark } = this.facts;
    const groups = [];
    for (const [groupName, group] of job.groups) {
      const policies = policiesOf(group);
      const hasOptedIn = group.followsRanks || group.isDryRun;
      const mayMove = wantsMoves(group) && job.isService;
      // All obstacles are named at once, so that one deployment can remove them.
      const risks = mayMove ? await this.#risks({ job, allocations: live, deploying }, groupName, group) : [];
      // Advice on how a group may move is premature while Nomad cannot place it.
      const unplaced = deploying.unplaced.includes(groupName) ? risks[0] : undefined;
      const obstacle = unplaced ?? reasonNotToFollow(job, group, mayMark) ?? risks.find(holdsUrgentMoves);
      // Selecting the job would give the leader the right to mark.
      const againstRebalancing = unplaced ?? reasonNotToRebalance(job, group, mayMark || !mayMove) ?? risks[0];
      const named = hasOptedIn && policies.length > 0 ? obstacle : againstRebalancing;
      const furtherRisks = risks.filter((risk) => !isDeepStrictEqual(risk, named));
      const judged = isJudged ? all.filter((one) => one.group === groupName) : [];
      const members = judged
        .filter(({ isLive }) => isLive)
        .flatMap((one) => (healthOf ? { allocationId: one.id, node: one.clientName, ...healthOf(one) } : []));
      const { services } = group;
      const isDeploying = deploying.all.includes(groupName);
      const ofKeys = isIbrlJob(job) ? [] : keyWarnings(job.document, groupName);
      const hasChoice = policies.length > 0 || (isJudged && group.count > 1);
      const ranked = {
        name: groupName,
        policies,
        ...omitUndefined({
          reasonNotToFollow: obstacle && stayText(obstacle, Date.now()),
          obstacleCode: obstacle?.code,
          callerWarning: mayMove && named === undefined ? callerWarning(members) : undefined,
          canaries: canaries?.get(groupName),
          blocks: renderedBlocksOf(group),
        }),
        ...(isJudged && { count: group.count }),
        ...groupHealth(isJudged ? group.count : 0, judged, (one) => healthOf?.(one).problem),
        keyWarnings: ofKeys,
        warnings: [
          ...ofKeys.map(({ text }) => text),
          ...furtherRisks.map((risk) => stayText(risk, Date.now())),
          ...(mayMove ? earlyEndWarnings(job, groupName) : []),
        ],
        hasOptedIn,
        isDeploying,
        ...(group.isDryRun && { isDryRun: true }),
        crossesDatacenters: group.crossesDatacenters,
        keepsDatacenter: group.keepsDatacenter,
        usesNomadRegistry: services.some(({ provider }) => provider === "nomad"),
        uncheckedServices: isJudged ? uncheckedServices(services) : [],
        hasSideSpread: hasSideSpread(group),
        ownRules: ownRulesOf(group),
        canCancelRanks: canCancelRanks(group),
        requirements: hasChoice ? await this.#judge(requirements.get(groupName) ?? []) : [],
      };
      const allowedIds = hasChoice ? await this.#allowedIds(job, ranked) : [];
      if (isJudged && policies.length > 0) ranked.warnings.push(...(await this.#limitWarnings(job, group, allowedIds)));
      const { uneven, ...placed } = await this.#readLayout({ job, groupName, group, live, allowedIds, isDeploying });
      const rebalancing = { ...rebalancingOf(job, group, againstRebalancing), ...omitUndefined({ uneven }) };
      groups.push({ ...ranked, ...placed, rebalancing });
    }
    const rankings = [];
    for (const policy of new Set(groups.flatMap(({ policies }) => policies))) {
      rankings.push({ policy, clients: await this.#ranks(policy) });
    }
    const { isParent, datacenters, crossesDatacenters } = job;
    return { ...toJobName(job), isParent, datacenters, pool: poolOf(job), crossesDatacenters, groups, rankings };
  }

  /** Lists what keeps a group that has opted in from moving, until its owner acts. */
  async #risks(state: JobState, name: string, group: MovableGroup): Promise<GroupObstacle[]> {
    const restarts = await this.deps.dependents.obstacles(state.job, name);
    return [stalledUpdate(state, name) ?? [], risksOfMoving(group, this.facts.mayMark), restarts].flat();
  }

  #limitWarnings(job: MovableJob, group: MovableGroup, allowedIds: readonly string[]): Promise<string[]> {
    return propertyLimitWarnings(job, group, {
      allowedIds,
      propertyOf: async (id, attribute) => (await this.#client(id))?.properties.get(attribute),
      excludedBy: (filter) => this.#excludedBy(filter),
    });
  }

  /** Nomad's list has no metadata, so each client costs a request, unless its sidecar tells enough. */
  async #readLayout(given: Omit<LayoutInputs, "clients" | "propertiesOf" | "sidecarOf">) {
    const { group, live, allowedIds } = given;
    const needsAll = needsProperties(group);
    const ids = new Set([...(group.count > 1 ? allowedIds : []), ...live.map(({ clientId }) => clientId)]);
    const missing = [...ids].filter((id) => !this.#properties.has(id) && (needsAll || !this.#sidecarOf(id)));
    await forEachConcurrently(missing, MAX_CONCURRENT_READS, async (id) => {
      this.#properties.set(id, (await this.#client(id))?.properties);
    });
    const [policy = NO_POLICY] = policiesOf(group);
    const clients = await this.#clientsByPolicy.getOrInsertComputed(policy, async () =>
      clientsByPolicy(await this.#listClients(), policy, policy === NO_POLICY ? [] : await this.#ranks(policy)),
    );
    const propertiesOf = (id: string) => this.#properties.get(id);
    return layoutOf({ ...given, clients, propertiesOf, sidecarOf: (id) => this.#sidecarOf(id) });
  }

  #sidecarOf(clientId: string): NodeView | undefined {
    this.#sidecarsById ??= new Map(
      this.facts.nodes.filter(({ trust }) => isTrusted(trust)).map((node) => [node.state?.record.nomadNodeId, node]),
    );
    return this.#sidecarsById.get(clientId);
  }

  /** A client without a rank can take an allocation too. */
  async #allowedIds(job: MovableJob, group: Pick<RankedGroup, "requirements">): Promise<string[]> {
    const clients = await this.#listClients();
    return allowedClients({ job: { ...job, pool: poolOf(job) }, group, clients }).map(({ id }) => id);
  }

  #listClients(): Promise<ClientRank[]> {
    return (this.#allClients ??= this.deps.steering
      .clients()
      .then((all) => all.map((one) => ({ isSchedulable: one.isReady && one.isEligible, rank: RANK.noData, ...one }))));
  }

  #client(id: string): Promise<NomadClient | undefined> {
    return this.clientsById.getOrInsertComputed(id, () => undefinedOnError("not-found", this.deps.steering.client(id)));
  }

  #ranks(policy: string): Promise<ClientRank[]> {
    return this.#ranksByPolicy.getOrInsertComputed(
      policy,
      () => this.deps.ranks?.(policy) ?? readClientRanks(this.deps.steering, policy),
    );
  }

  async #judge(requirements: readonly NodeRequirement[]): Promise<RankedGroup["requirements"]> {
    const judged = [];
    for (const { name, constraint, filter } of requirements) {
      const excludedIds = await this.#excludedBy(filter);
      judged.push({ name, ...omitUndefined({ constraint, excludedIds }) });
    }
    return judged;
  }

  /** Returns undefined if Nomad refuses the filter, as it does for an invalid regular expression. */
  async #excludedBy(filter: string | undefined): Promise<readonly string[] | undefined> {
    if (filter === undefined) return undefined;
    return this.#excludedByFilter.getOrInsertComputed(filter, () =>
      this.deps.userJobs.clientsOutside(filter).catch((error: unknown) => {
        if (isRefusal(error)) return undefined;
        throw error;
      }),
    );
  }
}

function holdsUrgentMoves({ code }: GroupObstacle): boolean {
  return code !== "unknown-lookup";
}

function wantsMoves(group: MovableGroup): boolean {
  return group.followsRanks || group.isDryRun || rebalanceModeOf(group) !== undefined;
}

function rebalancingOf(job: MovableJob, group: MovableGroup, obstacle: GroupObstacle | undefined) {
  const { hasRebalanceKey } = group;
  const selection = isIbrlJob(job) ? "ibrl-job" : group.selection;
  const isAsked = hasRebalanceKey || selection === "selected" || selection === "excepted";
  const reasonFor = (code: string | undefined) => {
    const text = isAsked || code === undefined ? undefined : skipText(code, job);
    return code === undefined || text === undefined ? undefined : { code, text };
  };
  return {
    hasKey: hasRebalanceKey,
    isTurnedOff: isAsked && !hasMoveMode(group),
    ...omitUndefined({
      mode: rebalanceModeOf(group),
      leavesIneligible: evictionModeOf(group) === "true" || undefined,
      skipped: reasonFor(selection),
      doubt: reasonFor(selection === "unmatched" ? group.doubt : undefined),
      obstacle: obstacle && stayText(obstacle, Date.now()),
      obstacleCode: obstacle?.code,
    }),
  };
}

/**
 * Lists the clients that have a rank, the best first. It makes nine Nomad requests: one for each of the seven ranks,
 * one for the clients with borrowed ranks, and one for those on the far side.
 */
export async function readClientRanks(
  nomad: Pick<NomadSteering, "clientsWithMeta">,
  policy: string,
  options?: NomadCallOptions,
): Promise<ClientRank[]> {
  const ranked: ClientRank[] = [];
  const borrowers = new Set((await nomad.clientsWithMeta(LOAN_KEY, undefined, options)).map(({ id }) => id));
  const far = new Set((await nomad.clientsWithMeta(sideKey(policy), "far", options)).map(({ id }) => id));
  for (const rank of Object.values(RANK)) {
    const clients = await nomad.clientsWithMeta(rankKey(policy), String(rank), options);
    for (const { id, name, pool, datacenter, isReady, isEligible } of clients)
      ranked.push({
        id,
        name,
        pool,
        datacenter,
        isSchedulable: isReady && isEligible,
        rank,
        ...(isGood(rank) && borrowers.has(id) && { isBorrowed: true }),
        ...(isGood(rank) && far.has(id) && { isFar: true }),
      });
  }
  return ranked;
}
