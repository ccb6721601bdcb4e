/** Declares the settings of bandwidth tests. */
import { settingGroup, type SettingValues } from "../../runtime/setting-table.js";

const measuring = settingGroup("Measuring");

export const BANDWIDTH_SETTINGS = [
  measuring(
    "bandwidth-limit",
    "number",
    "The most that this node may send, in Mbit/s. Default: what other nodes measure.",
    { default: "0", min: 0, max: 4_000_000, unit: "Mbit/s" },
  ),
  measuring(
    "bandwidth-test-mb",
    "number",
    "Measure how much hosts can send, with at most this many MB a day, sent and received. 2000 is enough for most: a test takes about 100 MB at 1 Gbit/s, and each node has about six a day. 0: no tests.",
    { default: "0", min: 0, max: 1_000_000, unit: "MB" },
  ),
] as const;

export interface BandwidthSettings {
  /** The limit is 0 if the operator has declared none. */
  bandwidthLimitMbit: number;
  /** Tests may use this many megabytes a day. With 0 they are off. */
  bandwidthTestMb: number;
}

export function bandwidthSettings(
  values: SettingValues<(typeof BANDWIDTH_SETTINGS)[number]["name"]>,
): BandwidthSettings {
  return { bandwidthLimitMbit: values.number("bandwidth-limit"), bandwidthTestMb: values.number("bandwidth-test-mb") };
}
