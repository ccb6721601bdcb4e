/**
 * Checks at startup the files that the settings name but that the sidecar would open only later or not at all. A wrong
 * path would otherwise go unnoticed, and could leave the sidecar without TLS or an allow-list.
 */
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { consulSettingsFrom } from "../agents/consul/settings.js";
import { nomadSettingsFrom } from "../agents/nomad/settings.js";
import { readFileUpTo, MAX_SMALL_FILE_BYTES, readTokenFile, isExecutable } from "../base/node/read-file.js";
import { tlsOptions } from "../agents/tls.js";
import { verifyAllowList } from "../beacon/trust/allow-list.js";
import { SettingsError, type CoreSettings } from "../runtime/settings/settings.js";

/** Throws SettingsError, which names the setting and the file. `searchPath` is the value of PATH. */
export function checkNamedFiles(settings: CoreSettings, searchPath: string): void {
  const { consulEnv, nomadEnv, beaconPriceScript } = settings;
  const consul = consulSettingsFrom({ ...consulEnv, CONSUL_DATACENTER: undefined });
  if (consul.tokenFile !== null) readTokenFile("CONSUL_HTTP_TOKEN_FILE", consul.tokenFile);
  // Certificates are checked here only for a plain connection, because a TLS connection reads them anyway.
  for (const [prefix, { address, tls }] of Object.entries({ CONSUL: consul, NOMAD: nomadSettingsFrom(nomadEnv) }))
    if (!address.secure && (tls.caFile ?? tls.caPath ?? tls.certFile) !== null) tlsOptions(tls, prefix);
  if (beaconPriceScript !== "") checkProgram("--beacon-price-script", beaconPriceScript, searchPath);
}

/**
 * Throws SettingsError unless one of the operators signed the file of --allow-list. The sidecar would otherwise accept
 * an older list from Consul KV.
 */
export function checkAllowList(path: string, operatorKeys: ReadonlySet<string>): void {
  if (path === "") return;
  const content = readFileUpTo(path, MAX_SMALL_FILE_BYTES, "--allow-list");
  const result = verifyAllowList(content, undefined);
  if (!result.ok)
    throw new SettingsError(
      "--allow-list",
      `${path} is not a signed allow-list (${result.reason}: ${result.detail}). ` +
        "Use the file that `hypercore trust allow NODE` saves beside the operator's key",
    );
  const { hex } = result.signed.key;
  if (operatorKeys.size > 0 && !operatorKeys.has(hex))
    throw new SettingsError(
      "--allow-list",
      `${path} is signed with the key ${hex}. Add --operator-key with it, if it is yours`,
    );
}

/** A name without a slash is looked up in the working directory, then in PATH, as when the program is run. */
function checkProgram(flag: string, path: string, searchPath: string): void {
  const inPath = path.includes("/") ? [] : searchPath.split(delimiter).map((directory) => join(directory, path));
  const found = [path, ...inPath].filter((candidate) => existsSync(candidate));
  if (found.some(isExecutable)) return;
  const hint = path.includes(" ") ? ". Arguments are not possible: write a script that has them" : "";
  const problem = found.length === 0 ? `does not exist${hint}` : "is not a program that this user may run";
  throw new SettingsError(flag, `${path}: ${problem}`);
}
