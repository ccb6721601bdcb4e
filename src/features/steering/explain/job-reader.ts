/** Reads from Nomad where a user's job runs, and the ranks by the policies that it names. */
import { isDeepStrictEqual } from "node:util";
import { undefinedOnError } from "../../../agents/agent-error.js";
import { isRefusal, type NomadCallOptions } from "../../../agents/nomad/api.js";
import type { GroupAllocation } from "../../../agents/nomad/steering/allocations.js";
import type { NomadSteering } from "../../../agents/nomad/steering/calls.js";
import type { ListedClient, NomadClient } from "../../../agents/nomad/steering/clients.js";
import type { MovableGroup, MovableJob } from "../../../agents/nomad/steering/jobs.js";
import type { JobName } from "../../../agents/nomad/job-name.js";
import { type NodeRequirement, requirementsByGroup } from "../../../agents/nomad/node-filters.js";
import type { NomadUserJobs } from "../../../agents/nomad/user-jobs.js";
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import { LOAN_KEY } from "../ranks/loans/mark.js";
import { isGood, isRankOrSide, RANK, type RankedClient, rankKey, type Side, sideKey } from "../ranks/rank.js";
import {
  NO_POLICY,
  policiesOf,
  reasonNotToFollow,
  reasonNotToRebalance,
  rebalanceModeOf,
} from "../planner/jobs/movable-groups.js";
import { findUnevenness } from "../planner/rebalance/unevenness.js";
import { risksOfMoving } from "../moves/allocation-rules.js";
import type { DependentJobs } from "../moves/dependent-jobs.js";
import { type JobState, stalledUpdate } from "../moves/stalled-update.js";
import { type GroupObstacle, stayText } from "../moves/stay-reason.js";
import { canCancelRanks, ownRulesOf } from "../planner/jobs/own-blocks.js";
import { hasSideSpread, renderedBlocksOf } from "../planner/jobs/rendered-blocks.js";
import type { HealthReader } from "../health/health-reader.js";
import { allowedClients } from "./allowed-nodes.js";
import { groupHealth } from "./group-health.js";
import { keyWarnings } from "./warnings/key-warnings.js";
import { callerWarning, earlyEndWarnings, uncheckedServices } from "./warnings/move-warnings.js";
import { propertyLimitWarnings } from "./warnings/property-limits.js";
import type { ClientRank, RankedGroup, RankedJob } from "./ranked-job.js";

export interface RankedJobReaderDeps {
  steering: Pick<NomadSteering, "job" | "allocations" | "client" | "clients" | "clientsWithMeta" | "deployingGroups">;
  userJobs: Pick<NomadUserJobs, "clientsOutside" | "unpromotedCanaries">;
  health: HealthReader;
  dependents: Pick<DependentJobs, "obstacles">;
}

export type ClientsById = Map<string, Promise<NomadClient | undefined>>;

const CLIENT_ID = "${node.unique.id}";
const DATACENTER = "${node.datacenter}";
const MAX_CONCURRENT_READS = 4;

const poolOf = ({ pool }: MovableJob) => pool || "default";

/** The jobs of one reader share its reads of the clients, so use it for only one request. */
export class RankedJobReader {
  readonly #ranksByPolicy = new Map<string, Promise<ClientRank[]>>();
  readonly #excludedByFilter = new Map<string, Promise<readonly string[] | undefined>>();
  #allClients: Promise<ListedClient[]> | undefined;

  /** Readers can share `clientsById`, because each client's attributes and metadata cost a request. */
  constructor(
    private readonly deps: RankedJobReaderDeps,
    private readonly clientsById: ClientsById = new Map(),
  ) {}

