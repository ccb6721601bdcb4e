/** Implements the reads of Consul's catalog: service instances with their checks, nodes and network coordinates. */
import {
  asArray,
  readCount,
  readNumber,
  type JsonObject,
  asObject,
  asObjectArray,
  optionalObject,
  ShapeError,
  readString,
  readStringMap,
  readStrings,
  readText,
} from "../json.js";
import type {
  BlockingOptions,
  CatalogNode,
  CheckStatus,
  ConsulApi,
  ConsulWan,
  NodeCoordinate,
  ReadResult,
  ServerCoordinates,
  ServiceInstance,
} from "./api.js";
import { type CallSpec, MAX_LIST_RESPONSE_BYTES, type Transport } from "./transport.js";

type CatalogCalls = Pick<ConsulApi, "serviceInstances" | "nodes" | "nodeEntry" | "failedNodes" | "coordinate">;

export function catalogCalls(transport: Transport): CatalogCalls & ConsulWan {
  const requests = transport.requestBuilder;
  const list = <T>(
    spec: Pick<CallSpec<T>, "operation" | "needs" | "request">,
    entry: (raw: unknown) => T,
    options: BlockingOptions & { maxAnswerBytes?: number } = {},
    filter = "",
  ): Promise<ReadResult<T[]>> =>
    transport.call(options, {
      ...spec,
      query: filter === "" ? {} : { filter },
      maxBytes: options.maxAnswerBytes ?? MAX_LIST_RESPONSE_BYTES,
      decode: (response) => ({
        ...response.toReadResult(response.decodeList(entry)),
        ...(spec.operation === "catalog.nodes" && response.isEmptyUnderDenyPolicy && { filteredByAcl: true as const }),
      }),
    });
  return {
    serviceInstances: (service, options = {}) =>
      list(
        {
          operation: "health.service",
          needs: `service:read on "${service}"`,
          request: requests.health.service(service),
        },
        decodeInstance,
        options,
        filterExpression({ "Service.ID": options.serviceId, "Node.Node": options.node }),
      ),
    nodes: (options) =>
      list(
        { operation: "catalog.nodes", needs: "node:read", request: requests.catalog.node.list() },
        decodeNodeWithMeta,
        options,
      ),
    nodeEntry: (node, options) =>
      transport.call(options, {
        operation: "catalog.node",
        needs: `node:read on "${node}"`,
        request: requests.catalog.node.services(node),
        decode: (response) => {
          const { Node } = asObject(response.json() ?? {}, "the answer");
          return Node
            ? { ...decodeNodeWithMeta(Node), modifyIndex: readCount(asObject(Node, "Node"), "ModifyIndex") }
            : null;
        },
      }),
    failedNodes: (options) =>
      list(
        { operation: "health.state", needs: "node:read", request: requests.health.state("critical") },
        (raw) => readText(asObject(raw, "check"), "Node"),
        options,
        filterExpression({ CheckID: "serfHealth" }),
      ),
    coordinate: (node, options) =>
      transport.call(options, {
        operation: "coordinate.node",
        needs: `node:read on "${node}"`,
        mayBeAbsent: true,
        request: { method: "GET", path: "/coordinate/node/{node}", params: { node } },
        // An Enterprise node also has a coordinate in each named network segment. Coordinates of different segments
        // cannot be compared.
        decode: (response) =>
          response.status === 404
            ? null
            : (response.decodeList(decodeCoordinate).find(({ segment }) => segment === "")?.coordinate ?? null),
      }),
    datacenters: (options) =>
      transport.call(options, {
        operation: "catalog.datacenters",
        needs: "a valid token",
        request: requests.catalog.datacenters(),
        decode: (response) => response.decodeList((Datacenter) => readText({ Datacenter }, "Datacenter")),
      }),
    serverCoordinates: (options) =>
      transport.call(options, {
        operation: "coordinate.datacenters",
        needs: "a valid token",
        request: { method: "GET", path: "/coordinate/datacenters" },
        decode: (response) => response.decodeList(decodeServerCoordinates),
      }),
  };
}

