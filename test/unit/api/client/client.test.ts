/** Calls to a sidecar, and the errors that a wrong or misbehaving server causes. */
import { createServer as createHttpServer } from "node:http";
import { constants, createServer as createHttp2Server, type ServerHttp2Stream } from "node:http2";
import { type AddressInfo, createServer, type Server, type Socket } from "node:net";
import { callSidecar, listCluster, requestAttestation } from "../../../../src/api/client/client.js";
import { GrpcConnection } from "../../../../src/api/client/grpc-call.js";
import type { ApiErrorCode } from "../../../../src/api/messages/api-error.js";
import { ClusterServiceDefinition, EventsDefinition } from "../../../../src/api/messages/service-definition.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import type { DependencyOutage, NodeView } from "../../../../src/beacon/trust/node-view.js";
import { NOW_MS, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";
import { grpcOptions } from "../../../harness/api-options.js";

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
const open: { close(): unknown }[] = [];
afterEach(async () => {
  await Promise.all(open.splice(0).map((server) => server.close()));
});

async function listening(server: Server, port = 0): Promise<string> {
  await new Promise<void>((resolve, reject) => server.once("error", reject).listen(port, "127.0.0.1", resolve));
  open.push(server);
  return `127.0.0.1:${String((server.address() as AddressInfo).port)}`;
}

/** Starts a sidecar's gRPC server. `calls` records the method and the status of each call to it. */
async function sidecar(views = few, outages: DependencyOutage[] = []): Promise<{ address: string; calls: string[] }> {
  const calls: string[] = [];
  const api = new GrpcApi(
    grpcOptions({
      reader: { list: async () => views, outages: () => outages },
      onResponse: (path, code) => calls.push(`${path.split("/")[2] ?? ""} ${String(code)}`),
    }),
  );
  const { host, port } = await api.start();
  open.push({ close: () => api.close(0) });
  return { address: `${host}:${String(port)}`, calls };
}

test("listCluster: makes one call, and returns the verified nodes", async () => {
  const { address, calls } = await sidecar();
  const { views } = await listCluster({ address, nowMs: () => NOW_MS });
  expect(calls).toEqual(["List 0"]);
  expect(views.map(({ name, trust }) => [name, trust])).toEqual([
    ["node-a", "pinned"],
    ["node-b", "no-sidecar"],
  ]);
});

test("listCluster: returns the sidecar's outages, also with a source or reason of a later release", async () => {
  const known: DependencyOutage[] = [
    { source: "consul-servers", reason: "no-leader", detail: "No cluster leader", sinceMs: NOW_MS, forMs: 5_000 },
    { source: "consul-agent", reason: "refused", sinceMs: NOW_MS, forMs: 0 },
  ];
  const later = [
    { ...known[1], source: "vault" },
    { ...known[1], reason: "overloaded" },
  ] as unknown as DependencyOutage[];
  const { address } = await sidecar(few, [...known, ...later]);
  expect((await listCluster({ address })).silent).toEqual([...known, { ...known[1], reason: "no-answer" }]);
});

test("listCluster: stops verifying nodes when the signal aborts", async () => {
  const { address } = await sidecar();
  const interrupt = new AbortController();
  const nowMs = () => {
    interrupt.abort();
    return NOW_MS;
  };
  await expect(listCluster({ address, nowMs, signal: interrupt.signal })).rejects.toMatchObject({ code: "cancelled" });
});

test("callSidecar: reads a response of many frames, but none over the connection's limit", async () => {
  const many = Array.from({ length: 20_000 }, (_, i) => ({ ...few[1]!, name: `node-${String(i)}` }));
  const { address } = await sidecar(many);
  expect((await callSidecar(List, {}, { address })).states).toHaveLength(many.length);
  const limited = new GrpcConnection({ address }, 100_000);
  open.push(limited);
  await expect(limited.call(List, {}, Date.now() + 10_000)).rejects.toMatchObject({ code: "too-large" });
});

test("callSidecar: a refused request is sent once, also a large one, and the error has its code", async () => {
  const { address, calls } = await sidecar();
  expect(await callSidecar(Workloads, {}, { address })).toHaveProperty("workloads");
  for (const id of ["not an id", "x".repeat(20_000)])
    await expect(callSidecar(Workloads, { id }, { address })).rejects.toMatchObject({ code: "invalid" });
  expect(calls).toEqual(["Workloads 0", "Workloads 3", "Workloads 3"]);
});

test("listCluster: connects only to the given port, also if it is the highest one", async () => {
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

describe("callSidecar with a wrong or misbehaving server", () => {
  const message = List.responseSerialize({ states: [{ trust: "no-sidecar" }] });
  const valid = Buffer.concat([Buffer.from([0, 0, 0, 0, message.length]), message]);
  const http2Server = (onStream: (stream: ServerHttp2Stream) => void, options = {}) =>
    createHttp2Server(options).on("stream", (stream: ServerHttp2Stream) => onStream(stream.on("error", () => {})));
  const responding = (body: Buffer, trailers: Record<string, string> = { "grpc-status": "0" }, options = {}) =>
    http2Server((stream) => {
      stream.respond({ ":status": 200, "content-type": "application/grpc" }, { waitForTrailers: true });
      stream.on("wantTrailers", () => stream.sendTrailers(trailers)).end(body);
    }, options);
  const list = async (server: Server, options = {}) =>
    callSidecar(List, {}, { address: await listening(server), quiet: true, ...options });

  test.each([
    ["plain", {}],
    ["padded", { paddingStrategy: constants.PADDING_STRATEGY_MAX }],
  ])("accepts a valid response in %s frames", async (_, options) => {
    expect((await list(responding(valid, undefined, options))).states).toHaveLength(1);
  });

  test.each<[string, ApiErrorCode, () => Server]>([
    ["a message followed by an error status", "server", () => responding(valid, { "grpc-status": "13" })],
    ["a message without a status", "server", () => responding(valid, {})],
    ["a truncated message", "unimplemented", () => responding(valid.subarray(0, -1))],
    ["a message that claims to be compressed", "protocol", () => responding(Buffer.from([1, ...valid.subarray(1)]))],
    ["a message of another type", "server", () => responding(Buffer.from([0, 0, 0, 0, 1, 255]))],
    ["a status without a message", "unimplemented", () => responding(Buffer.alloc(0))],
    ["a reset stream", "unreachable", () => http2Server((stream) => stream.close(constants.NGHTTP2_REFUSED_STREAM))],
    ["a web server", "protocol", () => createHttpServer((_, response) => response.end("<html>"))],
    [
      "a mail server",
      "unreachable",
      () =>
        createServer((socket) =>
          socket
            .on("error", () => {})
            .resume()
            .end("220 mail.example\r\n"),
        ),
    ],
    [
      "a server that closes",
      "unreachable",
      () =>
        createServer((socket) =>
          socket
            .on("error", () => {})
            .resume()
            .end(),
        ),
    ],
  ])("rejects %s with the code %s", async (_, code, server) => {
    await expect(list(server())).rejects.toMatchObject({ name: "ApiError", code });
  });

  test("requestAttestation rejects a response that is not an attestation with the code protocol", async () => {
    const event = EventsDefinition.Dispatch.responseSerialize({ wrappedMessage: { value: Uint8Array.of(255) } });
    const address = await listening(responding(Buffer.concat([Buffer.from([0, 0, 0, 0, event.length]), event])));
    await expect(requestAttestation({ type: "WORKLOAD", nonce: "00" }, { address })).rejects.toMatchObject({
      code: "protocol",
      message: `${address} sent an invalid answer to BEACON_ATTEST`,
    });
  });

  test("accepts no response of two messages", async () => {
    const twice = responding(Buffer.concat([valid, valid]));
    await expect(list(twice, { timeoutMs: 500 })).rejects.toMatchObject({ name: "ApiError" });
  });

  test("ends at the deadline, or when it is cancelled, if the server is silent", async () => {
    const silent = () => createServer((socket) => open.push({ close: () => socket.destroy() }));
    await expect(list(silent(), { timeoutMs: 50 })).rejects.toMatchObject({ code: "deadline" });
    await expect(list(silent(), { signal: AbortSignal.abort() })).rejects.toMatchObject({ code: "cancelled" });
  });

  test("rejects a port that does not exist", async () => {
    await expect(callSidecar(List, {}, { address: "127.0.0.1:70000" })).rejects.toMatchObject({ name: "ApiError" });
  });
});
