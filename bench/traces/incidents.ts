/** Feeds the signed faults of one link to the tracker of incidents, as the writer does at each tick. */
import { compareIssues, issueFromFault } from "../../src/beacon/diagnosis/link-issue.js";
import type { Fault } from "../../src/beacon/diagnosis/summary/faults.js";
import type { Incident } from "../../src/beacon/incidents/incident.js";
import type { LinkFault } from "../../src/beacon/records/record.js";
import { trackIncidents } from "../../src/features/incidents/tracker.js";

const DAY_MS = 86_400_000;
const nodeOf = (name: string) => ({ name, publicKey: "" });

export class LinkIncidents {
  all: Incident[] = [];
  #previous: Fault[] = [];

  update(signed: readonly LinkFault[], nowMs: number): void {
    const issues = signed
      .filter(({ what }) => what !== "interruption")
      .map((fault) => issueFromFault(fault, nodeOf("self"), nodeOf("peer")))
      .sort(compareIssues);
    const faults = issues.map((worst) => {
      const { kind, level, sinceMs = nowMs, untilMs } = worst;
      const finding = { kind, level, scope: "link" as const, nodes: ["self", "peer"], sinceMs, links: 1, worst };
      return { finding, sinceMs, untilMs };
    });
    const present = faults.filter(({ untilMs }) => untilMs === undefined).map(({ finding }) => ({ finding }));
    const ended = faults
      .flatMap(({ untilMs, ...fault }) => (untilMs === undefined ? [] : { untilMs, ...fault }))
      .sort((a, b) => a.sinceMs - b.sinceMs);
    const observation = {
      present,
      previous: this.#previous,
      ended,
      actions: [],
      isMeasured: () => true,
      isBeingLocated: () => false,
    };
    this.all = trackIncidents(this.all, observation, nowMs);
    this.#previous = present;
  }

  /** Returns the largest number of incidents that began within 24 hours. */
  get mostInADay(): number {
    const starts = this.all.map(({ sinceMs }) => sinceMs);
    return Math.max(0, ...starts.map((fromMs) => starts.filter((ms) => ms >= fromMs && ms < fromMs + DAY_MS).length));
  }
}
