/** The base class of `volume create` and `volume delete`, which call Nomad with the variables of the `nomad` command. */
import type { NomadConnection } from "../../../agents/nomad/connect.js";
import { type NomadSettings, nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import { warnIfTokenLeavesHost } from "../../command/other-host.js";
import type { VolumeChanges } from "./state-volumes.js";
import { pluralize } from "../../terminal/format-values.js";
import { printable } from "../../terminal/printable.js";
import { PlainCommand } from "../../command/plain-command.js";

/** Reads the variables of the `nomad` command, and warns if the token would leave the host unencrypted. */
export function nomadSettingsOfShell(): NomadSettings {
  const settings = nomadSettingsFrom(process.env);
  const { address, token } = settings;
  if (token !== null && !address.secure && address.socketPath === null)
    warnIfTokenLeavesHost("NOMAD_TOKEN", address.host, "Set NOMAD_ADDR to an https:// address.");
  return settings;
}

export abstract class VolumeCommand extends PlainCommand {
  protected async connect(): Promise<NomadConnection> {
    const { connectNomad } = await import("../../../agents/nomad/connect.js");
    return connectNomad(nomadSettingsOfShell());
  }

  /** Prints the changes, sets the exit code, and returns the document for --json. */
  protected report(verb: string, { done, failed }: VolumeChanges) {
    this.log(`${verb} ${pluralize(done.length, "volume")}`);
    for (const { client, reason } of failed) this.logToStderr(printable(`Failed on the client ${client}: ${reason}`));
    if (failed.length > 0) process.exitCode = 1;
    return { schemaVersion: 1, clients: done.toSorted(), failed };
  }
}
