/** Declares the settings of the traffic meter and its reports. */
import { DAY_MS } from "../../base/text/time-text.js";
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";
import { SettingsError } from "../../runtime/settings/setting-values.js";
import { INTERFACE_NAME } from "./meter/uplinks.js";

const measuringSetting = settingGroup("Measuring");

export const TRAFFIC_SETTINGS = [
  measuringSetting(
    "traffic-meter",
    "choice",
    "Method for counting the network traffic of each Nomad allocation. With nft, the sidecar counts traffic " +
      "in its own nftables table, which requires the program nft and CAP_NET_ADMIN. With off, traffic is not " +
      "counted.",
    { default: "off", choices: ["nft", "off"] },
  ),
  measuringSetting(
    "traffic-uplinks",
    "list",
    "Network interfaces whose traffic is billed, such as eth0,bond1. Default: all that lead out of the host, " +
      "except tunnels.",
  ),
  measuringSetting(
    "usage-period",
    "duration",
    "Length of the period that one traffic report covers. The period must be a whole number of seconds, must " +
      "divide a day evenly, and must be the same on all nodes.",
    { default: "1h", min: 1_000, max: 86_400_000 },
  ),
] as const;

export type TrafficSettings = ReturnType<typeof trafficSettings>;

/** Throws SettingsError. */
export function trafficSettings(values: SettingValues<(typeof TRAFFIC_SETTINGS)[number]["name"] | "proof-interval">) {
  const usagePeriodMs = values.number("usage-period");
  if (usagePeriodMs % 1_000 !== 0 || DAY_MS % usagePeriodMs !== 0)
    throw new SettingsError(
      values.get("usage-period").where,
      "must be a number of whole seconds that divides a day, such as 1m or 1h",
    );
  const trafficUplinks = values.list("traffic-uplinks");
  const invalid = trafficUplinks.find((name) => !INTERFACE_NAME.test(name));
  if (invalid !== undefined)
    throw new SettingsError(
      values.get("traffic-uplinks").where,
      `${JSON.stringify(invalid)} is not the name of an interface. Write whole names with commas, such as eth0,bond1`,
    );
  return {
    /** If the list is empty, the meter detects the uplinks. */
    trafficUplinks,
    /** The counters are read as often as the run records, which include them, are sampled. */
    proofIntervalMs: values.number("proof-interval"),
    countTraffic: values.text("traffic-meter") === "nft",
    /** One traffic report covers this time. */
    usagePeriodMs,
  };
}
