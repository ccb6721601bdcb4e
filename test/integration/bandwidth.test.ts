/** Tests measured use and reservations of bandwidth, on three nodes in network namespaces with a real Nomad. */
import { WorkloadClient } from "../../src/features/pinned-workloads/api/workload-client.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { metricsTable } from "../../src/cli/listings/metrics-table.js";
import { listCluster } from "../../src/api/client/client.js";
import { eventually } from "../harness/cluster.js";
import { testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { nomadJob } from "../harness/nomad-job.js";
import { Lab } from "../harness/lab.js";

const SPAWN_TIMEOUT_MS = 120_000;
/** Only node-3 has a bandwidth limit, so reservations are possible only there. */
const LIMITS_MBIT = [0, 0, 300];
/** This script sends 40 Mbit/s of UDP, headers included, to the discard port, in a burst every 5 ms. */
const SENDER_SCRIPT = `
  const socket = require("node:dgram").createSocket("udp4"), bytes = Buffer.alloc(1400), began = performance.now();
  let sent = 0;
  setInterval(() => { for (const due = (performance.now() - began) * 40e3 / 8 / 1442; sent < due; sent++) socket.send(bytes, 9, process.argv[1]); }, 5);
`;

let lab: Lab;
let cluster: LocalCluster;
let clients: WorkloadClient[] = [];
let addresses: string[] = [];
const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;

const test = testUnless(await whyNoNamespaces());

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3 });
  cluster = await lab.startCluster({
    nomad: true,
    sidecarArgs: (index) => [
      "--measure-interval=1s",
      "--publish-interval-min=5s",
      "--insecure-bind",
      `--bandwidth-limit=${String(LIMITS_MBIT[index])}`,
    ],
  });
  const connections = await Promise.all([lab.connect(0), lab.connect(1)]);
  addresses = connections.map(({ address }) => address);
  clients = connections.map(({ client }) => client);
}, 300_000);

afterAll(() => lab?.end(), 60_000);

const spawn = (mbit: number, at = 0) =>
  (clients[at] as WorkloadClient).spawn(
    { image_ref: "raw_exec:///bin/sleep?arg=600", cores: 1, cpu_mhz: 50, memory: 16, bandwidth_mbit: mbit },
    SPAWN_TIMEOUT_MS,
  );
const views = async (at = 0) => (await listCluster({ address: addresses[at] ?? "" })).views;
const rowOf = async (name: string, at = 0) =>
  metricsTable(await views(at), { columns: Infinity, color: false })
    .split("\n")
    .find((line) => line.startsWith(name));

test("bandwidth in use: counts traffic on the node that sends it, and on no other", async () => {
  const sender = await lab.space(1).start("sender", process.execPath, "-e", SENDER_SCRIPT, lab.space(0).address);
  await eventually(
    async () => {
      const used = (await views()).map(({ beacon }) => (beacon?.record.bandwidthUsedKbit ?? NaN) / 1_000);
      expect(used[1]).toBeGreaterThan(36);
      expect(used[1]).toBeLessThan(44);
      expect(Math.max(used[0] ?? NaN, used[2] ?? NaN)).toBeLessThan(10);
    },
    { timeoutMs: 90_000, everyMs: 1_000 },
  );
  await sender.stop();
  expect(await rowOf("node-2")).toMatch(/ uses (3[6-9]|4[0-4]) Mbit\/s /);
});

test(
  "bandwidth reservation: grants one of two concurrent requests for the last 200 Mbit/s, and counts foreign jobs",
  async () => {
    await eventually(
      async () => {
        for (const at of [0, 1]) expect(await rowOf("node-3", at)).toMatch(/ free (29\d|300) of 300 Mbit\/s\* /);
      },
      { timeoutMs: 60_000 },
    );
    const both = await Promise.allSettled([spawn(200, 0), spawn(200, 1)]);
    expect(both.flatMap((each) => (each.status === "fulfilled" ? [each.value.node] : []))).toEqual(["node-3"]);
    expect(both.flatMap((each) => (each.status === "rejected" ? [(each.reason as Error).message] : []))).toEqual([
      expect.stringMatching(
        /^no node can run it: .*node-3: has \d+(\.\d+)? Mbit\/s of bandwidth left, and the workload requests 200 Mbit\/s$/,
      ),
    ]);
    expect((await spawn(0)).node).not.toBe("");

    const Job = nomadJob("others", ["/bin/sleep", "600"], {
      node: "node-3",
      job: { Meta: { ibrl_bandwidth_mbit: "50" } },
      task: { Resources: { CPU: 50, MemoryMB: 16 } },
    });
    expect(await node(0).nomad?.request("/v1/jobs", { method: "POST", body: JSON.stringify({ Job }) })).toMatchObject({
      ok: true,
    });
    await eventually(async () => expect(await rowOf("node-3")).toMatch(/ free (4\d|50) of 300 Mbit\/s\* /), {
      timeoutMs: 60_000,
    });
    await expect(spawn(60)).rejects.toMatchObject({ code: "no-match" });
    expect((await spawn(30)).node).toBe("node-3");
  },
  SPAWN_TIMEOUT_MS,
);
