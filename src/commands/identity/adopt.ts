import { existsSync, realpathSync, statSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { stateDirFlag } from "../../cli/command/state-command.js";
import { moveState, chownState } from "../../cli/local/adopt-state.js";
import { handOver } from "../../cli/local/handed-over.js";
import {
  sudoCallerStateDirs,
  hasState,
  SERVICE_STATE_DIR,
  serviceStateDir,
  manualRunStateDirs,
} from "../../cli/local/host-folder.js";
import { asOwnerOf, type HostUser, hostUsers, userName } from "../../cli/local/host-users.js";
import { SettingsError } from "../../runtime/settings.js";
import { makeStateFolder } from "../../sidecar/disk/atomic-file.js";
import { FolderLock } from "../../sidecar/disk/folder-lock.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { noIdentityError, readOwnIdentity } from "../../cli/local/state-folder.js";
import { adoptionDocument, adoptionText } from "../../cli/views/trust/identity.js";

const SERVICE_USER = "hypercore-ibrl";

export default class IdentityAdopt extends PlainCommand {
  static override summary = "Give the key and the known keys of a trial to this host's service.";
  static override description =
    "If you ran `hypercore sidecar` by hand before, the service would start with a new key, which the other hosts reject. " +
    "This command moves the trial's state directory to the service. Stop both sidecars first; a Nomad job can keep running. " +
    "If the command is interrupted, run it again.";
  static override examples = [
    "$ sudo <%= config.bin %> <%= command.id %>",
    "$ sudo <%= config.bin %> <%= command.id %> --replace",
  ];
  static override args = {
    folder: Args.string({
      name: "FOLDER",
      description: "State directory of the trial. Default: the one in your home directory, or in another user's.",
    }),
  };
  static override flags = {
    replace: Flags.boolean({
      summary: "Replace another key that the service has. The other one is kept in a subdirectory.",
    }),
    create: Flags.boolean({
      summary: "Create an empty state directory if there was no trial. Takes another user's trial only if you name it.",
    }),
    "state-dir": stateDirFlag("State directory of the service. Default: /var/lib/hypercore-ibrl."),
  };

  async run() {
    const { args, flags } = await this.parse(IdentityAdopt);
    if (process.platform !== "linux") throw new UsageError("This command works only on Linux.");
    if (process.geteuid?.() !== 0 && flags["state-dir"] === undefined) {
      throw new UsageError("The service's state directory belongs to another user. Run the command with sudo.");
    }
    const to = serviceStateDir(flags["state-dir"]);
    const trials = args.folder === undefined ? manualRunStateDirs(to) : [args.folder];
    if (flags.create && args.folder === undefined) refuseStrangers(trials);
    if (flags.create && trials.length === 0 && !hasState(to, [IDENTITY_FILE])) {
      const owner = ownerOf(to);
      makeStateFolder(to);
      chownState(to, owner);
      const made = { schemaVersion: 1, stateDir: to, movedFrom: null, replaced: null, user: userName(owner.uid) };
      return this.show(made, ({ user }) => `There was no trial. ${to} belongs to ${user}, and has no key yet.`);
    }
    const from = trialIn(trials, to);
    if (from !== undefined && (await isUsed(from))) throw running(from);
    const isDone = flags.create && from === undefined && statSync(to).uid === ownerOf(to).uid;
    if (!isDone && existsSync(to) && (await isUsed(to))) {
      if (from === undefined) throw running(to);
      const trial = asOwnerOf(from, () => readOwnIdentity(from));
      const uid = handOver(from, to);
      if (uid === undefined) throw running(to);
      return this.show(
        adoptionDocument({ ...trial, stateDir: to }, { from, replaced: undefined, user: userName(uid) }),
        ({ beaconId }) => `Moved ${from} to ${to}. In a few seconds, the job continues with key ID ${beaconId}.`,
      );
    }
    const owner = ownerOf(to);
    const replaced = from === undefined ? undefined : moveState({ from, to, owner, replace: flags.replace });
    chownState(to, owner);
    const own = asOwnerOf(to, () => readOwnIdentity(to));
    return this.show(adoptionDocument(own, { from, replaced, user: userName(owner.uid) }), adoptionText);
  }
}

/** A step that is done on every host takes no key unasked: its user can sign in the name of this host. */
function refuseStrangers(trials: readonly string[]): void {
  const other = trials.find((folder) => !sudoCallerStateDirs(process.env).includes(folder));
  if (other === undefined) return;
  const command = `sudo hypercore identity adopt ${other}`;
  throw new CommandError("other-user", `Another user has run a sidecar here. If you trust this user, run: ${command}`);
}

/** Undefined if there is none and the service has a key already. Throws CommandError. */
function trialIn([folder, ...others]: readonly string[], to: string): string | undefined {
  if (others.length > 0) {
    const all = [folder, ...others].join(" or ");
    throw new CommandError("several", `Several users have run a sidecar here. Name the directory to take over: ${all}`);
  }
  if (folder !== undefined) {
    if (!hasState(folder, [IDENTITY_FILE])) throw noIdentityError(folder);
    return isSame(folder, to) ? undefined : realpathSync(folder);
  }
  if (hasState(to, [IDENTITY_FILE])) return undefined;
  throw new CommandError(
    "nothing-there",
    "No user of this host has run a sidecar. If one had another state directory, name it.",
  );
}

function isSame(folder: string, other: string): boolean {
  const [one, two] = [folder, other].map((path) => statSync(path, { throwIfNoEntry: false }));
  return one !== undefined && one.dev === two?.dev && one.ino === two.ino;
}

function running(folder: string): CommandError {
  return new CommandError("running", `A sidecar is running with ${folder}. Stop it first.`);
}

async function isUsed(folder: string): Promise<boolean> {
  const lock = new FolderLock(folder);
  try {
    await lock.take();
    return false;
  } catch (error) {
    if (!(error instanceof SettingsError)) throw error;
    return true;
  } finally {
    lock.release();
  }
}

/**
 * The user that the directory was made for. If it is the default one, and root's or not there yet: the user of all ways
 * to install.
 */
function ownerOf(folder: string): Pick<HostUser, "uid" | "gid"> {
  const [uid = 0, gid = 0] = [process.geteuid?.(), process.getegid?.()];
  if (uid !== 0) return { uid, gid };
  const stat = statSync(folder, { throwIfNoEntry: false });
  if (stat !== undefined && (stat.uid !== 0 || folder !== SERVICE_STATE_DIR)) return stat;
  const [user] = hostUsers(SERVICE_USER);
  if (user !== undefined) return user;
  const command = `useradd --system --home-dir ${SERVICE_STATE_DIR} --shell /usr/sbin/nologin ${SERVICE_USER}`;
  throw new CommandError("no-user", `There is no user ${SERVICE_USER}. Create it: ${command}`);
}
