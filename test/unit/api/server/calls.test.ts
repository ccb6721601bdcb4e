/** Tests the responses of the workload calls over HTTP, and the status and text of each error over HTTP and gRPC. */
import { status } from "@grpc/grpc-js";
import { ConsulError } from "../../../../src/agents/consul/api.js";
import { NomadError } from "../../../../src/agents/nomad/api.js";
import { callSidecar } from "../../../../src/api/client/client.js";
import { workloadApi } from "../../../../src/features/pinned-workloads/api/calls.js";
import {
  fetchFreeCapacity,
  fetchWorkloadStatuses,
} from "../../../../src/features/pinned-workloads/api/workload-client.js";
import { formatHostPort } from "../../../../src/api/guard/bind-address.js";
import {
  ClusterServiceDefinition,
  EventsDefinition,
  PoliciesDefinition,
  ProbesDefinition,
} from "../../../../src/api/messages/service-definition.js";
import { type CallOptions, streamOverGrpc } from "../../../../src/api/client/grpc-call.js";
import { GrpcApi, type GrpcApiOptions } from "../../../../src/api/server/grpc-server.js";
import { HttpApi } from "../../../../src/api/server/http-server.js";
import { runRecordCalls } from "../../../../src/features/run-records/create.js";
import type { NodeAvailability } from "../../../../src/policy/evaluate/candidates.js";
import type { WorkloadStatus } from "../../../../src/features/pinned-workloads/workload-status.js";
import { WasmPolicyError } from "../../../../src/policy/wasm/wasm-host.js";
import { cluster } from "../../../../src/proto/messages.js";
import { PolicyQueryError } from "../../../../src/features/placement/policies/policy-queries.js";
import { findServices } from "../../../../src/features/placement/api/policy-client.js";
import { PlacementError, type PlacementErrorCode } from "../../../../src/features/placement/placement-error.js";
import type { WorkloadCallOptions, Workloads } from "../../../../src/features/pinned-workloads/workloads.js";
import { AttestError } from "../../../../src/sidecar/view/attestor.js";
import { ProofCheckError } from "../../../../src/features/run-records/run-record-checker.js";
import { BEARER, NOMAD_TOKEN } from "../../../harness/some-guard.js";
import { someWorkloads } from "../../../harness/some-workloads.js";
import { policyApi } from "../../../../src/features/placement/api/calls.js";
import { grpcOptions, httpOptions } from "../../../harness/api-options.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";

/** Prepends a short title to each row, because jest would print an error with its stack. */
const withTitles = (rows: [Error, string, string][]) =>
  rows.map(([error, ...expected]) => [`${error.name}: ${error.message}`, error, ...expected] as const);
const cleanups = cleanupsAfterEach();

