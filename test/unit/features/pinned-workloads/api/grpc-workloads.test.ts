/** Tests Spawn, Stop, Logs and FollowLogs over real gRPC, with a fake placement behind the server. */
import { status } from "@grpc/grpc-js";
import { CALL_BUDGET } from "../../../../../src/api/guard/call-limits.js";
import { formatHostPort } from "../../../../../src/api/guard/bind-address.js";
import { GrpcApi } from "../../../../../src/api/server/grpc-server.js";
import { workloadApi } from "../../../../../src/features/pinned-workloads/api/calls.js";
import { WorkloadClient } from "../../../../../src/features/pinned-workloads/api/workload-client.js";
import { PLACEMENT_STATUS } from "../../../../../src/features/placement/api/placement-status.js";
import { PlacementError, type PlacementErrorCode } from "../../../../../src/features/placement/placement-error.js";
import type { SpawnSpec } from "../../../../../src/features/pinned-workloads/spawn-order.js";
import type {
  LogPart,
  WorkloadCallOptions,
  Workloads,
} from "../../../../../src/features/pinned-workloads/workloads.js";
import { eventually } from "../../../../harness/cluster.js";
import { API_TOKEN, NOMAD_TOKEN } from "../../../../harness/some-guard.js";
import { someWorkloads } from "../../../../harness/some-workloads.js";
import { grpcOptions } from "../../../../harness/api-options.js";
import { cleanupsAfterEach } from "../../../../harness/cleanups.js";

const cleanups = cleanupsAfterEach();

async function startServer(
  workloads: Partial<Workloads>,
  credentials: ConstructorParameters<typeof WorkloadClient>[1] = { apiToken: API_TOKEN },
): Promise<WorkloadClient> {
  const api = new GrpcApi(grpcOptions({ calls: [workloadApi(someWorkloads(workloads))] }));
  const client = new WorkloadClient(formatHostPort(await api.start()), credentials);
  cleanups.push(
    () => api.close(0),
    () => client.close(),
  );
  return client;
}

describe("WorkloadClient against GrpcApi", () => {
  test("delivers a spawn request with its deadline and the caller's Nomad token, and returns the response", async () => {
    const seen: [SpawnSpec, WorkloadCallOptions][] = [];
    const client = await startServer(
      {
        spawn: async (order, call) => {
          seen.push([order, call]);
          return {
            id: "ibrl-1",
            requestId: order.requestId,
            url: "http://h:1",
            node: "node-1",
            allocationId: "a",
            status: "running",
            decisionId: "d1",
            decision: { d: 1 },
            passedOver: [{ node: "node-2", reason: "full" }],
            policyWarnings: ["rules.max_latency: unknown field. Did you mean max_latency_ms?"],
          };
        },
      },
      { nomadToken: NOMAD_TOKEN },
    );
    const answer = await client.spawn(
      { image_ref: "nginx", cores: 1, memory: 64, ports: { 8080: 80 }, env: ["A=b"], request_id: "r" },
      5_000,
    );
    expect(answer).toMatchObject({
      id: "ibrl-1",
      request_id: "r",
      url: "http://h:1",
      node: "node-1",
      allocation_id: "a",
      status: "running",
      decision_id: "d1",
      passed_over: [{ node: "node-2", reason: "full" }],
      policy_warnings: ["rules.max_latency: unknown field. Did you mean max_latency_ms?"],
    });
    const [order, call] = seen[0] ?? [];
    expect(order).toMatchObject({
      imageRef: "nginx",
      ports: [{ host: 8080, workload: 80 }],
      env: ["A=b"],
      requestId: "r",
      dryRun: false,
    });
    expect(call).toMatchObject({ nomadToken: NOMAD_TOKEN, deadlineMs: expect.any(Number) as number });
  });

  test.each(Object.keys(PLACEMENT_STATUS) as PlacementErrorCode[])(
    "preserves the code and message of the error %s",
    async (code) => {
      const client = await startServer({ stop: () => Promise.reject(new PlacementError(code, "because")) });
      await expect(client.stop("x", 5_000)).rejects.toMatchObject({ name: "PlacementError", code, message: "because" });
    },
  );

  test("retries spawns that exceed the sidecar's limit of concurrent calls", async () => {
    let asked = 0;
    let unblock = (): void => {};
    const first = new Promise<void>((resolve) => (unblock = resolve));
    const client = await startServer({
      spawn: async ({ requestId }) => {
        if (++asked <= CALL_BUDGET.openPerClient) await first;
        const answer = {
          id: requestId,
          requestId,
          url: "",
          node: "node-1",
          status: "running",
          decisionId: "d",
        } as const;
        return { ...answer, passedOver: [], policyWarnings: [] };
      },
    });
    const answers = Array.from({ length: CALL_BUDGET.openPerClient + 2 }, (_, i) =>
      client.spawn({ image_ref: "x", cores: 1, memory: 64, request_id: `r${String(i)}` }, 30_000),
    );
    await eventually(() => expect(asked).toBe(CALL_BUDGET.openPerClient));
    unblock();
    expect((await Promise.all(answers)).map(({ id }) => id)).toEqual(answers.map((_, i) => `r${String(i)}`));
  }, 30_000);

  test("is denied without credentials, before the call reaches the placement", async () => {
    let asked = 0;
    const counting = (): never => {
      asked += 1;
      throw new Error("asked");
    };
    const client = await startServer({ spawn: counting, stop: counting, logs: counting, follow: counting }, {});
    const follow = async () => {
      for await (const _ of client.follow({ id: "x" }, new AbortController().signal));
    };
    for (const call of [
      client.spawn({ image_ref: "x", cores: 1, memory: 64 }, 5_000),
      client.stop("x", 5_000),
      client.logs({ id: "x" }, 5_000),
      follow(),
    ]) {
      await expect(call).rejects.toMatchObject({ name: "ApiError", code: "denied" });
    }
    expect(asked).toBe(0);
  });

  test("pauses the log source while the reader pauses, and ends it when the reader leaves", async () => {
    const part: LogPart = { allocationId: "a", task: "main", stream: "stdout", bytes: Buffer.alloc(64 * 1024, "x") };
    let made = 0;
    let ended = false;
    const client = await startServer({
      follow: async function* (_, { signal }) {
        try {
          for (; signal?.aborted !== true; made += 1) yield part;
        } finally {
          ended = true;
        }
      },
    });
    const leaving = new AbortController();
    const chunks = client.follow({ id: "x" }, leaving.signal)[Symbol.asyncIterator]();
    expect((await chunks.next()).value).toMatchObject({ allocation_id: "a", stream: "stdout", data: part.bytes });
    let last = -1;
    await eventually(() => {
      const still = made === last;
      last = made;
      return still;
    });
    expect(made).toBeLessThan(200); // That is 12 MB, which gRPC and two sockets can buffer.
    await chunks.return?.(undefined);
    leaving.abort();
    await eventually(() => ended);
  });

  test("ends a followed log with the error of its source", async () => {
    const client = await startServer({
      follow: async function* () {
        yield { allocationId: "a", task: "main", stream: "stderr", bytes: Buffer.from("last words") };
        throw new PlacementError("unavailable", "Nomad went away");
      },
    });
    const received: string[] = [];
    const read = async () => {
      for await (const { data } of client.follow({ id: "x" }, new AbortController().signal))
        received.push(Buffer.from(data ?? []).toString());
    };
    await expect(read()).rejects.toMatchObject({ code: "unavailable", message: "Nomad went away" });
    expect(received).toEqual(["last words"]);
    expect(status.UNAVAILABLE).toBe(PLACEMENT_STATUS.unavailable.grpc);
  });
});
