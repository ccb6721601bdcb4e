/** Serves /page/placement. All visitors share its reads of Consul and Nomad, and it reads nothing without a visitor. */
import pLimit from "p-limit";
import { NomadError } from "../../../../agents/nomad/api.js";
import { READ_METHODS, type Routes } from "../../../../api/server/http-route.js";
import type { ClusterCache } from "../../../../beacon/quality/cluster-cache.js";
import { hasVisibleValues, type NodeView } from "../../../../beacon/trust/node-view.js";
import { nodesWithWarnings } from "../../../../policy/node-warnings.js";
import { PlacementError } from "../../../placement/placement-error.js";
import type { StoredDocument, StoredRecords } from "../../../placement/stored-records.js";
import { selectorsOf, servicesOf } from "../../../placement/targets/target.js";
import { leaderStateOf } from "../../explain/leader-state.js";
import type { RankedJob } from "../../explain/ranked-job.js";
import { NamedPolicies } from "../../ranks/policies/named-policies.js";
import { isPattern } from "../../ranks/policies/ranked-names.js";
import { decideForRanks, sitesOf } from "../../ranks/standings.js";
import { withLossyZones } from "../../explain/lossy-zones.js";
import { forPage } from "../ranking-routes.js";
import type { PagePlacement } from "./fields.js";
import { jobGaps, nomadGap, targetGaps, workloadGaps } from "./gaps.js";
import { type KnownJobs, NomadCache, type NomadCacheDeps } from "./nomad-cache.js";
import { pictureOf } from "./picture.js";
import { rebalancedGroups } from "./rebalanced.js";

export interface PlacementRouteDeps extends NomadCacheDeps {
  stored: Pick<StoredRecords, "policies" | "policy" | "policyBytes" | "eligibility">;
  /** Lists the nodes of this cluster. */
  nodes: () => Promise<NodeView[]>;
  cache?: ClusterCache;
}

/** One reading of the cluster, with the pictures that visitors have asked for since. */
interface Snapshot {
  expiresAtMs: number;
  nodes: NodeView[];
  documents: StoredDocument[];
  known: KnownJobs;
  policies: string[];
  rebalanced: PagePlacement["rebalanced"];
  drawn: Map<string, Pick<PagePlacement, "picture" | "gaps">>;
}

const MIN_TTL_MS = 1_500;
/** The cost of a picture grows with the cluster. */
const TTL_PER_NODE_MS = 10;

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
      if (this.#snapshot === undefined || this.deps.clock.monoMs() >= this.#snapshot.expiresAtMs)
        this.#snapshot = await this.#readSnapshot();
      const { policies, rebalanced, known, drawn } = this.#snapshot;
      const scope = known.jobs === undefined ? "none" : this.deps.scope;
      const policy = policies.includes(wanted) ? wanted : policies[0];
      if (policy === undefined) return { policies, rebalanced, scope, gaps: jobGaps(known) };
      const result = drawn.get(policy) ?? (await this.#draw(policy, this.#snapshot));
      drawn.set(policy, result);
      return { policies, rebalanced, scope, ...result };
    });
  }

  async #readSnapshot(): Promise<Snapshot> {
    const { stored, clock } = this.deps;
    const known = await this.#nomad.jobs();
    const documents = await stored.eligibility();
    const nodes = (await this.deps.nodes()).filter(({ trust }) => hasVisibleValues(trust));
    const leader = leaderStateOf(documents, [], clock.nowMs());
    const { statusOf, inputs } = leader;
    const rebalanced = rebalancedGroups(known.jobs ?? [], nodes, leader);
    const used = new Set(known.jobs?.flatMap(policiesIn));
    // A visitor most likely looks for a policy with jobs, and then for one with a database.
    const interest = (name: string) =>
      (used.has(name) ? 2 : 0) + (statusOf(name)?.targets?.some(({ problem }) => !problem) ? 1 : 0);
    const names = new Set([...used, ...inputs.rankedNames.filter((name) => !isPattern(name))]);
    const policies = [...names].sort().sort((a, b) => interest(b) - interest(a));
    await this.#policies.close(policies);
    const expiresAtMs = clock.monoMs() + Math.max(MIN_TTL_MS, TTL_PER_NODE_MS * nodes.length);
    return { expiresAtMs, nodes, documents, known, policies, rebalanced, drawn: new Map() };
  }

  async #draw(policy: string, { nodes, documents, known }: Snapshot) {
    const { clock, cache } = this.deps;
    const ranks = await this.#nomad.ranks(policy);
    const clients = ranks instanceof NomadError ? [] : ranks;
    const nowMs = clock.nowMs();
    const sites = sitesOf({ nodes, clients, nowMs }, cache);
    const spawn = await this.#policies.open(policy).catch((error: unknown) => {
      // The leader's status names a policy that is gone or invalid.
      if (error instanceof PlacementError) return undefined;
      throw error;
    });
    const leader = leaderStateOf(documents, [policy], nowMs);
    const services = servicesOf(leader.statusOf(policy)?.targets ?? []);
    // A WebAssembly module has no value to show, so it is never run here.
    const decision = spawn?.policy && (await decideForRanks({ nodes, policies: { spawn }, services, sites, nowMs }));
    const jobs = known.jobs?.filter((job) => policiesIn(job).includes(policy));
    const warned = withLossyZones(nodesWithWarnings(nodes, nowMs, cache), sites.lossyBoundaries, nodes, clients);
    return {
      picture: pictureOf({ policy, nodes, sites, warned, decision, leader, jobs, clients }),
      gaps: [
        ...jobGaps(known),
        ...(ranks instanceof NomadError ? [nomadGap("the ranks", "node:read", ranks)] : []),
        ...workloadGaps(nodes, clients),
        ...targetGaps(selectorsOf({ spawn }), leader.statusOf(policy)),
      ],
    };
  }
}

function policiesIn({ groups }: RankedJob): string[] {
  return groups.flatMap(({ policies }) => policies);
}
