/** Defines the flags of placement, and reads their values. */
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";

const policySetting = settingGroup("Policy");
const placementSetting = settingGroup("Placement");

export const PLACEMENT_SETTINGS = [
  policySetting(
    "cluster-policy",
    "path",
    "Policy (JSON file, WebAssembly module or name of a shipped policy) that applies to every placement decision of " +
      "this sidecar, in addition to the workload's own policy. The sidecar reads the file only at startup.",
  ),
  placementSetting(
    "enable-placement",
    "boolean",
    "Let this sidecar start, stop and move workloads through Nomad, as a controller does. " +
      "A sidecar ignores --nomad-policies, --nomad-eligibility and --rebalance without this setting. " +
      "The sidecar's Nomad token then needs the permission submit-job, unless each caller sends its own Nomad " +
      "token.",
    { default: "false" },
  ),
  placementSetting(
    "nomad-eligibility",
    "choice",
    "Whether to keep all Nomad jobs off bad nodes. With on, a node becomes ineligible in Nomad after it has " +
      "been bad for two minutes, and eligible again after it has been good for five minutes. " +
      "With dry-run, the placement leader only reports what it would do. " +
      "Setting it to on requires the Nomad ACL policy nomad-eligibility.hcl.",
    { default: "off", choices: ["off", "dry-run", "on"] },
  ),
  placementSetting(
    "nomad-policies",
    "list",
    "Names of stored or shipped policies by which the placement leader ranks the Nomad clients. " +
      "The leader writes the ranks into the clients' metadata, where the affinity blocks from `hypercore policy " +
      "render POLICY` read them. The leader needs the Nomad ACL policy nomad-metadata.hcl. " +
      "Patterns such as `near-*` match up to 16 stored policies, without a restart.",
  ),
  placementSetting(
    "nomad-follow-after",
    "duration",
    "Time after which an allocation is moved off a node with a clearly worse rank, if its job has ibrl_follow_ranks " +
      "in its meta, or to rebalance its job. Default after a database's failover: 1m, for groups of two or more. Default for a flapping database: 20m.",
    { default: "5m", min: 10_000, max: 604_800_000 },
  ),
  placementSetting(
    "rebalance",
    "list",
    "Jobs that the placement leader spreads out again after an outage or a drain, without any change to them. " +
      "Write NAMESPACE or NAMESPACE/JOB, with * as a wildcard. A job's own ibrl_rebalance wins over this setting.",
  ),
  placementSetting(
    "rebalance-except",
    "list",
    "Jobs that are never rebalanced, even if they have ibrl_rebalance in their meta. Write them as for --rebalance.",
  ),
  placementSetting(
    "job-drivers",
    "list",
    "Nomad task drivers that spawned workloads can use. Add raw_exec or qemu only if you trust all " +
      "callers, because workloads with these drivers can read the host's files.",
    { default: "docker,exec,java,podman" },
  ),
  placementSetting(
    "job-templates",
    "path",
    "Directory with your own Nomad job templates. A file named DRIVER.json replaces the built-in template for " +
      "that task driver.",
  ),
  placementSetting(
    "stop-on-client-after",
    "duration",
    "Time after which a node that has lost its connection to the Nomad servers stops its workloads. Workloads " +
      "started with --allow-overlap keep running. The time must be longer than --nomad-down-after.",
    { default: "30s", min: 5_000, max: 86_400_000 },
  ),
  placementSetting(
    "nomad-down-after",
    "duration",
    "Shortest time after which your Nomad servers mark an unresponsive client as down. Set it to the sum of " +
      "the Nomad server options min_heartbeat_ttl and heartbeat_grace, or to failover_heartbeat_ttl if that is " +
      "shorter.",
    { default: "20s", min: 0, max: 86_400_000 },
  ),
] as const;

/** This absorbs a switchover that is undone at once. */
const FOLLOW_AFTER_FAILOVER_MS = 60_000;

export type PlacementSettings = ReturnType<typeof placementSettings>;

export function placementSettings(values: SettingValues<(typeof PLACEMENT_SETTINGS)[number]["name"]>) {
  const followAfterMs = values.number("nomad-follow-after");
  return {
    /** True if this sidecar starts, stops and moves workloads. */
    placer: values.isOn("enable-placement"),
    eligibility: values.text("nomad-eligibility") as "off" | "dry-run" | "on",
    rankedPolicies: [...new Set(values.list("nomad-policies"))],
    selection: {
      include: [...new Set(values.list("rebalance"))],
      except: [...new Set(values.list("rebalance-except"))],
    },
    followDelays: {
      usualMs: followAfterMs,
      afterFailoverMs: values.defaults.has("nomad-follow-after") ? FOLLOW_AFTER_FAILOVER_MS : followAfterMs,
      awaitsRest: values.defaults.has("nomad-follow-after"),
    },
    /** The path is empty if there is no cluster policy. */
    clusterPolicy: values.text("cluster-policy"),
    jobDrivers: values.list("job-drivers"),
    /** The path is empty if only the templates of the package are used. */
    jobTemplates: values.text("job-templates"),
    /** A Nomad client that has lost contact with Nomad's servers stops a workload after this time, at the earliest. */
    stopOnClientAfterMs: values.number("stop-on-client-after"),
    /** Nomad's servers mark a client as down this long after its last heartbeat, at the earliest. */
    nomadDownAfterMs: values.number("nomad-down-after"),
  };
}
