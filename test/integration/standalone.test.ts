/**
 * Tests a sidecar without a Consul agent: it serves its own state, and joins when the agent starts. Also tests how it
 * monitors --beacon-endpoint.
 */
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, createServer, type Server } from "node:net";
import { join } from "node:path";
import { type Binary, findBinary } from "../../src/dev/binaries/binaries.js";
import { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import type { NodeHost } from "../../src/dev/agents/managed-service.js";
import { defaultAddressing, type NodeEndpoints, type PortSet, reservePorts } from "../../src/dev/ports.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { withoutClusterVariables } from "../../src/dev/local-cluster.js";
import { listNodes } from "../../src/api/client/client.js";
import { eventually, quiet, TEST_FIRST_SHIFT, testRunFolder } from "../harness/cluster.js";
import { instances, listed, metric } from "../harness/observe.js";

const START_TIMEOUT_MS = 900_000; // Consul may have to be built first.
let folder: RunFolder;
let ports: PortSet;
let host: NodeHost;
let binary: Binary;
let sidecarCount = 0;

beforeAll(async () => {
  binary = await findBinary("consul", { env: process.env, progress: quiet });
  ports = await reservePorts(4, defaultAddressing(), TEST_FIRST_SHIFT);
  folder = testRunFolder();
  host = { run: folder, env: withoutClusterVariables(process.env) };
}, START_TIMEOUT_MS);
afterAll(async () => {
  await folder?.remove();
  ports?.release();
}, 60_000);

/**
 * Creates a sidecar on the reserved endpoint `index`. Nothing listens at its Consul address unless a test starts an
 * agent.
 */
function sidecarAt(index: number, ...args: string[]): SidecarProcess {
  const { address, ports: at } = endpoint(index);
  return new SidecarProcess({
    nodeName: `alone-${String(index)}`,
    address,
    ports: at,
    consulAddr: `${address}:${String(at.consulHttp)}`,
    nomadAddr: `${address}:${String(at.nomadHttp)}`,
    folder: join(folder.path, `sidecar-${String((sidecarCount += 1))}`),
    host,
    args: [`--node-name=alone-${String(index)}`, ...args],
  });
}

function agentAt(index: number): ConsulAgent {
  return new ConsulAgent({
    ...endpoint(index),
    nodeName: "late-agent",
    bootstrapExpect: 1,
    retryJoin: [],
    gossipKey: randomBytes(32).toString("base64"),
    datacenter: "dc1",
    binary,
    folder: join(folder.path, `consul-${String(index)}`),
    host,
  });
}

function endpoint(index: number): NodeEndpoints {
  const found = ports.endpoints[index];
  if (found === undefined) throw new RangeError(`no place ${String(index)} was reserved`);
  return found;
}

interface LogLine {
  level: string;
  msg: string;
  dependency?: string;
}
const logOf = (sidecar: SidecarProcess): LogLine[] =>
  readFileSync(sidecar.logFile, "utf8")
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as LogLine);
const countLogLines = (sidecar: SidecarProcess, text: string): number =>
  logOf(sidecar).filter(({ msg }) => msg.includes(text)).length;
const STANDALONE_MESSAGE = "showing this node alone";

