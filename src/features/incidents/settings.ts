/** Declares the setting that turns the incidents off. */
import { settingGroup, type SettingValues } from "../../runtime/setting-table.js";

export const INCIDENT_SETTINGS = [
  settingGroup("Incidents")(
    "incidents",
    "boolean",
    "Take part in recording incidents. One sidecar at a time reads the whole cluster, stores its incidents in " +
      "Consul KV for 30 days, and sends the notifications.",
    { default: "true" },
  ),
] as const;

export interface IncidentSettings {
  incidents: boolean;
}

export function incidentSettings(values: SettingValues<(typeof INCIDENT_SETTINGS)[number]["name"]>): IncidentSettings {
  return { incidents: values.isOn("incidents") };
}
