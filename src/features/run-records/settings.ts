/** Declares the settings of run records and traffic reports. */
import { DAY_MS } from "../../beacon/text/time-text.js";
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";
import { SettingsError } from "../../runtime/settings/setting-values.js";

const measuringSetting = settingGroup("Measuring");

export const RUN_RECORD_SETTINGS = [
  measuringSetting(
    "run-records",
    "boolean",
    "Keep a run record (a signed log) of each Nomad allocation on this node. Run records are stored in the " +
      "state directory.",
    { default: "true" },
  ),
  measuringSetting(
    "proof-interval",
    "duration",
    "How often to sample each Nomad allocation on this node for its run record.",
    { default: "30s", min: 500, max: 600_000 },
  ),
  measuringSetting(
    "traffic-meter",
    "choice",
    "Method for counting the network traffic of each Nomad allocation. With nft, the sidecar counts traffic " +
      "in its own nftables table, which requires the program nft and CAP_NET_ADMIN. With off, traffic is not " +
      "counted.",
    { default: "off", choices: ["nft", "off"] },
  ),
  measuringSetting(
    "usage-period",
    "duration",
    "Length of the period that one traffic report covers. The period must be a whole number of seconds, must " +
      "divide a day evenly, and must be the same on all nodes.",
    { default: "1h", min: 1_000, max: 86_400_000 },
  ),
] as const;

export type RunRecordSettings = ReturnType<typeof runRecordSettings>;

/** Throws SettingsError. */
export function runRecordSettings(values: SettingValues<(typeof RUN_RECORD_SETTINGS)[number]["name"]>) {
  const usagePeriodMs = values.number("usage-period");
  if (usagePeriodMs % 1_000 !== 0 || DAY_MS % usagePeriodMs !== 0)
    throw new SettingsError(
      values.get("usage-period").where,
      "must be a number of whole seconds that divides a day, such as 1m or 1h",
    );
  return {
    runRecords: values.isOn("run-records"),
    /** Each allocation is sampled at this interval. */
    proofIntervalMs: values.number("proof-interval"),
    countTraffic: values.text("traffic-meter") === "nft",
    /** One traffic report covers this time. */
    usagePeriodMs,
  };
}
