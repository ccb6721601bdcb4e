/** Implements the reads of Consul's catalog: service instances with their checks, nodes and network coordinates. */
import * as json from "../../base/json/json-fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { CONTROLLER_NODE } from "../../beacon/records/consul-documents.js";
import { stringRecord } from "../json.js";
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
import { isMark, NODE_MAINTENANCE_CHECK_ID } from "./marks.js";
import { type CallSpec, MAX_LIST_RESPONSE_BYTES, type Transport } from "./transport.js";
import type { Field } from "../../base/fields.js";

type CatalogCalls = Pick<
  ConsulApi,
  "serviceInstances" | "nodes" | "nodeEntry" | "failedNodes" | "nodeChecks" | "nodeServices" | "coordinate"
>;

export function catalogCalls(transport: Transport): CatalogCalls & ConsulWan {
  const requests = transport.requestBuilder;
  const list = <T>(
    spec: Pick<CallSpec<T>, "operation" | "needs" | "request">,
    entry: Field<T>,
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
        instance,
        options,
        filterExpression({ "Service.ID": options.serviceId, "Node.Node": options.node }),
      ),
    nodes: async (options) => {
      const spec = { operation: "catalog.nodes", needs: "node:read", request: requests.catalog.node.list() };
      const read = await list(spec, nodeWithMeta, options);
      // The controllers' entry is left out here, so that no reader of the catalog can take it for a host.
      return { ...read, value: read.value.filter(({ node }) => node !== CONTROLLER_NODE) };
    },
    nodeEntry: (node, options) =>
      transport.call(options, {
        operation: "catalog.node",
        needs: `node:read on "${node}"`,
        request: requests.catalog.node.services(node),
        decode: (response) => {
          const { Node } = json.anyObject.read(response.json() ?? {});
          return Node
            ? { ...nodeWithMeta.read(Node), modifyIndex: modifyIndex.read(Node), ...nodeZone.read(Node) }
            : null;
        },
      }),
    failedNodes: (options) =>
      list(
        { operation: "health.state", needs: "node:read", request: requests.health.state("critical") },
        nodeName,
        options,
        filterExpression({ CheckID: "serfHealth" }),
      ),
    nodeChecks: (node, options) =>
      transport.call(options, {
        operation: "health.node",
        needs: `node:read on "${node}"`,
        request: { method: "GET", path: "/health/node/{node}", params: { node } },
        maxBytes: MAX_LIST_RESPONSE_BYTES,
        // A malformed check is not skipped, because its service could look healthy without it.
        decode: (response) => json.arrayOrEmpty(nodeCheck).read(response.json()),
      }),
    nodeServices: (node, options) =>
      transport.call(options, {
        operation: "catalog.node",
        needs: `node:read on "${node}"`,
        request: requests.catalog.node.services(node),
        maxBytes: MAX_LIST_RESPONSE_BYTES,
        decode: (response) => [...nodeServices.read(response.json() ?? {}).values()],
      }),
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
            : (response.decodeList(segmentCoordinate).find(({ segment }) => segment === "")?.coordinate ?? null),
      }),
    datacenters: (options) =>
      transport.call(options, {
        operation: "catalog.datacenters",
        needs: "a valid token",
        request: requests.catalog.datacenters(),
        decode: (response) => response.decodeList(json.text),
      }),
    serverCoordinates: (options) =>
      transport.call(options, {
        operation: "coordinate.datacenters",
        needs: "a valid token",
        request: { method: "GET", path: "/coordinate/datacenters" },
        decode: (response) => response.decodeList(serverCoordinates),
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

const nodeName = json.property("Node", json.text);

const catalogNode = json.object({
  node: json.at("Node", json.text),
  /** The ID is empty for a node that was registered in the catalog without an agent. */
  nodeId: json.at("ID", json.string),
  datacenter: json.at("Datacenter", json.text),
  address: json.at("Address", json.string),
});

const nodeWithMeta = json.mapped(
  json.object({ node: json.at("", catalogNode), meta: json.at("Meta", json.mapOf(json.string)) }),
  ({ node, meta }): CatalogNode => {
    // Consul reserves the keys that begin with `consul-` for its own use.
    const pairs = [...meta].filter(([key]) => !key.startsWith("consul-"));
    return pairs.length === 0 ? node : { nodeMeta: Object.fromEntries(pairs), ...node };
  },
);
const modifyIndex = json.property("ModifyIndex", json.count);

const CHECK_STATUSES: readonly unknown[] = ["passing", "warning", "critical"] satisfies CheckStatus[];
const checkStatus = json.checked<CheckStatus>("a check's status", (status) => CHECK_STATUSES.includes(status));

/** Consul reports maintenance mode as a critical check with a reserved ID (consul api/health.go, AggregatedStatus). */
const check = json.mapped(
  json.object({ id: json.at("CheckID", json.text), status: json.at("Status", checkStatus) }),
  ({ id, status }): { id: string; status: CheckStatus } => {
    const isMaintenance = id === NODE_MAINTENANCE_CHECK_ID || id.startsWith("_service_maintenance:");
    return { id, status: isMaintenance ? "maintenance" : status };
  },
);

/** A mark can be undone, so it must not look like the failure of a policy's target. */
const checksWithoutMark = json.mapped(json.array(json.anyObject), (all) =>
  all.filter((one) => !isMark(one)).map((one) => check.read(one)),
);

const nodeCheck = json.object({
  id: json.at("CheckID", json.text),
  name: json.at("Name", json.stringOrEmpty),
  serviceId: json.at("ServiceID", json.stringOrEmpty),
  status: json.at("Status", checkStatus),
  isMark: json.at("", json.mapped(json.anyObject, isMark)),
});

const nodeServices = json.property(
  "Services",
  json.mapOf(
    json.object({
      id: json.at("ID", json.text),
      name: json.at("Service", json.text),
      tags: json.at("Tags", json.arrayOrEmpty(json.string)),
      port: json.at("Port", json.withDefault(json.count, 0)),
    }),
  ),
);

const zone = json.lenient(json.text);
const nodeZone = json.mapped(
  json.object({ locality: json.at("Locality.Zone", zone), meta: json.at("Meta.zone", zone) }),
  ({ locality, meta }) => omitUndefined({ nodeZone: locality ?? meta }),
);

/** A check of the node has no service ID. */
const ownWarning = json.mapped(
  json.array(json.anyObject),
  (checks) => checks.some(({ ServiceID, Status }) => Boolean(ServiceID) && Status === "warning") || undefined,
);

const instance = json.mapped(
  json.object({
    Node: catalogNode,
    zoneOfNode: json.at("Node", nodeZone),
    serviceZone: json.at("Service.Locality.Zone", zone),
    hasOwnWarning: json.at("Checks", ownWarning),
    Service: json.object({
      serviceId: json.at("ID", json.text),
      address: json.at("Address", json.string),
      /** The health endpoint omits a port of 0. */
      port: json.at("Port", json.withDefault(json.integer(0, 65_535), 0)),
      tags: json.at(
        "Tags",
        json.mapped(json.arrayOrEmpty(json.string), (tags) => [...tags]),
      ),
      meta: json.at("Meta", stringRecord),
    }),
    /** A malformed check invalidates the whole instance, because the node could look healthy without that check. */
    Checks: checksWithoutMark,
  }),
  ({ Node, Service, Checks, zoneOfNode, serviceZone, hasOwnWarning }): ServiceInstance => ({
    nodeAddress: Node.address,
    checks: Checks,
    ...zoneOfNode,
    ...omitUndefined({ serviceZone, hasOwnWarning }),
    ...Node,
    ...Service,
  }),
);

const numbers = json.array(json.signedNumber);
const nodeCoordinate: Field<NodeCoordinate> = json.object({
  node: json.at("Node", json.text),
  vector: json.at(
    "Coord.Vec",
    json.checked<number[]>("a vector", (value) => numbers.read(value).length > 0),
  ),
  error: json.at("Coord.Error", json.signedNumber),
  adjustment: json.at("Coord.Adjustment", json.signedNumber),
  height: json.at("Coord.Height", json.signedNumber),
});

const segmentCoordinate = json.object({
  segment: json.at("Segment", json.withDefault(json.string, "")),
  coordinate: json.at("", nodeCoordinate),
});

const serverCoordinates: Field<ServerCoordinates> = json.object({
  datacenter: json.at("Datacenter", json.text),
  area: json.at("AreaID", json.string),
  servers: json.at("Coordinates", json.arrayOrEmpty(nodeCoordinate)),
});
