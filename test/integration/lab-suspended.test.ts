/** Tests a node name that changes only in case, which confuses Consul, and machines that were suspended. */
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { expectLinksMeasured } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 240_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 500_000;
const SLEPT_MS = 5 * 3_600_000;
let lab: Lab;
let [one, two, three] = [] as unknown as [Host, Host, Host];

beforeAll(async () => {
  lab = await Lab.start(2, { spare: 1, before: (host) => host.setClock("+0") });
  [one, two, three] = lab.hosts as [Host, Host, Host];
}, 120_000);
afterAll(() => lab?.end(), 60_000);

async function listedNodeNamed(name: string) {
  type Node = { node: string; trust: string; publicKey: string | null };
  return (await one.json<{ nodes: Node[] }>("cluster", "metrics")).nodes.find(({ node }) => node === name);
}

test(
  "renamed node: keeps its key if only the case of its name changes",
  async () => {
    three.consul["node_name"] = "DB-Main";
    await three.agent.start();
    await three.sidecar.start();
    await eventually(async () => expect(await listedNodeNamed("DB-Main")).toMatchObject({ trust: "pinned" }), WITHIN);
    const publicKey = (await listedNodeNamed("DB-Main"))?.publicKey;
    await three.agent.stop();
    // docs/how-to/troubleshoot.md prescribes this step. Without it, Consul removes the old name every minute, and the
    // new one with it.
    const prune = "http://127.0.0.1:8500/v1/agent/force-leave/DB-Main?prune";
    expect(await one.exec("curl", "-sf", "-X", "PUT", prune)).toMatchObject({ code: 0 });
    three.consul["node_name"] = "db-main";
    await three.agent.start();
    await eventually(
      async () => expect(await listedNodeNamed("db-main")).toMatchObject({ trust: "pinned", publicKey }),
      WITHIN,
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "suspend: after five hours an earlier record has expired, and the nodes measure each other again by themselves",
  async () => {
    await eventually(async () => expect(await listedNodeNamed(two.name)).toMatchObject({ verified: true }), WITHIN);
    two.sidecar.kill();
    // Only the wall clock jumps, as on a suspended machine.
    for (const host of lab.hosts) host.setClock("+5h");
    const wokeMs = Date.now() + SLEPT_MS;
    expect(await listedNodeNamed(two.name)).toMatchObject({ trust: "expired", verified: false, latency: null });
    await two.sidecar.exited;
    await two.sidecar.start();
    await eventually(() => expectLinksMeasured(one, wokeMs, one.name, two.name, "db-main"), WITHIN);
    for (const { sidecar } of lab.hosts) expect((await sidecar.request("/readyz")).status).toBe(200);
  },
  TEST_TIMEOUT_MS,
);
