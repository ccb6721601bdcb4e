/** Builds the loops that observe and save the other nodes' uptime. */
import type { NodeState } from "../../beacon/records/record.js";
import { verifyPinTerms } from "../../beacon/trust/pin-terms.js";
import { type Loops, onTick } from "../../runtime/loops.js";
import type { SidecarContext } from "../inputs.js";
import type { WatchParts } from "../watch/create.js";
import type { Probe } from "./create.js";
import { readUptimeLog, writeUptimeLog } from "./links/uptime-file.js";
import { UptimeObserver } from "./links/uptime-observer.js";

/** By default, a crash loses at most five minutes of what this node has observed. */
const TICKS_PER_SAVE = 60;

/** Throws StateError if the saved histories cannot be read. */
export function createUptime(
  { settings, runtime: { clock }, agents: { consulHealth }, self }: SidecarContext,
  { peerRecords, pins }: Pick<WatchParts, "peerRecords" | "pins">,
  { peers, prober }: Probe["pairs"],
): { stateFields: () => Pick<NodeState, "uptimes">; loops: Loops } {
  if (settings.probeBind === null) return { stateFields: () => ({}), loops: {} };
  const { stateDir, measureIntervalMs: intervalMs } = settings;
  const log = readUptimeLog(stateDir);
  const observer = new UptimeObserver({
    log,
    clock,
    intervalMs,
    peerRecords,
    peers,
    reach: () => prober.reach.list(),
    formerKeysOf: (node) => pins.formerKeysOf(node, self.nodeRef?.datacenter ?? ""),
    tookNameAtMs: (node) =>
      verifyPinTerms(pins.pinOf(node, self.nodeRef?.datacenter ?? ""))?.record.predecessors.at(-1)?.untilMs,
    canJudge: () => consulHealth.isCatalogCurrent && !self.problems.has("clock"),
  });
  const diskHealth = consulHealth.health("uptime on disk");
  const save = (): void => {
    try {
      if (log.byNode.size > 0) writeUptimeLog(stateDir, log);
      diskHealth.onResult(undefined);
    } catch (error) {
      diskHealth.onResult(error);
    }
  };
  return {
    stateFields: () => {
      const uptimes = log.reports(clock.nowMs());
      return uptimes.length === 0 ? {} : { uptimes };
    },
    loops: {
      uptime: onTick(clock, intervalMs, () => observer.observe()),
      "uptime on disk": (signal) => onTick(clock, TICKS_PER_SAVE * intervalMs, save)(signal).finally(save),
    },
  };
}
