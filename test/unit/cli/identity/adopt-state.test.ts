/**
 * Tests moving a sidecar's state to the service: what is moved, what is refused, and how an interrupted move resumes.
 */
import { createPublicKey } from "node:crypto";
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { moveState, chownState, copyFormerKey } from "../../../../src/cli/identity/adopt-state.js";
import { prepareHandover, handOver, runWithHandover } from "../../../../src/cli/identity/key-handover.js";
import { StateDirLock } from "../../../../src/sidecar/disk/state-dir-lock.js";
import { EpochCounter, EPOCH_FILE, readEpoch } from "../../../../src/sidecar/disk/epoch.js";
import { IDENTITY_FILE, loadOrCreateIdentity, readIdentity } from "../../../../src/sidecar/disk/identity.js";
import { PIN_FILE, readPins, writePins } from "../../../../src/sidecar/disk/pin-file.js";
import { testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

const isRoot = process.geteuid?.() === 0;
/** The user IDs of the manual run and of the service. They need no account to own files. */
const [MANUAL_RUN_UID, SERVICE_UID] = isRoot ? [54_320, 54_321] : [process.geteuid?.() ?? 0, process.geteuid?.() ?? 0];
const owner = { uid: SERVICE_UID, gid: isRoot ? SERVICE_UID : (process.getegid?.() ?? 0) };
const pins = [{ node: "n2", datacenter: "dc1", publicKey: "ab".repeat(32), origin: "first-use" as const }];
const RUN_RECORD = "proofs/11111111-0000-4000-8000-112233445566.json";
let dir: string;
let from: string;
let to: string;

const namesIn = (folder: string): string[] => readdirSync(folder, { recursive: true }) as string[];
function chownTree(folder: string, uid: number): void {
  for (const name of ["", ...namesIn(folder)]) chownSync(join(folder, name), uid, isRoot ? uid : owner.gid);
}
/** Creates the state directory of a sidecar that was started `starts` times, and returns its key ID. */
function makeState(folder: string, starts = 1): string {
  mkdirSync(folder, { mode: 0o700 });
  const { beaconId } = loadOrCreateIdentity(folder);
  for (let i = 0; i < starts; i++) new EpochCounter(folder, () => {});
  return beaconId;
}
/** Returns the content of every file in a directory, keyed by relative path. */
const filesOf = (folder: string): Record<string, string> =>
  Object.fromEntries(
    namesIn(folder)
      .filter((name) => lstatSync(join(folder, name)).isFile())
      .map((name) => [name, readFileSync(join(folder, name), "utf8")]),
  );
const move = (replace = false) => moveState({ from, to, owner, replace });

beforeEach(() => {
  dir = tempDir("ibrl-adopt-");
  chmodSync(dir, 0o755);
  [from, to] = [join(dir, "trial"), join(dir, "service")];
  makeState(from, 3);
  writePins(from, pins);
  mkdirSync(join(from, "proofs"), { mode: 0o700 });
  writeFileSync(join(from, RUN_RECORD), "a run record", { mode: 0o600 });
  utimesSync(join(from, RUN_RECORD), 1_000, 2_000);
  chownTree(from, MANUAL_RUN_UID);
});

describe("moveState", () => {
  test("moves all state files, gives them to the service's user and keeps their modification times", () => {
    const files = filesOf(from);
    expect(Object.keys(files).sort()).toEqual([EPOCH_FILE, IDENTITY_FILE, PIN_FILE, RUN_RECORD].sort());
    expect(move()).toBeUndefined();
    expect(filesOf(to)).toEqual(files);
    expect(existsSync(from)).toBe(false);
    for (const name of ["", "proofs", ...Object.keys(files)]) {
      const { uid, gid, mode } = statSync(join(to, name));
      expect([name, uid, gid, mode & 0o077]).toEqual([name, owner.uid, owner.gid, 0]);
    }
    expect(statSync(join(to, RUN_RECORD)).mtimeMs).toBe(2_000_000);
  });

  test("moves the ports' former speeds, which only a host with a physical port has", () => {
    writeFileSync(join(from, "port-speeds.json"), "speeds", { mode: 0o600 });
    move();
    expect([filesOf(to)["port-speeds.json"], existsSync(from)]).toEqual(["speeds", false]);
  });

  test("leaves unrelated files in the source directory", () => {
    writeFileSync(join(from, "notes.txt"), "mine");
    move();
    expect(readdirSync(from)).toEqual(["notes.txt"]);
  });
});

describe("moveState, if the target has a different key", () => {
  let other: string;
  beforeEach(() => {
    other = makeState(to);
    chownTree(to, SERVICE_UID);
  });

  test("refuses the move and changes nothing", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    expect(() => move()).toThrow(`another key already (key ID ${other})`);
    expect([filesOf(from), filesOf(to)]).toEqual([trial, service]);
  });

  test("refuses to replace a pinned target key with a source key that was never pinned", () => {
    const [known, accepted] = [to, from].map((folder) => ({ ...pins[0]!, node: "n1", publicKey: keyOf(folder) }));
    writePins(from, [known!]);
    chownTree(from, MANUAL_RUN_UID);
    expect(() => move(true)).toThrow(`The other nodes expect the key of ${to}`);
    writePins(from, [known!, accepted!]);
    chownTree(from, MANUAL_RUN_UID);
    expect(move(true)).toBe(join(to, `replaced-${other}`));
  });

  test("keeps the replaced key and its files in a subdirectory, from which they can be restored", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    const aside = move(true);
    expect(aside).toBe(join(to, `replaced-${other}`));
    expect(filesOf(aside ?? "")).toEqual(service);
    expect(filesOf(to)).toMatchObject(trial);
    moveState({ from: aside ?? "", to, owner, replace: true });
    expect(filesOf(to)).toMatchObject(service);
  });

  test("finishes moving the old state aside after an interruption", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    const aside = join(to, `replaced-${other}`);
    mkdirSync(aside, { mode: 0o700 });
    cpSync(join(to, EPOCH_FILE), join(aside, EPOCH_FILE));
    rmSync(join(to, EPOCH_FILE));
    chownTree(to, SERVICE_UID);
    expect(move(true)).toBe(aside);
    expect(filesOf(aside)).toEqual(service);
    expect(filesOf(to)).toMatchObject(trial);
  });
});

