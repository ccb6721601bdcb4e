/** Tests the gRPC server over real sockets, with a Vistara Hypercore client and with IBRL's own client. */
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { createServer } from "node:net";
import { join } from "node:path";
import * as grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { service as healthService } from "grpc-health-check";
import descriptor, { type IFileDescriptorProto } from "protobufjs/ext/descriptor.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { ApiError } from "../../../../src/api/messages/api-error.js";
import { callSidecar, listNodes } from "../../../../src/api/client/client.js";
import { sendGrpcLogTo } from "../../../../src/api/client/grpc-log.js";
import { GrpcApi, type GrpcApiOptions } from "../../../../src/api/server/grpc-server.js";
import { ClusterServiceDefinition, PoliciesDefinition } from "../../../../src/api/messages/service-definition.js";
import { bareView } from "../../../harness/node-views.js";
import { BEARER, NOMAD_ACCESSOR, NOMAD_TOKEN } from "../../../harness/some-guard.js";
import { NOW_MS, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";
import { sampledCount } from "../../../harness/sampling.js";
import { policyApi } from "../../../../src/features/placement/api/calls.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { blockingReader, grpcOptions } from "../../../harness/api-options.js";
import { silentLogger } from "../../../harness/loggers.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";

/** A Vistara Hypercore client knows only these messages of ClusterService, without the fields that IBRL adds. */
const VISTARA_PROTO = `syntax = "proto3"; package cluster.services.api;
message BeaconMetadata { string beacon_node_id = 1; bytes node_signature = 2; int64 timestamp = 3; string reputation_score = 4;
  repeated string node_capabilities = 5; double latency_ms = 6; double jitter_ms = 7; double packet_loss = 8; uint32 queue_depth = 9; double price_per_gb = 10; }
message PolicyContext { string policy_id = 1; repeated string tags = 2; string enforcement_level = 3; }
message WorkloadProof { string proof_hash = 1; bytes proof_signature = 2; map<string, string> metrics = 3; int64 proof_timestamp = 4; string hypervisor_type = 5; }
message Node { string id = 1; string ip = 2; }
message VmSpawnRequest { uint32 cores = 1; uint32 memory = 2; string image_ref = 3; map<uint32, uint32> ports = 4; bool dry_run = 5; repeated string env = 6; }
message VmStopRequest { string id = 1; }
message VmLogsRequest { string id = 1; }
message WorkloadState { string id = 1; VmSpawnRequest source_request = 2; WorkloadProof proof = 3; }
message NodeStateResponse { Node node = 1; repeated WorkloadState workloads = 2; BeaconMetadata beacon = 3; PolicyContext policy = 4; string state_signature = 5; }
message NodesStateResponse { repeated NodeStateResponse states = 1; }
message VmSpawnResponse { string id = 1; string url = 2; }
message VmQueryRequest {}
message VmLogsResponse { string logs = 1; }
service ClusterService { rpc Spawn(VmSpawnRequest) returns (VmSpawnResponse); rpc Stop(VmStopRequest) returns (Node);
  rpc List(VmQueryRequest) returns (NodesStateResponse); rpc Logs(VmLogsRequest) returns (VmLogsResponse); }`;

type Call = (
  request: object,
  metadata: grpc.Metadata,
  done: (error: grpc.ServiceError | null, response: unknown) => void,
) => void;
type Stream = (request?: object) => grpc.ClientDuplexStream<object, Record<string, unknown>>;
type Loaded = grpc.Client & Record<string, Call & Stream>;

const nodeRef = { id: "5f3c2d1e-0a9b-4c8d-8e7f-112233445566", address: "192.0.2.17", datacenter: "dc1" };
const measured: NodeView = {
  ...nodeRef,
  name: "node-a",
  trust: "pinned",
  alive: true,
  beacon: verifiedBeacon({ node: "node-a" }),
  state: verifiedState({ node: "node-a", workloads: [workload(1)] }),
};
const partly: NodeView = {
  ...measured,
  name: "node-b",
  beacon: verifiedBeacon({ node: "node-b", latency: undefined } as object),
  state: verifiedState({ node: "node-b" }),
};
const bare: NodeView = { ...nodeRef, name: "node-c", trust: "no-sidecar" };

sendGrpcLogTo(silentLogger);

const cleanups = cleanupsAfterEach();

async function serve(options: Partial<GrpcApiOptions> = {}) {
  const api = new GrpcApi(grpcOptions({ reader: { list: async () => [measured, partly, bare] }, ...options }));
  const { port } = await api.start();
  cleanups.push(() => api.close(0));
  return { api, address: `127.0.0.1:${String(port)}` };
}

function clientOf(definition: unknown, address: string): Loaded {
  const made = new (grpc.makeGenericClientConstructor(definition as grpc.ServiceDefinition, "Loaded"))(
    address,
    grpc.credentials.createInsecure(),
  );
  cleanups.push(() => made.close());
  return made as unknown as Loaded;
}

function vistaraClient(address: string): Loaded {
  const directory = tempDir("ibrl-ancestor-");
  writeFileSync(join(directory, "ancestor.proto"), VISTARA_PROTO);
  const loaded = loadSync(join(directory, "ancestor.proto"), { keepCase: true, defaults: true, longs: Number });
  return clientOf(loaded["cluster.services.api.ClusterService"], address);
}

const unaryCall = (client: Loaded, method: string, request: object = {}, headers: Record<string, string> = {}) =>
  new Promise<unknown>((resolve, reject) => {
    const metadata = new grpc.Metadata();
    for (const [name, value] of Object.entries(headers)) metadata.set(name, value);
    client[method]?.(request, metadata, (error: grpc.ServiceError | null, response: unknown) =>
      error === null ? resolve(response) : reject(error),
    );
  });

/** Passes each message to `onMessage`, and resolves with the status that ends the stream. */
const statusOf = (
  stream: grpc.ClientDuplexStream<object, Record<string, unknown>>,
  onMessage: (m: Record<string, unknown>) => void = () => {},
) => {
  stream.on("data", onMessage).on("error", () => {});
  return new Promise<grpc.StatusObject>((resolve) => stream.on("status", resolve));
};

describe("GrpcApi with a Vistara Hypercore client", () => {
  test("lists the nodes, with 0 for unknown values and no beacon for a node without a sidecar", async () => {
    const { address } = await serve();
    const { states } = (await unaryCall(vistaraClient(address), "List")) as { states: Record<string, unknown>[] };
    expect(states).toHaveLength(3);
    expect(states[0]).toMatchObject({
      node: { id: nodeRef.id, ip: nodeRef.address },
      workloads: [{ id: workload(1).id }],
      beacon: {
        latency_ms: 12.35,
        jitter_ms: 1,
        packet_loss: 0.12,
        queue_depth: 3,
        price_per_gb: 0.01,
        timestamp: NOW_MS / 1000,
        node_capabilities: ["container", "vm"],
      },
      state_signature: Buffer.from(measured.state?.signature ?? []).toString("base64"),
    });
    expect((states[0]?.["beacon"] as { node_signature: Buffer } | undefined)?.node_signature).toEqual(
      Buffer.from(measured.beacon?.signature ?? []),
    );
    expect(states[1]?.["beacon"]).toMatchObject({ latency_ms: 0, jitter_ms: 1, reputation_score: "" });
    expect(states[2]).toMatchObject({ node: { ip: nodeRef.address }, beacon: null, workloads: [] });
    expect(Object.keys(states[0] ?? {}).sort()).toEqual(["beacon", "node", "policy", "state_signature", "workloads"]);
  });

  const ORDER = { image_ref: "nginx", cores: 1, memory: 64 };

  test.each([
    ["Spawn", ORDER],
    ["Stop", { id: "x" }],
    ["Logs", { id: "x" }],
  ])("fails %s with FAILED_PRECONDITION and advice if placement is off", async (method, request) => {
    const { address } = await serve();
    await expect(unaryCall(vistaraClient(address), method, request, BEARER)).rejects.toMatchObject({
      code: grpc.status.FAILED_PRECONDITION,
      details: expect.stringMatching(/--enable-placement/) as string,
    });
  });

  test.each(["Spawn", "Stop", "Logs"])("requires credentials for %s, even on loopback", async (method) => {
    const { address } = await serve();
    const client = vistaraClient(address);
    const withHeaders = (headers: Record<string, string>) =>
      unaryCall(client, method, method === "Spawn" ? ORDER : { id: "x" }, headers);
    await expect(withHeaders({})).rejects.toMatchObject({
      code: grpc.status.UNAUTHENTICATED,
      details: expect.stringContaining("a Nomad token") as string,
    });
    await expect(withHeaders({ authorization: "Bearer 00" })).rejects.toMatchObject({
      code: grpc.status.UNAUTHENTICATED,
    });
    await expect(withHeaders({ "x-nomad-token": "8176afd3-772d-0b71-8f85-7fa5d903e9d4" })).rejects.toMatchObject({
      code: grpc.status.UNAUTHENTICATED,
    });
    await expect(withHeaders({ "x-nomad-token": NOMAD_TOKEN })).rejects.toMatchObject({
      code: grpc.status.FAILED_PRECONDITION,
    });
    await expect(withHeaders(BEARER)).rejects.toMatchObject({ code: grpc.status.FAILED_PRECONDITION });
  });

  test("rejects an oversized request with RESOURCE_EXHAUSTED and keeps serving", async () => {
    const { address } = await serve();
    const client = vistaraClient(address);
    await expect(unaryCall(client, "Spawn", { image_ref: "x".repeat(1_100_000) })).rejects.toMatchObject({
      code: grpc.status.RESOURCE_EXHAUSTED,
    });
    expect(await unaryCall(client, "List")).toBeDefined();
  });
});

describe("Policies.PutPolicy and RemovePolicy", () => {
  test("accepts the API token, but a Nomad token only if it may submit jobs", async () => {
    let may = false;
    const puts: string[] = [];
    const refuse = () => Promise.reject(new Error("not asked here"));
    const { address } = await serve({
      calls: [
        policyApi(
          {
            requests: {
              decide: refuse,
              put: async ({ name, putBy }) => (
                puts.push(putBy),
                { name, value: new Uint8Array(), warnings: ["rules.x"] }
              ),
            },
            stored: {
              decision: refuse,
              decisionFor: refuse,
              policy: refuse,
              policies: refuse,
              policyBytes: refuse,
              eligibility: refuse,
            },
            clusterPolicy: () => undefined,
            services: refuse,
            removePolicy: refuse,
            rankedJob: async () => undefined,
            maySubmit: async () => may,
          },
          {} as never,
        ),
      ],
    });
    const put = (headers: Record<string, string>) =>
      callSidecar(PoliciesDefinition.PutPolicy, { name: "near", policy: Buffer.from("{}") }, { address, headers });
    await expect(put({ "x-nomad-token": NOMAD_TOKEN })).rejects.toMatchObject({
      code: "denied",
      message: expect.stringContaining("submit-job") as string,
    });
    const asReader = { address, headers: { "x-nomad-token": NOMAD_TOKEN } };
    await expect(callSidecar(PoliciesDefinition.RemovePolicy, { name: "near" }, asReader)).rejects.toThrow(
      "submit-job",
    );
    await put({ authorization: BEARER.Authorization });
    may = true;
    expect(await put({ "x-nomad-token": NOMAD_TOKEN })).toMatchObject({ policy_warnings: ["rules.x"] });
    expect(puts).toEqual(["bearer", NOMAD_ACCESSOR]);
  });
});

describe("listNodes", () => {
  const at = { nowMs: () => NOW_MS };

  test("verifies the records of the listed nodes", async () => {
    const { address } = await serve();
    const views = await listNodes({ address, ...at });
    expect(views.map((view) => [view.name, view.trust, view.alive])).toEqual([
      ["node-a", "pinned", true],
      ["node-b", "pinned", true],
      ["node-c", "no-sidecar", undefined],
    ]);
    expect(views[0]?.beacon?.record).toEqual(measured.beacon?.record);
    expect(views[1]?.beacon?.record).not.toHaveProperty("latency");
  });

  test("marks a node as unverified if the server's plain values differ from the signed ones", async () => {
    const lie = {
      ...measured,
      beacon: Object.assign(Object.create(measured.beacon ?? null) as object, {
        record: { ...measured.beacon?.record, latency: { us: 1, source: "measured" } },
        sealed: measured.beacon?.sealed,
      }),
    } as NodeView;
    const { address } = await serve({ reader: { list: async () => [lie] } });
    expect(await listNodes({ address, ...at })).toMatchObject([
      { trust: "unverified", detail: expect.stringMatching(/latency_ms/) as string },
    ]);
  });

  test.each([sampledCount(10_000)])(
    "lists %i nodes with ten workloads each",
    async (length) => {
      const crowd = {
        ...measured,
        state: verifiedState({ node: "node-a", workloads: Array.from({ length: 10 }, (_, i) => workload(i)) }),
      };
      const { address } = await serve({ reader: { list: async () => Array.from({ length }, () => crowd) } });
      const views = await listNodes({ address, ...at, timeoutMs: 170_000 });
      expect(
        views.filter((view) => view.trust === "pinned" && view.state?.record.workloads?.length === 10),
      ).toHaveLength(length);
    },
    180_000,
  );

  test("rejects with `unreachable` and the address if no server listens", async () => {
    const { api, address } = await serve();
    await api.close(0);
    const error = await listNodes({ address, ...at }).catch((e: unknown) => e as ApiError);
    expect(error).toMatchObject({ name: "ApiError", code: "unreachable", address });
    expect((error as ApiError).message).toContain(address);
  });

  test("rejects with ApiError if the server does not speak gRPC", async () => {
    const other = createServer((socket) => {
      // A socket that is never read does not notice that the client has closed, and stays open after the test.
      socket.on("error", () => {}).resume();
      socket.end("HTTP/1.1 400 Bad Request\r\n\r\n");
    });
    await new Promise<void>((resolve) => other.listen(0, "127.0.0.1", resolve));
    cleanups.push(() => other.close());
    const address = `127.0.0.1:${String((other.address() as { port: number }).port)}`;
    await expect(listNodes({ address, ...at })).rejects.toMatchObject({ name: "ApiError", address });
  });

  test("rejects with `deadline` after its timeout, and the server aborts its reader", async () => {
    const held = blockingReader([bare]);
    const { address } = await serve({ reader: held });
    await expect(listNodes({ address, ...at, timeoutMs: 1_500 })).rejects.toMatchObject({ code: "deadline" });
    await held.aborted;
  });

  test("rejects with `cancelled` if the signal aborts during or before the call", async () => {
    const held = blockingReader([bare]);
    const { address } = await serve({ reader: held });
    const stop = new AbortController();
    const listing = listNodes({ address, ...at, signal: stop.signal });
    await held.asked;
    stop.abort();
    await expect(listing).rejects.toMatchObject({ code: "cancelled" });
    await held.aborted;
    await expect(listNodes({ address, ...at, signal: stop.signal })).rejects.toMatchObject({ code: "cancelled" });
  });

  test("rejects with `server` and the server's message after an internal error", async () => {
    const { address } = await serve({ reader: { list: async () => Promise.reject(new Error("no registry")) } });
    await expect(listNodes({ address, ...at })).rejects.toMatchObject({
      code: "server",
      message: expect.stringMatching(/no registry/) as string,
    });
  });

  test("rejects with `unimplemented` if the server has no List method", async () => {
    const server = new grpc.Server();
    const port = await new Promise<number>((resolve) =>
      server.bindAsync("127.0.0.1:0", grpc.ServerCredentials.createInsecure(), (_e, p) => resolve(p)),
    );
    cleanups.push(() => server.forceShutdown());
    await expect(listNodes({ address: `127.0.0.1:${String(port)}`, ...at })).rejects.toMatchObject({
      code: "unimplemented",
    });
  });
});

describe("GrpcApi: health and reflection", () => {
  const health = (address: string) => clientOf(healthService, address);

  test("reports NOT_SERVING until setServing(true), and notifies health watchers", async () => {
    const { api, address } = await serve();
    expect(await unaryCall(health(address), "check", { service: "" })).toEqual({ status: "NOT_SERVING" });
    const statuses: unknown[] = [];
    const both = new Promise<void>((resolve) => {
      void statusOf((health(address)["watch"] as Stream)({ service: "cluster.services.api.ClusterService" }), (m) => {
        statuses.push(m["status"]);
        if (statuses.length === 1) api.setServing(true);
        if (statuses.length === 2) resolve();
      });
    });
    await both;
    expect(statuses).toEqual(["NOT_SERVING", "SERVING"]);
    expect(await unaryCall(health(address), "check", { service: "ibrl.v1.Events" })).toEqual({ status: "SERVING" });
    await expect(unaryCall(health(address), "check", { service: "nothing" })).rejects.toMatchObject({
      code: grpc.status.NOT_FOUND,
    });
  });

  test("lists the services and describes IBRL's optional fields by reflection", async () => {
    const { address } = await serve();
    const proto = join(projectRoot(), "node_modules/@grpc/reflection/build/proto/grpc/reflection/v1/reflection.proto");
    const client = clientOf(loadSync(proto, { keepCase: true })["grpc.reflection.v1.ServerReflection"], address);
    const stream = (client["ServerReflectionInfo"] as Stream)();
    const responses: Record<string, unknown>[] = [];
    const done = statusOf(stream, (m) => responses.push(m));
    stream.write({ list_services: "*" });
    stream.write({ file_containing_symbol: "cluster.services.api.BeaconMetadata" });
    stream.end();
    expect((await done).code).toBe(grpc.status.OK);
    const listed = responses[0]?.["list_services_response"] as { service: { name: string }[] } | undefined;
    expect(listed?.service.map((s) => s.name).sort()).toEqual([
      "cluster.services.api.ClusterService",
      "grpc.health.v1.Health",
      "ibrl.v1.Events",
    ]);
    const files =
      (responses[1]?.["file_descriptor_response"] as { file_descriptor_proto: Buffer[] } | undefined)
        ?.file_descriptor_proto ?? [];
    // grpcurl 1.9 rejects a descriptor that lacks its imports or the names of its map entries.
    const [contract, imported] = files.map(
      (file) =>
        descriptor.FileDescriptorProto.toObject(descriptor.FileDescriptorProto.decode(file), {
          enums: String,
        }) as IFileDescriptorProto,
    );
    expect([contract?.name, contract?.dependency, imported?.name]).toEqual([
      "cluster_services_api.proto",
      ["google_protobuf.proto"],
      "google_protobuf.proto",
    ]);
    const message = (name: string) => contract?.messageType?.find((m) => m.name === name);
    expect(message("VmSpawnRequest")).toMatchObject({
      nestedType: [{ name: "PortsEntry" }],
      field: expect.arrayContaining([expect.objectContaining({ name: "ports", typeName: "PortsEntry" })]) as unknown,
    });
    expect(message("BeaconMetadata")?.field?.find((f) => f.name === "latency_ms")).toMatchObject({
      number: 6,
      proto3Optional: true,
    });
    expect(message("NodeStateResponse")?.field?.find((f) => f.name === "sealed_beacon")).toMatchObject({ number: 20 });
  });
});

describe("GrpcApi: limits", () => {
  const reflection = (address: string) => {
    const proto = join(projectRoot(), "node_modules/@grpc/reflection/build/proto/grpc/reflection/v1/reflection.proto");
    return (
      clientOf(loadSync(proto, { keepCase: true })["grpc.reflection.v1.ServerReflection"], address)[
        "ServerReflectionInfo"
      ] as Stream
    )();
  };
  const watch = (address: string) => (clientOf(healthService, address)["watch"] as Stream)({ service: "" });

  test("truncates the status text and makes it well-formed, whatever a handler throws", async () => {
    const { address } = await serve({
      reader: { list: async () => Promise.reject(new Error(`\ud83d${"é".repeat(1_000_000)}`)) },
    });
    const client = vistaraClient(address);
    for (let i = 0; i < 2; i += 1) {
      const { code, details } = (await unaryCall(client, "List").catch((error: unknown) => error)) as grpc.ServiceError;
      expect([code, details.slice(0, 3), details.slice(-3)]).toEqual([grpc.status.INTERNAL, "\ufffdéé", "é …"]);
      expect(Buffer.byteLength(details)).toBeLessThan(4_200);
    }
  });

  test("times out a request stream without messages, but not a response-only stream", async () => {
    const { address } = await serve({ limits: { callMs: 300 } });
    const listening = watch(address);
    let isOver = false;
    void statusOf(listening).then(() => (isOver = true));
    expect(await statusOf(reflection(address))).toMatchObject({
      code: grpc.status.DEADLINE_EXCEEDED,
      details: expect.stringContaining("no message for") as string,
    });
    expect(isOver).toBe(false);
  });

  test("ends a stream that exceeds the message rate limit", async () => {
    const { address } = await serve({ limits: { perS: 1, burst: 5 } });
    const stream = reflection(address);
    const over = statusOf(stream);
    for (let i = 0; i < 50; i += 1) stream.write({ list_services: "*" });
    expect(await over).toMatchObject({ code: grpc.status.RESOURCE_EXHAUSTED });
  });

  test("disconnects a client that does not read a stream's responses", async () => {
    const { address } = await serve({ limits: { callMs: 1_000, burst: 100_000, perS: 100_000 } });
    const session = connect(`http://${address}`).on("error", () => {});
    cleanups.push(() => session.destroy());
    const stream = session
      .request({
        ":method": "POST",
        ":path": "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        "content-type": "application/grpc",
        te: "trailers",
      })
      .on("error", () => {});
    const name = Buffer.from("cluster.services.api.BeaconMetadata");
    // The tag 0x22 is field 4, file_containing_symbol.
    const request = Buffer.concat([Buffer.from([0, 0, 0, 0, name.length + 2, 0x22, name.length]), name]);
    stream.write(Buffer.concat(Array.from({ length: 1_000 }, () => request)));
    await once(session, "close");
  });

  test("disconnects a client that does not read a unary response", async () => {
    const crowd = Array.from({ length: 2_000 }, (_, i) => bareView(`node-${String(i)}`));
    const { address } = await serve({ limits: { callMs: 300 }, reader: { list: async () => crowd } });
    const session = connect(`http://${address}`, { settings: { initialWindowSize: 1 } }).on("error", () => {});
    cleanups.push(() => session.destroy());
    const { path } = ClusterServiceDefinition.List;
    session
      .request({ ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" })
      .on("error", () => {})
      .end(Buffer.alloc(5));
    await once(session, "close");
  });

  test("evicts an idle stream to admit a unary call", async () => {
    const { address } = await serve({ limits: { openPerClient: 2 } });
    const streams = [watch(address), watch(address)];
    await Promise.all(streams.map((stream) => new Promise((resolve) => stream.once("data", resolve))));
    const over = Promise.race(streams.map((stream) => statusOf(stream)));
    expect(await listNodes({ address })).toHaveLength(3);
    expect(await over).toMatchObject({ code: grpc.status.RESOURCE_EXHAUSTED });
  });
});

describe("GrpcApi.close", () => {
  test("ends streams with UNAVAILABLE, and aborts a call that outlasts the grace period", async () => {
    const held = blockingReader([bare]);
    const { api, address } = await serve({ reader: held });
    let watching: () => void = () => {};
    const begun = new Promise<void>((resolve) => (watching = resolve));
    const stream = statusOf((clientOf(healthService, address)["watch"] as Stream)({ service: "" }), () => watching());
    const listing = listNodes({ address }).catch((error: unknown) => error);
    await Promise.all([held.asked, begun]);
    await api.close(1);
    expect(await stream).toMatchObject({ code: grpc.status.UNAVAILABLE, details: "the sidecar is shutting down" });
    expect(await listing).toMatchObject({ code: "unreachable" });
    await held.aborted;
  });

  test("lets a call finish within the grace period", async () => {
    const held = blockingReader([bare]);
    const { api, address } = await serve({ reader: held });
    const listing = listNodes({ address });
    await held.asked;
    const closed = api.close(60_000);
    held.finish();
    expect(await listing).toMatchObject([{ name: "node-c" }]);
    await closed;
  });

  test("resolves if the server was never started, and if it is called twice", async () => {
    const api = new GrpcApi(grpcOptions());
    await api.close(0);
    await api.close(0);
  });
});

describe("GrpcApi.start", () => {
  test("rejects with `in-use` if the port is taken", async () => {
    const { address } = await serve();
    await expect(serve({ bind: { host: "127.0.0.1", port: Number(address.split(":")[1]) } })).rejects.toMatchObject({
      name: "BindError",
      code: "in-use",
    });
  });

  test("rejects an address other than loopback with `not-loopback`", async () => {
    await expect(serve({ bind: { host: "0.0.0.0", port: 0 } })).rejects.toMatchObject({ code: "not-loopback" });
  });

  test("starts a server that reports each call once, with its status code", async () => {
    const reported: [string, number][] = [];
    const { address } = await serve({ onResponse: (path, code) => reported.push([path, code]) });
    await listNodes({ address });
    await unaryCall(vistaraClient(address), "Stop").catch(() => {});
    expect(reported).toEqual([
      ["/cluster.services.api.ClusterService/List", grpc.status.OK],
      ["/cluster.services.api.ClusterService/Stop", grpc.status.UNAUTHENTICATED],
    ]);
  });
});
