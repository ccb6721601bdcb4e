/** Works out what an install consists of, from the cluster and the operator's choices. It makes no call. */
import { nomadHas } from "../../../agents/nomad/admin/versions.js";
import { isVersionAtLeast } from "../../../beacon/text/version.js";
import { isPattern } from "../../../features/steering/ranks/policies/ranked-names.js";
import { STATE_VOLUME, type TokenRole } from "../names.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";
import type { Configuration } from "./choices.js";
import { type ClientSelection, selectClients } from "./clients.js";
import { type Rights, rightsOf, type VolumeTask } from "./rights.js";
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
import type { Takeover } from "./takeover.js";

export interface Plan {
  survey: Survey;
  installId: string;
  takeover: Takeover | undefined;
  choices: Choices;
  parsed: ParsedSettings;
  clients: ClientSelection;
  /** The oldest version among the servers and the clients that can run the job. */
  nomadVersion: string;
  rights: Rights;
  listeners: Listeners;
  tasks: Readonly<Record<TokenRole, TaskPlan>>;
  controllers: number;
  volumeTask: VolumeTask;
  /** Jobs in these namespaces ask to be moved, but the controllers lack the permission. */
  unservedNamespaces: readonly string[];
  expectsRanks: boolean;
  /** A new client gets its sidecar without another run of the command. */
  newClientsJoin: boolean;
  /** A client that Nomad has marked as down needs another run when it returns. */
  rebootsNeedInstall: boolean;
}

export interface TaskPlan {
  settings: Settings;
  files: Files;
  tokenItems: readonly string[];
}

export interface PlanInput extends Configuration {
  survey: Survey;
  installId: string;
  takeover: Takeover | undefined;
  /** The clients' Consul agents have certificates from these CAs, unless a setting names others. */
  consulCa: string | undefined;
}

/** Throws SettingsError or BindError if a sidecar would refuse the settings. */
export function planInstall({ survey, installId, takeover, choices, files, consulCa }: PlanInput): Plan {
  const parsed = parseSettings(choices.settings, files);
  const clients = selectClients(survey, choices);
  const versions = [...survey.serverVersions, ...clients.capable.map(({ version }) => version)];
  const nomadVersion = versions.reduce((oldest, one) => (isVersionAtLeast(one, numbersOf(oldest)) ? oldest : one));
  const volumeTask = volumeTaskOf(survey, choices, nomadVersion);
  const { hasPlacement, followNamespaces } = choices;
  const rights = rightsOf({
    ...survey,
    installId,
    nomadVersion,
    hasPlacement,
    followNamespaces,
    writesMetadata: parsed.nomadMetadata,
    volumeTask,
  });
  const needsCa = choices.settings["CONSUL_HTTP_ADDR"]?.startsWith("https:") === true && consulCa !== undefined;
  const isCaGiven = "CONSUL_CACERT" in choices.settings;
  const allFiles = isCaGiven || !needsCa ? files : new Map([...files, ["consul_ca", consulCa]]);
  const split = splitSettings({
    ...(needsCa && { CONSUL_CACERT: secretPath("consul_ca") }),
    ...(survey.consulHasAcls && { CONSUL_HTTP_TOKEN_FILE: secretPath("consul_token") }),
    ...choices.settings,
  });
  const task = (role: TokenRole, settings: Settings) => ({
    settings,
    files: new Map(itemsOf(settings).map((item) => [item, allFiles.get(item) ?? ""])),
    tokenItems: [
      ...(rights.consul.some((policy) => policy.role === role) ? ["consul_token"] : []),
      ...(rights.nomad.some((policy) => policy.role === role) ? ["nomad_token"] : []),
    ],
  });
  return {
    survey,
    installId,
    takeover,
    choices,
    parsed,
    clients,
    nomadVersion,
    rights,
    listeners: listenersOf(choices.settings, parsed),
    tasks: {
      sidecar: task("sidecar", split.sidecar),
      controller: task("controller", { ...controllerAddress(survey, nomadVersion), ...split.controller }),
    },
    /** Two controllers cannot share a client. */
    controllers: hasPlacement ? Math.min(2, clients.wanted.length) : 0,
    volumeTask,
    unservedNamespaces:
      hasPlacement && survey.nomadHasAcls
        ? survey.movingNamespaces.filter((name) => name !== survey.namespace && !followNamespaces.includes(name))
        : [],
    /** A pattern can match no policy, and then there are no ranks to wait for. */
    expectsRanks: hasPlacement && parsed.placement.rankedPolicies.some((entry) => !isPattern(entry)),
    newClientsJoin: choices.downloads.length > 0 && (volumeTask === "creates" || !usesDynamicState(survey, choices)),
    rebootsNeedInstall:
      survey.nomadHasAcls && usesDynamicVolumes(survey, choices) && !nomadHas("evaluateJobPermission", nomadVersion),
  };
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

function volumeTaskOf(survey: Survey, choices: Choices, nomadVersion: string): VolumeTask {
  if (!usesDynamicVolumes(survey, choices)) return "none";
  const mayCreate =
    !survey.nomadHasAcls || choices.mayCreateVolumes || nomadHas("unattendedVolumeCreation", nomadVersion);
  if (mayCreate && choices.downloads.length > 0) return "creates";
  return !survey.nomadHasAcls || nomadHas("evaluateJobPermission", nomadVersion) ? "restores" : "none";
}

function controllerAddress({ nomadHasAcls }: Survey, nomadVersion: string): Settings {
  if (nomadHasAcls || nomadHas("plansThroughTaskSocket", nomadVersion)) return {};
  return { NOMAD_ADDR: "http://${attr.nomad.advertise.address}" };
}
