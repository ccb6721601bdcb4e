/**
 * Implements the gRPC call Events.Dispatch, which carries Vistara Hypercore's events as a protobuf Any inside a
 * ClusterMessage. An event without a handler gets the status UNIMPLEMENTED. No handler changes any state.
 */
import { status } from "@grpc/grpc-js";
import { cluster, ibrl } from "../../proto/messages.js";
import type { Attestor } from "../../sidecar/view/attestor.js";
import { ConsulError } from "../../agents/consul/api.js";
import { certificateHash } from "../guard/certificate-identity.js";
import type { EventsDefinition } from "../messages/service-definition.js";
import { CallError, type Handlers } from "./calls.js";
import { errorMessage } from "../../runtime/error-message.js";

const api = cluster.services.api;

export interface EventHandler {
  /** The event's payload, a protobuf Any, must contain a message with this fully qualified name. */
  request: string;
  /**
   * Resolves with the response as a protobuf Any. `audience` is the hash of the caller's TLS certificate. Rejects with
   * CallError if the request cannot be decoded.
   */
  respond: (
    request: Uint8Array,
    signal: AbortSignal,
    audience: string | undefined,
  ) => Promise<{ type_url: string; value: Uint8Array }>;
}
type Event = cluster.services.api.ClusterEvent;
export type EventRegistration = readonly [Event, EventHandler];

const PROTO_PACKAGE = "cluster.services.api";
type EventMessageName = "PolicyQuery" | "PolicyContext" | "BeaconAttestation" | "ProofVerification";

/**
 * Creates the handler of one event. It decodes the `request` message, calls `respond`, and encodes the `response`
 * message.
 */
export function eventHandler<const Q extends EventMessageName, const S extends EventMessageName>(
  event: Event,
  [request, response]: readonly [Q, S],
  respond: (
    message: InstanceType<(typeof api)[Q]>,
    signal: AbortSignal,
    audience: string | undefined,
  ) => Promise<Parameters<(typeof api)[S]["encode"]>[0]>,
): EventRegistration {
  return [
    event,
    {
      request: `${PROTO_PACKAGE}.${request}`,
      respond: async (bytes, ...more) => {
        const message = decodeOrThrow(request, () => api[request].decode(bytes) as InstanceType<(typeof api)[Q]>);
        const value = api[response].encode((await respond(message, ...more)) as object).finish();
        return { type_url: `type.googleapis.com/${PROTO_PACKAGE}.${response}`, value };
      },
    },
  ];
}

export function eventCalls(handlers: ReadonlyMap<Event, EventHandler>): Handlers<typeof EventsDefinition> {
  return {
    Dispatch: async ({ event, wrappedMessage }, { signal, certificate }) => {
      const kind = event ?? api.ClusterEvent.ERROR;
      const handler = handlers.get(kind);
      if (handler === undefined) {
        const supported = [...handlers.keys()].map((known) => api.ClusterEvent[known]).join(", ");
        throw new CallError(
          `${api.ClusterEvent[kind] ?? String(kind)} is not supported. Supported: ${supported || "none"}`,
          status.UNIMPLEMENTED,
        );
      }
      const { type_url: type = "", value } = wrappedMessage ?? {};
      // In a protobuf type URL, the part before the last / is a host name, which is ignored.
      if (type?.slice(type.lastIndexOf("/") + 1) !== handler.request)
        throw new CallError(`wrappedMessage is ${JSON.stringify(type)}, but must be ${handler.request}`);
      try {
        const response = await handler.respond(value ?? new Uint8Array(), signal, certificateHash(certificate));
        return { event: kind, wrappedMessage: response };
      } catch (error) {
        if (!(error instanceof ConsulError) || error.transient) throw error;
        throw new CallError(`Consul: ${error.message}`, status.FAILED_PRECONDITION);
      }
    },
  };
}

/**
 * Handles the event BEACON_ATTEST, which asks this node for a signed attestation. If `node_id` is set, it must identify
 * this node. `attestation_data` is an ibrl.v1.AttestationRequest in the request, and the signed Attestation in the
 * response.
 */
export function beaconAttestEvent(attestor: Attestor): EventRegistration {
  const names = ["BeaconAttestation", "BeaconAttestation"] as const;
  return eventHandler(api.ClusterEvent.BEACON_ATTEST, names, async (message, _, audience) => {
    const { nonce, workload } = decodeOrThrow("AttestationRequest in its attestation_data", () =>
      ibrl.v1.AttestationRequest.decode(message.attestation_data),
    );
    const order = { nodeId: message.node_id, type: message.attestation_type, nonce, workload, audience };
    const { nodeId, type, sealed } = attestor.attest(order);
    return { node_id: nodeId, attestation_type: type, attestation_data: sealed };
  });
}

function decodeOrThrow<M>(what: string, decode: () => M): M {
  try {
    return decode();
  } catch (error) {
    throw new CallError(`wrappedMessage is not a valid ${what}: ${errorMessage(error)}`);
  }
}
