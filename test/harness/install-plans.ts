/** Plans an install for a cluster that exists only as data. */
import type { ClientDetails } from "../../src/agents/nomad/admin/clients.js";
import type { SubmittedJob, TaskAllocation } from "../../src/agents/nomad/admin/jobs.js";
import { installedFiles } from "../../src/cli/install/plan/installed.js";
import { SECRETS_VARIABLES, TOKEN_ROLES, type TokenRole } from "../../src/cli/install/names.js";
import { applyRequest, defaultChoices, type InstallRequest } from "../../src/cli/install/plan/choices.js";
import { jobFilesOf } from "../../src/cli/install/plan/job-files.js";
import { planInstall } from "../../src/cli/install/plan/plan.js";
import { refusalsOf } from "../../src/cli/install/plan/refusals.js";
import type { Survey } from "../../src/cli/install/survey.js";
import { type PlanDetails, planText } from "../../src/cli/install/views/plan.js";

export const DOWNLOAD = {
  architecture: "amd64",
  url: "https://files.example.com/ibrl.tar.gz",
  sha256: "a".repeat(64),
  release: "1.4.0",
};
export const STATIC_VOLUME = new Map([["hypercore-ibrl-state", "static" as const]]);

export function client(name: string, more: Partial<ClientDetails> = {}): ClientDetails {
  return {
    id: `id-of-${name}`,
    name,
    isReady: true,
    isEligible: true,
    datacenter: "lis-a",
    pool: "default",
    meta: new Map(),
    jobAddresses: [],
    hasExecDriver: true,
    volumes: new Map(),
    volumeIds: new Map(),
    memoryMb: 1_000,
    reservedPorts: [],
    version: "1.11.3",
    architecture: "amd64",
    consulNode: name,
    consulDatacenter: "lis",
    hasVolumePlugin: true,
    hasCgroupV1: false,
    isDraining: false,
    zone: undefined,
    ...more,
  };
}

export function surveyOf(more: Partial<Survey> = {}): Survey {
  return {
    namespace: "default",
    datacenter: "lis",
    consulVersion: "1.20.6",
    consulHasAcls: true,
    nomadHasAcls: true,
    consulAgent: {
      httpPort: 8_500,
      httpsPort: 8_501,
      httpHosts: ["0.0.0.0"],
      httpsHosts: ["0.0.0.0"],
      wantsClientCertificate: false,
      usesConnectCa: false,
    },
    consulNodes: [],
    serverVersions: ["1.11.3"],
    namespaces: ["default", "shop"],
    record: undefined,
    clients: [client("a"), client("b"), client("c")],
    knownObstacles: [],
    portUses: [],
    registeredJobs: [],
    stuckJobs: [],
    foreignVolumes: [],
    otherInstall: [],
    itemsInUse: new Map(),
    tokens: { sidecar: new Map(), controller: new Map() },
    allocations: [],
    sidecarJob: undefined,
    controllerJob: undefined,
    hasFailedDeployment: false,
    ownsSidecarJob: false,
    ownsControllerJob: false,
    variables: new Map(),
    leaderLock: undefined,
    spawnedWorkloads: [],
    movingNamespaces: [],
    otherSidecars: [],
    otherPlacers: [],
    ...more,
  };
}

export const onNomad = (version: string, more: Partial<ClientDetails> = {}): Partial<Survey> => ({
  serverVersions: [version],
  clients: ["a", "b"].map((name) => client(name, { version, ...more })),
});

export type Flags = Partial<Omit<InstallRequest, "settings" | "choices">> &
  InstallRequest["choices"] & {
    set?: Record<string, string>;
    consulCa?: string;
    details?: Partial<PlanDetails>;
  };

export function planned(
  facts: Partial<Survey> = {},
  { set = {}, consulCa = "THE CA", details: given, release = DOWNLOAD.release, ...flags }: Flags = {},
) {
  const survey = surveyOf(facts);
  const { ports = { grpc: undefined, http: undefined, probe: undefined }, exclude, mayDowngrade, ...choices } = flags;
  const request = { settings: new Map(Object.entries(set)), release, ports, exclude, mayDowngrade, choices };
  const configuration = applyRequest(
    { choices: survey.record?.choices ?? defaultChoices(survey), files: installedFiles(survey) },
    request,
    survey,
  );
  const plan = planInstall({ ...configuration, survey, installId: "0123abcd", consulCa, release });
  const details = {
    differs: { sidecar: true, controller: true },
    isNewProgram: false,
    changesAccess: false,
    newKeyFile: undefined,
    nodeJsDownloads: [],
    nowMs: 0,
    ...given,
  };
  return {
    ...plan,
    refusals: refusalsOf(plan, request).join("\n"),
    text: planText(plan, details, 120).replace(/\s+/g, " "),
    nomadRules: plan.rights.nomad.map(({ rules }) => rules).join(),
    jobs: jobFilesOf(plan, [DOWNLOAD]),
  };
}

export function allocation(name: string, more: Partial<TaskAllocation> = {}): TaskAllocation {
  return {
    id: `allocation-on-${name}`,
    name: "hypercore-ibrl.sidecar[0]",
    clientId: `id-of-${name}`,
    group: "sidecar",
    task: "sidecar",
    jobVersion: 0,
    index: 1,
    isWanted: true,
    isMarkedUnhealthy: false,
    hasEnded: false,
    isTaskRunning: true,
    restartedAtMs: undefined,
    events: [],
    ...more,
  };
}

/** Returns the cluster as a successful run with these flags leaves it. */
export function installed(facts: Partial<Survey> = {}, flags: Flags = {}): Survey {
  const { survey, tasks, choices, release, installId, clients } = planned(facts, flags);
  const tokensOf = (role: TokenRole) => new Map(tasks[role].tokenItems.map((name) => [name, `${role}'s ${name}`]));
  const variables = new Map(
    TOKEN_ROLES.map((role) => {
      const contents = [...tasks[role].files, ...tokensOf(role)];
      return [SECRETS_VARIABLES[role], new Map(contents.map(([name, text]) => [tasks[role].items[name] ?? "", text]))];
    }),
  );
  const items = { sidecar: tasks.sidecar.items, controller: tasks.controller.items };
  return {
    ...survey,
    variables,
    record: { id: installId, consulDatacenter: survey.datacenter, choices, release, items, index: 7 },
    sidecarJob: { meta: new Map([["install_id", installId]]) } as unknown as SubmittedJob,
    ownsSidecarJob: true,
    allocations: clients.wanted.map(({ name }) => allocation(name)),
    itemsInUse: new Map([...variables].map(([path, stored]) => [path, new Set(stored.keys())])),
    tokens: { sidecar: tokensOf("sidecar"), controller: tokensOf("controller") },
  };
}

/** Keeps Nomad's variables in a map. */
export function variableCalls(variables: Map<string, ReadonlyMap<string, string>>) {
  return {
    variable: async (path: string) => (variables.has(path) ? { items: variables.get(path), index: 1 } : undefined),
    putVariable: async (path: string, items: ReadonlyMap<string, string>) => void variables.set(path, items),
    deleteVariable: async (path: string) => void variables.delete(path),
  };
}