describe("HttpApi: workload calls", () => {
  async function request(
    workloads: Partial<Workloads>,
    path: string,
    body?: string,
    headers: Record<string, string> = BEARER,
  ) {
    const api = new HttpApi(httpOptions({ calls: [workloadApi(someWorkloads(workloads))] }));
    cleanups.push(() => api.close(0));
    const answer = await fetch(`http://${formatHostPort(await api.start())}${path}`, {
      headers: { "Content-Type": "application/json", ...headers },
      ...(body === undefined ? {} : { method: "POST", body }),
    });
    return { status: answer.status, text: await answer.text() };
  }
  const order = { image_ref: "nginx", cores: 1, memory: 64 };

  test("/spawn passes on the body's fields and the caller's Nomad token, and ignores the query", async () => {
    const calls: WorkloadCallOptions[] = [];
    const spawn: Workloads["spawn"] = async ({ requestId, imageRef }, call) => {
      calls.push(call);
      const answer = { id: "ibrl-1", requestId, url: "", node: imageRef, status: "running", decisionId: "d" } as const;
      return { ...answer, passedOver: [], policyWarnings: [] };
    };
    const body = JSON.stringify({ ...order, request_id: "r" });
    expect(await request({ spawn }, "/spawn?odd=1", body, { "X-Nomad-Token": NOMAD_TOKEN })).toEqual({
      status: 200,
      text: '{"response":{"id":"ibrl-1","node":"nginx","request_id":"r","status":"running","decision_id":"d"}}\n',
    });
    expect(calls).toMatchObject([{ signal: expect.any(AbortSignal) as AbortSignal, nomadToken: NOMAD_TOKEN }]);
  });

  test("/stop and /logs read their fields from the query or the body", async () => {
    const stop: Workloads["stop"] = async (id) => ({ id, address: "192.0.2.1", name: "node-1" });
    const stopped = { status: 200, text: '{"response":{"id":"x","ip":"192.0.2.1","name":"node-1"}}\n' };
    expect(await request({ stop }, "/stop?id=x", "")).toEqual(stopped);
    expect(await request({ stop }, "/stop?id=y", '{"id":"x"}')).toEqual(stopped);
    const logs: Workloads["logs"] = async ({ id, task = "", stream = "stdout" }) => [
      { allocationId: id, task, stream, bytes: Buffer.from(`${id} ${task}`) },
    ];
    expect(await request({ logs }, "/logs?id=x&task=web&stream=stderr")).toEqual({
      status: 200,
      text: '{"response":{"logs":"x web","stderr":"x web"}}\n',
    });
  });

  test.each<[string, string, number, string]>([
    ["/spawn", "{", 400, "the body is not JSON: "],
    ["/spawn", "[]", 400, "the body is not JSON: it must be an object"],
    ["/spawn", '{"odd":1}', 400, '\\"odd\\" is not a field of a spawn request'],
    ["/spawn", JSON.stringify({ ...order, request_id: "" }), 400, "request_id is empty"],
    ["/stop", "", 400, "id is missing, or is not 1 to 256 ASCII characters"],
    ["/logs?id=x&stream=both", "", 400, "stream must be stdout, stderr, or empty for both"],
  ])("rejects %s with the body %j", async (path, body, code, text) => {
    const answer = await request({}, path, body);
    expect(answer.status).toBe(code);
    expect(answer.text).toContain(`{"error":"${text}`);
  });

  test.each<[PlacementErrorCode, number]>([
    ["invalid", 400],
    ["not-found", 404],
    ["not-a-placer", 409],
    ["no-match", 409],
    ["nobody-runs-it", 409],
    ["conflict", 409],
    ["refused", 400],
    ["denied", 403],
    ["unavailable", 503],
  ])("maps the PlacementError %s to status %i", async (code, expected) => {
    const stop = () => Promise.reject(new PlacementError(code, "because"));
    expect(await request({ stop }, "/stop?id=x", "")).toEqual({ status: expected, text: '{"error":"because"}\n' });
  });

  test("responds to an internal error with 400 and the error's message", async () => {
    const stop = () => Promise.reject(new Error("broken"));
    expect(await request({ stop }, "/stop?id=x", "")).toEqual({ status: 400, text: '{"error":"broken"}\n' });
  });
});