describe("sidecar without Consul", () => {
  let sidecar: SidecarProcess;

  beforeAll(async () => {
    sidecar = sidecarAt(0, "--measure-interval=1s");
    await sidecar.start();
    await sidecar.waitReady();
  }, 120_000);

  test("is ready, and reports that it is standalone", async () => {
    expect(await sidecar.getJson("/readyz")).toMatchObject({
      ready: true,
      consul: "unreachable",
      standalone: true,
      silent: [{ source: "consul-agent", reason: "no-answer" }],
    });
    expect(await sidecar.getJson("/healthz")).toEqual({ status: "alive" });
  });

  test("serves its own signed records over HTTP and gRPC, and omits the values that need Consul", async () => {
    const states = await listed(sidecar);
    expect(states).toMatchObject([
      { node: { name: "alone-0", datacenter: "standalone" }, trust: "first-use", alive: true },
    ]);
    expect(states[0]?.beacon).toMatchObject({ price_per_gb: 0.01 });
    for (const unknown of ["latency_ms", "jitter_ms", "packet_loss", "queue_depth"])
      expect(states[0]?.beacon).not.toHaveProperty(unknown);
    // Our client verifies what it receives, so a view has a beacon only if its signature is valid.
    const views = await listNodes({ address: sidecar.grpcAddr });
    expect(views.map(({ name, beacon, state }) => [name, beacon?.beaconId, state?.beaconId])).toEqual([
      ["alone-0", states[0]?.beacon?.["beacon_node_id"], states[0]?.beacon?.["beacon_node_id"]],
    ]);
  });

  test("reports Consul as down in its metrics, and has no samples for unknown values", async () => {
    expect(await metric(sidecar, "hypercore_ibrl_consul_up")).toBe(0);
    expect(await metric(sidecar, "hypercore_ibrl_epoch")).toBe(1);
    for (const unknown of [
      "hypercore_serf_queue_depth",
      "hypercore_workload_count",
      "hypercore_ibrl_latency_seconds",
    ]) {
      expect(await metric(sidecar, unknown)).toBeUndefined();
    }
  });

  test("logs the outage once, however often it retries", async () => {
    const startSequence = await metric(sidecar, "hypercore_ibrl_sequence");
    await eventually(
      async () => expect(await metric(sidecar, "hypercore_ibrl_sequence")).toBeGreaterThan((startSequence ?? 0) + 3),
      { timeoutMs: 60_000 },
    );
    const warnings = logOf(sidecar).filter(({ level }) => level !== "info");
    expect(warnings.map(({ level, dependency }) => [level, dependency])).toEqual([["warn", "consul"]]);
    expect(countLogLines(sidecar, STANDALONE_MESSAGE)).toBe(1);
  }, 90_000);

  test("joins by itself when the agent starts, and registers under the agent's name", async () => {
    const before = (await listed(sidecar))[0]?.beacon?.["beacon_node_id"];
    const agent = agentAt(0);
    await agent.start();
    await agent.waitReady();
    await eventually(
      async () => {
        const found = await instances(agent);
        expect(found.map(({ Node }) => Node.Node)).toEqual(["late-agent"]);
        expect(found[0]?.Checks.map(({ Status }) => Status)).toEqual(["passing", "passing", "passing"]);
        expect(await sidecar.getJson("/readyz")).toEqual({ ready: true, consul: "connected", standalone: false });
        const states = await listed(sidecar);
        expect(states).toMatchObject([
          { node: { name: "late-agent", datacenter: "dc1" }, trust: "pinned", alive: true },
        ]);
        expect(states[0]?.beacon?.["beacon_node_id"]).toBe(before); // It has joined with the same key.
        expect(await metric(sidecar, "hypercore_ibrl_consul_up")).toBe(1);
      },
      { timeoutMs: 60_000 },
    );
    expect(countLogLines(sidecar, STANDALONE_MESSAGE)).toBe(1);
    expect(countLogLines(sidecar, "joined the Consul agent's cluster")).toBe(1);
    expect(await agent.getJson<object[]>("/v1/kv/ibrl/v1/nodes/late-agent/state")).toHaveLength(1);
    expect(await agent.getJson<object[]>("/v1/kv/ibrl/v1/pins/dc1/late-agent")).toHaveLength(1);
    // The record that it signed while standalone is not published.
    expect((await fetch(`${agent.httpUrl}/v1/kv/ibrl/v1/nodes/alone-0/state`)).status).toBe(404);
  }, 150_000);

  test("exits with 0 when it is stopped after joining", async () => {
    expect(await sidecar.stop(15_000)).toEqual({ code: 0, signal: null });
  }, 30_000);
});

test("sidecar without Consul: exits with 0 when it is stopped before it has joined", async () => {
  const sidecar = sidecarAt(1);
  await sidecar.start();
  await sidecar.waitReady();
  expect(await sidecar.stop(15_000)).toEqual({ code: 0, signal: null });
}, 120_000);

