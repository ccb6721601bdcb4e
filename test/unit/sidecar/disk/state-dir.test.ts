import * as nodeFs from "node:fs";
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  truncateSync,
  utimesSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import {
  type FileSystem,
  makeStateDir,
  readPrivateFile,
  removeStaleTemporaryFiles,
  StateError,
  writeAtomically,
  listDirectory,
} from "../../../../src/sidecar/disk/atomic-file.js";
import { EPOCH_FILE, EpochCounter } from "../../../../src/sidecar/disk/epoch.js";
import {
  IDENTITY_FILE,
  loadOrCreateIdentity,
  readIdentity,
  restoreIdentityFile,
} from "../../../../src/sidecar/disk/identity.js";
import { PIN_FILE, PinFile, readPins, writePins } from "../../../../src/sidecar/disk/pin-file.js";
import { loadOrCreateProbeKeys, PROBE_KEY_FILE } from "../../../../src/sidecar/probe/probe-keys.js";
import { NOW_MS } from "../../../harness/records.js";
import { generateKeyPairSync } from "node:crypto";
import {
  NEXT_KEY_FILE,
  readNextKey,
  readOwnRotations,
  ROTATIONS_FILE,
} from "../../../../src/sidecar/disk/rotation-files.js";
import { keyHex } from "../../../harness/rotations.js";
import { tempDir } from "../../../harness/temp-dir.js";

let dir: string;
beforeEach(() => (dir = tempDir("ibrl-state-")));
const keyFile = () => join(dir, IDENTITY_FILE);

function startEpoch(folder: string, fs?: FileSystem): EpochCounter {
  return new EpochCounter(
    folder,
    (error) => {
      throw error;
    },
    fs,
  );
}

function stateErrorOf(run: () => unknown): StateError {
  try {
    run();
  } catch (error) {
    if (error instanceof StateError) return error;
    throw error;
  }
  throw new Error("it was not refused");
}

describe("loadOrCreateIdentity", () => {
  test("creates the key once with mode 0600, and loads it at the next start", () => {
    const first = loadOrCreateIdentity(dir);
    expect(first.created).toBe(true);
    expect(statSync(keyFile()).mode & 0o777).toBe(0o600);
    const second = loadOrCreateIdentity(dir);
    expect(second.created).toBe(false);
    expect(second.publicKey).toEqual(first.publicKey);
    expect(readdirSync(dir)).toEqual([IDENTITY_FILE]);
  });

  test.each([0, 1, 60, 117])("throws for a key truncated to %i bytes, and leaves the file unchanged", (bytes) => {
    loadOrCreateIdentity(dir);
    truncateSync(keyFile(), bytes);
    const error = stateErrorOf(() => loadOrCreateIdentity(dir));
    expect(error).toMatchObject({ code: "content", path: keyFile() });
    expect(error.message).toContain("Restore it from a backup");
    expect(readFileSync(keyFile())).toHaveLength(bytes);
  });

  test("throws for a key that others can read, and names the chmod command", () => {
    loadOrCreateIdentity(dir);
    chmodSync(keyFile(), 0o644);
    const error = stateErrorOf(() => loadOrCreateIdentity(dir));
    expect(error).toMatchObject({ code: "mode" });
    expect(error.message).toContain(`chmod 600 ${keyFile()}`);
  });

  test("throws for a symlink, and does not write to its target", () => {
    const target = join(dir, "elsewhere");
    symlinkSync(target, keyFile());
    expect(stateErrorOf(() => loadOrCreateIdentity(dir))).toMatchObject({ code: "symlink" });
    expect(existsSync(target)).toBe(false);
  });

  test("throws if the path is a directory", () => {
    mkdirSync(keyFile());
    expect(stateErrorOf(() => loadOrCreateIdentity(dir)).path).toBe(keyFile());
  });

  test("throws for a key that is not ed25519", () => {
    writeFileSync(keyFile(), "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n", { mode: 0o600 });
    expect(stateErrorOf(() => loadOrCreateIdentity(dir))).toMatchObject({ code: "content" });
  });

  test.each([
    ["ENOSPC", "Free space on that disk"],
    ["EROFS", "Mount it writable"],
    ["EMFILE", "Raise IBRL's limit on open files"],
    ["ENFILE", "raise fs.file-max"],
    ["EACCES", "Run this as the user that the directory belongs to"],
  ])("throws on %s instead of using an unsaved key", (code, fix) => {
    const fs = failingAt(0, code);
    const error = stateErrorOf(() => loadOrCreateIdentity(dir, fs));
    expect(error).toMatchObject({ code: "unwritable", path: keyFile() });
    expect(error.message).toContain(fix);
    expect(existsSync(keyFile())).toBe(false);
  });

  test.each([
    ["EMFILE", "Raise IBRL's limit on open files"],
    ["EACCES", "Run this as the user that the directory belongs to"],
  ])("gives the advice for %s if a file cannot be opened", (code, fix) => {
    const openSync = () => {
      throw Object.assign(new Error(code), { code });
    };
    const error = stateErrorOf(() => readPrivateFile(keyFile(), { ...nodeFs, openSync }));
    expect(error.code).toBe("unreadable");
    expect(error.fix).toContain(fix);
  });

  test("uses the key of a concurrent start instead of overwriting it", () => {
    const other = loadOrCreateIdentity(tempDir("ibrl-other-"));
    const pem = other.privateKey.export({ format: "pem", type: "pkcs8" });
    const fs: FileSystem = {
      ...nodeFs,
      linkSync: (from, to) => {
        if (!existsSync(to)) writeFileSync(to, pem, { mode: 0o600 });
        nodeFs.linkSync(from, to);
      },
    };
    expect(loadOrCreateIdentity(dir, fs).publicKey).toEqual(other.publicKey);
  });
});

