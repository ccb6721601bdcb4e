import { existsSync, realpathSync, statSync } from "node:fs";
import { Args, Flags } from "@oclif/core";
import { CommandError } from "../../cli/command/command-error.js";
import { UsageError } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { stateDirFlag } from "../../cli/identity/state-command.js";
import { moveState, chownState } from "../../cli/identity/adopt-state.js";
import { handOver } from "../../cli/identity/key-handover.js";
import {
  sudoCallerStateDirs,
  hasState,
  SERVICE_STATE_DIR,
  serviceStateDir,
  manualRunStateDirs,
} from "../../cli/identity/find-state-dir.js";
import { runAsDirectoryOwner, type HostUser, hostUsers, userName } from "../../cli/identity/host-users.js";
import { SettingsError } from "../../runtime/settings/settings.js";
import { makeStateDir } from "../../sidecar/disk/atomic-file.js";
import { StateDirLock } from "../../sidecar/disk/state-dir-lock.js";
import { IDENTITY_FILE } from "../../sidecar/disk/identity.js";
import { noIdentityError, type OwnIdentity, readOwnIdentity } from "../../cli/identity/own-identity.js";
import { adoptionDocument, adoptionText } from "../../cli/identity/identity-view.js";
import { quoteForShell } from "../../base/text/shell-word.js";

const SERVICE_USER = "hypercore-ibrl";

export default class IdentityAdopt extends PlainCommand {
  static override summary = "Move the key and pinned keys from a manual run to this host's service.";
  static override description =
    "If you have run `hypercore sidecar` manually, the service would start with a new key, which the other nodes reject. " +
    "This command moves the state directory from your manual run to the service. Stop both sidecars first. " +
    "A sidecar that runs as a Nomad job does not have to be stopped. If the command is interrupted, run it again.";
  static override examples = [
    "$ sudo <%= config.bin %> <%= command.id %>",
    "$ sudo <%= config.bin %> <%= command.id %> --replace",
  ];
  static override args = {
    folder: Args.string({
      name: "FOLDER",
      description:
        "State directory of the manual run. Default: the state directory in your or another user's home directory.",
    }),
  };
  static override flags = {
    replace: Flags.boolean({
      summary: "Replace the service's key if it already has a different one. The old key is kept in a subdirectory.",
    }),
    create: Flags.boolean({
      summary:
        "Create an empty state directory if there was no manual run. " +
        "With this flag, another user's key is adopted only if you pass its directory as FOLDER.",
    }),
    "state-dir": stateDirFlag("State directory of the service. Default: /var/lib/hypercore-ibrl."),
  };

  async run() {
    const { args, flags } = await this.parse(IdentityAdopt);
    if (process.platform !== "linux") throw new UsageError("This command works only on Linux.");
    if (process.geteuid?.() !== 0 && flags["state-dir"] === undefined) {
      throw new UsageError("The service's state directory belongs to another user. Run the command with sudo.");
    }
    const serviceDir = serviceStateDir(flags["state-dir"]);
    const candidates = args.folder === undefined ? manualRunStateDirs(serviceDir) : [args.folder];
    if (flags.create && args.folder === undefined) refuseOtherUsersKeys(candidates);
    if (flags.create && candidates.length === 0 && !hasKey(serviceDir)) return this.#createEmptyDir(serviceDir);

    const sourceDir = chooseSourceDir(candidates, serviceDir);
    if (sourceDir === undefined) return this.#keepServiceKey(serviceDir, flags.create);
    if (await isSidecarRunning(sourceDir)) throw sidecarRunningError(sourceDir);
    if (await isSidecarRunning(serviceDir)) return this.#handOverToRunningJob(sourceDir, serviceDir);
    return this.#moveToStoppedService(sourceDir, serviceDir, flags.replace);
  }