describe("--beacon-endpoint", () => {
  const gauges = async (sidecar: SidecarProcess): Promise<unknown[]> => [
    await metric(sidecar, "hypercore_ibrl_beacon_configured"),
    await metric(sidecar, "hypercore_ibrl_beacon_connected"),
  ];

  const changes = (sidecar: SidecarProcess): string[] =>
    logOf(sidecar)
      .filter(({ dependency }) => dependency === "beacon endpoint")
      .map(({ msg }) => msg);

  async function listening(server: Server, port = 0): Promise<number> {
    server.listen(port, "127.0.0.1");
    await once(server, "listening");
    return (server.address() as AddressInfo).port;
  }

  async function withEndpoint(
    index: number,
    url: string,
    check: (sidecar: SidecarProcess) => Promise<void>,
  ): Promise<void> {
    const sidecar = sidecarAt(index, `--beacon-endpoint=${url}`);
    await sidecar.start();
    try {
      await sidecar.waitReady();
      await check(sidecar);
    } finally {
      await sidecar.stop();
    }
  }

  test(
    "if empty, is reported as neither configured nor connected, and is not tried",
    () =>
      withEndpoint(2, "", async (sidecar) => {
        expect(await gauges(sidecar)).toEqual([0, 0]);
        expect(changes(sidecar)).toEqual([]);
      }),
    120_000,
  );

  // Both schemes run at once, because the waits between retries take most of the time.
  test("is reported as connected exactly while the endpoint responds, over HTTP and TCP", async () => {
    await Promise.all([
      expectTracksEndpoint(1, "http", () => createHttpServer((_, response) => response.writeHead(404).end())),
      expectTracksEndpoint(3, "tcp", () => createServer((socket) => socket.end())),
    ]);
  }, 200_000);

  async function expectTracksEndpoint(index: number, scheme: string, create: () => Server): Promise<void> {
    const first = create();
    const port = await listening(first);
    await close(first);
    await withEndpoint(index, `${scheme}://127.0.0.1:${String(port)}`, async (sidecar) => {
      // An unreachable endpoint shows in the metric, and does not affect the listing.
      await eventually(async () => {
        expect(await gauges(sidecar)).toEqual([1, 0]);
        expect(changes(sidecar)).toEqual(["Dependency is down"]);
      });
      expect(await listed(sidecar)).toMatchObject([{ trust: "first-use" }]);

      const second = create();
      await listening(second, port);
      await eventually(async () => expect(await gauges(sidecar)).toEqual([1, 1]), { timeoutMs: 40_000 });
      await close(second);
      await eventually(async () => expect(await gauges(sidecar)).toEqual([1, 0]), { timeoutMs: 40_000 });
      const third = create();
      await listening(third, port);
      await eventually(async () => expect(await gauges(sidecar)).toEqual([1, 1]), { timeoutMs: 40_000 });
      // The log has one line per change, however many retries there were.
      expect(changes(sidecar)).toEqual([
        "Dependency is down",
        "Dependency is up",
        "Dependency is down",
        "Dependency is up",
      ]);
      await close(third);
    });
  }

  test("is not reported as connected if an HTTP endpoint responds with 503", async () => {
    const server = createHttpServer((_, response) => response.writeHead(503).end());
    const port = await listening(server);
    await withEndpoint(2, `http://127.0.0.1:${String(port)}`, async (sidecar) => {
      await eventually(() =>
        expect(logOf(sidecar)).toContainEqual(
          expect.objectContaining({ dependency: "beacon endpoint", reason: expect.stringContaining("answers 503") }),
        ),
      );
      expect(await gauges(sidecar)).toEqual([1, 0]);
    });
    await close(server);
  }, 120_000);
});

async function close(server: Server): Promise<void> {
  if ("closeAllConnections" in server) (server as Server & { closeAllConnections(): void }).closeAllConnections();
  server.close();
  await once(server, "close");
}
