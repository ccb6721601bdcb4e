/** Applies the flags of `hypercore install` to the choices of the earlier run, or to the defaults of a new install. */
import { UsageError } from "../../command/failure.js";
import { INITIAL_CHOICES } from "../install-choices.js";
import { STATE_VOLUME } from "../names.js";
import type { Choices } from "../record.js";
import type { Survey } from "../survey.js";
import { changeSettings, type Files, portChange, type Settings, withHealthPort } from "./settings.js";

/** A field is undefined if its flag is not given. */
export interface InstallRequest {
  /** The version of this command. */
  release: string;
  mayDowngrade?: boolean | undefined;
  /** The keys are names of settings. */
  settings: ReadonlyMap<string, string>;
  ports: Readonly<Record<"grpc" | "http" | "probe", number | undefined>>;
  /** Each entry is a client's name, or the beginning of its ID. */
  exclude?: readonly string[] | undefined;
  /** The choices that replace the stored ones as a whole. */
  choices: Partial<Omit<Choices, "settings" | "excluded">>;
}

export interface Configuration {
  choices: Choices;
  files: Files;
}

const DEFAULT_POLICIES = "cost-optimized,*";

export function defaultChoices({ clients, consulAgent: { httpPort, httpsPort } }: Survey): Choices {
  const canHaveVolume = clients.some(({ hasVolumePlugin, volumes }) => hasVolumePlugin || volumes.has(STATE_VOLUME));
  return {
    ...INITIAL_CHOICES,
    settings: {
      // Plain HTTP is preferred, because on loopback it is as safe, and no certificate can expire.
      CONSUL_HTTP_ADDR:
        httpPort === undefined && httpsPort !== undefined
          ? `https://127.0.0.1:${httpsPort}`
          : `http://127.0.0.1:${httpPort ?? 8_500}`,
      IBRL_ALLOW_NAME_REUSE: "true",
      IBRL_BEACON_EVENTS: "off",
      IBRL_NOMAD_POLICIES: DEFAULT_POLICIES,
    },
    excluded: [],
    priority: 10,
    stagger: "30s",
    state: canHaveVolume ? "volume" : "sticky",
    downloads: [],
  };
}

/** Throws SettingsError or UsageError. */
export function applyRequest(
  { choices, files }: Configuration,
  request: InstallRequest,
  survey: Survey,
): Configuration {
  const isTurnedOn = request.choices.hasPlacement === true && !choices.hasPlacement;
  const before: Settings = { ...(isTurnedOn && { IBRL_NOMAD_POLICIES: DEFAULT_POLICIES }), ...choices.settings };
  const changed = changeSettings({ settings: before, files }, request.settings, defaultChoices(survey).settings);
  const ports = (["grpc", "http", "probe"] as const).flatMap((listener) => {
    const port = request.ports[listener];
    return port === undefined ? [] : [portChange(changed.settings, listener, port)];
  });
  const excluded = request.exclude?.flatMap((name) => clientIds(name, survey)) ?? choices.excluded;
  return {
    files: changed.files,
    choices: {
      ...choices,
      ...request.choices,
      settings: withHealthPort({ ...changed.settings, ...Object.fromEntries(ports) }),
      excluded: [...new Set([...excluded, ...clientsWithOwnSidecar(survey)])].sort(),
    },
  };
}

function clientIds(wanted: string, { clients }: Survey): string[] {
  const found = clients.filter(({ id, name }) => name === wanted || (wanted.length >= 8 && id.startsWith(wanted)));
  if (found.length === 0) throw new UsageError(`--exclude: no Nomad client has the name or ID ${wanted}.`);
  return found.map(({ id }) => id);
}

/** A second sidecar would have another key. These clients stay excluded, also while their own sidecar is stopped. */
function clientsWithOwnSidecar({ clients, otherSidecars, allocations }: Survey): string[] {
  return clients
    .filter(({ isReady, consulNode = "" }) => isReady && otherSidecars.includes(consulNode))
    .filter(
      ({ id, volumes }) =>
        volumes.get(STATE_VOLUME) !== "dynamic" && !allocations.some(({ clientId }) => clientId === id),
    )
    .map(({ id }) => id);
}
