/**
 * Tests that a real Prometheus scrapes the sidecars from Consul's catalog, and that every query in nomad/monitoring
 * works.
 */
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { ALERT_CASES, promtoolTest } from "../harness/alert-cases.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { missing, pathOfTool, testUnless } from "../harness/needs.js";
import { dashboardQueries, MONITORING } from "../harness/prometheus.js";

type Output = { stdout: string; stderr: string };
const run = promisify(execFile);
const ADDRESS = "127.0.0.1:29999";
let folder: RunFolder;
let cluster: LocalCluster;

async function query(expr: string): Promise<{ metric: Record<string, string>; value: [number, string] }[]> {
  const answer = (await (
    await fetch(`http://${ADDRESS}/api/v1/query?${new URLSearchParams({ query: expr }).toString()}`)
  ).json()) as { status: string; error?: string; data: { result: never[] } };
  if (answer.status !== "success") throw new Error(`${expr}: ${String(answer.error)}`);
  return answer.data.result;
}

const test = testUnless(missing("prometheus", "promtool"));

beforeAll(async () => {
  folder = testRunFolder();
  cluster = await startTestCluster({ consulConfig: (index) => ({ node_meta: { zone: index < 2 ? "a" : "b" } }) });
  await run(pathOfTool("promtool"), ["check", "rules", join(MONITORING, "alerts.yml")]);
  const { consul, ports } = cluster.nodes[0] as LocalNode;
  // Debian's Prometheus has no Consul discovery, so the targets come from a file, as in docs/how-to/monitor.md.
  // A sidecar can be ready before its service has reached the catalog.
  const listed = await eventually(async () => {
    const instances = await consul.getJson<{ Node: string; Address: string }[]>("/v1/catalog/service/ibrl-beacon");
    expect(instances).toHaveLength(3);
    return instances;
  });
  writeFileSync(
    join(folder.path, "ibrl.json"),
    JSON.stringify(
      listed.map(({ Node, Address }) => ({
        targets: [`${Address}:${String(ports.sidecarHttp)}`],
        labels: { instance: Node },
      })),
    ),
  );
  writeFileSync(
    join(folder.path, "prometheus.yml"),
    JSON.stringify({
      global: { scrape_interval: "1s", evaluation_interval: "1s" },
      rule_files: [join(MONITORING, "alerts.yml")],
      scrape_configs: [{ job_name: "ibrl", file_sd_configs: [{ files: [join(folder.path, "ibrl.json")] }] }],
    }),
  );
  const args = [
    `--config.file=${join(folder.path, "prometheus.yml")}`,
    `--storage.tsdb.path=${join(folder.path, "tsdb")}`,
    `--web.listen-address=${ADDRESS}`,
  ];
  await new ManagedProcess({
    name: "prometheus",
    command: pathOfTool("prometheus"),
    args,
    env: process.env,
    cwd: folder.path,
    logFile: join(folder.path, "prometheus.log"),
    run: folder,
  }).start();
}, 180_000);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
}, 60_000);

test("Prometheus: scrapes all sidecars, each with its links", async () => {
  await eventually(
    async () =>
      expect((await query("up == 1")).map(({ metric: { instance } }) => instance).sort()).toEqual([
        "node-1",
        "node-2",
        "node-3",
      ]),
    { timeoutMs: 60_000 },
  );
  await eventually(
    async () => {
      const links = await query("hypercore_ibrl_link_latency_seconds");
      expect(links.map(({ metric: { instance = "", peer = "" } }) => `${instance} ${peer}`).sort()).toEqual([
        "node-1 node-2",
        "node-1 node-3",
        "node-2 node-1",
        "node-2 node-3",
        "node-3 node-1",
        "node-3 node-2",
      ]);
      expect(Math.max(...links.map(({ value: [, seconds] }) => Number(seconds)))).toBeLessThan(1);
    },
    { timeoutMs: 60_000 },
  );
}, 130_000);

test("zones: the panels have a line for each pair, and a node with a neighbour has its latency within the zone", async () => {
  const labelsOf = async (expr: string) =>
    (await query(expr)).map(({ metric: { instance, zone, peer_zone } }) => instance ?? `${zone} ${peer_zone}`).sort();
  const panels = dashboardQueries().filter((expr) => expr.includes("peer_zone"));
  const pairs = ["a a", "a b", "b a"];
  await eventually(async () => {
    expect(await Promise.all(panels.map(labelsOf))).toEqual([pairs, pairs]);
    expect(await labelsOf("hypercore_ibrl_own_zone_latency_seconds > 0 < 1")).toEqual(["node-1", "node-2"]);
  });
}, 60_000);

test("dashboard and alerts: every query is valid, and the dashboard's queries return values", async () => {
  const alerts = Array.from(
    readFileSync(join(MONITORING, "alerts.yml"), "utf8").matchAll(/^\s*expr: (.*)$/gm),
    ([, expr = ""]) => expr,
  );
  for (const expr of alerts) await query(expr);
  await eventually(
    async () => {
      for (const expr of dashboardQueries()) {
        const values = (await query(expr)).length;
        // This cluster has no findings, and counts no traffic. The alert cases and cloud-bills.test.ts cover those panels.
        if (!/hypercore_ibrl_(finding|traffic_cost)/.test(expr))
          expect({ expr, values }).not.toEqual({ expr, values: 0 });
      }
    },
    { timeoutMs: 60_000 },
  );
}, 90_000);

test.each(ALERT_CASES.map((each) => [each.title, each] as const))("alerts: %s", async (_, each) => {
  const file = join(folder.path, "alerts-test.json");
  writeFileSync(file, JSON.stringify(promtoolTest(each)));
  // promtool prints what it expected and what it got.
  const printed = await run(pathOfTool("promtool"), ["test", "rules", file]).catch((error: Output) => error);
  expect(printed.stdout + printed.stderr).toMatch(/^\s*SUCCESS$/m);
});
