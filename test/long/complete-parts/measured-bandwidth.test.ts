/** Tests bandwidth tests between three sidecars behind rate-limited links, with production timings. */
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { eventually } from "../../harness/cluster.js";
import { ipKbit } from "../../harness/limited-link.js";
import { testUnless } from "../../harness/needs.js";
import { whyNoNamespaces } from "../../harness/netns.js";
import { metric, sidecarOf } from "../../harness/observe.js";
import { listCluster } from "../../../src/api/client/client.js";
import { linksOf } from "../../../src/beacon/quality/links.js";
import { Lab } from "../../harness/lab.js";

const LIMITS_MBIT = [200, 200, 50];
let lab: Lab;
let cluster: LocalCluster;

const test = testUnless(await whyNoNamespaces("tc"));

beforeAll(async () => {
  lab = await Lab.start(0, { spare: LIMITS_MBIT.length });
  for (const [i, mbit] of LIMITS_MBIT.entries()) await lab.space(i).limitOutgoing(mbit * 1_000_000);
  cluster = await lab.startCluster({
    sidecarArgs: () => ["--insecure-bind", "--bandwidth-test-mb=2000"],
    sidecarEnv: () => ({ IBRL_BANDWIDTH_LIMIT: "0" }),
  });
}, 120_000);
afterAll(() => lab?.end(), 60_000);

test("measured bandwidth: both peers measure each node's limit within minutes, and the ends of each link agree", async () => {
  const node = cluster.nodes[0] as LocalNode;
  const address = await lab.space(0).forward(Number(node.sidecar?.grpcAddr.split(":")[1]));
  await eventually(
    async () => {
      const { views } = await listCluster({ address });
      for (const [i, { capacity }] of views.entries()) {
        expect(capacity?.testers).toBe(2);
        // The tolerance is wide because three sidecars and agents share the machine. limited-link.test.ts checks the
        // accuracy.
        expect(Math.abs((capacity?.kbit ?? 0) / ipKbit({ mbit: LIMITS_MBIT[i] ?? 0 }) - 1)).toBeLessThan(0.25);
      }
      expect(linksOf(views, Date.now()).map(({ aToBTest, bToATest }) => [aToBTest?.state, bToATest?.state])).toEqual([
        ["agreed", "agreed"],
        ["agreed", "agreed"],
        ["agreed", "agreed"],
      ]);
    },
    { timeoutMs: 600_000, everyMs: 5_000 },
  );
  // The node also knows its own bandwidth, for its tags and metrics. The tests do not count as bandwidth in use.
  const ownBandwidth = (name: string) =>
    metric(sidecarOf(cluster.nodes[2] as LocalNode), `hypercore_ibrl_bandwidth_${name}_bits_per_second`);
  await eventually(async () => expect(await ownBandwidth("measured")).toBeGreaterThan(40_000_000), {
    timeoutMs: 30_000,
  });
  expect(await ownBandwidth("used")).toBeLessThan(2_000_000);
}, 660_000);
