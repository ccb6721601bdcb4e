/** Runs two sidecars that consist of the core alone, in this process, beside real Consul agents. */
import { join } from "node:path";
import { pino } from "pino";
import { listNodes } from "../../src/api/client/client.js";
import { createCore } from "../../src/core.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { createRuntime } from "../../src/runtime/runtime.js";
import { readSettingValues } from "../../src/runtime/settings/setting-table.js";
import { CORE_SETTINGS, coreSettings } from "../../src/runtime/settings/settings.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";

const stop = new AbortController();
let cluster: LocalCluster;
let running: Promise<void>[] = [];

async function runCore({ name, address, ports, consul, sidecarEnv }: LocalNode): Promise<void> {
  const flags = {
    "state-dir": join(cluster.folder, name, "core-state"),
    "grpc-bind-addr": `${address}:${ports.sidecarGrpc}`,
    "http-bind-addr": `${address}:${ports.sidecarHttp}`,
    "probe-bind-addr": `${address}:${ports.sidecarProbe}`,
    "probe-interval": "200ms",
    "measure-interval": "1s",
    "nomad-addr": `http://${address}:${ports.nomadHttp}`,
  };
  const env = { CONSUL_HTTP_ADDR: consul.httpAddr, ...sidecarEnv };
  const sources = { flags, env, hostname: name, isRoot: false };
  const settings = coreSettings(readSettingValues(CORE_SETTINGS, sources), sources);
  const runtime = createRuntime(pino({ enabled: false }), async () => undefined);
  const core = await createCore(settings, runtime, stop.signal);
  await core.run([]);
}

const first = () => cluster.nodes[0] as LocalNode;
const get = (path: string) => fetch(`http://${first().address}:${first().ports.sidecarHttp}${path}`);

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 2, sidecars: false });
  running = cluster.nodes.map(runCore);
});
afterAll(async () => {
  stop.abort();
  await Promise.allSettled(running);
  await stopTestCluster(cluster);
});

describe("createCore without any feature", () => {
  test("measures its peer, and lists both nodes as verified", async () => {
    const measured = { trust: "pinned", beacon: { record: { latency: { source: "measured" } } } };
    await eventually(
      async () => {
        const nodes = await listNodes({ address: `${first().address}:${first().ports.sidecarGrpc}` });
        expect(nodes).toMatchObject([
          { name: "node-1", ...measured },
          { name: "node-2", ...measured },
        ]);
      },
      { timeoutMs: 90_000, everyMs: 500 },
    );
  });

  test("serves the routes and metrics of the core, and none of a feature", async () => {
    const paths = ["/", "/readyz", "/list", "/spawn", "/page/why"];
    const statuses = await Promise.all(paths.map(async (path) => (await get(path)).status));
    expect(statuses).toEqual([200, 200, 200, 404, 404]);
    const metrics = await (await get("/metrics")).text();
    expect(metrics).toContain('hypercore_ibrl_link_latency_seconds{peer="node-2"}');
    expect(metrics).not.toMatch(/hypercore_ibrl_(policy|proof|bandwidth|beacon)_/);
  });

  test("removes its service from Consul when it stops", async () => {
    const services = async () => Object.keys(await first().consul.getJson<object>("/v1/agent/services"));
    expect(await services()).toHaveLength(1);
    stop.abort();
    await Promise.all(running);
    expect(await services()).toEqual([]);
  });
});
