/** Which state directory commands take for this host's, and what root does in one that is another user's. */
import { chmodSync, chownSync, mkdirSync, mkdtempSync, realpathSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { hostFolder } from "../../../../src/cli/local/host-folder.js";
import { asOwnerOf } from "../../../../src/cli/local/host-users.js";
import { prepareRotation, readOwnIdentity } from "../../../../src/cli/local/state-folder.js";
import { changeLocalPin, pinFolder } from "../../../../src/cli/local/trust-files.js";
import { NEXT_KEY_FILE } from "../../../../src/sidecar/disk/rotation-files.js";
import { IDENTITY_FILE, loadOrCreateIdentity } from "../../../../src/sidecar/disk/identity.js";
import { PIN_FILE } from "../../../../src/sidecar/disk/pin-file.js";

/** Of no user: a number is enough for the owner of a file. */
const SERVICE = 54_321;
const NO_FILE = { IBRL_CONFIG: "/no/such/file" };
const asRoot = process.geteuid?.() === 0 ? test : test.skip;
let dir: string;
let own: string;
let service: string;
beforeEach(() => {
  dir = realpathSync(mkdtempSync(join(tmpdir(), "ibrl-host-")));
  [own, service] = [join(dir, "own"), join(dir, "service")];
  for (const folder of [own, service]) mkdirSync(folder, { mode: 0o700 });
});
afterEach(() => rmSync(dir, { recursive: true, force: true }));

describe("the state directory of this host", () => {
  test("is this user's if there is one, else the service's; a choice between two is told", () => {
    expect(hostFolder(undefined, NO_FILE, [own, service])).toEqual({ path: own, isThere: false });
    loadOrCreateIdentity(service);
    expect(hostFolder(undefined, NO_FILE, [own, service])).toEqual({ path: service, isThere: true });
    loadOrCreateIdentity(own);
    expect(hostFolder(undefined, NO_FILE, [own, service])).toEqual({
      path: own,
      isThere: true,
      note: `Using ${own}, not ${service}. To choose, add --state-dir.`,
    });
  });

  test("is the one with the API token only if the usual places have none", () => {
    const env = { ...NO_FILE, IBRL_API_TOKEN_FILE: join(dir, "api.token") };
    expect(hostFolder(undefined, env, [own, service])).toEqual({ path: own, isThere: false });
    loadOrCreateIdentity(dir);
    expect(hostFolder(undefined, env, [own, service])).toEqual({ path: dir, isThere: true });
    loadOrCreateIdentity(service);
    expect(hostFolder(undefined, env, [own, service])).toEqual({ path: service, isThere: true });
  });

  test("is the one of the settings file before that, and a given one before all", () => {
    loadOrCreateIdentity(own);
    const file = join(dir, "settings.json");
    writeFileSync(file, JSON.stringify({ "state-dir": service, "log-level": "warn" }));
    expect(hostFolder(undefined, { IBRL_CONFIG: file }, [own, service])).toEqual({ path: service, isThere: false });
    expect(hostFolder(dir, { IBRL_CONFIG: file }, [own, service])).toEqual({ path: dir, isThere: false });
    writeFileSync(file, "{");
    expect(() => hostFolder(undefined, { IBRL_CONFIG: file }, [own, service])).toThrow(`${file}: line 1: `);
  });
});

describe("a directory of another user", () => {
  beforeEach(() => {
    loadOrCreateIdentity(service);
    if (process.geteuid?.() !== 0) return;
    chmodSync(dir, 0o755);
    for (const path of [service, join(service, IDENTITY_FILE)]) chownSync(path, SERVICE, SERVICE);
  });

  asRoot("is read by root, and what root writes belongs to that user", () => {
    expect(() => readOwnIdentity(service)).toThrow(`belongs to uid ${String(SERVICE)}, not to uid 0`); // as for the sidecar itself
    const { publicKey } = asOwnerOf(service, () => readOwnIdentity(service));
    asOwnerOf(service, () => prepareRotation(service));
    const pin = {
      node: "n1",
      datacenter: "dc1",
      publicKey: Buffer.from(publicKey).toString("hex"),
      origin: "cluster" as const,
    };
    expect(changeLocalPin(pinFolder(service), pin, pin, false)).toMatchObject({ before: null, error: null });
    for (const file of [IDENTITY_FILE, NEXT_KEY_FILE, PIN_FILE])
      expect(statSync(join(service, file))).toMatchObject({ uid: SERVICE, gid: SERVICE });
    expect([process.geteuid?.(), process.getegid?.()]).toEqual([0, 0]);
  });

  asRoot("below one that its owner may not pass is not read, and root is told so", () => {
    chmodSync(dir, 0o700);
    expect(() => asOwnerOf(service, () => readOwnIdentity(service))).toThrow(
      "belongs to uid 54321, who cannot get there. Let that user pass the directories above it",
    );
  });

  asRoot("is closed to other users, who are told to use sudo and not to change the owner", () => {
    process.seteuid?.(SERVICE + 1);
    try {
      expect(() => asOwnerOf(service, () => readOwnIdentity(service))).toThrow(/belongs to uid 54321\. Use sudo\.$/);
      expect(hostFolder(undefined, NO_FILE, [own, service])).toMatchObject({ path: own, isThere: true });
    } finally {
      process.seteuid?.(0);
    }
  });
});

test("--only-here needs a sidecar's directory, since nothing else is changed", () => {
  expect(() => pinFolder(own, true)).toThrow(`${own} has no ${IDENTITY_FILE}`);
  expect(pinFolder(own)).toEqual({ path: own, isThere: false });
  loadOrCreateIdentity(own);
  expect(pinFolder(own, true)).toMatchObject({ isThere: true });
});
