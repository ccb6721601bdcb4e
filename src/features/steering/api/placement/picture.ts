/** Joins the nodes, the jobs and the leader's documents into the picture of one policy. It does no I/O. */
import { groupByKey } from "../../../../base/group-by.js";
import { isCurrent, type NodeView } from "../../../../beacon/trust/node-view.js";
import type { Decision } from "../../../../policy/decide.js";
import { mainValueText } from "../../../../policy/explain/why.js";
import { selectorName } from "../../../../policy/file/service-selector.js";
import { selectorsOf } from "../../../placement/targets/target.js";
import {
  adviceLines,
  groupLabel,
  obstacleLines,
  outdatedBlocksAdvice,
  repeatsPause,
  shareReasons,
} from "../../explain/group-summary.js";
import { explainJob, type GroupExplanation } from "../../explain/job-explanation.js";
import { type LeaderState, movesIn } from "../../explain/leader-state.js";
import type { ClientRank, RankedJob } from "../../explain/ranked-job.js";
import type { Sites } from "../../sites/site-latencies.js";
import { allocationFinder, type LocatedAllocation } from "./allocations.js";
import type { PolicyPicture } from "./fields.js";
import { type NodeInZone, zonesOf } from "./zones.js";

export interface PictureInput {
  policy: string;
  /** The trusted nodes of this cluster. */
  nodes: readonly NodeView[];
  sites: Sites;
  /** The network fault of each node that has one. */
  warned: ReadonlyMap<string, string>;
  /** The policy's scores, with the target where the leader has located it. Undefined for a WebAssembly module, or if the policy is gone. */
  decision: Decision | undefined;
  leader: LeaderState;
  /** The jobs that name the policy. Undefined if Nomad did not list the jobs. */
  jobs: readonly RankedJob[] | undefined;
  clients: readonly ClientRank[];
}

interface ShownGroup {
  label: string;
  total: number;
  allocations: LocatedAllocation[];
  reasons: string[];
  /** Absent if Nomad did not list the jobs. */
  explanation?: GroupExplanation;
}

export function pictureOf(input: PictureInput): PolicyPicture {
  const { policy, leader, jobs, sites } = input;
  const status = leader.statusOf(policy);
  const { pauses } = leader.inputs;
  const target = status?.targets?.find(({ problem }) => problem === undefined);
  const places = target?.places.filter(({ how }) => how !== "unknown") ?? [];
  const groups = jobs === undefined ? groupsInLedger(input) : groupsOf(jobs, input);
  const stays = groups.flatMap(({ label, reasons }) => reasons.map((reason) => ({ label, reason })));
  const explained = groups.flatMap(({ label, explanation: group }) => (group ? { label, group } : []));
  // The rebalanced groups have a list of their own.
  const advice = groups.flatMap(({ label, explanation, reasons }) =>
    explanation
      ? adviceLines({ ...explanation, rebalancingNote: null }, reasons).map((reason) => ({ label, reason }))
      : [],
  );
  return {
    policy,
    target: target && selectorName(target.selector),
    zones: zonesOf(rankedNodes(groups, input), places, sites),
    groups: jobs === undefined ? 0 : groups.length,
    total: groups.reduce((sum, { total }) => sum + total, 0),
    stays: shareReasons(stays),
    advice: [...shareReasons(advice), ...outdatedBlocksAdvice(explained)],
    pauses,
    status,
  };
}

function groupsOf(jobs: readonly RankedJob[], input: PictureInput): ShownGroup[] {
  const { policy, nodes, sites, clients, decision, warned, leader } = input;
  const allocationsOf = allocationFinder(nodes, leader.ledger);
  const decisions = new Map(decision && [[policy, decision]]);
  const inputs = { ...leader.inputs, nodes, sites, warned, decisions, incomparable: [policy], sourceArguments: [] };
  return jobs.flatMap((job) => {
    const located = new Map(job.groups.map(({ name }) => [name, allocationsOf({ ...job, group: name })]));
    const groups = job.groups.map((group) => ({
      ...group,
      copies: located.get(group.name)?.flatMap(({ id, clientId }) => (clientId ? { id, clientId } : [])) ?? [],
    }));
    const explained = explainJob({ ...job, groups, rankings: [{ policy, clients }] }, inputs);
    return explained.groups
      .filter((group) => group.policy === policy)
      .map((group) => {
        const allocations = located.get(group.group) ?? [];
        const present = allocations.filter(({ state }) => state !== "leaving" && state !== "unknown");
        return {
          label: groupLabel(explained, group),
          total: Math.max(present.length, group.count ?? 0),
          allocations,
          explanation: group,
          // Without ranks, every allocation would seem to be on a worse node.
          reasons: clients.length === 0 && group.areRanksCurrent ? [] : obstacleLines(group),
        };
      });
  });
}

/** The fallback if Nomad did not list the jobs. The ledger has the moves and the reasons to stay, but not by policy. */
function groupsInLedger({ nodes, leader }: PictureInput): ShownGroup[] {
  const allocationsOf = allocationFinder(nodes, leader.ledger);
  const jobsById = new Map(nodes.flatMap(({ state }) => state?.record.workloads ?? []).map(({ id, job }) => [id, job]));
  const moving = movesIn(leader.ledger).map((move) => ({
    label: move.jobId,
    total: 0,
    allocations: allocationsOf(move).filter((one) => one.move !== undefined),
    reasons: [],
  }));
  const staying = leader.inputs.stays.flatMap(({ allocationId, code, reason }) => {
    const label = jobsById.get(allocationId);
    return label === undefined ||
      code === "moving" ||
      code === "far-by-design" ||
      repeatsPause(code, leader.inputs.pauses)
      ? []
      : { label, total: 0, allocations: [], reasons: [reason] };
  });
  return [...moving, ...staying];
}

/** Lists the Nomad clients, including those that have a rank but no sidecar. */
function rankedNodes(groups: readonly ShownGroup[], { nodes, clients, decision, warned }: PictureInput): NodeInZone[] {
  const allocations = groupByKey(
    groups.flatMap(({ label, allocations: all }) => all.map((one) => ({ ...one, label }))),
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