describe("removeStaleTemporaryFiles", () => {
  test("deletes temporary files older than a minute, and no other files", () => {
    const ages = {
      "identity.pem.0123456789ab.tmp": 61,
      "pins.json.0123456789ab.tmp": 5,
      "epoch.json.0123456789ab.tmp": -3_600, // The clock was ahead when this file was written.
      "identity.pem": 90,
      "notes.tmp": 90,
    };
    for (const [name, ageS] of Object.entries(ages)) {
      writeFileSync(join(dir, name), "", { mode: 0o600 });
      utimesSync(join(dir, name), NOW_MS / 1_000, NOW_MS / 1_000 - ageS);
    }
    removeStaleTemporaryFiles(dir, NOW_MS);
    removeStaleTemporaryFiles(join(dir, "missing"), NOW_MS);
    expect(readdirSync(dir).sort()).toEqual(["identity.pem", "notes.tmp", "pins.json.0123456789ab.tmp"]);
  });
});

describe("makeStateDir", () => {
  test("throws with advice if a file is in the way", () => {
    writeFileSync(join(dir, "file"), "");
    expect(stateErrorOf(() => makeStateDir(join(dir, "file", "state")))).toMatchObject({ code: "unwritable" });
  });
});

describe("writeAtomically with a power cut at each step", () => {
  test("leaves the old or the new epoch, and the next start exceeds both", () => {
    for (let step = 0; step < 12; step++) {
      rmSync(dir, { recursive: true, force: true });
      mkdirSync(dir);
      const before = startEpoch(dir).epoch;
      let cut = false;
      try {
        startEpoch(dir, failingAt(step, "EIO"));
      } catch {
        cut = true;
      }
      const onDisk = JSON.parse(readFileSync(join(dir, EPOCH_FILE), "utf8")) as { epoch: number };
      expect([before, before + 1]).toContain(onDisk.epoch);
      expect(startEpoch(dir).epoch).toBeGreaterThan(before);
      if (!cut) expect(onDisk.epoch).toBe(before + 1);
    }
  });

  test("leaves a complete key or none", () => {
    for (let step = 0; step < 12; step++) {
      rmSync(dir, { recursive: true, force: true });
      mkdirSync(dir);
      try {
        loadOrCreateIdentity(dir, failingAt(step, "EIO"));
      } catch (error) {
        expect(error).toBeInstanceOf(StateError);
      }
      if (existsSync(keyFile())) expect(loadOrCreateIdentity(dir).created).toBe(false);
      else expect(loadOrCreateIdentity(dir).created).toBe(true);
    }
  });

  test("syncs the content before the file gets its name", () => {
    const steps: string[] = [];
    const fs = new Proxy(nodeFs as FileSystem, {
      get:
        (target, name: keyof FileSystem) =>
        (...args: never[]) => {
          steps.push(name);
          return (target[name] as (...a: never[]) => unknown)(...args);
        },
    });
    writeAtomically(join(dir, "x"), "content", {}, fs);
    expect(steps.filter((step) => step.startsWith("fsync") || step.startsWith("rename"))).toEqual([
      "fsyncSync",
      "renameSync",
      "fsyncSync",
    ]);
  });
});