describe("moveState, after an interrupted move", () => {
  test("copies everything again if the key had not arrived", () => {
    const files = filesOf(from);
    mkdirSync(to, { mode: 0o700 });
    writePins(to, []);
    chownTree(to, SERVICE_UID);
    move();
    expect(filesOf(to)).toEqual(files);
  });

  test("only removes the source if the key had arrived, and keeps the service's newer state", () => {
    cpSync(from, to, { recursive: true });
    chownTree(to, SERVICE_UID);
    rmSync(join(from, EPOCH_FILE));
    rmSync(join(to, PIN_FILE));
    move();
    expect([existsSync(from), readEpochOf(to), existsSync(join(to, PIN_FILE))]).toEqual([false, 3, false]);
  });
});

describe("moveState, with a copied key or a symbolic link", () => {
  test("keeps the state with the higher epoch if both directories have the same key", () => {
    cpSync(from, to, { recursive: true });
    writeFileSync(join(to, EPOCH_FILE), '{"v":1,"epoch":2}');
    rmSync(join(to, PIN_FILE));
    chownTree(to, SERVICE_UID);
    move();
    expect([existsSync(from), readEpochOf(to), existsSync(join(to, PIN_FILE))]).toEqual([false, 3, true]);
  });

  test("refuses a symbolic link in the source and leaves the key in place", () => {
    symlinkSync("/etc/hostname", join(from, "api.token"));
    expect(() => move()).toThrow("is a symbolic link");
    expect(existsSync(join(from, IDENTITY_FILE))).toBe(true);
    expect(existsSync(join(to, IDENTITY_FILE))).toBe(false);
  });
});

