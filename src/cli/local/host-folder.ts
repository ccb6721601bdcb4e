/** Which state directory this host's sidecar has: every command that reads or changes it asks here. */
import { accessSync, constants, statSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, relative } from "node:path";
import { lookUp, type RawSettings, settingsAt, type SettingSpec } from "../../runtime/setting-values.js";
import { defaultStateDir, SETTINGS } from "../../runtime/settings.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { PIN_FILE } from "../../sidecar/disk/pin-file.js";
import { type HostUser, hostUsers } from "./host-users.js";

/** All ways to install use it (nomad/). */
export const SERVICE_FOLDER = defaultStateDir(true);
const SETTINGS_FILE = "/etc/hypercore-ibrl.json";
const STATE_DIR = SETTINGS.find(({ name }) => name === "state-dir") as SettingSpec;

export interface HostFolder {
  path: string;
  /** False if no sidecar has its state there. */
  isThere: boolean;
  /** For the user, if there was a choice. */
  note?: string;
}

/**
 * The one that is given; else that of the settings file, if there is one; else that of this user; else the service's;
 * else, under sudo, that of the user who called it; else the one with the file of IBRL_API_TOKEN_FILE, as on a local
 * cluster. Throws SettingsError if the settings file is not valid.
 */
export function hostFolder(
  given: string | undefined,
  env: NodeJS.ProcessEnv = process.env,
  places = defaultPlaces(),
): HostFolder {
  const named = namedFolder(given, env);
  if (named !== undefined) return { path: named, isThere: hasState(named) };
  const all = new Set([...places, ...callerFolders(env)]);
  const token = env["IBRL_API_TOKEN_FILE"];
  const fallback = token && hasState(dirname(token), [IDENTITY_FILE]) ? dirname(token) : places[0];
  const [path = fallback, ...others] = [...all].filter((folder) => hasState(folder));
  return {
    path,
    isThere: hasState(path),
    ...(others.length === 0 ? {} : { note: `Using ${path}, not ${others.join(" or ")}. To choose, add --state-dir.` }),
  };
}

/** This user's, then the service's. */
function defaultPlaces(): [string, string] {
  return [defaultStateDir(process.geteuid?.() === 0), SERVICE_FOLDER];
}

/** The one that a service of this host has, also before its first start. Throws SettingsError. */
export function serviceFolder(given: string | undefined): string {
  return namedFolder(given, process.env) ?? SERVICE_FOLDER;
}

/** Those in which users have run a sidecar by hand; if the one who called sudo has, only that user's. */
export function trialFolders(service: string): string[] {
  const used = (folders: string[]): string[] =>
    [...new Set(folders)].filter((folder) => folder !== service && hasState(folder, [IDENTITY_FILE]));
  const callers = used(callerFolders(process.env));
  return callers.length > 0 ? callers : used(hostUsers().map(defaultFolder));
}

/** What this host's sidecar was told; undefined: nothing. */
function namedFolder(given: string | undefined, env: NodeJS.ProcessEnv): string | undefined {
  const path = env["IBRL_CONFIG"] ?? SETTINGS_FILE;
  const flags = given === undefined ? {} : { "state-dir": given };
  const file = { path, content: settingsIn(path) };
  const found = lookUp(STATE_DIR, { flags, env, file, hostname: "", isRoot: false });
  return found.isDefault === true ? undefined : String(found.value);
}

/** The default one of the user who called sudo, if one did. */
export function callerFolders({ SUDO_USER: name }: NodeJS.ProcessEnv): string[] {
  return name === undefined ? [] : hostUsers(name).map(defaultFolder);
}

function defaultFolder({ home }: HostUser): string {
  return join(home, relative(homedir(), defaultStateDir(false)));
}

/** Also true if this user may not look. */
export function hasState(folder: string, files = [IDENTITY_FILE, PIN_FILE]): boolean {
  return files.some((file) => {
    try {
      return statSync(join(folder, file), { throwIfNoEntry: false }) !== undefined;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === "EACCES";
    }
  });
}

/** Empty if it is not there, or not for this user. */
function settingsIn(path: string): RawSettings {
  try {
    accessSync(path, constants.R_OK);
  } catch {
    return {};
  }
  return settingsAt(path);
}
