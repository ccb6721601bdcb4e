/**
 * Lists every gRPC method with its messages from proto/ and its access level. Servers and clients are both built from
 * these tables. They are written by hand because @grpc/proto-loader uses protobufjs 7, whose objects do not work with
 * protobufjs 8.
 */
import type { MethodDefinition } from "@grpc/grpc-js";
import { cluster, ibrl } from "../../proto/messages.js";

/**
 * A `public` method is open to every client that reaches the port, so it must show no job and no service. A `reader`
 * method is open too, unless the server has --private-reads. A `local` method is open to clients on this host, clients
 * with a verified certificate, and authenticated callers. An `authenticated` method always needs credentials (caller.ts).
 */
export type AccessLevel = "public" | "reader" | "local" | "authenticated";
export type Method<Request, Response, IsRequestStream = boolean, IsResponseStream = boolean> = MethodDefinition<
  Request,
  Response
> & {
  access: AccessLevel;
  requestStream: IsRequestStream;
  responseStream: IsResponseStream;
};

type MessageName<M> = keyof M & string;
type MethodSignature<M> = readonly [
  request: MessageName<M> | `stream ${MessageName<M>}`,
  response: MessageName<M> | `stream ${MessageName<M>}`,
  access: AccessLevel,
];
/** Looks up the TypeScript type of the protobuf message named T in the namespace M. T can have the prefix `stream `. */
type Message<M, T extends string> = T extends `stream ${infer N}`
  ? Message<M, N>
  : T extends keyof M
    ? M[T] extends { encode(message: infer P, writer?: never): unknown }
      ? P
      : never
    : never;
type IsStream<T> = T extends `stream ${string}` ? true : false;
interface Codec<P> {
  encode(message: P): { finish(): Uint8Array };
  decode(bytes: Uint8Array): P;
}

const SERVICE_NAME = "cluster.services.api.ClusterService";
const FEDERATION_SERVICE_NAME = "ibrl.v1.BeaconNetwork";

export const ClusterServiceDefinition = defineService(SERVICE_NAME, cluster.services.api, {
  Spawn: ["VmSpawnRequest", "VmSpawnResponse", "authenticated"],
  Stop: ["VmStopRequest", "Node", "authenticated"],
  List: ["VmQueryRequest", "NodesStateResponse", "reader"],
  Logs: ["VmLogsRequest", "VmLogsResponse", "authenticated"],
  FollowLogs: ["VmLogsRequest", "stream LogChunk", "authenticated"],
  Workloads: ["WorkloadsQuery", "WorkloadStatuses", "reader"],
});

export const EventsDefinition = defineService("ibrl.v1.Events", cluster.services.api, {
  Dispatch: ["ClusterMessage", "ClusterMessage", "reader"],
});

export const PoliciesDefinition = defineService("ibrl.v1.Policies", ibrl.v1, {
  Decide: ["DecideRequest", "StoredDocument", "authenticated"],
  PutPolicy: ["PutPolicyRequest", "StoredDocument", "authenticated"],
  RemovePolicy: ["RemovePolicyRequest", "StoredDocument", "authenticated"],
  GetStored: ["StoredQuery", "StoredDocuments", "reader"],
  FindServices: ["ServicesQuery", "ServicePlaces", "reader"],
});

export const IncidentsDefinition = defineService("ibrl.v1.Incidents", ibrl.v1, {
  List: ["IncidentsQuery", "IncidentDocuments", "reader"],
});

export const ZoneHistoryDefinition = defineService("ibrl.v1.ZoneHistory", ibrl.v1, {
  GetDay: ["ZoneHistoryQuery", "ZoneHistoryDocuments", "reader"],
});

export const BillsDefinition = defineService("ibrl.v1.Bills", ibrl.v1, {
  Read: ["BillQuery", "stream NodeUsage", "reader"],
});

export const ProbesDefinition = defineService("ibrl.v1.Probes", ibrl.v1, {
  Probe: ["ProbeRequest", "stream ProbeAnswer", "local"],
  Scan: ["ScanRequest", "stream ProbeAnswer", "local"],
});

export const BeaconNetworkDefinition = defineService(FEDERATION_SERVICE_NAME, ibrl.v1, {
  Attest: ["NetworkStatement", "NetworkAnswer", "public"],
  Heartbeat: ["stream NetworkStatement", "stream NetworkAnswer", "public"],
  ListNodes: ["NetworkQuery", "NetworkNodes", "public"],
  QueryPolicy: ["NetworkPolicyQuery", "StoredDocument", "public"],
  VerifyProof: ["NetworkProof", "NetworkProofVerdict", "public"],
});

const passBytesThrough = (bytes: Buffer) => bytes;
/** A method with these serializers sends bytes that its handler has already encoded, so the handler can cache them. */
export const PRE_ENCODED_RESPONSE = { responseSerialize: passBytesThrough, responseDeserialize: passBytesThrough };

function defineService<M, const T extends Readonly<Record<string, MethodSignature<M>>>>(
  name: string,
  messages: M,
  calls: T,
): {
  [K in keyof T]: Method<Message<M, T[K][0]>, Message<M, T[K][1]>, IsStream<T[K][0]>, IsStream<T[K][1]>>;
} {
  /** Codecs are built on first access (scripts/proto.mjs), so they are looked up only when a call needs them. */
  const codec = (type: string) => messages[type.replace("stream ", "") as keyof M] as Codec<unknown>;
  const method = ([call, [request, response, access]]: [string, MethodSignature<M>]): [
    string,
    Method<unknown, unknown>,
  ] => [
    call,
    {
      access,
      path: `/${name}/${call}`,
      requestStream: request.startsWith("stream "),
      responseStream: response.startsWith("stream "),
      requestSerialize: (message) => wrapAsBuffer(codec(request).encode(message).finish()),
      requestDeserialize: (bytes) => codec(request).decode(bytes),
      responseSerialize: (message) => wrapAsBuffer(codec(response).encode(message).finish()),
      responseDeserialize: (bytes) => codec(response).decode(bytes),
    },
  ];
  return Object.fromEntries(Object.entries(calls).map(method)) as ReturnType<typeof defineService<M, T>>;
}

/** Wraps the bytes without copying them, because a list of 10,000 nodes takes tens of megabytes. */
function wrapAsBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** A sidecar of `hypercore dev` sends this header with every response. */
export const DEV_CLUSTER_HEADER = "ibrl-dev-cluster";
