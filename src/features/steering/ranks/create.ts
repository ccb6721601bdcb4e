/** Builds the keeper of the ranks from its parts. */
import { outageHidesNodeStates } from "../../../beacon/diagnosis/verdict.js";
import type { NodeView } from "../../../beacon/trust/node-view.js";
import type { Core } from "../../../feature.js";
import type { WasmHostOptions } from "../../../policy/wasm/wasm-host.js";
import { storedRecordsInConsul } from "../../placement/stored-records.js";
import type { PlacementConfig } from "../../placement/config.js";
import { ClientMetadata } from "./client-metadata.js";
import { NamedPolicies } from "./named-policies.js";
import { RankKeeper, type RankKeeperDeps } from "./rank-keeper.js";

interface LeaderParts extends Pick<RankKeeperDeps, "leads" | "stillLeads"> {
  nodes: () => Promise<NodeView[]>;
  wasm: WasmHostOptions;
}

export function createRankKeeper(
  { agents, view, runtime }: Core,
  { settings, metrics, clusterPolicy }: PlacementConfig,
  { nodes, wasm, leads, stillLeads }: LeaderParts,
): RankKeeper {
  const { consul, nomad, consulHealth } = agents;
  const { clock, logger } = runtime;
  return new RankKeeper({
    names: settings.rankedPolicies,
    policies: new NamedPolicies({ stored: storedRecordsInConsul(consul), wasm }),
    clusterPolicy,
    metadata: new ClientMetadata({ nomad, clock }),
    consul,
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
