/**
 * The commands that read the state directory of this host's sidecar extend this class. The sidecar need not be running.
 */
import { Flags, type Interfaces } from "@oclif/core";
import { findStateDir } from "./find-state-dir.js";
import { runAsDirectoryOwner } from "./host-users.js";
import { requireStateDir } from "./own-identity.js";
import { PlainCommand } from "../command/plain-command.js";

export const stateDirFlag = (summary: string) => Flags.string({ summary, env: "IBRL_STATE_DIR", helpValue: "DIR" });

const stateFlags = {
  "state-dir": stateDirFlag(
    "State directory of the sidecar. Default: " +
      "~/.local/state/hypercore-ibrl if you have run a sidecar yourself, otherwise /var/lib/hypercore-ibrl.",
  ),
};

export abstract class StateCommand extends PlainCommand {
  static override baseFlags = stateFlags;

  /**
   * Runs `act` on the state directory. If the caller is root, it runs as the directory's owner. Throws StateError, or
   * CommandError if the directory has no sidecar state. A directory that has only `file` is accepted too, so that a
   * copy can be verified on another machine.
   */
  protected withStateDir<T>(
    flags: Interfaces.InferredFlags<typeof stateFlags>,
    act: (stateDir: string) => T,
    file?: string,
  ): T {
    const { path, note } = findStateDir(flags["state-dir"]);
    if (note !== undefined) this.logToStderr(note);
    return runAsDirectoryOwner(path, () => act(requireStateDir(path, file)));
  }
}
