/**
 * Tests a node where the sidecar was run by hand and then installed as a service. With its new state directory the node
 * is in pin-conflict, until `identity adopt` moves the key of the manual run there.
 */
import { chmodSync, chownSync, existsSync, mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { loadOrCreateIdentity } from "../../src/sidecar/disk/identity.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { notLinux, testUnless } from "../harness/needs.js";
import { listed, sidecarOf } from "../harness/observe.js";
import { tempDir } from "../harness/temp-dir.js";

const WITHIN = { timeoutMs: 60_000 };
/** This user ID owns the files of the manual run. Files need no account for it. */
const TRIAL_UID = 54_320;
let cluster: LocalCluster;
let home: string;
let trial: string;

const adoptingNode = (): LocalNode => cluster.nodes[0] as LocalNode;
const trustSeenBy = async (node: LocalNode): Promise<string[]> =>
  (await listed(sidecarOf(node))).map(({ trust }) => trust);
const trustSeenByAll = async (): Promise<string[][]> => Promise.all(cluster.nodes.map(trustSeenBy));
const serviceStateDir = (): string => sidecarOf(adoptingNode()).stateFolder;
const adopt = (...args: string[]): Promise<Finished> =>
  runCli(["identity", "adopt", trial, `--state-dir=${serviceStateDir()}`, ...args]);
async function errorCodeOf(run: Promise<Finished>): Promise<string> {
  const { code, stdout } = await run;
  expect(code).toBe(1);
  return (JSON.parse(stdout) as { error: { code: string } }).error.code;
}
async function keyOf(folder: string): Promise<string> {
  const { stdout } = await runCli(["identity", "show", "--json", `--state-dir=${folder}`]);
  return (JSON.parse(stdout) as { publicKey: string }).publicKey;
}

beforeAll(async () => {
  builtProject();
  home = tempDir("ibrl-home-");
  chmodSync(home, 0o755);
  const sidecarArgs = () => ["--measure-interval=2s", "--publish-interval-min=6s", "--validity-min=30s"];
  cluster = await startTestCluster({ nodes: 2, sidecarArgs });
  await eventually(
    async () =>
      expect(await trustSeenByAll()).toEqual([
        ["pinned", "pinned"],
        ["pinned", "pinned"],
      ]),
    WITHIN,
  );
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
}, 60_000);

const onLinux = testUnless(notLinux);
onLinux(
  "identity adopt: moves the key of a manual run to the service, which ends the pin-conflict and leaves no second copy",
  async () => {
    const key = await keyOf(serviceStateDir());
    await sidecarOf(adoptingNode()).stop();
    trial = join(home, "trial");
    renameSync(serviceStateDir(), trial);
    if (process.geteuid?.() === 0)
      for (const name of ["", ...(readdirSync(trial) as string[])]) chownSync(join(trial, name), TRIAL_UID, TRIAL_UID);
    await sidecarOf(adoptingNode()).restart();
    await eventually(async () => expect((await trustSeenByAll())[1]).toEqual(["pin-conflict", "pinned"]), WITHIN);

    expect(await errorCodeOf(adopt("--replace", "--json"))).toBe("running");
    expect(
      await runCli(["identity", "adopt", serviceStateDir(), "--create", `--state-dir=${serviceStateDir()}`]),
    ).toMatchObject({
      code: 0,
    });
    await sidecarOf(adoptingNode()).stop();
    expect(await errorCodeOf(adopt("--json"))).toBe("other-key");
    const moved = await adopt("--replace");
    expect(moved).toMatchObject({
      code: 0,
      stderr: "",
      stdout: expect.stringMatching(/^Moved .*trial to .*\n.* of node-1 in dc1, .* 1 key of other/) as string,
    });
    expect([existsSync(trial), await keyOf(serviceStateDir())]).toEqual([false, key]);
    trial = serviceStateDir(); // Nothing may be deleted if source and target are the same directory.
    expect(await adopt()).toMatchObject({ code: 0, stdout: expect.stringMatching(/^Nothing to move/) as string });
    expect(await keyOf(serviceStateDir())).toBe(key);

    await sidecarOf(adoptingNode()).restart();
    await eventually(
      async () =>
        expect(await trustSeenByAll()).toEqual([
          ["pinned", "pinned"],
          ["pinned", "pinned"],
        ]),
      WITHIN,
    );
  },
  240_000,
);

onLinux(
  "identity adopt --create: adopts the key of the user who calls sudo if there is one, and never another user's",
  async () => {
    // The fake getent knows only one user.
    writeFileSync(join(home, "getent"), `#!/bin/sh\n[ "\${2:-ann}" = ann ] && echo ann:x:0:0::${home}:/bin/sh`, {
      mode: 0o700,
    });
    const folder = join(home, "service");
    const create = (caller: string) =>
      runCli(["identity", "adopt", "--create", "--json", `--state-dir=${folder}`], {
        PATH: `${home}:${process.env["PATH"] ?? ""}`,
        SUDO_USER: caller,
      });
    mkdirSync(folder);
    expect([(await create("ann")).code, readdirSync(folder)]).toEqual([0, []]);

    const anns = join(home, ".local/state/hypercore-ibrl");
    mkdirSync(anns, { recursive: true });
    loadOrCreateIdentity(anns);
    const key = await keyOf(anns);
    expect(await errorCodeOf(create("bob"))).toBe("other-user");
    for (const _ of ["moves it", "changes nothing"])
      expect([(await create("ann")).code, await keyOf(folder)]).toEqual([0, key]);
  },
  60_000,
);
