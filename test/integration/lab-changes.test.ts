/**
 * Tests changes to nodes and to Consul that need no operator. After each, all links are measured again and each node
 * keeps its key.
 */
import { join } from "node:path";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { expectLinksMeasured } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";
import { sidecarCheck } from "../harness/observe.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 240_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 500_000;
/** The nodes have these names from the second test on. */
const NAMES = ["db-4", "host-1", "host-2", "host-3"];
const SNAPSHOT = "http://127.0.0.1:8500/v1/snapshot";
let lab: Lab;
let snapshot: string;
let [one, two, three, four] = [] as unknown as [Host, Host, Host, Host];

beforeAll(async () => {
  lab = await Lab.start(3, { spare: 1 });
  [one, two, three, four] = lab.hosts as [Host, Host, Host, Host];
  snapshot = join(one.sidecar.stateFolder, "../older.snap");
  expect(await one.exec("curl", "-sf", "-o", snapshot, SNAPSHOT)).toMatchObject({ code: 0 });
}, 120_000);
afterAll(() => lab?.end(), 60_000);

/** Returns the pinned keys, keyed by the nodes' current names. */
const pinnedKeys = async (): Promise<Record<string, string>> => {
  const { nodes } = await one.json<{ nodes: { node: string; trust: string; publicKey: string }[] }>("trust", "list");
  const known = nodes.filter(({ node, trust }) => trust === "pinned" && NAMES.includes(node));
  return Object.fromEntries(known.map(({ node, publicKey }) => [node, publicKey]));
};

test(
  "boot order: a sidecar that starts before its Consul agent joins by itself",
  async () => {
    await four.sidecar.start();
    await eventually(async () => expect((await four.sidecar.request("/healthz")).ok).toBe(true), WITHIN);
    await four.agent.start();
    await eventually(async () => expect(await sidecarCheck(one.agent, four.name)).toBe("passing"), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "address and name change: all links are measured after two nodes swap addresses and a third is renamed",
  async () => {
    const changedMs = Date.now();
    const [second, third] = [two.address, three.address];
    await Promise.all([two, three, four].map((host) => host.agent.stop()));
    await two.moveTo(third);
    await three.moveTo(second);
    four.consul["node_name"] = "db-4";
    await Promise.all([two, three, four].map((host) => host.agent.start()));
    await eventually(() => expectLinksMeasured(one, changedMs, ...NAMES), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "service check: stays critical when the agent of a killed sidecar restarts",
  async () => {
    two.sidecar.kill();
    await eventually(async () => expect(await sidecarCheck(one.agent, two.name)).toBe("critical"), WITHIN);
    two.agent.kill();
    await two.agent.exited;
    await two.agent.start();
    await two.agent.waitReady();
    const seen = new Set<string | undefined>();
    for (let poll = 0; poll < 20; poll += 1) seen.add(await sidecarCheck(one.agent, two.name));
    expect([...seen]).toEqual(["critical"]);
    await two.sidecar.start();
  },
  TEST_TIMEOUT_MS,
);

test(
  "pinned keys: survive a restore of an old Consul snapshot and the loss of all Consul data",
  async () => {
    let before: Record<string, string> = {};
    await eventually(async () => {
      before = await pinnedKeys();
      expect(Object.keys(before).sort()).toEqual(NAMES);
    }, WITHIN);
    const put = ["-X", "PUT", "--data-binary", `@${snapshot}`, SNAPSHOT];
    expect(await one.exec("curl", "-sf", ...put)).toMatchObject({ code: 0 });
    await eventually(async () => expect(await pinnedKeys()).toEqual(before), WITHIN);
    for (const { agent } of lab.hosts) agent.kill();
    await Promise.all(lab.hosts.map(({ agent }) => agent.exited));
    const lostMs = Date.now();
    await Promise.all(lab.hosts.map(({ agent }) => agent.restart({ wipe: true })));
    await eventually(() => expectLinksMeasured(one, lostMs, ...NAMES), WITHIN);
    expect(await pinnedKeys()).toEqual(before);
  },
  TEST_TIMEOUT_MS,
);