  #createEmptyDir(serviceDir: string) {
    const owner = intendedOwnerOf(serviceDir);
    makeStateDir(serviceDir);
    chownState(serviceDir, owner);
    const user = userName(owner.uid);
    return this.show(
      { schemaVersion: 1, stateDir: serviceDir, movedFrom: null, replaced: null, user },
      () => `There was no manual run to adopt. ${serviceDir} belongs to ${user}, and has no key yet.`,
    );
  }

  /** Keeps the key that the service already has, and only makes the service's user the owner of its files. */
  async #keepServiceKey(serviceDir: string, isCreate: boolean) {
    // Installers run --create each time, so it must also succeed while a correctly set up service is running.
    const isAlreadySetUp = isCreate && statSync(serviceDir).uid === intendedOwnerOf(serviceDir).uid;
    if (!isAlreadySetUp && (await isSidecarRunning(serviceDir))) throw sidecarRunningError(serviceDir);
    const owner = intendedOwnerOf(serviceDir);
    chownState(serviceDir, owner);
    const origin = { from: undefined, replaced: undefined, user: userName(owner.uid) };
    return this.show(adoptionDocument(readIdentityAsOwner(serviceDir), origin), adoptionText);
  }

  /** A running sidecar accepts the state only if it is waiting for this key, as one in a Nomad job does. */
  #handOverToRunningJob(sourceDir: string, serviceDir: string) {
    const identity = readIdentityAsOwner(sourceDir); // The handover deletes the source, so it is read first.
    const jobUid = handOver(sourceDir, serviceDir);
    if (jobUid === undefined) throw sidecarRunningError(serviceDir);
    const origin = { from: sourceDir, replaced: undefined, user: userName(jobUid) };
    return this.show(
      adoptionDocument({ ...identity, stateDir: serviceDir }, origin),
      ({ beaconId }) =>
        `Moved ${sourceDir} to ${serviceDir}. In a few seconds, the job continues with key ID ${beaconId}.`,
    );
  }

  #moveToStoppedService(sourceDir: string, serviceDir: string, replace: boolean) {
    const owner = intendedOwnerOf(serviceDir);
    const replaced = moveState({ from: sourceDir, to: serviceDir, owner, replace });
    chownState(serviceDir, owner);
    const origin = { from: sourceDir, replaced, user: userName(owner.uid) };
    return this.show(adoptionDocument(readIdentityAsOwner(serviceDir), origin), adoptionText);
  }
}

/**
 * Throws CommandError if a directory is not the sudo caller's. --create runs unattended on every host, and a user who
 * made a key can keep a copy and sign as this host. Another user's key is therefore adopted only if it is named.
 */
function refuseOtherUsersKeys(candidates: readonly string[]): void {
  const other = candidates.find((dir) => !sudoCallerStateDirs(process.env).includes(dir));
  if (other === undefined) return;
  const command = `sudo hypercore identity adopt ${quoteForShell(other)}`;
  throw new CommandError("other-user", `Another user has run a sidecar here. If you trust this user, run: ${command}`);
}

/**
 * Returns the directory to move the state from, or undefined if the service already has the only key. Throws
 * CommandError if there are several candidates, or if there is no key to use.
 */
function chooseSourceDir(candidates: readonly string[], serviceDir: string): string | undefined {
  if (candidates.length > 1) {
    const all = candidates.join(" or ");
    throw new CommandError("several", `Several users have run a sidecar here. Name the directory to take over: ${all}`);
  }
  const [dir] = candidates;
  if (dir !== undefined) {
    if (!hasKey(dir)) throw noIdentityError(dir);
    return isSameDirectory(dir, serviceDir) ? undefined : realpathSync(dir);
  }
  if (hasKey(serviceDir)) return undefined;
  throw new CommandError(
    "nothing-there",
    "No user of this host has run a sidecar. If one had another state directory, name it.",
  );
}

function hasKey(dir: string): boolean {
  return hasState(dir, [IDENTITY_FILE]);
}

function readIdentityAsOwner(dir: string): OwnIdentity {
  return runAsDirectoryOwner(dir, () => readOwnIdentity(dir));
}

function isSameDirectory(a: string, b: string): boolean {
  const [statA, statB] = [a, b].map((path) => statSync(path, { throwIfNoEntry: false }));
  return statA !== undefined && statA.dev === statB?.dev && statA.ino === statB.ino;
}

function sidecarRunningError(dir: string): CommandError {
  return new CommandError("running", `A sidecar is running with ${dir}. Stop it first.`);
}

/** A running sidecar holds the lock of its state directory, so this tries to take the lock. */
async function isSidecarRunning(dir: string): Promise<boolean> {
  if (!existsSync(dir)) return false;
  using lock = new StateDirLock(dir);
  try {
    await lock.take();
    return false;
  } catch (error) {
    if (!(error instanceof SettingsError)) throw error;
    return true;
  }
}

/**
 * Returns the user who should own the service's state directory. Without root, that is the caller. An existing
 * directory keeps its owner, unless it is the default directory and root owns it. Otherwise the owner is the service
 * user, and CommandError is thrown if that user does not exist.
 */
function intendedOwnerOf(dir: string): Pick<HostUser, "uid" | "gid"> {
  const uid = process.geteuid?.() ?? 0;
  if (uid !== 0) return { uid, gid: process.getegid?.() ?? 0 };
  const stat = statSync(dir, { throwIfNoEntry: false });
  if (stat !== undefined && (stat.uid !== 0 || dir !== SERVICE_STATE_DIR)) return stat;
  const [user] = hostUsers(SERVICE_USER);
  if (user !== undefined) return user;
  const command = `useradd --system --home-dir ${SERVICE_STATE_DIR} --shell /usr/sbin/nologin ${SERVICE_USER}`;
  throw new CommandError("no-user", `There is no user ${SERVICE_USER}. Create it: ${command}`);
}
