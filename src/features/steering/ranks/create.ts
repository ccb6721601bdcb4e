/** Builds the keeper of the ranks from its parts. */
import { outageHidesNodeStates } from "../../../beacon/diagnosis/verdict.js";
import type { Core } from "../../../feature.js";
import { storedRecordsInConsul } from "../../placement/stored-records.js";
import type { Placement } from "../../placement/create.js";
import { ClientMetadata } from "./client-metadata.js";
import { NamedPolicies } from "./policies/named-policies.js";
import { RankKeeper, type RankKeeperDeps } from "./rank-keeper.js";

export function createRankKeeper(
  { agents, view, runtime }: Core,
  { settings, clusterPolicy, nodes, wasm }: Placement,
  { metrics, leads, stillLeads }: Pick<RankKeeperDeps, "metrics" | "leads" | "stillLeads">,
): RankKeeper {
  const { consul, nomad, consulHealth } = agents;
  const { clock, logger } = runtime;
  return new RankKeeper({
    names: settings.rankedPolicies,
    policies: new NamedPolicies({ stored: storedRecordsInConsul(consul), wasm }),
    clusterPolicy,
    metadata: new ClientMetadata({ nomad, clock }),
    consul,
    userJobs: nomad.userJobs,
    nodes: async () => {
      const views = await nodes();
      const outages = view.outages();
      return outages.some((outage) => outageHidesNodeStates(outage, outages)) ? undefined : views;
    },
    cache: view.cache,
    leads,
    stillLeads,
    onRound: consulHealth.health("nomad ranks").onResult,
    clock,
    metrics,
    logger,
  });
}
