/** Tests which state directory the commands choose, and how root accesses one that belongs to another user. */
import { chmodSync, chownSync, mkdirSync, realpathSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { findStateDir } from "../../../../src/cli/identity/find-state-dir.js";
import { runAsDirectoryOwner } from "../../../../src/cli/identity/host-users.js";
import { readOwnIdentity } from "../../../../src/cli/identity/own-identity.js";
import { changeLocalPin, stateDirForPins } from "../../../../src/cli/trust/local-pins.js";
import { NEXT_KEY_FILE, prepareNextKey } from "../../../../src/sidecar/disk/rotation-files.js";
import { IDENTITY_FILE, loadOrCreateIdentity } from "../../../../src/sidecar/disk/identity.js";
import { PIN_FILE } from "../../../../src/sidecar/disk/pin-file.js";
import { testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

/** This user ID needs no account to own files. */
const SERVICE = 54_321;
const NO_FILE = { IBRL_CONFIG: "/no/such/file" };
const asRoot = testUnless(process.geteuid?.() === 0 ? null : "needs root");
let dir: string;
let own: string;
let service: string;
beforeEach(() => {
  dir = realpathSync(tempDir("ibrl-host-"));
  [own, service] = [join(dir, "own"), join(dir, "service")];
  for (const folder of [own, service]) mkdirSync(folder, { mode: 0o700 });
});

describe("findStateDir", () => {
  test("prefers this user's directory to the service's, and adds a note if both have state", () => {
    expect(findStateDir(undefined, NO_FILE, [own, service])).toEqual({ path: own, hasState: false });
    loadOrCreateIdentity(service);
    expect(findStateDir(undefined, NO_FILE, [own, service])).toEqual({ path: service, hasState: true });
    loadOrCreateIdentity(own);
    expect(findStateDir(undefined, NO_FILE, [own, service])).toEqual({
      path: own,
      hasState: true,
      note: `Using ${own}, not ${service}. To choose, add --state-dir.`,
    });
  });

  test("uses the API token file's directory only if no default directory has state", () => {
    const env = { ...NO_FILE, IBRL_API_TOKEN_FILE: join(dir, "api.token") };
    expect(findStateDir(undefined, env, [own, service])).toEqual({ path: own, hasState: false });
    loadOrCreateIdentity(dir);
    expect(findStateDir(undefined, env, [own, service])).toEqual({ path: dir, hasState: true });
    loadOrCreateIdentity(service);
    expect(findStateDir(undefined, env, [own, service])).toEqual({ path: service, hasState: true });
  });

  test("prefers the flag to the settings file, and the settings file to the defaults", () => {
    loadOrCreateIdentity(own);
    const file = join(dir, "settings.json");
    writeFileSync(file, JSON.stringify({ "state-dir": service, "log-level": "warn" }));
    expect(findStateDir(undefined, { IBRL_CONFIG: file }, [own, service])).toEqual({ path: service, hasState: false });
    expect(findStateDir(dir, { IBRL_CONFIG: file }, [own, service])).toEqual({ path: dir, hasState: false });
    writeFileSync(file, "{");
    expect(() => findStateDir(undefined, { IBRL_CONFIG: file }, [own, service])).toThrow(`${file}: line 1: `);
  });
});

describe("runAsDirectoryOwner", () => {
  beforeEach(() => {
    loadOrCreateIdentity(service);
    if (process.geteuid?.() !== 0) return;
    chmodSync(dir, 0o755);
    for (const path of [service, join(service, IDENTITY_FILE)]) chownSync(path, SERVICE, SERVICE);
  });

  asRoot("lets root read another user's directory and gives new files to that user", () => {
    // The sidecar applies the same ownership check.
    expect(() => readOwnIdentity(service)).toThrow(`belongs to uid ${String(SERVICE)}, not to uid 0`);
    const { publicKey } = runAsDirectoryOwner(service, () => readOwnIdentity(service));
    runAsDirectoryOwner(service, () => prepareNextKey(service));
    const pin = {
      node: "n1",
      datacenter: "dc1",
      publicKey: Buffer.from(publicKey).toString("hex"),
      origin: "cluster" as const,
    };
    expect(changeLocalPin(stateDirForPins(service), pin, pin, false)).toMatchObject({ before: null, error: null });
    for (const file of [IDENTITY_FILE, NEXT_KEY_FILE, PIN_FILE])
      expect(statSync(join(service, file))).toMatchObject({ uid: SERVICE, gid: SERVICE });
    expect([process.geteuid?.(), process.getegid?.()]).toEqual([0, 0]);
  });

  asRoot("tells root if the owner cannot traverse a parent directory", () => {
    chmodSync(dir, 0o700);
    expect(() => runAsDirectoryOwner(service, () => readOwnIdentity(service))).toThrow(
      "belongs to uid 54321, who cannot access it. Give that user execute permission on its parent directories",
    );
  });

  asRoot("tells other users to use sudo", () => {
    process.seteuid?.(SERVICE + 1);
    try {
      expect(() => runAsDirectoryOwner(service, () => readOwnIdentity(service))).toThrow(
        /belongs to uid 54321\. Use sudo\.$/,
      );
      expect(findStateDir(undefined, NO_FILE, [own, service])).toMatchObject({ path: own, hasState: true });
    } finally {
      process.seteuid?.(0);
    }
  });
});

describe("stateDirForPins", () => {
  test("requires a directory with state for --only-here, since nothing else would change", () => {
    expect(() => stateDirForPins(own, true)).toThrow(`${own} has no ${IDENTITY_FILE}`);
    expect(stateDirForPins(own)).toEqual({ path: own, hasState: false });
    loadOrCreateIdentity(own);
    expect(stateDirForPins(own, true)).toMatchObject({ hasState: true });
  });
});
