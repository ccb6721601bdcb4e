/**
 * Bandwidth tests and traffic counting were on by default once. A host that did them before its update goes on, until
 * somebody sets them. The first start after the update sees in the state directory what the host did, and stores it, so
 * that each later start decides the same.
 */
import { join } from "node:path";
import { readDocument, readPrivate, writeDocument } from "../sidecar/disk/atomic-file.js";
import { BANDWIDTH_FILE } from "./bandwidth/bandwidth-file.js";
import { SeriesFolder, TRAFFIC_REPORTS } from "./run-records/signed-series.js";

export const EARLIER_DEFAULTS_FILE = "earlier-defaults.json";

/** By their names in the file, which has whether the host did it by default, and still does. */
const EARLIER_DEFAULTS = {
  bandwidthTests: {
    setting: "bandwidth-test-mb",
    value: { bandwidthTestMb: 2_000 },
    wasUsed: (stateDir: string) => readPrivate(join(stateDir, BANDWIDTH_FILE)) !== null,
    notice: "this host goes on with bandwidth tests, which are now off by default: --bandwidth-test-mb 0 ends them",
  },
  traffic: {
    setting: "traffic-meter",
    value: { countTraffic: true },
    wasUsed: (stateDir: string) => new SeriesFolder(stateDir, TRAFFIC_REPORTS).list().length > 0,
    notice: "this host goes on counting traffic, which is now off by default: --traffic-meter off ends it",
  },
} as const;

interface Settings {
  stateDir: string;
  defaults: ReadonlySet<string>;
  bandwidthTestMb: number;
  countTraffic: boolean;
}

/** The settings with what the host goes on doing. What somebody sets always counts, from then on. Throws StateError. */
export function withEarlierDefaults<S extends Settings>(
  settings: S,
  logger: { info(fields: object, message: string): void },
): S {
  const path = join(settings.stateDir, EARLIER_DEFAULTS_FILE);
  // Null before the first start that asks, and if the file is not valid.
  const stored = readDocument(path, (fields) => fields);
  const all = Object.entries(EARLIER_DEFAULTS).map(([name, earlier]) => {
    const did = stored === null ? earlier.wasUsed(settings.stateDir) : stored[name] === true;
    return { name, did, stays: did && settings.defaults.has(earlier.setting), ...earlier };
  });
  if (stored === null || all.some(({ did, stays }) => did !== stays))
    writeDocument(path, Object.fromEntries(all.map(({ name, stays }) => [name, stays])));
  const kept = all.filter(({ stays }) => stays);
  if (stored === null) for (const { notice } of kept) logger.info({}, notice);
  return kept.reduce((before, { value }) => ({ ...before, ...value }), settings);
}