describe("GrpcApi: statuses and responses", () => {
  const headers = { authorization: BEARER.Authorization };
  async function serve(options: Partial<GrpcApiOptions>): Promise<CallOptions> {
    const api = new GrpcApi(grpcOptions(options));
    cleanups.push(() => api.close(0));
    return { address: formatHostPort(await api.start()), headers };
  }
  /** Resolves with the name of the call's gRPC status and its details. */
  const statusOfCall = async (call: Promise<unknown>) => {
    const { cause } = (await call.then(
      () => ({ cause: { code: status.OK, details: "" } }),
      (error: unknown) => error,
    )) as { cause: { code: status; details: string } };
    return [status[cause.code], cause.details];
  };
  const policies = (answer: () => Promise<never>) => ({
    requests: { decide: answer, put: answer },
    stored: {
      decision: answer,
      decisionFor: answer,
      policy: answer,
      policies: answer,
      policyBytes: answer,
      eligibility: answer,
    },
    clusterPolicy: () => undefined,
    services: answer,
    rankedJob: answer,
    removePolicy: answer,
    clientRanks: answer,
    maySubmit: async () => true,
  });

  test.each(
    withTitles([
      [new PlacementError("invalid", "odd"), "INVALID_ARGUMENT", "odd"],
      [new WasmPolicyError("trap" as never, "odd"), "INVALID_ARGUMENT", "policy module trap: odd"],
      [new PlacementError("unavailable", "not joined yet"), "UNAVAILABLE", "not joined yet"],
      [new NomadError("timeout", "read", "slow"), "UNAVAILABLE", "Nomad: slow"],
      [new NomadError("rejected", "read", "odd"), "FAILED_PRECONDITION", "Nomad: odd"],
      [new ConsulError("timeout", "read", "slow"), "UNAVAILABLE", "Consul: slow"],
      [new ConsulError("permission", "read", "no"), "FAILED_PRECONDITION", "Consul: no"],
      [new ConsulError("rejected", "read", "odd"), "INTERNAL", "odd"],
      [new Error("broken"), "INTERNAL", "broken"],
    ]),
  )("maps this error of the Policies service to its status: %s", async (_, error, code, details) => {
    const options = await serve({
      calls: [
        policyApi(
          policies(() => Promise.reject(error)),
          {} as never,
        ),
      ],
    });
    for (const call of [
      callSidecar(PoliciesDefinition.Decide, {}, options),
      callSidecar(PoliciesDefinition.PutPolicy, {}, options),
      callSidecar(PoliciesDefinition.GetStored, {}, options),
      callSidecar(PoliciesDefinition.FindServices, { names: ["web"] }, options),
    ])
      expect(await statusOfCall(call)).toEqual([code, details]);
  });

  test("sends unusable instances apart from the usable ones", async () => {
    const instances = [
      { node: "db-1", tags: [], unknownAddress: "10.9.9.9" },
      { node: "db-2", tags: [], unusable: "maintenance" as const },
    ];
    const service = {
      ...policies(() => Promise.reject(new Error("asked"))),
      services: async () => new Map([["pg", instances]]),
    };
    const options = await serve({ calls: [policyApi(service, {} as never)] });
    expect((await findServices(["pg"], options)).get("pg")).toEqual(instances);
    const { services } = await callSidecar(PoliciesDefinition.FindServices, { names: ["pg"] }, options);
    expect(services).toMatchObject([{ instances: [{ node: "db-1" }] }]);
    await expect(findServices(["db.example.com[subnets=a=10.0.0.0/8]"], options)).rejects.toThrow("is not valid");
  });

  test("rejects an invalid Policies request before it reads any data", async () => {
    const options = await serve({
      calls: [
        policyApi(
          policies(() => Promise.reject(new Error("asked"))),
          {} as never,
        ),
      ],
    });
    const { Decide, GetStored, FindServices } = PoliciesDefinition;
    const refused: [Promise<unknown>, string][] = [
      [callSidecar(Decide, { job: "a b" }, options), "job: is not a valid Nomad job ID"],
      [callSidecar(GetStored, { decision: "x" }, options), 'decision: "x" is not valid'],
      [callSidecar(GetStored, { decision_for: "a b" }, options), "job: is not a valid Nomad job ID"],
      [callSidecar(GetStored, { policy: "../x" }, options), 'policy: "../x" is not valid'],
      [callSidecar(GetStored, { policy_hash: "x" }, options), 'policy_hash: "x" is not valid'],
      [callSidecar(FindServices, { names: ["a/b"] }, options), 'names: "a/b" is not valid'],
      [
        callSidecar(FindServices, { names: Array.from({ length: 65 }, () => "a") }, options),
        "names: at most 64 are allowed, not 65",
      ],
    ];
    for (const [call, details] of refused) expect(await statusOfCall(call)).toEqual(["INVALID_ARGUMENT", details]);
    expect(await statusOfCall(callSidecar(GetStored, { cluster_policy: true }, options))).toEqual(["OK", ""]);
  });

  test.each(
    withTitles([
      [new AttestError("invalid", "odd"), "INVALID_ARGUMENT", "odd"],
      [new AttestError("not-found", "none"), "NOT_FOUND", "none"],
      [new AttestError("unavailable", "later"), "UNAVAILABLE", "later"],
      [new PolicyQueryError("not-found", "none"), "NOT_FOUND", "none"],
      [new PolicyQueryError("unverified", "odd"), "DATA_LOSS", "odd"],
      [new ProofCheckError("none"), "NOT_FOUND", "none"],
      [new ConsulError("timeout", "read", "slow"), "UNAVAILABLE", "Consul: slow"],
      [new ConsulError("rejected", "read", "odd"), "FAILED_PRECONDITION", "Consul: odd"],
      [new Error("broken"), "INTERNAL", "broken"],
    ]),
  )("maps this error of an event handler to its status: %s", async (_, error, code, details) => {
    const event = cluster.services.api.ClusterEvent.POLICY_QUERY;
    const respond = () => Promise.reject(error);
    const options = await serve({
      events: [[event, { request: "A", respond }]],
      calls: [workloadApi(someWorkloads()), runRecordCalls({} as never)],
    });
    const asked = callSidecar(EventsDefinition.Dispatch, { event, wrappedMessage: { type_url: "x/A" } }, options);
    expect(await statusOfCall(asked)).toEqual([code, details]);
  });

  test("delivers workload statuses and free capacity unchanged, and reads an unknown status as `waiting`", async () => {
    const base = { node: "", reason: "", sinceMs: 1_797_500_000_000, decisionId: "", passedOver: [] };
    const failed: WorkloadStatus = {
      ...base,
      id: "ibrl-1",
      name: "web",
      allocationId: "a",
      node: "node-1",
      status: "failed",
      reason: "exit",
      exitCode: -1,
      passedOver: [{ node: "node-2", reason: "full" }],
    };
    const ended: WorkloadStatus = { ...base, id: "b", allocationId: undefined, status: "ended", exitCode: 0 };
    const later = { ...ended, status: "moving" as never, exitCode: undefined };
    const rooms: NodeAvailability[] = [
      { node: "node-1", problem: undefined, load: { jobs: ["a"], freeCpuPpm: 0, freeBandwidthKbit: 5_000_000_000 } },
      { node: "node-2", problem: "full", load: { jobs: [] } },
    ];
    const { address } = await serve({
      calls: [workloadApi(someWorkloads({ status: async () => [failed, ended, later], rooms: async () => rooms }))],
    });
    expect(await fetchWorkloadStatuses(undefined, { address })).toEqual([
      failed,
      ended,
      { ...later, status: "waiting" },
    ]);
    expect(await fetchFreeCapacity({ address })).toEqual(rooms);
  });

  test("reports a Nomad outage inside an OK response, and as UNAVAILABLE to clients of earlier releases", async () => {
    const calls: number[] = [];
    const answer = () => Promise.reject(new PlacementError("unavailable", "no Nomad"));
    const workloads = someWorkloads({ status: answer, rooms: answer });
    const options = await serve({ calls: [workloadApi(workloads)], onResponse: (_, code) => calls.push(code) });
    await expect(fetchWorkloadStatuses(undefined, { address: options.address })).rejects.toThrow(/^no Nomad$/);
    await expect(fetchFreeCapacity({ address: options.address })).rejects.toThrow(/^no Nomad$/);
    expect(calls).toEqual([status.OK, status.OK]);
    expect(await statusOfCall(callSidecar(ClusterServiceDefinition.Workloads, {}, options))).toEqual([
      "UNAVAILABLE",
      "no Nomad",
    ]);
  });

  test("ends a failed Probe stream with UNAVAILABLE after the responses that were already sent", async () => {
    const options = await serve({
      probes: {
        run: async (_, send) => {
          send({ refusal: "busy" } as never);
          throw new Error("no socket");
        },
      },
    });
    const refusals: unknown[] = [];
    const read = async () => {
      const limits = { maxBytes: 1_000, firstMs: 10_000 };
      for await (const { refusal } of streamOverGrpc(ProbesDefinition.Probe, {}, options, limits))
        refusals.push(refusal?.reason);
    };
    expect(await statusOfCall(read())).toEqual(["UNAVAILABLE", "no socket"]);
    expect(refusals).toEqual(["busy"]);
  });
});
