/**
 * Release 0.1 had bandwidth tests and traffic counting on by default. A host that used these features keeps them on
 * after an update, until its operator sets their flags. The first start detects their use from the files in the state
 * directory and stores the result, so that every later start decides the same.
 */
import { join } from "node:path";
import { readDocument, readPrivateFile, writeDocument } from "../sidecar/disk/atomic-file.js";
import { BANDWIDTH_FILE } from "./bandwidth/bandwidth-file.js";
import { SeriesDirectory, TRAFFIC_REPORTS } from "./signed-series.js";
import * as json from "../base/json/json-fields.js";

export const EARLIER_DEFAULTS_FILE = "earlier-defaults.json";

/**
 * The table lists the features that were on by default in release 0.1. Its keys are stored in EARLIER_DEFAULTS_FILE.
 */
const EARLIER_DEFAULTS = {
  bandwidthTests: {
    setting: "bandwidth-test-mb",
    value: { bandwidthTestMb: 2_000 },
    wasUsed: (stateDir: string) => readPrivateFile(join(stateDir, BANDWIDTH_FILE)) !== null,
    notice: "this host goes on with bandwidth tests, which are now off by default: --bandwidth-test-mb 0 ends them",
  },
  traffic: {
    setting: "traffic-meter",
    value: { countTraffic: true },
    wasUsed: (stateDir: string) => new SeriesDirectory(stateDir, TRAFFIC_REPORTS).list().length > 0,
    notice: "this host goes on counting traffic, which is now off by default: --traffic-meter off ends it",
  },
} as const;

interface SettingsWithEarlierDefaults {
  stateDir: string;
  /** The set names the settings that the operator has not set. */
  defaults: ReadonlySet<string>;
  bandwidthTestMb: number;
  countTraffic: boolean;
}

/**
 * Returns the settings with the 0.1 defaults that still apply to this host. Once the operator has set a value, its 0.1
 * default never applies again. Throws StateError.
 */
export function withEarlierDefaults<S extends SettingsWithEarlierDefaults>(
  settings: S,
  logger: { info(fields: object, message: string): void },
): S {
  const path = join(settings.stateDir, EARLIER_DEFAULTS_FILE);
  // The result is null at the first start, and if the file is invalid.
  const stored = readDocument(path, json.anyObject);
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
