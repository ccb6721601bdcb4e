/**
 * Collects the link reports that the writer reads, each in the steps in which it was measured, and summarizes a step by
 * zone once its reports have arrived. Pure.
 */
import { timelineOf } from "../../beacon/diagnosis/history/report-timeline.js";
import type { LinkView } from "../../beacon/quality/links.js";
import { hasEnoughProbesToJudge } from "../../beacon/quality/peer-measurements.js";
import { median } from "../../beacon/quality/statistics.js";
import { summarizeByZone, type ZonedLink, zonePairOf } from "../../beacon/quality/zones/zone-links.js";
import { countZones, type ZoneSizes } from "../../beacon/quality/zones/zone-median.js";
import type { SignedLinkReport } from "../../beacon/records/record.js";
import { isTrusted, type NodeView, zoneOf } from "../../beacon/trust/node-view.js";
import type { ObservedNetwork } from "../incidents/observer.js";
import { mean, PARTS_PER_STEP, STEP_MS, type ZoneStep } from "./step.js";

const PART_MS = STEP_MS / PARTS_PER_STEP;
const PARTS = Array.from({ length: PARTS_PER_STEP }, (_, part) => part);

export interface CollectedStep extends ZoneStep {
  /** The zones of the step's pairs, the largest first. */
  zones: readonly (string | undefined)[];
}

/** What is known of one link in one step. */
interface LinkSamples extends Pick<ZonedLink, "zone" | "peerZone"> {
  /** The loss in each part as the first end measured it, followed by that of the second end. */
  lossRatios: (number | undefined)[];
  latenciesUs: number[];
  /** The median of an overlapping report, for a step that has no latency of its own, as before a new writer's start. */
  windowLatencyUs?: number | undefined;
  isExact: boolean;
}

type LinkEnds = readonly [own: NodeView, peer: NodeView];

export class StepCollector {
  /** The links of each open step, by the step's number since 1970. */
  readonly #steps = new Map<number, Map<string, LinkSamples>>();
  readonly #added = new WeakSet<SignedLinkReport>();
  #firstOpenStep = 0;
  #zoneSizes: ZoneSizes = new Map();

  constructor(private readonly probeIntervalMs: number) {}

  add({ nodes, links, unresponsive, atMs }: ObservedNetwork): void {
    const trusted = new Map(nodes.filter(({ trust }) => isTrusted(trust)).map((node) => [node.name, node]));
    this.#zoneSizes = countZones([...trusted.values()].map(zoneOf));
    for (const link of links) this.#addLink(link, trusted);
    // Peers soon stop probing an unresponsive node. As in the listings, its links are lost until its record expires.
    const lost = new Set(unresponsive.map(({ name }) => name));
    for (const node of unresponsive.filter(({ fault }) => fault?.what !== "sidecar-down"))
      for (const report of node.state?.record.links ?? []) {
        const peer = trusted.get(report.peer);
        if (peer !== undefined && !lost.has(peer.name)) this.#setLoss([node, peer], Math.floor(atMs / PART_MS), 1);
      }
  }

