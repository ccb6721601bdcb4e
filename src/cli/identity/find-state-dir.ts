/** Finds the state directory of this host's sidecar for all commands that read or change it. */
import { accessSync, constants, statSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, relative } from "node:path";
import {
  lookUpSetting,
  type RawSettings,
  readConfigFile,
  type SettingSpec,
} from "../../runtime/settings/setting-values.js";
import { CORE_SETTINGS, defaultStateDir } from "../../runtime/settings/settings.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { PIN_FILE } from "../../sidecar/disk/pin-file.js";
import { type HostUser, hostUsers } from "./host-users.js";

/** Every installation method uses this state directory for the service. */
export const SERVICE_STATE_DIR = defaultStateDir(true);
const SETTINGS_FILE = "/etc/hypercore-ibrl.json";
const STATE_DIR_SETTING = CORE_SETTINGS.find(({ name }) => name === "state-dir") as SettingSpec;

export interface HostStateDir {
  path: string;
  /** True if the directory contains a sidecar's state. */
  hasState: boolean;
  /** Tells the user which directory was chosen, if there were several candidates. */
  note?: string;
}

/**
 * Returns the state directory set by the flag, the environment or the settings file. If none is set, it returns the
 * first of these that has state: this user's, the service's, the sudo caller's, or the directory of IBRL_API_TOKEN_FILE
 * (as in a local cluster). Throws SettingsError if the settings file is invalid.
 */
export function findStateDir(
  given: string | undefined,
  env: NodeJS.ProcessEnv = process.env,
  places = defaultStateDirs(),
): HostStateDir {
  const named = configuredStateDir(given, env);
  if (named !== undefined) return { path: named, hasState: hasState(named) };
  const all = new Set([...places, ...sudoCallerStateDirs(env)]);
  const token = env["IBRL_API_TOKEN_FILE"];
  const fallback = token && hasState(dirname(token), [IDENTITY_FILE]) ? dirname(token) : places[0];
  const [path = fallback, ...others] = [...all].filter((dir) => hasState(dir));
  return {
    path,
    hasState: hasState(path),
    ...(others.length === 0 ? {} : { note: `Using ${path}, not ${others.join(" or ")}. To choose, add --state-dir.` }),
  };
}

/** Returns this user's default state directory, then the service's. */
function defaultStateDirs(): [string, string] {
  return [defaultStateDir(process.geteuid?.() === 0), SERVICE_STATE_DIR];
}

/** Returns the service's state directory, which need not exist yet. Throws SettingsError. */
export function serviceStateDir(given: string | undefined): string {
  return configuredStateDir(given, process.env) ?? SERVICE_STATE_DIR;
}

/**
 * Returns the state directories of sidecars that were started by hand: the sudo caller's if it has a key, or else those
 * of all users.
 */
export function manualRunStateDirs(service: string): string[] {
  const used = (dirs: string[]): string[] =>
    [...new Set(dirs)].filter((dir) => dir !== service && hasState(dir, [IDENTITY_FILE]));
  const callers = used(sudoCallerStateDirs(process.env));
  return callers.length > 0 ? callers : used(hostUsers().map(defaultStateDirOf));
}

/** Returns the state directory set by the flag, the environment or the settings file, or undefined if none is set. */
function configuredStateDir(given: string | undefined, env: NodeJS.ProcessEnv): string | undefined {
  const path = env["IBRL_CONFIG"] ?? SETTINGS_FILE;
  const flags = given === undefined ? {} : { "state-dir": given };
  const file = { path, content: readSettingsIfReadable(path) };
  const found = lookUpSetting(STATE_DIR_SETTING, { flags, env, file, hostname: "", isRoot: false });
  return found.isDefault === true ? undefined : String(found.value);
}

/** Returns the default state directory of the user who called sudo, or an empty list without sudo. */
export function sudoCallerStateDirs({ SUDO_USER: name }: NodeJS.ProcessEnv): string[] {
  return name === undefined ? [] : hostUsers(name).map(defaultStateDirOf);
}

function defaultStateDirOf({ home }: HostUser): string {
  return join(home, relative(homedir(), defaultStateDir(false)));
}

/** Returns true if one of the files exists, or if permissions prevent checking. */
export function hasState(dir: string, files = [IDENTITY_FILE, PIN_FILE]): boolean {
  return files.some((file) => {
    try {
      return statSync(join(dir, file), { throwIfNoEntry: false }) !== undefined;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === "EACCES";
    }
  });
}

/** Returns no settings if the file is missing or this user cannot read it. */
function readSettingsIfReadable(path: string): RawSettings {
  try {
    accessSync(path, constants.R_OK);
  } catch {
    return {};
  }
  return readConfigFile(path);
}
