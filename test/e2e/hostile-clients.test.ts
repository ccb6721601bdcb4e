/**
 * Tests clients that try to exhaust a sidecar's resources. The sidecar must refuse them, keep its memory bounded, and
 * still respond to health checks.
 */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { type ClientHttp2Session, connect } from "node:http2";
import { createInterface } from "node:readline";
import { gzipSync } from "node:zlib";
import * as grpc from "@grpc/grpc-js";
import { service as healthService } from "grpc-health-check";
import { callSidecar } from "../../src/api/client/client.js";
import { ClusterServiceDefinition } from "../../src/api/messages/service-definition.js";
import { builtProject, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { tempDir } from "../harness/temp-dir.js";

const LIST = "/cluster.services.api.ClusterService/List";
/** This limit is less than 10,000 connections would use, or a 1 MB message on each of their streams. */
const MAX_MEMORY_GROWTH_BYTES = 150 * 1024 * 1024;
const CONNECTIONS_PER_CLIENT = 64;

let folder: string;
let sidecar: ChildProcess;
let address: { grpc: string; http: string };
const cleanups: (() => unknown)[] = [];

beforeAll(async () => {
  builtProject();
  folder = tempDir("ibrl-hostile-");
  sidecar = startCli(["sidecar"], {
    CONSUL_HTTP_ADDR: "127.0.0.1:1",
    NOMAD_ADDR: "http://127.0.0.1:1",
    IBRL_STATE_DIR: folder,
    IBRL_GRPC_BIND_ADDR: "127.0.0.1:0",
    IBRL_HTTP_BIND_ADDR: "127.0.0.1:0",
  });
  for await (const line of createInterface({ input: sidecar.stderr as NodeJS.ReadableStream })) {
    const said = JSON.parse(line) as { msg: string; grpc: string; http: string };
    if (said.msg !== "sidecar ready") continue;
    address = said;
    break;
  }
  sidecar.stderr?.resume();
}, 60_000);
afterAll(async () => {
  const exited = once(sidecar, "exit");
  sidecar.kill("SIGKILL");
  await exited;
});
afterEach(async () => {
  for (const end of cleanups.splice(0)) await end();
});

const procStatusBytes = (field: string) =>
  Number(
    new RegExp(`^${field}:\\s+(\\d+) kB`, "m").exec(readFileSync(`/proc/${String(sidecar.pid)}/status`, "utf8"))?.[1],
  ) * 1024;
const descriptors = () => readdirSync(`/proc/${String(sidecar.pid)}/fd`).length;

/** Checks the health endpoints of the gRPC and HTTP ports, each on a new connection. */
async function expectHealthy(): Promise<void> {
  const client = new (grpc.makeGenericClientConstructor(healthService as unknown as grpc.ServiceDefinition, "Health"))(
    address.grpc,
    grpc.credentials.createInsecure(),
  );
  try {
    const check = client["check"] as (
      request: object,
      options: object,
      done: (error: grpc.ServiceError | null, answer: unknown) => void,
    ) => void;
    const answer = await new Promise((resolve, reject) =>
      check.call(client, { service: "" }, { deadline: Date.now() + 20_000 }, (error, value) =>
        error === null ? resolve(value) : reject(error),
      ),
    );
    expect(answer).toEqual({ status: "SERVING" });
  } finally {
    client.close();
  }
  expect((await fetch(`http://${address.http}/healthz`)).status).toBe(200);
}

function session(): ClientHttp2Session {
  const made = connect(`http://${address.grpc}`);
  made.on("error", () => {});
  cleanups.push(() => made.destroy());
  return made;
}

const headers = (more = {}) => ({
  ":method": "POST",
  ":path": LIST,
  "content-type": "application/grpc",
  te: "trailers",
  ...more,
});

/** Sends these bytes as the body of a call, and returns the gRPC status of the response. */
async function statusOf(bytes: Buffer, more = {}): Promise<unknown> {
  const stream = session().request(headers(more));
  stream.on("error", () => {});
  const answer = once(stream, "response") as Promise<[Record<string, unknown>]>;
  stream.write(bytes);
  return (await answer)[0]["grpc-status"];
}

const grpcFramePrefix = (sizeBytes: number, compressed = 0) => {
  const bytes = Buffer.alloc(5);
  bytes.writeUInt8(compressed, 0);
  bytes.writeUInt32BE(sizeBytes, 1);
  return bytes;
};

test("sidecar: refuses an oversized message, a 1 GB length prefix and a 256 MB gzip bomb without allocating memory for them", async () => {
  await eventually(expectHealthy);
  const peakBytes = procStatusBytes("VmHWM");
  const bomb = gzipSync(Buffer.alloc(256 * 1024 * 1024), { level: 9 });
  expect(bomb.length).toBeLessThan(1024 * 1024);
  expect(await statusOf(Buffer.concat([grpcFramePrefix(1_100_000), Buffer.alloc(1_100_000)]))).toBe(
    String(grpc.status.RESOURCE_EXHAUSTED),
  );
  expect(await statusOf(grpcFramePrefix(1_000_000_000))).toBe(String(grpc.status.RESOURCE_EXHAUSTED));
  expect(await statusOf(grpcFramePrefix(0xffffffff))).toBe(String(grpc.status.RESOURCE_EXHAUSTED));
  expect(await statusOf(Buffer.concat([grpcFramePrefix(bomb.length, 1), bomb]), { "grpc-encoding": "gzip" })).toBe(
    String(grpc.status.RESOURCE_EXHAUSTED),
  );
  await expectHealthy();
  expect(procStatusBytes("VmHWM") - peakBytes).toBeLessThan(MAX_MEMORY_GROWTH_BYTES);
}, 120_000);

/**
 * Opens sessions whose call announces 1 MB but never sends it all. The returned function counts the refused calls so
 * far.
 */
function slowCallers(count: number): () => number {
  let refused = 0;
  for (let i = 0; i < count; i += 1) {
    const stream = session().request(headers());
    stream
      .on("error", () => {})
      .on(
        "response",
        (answer) => (refused += answer["grpc-status"] === String(grpc.status.RESOURCE_EXHAUSTED) ? 1 : 0),
      );
    stream.write(Buffer.concat([grpcFramePrefix(1_000_000), Buffer.alloc(1_000)]));
  }
  return () => refused;
}

test("sidecar: limits a client's unfinished calls, still responds to health checks, and serves calls once they close", async () => {
  // 20 exceeds the limit of 16 calls per client, but not the limit of 64 connections, so no connection is evicted. Each
  // retry adds one more call, because calls from the previous test may have only just ended.
  const refused = [slowCallers(20)];
  await eventually(async () => {
    const list = callSidecar(ClusterServiceDefinition.List, {}, { address: address.grpc, timeoutMs: 30_000 }).then(
      () => "answered",
      (error: unknown) => (error as { code: string }).code,
    );
    if ((await list) !== "busy") refused.push(slowCallers(1));
    expect(await list).toBe("busy");
    expect(refused.reduce((sum, of) => sum + of(), 0)).toBeGreaterThan(0);
  });
  await expectHealthy();
  for (const end of cleanups.splice(0)) await end();
  await eventually(() => callSidecar(ClusterServiceDefinition.List, {}, { address: address.grpc }));
}, 120_000);

test("sidecar: evicts connections if hundreds have unfinished calls, stays healthy, and keeps its memory bounded", async () => {
  const peakBytes = procStatusBytes("VmHWM");
  slowCallers(300);
  await expectHealthy();
  await eventually(() => expect(descriptors()).toBeLessThan(CONNECTIONS_PER_CLIENT + 100));
  expect(procStatusBytes("VmHWM") - peakBytes).toBeLessThan(MAX_MEMORY_GROWTH_BYTES);
}, 120_000);

test("sidecar: applies backpressure to a reflection client that never reads responses, and keeps its memory bounded", async () => {
  const peakBytes = procStatusBytes("VmHWM");
  const host = Buffer.alloc(100_000, "x"); // The response echoes this field.
  // The request has the protobuf fields host (1) and list_services (7).
  const body = Buffer.concat([Buffer.from([0x0a, 0xa0, 0x8d, 0x06]), host, Buffer.from([0x3a, 1, 0x2a])]);
  const stream = session().request(headers({ ":path": "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo" }));
  stream.on("error", () => {});
  let taken = 0;
  const isTaken = () =>
    new Promise<boolean>((resolve) => {
      setTimeout(() => resolve(false), 3_000).unref();
      // A write to an ended stream fails, and does not count as accepted.
      stream.write(Buffer.concat([grpcFramePrefix(body.length), body]), (error) => resolve(error == null));
    });
  while (taken < 100 && (await isTaken())) taken += 1;
  expect(taken).toBeLessThan(30);
  await expectHealthy();
  expect(procStatusBytes("VmHWM") - peakBytes).toBeLessThan(MAX_MEMORY_GROWTH_BYTES);
}, 120_000);

/** This script opens connections to a port and keeps them open. It prints a line when it has tried all of them. */
const CONNECTION_HOLDER_SCRIPT = `
const [host, port, count] = process.argv.slice(1);
let begun = 0, settled = 0;
const next = () => {
  if (begun === Number(count)) return;
  begun += 1;
  const socket = require("node:net").connect(Number(port), host);
  let done = false;
  // A connection that is reset immediately may never emit "connect".
  const settle = () => { if (!done) { done = true; settled += 1; next(); if (settled === Number(count)) console.log("tried all"); } };
  socket.on("connect", settle);
  socket.on("error", settle);
};
for (let i = 0; i < 100; i += 1) next();
setInterval(() => {}, 1000);
`;

test.each(["grpc", "http"] as const)(
  "sidecar: keeps a bounded pool of 10,000 idle %s connections by closing the oldest, and stays healthy",
  async (kind) => {
    // The count is capped by this machine's hard limit on file descriptors.
    const limit = execFileSync("sh", ["-c", "ulimit -Hn"], { encoding: "utf8" }).trim();
    const count = limit === "unlimited" ? 10_000 : Math.min(10_000, Number(limit) - 100);
    const before = { descriptors: descriptors(), peakBytes: procStatusBytes("VmHWM") };
    const [host = "", port = ""] = address[kind].split(":");
    const holder = spawn(
      "sh",
      [
        "-c",
        `ulimit -n ${String(count + 100)} && exec "$0" -e "$1" "$2" "$3" "$4"`,
        process.execPath,
        CONNECTION_HOLDER_SCRIPT,
        host,
        port,
        String(count),
      ],
      { stdio: ["ignore", "pipe", "inherit"] },
    );
    cleanups.push(async () => {
      const exited = once(holder, "exit");
      holder.kill("SIGKILL");
      await exited;
    });
    const [line] = (await once(createInterface({ input: holder.stdout }), "line")) as [string];
    expect(line).toBe("tried all");
    await expectHealthy();
    // The sidecar keeps only the client's share of connections, and has closed the rest.
    await eventually(() => expect(descriptors()).toBeLessThan(before.descriptors + CONNECTIONS_PER_CLIENT + 20));
    expect(descriptors()).toBeGreaterThan(CONNECTIONS_PER_CLIENT);
    await expectHealthy();
    expect(procStatusBytes("VmHWM") - before.peakBytes).toBeLessThan(MAX_MEMORY_GROWTH_BYTES);
  },
  240_000,
);
