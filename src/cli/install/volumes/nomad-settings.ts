/** Connects `hypercore install` and its helper task to Nomad as the `nomad` command would. */
import { type NomadSettings, nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import { warnIfTokenLeavesHost } from "../../command/other-host.js";

/** Reads the variables of the `nomad` command, and warns if the token would leave the host unencrypted. */
export function nomadSettingsOfShell(): NomadSettings {
  const settings = nomadSettingsFrom(process.env);
  const { address, token } = settings;
  if (token !== null && !address.secure && address.socketPath === null)
    warnIfTokenLeavesHost("NOMAD_TOKEN", address.host, "Set NOMAD_ADDR to an https:// address.");
  return settings;
}
