/**
 * Implements the sidecar's gRPC server. It serves IBRL's own services, reflection, and ClusterService, which clients of
 * Vistara Hypercore also use.
 */
import type { OnDemandProbes } from "../../sidecar/probe/on-demand-probes.js";
import { EventsDefinition, ProbesDefinition, SERVICE_NAME } from "../messages/service-definition.js";
import { grpcService } from "./calls.js";
import { listCall, ListDefinition } from "./list-call.js";
import type { ClusterReader } from "./cluster-reader.js";
import { eventCalls, type EventRegistration } from "./event-calls.js";
import type { FeatureCalls } from "./feature-calls.js";
import { GrpcPort, type GrpcPortOptions } from "./grpc-port.js";
import { addLazyService, REFLECTION_METHODS } from "./late-service.js";
import { probeCalls } from "./probe-calls.js";
import { reflectionService } from "./reflection.js";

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
    super({ ...options, statusOf }, SERVICE_NAME);
    const allEvents = new Map([...events, ...calls.flatMap((feature) => feature.events ?? [])]);
    this.serve(grpcService({ List: ListDefinition }, { List: listCall(reader) }));
    this.serve(grpcService(EventsDefinition, eventCalls(allEvents)));
    if (probes !== undefined) this.serve(grpcService(ProbesDefinition, probeCalls(probes)));
    for (const service of calls.flatMap((feature) => feature.services ?? [])) this.serve(service);
    addLazyService(this.server, REFLECTION_METHODS, reflectionService);
  }
}
