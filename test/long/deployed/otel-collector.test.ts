/**
 * Tests nomad/monitoring/otel-collector.yaml in a real OpenTelemetry Collector, which finds the sidecars in Consul's
 * catalog. The collector is built with Go, and cached.
 */
import { execFile } from "node:child_process";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { homedir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";
import { ManagedProcess } from "../../../src/dev/agents/managed-process.js";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import type { RunFolder } from "../../../src/dev/run-folder.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../../harness/cluster.js";

const PROGRAM = join(homedir(), ".cache/hypercore-ibrl/bin/otel");
let folder: RunFolder;
let cluster: LocalCluster;
/** The array collects the bodies of the collector's requests. */
const sent: string[] = [];
const server = createServer((request, response) => {
  const parts: Buffer[] = [];
  request.on("data", (part: Buffer) => parts.push(part));
  request.on("end", () => {
    sent.push(gunzipSync(Buffer.concat(parts)).toString("latin1"));
    response.end();
  });
});

beforeAll(async () => {
  await promisify(execFile)("go", ["build", "-o", PROGRAM, "."], { cwd: join(projectRoot(), "testbed/otel") });
  folder = testRunFolder();
  cluster = await startTestCluster();
  await new Promise((resolve) => server.listen(0, "127.0.0.1", () => resolve(undefined)));
  const { consul, ports } = cluster.nodes[0] as LocalNode;
  const cwd = join(folder.path, "otel");
  mkdirSync(cwd);
  const config = readFileSync(join(projectRoot(), "nomad/monitoring/otel-collector.yaml"), "utf8")
    .replace(":8001", `:${String(ports.sidecarHttp)}`)
    .replace("15s", "1s");
  writeFileSync(join(cwd, "config.yaml"), config);
  const env = {
    ...process.env,
    CONSUL_HTTP_ADDR: consul.httpAddr,
    OTLP_ENDPOINT: `http://127.0.0.1:${String((server.address() as AddressInfo).port)}`,
  };
  await new ManagedProcess({
    name: "otel",
    command: PROGRAM,
    args: ["--config", join(cwd, "config.yaml")],
    env,
    cwd,
    logFile: join(cwd, "log"),
    run: folder,
  }).start();
}, 1_800_000);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
  server.close();
}, 60_000);

test("otel-collector.yaml: exports the link metrics of all sidecars", async () => {
  await eventually(
    () => {
      const all = sent.join("");
      for (const each of ["hypercore_ibrl_link_latency_seconds", "node-1", "node-2", "node-3"])
        expect(all).toContain(each);
    },
    { timeoutMs: 60_000 },
  );
}, 90_000);
