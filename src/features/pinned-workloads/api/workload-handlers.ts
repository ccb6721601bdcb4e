/** Handles the workload calls of ClusterService. Over HTTP a request can be any JSON, so each field is validated. */
import { randomUUID } from "node:crypto";
import { ClusterServiceDefinition } from "../../../api/messages/service-definition.js";
import type { Handlers } from "../../../api/server/calls.js";
import type { cluster } from "../../../proto/messages.js";
import { invalidFieldError, PlacementError } from "../../placement/placement-error.js";
import { parseSpawnRequest } from "../spawn-order.js";
import type { LogPart, LogQuery, SpawnResult, Workloads } from "../workloads.js";
import { WORKLOAD_STATUSES_CODEC } from "./status-messages.js";

const { List: _list, ...workloadMethods } = ClusterServiceDefinition;
export const WorkloadsDefinition = workloadMethods;
export type WorkloadHandlers = Handlers<typeof WorkloadsDefinition>;

/** The handlers reject with PlacementError. */
export function workloadHandlers(workloads: Workloads): WorkloadHandlers {
  return {
    Spawn: async (request, call) => {
      return toSpawnResponse(await workloads.spawn(parseSpawnRequest(request, randomUUID), call));
    },
    Stop: async ({ id: request }, call) => {
      const { id, address: ip, name } = await workloads.stop(parseWorkloadId(request), call);
      return { id, ip, name };
    },
    Logs: async (query, call) => {
      const parts = await workloads.logs(parseLogQuery(query), call);
      const [stdout, stderr] = [joinLogStream(parts, "stdout"), joinLogStream(parts, "stderr")];
      return { logs: stdout + stderr, stdout, stderr };
    },
    // If the client stops reading, reading from Nomad stops too.
    FollowLogs: async (query, call, send) => {
      for await (const { allocationId, task, stream, bytes } of workloads.follow(parseLogQuery(query), call))
        await send({ allocation_id: allocationId, task, stream, data: bytes });
    },
    Workloads: async ({ id, rooms, with_problem: wantsProblem }, call) => {
      try {
        return WORKLOAD_STATUSES_CODEC.write(
          rooms === true
            ? { workloads: [], rooms: (await workloads.rooms?.(call)) ?? [] }
            : { workloads: await workloads.status(id ? parseWorkloadId(id) : undefined, call), rooms: [] },
        );
      } catch (error) {
        if (wantsProblem === true && error instanceof PlacementError && error.code === "unavailable")
          return { problem: error.message };
        throw error;
      }
    },
  };
}

function toSpawnResponse(spawned: SpawnResult): cluster.services.api.VmSpawnResponse.$Properties {
  const json = (value: unknown) => (value === undefined ? null : Buffer.from(JSON.stringify(value)));
  return {
    id: spawned.id,
    url: spawned.url,
    node: spawned.node,
    request_id: spawned.requestId,
    status: spawned.status,
    decision_id: spawned.decisionId,
    passed_over: [...spawned.passedOver],
    policy_warnings: [...spawned.policyWarnings],
    warnings: [...(spawned.warnings ?? [])],
    allocation_id: spawned.allocationId ?? null,
    decision: json(spawned.decision),
    plan: json(spawned.plan),
    failover_s: spawned.failoverMs === undefined ? null : Math.ceil(spawned.failoverMs / 1_000),
  };
}

/** Throws PlacementError `invalid` unless the value can be a workload ID or name. */
function parseWorkloadId(id: unknown): string {
  if (typeof id !== "string" || !/^[\x21-\x7e]{1,256}$/.test(id))
    throw invalidFieldError("id", "is missing, or is not 1 to 256 ASCII characters");
  return id;
}

/** Throws PlacementError `invalid` for a malformed ID or an unknown stream. */
function parseLogQuery({ id, task, stream, whole }: { [name in keyof LogQuery]?: unknown }): LogQuery {
  const query: LogQuery = { id: parseWorkloadId(id) };
  if (whole === true) query.whole = true;
  if (typeof task === "string" && task !== "") query.task = task;
  if (stream === "stdout" || stream === "stderr") query.stream = stream;
  else if (stream !== undefined && stream !== null && stream !== "")
    throw invalidFieldError("stream", "must be stdout, stderr, or empty for both");
  return query;
}

function joinLogStream(parts: readonly LogPart[], stream: LogPart["stream"]): string {
  return parts
    .filter((part) => part.stream === stream)
    .map(({ bytes }) => Buffer.from(bytes).toString("utf8"))
    .join("");
}
