/**
 * Replays real traces through the sidecar's detectors and its link history, as one link without scans. Each sample
 * counts as one probe a second, so a trace with another interval keeps its shape but not its time scale.
 *
 *   node build/bench/traces.js FOLDER [TRACE…]
 *
 * FOLDER has a checkout of each repository that traces/formats.ts names. The exit code is 1 if a target is missed.
 */
import { existsSync } from "node:fs";
import { basename, join } from "node:path";
import { isDelay } from "../src/beacon/diagnosis/detect/delay.js";
import { FaultLog } from "../src/beacon/diagnosis/detect/fault-log.js";
import { FAULT_CLASSIFICATION } from "../src/beacon/diagnosis/kinds.js";
import { median, percentile, type ProbeSample } from "../src/beacon/quality/statistics.js";
import type { LinkFault } from "../src/beacon/records/record.js";
import { HISTORY_STEP_MS, LinkHistory } from "../src/sidecar/probe/links/link-history.js";
import { ReachHistory } from "../src/sidecar/probe/thread/reach-history.js";
import { type Recording, TRACES } from "./traces/formats.js";
import { LinkIncidents } from "./traces/incidents.js";

const START_MS = 1_795_464_000_000;
const TICK_S = 5;
const STEP_S = HISTORY_STEP_MS / 1_000;
const TIMEOUT_MS = 1_000;
/** An outage lasts from the last reply before it to the first reply after it. */
const MIN_OUTAGE_S = 15;
/** A marked change is a lasting rise if the median grows by this much, for at least this many samples. */
const MIN_RISE_MS = 10;
const MIN_RISE_SAMPLES = 60;
const PEER = "peer";
/** With its recordings joined, this trace may give at most this many incidents a day. */
const MAX_INCIDENTS_A_DAY: Record<string, number> = { campus: 12 };

interface Span {
  fromS: number;
  toS: number;
}

interface Totals {
  seconds: number;
  redS: number;
  amberS: number;
  outages: number;
  outagesFound: number;
  rises: number;
  risesFound: number;
}

const TARGETS: Record<string, [text: string, isMet: (totals: Totals) => boolean]> = {
  campus: ["95 % of the outages", ({ outages, outagesFound }) => outagesFound >= 0.95 * outages],
  "campus-internet": ["95 % of the outages", ({ outages, outagesFound }) => outagesFound >= 0.95 * outages],
  "home-wired": ["never red", ({ redS }) => redS === 0],
  "home-wifi": ["never red", ({ redS }) => redS === 0],
  cloud: ["always green", ({ redS, amberS }) => redS + amberS === 0],
};

const isBad = ({ what }: LinkFault): boolean => FAULT_CLASSIFICATION[what].level === "bad";
const isLost = (ms: number | undefined): boolean => ms === undefined || ms > TIMEOUT_MS;

function probesOf(ms: number | undefined, sequence: number): ProbeSample[] {
  const head = { sequence, sentAtMs: START_MS + sequence * 1_000 };
  const reply = { ...head, reflectorSequence: sequence, reordered: false };
  if (ms === undefined) return [{ outcome: "lost", ...head }];
  if (ms <= TIMEOUT_MS) return [{ outcome: "received", rttUs: ms * 1_000, ...reply }];
  return [
    { outcome: "lost", ...head },
    { outcome: "late", ...reply },
  ];
}

function outagesOf({ samples }: Recording): Span[] {
  const text = samples.map((ms) => (isLost(ms) ? "x" : ".")).join("");
  const runs = [...text.matchAll(/x+/g)].map(({ 0: run, index }) => ({ fromS: index, toS: index + run.length }));
  return runs.filter(({ fromS, toS }) => toS - fromS + 1 >= MIN_OUTAGE_S);
}

function risesOf({ samples, changes = [] }: Recording): Span[] {
  return changes.flatMap((fromS, i) => {
    const toS = changes[i + 1] ?? samples.length;
    const beforeMs = median(samples.slice(changes[i - 1] ?? 0, fromS)) ?? Infinity;
    const riseMs = (median(samples.slice(fromS, toS)) ?? 0) - beforeMs;
    return toS - fromS >= MIN_RISE_SAMPLES && riseMs >= MIN_RISE_MS ? [{ fromS, toS }] : [];
  });
}

