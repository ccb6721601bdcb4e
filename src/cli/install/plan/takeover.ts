/** Reads an install of nomad/sidecar.nomad.hcl from its running job, so that `hypercore install` can continue it. */
import type { SubmittedJob } from "../../../agents/nomad/admin/jobs.js";
import { listText } from "../../../base/text/figure-text.js";
import { shippedPolicies } from "../../../features/placement/packaged-files.js";
import { parseBoolean } from "../../../runtime/settings/setting-values.js";
import { INITIAL_CHOICES } from "../install-choices.js";
import { MANUAL_VARIABLES, STATE_VOLUME } from "../names.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";
import { FILE_ITEMS, type Files, isPlacementSetting, nameOf, secretPath, type Settings, specOf } from "./settings.js";

export interface Takeover {
  choices: Choices;
  files: Files;
  /** Each sentence names something that the new jobs cannot keep. A flag that sets `variable` lifts the obstacle. */
  obstacles: { text: string; variable?: string }[];
  /** New clients got a sidecar without an operator. */
  servedNewClients: boolean;
}

type Task = SubmittedJob["groups"][number]["tasks"][number];

/** The new jobs set these variables too, and a default need not be kept. */
const JOB_DEFAULTS: Settings = {
  NODE_ENV: "production",
  NODE_OPTIONS: "--max-semi-space-size=2 --v8-pool-size=1",
  MALLOC_ARENA_MAX: "1",
  NOMAD_ADDR: "unix://${NOMAD_SECRETS_DIR}/api.sock",
  IBRL_LOG_FORMAT: "json",
  IBRL_TRAFFIC_METER: "off",
  IBRL_GRPC_BIND_ADDR: "127.0.0.1:8000",
  IBRL_HTTP_BIND_ADDR: "127.0.0.1:8001",
};
const REPLACED_VARIABLES = new Set(["IBRL_STATE_DIR", "IBRL_ENABLE_PLACEMENT", "CONSUL_HTTP_TOKEN_FILE"]);

export function readTakeover(
  job: SubmittedJob,
  survey: Pick<Survey, "variables" | "consulHasAcls" | "clients">,
): Takeover {
  const taskOf = (prefix: string) => job.groups.find(({ name }) => name.startsWith(prefix))?.tasks[0];
  const [sidecar, placer, volumes] = ["sidecar", "placer", "volumes"].map(taskOf);
  // The items of the job's own variable come last, and so override the placers'.
  const items = new Map(MANUAL_VARIABLES.toReversed().flatMap((path) => [...(survey.variables.get(path) ?? [])]));
  const hasSharedToken = survey.variables.get(MANUAL_VARIABLES[0] ?? "")?.has("consul_token") === true;
  const placerOnly = [...(placer?.env ?? [])].filter(([variable, value]) => sidecar?.env.get(variable) !== value);
  const settings = settingsOf(new Map([...(sidecar?.env ?? []), ...placerOnly]), items);
  const obstacles = [
    ...taskObstacles(sidecar).map((text) => ({ text })),
    ...hostFileObstacles(settings),
    ...placerOnly
      .filter(([variable]) => !isPlacementSetting(variable))
      .map(([variable]) => ({
        variable,
        text:
          `${variable} is set only in the existing job's "placer" group. ` +
          `Add --set ${nameOf(variable)}=VALUE to set it on all nodes, or leave VALUE empty to remove it.`,
      })),
  ];
  if (survey.consulHasAcls && !hasSharedToken && sidecar?.env.get("CONSUL_HTTP_TOKEN_FILE"))
    obstacles.push({ text: "Each node has its own Consul token, and this install would give all nodes the same one." });
  const hasDynamicState = survey.clients.some((client) => client.volumes.get(STATE_VOLUME) === "dynamic");
  const createsVolumes = volumes !== undefined && !volumes.args.includes("--restore-only");
  return {
    choices: {
      ...INITIAL_CHOICES,
      settings,
      hasPlacement: parseBoolean((placer ?? sidecar)?.env.get("IBRL_ENABLE_PLACEMENT") ?? "") === true,
      datacenters: job.datacenters,
      pool: job.pool,
      excluded: job.constraints
        .filter(({ LTarget, Operand }) => LTarget === "${node.unique.id}" && Operand === "!=")
        .map(({ RTarget }) => RTarget),
      priority: job.priority,
      stagger: `${Math.round(job.staggerNs / 1e9) || 30}s`,
      state: job.groups.some(({ isSticky }) => isSticky) ? "sticky" : "volume",
      downloads: [],
    },
    files: items,
    obstacles,
    servedNewClients: createsVolumes || !hasDynamicState,
  };
}

/** An item of the Nomad variable overrides the host's file, as in the old job's template. */
function settingsOf(env: ReadonlyMap<string, string>, items: Files): Settings {
  const given = [...env].filter(
    ([variable, value]) => value !== "" && value !== JOB_DEFAULTS[variable] && !REPLACED_VARIABLES.has(variable),
  );
  const stored = Object.entries(FILE_ITEMS)
    .filter(([, item]) => /^(consul_|notify_url)/.test(item) && items.has(item))
    .map(([variable, item]) => [variable, secretPath(item)]);
  return Object.fromEntries([...given, ...stored]) as Settings;
}

function taskObstacles(task: Task | undefined): string[] {
  if (task?.driver !== "exec") return ["That job does not run the sidecar with the exec driver."];
  const differences = [
    ...(task.artifacts.length === 0 ? ["a package that is installed on the hosts"] : []),
    ...(task.user === "nobody" ? [] : [`the user ${task.user}, who owns the nodes' keys`]),
    ...(task.args.includes("--config") ? ["a settings file on each host"] : []),
  ];
  return differences.length === 0 ? [] : [`It uses ${listText(differences)}.`];
}

function hostFileObstacles(settings: Settings): Takeover["obstacles"] {
  const namesHostFile = ([variable, value]: [string, string]) => {
    if (variable === "IBRL_OPERATOR_KEYS") return !/^[\da-f, ]+$/i.test(value);
    if (variable === "IBRL_CLUSTER_POLICY" && shippedPolicies().has(value)) return false;
    const item = FILE_ITEMS[variable];
    return item === undefined
      ? specOf(variable)?.kind === "path" || variable === "IBRL_CONFIG"
      : value !== secretPath(item);
  };
  return Object.entries(settings)
    .filter(namesHostFile)
    .map(([variable, value]) => {
      const canBeCopied = variable in FILE_ITEMS || variable === "IBRL_OPERATOR_KEYS";
      const cure = canBeCopied ? ` To use the same file on all nodes, add --set ${nameOf(variable)}=FILE.` : "";
      return { variable, text: `That job reads ${value} from each host.${cure}` };
    });
}
