/** Works out what an install consists of, from the cluster and the operator's choices. It makes no call. */
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import type { SelectionEntries } from "../../../agents/nomad/steering/selection.js";
import { isVersionAtLeast } from "../../../base/text/version.js";
import { obstaclesToAccept, type PoolObstacle } from "../../../features/placement/install/scope.js";
import { isPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import type { ReaderTrust } from "../../sources/consul-reader.js";
import { PROGRAM_VOLUME, STATE_VOLUME, type TokenRole } from "../names.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";
import type { Configuration } from "./choices.js";
import {
  type ClientSelection,
  clientsWithoutDeployments,
  isBlockedByFailedDeployment,
  selectClients,
} from "./clients.js";
import { installedFiles } from "./installed.js";
import { mayMoveIn, type Rights, rightsOf, type VolumeTask } from "./rights.js";
import { planSecrets, type SecretsPlan } from "./secrets.js";
import {
  type Files,
  itemsOf,
  type Listeners,
  listenersOf,
  type ParsedSettings,
  parseSettings,
  secretPath,
  type Settings,
  splitSettings,
} from "./settings.js";

export interface Plan {
  survey: Survey;
  installId: string;
  /** The version of this command. */
  release: string;
  choices: Choices;
  parsed: ParsedSettings;
  clients: ClientSelection;
  /** After this run, a client with one of these obstacles causes no notice. */
  knownObstacles: PoolObstacle[];
  /** The oldest version among the servers and the clients that can run the job. */
  nomadVersion: string;
  rights: Rights;
  listeners: Listeners;
  tasks: Readonly<Record<TokenRole, TaskPlan>>;
  /** Nomad stops an update at an unhealthy sidecar. */
  stopsBadUpdates: boolean;
  /** An update replaces this many sidecars at a time. */
  maxParallel: number;
  controllers: number;
  /** True if this run turns placement off. */
  endsPlacement: boolean;
  volumeTask: VolumeTask;
  /** Empty without controllers. */
  selection: SelectionEntries;
  /** True if the controllers can plan the selected jobs without the permission to submit jobs. */
  hasPlanCapability: boolean;
  /** Jobs in these namespaces ask to be moved, but the controllers lack the permission. */
  unservedNamespaces: readonly string[];
  expectsRanks: boolean;
  /** A new client gets its sidecar without another run of the command. */
  newClientsJoin: boolean;
  /** True if a new client must bring its own volume to join unattended, even if the program has a URL. */
  newClientsNeedVolume: boolean;
  /** A client that Nomad has marked as down needs another run when it returns. */
  rebootsNeedInstall: boolean;
}

export interface TaskPlan extends SecretsPlan {
  settings: Settings;
  files: Files;
  tokenItems: readonly string[];
}

export interface PlanInput extends Configuration {
  survey: Survey;
  installId: string;
  release: string;
  /** The clients' Consul agents have certificates from these CAs, unless a setting names others. */
  consulCa: string | undefined;
}

/** Nomad writes its own Consul token to secrets/consul_token, so the jobs give ours another name. */
const CONSUL_TOKEN_FILE = secretPath("ibrl_consul_token");
/** An update changes one in this many clients at a time. */
const CLIENTS_PER_UPDATED_CLIENT = 20;

/** Throws SettingsError or BindError if a sidecar would refuse the settings. */
export function planInstall({ survey, installId, release, choices, files, consulCa }: PlanInput): Plan {
  const parsed = parseSettings(choices.settings, files);
  const clients = selectClients(survey, choices);
  const versions = [...survey.serverVersions, ...clients.capable.map(({ version }) => version)];
  const nomadVersion = versions.reduce((oldest, one) => (isVersionAtLeast(one, numbersOf(oldest)) ? oldest : one));
  const stopsBadUpdates =
    nomadHas("systemDeployments", nomadVersion) &&
    !isBlockedByFailedDeployment(survey) &&
    clientsWithoutDeployments(survey, choices).length === 0;
  const volumeTask = volumeTaskOf(survey, choices, nomadVersion);
  const { hasPlacement, followNamespaces } = choices;
  const selection = hasPlacement ? parsed.placement.selection : { include: [], except: [] };
  const hasPlanCapability = [...survey.serverVersions, ...survey.clients.map(({ version }) => version)].every(
    (version) => nomadHas("planJobPermission", version),
  );
  const rights = rightsOf({
    ...survey,
    installId,
    nomadVersion,
    hasPlacement,
    followNamespaces,
    selection,
    hasPlanCapability,
    writesMetadata: parsed.nomadMetadata,
    volumeTask,
  });
  const needsCa = choices.settings["CONSUL_HTTP_ADDR"]?.startsWith("https:") === true && consulCa !== undefined;
  const isCaGiven = "CONSUL_CACERT" in choices.settings;
  const allFiles = isCaGiven || !needsCa ? files : new Map([...files, ["consul_ca", consulCa]]);
  const split = splitSettings({
    ...(needsCa && { CONSUL_CACERT: secretPath("consul_ca") }),
    ...(survey.consulHasAcls && { CONSUL_HTTP_TOKEN_FILE: CONSUL_TOKEN_FILE }),
    ...((survey.consulHasAcls || survey.nomadHasAcls) && { IBRL_PRIVATE_READS: "true" }),
    ...choices.settings,
  });
  const task = (role: TokenRole, settings: Settings): TaskPlan => {
    const taskFiles = new Map(itemsOf(settings).map((item) => [item, allFiles.get(item) ?? ""]));
    const tokenItems = [
      ...(rights.consul.some((policy) => policy.role === role) ? ["consul_token"] : []),
      ...(rights.nomad.some((policy) => policy.role === role) ? ["nomad_token"] : []),
    ];
    const tokens = tokenItems.map((name) => [name, survey.tokens[role].get(name)] as const);
    return { settings, files: taskFiles, tokenItems, ...planSecrets(survey, role, new Map([...tokens, ...taskFiles])) };
  };
  return {
    survey,
    installId,
    release,
    choices,
    parsed,
    clients,
    knownObstacles: obstaclesToAccept(choices, survey, survey.knownObstacles),
    nomadVersion,
    rights,
    listeners: listenersOf(choices.settings, parsed),
    tasks: {
      sidecar: task("sidecar", split.sidecar),
      controller: task(
        "controller",
        hasPlacement ? { ...controllerAddress(survey, nomadVersion), ...split.controller } : {},
      ),
    },
    stopsBadUpdates,
    maxParallel: stopsBadUpdates ? Math.max(1, Math.floor(clients.wanted.length / CLIENTS_PER_UPDATED_CLIENT)) : 1,
    /** Two controllers cannot share a client. */
    controllers: hasPlacement ? Math.min(2, clients.wanted.length) : 0,
    endsPlacement: survey.record?.choices?.hasPlacement === true && !hasPlacement,
    volumeTask,
    selection,
    hasPlanCapability,
    unservedNamespaces:
      hasPlacement && survey.nomadHasAcls
        ? survey.movingNamespaces.filter(
            (name) => !mayMoveIn(name, { namespace: survey.namespace, followNamespaces, selection }),
          )
        : [],
    /** A pattern can match no policy, and then there are no ranks to wait for. */
    expectsRanks: hasPlacement && parsed.placement.rankedPolicies.some((entry) => !isPattern(entry)),
    newClientsJoin: choices.downloads.length > 0 && (volumeTask === "creates" || !usesDynamicState(survey, choices)),
    newClientsNeedVolume:
      choices.state === "volume" &&
      !(usesDynamicState(survey, choices) && mayCreateVolumes(survey, choices, nomadVersion)),
    rebootsNeedInstall:
      survey.nomadHasAcls && usesDynamicVolumes(survey, choices) && !nomadHas("evaluateJobPermission", nomadVersion),
  };
}

/** Plans the install that the last run has stored. Throws like planInstall(). */
export function planStoredInstall(survey: Survey, { installId, release, choices }: Plan): Plan {
  const files = installedFiles(survey);
  const stored = { choices: survey.record?.choices ?? choices, files, consulCa: files.get("consul_ca") };
  return planInstall({ survey, installId, release, ...stored });
}

/** Returns which keys the sidecars will trust. The mode `open` trusts no key, so the install then checks the pins. */
export function trustOf({ parsed, tasks }: Plan): ReaderTrust {
  const allowList = tasks.sidecar.files.get("allow_list");
  return {
    mode: parsed.trustMode === "allow-list" ? "allow-list" : "first-use",
    operators: new Set(parsed.operatorKeys.flatMap((keys) => keys.toLowerCase().split(/[, ]+/))),
    ...(allowList !== undefined && { file: Buffer.from(allowList) }),
  };
}

/** Returns the names of the host volumes that each client needs. */
export function volumesOf({ state, downloads }: Choices): string[] {
  return [...(state === "volume" ? [STATE_VOLUME] : []), ...(downloads.length === 0 ? [PROGRAM_VOLUME] : [])];
}

const numbersOf = (version: string) => /^[\d.]*\d/.exec(version)?.[0] ?? "0";

/** Clients that all have a static volume are taken to come from an image that has it. */
function usesDynamicState({ clients }: Survey, { state }: Choices): boolean {
  return (
    state === "volume" &&
    clients.some(({ hasVolumePlugin, volumes }) => hasVolumePlugin && volumes.get(STATE_VOLUME) !== "static")
  );
}

function usesDynamicVolumes(survey: Survey, choices: Choices): boolean {
  return choices.downloads.length === 0 || usesDynamicState(survey, choices);
}

function mayCreateVolumes({ nomadHasAcls }: Survey, choices: Choices, nomadVersion: string): boolean {
  return !nomadHasAcls || choices.mayCreateVolumes || nomadHas("unattendedVolumeCreation", nomadVersion);
}

function volumeTaskOf(survey: Survey, choices: Choices, nomadVersion: string): VolumeTask {
  if (!usesDynamicVolumes(survey, choices)) return "none";
  if (mayCreateVolumes(survey, choices, nomadVersion) && choices.downloads.length > 0) return "creates";
  return !survey.nomadHasAcls || nomadHas("evaluateJobPermission", nomadVersion) ? "restores" : "none";
}

function controllerAddress({ nomadHasAcls }: Survey, nomadVersion: string): Settings {
  if (nomadHasAcls || nomadHas("plansThroughTaskSocket", nomadVersion)) return {};
  return { NOMAD_ADDR: "http://${attr.nomad.advertise.address}" };
}
