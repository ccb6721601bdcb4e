/**
 * Implements the sidecar's gRPC server. It serves IBRL's own services, reflection, and ClusterService, which clients of
 * Vistara Hypercore also use.
 */
import type {
  OnDemandProbes,
  OnDemandEvent,
  ProbedNode,
  OnDemandProbeRequest,
  OnDemandScanRequest,
} from "../../sidecar/probe/on-demand-probes.js";
import { EventsDefinition, ProbesDefinition } from "../messages/service-definition.js";
import { grpcService, CallError, type Handlers } from "./calls.js";
import { type ClusterReader, listCall, ListDefinition } from "./cluster-reader.js";
import { eventCalls, type EventRegistration } from "./event-calls.js";
import type { FeatureCalls } from "./feature-calls.js";
import { GrpcPort, type GrpcPortOptions } from "./grpc-port.js";
import { addLazyService, REFLECTION_METHODS } from "./late-service.js";
import { status } from "@grpc/grpc-js";
import type { ibrl } from "../../proto/messages.js";
import { PROBE_REQUEST_CODEC, PROBED_HOST_CODEC, SCAN_FIGURES_CODEC } from "../messages/message-codecs.js";
import { reflectionService } from "./reflection.js";
import { errorMessage } from "../../runtime/error-message.js";

export interface GrpcApiOptions extends GrpcPortOptions {
  reader: ClusterReader;
  /** If the field is absent, the server does not offer the service Probes. */
  probes?: Pick<OnDemandProbes, "run">;
  /** Each entry handles one event of the gRPC call Dispatch. */
  events?: readonly EventRegistration[];
  calls?: readonly FeatureCalls[];
}

export class GrpcApi extends GrpcPort {
  constructor(options: GrpcApiOptions) {
    const { reader, probes, events = [], calls = [] } = options;
    const statusOf = (error: unknown) => calls.map((feature) => feature.statusOf?.(error)).find(Boolean);
    super({ ...options, statusOf });
    const allEvents = new Map([...events, ...calls.flatMap((feature) => feature.events ?? [])]);
    this.serve(grpcService({ List: ListDefinition }, { List: listCall(reader) }));
    this.serve(grpcService(EventsDefinition, eventCalls(allEvents)));
    if (probes !== undefined) this.serve(grpcService(ProbesDefinition, probeCalls(probes)));
    for (const service of calls.flatMap((feature) => feature.services ?? [])) this.serve(service);
    addLazyService(this.server, REFLECTION_METHODS, () => reflectionService([...this.services]));
  }
}

type ProbeResponse = ibrl.v1.ProbeAnswer.$Properties;

/**
 * Implements the gRPC service Probes, which probes or scans a node for the caller and streams the results as they
 * arrive.
 */
function probeCalls(probes: Pick<OnDemandProbes, "run">): Handlers<typeof ProbesDefinition> {
  const run = async (
    request: OnDemandProbeRequest | OnDemandScanRequest,
    send: (response: ProbeResponse) => unknown,
    signal: AbortSignal,
  ) => {
    try {
      await probes.run(request, (event) => void send(toProbeResponse(event)), signal);
    } catch (error) {
      throw new CallError(errorMessage(error), status.UNAVAILABLE);
    }
  };
  return {
    Probe: (request, { signal }, send) => run(PROBE_REQUEST_CODEC.read(request), send, signal),
    Scan: ({ host, port }, { signal }, send) => run({ isScan: true, host: host ?? "", port: port ?? 0 }, send, signal),
  };
}

function toProbeResponse(event: OnDemandEvent): ProbeResponse {
  if ("refusal" in event)
    return {
      refusal: { reason: event.refusal, ...(event.host === undefined ? {} : { host: probedHostMessage(event.host) }) },
    };
  if ("host" in event) return { host: probedHostMessage(event.host) };
  if ("scan" in event) return { scan: SCAN_FIGURES_CODEC.write(event.scan) };
  if ("end" in event) return { end: { refused: event.end.refused, unreachable: event.end.unreachable ?? "" } };
  const { outcome, sequence, sentAtMs, ...more } = event.sample;
  return {
    sample: {
      outcome,
      sequence,
      sent_at_ms: sentAtMs,
      ...("rttUs" in more ? { rtt_us: more.rttUs, exact: more.isExact === true } : {}),
      ...("reordered" in more ? { reordered: more.reordered, reflector_sequence: more.reflectorSequence } : {}),
    },
  };
}

function probedHostMessage(host: ProbedNode): ibrl.v1.ProbedHost.$Properties {
  return PROBED_HOST_CODEC.write({ ...host, consulStatus: host.consulStatus ?? "" });
}