describe("EpochCounter", () => {
  test("raises the epoch and resets the sequence at each start", () => {
    const first = startEpoch(dir);
    expect([first.next(), first.next()]).toEqual([
      { epoch: 1, sequence: 1 },
      { epoch: 1, sequence: 2 },
    ]);
    expect(JSON.parse(readFileSync(join(dir, EPOCH_FILE), "utf8"))).toEqual({ v: 1, epoch: 1 });
    expect(startEpoch(dir).next()).toEqual({ epoch: 2, sequence: 1 });
  });

  test("rises above the cluster's epoch once, and saves the result", () => {
    const counter = startEpoch(dir);
    expect(counter.raiseAbove(7)).toBe(true);
    expect(counter.next()).toEqual({ epoch: 8, sequence: 1 });
    expect(counter.raiseAbove(7)).toBe(false);
    expect(startEpoch(dir).epoch).toBe(9);
  });

  test("uses an epoch that it cannot save, and reports the disk error", () => {
    const disk = { ...nodeFs };
    const unkept: unknown[] = [];
    const counter = new EpochCounter(dir, (error) => unkept.push(error), disk);
    disk.openSync = () => {
      throw Object.assign(new Error("no space left"), { code: "ENOSPC" });
    };
    expect([counter.raiseAbove(7), counter.epoch]).toEqual([true, 8]);
    expect(unkept).toEqual([expect.objectContaining({ code: "unwritable", path: join(dir, EPOCH_FILE) })]);
  });

  test.each(["", "{", '{"v":1,"epoch":"9"}', '{"v":1,"epoch":1e400}', '{"v":2,"epoch":1}'])(
    "throws with advice for the file content %j",
    (content) => {
      writeFileSync(join(dir, EPOCH_FILE), content, { mode: 0o600 });
      expect(stateErrorOf(() => startEpoch(dir))).toMatchObject({ code: "content", path: join(dir, EPOCH_FILE) });
    },
  );
});

describe("loadOrCreateProbeKeys", () => {
  test("saves the key with mode 0600, and throws with advice if it is damaged", () => {
    const first = loadOrCreateProbeKeys(dir);
    expect(first.publicKey).toHaveLength(32);
    expect(statSync(join(dir, PROBE_KEY_FILE)).mode & 0o777).toBe(0o600);
    expect(loadOrCreateProbeKeys(dir).publicKey).toEqual(first.publicKey);
    writeFileSync(join(dir, PROBE_KEY_FILE), "ab");
    expect(stateErrorOf(() => loadOrCreateProbeKeys(dir))).toMatchObject({ code: "content" });
  });
});

describe("the pin file", () => {
  const pins = [{ node: "n1", datacenter: "dc1", publicKey: "ab".repeat(32), origin: "first-use" as const }];
  test("returns the pins that were written", () => {
    expect(readPins(dir)).toEqual([]);
    writePins(dir, pins);
    expect(readPins(dir)).toEqual(pins);
    expect(statSync(join(dir, PIN_FILE)).mode & 0o777).toBe(0o600);
  });
  test("needs a rewrite after a failed write or if it was deleted", () => {
    const disk = { ...nodeFs };
    const file = new PinFile(dir, disk);
    expect(file.needsRewrite).toBe(true);
    file.write([]);
    expect(file.needsRewrite).toBe(false);
    disk.openSync = () => {
      throw Object.assign(new Error("no space left"), { code: "ENOSPC" });
    };
    expect(() => file.write(pins)).toThrow("no space left");
    expect([file.needsRewrite, file.readIfEdited()]).toEqual([true, undefined]);
    disk.openSync = nodeFs.openSync;
    file.write(pins);
    expect([file.needsRewrite, readPins(dir)]).toEqual([false, pins]);
    rmSync(join(dir, PIN_FILE));
    expect(file.needsRewrite).toBe(true);
  });

  test("throws if it is damaged, rather than forgetting the pins", () => {
    writeFileSync(join(dir, PIN_FILE), '{"v":1,"pins":[{"v":1,"node":"n1"}]}', { mode: 0o600 });
    expect(stateErrorOf(() => readPins(dir))).toMatchObject({ code: "content" });
  });
});

