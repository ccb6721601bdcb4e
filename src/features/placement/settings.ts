/** Defines the flags of placement, and reads their values. */
import { settingGroup, type SettingValues } from "../../runtime/setting-table.js";

const policy = settingGroup("Policy");
const placement = settingGroup("Placement");

export const PLACEMENT_SETTINGS = [
  policy(
    "cluster-policy",
    "path",
    "Policy file or WebAssembly module that applies to every placement decision of this sidecar, in addition to the job's own policy. Read at start.",
  ),
  placement(
    "enable-placement",
    "boolean",
    "Start, stop and move workloads through Nomad. The Nomad token then needs submit-job, or each caller uses their own token.",
    { default: "false" },
  ),
  placement(
    "nomad-eligibility",
    "choice",
    "Keep all Nomad jobs off bad hosts: make a host ineligible after two bad minutes, and eligible after five good ones. dry-run only reports it. Needs --enable-placement, and for on the Nomad policy nomad-eligibility.hcl.",
    { default: "off", choices: ["off", "dry-run", "on"] },
  ),
  placement(
    "job-drivers",
    "list",
    "Nomad drivers that `cluster spawn` can use. Add raw_exec or qemu only if you trust all callers: they can read the host's files.",
    { default: "docker,exec,java,podman" },
  ),
  placement(
    "job-templates",
    "path",
    "Directory with your own job templates (DRIVER.json), which replace the built-in ones.",
  ),
  placement(
    "stop-on-client-after",
    "duration",
    "If a node loses its connection to the Nomad servers, workloads without --allow-overlap stop on it after this time. It must be longer than --nomad-down-after.",
    { default: "30s", min: 5_000, max: 86_400_000 },
  ),
  placement(
    "nomad-down-after",
    "duration",
    "Shortest time after which Nomad's servers mark a silent client as down. Set it to the sum of their min_heartbeat_ttl and heartbeat_grace, or to failover_heartbeat_ttl if that is shorter.",
    { default: "20s", min: 0, max: 86_400_000 },
  ),
] as const;

export interface PlacementSettings {
  /** The flag is true if this sidecar starts, stops and moves workloads. */
  placer: boolean;
  eligibility: "off" | "dry-run" | "on";
  /** The path is empty if there is no cluster policy. */
  clusterPolicy: string;
  jobDrivers: readonly string[];
  /** The path is empty if only the templates of the package are used. */
  jobTemplates: string;
  /** A client that has lost the Nomad servers stops a workload after this time, at the earliest. */
  stopOnClientAfterMs: number;
  /** Nomad's servers mark a client as down this long after its last heartbeat, at the earliest. */
  nomadDownAfterMs: number;
}

export function placementSettings(
  values: SettingValues<(typeof PLACEMENT_SETTINGS)[number]["name"]>,
): PlacementSettings {
  return {
    placer: values.isOn("enable-placement"),
    eligibility: values.text("nomad-eligibility") as PlacementSettings["eligibility"],
    clusterPolicy: values.text("cluster-policy"),
    jobDrivers: values.list("job-drivers"),
    jobTemplates: values.text("job-templates"),
    stopOnClientAfterMs: values.number("stop-on-client-after"),
    nomadDownAfterMs: values.number("nomad-down-after"),
  };
}
