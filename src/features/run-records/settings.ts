/** Declares the settings of run records and traffic reports. */
import { settingGroup, type SettingValues } from "../../runtime/setting-table.js";
import { SettingsError } from "../../runtime/setting-values.js";

const measuring = settingGroup("Measuring");

export const RUN_RECORD_SETTINGS = [
  measuring(
    "run-records",
    "boolean",
    "Keep a signed log of each Nomad allocation on this node, in the state directory.",
    { default: "true" },
  ),
  measuring(
    "proof-interval",
    "duration",
    "How often to sample each Nomad allocation on this node for its run record.",
    { default: "30s", min: 500, max: 600_000 },
  ),
  measuring(
    "traffic-meter",
    "choice",
    "nft: count the traffic of each Nomad allocation, in an nftables table of the sidecar's own. This needs the program nft and CAP_NET_ADMIN. off: do not count.",
    { default: "off", choices: ["nft", "off"] },
  ),
  measuring(
    "usage-period",
    "duration",
    "Time that one traffic report covers, in whole seconds that divide a day. It must be the same on all nodes.",
    { default: "1h", min: 1_000, max: 86_400_000 },
  ),
] as const;

export interface RunRecordSettings {
  runRecords: boolean;
  /** Each allocation is sampled at this interval. */
  proofIntervalMs: number;
  countTraffic: boolean;
  /** One traffic report covers this time. */
  usagePeriodMs: number;
}

const DAY_MS = 86_400_000;

/** Throws SettingsError. */
export function runRecordSettings(
  values: SettingValues<(typeof RUN_RECORD_SETTINGS)[number]["name"]>,
): RunRecordSettings {
  const usagePeriodMs = values.number("usage-period");
  if (usagePeriodMs % 1_000 !== 0 || DAY_MS % usagePeriodMs !== 0)
    throw new SettingsError(
      values.get("usage-period").where,
      "must be a number of whole seconds that divides a day, such as 1m or 1h",
    );
  return {
    runRecords: values.isOn("run-records"),
    proofIntervalMs: values.number("proof-interval"),
    countTraffic: values.text("traffic-meter") === "nft",
    usagePeriodMs,
  };
}
