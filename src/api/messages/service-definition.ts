/**
 * Lists every gRPC method with its messages from proto/ and its access level. Servers and clients are both built from
 * these tables. They are written by hand because @grpc/proto-loader uses protobufjs 7, whose objects do not work with
 * protobufjs 8.
 */
import type { MethodDefinition } from "@grpc/grpc-js";
import { cluster, ibrl } from "../../proto/messages.js";

/**
 * A `public` method is open to every client that reaches the port. A `local` method is open to clients on this host,
 * clients with a verified certificate, and authenticated callers. An `authenticated` method always needs credentials
 * (caller.ts).
 */
export type Who = "all" | "readers" | "callers";
export type Method<Q, S, Asks = boolean, Answers = boolean> = MethodDefinition<Q, S> & {
  who: Who;
  requestStream: Asks;
  responseStream: Answers;
};

type Name<M> = keyof M & string;
type Row<M> = readonly [request: Name<M> | `stream ${Name<M>}`, answer: Name<M> | `stream ${Name<M>}`, who: Who];
/** Resolves a message name, with or without the prefix `stream `, to the type that its codec encodes. */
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

export const SERVICE_NAME = "cluster.services.api.ClusterService";
export const NETWORK_NAME = "ibrl.v1.BeaconNetwork";

export const ClusterServiceDefinition = service(SERVICE_NAME, cluster.services.api, {
  Spawn: ["VmSpawnRequest", "VmSpawnResponse", "callers"],
  Stop: ["VmStopRequest", "Node", "callers"],
  List: ["VmQueryRequest", "NodesStateResponse", "all"],
  Logs: ["VmLogsRequest", "VmLogsResponse", "callers"],
  FollowLogs: ["VmLogsRequest", "stream LogChunk", "callers"],
  Workloads: ["WorkloadsQuery", "WorkloadStatuses", "all"],
});

export const EventsDefinition = service("ibrl.v1.Events", cluster.services.api, {
  Dispatch: ["ClusterMessage", "ClusterMessage", "all"],
});

export const PoliciesDefinition = service("ibrl.v1.Policies", ibrl.v1, {
  Decide: ["DecideRequest", "StoredDocument", "callers"],
  PutPolicy: ["PutPolicyRequest", "StoredDocument", "callers"],
  GetStored: ["StoredQuery", "StoredDocuments", "all"],
  FindServices: ["ServicesQuery", "ServicePlaces", "all"],
});

export const ProbesDefinition = service("ibrl.v1.Probes", ibrl.v1, {
  Probe: ["ProbeRequest", "stream ProbeAnswer", "readers"],
  Scan: ["ScanRequest", "stream ProbeAnswer", "readers"],
});

export const BeaconNetworkDefinition = service(NETWORK_NAME, ibrl.v1, {
  Attest: ["NetworkStatement", "NetworkAnswer", "all"],
  Heartbeat: ["stream NetworkStatement", "stream NetworkAnswer", "all"],
  ListNodes: ["NetworkQuery", "NetworkNodes", "all"],
  QueryPolicy: ["NetworkPolicyQuery", "StoredDocument", "all"],
  VerifyProof: ["NetworkProof", "NetworkProofVerdict", "all"],
});

const same = (bytes: Buffer) => bytes;
/** A method with these serializers sends bytes that its handler has already encoded, so the handler can cache them. */
export const AS_BYTES = { responseSerialize: same, responseDeserialize: same };

function service<M, const T extends Readonly<Record<string, Row<M>>>>(
  name: string,
  messages: M,
  calls: T,
): {
  [K in keyof T]: Method<Message<M, T[K][0]>, Message<M, T[K][1]>, IsStream<T[K][0]>, IsStream<T[K][1]>>;
} {
  /** Codecs are built on first access (scripts/proto.mjs), so they are looked up only when a call needs them. */
  const codec = (type: string) => messages[type.replace("stream ", "") as keyof M] as Codec<unknown>;
  const method = ([call, [request, answer, who]]: [string, Row<M>]): [string, Method<unknown, unknown>] => [
    call,
    {
      who,
      path: `/${name}/${call}`,
      requestStream: request.startsWith("stream "),
      responseStream: answer.startsWith("stream "),
      requestSerialize: (message) => bufferOf(codec(request).encode(message).finish()),
      requestDeserialize: (bytes) => codec(request).decode(bytes),
      responseSerialize: (message) => bufferOf(codec(answer).encode(message).finish()),
      responseDeserialize: (bytes) => codec(answer).decode(bytes),
    },
  ];
  return Object.fromEntries(Object.entries(calls).map(method)) as ReturnType<typeof service<M, T>>;
}

/** Wraps the bytes without copying them, because a list of 10,000 nodes takes tens of megabytes. */
function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
