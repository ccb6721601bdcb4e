/** Declares the settings of run records. */
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";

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
] as const;

export type RunRecordSettings = ReturnType<typeof runRecordSettings>;

export function runRecordSettings(values: SettingValues<(typeof RUN_RECORD_SETTINGS)[number]["name"]>) {
  return {
    runRecords: values.isOn("run-records"),
    /** Each allocation is sampled at this interval. */
    proofIntervalMs: values.number("proof-interval"),
  };
}