  /** Returns undefined if Nomad has no such job. Rejects with NomadError. */
  async read(name: JobName): Promise<RankedJob | undefined> {
    const { steering, userJobs, health } = this.deps;
    const job = await undefinedOnError("not-found", steering.job(name));
    if (job === undefined) return undefined;
    const all = await steering.allocations(name);
    const live = all.filter(({ isLive }) => isLive);
    // Only a service keeps `count` allocations running, and has Nomad judge their health.
    const isJudged = job.isService && !job.isStopped;
    const healthOf = await health.read(job, isJudged ? live : []);
    const deploying = await steering.deployingGroups(name);
    const canaries = deploying.all.length === 0 ? undefined : await userJobs.unpromotedCanaries(name);
    const requirements = requirementsByGroup(job.document);
    const groups = [];
    for (const [groupName, group] of job.groups) {
      const policies = policiesOf(group);
      const hasOptedIn = group.followsRanks || group.isDryRun;
      const mode = rebalanceModeOf(group);
      const wantsMoves = (hasOptedIn || mode !== undefined) && job.isService;
      // All obstacles are named at once, so that one deployment can remove them.
      const risks = wantsMoves ? await this.#risks({ job, allocations: live, deploying }, groupName, group) : [];
      // Advice on how a group may move is premature while Nomad cannot place it.
      const unplaced = deploying.unplaced.includes(groupName) ? risks[0] : undefined;
      const obstacle = unplaced ?? reasonNotToFollow(job, group) ?? risks[0];
      const againstRebalancing = unplaced ?? reasonNotToRebalance(job, group) ?? risks[0];
      const named = hasOptedIn && policies.length > 0 ? obstacle : againstRebalancing;
      const furtherRisks = risks.filter((risk) => !isDeepStrictEqual(risk, named));
      const judged = isJudged ? all.filter((one) => one.group === groupName) : [];
      const members = judged
        .filter(({ isLive }) => isLive)
        .map((one) => ({ allocationId: one.id, node: one.clientName, ...healthOf(one) }));
      const { services } = group;
      const mayBeUneven =
        isJudged && group.count > 1 && members.length === group.count && !deploying.all.includes(groupName);
      const ranked = {
        name: groupName,
        policies,
        ...omitUndefined({
          reasonNotToFollow: obstacle && stayText(obstacle, Date.now()),
          callerWarning: wantsMoves && named === undefined ? callerWarning(members) : undefined,
          canaries: canaries?.get(groupName),
          blocks: renderedBlocksOf(group),
        }),
        ...(isJudged && { count: group.count }),
        ...groupHealth(isJudged ? group.count : 0, judged, (one) => healthOf(one).problem),
        warnings: [
          ...keyWarnings(job.document, groupName),
          ...furtherRisks.map((risk) => stayText(risk, Date.now())),
          ...(wantsMoves ? earlyEndWarnings(job, groupName) : []),
        ],
        hasOptedIn,
        isDeploying: deploying.all.includes(groupName),
        ...(group.isDryRun && { isDryRun: true }),
        crossesDatacenters: group.crossesDatacenters,
        keepsDatacenter: group.keepsDatacenter,
        usesNomadRegistry: services.some(({ provider }) => provider === "nomad"),
        uncheckedServices: isJudged ? uncheckedServices(services) : [],
        hasSideSpread: hasSideSpread(group),
        ownRules: ownRulesOf(group),
        canCancelRanks: canCancelRanks(group),
        requirements: policies.length === 0 && !mayBeUneven ? [] : await this.#judge(requirements.get(groupName) ?? []),
        copies: live.filter((one) => one.group === groupName).map(({ id, clientId }) => ({ id, clientId })),
      };
      if (isJudged && policies.length > 0) ranked.warnings.push(...(await this.#limitWarnings(job, group, ranked)));
      const rebalancing = {
        hasKey: group.hasRebalanceKey,
        ...omitUndefined({ mode, obstacle: againstRebalancing && stayText(againstRebalancing, Date.now()) }),
      };
      const { uneven, copies = ranked.copies } =
        mayBeUneven && policies.length < 2 ? await this.#balance(job, group, ranked, live) : {};
      groups.push({ ...ranked, copies, rebalancing: { ...rebalancing, ...omitUndefined({ uneven }) } });
    }
    const rankings = [];
    for (const policy of new Set(groups.flatMap(({ policies }) => policies))) {
      rankings.push({ policy, clients: await this.#ranks(policy) });
    }
    const { isParent, datacenters, crossesDatacenters } = job;
    return {
      ...name,
      isParent,
      datacenters,
      pool: poolOf(job),
      crossesDatacenters,
      hasOptedIn: job.followsRanks || job.isDryRun,
      isDeploying: deploying.all.length > 0,
      groups,
      rankings,
    };
  }

  /** Lists what keeps a group that has opted in from moving, until its owner acts. */
  async #risks(state: JobState, name: string, group: MovableGroup): Promise<GroupObstacle[]> {
    const restarts = await this.deps.dependents.obstacles(state.job, name);
    return [stalledUpdate(state, name) ?? [], risksOfMoving(group), restarts].flat();
  }

  async #limitWarnings(job: MovableJob, group: MovableGroup, ranked: RankedGroup): Promise<string[]> {
    if (group.distinctProperties.length === 0) return [];
    const { allowed } = await this.#clientsFor(job, ranked);
    return propertyLimitWarnings(job, group, {
      allowedIds: allowed.map(({ id }) => id),
      propertyOf: async (id, attribute) => (await this.#client(id))?.properties.get(attribute),
      excludedBy: (filter) => this.#excludedBy(filter),
    });
  }

  /** Applies the leader's rule to the group, but knows nothing of the nodes' health. */
  async #balance(job: MovableJob, group: MovableGroup, ranked: RankedGroup, live: readonly GroupAllocation[]) {
    const { listed, allowed } = await this.#clientsFor(job, ranked);
    const [policy = NO_POLICY] = ranked.policies;
    const ranks = new Map((policy === NO_POLICY ? [] : await this.#ranks(policy)).map((one) => [one.id, one]));
    const clients = new Map(listed.map((one) => [one.id, rankedClientOf(one, policy, ranks.get(one.id))]));
    const used = ranked.copies.flatMap(({ clientId }) => clients.get(clientId) ?? []);
    const spansDatacenters = new Set(allowed.map(({ datacenter }) => datacenter)).size > 1;
    const copies = ranked.copies.map((one) => ({
      ...one,
      ...omitUndefined({ datacenter: spansDatacenters ? clients.get(one.clientId)?.datacenter : undefined }),
    }));
    const valuesOf = await this.#valuesOf(group, [...allowed, ...used], live);
    const layout = { group, policy, used, avoided: new Set<string>(), valuesOf };
    const targets = allowed.flatMap(({ id }) => clients.get(id) ?? []);
    return { copies, uneven: findUnevenness(layout, job, { live, valuesOf }, targets) };
  }

  /** Nomad's list has no metadata, so each client is read if one of the group's own blocks needs more than the list. */
  async #valuesOf(
    group: MovableGroup,
    clients: readonly Pick<ListedClient, "id" | "datacenter">[],
    live: readonly GroupAllocation[],
  ) {
    const byId = new Map<string, ReadonlyMap<string, string> | undefined>(
      clients.map(({ id, datacenter }) => [
        id,
        new Map([
          [CLIENT_ID, id],
          [DATACENTER, datacenter],
        ]),
      ]),
    );
    const blocks = [...group.spreads, ...group.affinities, ...group.distinctProperties];
    if (blocks.some(({ attribute }) => ![CLIENT_ID, DATACENTER].includes(attribute) && !isRankOrSide(attribute))) {
      const ids = new Set([...byId.keys(), ...live.map(({ clientId }) => clientId)]);
      await forEachConcurrently([...ids], MAX_CONCURRENT_READS, async (id) => {
        byId.set(id, (await this.#client(id))?.properties);
      });
    }
    return (id: string) => (attribute: string) => byId.get(id)?.get(attribute);
  }

  /** A client without a rank can take an allocation too. */
  async #clientsFor(job: MovableJob, group: RankedGroup) {
    const all = await (this.#allClients ??= this.deps.steering.clients());
    const listed = all.map((one) => ({ ...one, isSchedulable: one.isReady && one.isEligible, rank: RANK.noData }));
    return { listed, allowed: allowedClients({ job: { ...job, pool: poolOf(job) }, group, clients: listed }) };
  }

  #client(id: string): Promise<NomadClient | undefined> {
    return cached(this.clientsById, id, () => undefinedOnError("not-found", this.deps.steering.client(id)));
  }

  #ranks(policy: string): Promise<ClientRank[]> {
    return cached(this.#ranksByPolicy, policy, () => readClientRanks(this.deps.steering, policy));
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
    return cached(this.#excludedByFilter, filter, () =>
      this.deps.userJobs.clientsOutside(filter).catch((error: unknown) => {
        if (isRefusal(error)) return undefined;
        throw error;
      }),
    );
  }
}

function rankedClientOf(client: ClientRank, policy: string, ranked: ClientRank | undefined): RankedClient {
  const ranks = new Map(ranked && [[policy, ranked.isBorrowed ? RANK.noData : ranked.rank]]);
  const sides = new Map<string, Side>(isGood(ranks.get(policy)) ? [[policy, ranked?.isFar ? "far" : "near"]] : []);
  return { ...client, node: undefined, ranks, confirmedSides: sides };
}

function cached<T>(cache: Map<string, T>, key: string, create: () => T): T {
  const value = cache.get(key) ?? create();
  cache.set(key, value);
  return value;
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
