/** Tests the name and key of a node that is rebuilt, cloned from a machine image, renamed or removed. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { pinKey, stateDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";
import { listed } from "../harness/observe.js";
import { identity, verifiedState } from "../harness/records.js";
import { copyStateDirectory } from "../harness/state-copy.js";
import { tempDir } from "../harness/temp-dir.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 150_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 300_000;

let lab: Lab;
let hosts: [Host, Host, Host];
let clone: Host;
let folder: string;

beforeAll(async () => {
  if (whyNoLab !== null) return;
  folder = tempDir("ibrl-operator-");
  lab = await Lab.start(0, { spare: 4 });
  const [one, two, three, four] = lab.hosts as [Host, Host, Host, Host];
  [hosts, clone] = [[one, two, three], four];
  const { operatorKey } = await json<{ operatorKey: string }>(
    one,
    "trust",
    "allow",
    "--new-key",
    `--key-file=${keyFile()}`,
  );
  for (const host of lab.hosts) host.flags = [`--operator-key=${operatorKey}`];
  await Promise.all(hosts.map((host) => host.start()));
}, 120_000);
afterAll(async () => {
  await lab?.end();
}, 60_000);

const json = async <T>(host: Host, ...args: string[]): Promise<T> =>
  JSON.parse((await host.run(...args, "--json")).stdout) as T;
/** Calls Consul's KV API on this node's agent. */
const kv = async (host: Host, path: string, ...more: string[]): Promise<string> =>
  (await host.exec("curl", "-s", `http://127.0.0.1:8500/v1/kv/${path}`, ...more)).stdout;
const keyFile = () => join(folder, "operator.pem");
const trustSeenBy = async (host: Host): Promise<Record<string, string>> => {
  const { nodes } = await json<{ nodes: { node: string; trust: string }[] }>(host, "trust", "list");
  return Object.fromEntries(nodes.map(({ node, trust }) => [node, trust]));
};
const expectAllPinned = async (...names: string[]): Promise<void> => {
  const expected = Object.fromEntries(names.map((name) => [name, "pinned"]));
  // The commands take far more CPU time than these requests, so they run only once the sidecars agree.
  for (const { sidecar } of hosts) {
    const states = await listed(sidecar);
    expect(Object.fromEntries(states.map(({ node, trust }) => [node.name, trust]))).toMatchObject(expected);
  }
  for (const host of hosts) expect(await trustSeenBy(host)).toMatchObject(expected);
};
const statusLinesOf = async (host: Host): Promise<string> =>
  (await host.run("cluster", "metrics", "--format", "table")).stdout.split("\n\n", 1)[0] ?? "";

test(
  "rebuilt node: all nodes trust it after an operator runs the command from the status line once",
  async () => {
    const [one, two, three] = hosts;
    await eventually(() => expectAllPinned("host-1", "host-2", "host-3"), WITHIN);
    await three.sidecar.stop();
    rmSync(three.sidecar.stateFolder, { recursive: true });
    await three.sidecar.start();
    let command = "";
    await eventually(async () => {
      [, command = ""] =
        /^host-3: .* run `hypercore (trust allow host-3=[0-9a-f]{64})`/m.exec(await statusLinesOf(one)) ?? [];
      expect(command).not.toBe("");
    }, WITHIN);
    expect((await trustSeenBy(two))["host-3"]).toBe("pin-conflict");
    expect(await one.run(...command.split(" "), `--key-file=${keyFile()}`)).toMatchObject({ code: 0 });
    await eventually(() => expectAllPinned("host-1", "host-2", "host-3"), WITHIN);
    const stored = () => kv(one, `${pinKey("dc1", "host-3")}?raw`);
    await eventually(async () => expect(await stored()).toContain(command.slice(-64)), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cloned state directory: the clone reports that it is a copy, and the original node is unaffected",
  async () => {
    const [one, two] = hosts;
    copyStateDirectory(two.sidecar.stateFolder, clone.sidecar.stateFolder);
    await clone.agent.start();
    await clone.sidecar.start();
    await eventually(async () => expect(await statusLinesOf(clone)).toContain("is a copy of host-2's"), WITHIN);
    const ready = await clone.exec("curl", "-s", "http://127.0.0.1:8001/readyz");
    expect(JSON.parse(ready.stdout)).toMatchObject({ ready: false });
    const links = async () =>
      (await json<{ links: { a: string; b: string; state: string }[] }>(one, "cluster", "links")).links;
    await eventually(
      async () => expect((await links()).filter(({ state }) => state === "agreed").length).toBeGreaterThanOrEqual(3),
      WITHIN,
    );
    // The copy is also detected after the original node has rotated its key.
    await clone.sidecar.stop();
    const { publicKey } = await json<{ publicKey: string }>(
      two,
      "identity",
      "show",
      `--state-dir=${two.sidecar.stateFolder}`,
    );
    await two.run("identity", "rotate", `--state-dir=${two.sidecar.stateFolder}`);
    await eventually(
      async () => expect(await kv(one, "ibrl/v1/nodes/host-2/?keys")).not.toContain(publicKey.slice(0, 16)),
      WITHIN,
    );
    await clone.sidecar.start();
    await eventually(async () => expect(await statusLinesOf(clone)).toContain("is a copy of host-2's"), WITHIN);
    expect(await kv(one, `${pinKey("dc1", "host-4")}?raw`)).toBe("");

    await clone.sidecar.stop();
    rmSync(clone.sidecar.stateFolder, { recursive: true });
    await clone.sidecar.start();
    await eventually(() => expectAllPinned("host-1", "host-2", "host-3", "host-4"), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "renamed node: is trusted under its new name",
  async () => {
    await clone.agent.stop();
    clone.consul["node_name"] = "db-4";
    await clone.agent.start();
    await eventually(() => expectAllPinned("db-4"), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster prune: deletes the records of a long-gone node but not its pinned key, and live nodes rewrite theirs if deleted",
  async () => {
    const [one] = hosts;
    const gone = verifiedState({ node: "gone", issuedAtMs: Date.now() - 8 * 86_400_000 }, identity(9));
    // A sidecar that has just become the incident writer prunes too, and can be faster than the command.
    await eventually(async () => {
      await kv(one, stateKey("gone"), "-X", "PUT", "--data-binary", stateDocument(gone));
      await kv(one, pinKey("dc1", "gone"), "-X", "PUT", "-d", "its key");
      expect((await trustSeenBy(one))["gone"]).toBeUndefined();
      expect(await json(one, "cluster", "prune")).toMatchObject({ nodes: ["gone"], deleted: true });
    }, WITHIN);
    const keys = async () => JSON.parse(await kv(one, "ibrl/v1/?keys")) as string[];
    expect(await keys()).toContain(pinKey("dc1", "gone"));
    expect(await keys()).not.toContain(stateKey("gone"));

    await kv(one, "ibrl/?recurse", "-X", "DELETE");
    const own = ["host-1", "host-2", "host-3"].flatMap((name) => [pinKey("dc1", name), stateKey(name)]);
    await eventually(async () => expect(await keys()).toEqual(expect.arrayContaining(own)), WITHIN);
    await eventually(() => expectAllPinned("host-1", "host-2", "host-3"), WITHIN);
  },
  TEST_TIMEOUT_MS,
);