  /** Returns the steps that have ended by this time, oldest first. Later reports cannot change them. */
  close(untilMs: number): CollectedStep[] {
    const firstOpenStep = Math.floor(untilMs / STEP_MS);
    // The limit moves back only if the clock was set back by more than a closing can be delayed.
    if (firstOpenStep > this.#firstOpenStep || firstOpenStep < this.#firstOpenStep - PARTS_PER_STEP)
      this.#firstOpenStep = firstOpenStep;
    const ended = [...this.#steps].filter(([step]) => step < firstOpenStep).sort(([a], [b]) => a - b);
    for (const [step] of ended) this.#steps.delete(step);
    return ended.flatMap(([step, links]) => summarize(step * STEP_MS, [...links.values()], this.#zoneSizes) ?? []);
  }

  #addLink(link: LinkView, trusted: ReadonlyMap<string, NodeView>): void {
    const [a, b] = [trusted.get(link.a.name), trusted.get(link.b.name)];
    if (a === undefined || b === undefined || !hasEnoughProbesToJudge(link)) return;
    if (link.fromA !== undefined) this.#addReport([a, b], link.fromA.report, link.fromB?.report);
    if (link.fromB !== undefined) this.#addReport([b, a], link.fromB.report, link.fromA?.report);
  }

  #addReport(ends: LinkEnds, report: SignedLinkReport, peerReport: SignedLinkReport | undefined): void {
    if (report.sent === 0 || this.#added.has(report)) return;
    this.#added.add(report);
    const context = { state: ends[0].state?.record, peerReport, probeIntervalMs: this.probeIntervalMs };
    const { window, lossRatioIn, latencies } = timelineOf(report, context);
    // The newest report of a part counts, because a node signs a fault's start and end some time after them.
    const firstPart = Math.max(Math.round(window.sinceMs / PART_MS), this.#firstOpenStep * PARTS_PER_STEP);
    for (let part = firstPart; part < Math.round(window.untilMs / PART_MS); part += 1) {
      const lossRatio = lossRatioIn({ sinceMs: part * PART_MS, untilMs: (part + 1) * PART_MS });
      const samples = this.#setLoss(ends, part, lossRatio);
      if (samples === undefined || report.rtt === undefined) continue;
      samples.windowLatencyUs ??= report.rtt.p50Us;
      samples.isExact &&= report.isExact === true;
    }
    for (const { atMs, us } of latencies) this.#samplesOf(ends, Math.floor(atMs / STEP_MS))?.latenciesUs.push(us);
  }

  /** `part` counts from 1970. */
  #setLoss(ends: LinkEnds, part: number, lossRatio: number): LinkSamples | undefined {
    const samples = this.#samplesOf(ends, Math.floor(part / PARTS_PER_STEP));
    const offset = ends[0].name < ends[1].name ? 0 : PARTS_PER_STEP;
    if (samples !== undefined) samples.lossRatios[offset + (part % PARTS_PER_STEP)] = lossRatio;
    return samples;
  }

  /** Returns undefined if the step is closed. */
  #samplesOf([own, peer]: LinkEnds, step: number): LinkSamples | undefined {
    if (step < this.#firstOpenStep) return undefined;
    const key = own.name < peer.name ? `${own.name} ${peer.name}` : `${peer.name} ${own.name}`;
    return this.#steps
      .getOrInsertComputed(step, () => new Map())
      .getOrInsertComputed(key, () => ({
        ...zonePairOf(zoneOf(own), zoneOf(peer)),
        lossRatios: [],
        latenciesUs: [],
        isExact: true,
      }));
  }
}

/** A part counts as measured if half of the links were, and a link counts if it was measured in half of those parts. */
function summarize(sinceMs: number, all: readonly LinkSamples[], sizes: ZoneSizes): CollectedStep | undefined {
  const lossIn = ({ lossRatios }: LinkSamples, part: number) =>
    mean([lossRatios[part], lossRatios[PARTS_PER_STEP + part]]);
  const counts = PARTS.map((part) => all.filter((link) => lossIn(link, part) !== undefined).length);
  const parts = PARTS.filter((part) => 2 * (counts[part] ?? 0) >= Math.max(1, ...counts));
  const links = all.flatMap((link): ZonedLink | [] => {
    const { zone, peerZone, latenciesUs, windowLatencyUs, isExact } = link;
    const losses = parts.flatMap((part) => lossIn(link, part) ?? []);
    const lossRatio = mean(losses);
    if (lossRatio === undefined || 2 * losses.length < parts.length) return [];
    const timesUs = lossRatio === 1 ? [] : latenciesUs.length > 0 ? latenciesUs : [windowLatencyUs ?? []].flat();
    const times = { latencyUs: median(timesUs), peakLatencyUs: timesUs.length > 0 ? Math.max(...timesUs) : undefined };
    return { zone, peerZone, lossRatio, ...times, ...(isExact && { isExact }) };
  });
  if (links.length === 0) return undefined;
  const pairs = summarizeByZone(links);
  const zones = [...new Set(pairs.flatMap(({ zone, peerZone }) => [zone, peerZone]))];
  return {
    sinceMs,
    untilMs: sinceMs + STEP_MS,
    measuredParts: parts.reduce((bits, part) => bits | (1 << part), 0),
    pairs,
    // An array's sort would put undefined last, whatever its size.
    zones: zones
      .map((zone) => ({ zone, nodes: sizes.get(zone) ?? 0 }))
      .sort((a, b) => b.nodes - a.nodes)
      .map(({ zone }) => zone),
  };
}
