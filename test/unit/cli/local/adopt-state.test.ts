/**
 * The move of a sidecar's state to the service: what arrives, what is refused, and what a second call does after a cut.
 */
import { createPublicKey } from "node:crypto";
import {
  chmodSync,
  chownSync,
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { moveState, chownState } from "../../../../src/cli/local/adopt-state.js";
import { copyFormerKey } from "../../../../src/cli/local/former-key.js";
import { awaitKey, handOver, withHandedOver } from "../../../../src/cli/local/handed-over.js";
import { FolderLock } from "../../../../src/sidecar/disk/folder-lock.js";
import { EpochCounter, EPOCH_FILE, readEpoch } from "../../../../src/sidecar/disk/epoch.js";
import { IDENTITY_FILE, loadOrCreateIdentity, readIdentity } from "../../../../src/sidecar/disk/identity.js";
import { PIN_FILE, readPins, writePins } from "../../../../src/sidecar/disk/pin-file.js";

const isRoot = process.geteuid?.() === 0;
/** The trial's user and the service's: of no name, which files do not need. */
const [TRIAL, SERVICE] = isRoot ? [54_320, 54_321] : [process.geteuid?.() ?? 0, process.geteuid?.() ?? 0];
const owner = { uid: SERVICE, gid: isRoot ? SERVICE : (process.getegid?.() ?? 0) };
const pins = [{ node: "n2", datacenter: "dc1", publicKey: "ab".repeat(32), origin: "first-use" as const }];
const RUN_RECORD = "proofs/11111111-0000-4000-8000-112233445566.json";
let dir: string;
let from: string;
let to: string;

const namesIn = (folder: string): string[] => readdirSync(folder, { recursive: true }) as string[];
function give(folder: string, uid: number): void {
  for (const name of ["", ...namesIn(folder)]) chownSync(join(folder, name), uid, isRoot ? uid : owner.gid);
}
/** A sidecar's directory after `starts` starts. */
function makeState(folder: string, starts = 1): string {
  mkdirSync(folder, { mode: 0o700 });
  const { beaconId } = loadOrCreateIdentity(folder);
  for (let i = 0; i < starts; i++) new EpochCounter(folder, () => {});
  return beaconId;
}
/** By path, all files of a directory. */
const filesOf = (folder: string): Record<string, string> =>
  Object.fromEntries(
    namesIn(folder)
      .filter((name) => lstatSync(join(folder, name)).isFile())
      .map((name) => [name, readFileSync(join(folder, name), "utf8")]),
  );
const move = (replace = false) => moveState({ from, to, owner, replace });

beforeEach(() => {
  dir = mkdtempSync(join(tmpdir(), "ibrl-adopt-"));
  chmodSync(dir, 0o755);
  [from, to] = [join(dir, "trial"), join(dir, "service")];
  makeState(from, 3);
  writePins(from, pins);
  mkdirSync(join(from, "proofs"), { mode: 0o700 });
  writeFileSync(join(from, RUN_RECORD), "a run record", { mode: 0o600 });
  utimesSync(join(from, RUN_RECORD), 1_000, 2_000);
  give(from, TRIAL);
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

test("everything that a sidecar keeps arrives as the service's, with the age of run records, and nothing stays behind", () => {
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

test("other files of the directory are not a sidecar's, and stay", () => {
  writeFileSync(join(from, "notes.txt"), "mine");
  move();
  expect(readdirSync(from)).toEqual(["notes.txt"]);
});

describe("another key that the service has", () => {
  let other: string;
  beforeEach(() => {
    other = makeState(to);
    give(to, SERVICE);
  });

  test("is refused, and nothing changes", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    expect(() => move()).toThrow(`another key already (key ID ${other})`);
    expect([filesOf(from), filesOf(to)]).toEqual([trial, service]);
  });

  test("stays if the trial knows it as this host's, and its own key was never accepted", () => {
    const [known, accepted] = [to, from].map((folder) => ({ ...pins[0]!, node: "n1", publicKey: keyOf(folder) }));
    writePins(from, [known!]);
    give(from, TRIAL);
    expect(() => move(true)).toThrow(`The other hosts expect the key of ${to}`);
    writePins(from, [known!, accepted!]);
    give(from, TRIAL);
    expect(move(true)).toBe(join(to, `replaced-${other}`));
  });

  test("is kept with its files if it is to be replaced, and can be taken back", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    const aside = move(true);
    expect(aside).toBe(join(to, `replaced-${other}`));
    expect(filesOf(aside ?? "")).toEqual(service);
    expect(filesOf(to)).toMatchObject(trial);
    moveState({ from: aside ?? "", to, owner, replace: true });
    expect(filesOf(to)).toMatchObject(service);
  });

  test("is put aside as a whole by the second call, if the first was cut in between", () => {
    const [trial, service] = [filesOf(from), filesOf(to)];
    const aside = join(to, `replaced-${other}`);
    mkdirSync(aside, { mode: 0o700 });
    cpSync(join(to, EPOCH_FILE), join(aside, EPOCH_FILE));
    rmSync(join(to, EPOCH_FILE));
    give(to, SERVICE);
    expect(move(true)).toBe(aside);
    expect(filesOf(aside)).toEqual(service);
    expect(filesOf(to)).toMatchObject(trial);
  });
});

describe("a move that was cut", () => {
  test("before the key arrived is done again", () => {
    const files = filesOf(from);
    mkdirSync(to, { mode: 0o700 });
    writePins(to, []);
    give(to, SERVICE);
    move();
    expect(filesOf(to)).toEqual(files);
  });

  test("after it arrived is finished: there is one key again, and what the service learned since stays", () => {
    cpSync(from, to, { recursive: true });
    give(to, SERVICE);
    rmSync(join(from, EPOCH_FILE));
    rmSync(join(to, PIN_FILE));
    move();
    expect([existsSync(from), readEpochOf(to), existsSync(join(to, PIN_FILE))]).toEqual([false, 3, false]);
  });
});

test("of two copies of one key, the state that was used last is taken", () => {
  cpSync(from, to, { recursive: true });
  writeFileSync(join(to, EPOCH_FILE), '{"v":1,"epoch":2}');
  rmSync(join(to, PIN_FILE));
  give(to, SERVICE);
  move();
  expect([existsSync(from), readEpochOf(to), existsSync(join(to, PIN_FILE))]).toEqual([false, 3, true]);
});

test("a link in the trial's directory is not followed, and the key stays where it is", () => {
  symlinkSync("/etc/hostname", join(from, "api.token"));
  expect(() => move()).toThrow("is a symbolic link");
  expect(existsSync(join(from, IDENTITY_FILE))).toBe(true);
  expect(existsSync(join(to, IDENTITY_FILE))).toBe(false);
});

describe("a sidecar with a new state directory", () => {
  const copy = (key: string, places = [join(dir, "none"), from]) => copyFormerKey(key, to, {}, places);
  beforeEach(() => {
    makeState(to);
    if (isRoot) give(from, 0);
  });

  test("gets the key that the others expect, and the directory that has it stays as it was", async () => {
    const files = filesOf(from);
    expect(await copy(keyOf(from))).toEqual({ from, epoch: 3 });
    expect(filesOf(to)[IDENTITY_FILE]).toBe(files[IDENTITY_FILE]);
    expect(filesOf(from)).toEqual(files);
  });

  test("does not get a key that is another's, or in use", async () => {
    const own = filesOf(to);
    expect(await copy("ab".repeat(32))).toBeUndefined();
    const lock = new FolderLock(from);
    await lock.take();
    expect(await copy(keyOf(from))).toBeUndefined();
    lock.release();
    expect(filesOf(to)).toEqual(own);
    expect(await copy(keyOf(from))).toBeDefined();
  });
});

describe("a sidecar in a job", () => {
  beforeEach(() => makeState(to));

  test("is handed only the key that it waits for, and none after it stopped waiting", () => {
    const [files, names] = [filesOf(from), namesIn(to)];
    awaitKey(to, "ab".repeat(32));
    expect(handOver(from, to)).toBeUndefined();
    awaitKey(to, keyOf(from));
    awaitKey(to, undefined);
    expect(handOver(from, to)).toBeUndefined();
    expect([filesOf(from), namesIn(to)]).toEqual([files, names]);
  });

  test("is not handed a key that its start would refuse", () => {
    writePins(from, [{ ...pins[0]!, publicKey: keyOf(to) }]);
    give(from, TRIAL);
    awaitKey(to, keyOf(from));
    expect(() => handOver(from, to)).toThrow("The other hosts expect the key of");
    expect(existsSync(join(from, IDENTITY_FILE))).toBe(true);
  });

  test("starts again with all of the trial's state, and its own key is put aside", async () => {
    const [files, own, stop] = [filesOf(from), keyOf(to), new AbortController()];
    const keys: string[] = [];
    const tried = keyOf(from);
    await withHandedOver(to, stop.signal, async () => {
      if (keys.push(keyOf(to)) === 2) return stop.abort();
      awaitKey(to, tried);
      handOver(from, to);
    });
    expect([keys, existsSync(from)]).toEqual([[own, tried], false]);
    expect(filesOf(to)).toMatchObject(files);
    expect(readdirSync(to).filter((name) => name.includes("-"))).toEqual([`replaced-${own.slice(0, 16)}`]);
  });
});

const asRoot = isRoot ? test : test.skip;
asRoot("a directory in place, with files of root or of a trial, is given to the service's user as a whole", () => {
  const files = filesOf(from);
  chownSync(join(from, PIN_FILE), 0, 0);
  chownSync(from, SERVICE, SERVICE);
  chownState(from, owner);
  expect(filesOf(from)).toEqual(files);
  for (const name of ["proofs", ...Object.keys(files)]) expect(statSync(join(from, name))).toMatchObject(owner);
});

/** In hex. */
function keyOf(folder: string): string {
  const { x = "" } = createPublicKey(readFileSync(join(folder, IDENTITY_FILE))).export({ format: "jwk" });
  return Buffer.from(x, "base64url").toString("hex");
}

/** As its owner would read it. */
function readEpochOf(folder: string): number {
  if (isRoot) process.seteuid?.(SERVICE);
  try {
    expect([readIdentity(folder)?.created, readPins(folder).length < 2]).toEqual([false, true]);
    return readEpoch(folder);
  } finally {
    if (isRoot) process.seteuid?.(0);
  }
}