describe("copyFormerKey", () => {
  const copy = (key: string, places = [join(dir, "none"), from]) => copyFormerKey(key, to, {}, places);
  beforeEach(() => {
    makeState(to);
    if (isRoot) chownTree(from, 0);
  });

  test("copies the expected key and leaves its source directory unchanged", async () => {
    const files = filesOf(from);
    expect(await copy(keyOf(from))).toEqual({ from, epoch: 3 });
    expect(filesOf(to)[IDENTITY_FILE]).toBe(files[IDENTITY_FILE]);
    expect(filesOf(from)).toEqual(files);
  });

  test("copies nothing if the directory has a different key or is locked", async () => {
    const own = filesOf(to);
    expect(await copy("ab".repeat(32))).toBeUndefined();
    const lock = new StateDirLock(from);
    await lock.take();
    expect(await copy(keyOf(from))).toBeUndefined();
    lock.release();
    expect(filesOf(to)).toEqual(own);
    expect(await copy(keyOf(from))).toBeDefined();
  });
});

describe("handOver and runWithHandover", () => {
  beforeEach(() => makeState(to));

  test("hand over nothing unless the sidecar is currently waiting for that key", () => {
    const [files, names] = [filesOf(from), namesIn(to)];
    prepareHandover(to, "ab".repeat(32));
    expect(handOver(from, to)).toBeUndefined();
    prepareHandover(to, keyOf(from));
    prepareHandover(to, undefined);
    expect(handOver(from, to)).toBeUndefined();
    expect([filesOf(from), namesIn(to)]).toEqual([files, names]);
  });

  test("refuse a key if the cluster has pinned the sidecar's own key", () => {
    writePins(from, [{ ...pins[0]!, publicKey: keyOf(to) }]);
    chownTree(from, MANUAL_RUN_UID);
    prepareHandover(to, keyOf(from));
    expect(() => handOver(from, to)).toThrow("The other nodes expect the key of");
    expect(existsSync(join(from, IDENTITY_FILE))).toBe(true);
  });

  test("restart the sidecar with the handed-over state and move its own key aside", async () => {
    const [files, own, stop] = [filesOf(from), keyOf(to), new AbortController()];
    const keys: string[] = [];
    const tried = keyOf(from);
    await runWithHandover(to, stop.signal, async () => {
      if (keys.push(keyOf(to)) === 2) return stop.abort();
      prepareHandover(to, tried);
      handOver(from, to);
    });
    expect([keys, existsSync(from)]).toEqual([[own, tried], false]);
    expect(filesOf(to)).toMatchObject(files);
    expect(readdirSync(to).filter((name) => name.includes("-"))).toEqual([`replaced-${own.slice(0, 16)}`]);
  });
});

const asRoot = testUnless(isRoot ? null : "needs root");
describe("chownState", () => {
  asRoot("gives all state files to the service's user, whoever owned them", () => {
    const files = filesOf(from);
    chownSync(join(from, PIN_FILE), 0, 0);
    chownSync(from, SERVICE_UID, SERVICE_UID);
    chownState(from, owner);
    expect(filesOf(from)).toEqual(files);
    for (const name of ["proofs", ...Object.keys(files)]) expect(statSync(join(from, name))).toMatchObject(owner);
  });
});

/** Returns the directory's public key in hex. */
function keyOf(folder: string): string {
  const { x = "" } = createPublicKey(readFileSync(join(folder, IDENTITY_FILE))).export({ format: "jwk" });
  return Buffer.from(x, "base64url").toString("hex");
}

/** Reads the epoch with the permissions of the service's user. */
function readEpochOf(folder: string): number {
  if (isRoot) process.seteuid?.(SERVICE_UID);
  try {
    expect([readIdentity(folder)?.created, readPins(folder).length < 2]).toEqual([false, true]);
    return readEpoch(folder);
  } finally {
    if (isRoot) process.seteuid?.(0);
  }
}
