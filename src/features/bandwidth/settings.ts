/** Declares the settings of bandwidth tests. */
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";

const measuringSetting = settingGroup("Measuring");

export const BANDWIDTH_SETTINGS = [
  measuringSetting(
    "bandwidth-limit",
    "number",
    "Capacity that you declare for this node's outgoing traffic, in Mbit/s. If other nodes also measure the " +
      "capacity, the lower value is used. With 0, no capacity is declared.",
    { default: "0", min: 0, max: 4_000_000, unit: "Mbit/s" },
  ),
  measuringSetting(
    "bandwidth-test-mb",
    "number",
    "Daily traffic budget for bandwidth tests, in MB sent and received. With 0, bandwidth tests are off. A " +
      "budget of 2000 suits most nodes, because a node takes part in about six tests per day, and one test uses " +
      "about 100 MB at 1 Gbit/s.",
    { default: "0", min: 0, max: 1_000_000, unit: "MB" },
  ),
] as const;

export type BandwidthSettings = ReturnType<typeof bandwidthSettings>;

export function bandwidthSettings(values: SettingValues<(typeof BANDWIDTH_SETTINGS)[number]["name"]>) {
  return {
    /** The limit is 0 if the operator has declared none. */
    bandwidthLimitMbit: values.number("bandwidth-limit"),
    /** Tests may use this many megabytes a day. With 0 they are off. */
    bandwidthTestMb: values.number("bandwidth-test-mb"),
  };
}
