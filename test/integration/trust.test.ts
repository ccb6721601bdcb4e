/**
 * Tests the three trust modes on one real cluster: node-1 uses an allow-list, node-2 pins keys, and node-3 is open.
 * Operators act through the commands, and attackers write to KV directly. pins.test.ts tests a rewritten pinned key.
 */
import { join } from "node:path";
import { allowListKey, pinKey } from "../../src/beacon/records/consul-documents.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import {
  eventually,
  policyOf,
  runsSecured,
  SHIPPED_RULES,
  startTestCluster,
  stopTestCluster,
} from "../harness/cluster.js";
import { securedBy } from "../harness/consul-security.js";
import { listed, listedNode, metric, sidecarOf } from "../harness/observe.js";
import { deleteByHand, kvText, putByHand } from "../harness/tampering.js";
import { tempDir } from "../harness/temp-dir.js";

/** Pinned keys are read once per publish interval, about 6 s here. The allow-list is read when it changes. */
const WITHIN = { timeoutMs: 60_000 };
const ALLOW_LIST_KEY = allowListKey("dc1");
let folder: string;
let keyFile: string;
let operatorKey: string;
let cluster: LocalCluster;
let allowListReader: LocalNode;
let pinningReader: LocalNode;
let openReader: LocalNode;

const run = (...args: string[]): Promise<Finished> => runCli(args, cluster.environment());
async function runJson<T>(...args: string[]): Promise<T> {
  const { code, stdout, stderr } = await run(...args, "--json");
  expect({ code, stdout: code === 0 ? "" : stdout, stderr: code === 0 ? "" : stderr }).toEqual({
    code: 0,
    stdout: "",
    stderr: "",
  });
  return JSON.parse(stdout) as T;
}
const allow = (...args: string[]) =>
  runJson<{ serial: number; changes: { node: string; before: string | null; after: string | null }[] }>(
    "trust",
    "allow",
    "--key-file",
    keyFile,
    ...args,
  );
/** Returns the trust states that the node's sidecar lists, keyed by node name. */
const trustSeenBy = async (node: LocalNode): Promise<Record<string, string>> =>
  Object.fromEntries((await listed(sidecarOf(node))).map(({ node: { name }, trust }) => [name, trust]));
const showsBeacon = async (reader: LocalNode, name: string): Promise<boolean> =>
  (await listedNode(sidecarOf(reader), name)).beacon !== undefined;
const strictFromConsul = () =>
  run("cluster", "metrics", "--strict", "--consul", "--trust-mode=allow-list", `--operator-key=${keyFile}.pub`);

beforeAll(async () => {
  builtProject();
  folder = tempDir("ibrl-operator-");
  keyFile = join(folder, "operator.pem");
  const made = await runCli(["trust", "allow", "--new-key", "--key-file", keyFile, "--json"]);
  ({ operatorKey } = JSON.parse(made.stdout) as { operatorKey: string });
  const modes = [["--trust-mode=allow-list", `--operator-key=${operatorKey}`], [], ["--trust-mode=open"]];
  cluster = await startTestCluster({
    sidecarArgs: (index) => ["--measure-interval=2s", "--publish-interval-min=6s", ...(modes[index] ?? [])],
    ...(runsSecured && { secured: securedBy({ ...SHIPPED_RULES, reader: policyOf("operator") }) }),
  });
  [allowListReader, pinningReader, openReader] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  await eventually(
    async () =>
      expect(await trustSeenBy(pinningReader)).toEqual({ "node-1": "pinned", "node-2": "pinned", "node-3": "pinned" }),
    WITHIN,
  );
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
}, 60_000);

test("trust modes: allow-list mode trusts no node without a list, and open mode shows all nodes as unverified", async () => {
  await eventually(async () => {
    expect(await trustSeenBy(allowListReader)).toEqual({
      "node-1": "unlisted",
      "node-2": "unlisted",
      "node-3": "unlisted",
    });
    expect(await trustSeenBy(openReader)).toEqual({
      "node-1": "unverified",
      "node-2": "unverified",
      "node-3": "unverified",
    });
  }, WITHIN);
  const asked = await run("cluster", "metrics", `--grpc-addr=${sidecarOf(openReader).grpcAddr}`);
  expect(asked.stdout.match(/Beacon ID: +[0-9a-f]{16} \(unverified\)\n/g)).toHaveLength(3);
  expect(asked.stderr).toContain("warning: node-1: unverified: open mode");
  // Hypercore's clients cannot show the label, so they get no beacon.
  for (const { beacon } of await listed(sidecarOf(openReader))) expect(beacon).toBeUndefined();
  expect(await metric(sidecarOf(openReader), "hypercore_ibrl_trust_mode", { mode: "open" })).toBe(1);
}, 90_000);

