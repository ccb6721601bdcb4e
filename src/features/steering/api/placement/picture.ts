/** Joins the nodes, the jobs and the leader's documents into the picture of one policy, or of none. It does no I/O. */
import { groupByKey } from "../../../../base/group-by.js";
import { isCurrent, type NodeView } from "../../../../beacon/trust/node-view.js";
import type { Decision } from "../../../../policy/decide.js";
import { mainValueText } from "../../../../policy/explain/why.js";
import { selectorName } from "../../../../policy/file/service-selector.js";
import { selectorsOf } from "../../../placement/targets/target.js";
import type { ClientRank } from "../../explain/ranked-job.js";
import type { RankStatus } from "../../ranks/rank-status.js";
import type { Sites } from "../../sites/site-latencies.js";
import type { Picture } from "./fields.js";
import type { ShownGroup } from "./groups.js";
import { type NodeInZone, zonesOf } from "./zones.js";

export interface PictureInput {
  policy: string | undefined;
  status: RankStatus | undefined;
  /** The trusted nodes of this cluster. */
  nodes: readonly NodeView[];
  sites: Sites;
  /** The network fault of each node that has one. */
  warned: ReadonlyMap<string, string>;
  /** The policy's scores, with the target where the leader has located it. Undefined for a WebAssembly module, or if the policy is gone. */
  decision: Decision | undefined;
  groups: readonly ShownGroup[];
  /** The clients that have a rank by the policy. */
  clients: readonly ClientRank[];
}

export function pictureOf(input: PictureInput): Picture {
  const { policy, status, groups, sites } = input;
  const target = status?.targets?.find(({ problem }) => problem === undefined);
  const places = target?.places.filter(({ how }) => how !== "unknown") ?? [];
  const drawn = groups.filter(({ row }) => row.policy === policy || row.policy === null);
  return {
    policy,
    target: target && selectorName(target.selector),
    zones: zonesOf(rankedNodes(drawn, input), places, sites),
    status,
  };
}

/** Lists the Nomad clients, including those that have a rank but no sidecar. */
function rankedNodes(groups: readonly ShownGroup[], { nodes, clients, decision, warned }: PictureInput): NodeInZone[] {
  const allocations = groupByKey(
    groups.flatMap(({ row: { label }, allocations: all }) => all.map((one) => ({ ...one, label }))),
    ({ node }) => node,
  );
  const clientsById = new Map(clients.map((client) => [client.id, client]));
  const viewsById = new Map(
    nodes.flatMap((view) => (view.state?.record.nomadNodeId ? [[view.state.record.nomadNodeId, view]] : [])),
  );
  // A policy with a target shows each zone's round trip instead.
  const hasTarget = selectorsOf({ spawn: decision?.applied.at(-1)?.evaluator }).length > 0;
  const hasLabels = nodes.some(({ state }) => state?.record.zone !== undefined);
  return [...new Set([...viewsById.keys(), ...clientsById.keys()])].map((id) => {
    const [view, client] = [viewsById.get(id), clientsById.get(id)];
    const name = view?.name ?? client?.name ?? id;
    // If the cluster uses zone labels, a client without a sidecar has an unknown zone, because sidecars report the labels.
    const datacenter = view === undefined && hasLabels ? undefined : client?.datacenter;
    return {
      name,
      zone: view?.state?.record.zone ?? datacenter ?? "",
      rank: client?.rank,
      isBorrowed: client?.isBorrowed,
      value: decision === undefined || hasTarget ? undefined : mainValueText(decision, name),
      fault: view === undefined || isCurrent(view) ? warned.get(name) : "does not answer",
      allocations: allocations.get(name) ?? [],
    };
  });
}
