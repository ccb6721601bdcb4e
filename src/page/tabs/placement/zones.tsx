/** Draws the zones as columns, with the database, the nodes and their allocations. */
import { useState } from "preact/hooks";
import { KINDS } from "../../../beacon/diagnosis/kinds.js";
import { groupBy } from "../../../base/group-by.js";
import { listText } from "../../../base/text/figure-text.js";
import { compareNames } from "../../../base/text/natural-order.js";
import { rankWords } from "../../../cli/placement/jobs/rank-text.js";
import type { PageAllocation, PageZone, Picture, RankedNode } from "../../../features/steering/api/placement/fields.js";
import { RANK } from "../../../features/steering/ranks/rank.js";
import { cluster } from "../../state.js";
import { compactLatencyText } from "../../words.js";
import { MoveArrows } from "./arrows.js";

/** If any zone has more nodes, or the picture more jobs, all zones show counts. */
const MAX_UNFOLDED_NODES = 8;
const MAX_UNFOLDED_JOBS = 20;
/** More allocations than this are counted by job. */
const MAX_SINGLE_ALLOCATIONS = 6;
const MAX_NAMED_JOBS = 6;

const byName = (a: RankedNode, b: RankedNode) => compareNames(a.name, b.name);

/** With `labels`, only the allocations of those groups are drawn. */
export function Zones({ zones, target, labels }: Picture & { labels: readonly string[] | undefined }) {
  const [opened, setOpened] = useState<string>();
  const isDrawn = ({ label }: PageAllocation) => labels?.includes(label) ?? true;
  const drawn = zones.flatMap(({ nodes }) => nodes.flatMap(({ allocations }) => allocations.filter(isDrawn)));
  const isFolded =
    zones.some(({ nodes }) => nodes.length > MAX_UNFOLDED_NODES) ||
    new Set(drawn.map(({ label }) => label)).size > MAX_UNFOLDED_JOBS;
  return (
    <div class="zones">
      {zones.map((zone) => {
        const { name, targetHosts } = zone;
        const nodes = zone.nodes.map((node) => ({
          ...node,
          allocations: node.allocations.filter(isDrawn),
        }));
        const isOpen = !isFolded || opened === name;
        return (
          <div key={name} class={targetHosts.length > 0 ? "zone home" : "zone"}>
            <ZoneHead zone={zone} title={name || (zones.length > 1 ? "No known zone" : "All nodes")} target={target} />
            <div>
              <HostFaults {...zone} />
              {isFolded && nodes.length > 0 && (
                <button aria-expanded={isOpen} onClick={() => setOpened(isOpen ? undefined : name)}>
                  {isOpen ? "Hide" : "Show"} {countText(nodes, "node")}
                </button>
              )}
              <ul>
                {isOpen ? (
                  nodes.toSorted(byName).map((node) => <Node key={node.name} {...node} />)
                ) : (
                  <RankCounts nodes={nodes} />
                )}
              </ul>
            </div>
          </div>
        );
      })}
      <MoveArrows />
    </div>
  );
}

function ZoneHead({ zone, title, target }: { zone: PageZone; title: string; target: string | undefined }) {
  const { targetHosts, rttUs } = zone;
  return (
    <div class="zone-head">
      <div>
        <h3>{title}</h3>
        {target !== undefined && (
          <p>
            {rttUs === undefined ? "No measured round trip" : <strong>{compactLatencyText(rttUs)}</strong>} to the
            database
          </p>
        )}
      </div>
      {targetHosts.length > 0 && (
        <p class="database">
          <svg viewBox="0 0 32 36" aria-hidden="true">
            <ellipse cx="16" cy="7" rx="14" ry="5" />
            <path d="M2 7v22a14 5 0 0 0 28 0V7M2 18a14 5 0 0 0 28 0" />
          </svg>
          <span>
            <strong>{target}</strong> on{" "}
            {targetHosts.length > 2 ? `${targetHosts.length} hosts` : listText(targetHosts)}
          </span>
        </p>
      )}
    </div>
  );
}

/** A database's host that is also a client shows its fault among the nodes. */
function HostFaults({ targetHosts, nodes }: PageZone) {
  return (cluster.value?.verdict.suspects ?? [])
    .filter(({ node }) => targetHosts.includes(node) && !nodes.some(({ name }) => name === node))
    .map(({ node, kind }) => (
      <p key={`${node} ${kind}`} class="bad">
        The database's host {node} {KINDS[kind].words.one}.
      </p>
    ));
}

function Node({ name, rank, isBorrowed, value, fault, allocations }: RankedNode) {
  return (
    <li class="node">
      <p>
        <strong>{name}</strong> <RankWords rank={rank} isBorrowed={isBorrowed} />{" "}
        {value !== undefined && <span>{value}</span>}
      </p>
      <Allocations allocations={allocations} />
      {fault !== undefined && (
        <p class="bad">
          {name} {fault}
        </p>
      )}
    </li>
  );
}

function RankCounts({ nodes }: Pick<PageZone, "nodes">) {
  const bestFirst = nodes.toSorted((a, b) => (a.rank ?? RANK.noData) - (b.rank ?? RANK.noData));
  const keyOf = ({ rank, isBorrowed }: RankedNode) => `${rank} ${isBorrowed}`;
  return groupBy(bestFirst, keyOf).map((same) => {
    const allocations = same.flatMap((node) => node.allocations);
    const faulty = same.filter(({ fault }) => fault !== undefined);
    return (
      <li key={keyOf(same[0])} class="node">
        <p>
          <strong>{countText(same, "node")}</strong> <RankWords rank={same[0].rank} isBorrowed={same[0].isBorrowed} />
        </p>
        <Allocations allocations={allocations} />
        {faulty.length > 0 && <p class="bad">{countText(faulty, "node")} with a fault</p>}
      </li>
    );
  });
}

function RankWords({ rank, isBorrowed }: Pick<RankedNode, "rank" | "isBorrowed">) {
  return rank === undefined ? null : <span>{`rank ${rank}: ${rankWords(rank, isBorrowed)}`}</span>;
}

function Allocations({ allocations }: { allocations: PageAllocation[] }) {
  const isCounted = allocations.length > MAX_SINGLE_ALLOCATIONS;
  const all = groupBy(
    allocations.toSorted((a, b) => compareNames(a.label, b.label)),
    ({ id, label, state, move }) => (isCounted && move === undefined ? `${state} ${label}` : id),
  );
  // The first few names of many would say nothing, so only the moves keep theirs.
  const still = all.filter(([{ move }]) => move === undefined);
  const summed = still.length > MAX_NAMED_JOBS ? still : [];
  return (
    <ul class="allocations">
      {summed.length > 0 && <li class="many">{countText(summed.flat(), "allocation")}</li>}
      {all
        .filter((same) => !summed.includes(same))
        .map(([one, ...others]) => (
          <li key={one.id} class={one.state} data-move={one.move?.id}>
            <b>{one.label}</b> {others.length > 0 && `× ${others.length + 1} `}
            {stateText(one)}
          </li>
        ))}
    </ul>
  );
}

function stateText({ state, move }: PageAllocation): string {
  return {
    running: "",
    starting: "starting",
    leaving: move?.to === undefined ? "moving" : `moving to ${move.to}`,
    arriving: "starting",
    failed: "failed after its move",
    unknown: "last seen here",
  }[state];
}

function countText({ length }: readonly unknown[], noun: string): string {
  return `${length} ${noun}${length === 1 ? "" : "s"}`;
}
