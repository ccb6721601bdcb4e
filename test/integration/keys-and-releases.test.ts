/**
 * Tests a cluster with mixed releases. host-1 runs the last release and host-2 the current code. Both must get the same
 * bill, and follow the key of host-3, which changes between these versions.
 */
import { mkdirSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject } from "../harness/built-cli.js";
import { BEACON, readUnverifiedKey } from "../../src/beacon/records/envelope.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import type { ListedState } from "../harness/observe.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";

const test = testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE));
const WITHIN = { timeoutMs: 150_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 400_000;
const USD_PER_GB = 0.05;
const METER_FLAGS = ["--traffic-meter=nft", "--usage-period=10s", `--beacon-price=${USD_PER_GB}`];
const PUBLIC_ADDRESS = "203.0.113.4";
const SINK = `require("net").createServer((socket) => socket.resume()).listen(9)`;

let folder: RunFolder;
let lab: Lab;
let [oldOne, newOne, changing]: Host[] = [];
let released: string;

beforeAll(async () => {
  folder = testRunFolder();
  released = await builtRelease(folder, LAST_RELEASE);
  lab = await Lab.start(3, {
    before: (host) => {
      host.env["HOME"] = join(folder.path, host.name);
      host.flags.push(...METER_FLAGS);
      if (host.number !== 2) host.project = released;
    },
  });
  [oldOne, newOne, changing] = lab.hosts as [Host, Host, Host];
}, 300_000);
afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, 60_000);

/** Returns the trust state and key of host-3, as the sidecar of each release lists them. */
async function listedByEach(): Promise<string[][]> {
  return Promise.all(
    [oldOne, newOne].map(async (host) => {
      const { stdout } = await (host as Host).exec("curl", "-s", "127.0.0.1:8001/list");
      const { states = [] } = (JSON.parse(stdout) as { response: { states?: ListedState[] } }).response;
      const { trust = "", sealed_beacon: sealed = "" } = states.find(({ node }) => node.name === "host-3") ?? {};
      return [trust, Buffer.from(readUnverifiedKey(BEACON, Buffer.from(sealed, "base64")) ?? []).toString("hex")];
    }),
  );
}
const ownKey = async (): Promise<string> => {
  const host = changing as Host;
  const folder = `--state-dir=${host.sidecar.stateFolder}`;
  return (await host.json<{ publicKey: string }>("identity", "show", folder)).publicKey;
};
const untilPinned = (key: string) =>
  eventually(
    async () =>
      expect(await listedByEach()).toEqual([
        ["pinned", key],
        ["pinned", key],
      ]),
    WITHIN,
  );

test(
  "cluster metrics: the commands of both releases verify the records of both",
  async () => {
    for (const host of [oldOne, newOne] as Host[])
      await eventually(async () => {
        const { nodes } = await host.json<{ nodes: unknown[] }>("cluster", "metrics", "--consul");
        expect(nodes).toMatchObject(lab.hosts.map(() => ({ trust: "pinned" })));
      }, WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster usage: the commands of both releases get the same bill from the reports of both",
  async () => {
    const { router } = oldOne as Host;
    await router.exec("ip", "address", "add", PUBLIC_ADDRESS, "dev", "eth0");
    await router.start("sink", process.execPath, "-e", SINK);
    const usage = (host: Host, ...flags: string[]) =>
      host.json<UsageDocument>("cluster", "usage", "--by=node", "--remainder", ...flags);
    // Counting has begun once each node has signed a report.
    await eventually(async () => expect((await usage(newOne as Host)).rows).toHaveLength(3), WITHIN);
    const senders = [
      { host: oldOne as Host, bytes: 60e6 },
      { host: newOne as Host, bytes: 90e6 },
    ];
    for (const { host, bytes } of senders) {
      await host.space.exec("ip", "route", "add", PUBLIC_ADDRESS, "dev", "eth0");
      await host.space.exec(process.execPath, "-e", `net.connect(9, "${PUBLIC_ADDRESS}").end(Buffer.alloc(${bytes}))`);
    }
    const until = `--until=${new Date().toISOString()}`;
    await eventually(async () => {
      const [ofOld, ofNew] = await Promise.all([usage(oldOne as Host, until), usage(newOne as Host, until)]);
      expect(ofNew).toMatchObject({ rejected: [], broken: [] });
      expect(ofOld).toMatchObject({ rejected: [], broken: [], rows: ofNew.rows });
      for (const { host, bytes } of senders) {
        const { amountUsd } = ofNew.rows.find(({ node }) => node === host.name) ?? {};
        expect(Number(amountUsd) / ((USD_PER_GB * bytes) / 1e9)).toBeCloseTo(1, 1);
      }
    }, WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test.each([
  ["the last release", () => released],
  ["the current code", builtProject],
  ["the last release again", () => released],
])(
  "key rotation: a node that switches to %s keeps its key, and both releases follow its rotation",
  async (_, project) => {
    const host = changing as Host;
    const publicKey = await ownKey();
    await host.sidecar.stop();
    host.project = project();
    await host.sidecar.start();
    await untilPinned(publicKey);
    expect(await ownKey()).toBe(publicKey);
    expect(await host.run("identity", "rotate", `--state-dir=${host.sidecar.stateFolder}`)).toMatchObject({ code: 0 });
    await eventually(async () => expect(await ownKey()).not.toBe(publicKey), WITHIN);
    await untilPinned(await ownKey());
  },
  TEST_TIMEOUT_MS,
);

test(
  "update: a node with a new state directory takes over the key of a manual run of the last release",
  async () => {
    const host = changing as Host;
    const publicKey = await ownKey();
    await host.sidecar.stop();
    const tried = join(String(host.env["HOME"]), ".local/state/hypercore-ibrl");
    mkdirSync(dirname(tried), { recursive: true });
    renameSync(host.sidecar.stateFolder, tried);
    host.project = builtProject();
    await host.sidecar.start();
    await untilPinned(publicKey);
    await eventually(async () => expect(await ownKey()).toBe(publicKey));
  },
  TEST_TIMEOUT_MS,
);

test(
  "trust pin --replace: each release accepts the new key of a rebuilt node",
  async () => {
    const host = changing as Host;
    const formerKey = await ownKey();
    await host.sidecar.stop();
    for (const path of [host.sidecar.stateFolder, String(host.env["HOME"])])
      rmSync(path, { recursive: true, force: true });
    await host.sidecar.start();
    await eventually(
      async () => expect((await listedByEach()).map(([trust]) => trust)).toEqual(["pin-conflict", "pin-conflict"]),
      WITHIN,
    );
    const publicKey = await ownKey();
    const mistake = ["trust", "pin", "host-3", formerKey, "--replace", `--state-dir=${newOne?.sidecar.stateFolder}`];
    expect((await newOne?.run(...mistake))?.stderr).toContain(`has the key ${publicKey}, and not this one`);
    for (const one of [oldOne, newOne] as Host[])
      expect(
        await one.run("trust", "pin", "host-3", publicKey, "--replace", `--state-dir=${one.sidecar.stateFolder}`),
      ).toMatchObject({ code: 0 });
    await untilPinned(publicKey);
  },
  TEST_TIMEOUT_MS,
);