/** Replays one recording with a new sidecar, and adds its results to the totals. */
function replay(recording: Recording, totals: Totals, incidents?: LinkIncidents): void {
  const { samples } = recording;
  const [log, history, reach] = [new FaultLog(), new LinkHistory(), new ReachHistory()];
  const [outages, rises] = [outagesOf(recording), risesOf(recording)];
  const found = new Set<Span>();
  let baseline = history.baseline("self", PEER);
  for (const [second, ms] of samples.entries()) {
    reach.add(probesOf(ms, second).map((sample) => ({ id: PEER, sample })));
    const nowMs = START_MS + (second + 1) * 1_000;
    if ((second + 1) % STEP_S === 0) {
      const repliesUs = samples
        .slice(second + 1 - STEP_S, second + 1)
        .flatMap((one) => (isLost(one) ? [] : 1_000 * (one ?? 0)));
      repliesUs.sort((a, b) => a - b);
      const times = repliesUs.length > 0 && { p50Us: percentile(repliesUs, 0.5), p95Us: percentile(repliesUs, 0.95) };
      history.add(nowMs - 1, [["self", PEER, { toLossRatio: 0, fromLossRatio: 0, ...times }]]);
      baseline = history.baseline("self", PEER);
    }
    if ((second + 1) % TICK_S !== 0) continue;
    log.updateFaults([{ peer: PEER, probes: reach.probes(PEER), ...baseline }], nowMs, true);
    const signed = log.faultsForLinkReport(PEER);
    incidents?.update(signed, nowMs);
    const active = signed.filter(({ untilMs }) => untilMs === undefined);
    totals.seconds += TICK_S;
    if (active.length > 0) totals[active.some(isBad) ? "redS" : "amberS"] += TICK_S;
    const markCovered = (spans: readonly Span[], faults: readonly LinkFault[]): void => {
      for (const { sinceMs, untilMs = nowMs } of faults)
        for (const span of spans)
          if (sinceMs < START_MS + span.toS * 1_000 && untilMs > START_MS + span.fromS * 1_000) found.add(span);
    };
    markCovered(
      outages,
      signed.filter((fault) => isBad(fault) && !isDelay(fault)),
    );
    // A delay that is only fading when a rise begins does not count.
    markCovered(
      rises.filter(({ fromS, toS }) => second >= fromS + MIN_RISE_SAMPLES / 2 && second < toS),
      active.filter(({ what }) => what === "slow" || what === "slight-delay"),
    );
  }
  totals.outages += outages.length;
  totals.outagesFound += outages.filter((span) => found.has(span)).length;
  totals.rises += rises.length;
  totals.risesFound += rises.filter((span) => found.has(span)).length;
}

const [folder, ...names] = process.argv.slice(2);
const traces = TRACES.filter(({ name }) => names.length === 0 || names.includes(name));
if (folder === undefined || traces.length < names.length) {
  console.error(`Usage: traces.js FOLDER [${TRACES.map(({ name }) => name).join(" | ")}]…`);
  process.exit(2);
}
for (const { name, repository, commit, read } of traces) {
  const checkout = join(folder, basename(repository));
  if (!existsSync(checkout)) {
    console.error(`${name}: ${checkout} does not exist. Clone github.com/${repository} there, at commit ${commit}.`);
    process.exitCode = 2;
    continue;
  }
  const totals = {
    seconds: 0,
    redS: 0,
    amberS: 0,
    outages: 0,
    outagesFound: 0,
    rises: 0,
    risesFound: 0,
  };
  const recordings = [...read(checkout)];
  const [maxIncidents, incidents] = [MAX_INCIDENTS_A_DAY[name], new LinkIncidents()];
  if (maxIncidents !== undefined)
    replay({ samples: recordings.flatMap(({ samples }) => samples) }, { ...totals }, incidents);
  for (const recording of recordings) replay(recording, totals);
  const percent = (seconds: number): string => `${((100 * seconds) / totals.seconds).toFixed(1)} %`;
  const [target, isMet] = TARGETS[name] ?? [];
  const isMissed = totals.seconds === 0 || isMet?.(totals) === false;
  if (isMissed) process.exitCode ??= 1;
  const parts = [
    `${totals.seconds} samples`,
    `red ${percent(totals.redS)}`,
    `amber ${percent(totals.amberS)}`,
    totals.outages > 0 && `${totals.outagesFound} of ${totals.outages} outages`,
    totals.rises > 0 && `${totals.risesFound} of ${totals.rises} lasting rises`,
    target !== undefined && `target "${target}" ${isMissed ? "MISSED" : "met"}`,
  ];
  console.log(`${name} (data: ${repository}): ${parts.filter(Boolean).join(", ")}`);
  if (maxIncidents === undefined) continue;
  const { all, mostInADay } = incidents;
  const bad = all.filter(({ finding }) => finding.level === "bad").length;
  const perDay = (all.length * 86_400) / totals.seconds;
  if (perDay > maxIncidents) process.exitCode ??= 1;
  console.log(
    `${name}, joined: ${all.length} incidents (${bad} bad), ${perDay.toFixed(1)} a day, at most ${mostInADay} in 24 hours, ` +
      `target "${maxIncidents} a day" ${perDay > maxIncidents ? "MISSED" : "met"}`,
  );
}
