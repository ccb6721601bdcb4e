/** Remembers the highest speed of each port on disk, because a bad cable often shows first after a reboot. */
import { join } from "node:path";
import type { Logger } from "pino";
import * as json from "../../../base/json/json-fields.js";
import type { SlowPort } from "../../../beacon/records/record.js";
import { readDocument, writeDocument } from "../../disk/atomic-file.js";
import type { PortMode } from "./counter-reader.js";

/** The port has been below `mbit` since `lowerSinceMs`. */
type BestSpeeds = Record<string, { mbit: number; lowerSinceMs?: number }>;

export const PORT_SPEEDS_FILE = "port-speeds.json";
const bestSpeed = json.object({ mbit: json.integer(0, 2 ** 31), lowerSinceMs: json.optional(json.time) });
/** A lower speed that has lasted this long was meant. */
const ACCEPT_AFTER_MS = 7 * 86_400_000;

export class PortSpeeds {
  #best: BestSpeeds | undefined;

  constructor(
    private readonly stateDir: string,
    private readonly logger: Pick<Logger, "warn">,
  ) {}

  /** Returns the ports that are slower than they were, or have half duplex. */
  slowPortsOf(modes: readonly PortMode[], nowMs: number): SlowPort[] {
    if (modes.length === 0) return [];
    const path = join(this.stateDir, PORT_SPEEDS_FILE);
    const before = (this.#best ??= this.#try(() => readDocument(path, storedSpeeds)) ?? {});
    const best = { ...before };
    const slow = modes.flatMap((mode): SlowPort[] => {
      const { mbit = 0, lowerSinceMs = nowMs } = before[mode.device] ?? {};
      const isLower = mode.mbit < mbit && nowMs - lowerSinceMs < ACCEPT_AFTER_MS;
      best[mode.device] = isLower ? { mbit, lowerSinceMs } : { mbit: mode.mbit };
      return isLower ? [{ ...mode, formerMbit: mbit }] : mode.isHalfDuplex ? [mode] : [];
    });
    this.#best = best;
    if (JSON.stringify(best) !== JSON.stringify(before)) this.#try(() => writeDocument(path, { ports: best }));
    return slow;
  }

  #try<T>(access: () => T): T | undefined {
    try {
      return access();
    } catch (error) {
      this.logger.warn({ err: error }, "could not keep the speeds of the network ports on disk");
      return undefined;
    }
  }
}

const storedSpeeds = json.mapped(json.property("ports", json.mapOf(json.lenient(bestSpeed))), (speeds) =>
  Object.fromEntries([...speeds].flatMap(([port, speed]) => (speed === undefined ? [] : [[port, speed]]))),
);
