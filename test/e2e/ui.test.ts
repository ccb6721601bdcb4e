/** Runs `hypercore ui` against a real Consul without ACLs, through a proxy that records every request. */
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { createServer, request } from "node:http";
import type { AddressInfo } from "node:net";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { finished, runCli, startCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { freePort } from "../harness/free-port.js";
import { testUnless } from "../harness/needs.js";
import { tempDir } from "../harness/temp-dir.js";

const TIMEOUT_MS = 120_000;
const test = testUnless(process.env["HYPERCORE_TEST_SECURED"] ? "the proxy cannot read TLS" : null);
let cluster: LocalCluster;
let env: Record<string, string>;
const requests: string[] = [];
const proxy = createServer((incoming, outgoing) => {
  const { method, url } = incoming;
  requests.push(`${method} ${url}`);
  const forwarded = request(`${cluster.nodes[0]?.consul.httpUrl}${url}`, { method }, (response) =>
    response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
  );
  outgoing.once("close", () => forwarded.destroy());
  incoming.pipe(forwarded).on("error", () => outgoing.destroy());
});
const proxyPort = () => (proxy.address() as AddressInfo).port;

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 1 });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  env = { CONSUL_HTTP_ADDR: `127.0.0.1:${proxyPort()}`, NOMAD_ADDR: `http://127.0.0.1:${await freePort()}` };
}, TIMEOUT_MS);
afterAll(async () => {
  proxy.close();
  await stopTestCluster(cluster);
}, TIMEOUT_MS);

test(
  "ui: serves only the page, writes nothing despite a placer's variables, and leaves no file",
  async () => {
    const TMPDIR = tempDir("ibrl-ui-");
    const ui = startCli(["ui"], { ...env, TMPDIR, IBRL_ENABLE_PLACEMENT: "true", IBRL_NOMAD_POLICIES: "balanced" });
    const ended = finished(ui);
    let output = "";
    ui.stdout?.on("data", (data: Buffer) => (output += data.toString()));
    try {
      await eventually(() => expect(output).toMatch(/^Web UI of dc1: http:\/\/127\.0\.0\.1:\d+\/$/m));
      const get = (path: string) => fetch(new URL(path, /http:\S+/.exec(output)?.[0]));
      const statuses = {
        "/": 200,
        "/incidents": 200,
        "/page/bill": 200,
        "/page/nomad": 200,
        "/page/placement": 200,
        "/page/policies": 200,
        "/page/zones": 200,
        "/spawn": 404,
        "/stop": 404,
        "/logs": 404,
        "/metrics": 404,
      };
      for (const [path, status] of Object.entries(statuses))
        expect({ path, status: (await get(path)).status }).toEqual({ path, status });
      await eventually(async () =>
        expect(await (await get("/page/ranking?policy=balanced")).json()).toMatchObject({
          nodes: [{ node: "node-1" }],
          nomadFailure: "unavailable",
        }),
      );
    } finally {
      ui.kill("SIGINT");
    }
    expect(await ended).toMatchObject({ code: 0, stderr: "" });
    expect(requests.filter((line) => !line.startsWith("GET "))).toEqual([]);
    expect(readdirSync(TMPDIR)).toEqual([]);
  },
  TIMEOUT_MS,
);

test(
  "ui: refuses a port that is in use, and another datacenter than the agent's",
  async () => {
    expect(await runCli(["ui", `--port=${proxyPort()}`], env)).toMatchObject({
      code: 1,
      stderr: expect.stringContaining("--port") as string,
    });
    expect(await runCli(["ui"], { ...env, CONSUL_DATACENTER: "dc2" })).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("CONSUL_DATACENTER is dc2") as string,
    });
  },
  TIMEOUT_MS,
);
