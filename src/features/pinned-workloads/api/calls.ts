/** Registers the gRPC and HTTP calls of pinned workloads with the sidecar's servers. */
import { vistaraJson } from "../../../api/messages/vistara-json.js";
import type { Caller } from "../../../api/guard/caller.js";
import { grpcService } from "../../../api/server/calls.js";
import type { FeatureCalls } from "../../../api/server/feature-calls.js";
import {
  type ChangeHandler,
  type HttpRequest,
  errorResponse,
  type HttpResponse,
  jsonResponse,
} from "../../../api/server/http-route.js";
import { readJson, isObject } from "../../../base/json/read-json.js";
import { PlacementError } from "../../placement/placement-error.js";
import { checkJsonFields } from "../spawn-order.js";
import type { Workloads } from "../workloads.js";
import { PLACEMENT_STATUS } from "../../placement/api/placement-status.js";
import { type WorkloadHandlers, workloadHandlers, WorkloadsDefinition } from "./workload-handlers.js";
import { grpcStatusOfError } from "../../placement/api/calls.js";

/** A request that uses another HTTP method than POST is refused with this explanation. */
const POST_ONLY_REASON = "it changes the cluster, and any web page can make a browser send a GET request";

/** Returns the calls that start, stop and read workloads. */
export function workloadApi(workloads: Workloads): FeatureCalls {
  const handlers = workloadHandlers(workloads);
  const overHttp =
    (name: JsonMethod): ChangeHandler =>
    (request, caller) =>
      respondInJson(name, handlers, request, caller);
  return {
    services: [grpcService(WorkloadsDefinition, handlers)],
    routes: {
      "/spawn": { methods: ["POST"], methodNotAllowedReason: POST_ONLY_REASON, change: overHttp("Spawn") },
      "/stop": { methods: ["POST"], methodNotAllowedReason: POST_ONLY_REASON, change: overHttp("Stop") },
      // Logs can contain secrets, so this route needs an authenticated caller, like the routes that change the cluster.
      "/logs": { methods: ["GET", "POST"], change: overHttp("Logs") },
    },
    statusOf: grpcStatusOfError,
  };
}

type JsonMethod = "Spawn" | "Stop" | "Logs";

/** Reads the request and writes the response in the JSON of Vistara Hypercore. */
export async function respondInJson(
  name: JsonMethod,
  handlers: WorkloadHandlers,
  { body, query, signal }: HttpRequest,
  caller: Caller,
): Promise<HttpResponse> {
  try {
    const fields = parseJsonObject(body);
    if (name === "Spawn") checkJsonFields(fields);
    // Vistara Hypercore sends the fields of Stop and Logs in the URL's query.
    const request = name === "Spawn" ? fields : { ...Object.fromEntries(query), ...fields };
    const response = await handlers[name](request as never, { signal, ...caller });
    return jsonResponse(200, { response: vistaraJson(response) });
  } catch (error) {
    if (error instanceof PlacementError) return errorResponse(PLACEMENT_STATUS[error.code].http, error.message);
    if (error instanceof SyntaxError) return errorResponse(400, `the body is not JSON: ${error.message}`);
    throw error;
  }
}

function parseJsonObject(body: Buffer): Record<string, unknown> {
  if (body.length === 0) return {};
  const value = readJson(body);
  if (!isObject(value)) throw new SyntaxError("it must be an object");
  return value;
}
