/** Calls without grpc-js: the answer is the same, and everything but a good answer is left to grpc-js. */
import { createServer as createHttpServer } from "node:http";
import { constants, createServer as createHttp2Server, type ServerHttp2Stream } from "node:http2";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { pino } from "pino";
import { askBare } from "../../../../src/api/client/bare-call.js";
import { callSidecar, listCluster } from "../../../../src/api/client/client.js";
import { callOverGrpc } from "../../../../src/api/client/grpc-call.js";
import { ClusterServiceDefinition } from "../../../../src/api/messages/service-definition.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { NOW_MS, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";
import { someGuard } from "../../../harness/some-guard.js";
import { someWorkloads } from "../../../harness/some-workloads.js";

const place = { id: "id", address: "192.0.2.1", datacenter: "dc1" };
const few: NodeView[] = [
  {
    ...place,
    name: "node-a",
    trust: "pinned",
    alive: true,
    beacon: verifiedBeacon({ node: "node-a" }),
    state: verifiedState({ node: "node-a", workloads: [workload(1)] }),
  },
  { ...place, name: "node-b", trust: "no-sidecar" },
];
const { List, Workloads } = ClusterServiceDefinition;
const limits = (more = {}) => ({ maxBytes: 10_000_000, deadlineMs: Date.now() + 10_000, ...more });
const open: { close(): unknown }[] = [];
afterEach(async () => void (await Promise.all(open.splice(0).map((server) => server.close()))));

async function listening(server: Server, port = 0): Promise<string> {
  await new Promise<void>((resolve, reject) => server.once("error", reject).listen(port, "127.0.0.1", resolve));
  open.push(server);
  return `127.0.0.1:${String((server.address() as AddressInfo).port)}`;
}

/** `calls`: what reached it. */
async function sidecar(views = few): Promise<{ address: string; calls: string[] }> {
  const calls: string[] = [];
  const api = new GrpcApi({
    bind: { host: "127.0.0.1", port: 0 },
    insecureBind: false,
    guard: someGuard(),
    workloads: someWorkloads(),
    logger: pino({ level: "silent" }),
    reader: { list: async () => views },
    onAnswer: (path, code) => calls.push(`${path.split("/")[2] ?? ""} ${String(code)}`),
  });
  const { host, port } = await api.start();
  open.push({ close: () => api.close(0) });
  return { address: `${host}:${String(port)}`, calls };
}

test("a listing is that of grpc-js, with one call that ends well", async () => {
  const { address, calls } = await sidecar();
  const { views } = await listCluster({ address, nowMs: () => NOW_MS });
  expect(calls).toEqual(["List 0"]);
  expect(views.map(({ name, trust }) => [name, trust])).toEqual([
    ["node-a", "pinned"],
    ["node-b", "no-sidecar"],
  ]);
  expect(await askBare(List, {}, { address }, limits())).toEqual(await callOverGrpc(List, {}, { address }, limits()));
});

test("an answer can have many frames, and more than a client usually allows at once", async () => {
  const many = Array.from({ length: 20_000 }, (_, i) => ({ ...few[1]!, name: `node-${String(i)}` }));
  const { address } = await sidecar(many);
  expect((await askBare(List, {}, { address }, limits()))?.states).toHaveLength(many.length);
  expect(await askBare(List, {}, { address }, limits({ maxBytes: 100_000 }))).toBeUndefined();
});

test("a large request, and an address that is no address or too long for a header, are left to grpc-js", async () => {
  const { address, calls } = await sidecar();
  expect(await askBare(Workloads, { id: "x".repeat(20_000) }, { address }, limits())).toBeUndefined();
  expect(calls).toEqual([]);
  expect(await askBare(Workloads, {}, { address: "127.0.0.1:70000" }, limits())).toBeUndefined();
  const long = `${"0".repeat(130)}${address.split(":")[1] ?? ""}`;
  expect(await askBare(Workloads, {}, { address: `127.0.0.1:${long}` }, limits())).toBeUndefined();
});

test("a refusal comes from grpc-js, with its code", async () => {
  const { address, calls } = await sidecar();
  expect(await callSidecar(Workloads, {}, { address })).toHaveProperty("workloads");
  await expect(callSidecar(Workloads, { id: "not an id" }, { address })).rejects.toMatchObject({ code: "invalid" });
  expect(calls).toEqual(["Workloads 0", "Workloads 3", "Workloads 3"]);
});

test("only the port that was named is asked, also if it is the last one", async () => {
  const asked: Socket[] = [];
  let address: string;
  for (;;) {
    ({ address } = await sidecar());
    try {
      await listening(
        createServer((socket) => asked.push(socket)),
        Number(address.split(":")[1]) + 1,
      );
      break;
    } catch {
      // The next port is taken.
    }
  }
  expect((await listCluster({ address, nowMs: () => NOW_MS })).views).toHaveLength(2);
  expect(asked).toEqual([]);
  await expect(listCluster({ address: "127.0.0.1:65535" })).rejects.toMatchObject({ name: "ApiError" });
});

describe("what is no good answer", () => {
  const good = () => {
    const message = List.responseSerialize({ states: [{ trust: "no-sidecar" }] });
    return Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message]);
  };
  const over = (answer: (stream: ServerHttp2Stream) => void, options = {}) => {
    const server = createHttp2Server(options);
    server.on("stream", (stream) => {
      stream.on("error", () => {});
      answer(stream);
    });
    return server;
  };
  const with200 = (body: Buffer, options = {}) =>
    over((stream) => {
      stream.respond({ ":status": 200 });
      stream.end(body);
    }, options);

  test.each<[string, () => Server, boolean]>([
    ["a good one, to compare", () => with200(good()), true],
    ["a message that is cut", () => with200(good().subarray(0, -1)), false],
    ["more than the message", () => with200(Buffer.concat([good(), good()])), false],
    ["a compressed message", () => with200(Buffer.from([1, ...good().subarray(1)])), false],
    ["a message of another kind", () => with200(Buffer.from([0, 0, 0, 0, 1, 255])), false],
    ["padding", () => with200(good(), { paddingStrategy: constants.PADDING_STRATEGY_MAX }), false],
    [
      "a status without a message",
      () => over((stream) => stream.respond({ ":status": 200 }, { endStream: true })),
      false,
    ],
    ["a stream that is reset", () => over((stream) => stream.close(constants.NGHTTP2_REFUSED_STREAM)), false],
    ["a web server", () => createHttpServer((_, response) => response.end("<html>")), false],
    ["a server that talks first", () => createServer((socket) => socket.write("220 mail.example\r\n")), false],
    ["one that closes", () => createServer((socket) => socket.end()), false],
  ])("%s", async (_, server, isGood) => {
    const answer = await askBare(List, {}, { address: await listening(server()) }, limits());
    expect(answer?.states?.length).toBe(isGood ? 1 : undefined);
  });

  test("without an answer the call ends in time, or when it is cancelled", async () => {
    const address = await listening(createServer((socket) => open.push({ close: () => socket.destroy() })));
    await expect(callSidecar(List, {}, { address, timeoutMs: 50 })).rejects.toMatchObject({ code: "deadline" });
    expect(await askBare(List, {}, { address, signal: AbortSignal.abort() }, limits())).toBeUndefined();
  });
});