/**
 * Builds a Consul filter expression that requires each field to equal its value. The filter language has Go's string
 * escapes except `\"`, so special bytes are written in hexadecimal.
 */
function filterExpression(equal: Readonly<Record<string, string | undefined>>): string {
  const quoted = (value: string) =>
    `"${Buffer.from(value)
      .toString("latin1")
      .replace(/[^\w.-]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`)}"`;
  return Object.entries(equal)
    .flatMap(([field, value]) => (value === undefined ? [] : `${field} == ${quoted(value)}`))
    .join(" and ");
}

function decodeCatalogNode(raw: unknown): CatalogNode {
  const node = asObject(raw, "node");
  // The ID is empty for a node that was registered in the catalog without an agent.
  return {
    node: readText(node, "Node"),
    nodeId: readString(node, "ID"),
    datacenter: readText(node, "Datacenter"),
    address: readString(node, "Address"),
  };
}

function decodeNodeWithMeta(raw: unknown): CatalogNode {
  const node = decodeCatalogNode(raw);
  // Consul reserves the keys that begin with `consul-` for its own use.
  const pairs = Object.entries(readStringMap({ Meta: null, ...asObject(raw, "node") }, "Meta")).filter(
    ([key]) => !key.startsWith("consul-"),
  );
  return pairs.length === 0 ? node : { nodeMeta: Object.fromEntries(pairs), ...node };
}

function decodeInstance(raw: unknown): ServiceInstance {
  const { Node, Service, Checks } = asObject(raw, "instance");
  const { address: nodeAddress, ...node } = decodeCatalogNode(Node);
  const service = asObject(Service, "Service");
  const { Port = 0 } = service;
  const nodeZone = optionalObject(asObject(Node, "node"), "Meta")["zone"];
  // The health endpoint omits a port of 0.
  if (!Number.isInteger(Port) || (Port as number) < 0 || (Port as number) > 65_535)
    throw new ShapeError("Service.Port is not a port");
  return {
    serviceId: readText(service, "ID"),
    address: readString(service, "Address"),
    port: Port as number,
    tags: readStrings(service, "Tags"),
    meta: readStringMap(service, "Meta"),
    // A malformed check invalidates the whole instance, because the node could look healthy without that check.
    checks: asObjectArray(Checks, "Checks").map(decodeCheck),
    nodeAddress,
    ...node,
    ...(typeof nodeZone === "string" && { nodeZone }),
  };
}

const CHECK_STATUSES: readonly unknown[] = ["passing", "warning", "critical"] satisfies CheckStatus[];

/** Consul reports maintenance mode as a critical check with a reserved ID (consul api/health.go, AggregatedStatus). */
function decodeCheck(check: JsonObject): { id: string; status: CheckStatus } {
  const { Status } = check;
  const id = readText(check, "CheckID");
  if (!CHECK_STATUSES.includes(Status)) throw new ShapeError("Status is not a check's status");
  const isMaintenance = id === "_node_maintenance" || id.startsWith("_service_maintenance:");
  return { id, status: isMaintenance ? "maintenance" : (Status as CheckStatus) };
}

function decodeServerCoordinates(raw: unknown): ServerCoordinates {
  const entry = asObject(raw, "datacenter");
  return {
    datacenter: readText(entry, "Datacenter"),
    area: readString(entry, "AreaID"),
    servers: asArray(entry["Coordinates"] ?? [], "Coordinates").map((one) => decodeCoordinate(one).coordinate),
  };
}

function decodeCoordinate(raw: unknown): { segment: string; coordinate: NodeCoordinate } {
  const entry: JsonObject = { Segment: "", ...asObject(raw, "coordinate") };
  const at = asObject(entry["Coord"], "Coord");
  const vector = asArray(at["Vec"], "Vec").map((Vec) => readNumber({ Vec }, "Vec"));
  if (vector.length === 0) throw new ShapeError("Vec is empty");
  const coordinate = {
    node: readText(entry, "Node"),
    vector,
    error: readNumber(at, "Error"),
    adjustment: readNumber(at, "Adjustment"),
    height: readNumber(at, "Height"),
  };
  return { segment: readString(entry, "Segment"), coordinate };
}