test("trust allow: a node is unlisted until the command adds it to the allow-list, and trusted afterwards", async () => {
  const { changes } = await allow("node-1", "node-2");
  expect(changes.map(({ node, before }) => [node, before])).toEqual([
    ["node-1", null],
    ["node-2", null],
  ]);
  await eventually(
    async () =>
      expect(await trustSeenBy(allowListReader)).toEqual({
        "node-1": "pinned",
        "node-2": "pinned",
        "node-3": "unlisted",
      }),
    WITHIN,
  );
  expect([await showsBeacon(allowListReader, "node-2"), await showsBeacon(allowListReader, "node-3")]).toEqual([
    true,
    false,
  ]);
  const strict = await strictFromConsul();
  expect(strict).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(
      /warning: node-3: unlisted: node-3 is not on the allow-list, serial 1\n--strict: verification failed for node-3\n$/,
    ),
  });

  const text = await run("trust", "allow", "node-3", "--key-file", keyFile);
  expect(text).toMatchObject({
    code: 0,
    stderr: "",
    stdout: expect.stringMatching(
      /^Allow-list of dc1, serial 2, .*\n {2}\+ node-3 {2}key ID [0-9a-f]{16} {2}key [0-9a-f]{64}\nThe list has 3 nodes\. Written to /,
    ),
  });
  await eventually(
    async () => expect(await trustSeenBy(allowListReader)).toMatchObject({ "node-3": "pinned" }),
    WITHIN,
  );
  expect((await strictFromConsul()).code).toBe(0);
  await eventually(async () =>
    expect(await metric(sidecarOf(allowListReader), "hypercore_ibrl_allow_list_serial")).toBe(2),
  );
}, 120_000);

test("allow-list: a reader that has seen a newer list rejects an older one in KV, also after a restart", async () => {
  const newest = await kvText(allowListReader.consul, ALLOW_LIST_KEY);
  await allow("--remove=node-3");
  await eventually(
    async () => expect(await trustSeenBy(allowListReader)).toMatchObject({ "node-3": "unlisted" }),
    WITHIN,
  );
  await putByHand(allowListReader.consul, ALLOW_LIST_KEY, newest);
  const refused = (): boolean =>
    sidecarOf(allowListReader)
      .tail(400)
      .split("\n")
      .some((line) => line.includes("rejected an allow-list") && line.includes("superseded"));
  await eventually(refused, WITHIN);
  await sidecarOf(allowListReader).restart();
  await eventually(
    async () =>
      expect(await trustSeenBy(allowListReader)).toEqual({
        "node-1": "pinned",
        "node-2": "pinned",
        "node-3": "unlisted",
      }),
    WITHIN,
  );
  // The command is not misled either: it edits the list that the operator signed last.
  const { serial, changes } = await allow("node-3");
  expect({ serial, changed: changes.map(({ node }) => node) }).toEqual({ serial: 4, changed: ["node-3"] });
  await eventually(
    async () => expect(await trustSeenBy(allowListReader)).toMatchObject({ "node-3": "pinned" }),
    WITHIN,
  );
}, 150_000);

test("pinned key deleted in KV: a running node restores it, and a dead node is in pin-conflict", async () => {
  const pin = await kvText(pinningReader.consul, pinKey("dc1", "node-1"));
  await deleteByHand(pinningReader.consul, pinKey("dc1", "node-1"));
  await eventually(async () => expect(await kvText(pinningReader.consul, pinKey("dc1", "node-1"))).toBe(pin), WITHIN);

  sidecarOf(openReader).kill();
  await sidecarOf(openReader).exited;
  await deleteByHand(pinningReader.consul, pinKey("dc1", "node-3"));
  await eventually(
    async () =>
      expect(await trustSeenBy(pinningReader)).toMatchObject({ "node-1": "pinned", "node-3": "pin-conflict" }),
    WITHIN,
  );
  expect(await showsBeacon(pinningReader, "node-3")).toBe(false);
  const shown = await runJson<Record<string, unknown>>(
    "trust",
    "show",
    "node-3",
    `--grpc-addr=${sidecarOf(pinningReader).grpcAddr}`,
  );
  expect(shown).toMatchObject({
    node: { trust: "pin-conflict", detail: expect.stringMatching(/gone from KV/) },
    pin: { publicKey: null },
    list: { serial: 4, signedBy: operatorKey },
  });
}, 120_000);

test("lost key: a node is trusted with its new key after `trust unpin` and `trust allow`", async () => {
  const unpin = ["trust", "unpin", "node-3", "--only-here"];
  expect(await runJson(...unpin, `--state-dir=${sidecarOf(pinningReader).stateFolder}`)).toMatchObject({
    kv: null,
    host: { before: expect.stringMatching(/^[0-9a-f]{64}$/) },
  });
  await sidecarOf(openReader).restart({ wipe: true });
  await eventually(async () => expect(await trustSeenBy(pinningReader)).toMatchObject({ "node-3": "pinned" }), WITHIN);
  // node-1 keeps the record of the listed key until it expires. A new reader sees only the new key.
  await eventually(
    async () =>
      expect(await strictFromConsul()).toMatchObject({
        code: 3,
        stderr: expect.stringMatching(/node-3: pin-conflict/),
      }),
    WITHIN,
  );
  const newKey = (JSON.parse(await kvText(pinningReader.consul, pinKey("dc1", "node-3"))) as { publicKey: string })
    .publicKey;
  const { changes } = await allow("node-3");
  expect(changes).toEqual([{ node: "node-3", before: expect.stringMatching(/^[0-9a-f]{64}$/), after: newKey }]);
  await eventually(async () => {
    const { nodes } = await runJson<{ nodes: { node: string; trust: string; publicKey: string }[] }>("trust", "list");
    expect(nodes.map(({ node, trust }) => [node, trust])).toEqual([
      ["node-1", "pinned"],
      ["node-2", "pinned"],
      ["node-3", "pinned"],
    ]);
    expect(nodes[2]?.publicKey).toBe(newKey);
  }, WITHIN);
}, 150_000);