/** Returns a file system whose n-th modifying call fails, as in a power cut or on a full disk. */
function failingAt(step: number, code: string): FileSystem {
  let calls = 0;
  const changing = new Set(["openSync", "writeSync", "fsyncSync", "renameSync", "linkSync"]);
  return new Proxy(nodeFs as FileSystem, {
    get:
      (target, name: keyof FileSystem) =>
      (...args: never[]) => {
        const writes = name !== "openSync" || typeof args[1] !== "number" || (args[1] & nodeFs.constants.O_CREAT) !== 0;
        if (changing.has(name) && writes && calls++ === step) {
          throw Object.assign(new Error(`${code}: injected`), { code });
        }
        return (target[name] as (...a: never[]) => unknown)(...args);
      },
  });
}

describe("restoreIdentityFile", () => {
  test("writes the running key again if its file was deleted, and leaves an intact file alone", () => {
    const running = loadOrCreateIdentity(dir);
    rmSync(keyFile());
    restoreIdentityFile(dir, running);
    expect(readIdentity(dir)?.publicKey).toEqual(running.publicKey);
    const { ino } = statSync(keyFile());
    restoreIdentityFile(dir, running);
    expect(statSync(keyFile()).ino).toBe(ino);
  });

  test("does not overwrite another key", () => {
    const running = loadOrCreateIdentity(dir);
    rmSync(keyFile());
    const other = loadOrCreateIdentity(dir);
    expect(stateErrorOf(() => restoreIdentityFile(dir, running)).message).toContain("has another key");
    expect(readIdentity(dir)?.publicKey).toEqual(other.publicKey);
  });
});

describe("readIdentity", () => {
  test("refuses a key of another algorithm, and offers a new key only for the node's current one", () => {
    const pem = generateKeyPairSync("x25519").privateKey.export({ format: "pem", type: "pkcs8" });
    for (const file of [IDENTITY_FILE, NEXT_KEY_FILE]) writeFileSync(join(dir, file), pem, { mode: 0o600 });
    expect(stateErrorOf(() => readIdentity(dir)).message).toMatch(/is not an ed25519 private key.*Without a backup/);
    expect(stateErrorOf(() => readNextKey(dir)).fix).toBe("Restore it from a backup.");
  });

  test("refuses a key with a passphrase", () => {
    const { privateKey } = generateKeyPairSync("ed25519");
    const pem = privateKey.export({ format: "pem", type: "pkcs8", cipher: "aes-128-cbc", passphrase: "secret" });
    writeFileSync(keyFile(), pem, { mode: 0o600 });
    expect(stateErrorOf(() => readIdentity(dir)).message).toContain("has a passphrase");
  });

  test("reports a key file that cannot be opened, and does not take it for a missing one", () => {
    const openSync = () => {
      throw Object.assign(new Error("permission denied"), { code: "EACCES" });
    };
    expect(stateErrorOf(() => readIdentity(dir, IDENTITY_FILE, { ...nodeFs, openSync })).code).toBe("unreadable");
  });
});

describe("readPins with rotated keys", () => {
  const pin = { node: "n1", datacenter: "dc1", publicKey: keyHex(2), origin: "cluster" } as const;

  test("returns the former keys that were written", () => {
    writePins(dir, [{ ...pin, formerKeys: [keyHex(1)] }]);
    expect(readPins(dir)).toEqual([{ ...pin, formerKeys: [keyHex(1)] }]);
  });

  test.each([[keyHex(1)], [["abc"]], [[7]]])("refuses the former keys %j", (formerKeys) => {
    writePins(dir, [{ ...pin, formerKeys: formerKeys as string[] }]);
    expect(stateErrorOf(() => readPins(dir)).code).toBe("content");
  });
});

describe("readOwnRotations", () => {
  test("refuses a file with an entry that is not a rotation", () => {
    writeFileSync(join(dir, ROTATIONS_FILE), JSON.stringify({ v: 1, rotations: [{}] }), { mode: 0o600 });
    expect(stateErrorOf(() => readOwnRotations(dir)).code).toBe("content");
  });
});

describe("listDirectory", () => {
  test("returns nothing for a missing directory, and throws for a path that cannot be listed", () => {
    expect(listDirectory(join(dir, "missing"))).toEqual([]);
    writeFileSync(join(dir, "file"), "");
    expect(stateErrorOf(() => listDirectory(join(dir, "file"))).code).toBe("unreadable");
  });
});
