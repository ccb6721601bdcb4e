/**
 * The sidecar's gRPC server: ClusterService, which clients of Vistara Hypercore also use, our own services, and
 * reflection.
 */
import type { AskedProbes } from "../../sidecar/probe/asked-probes.js";
import type { Workloads } from "../../features/placement/workloads.js";
import {
  EventsDefinition,
  PoliciesDefinition,
  ProbesDefinition,
  SERVICE_NAME,
} from "../messages/service-definition.js";
import { clusterCalls, ClusterCallsDefinition } from "./cluster-calls.js";
import type { ClusterReader } from "./cluster-reader.js";
import { eventCalls, type EventHandlers } from "./event-calls.js";
import { GrpcPort, type GrpcPortOptions } from "./grpc-port.js";
import { addLater, REFLECTION } from "./late-service.js";
import { policyCalls, type PolicyService } from "../../features/placement/api/policy-calls.js";
import { probeCalls } from "./probe-calls.js";
import { reflectionService } from "./reflection.js";

export interface GrpcApiOptions extends GrpcPortOptions {
  reader: ClusterReader;
  workloads: Workloads;
  /** Absent: without the service Policies. */
  policies?: PolicyService;
  /** Absent: without the service Probes. */
  probes?: Pick<AskedProbes, "run">;
  /** Handlers of Dispatch, by event. */
  events?: EventHandlers;
}

export class GrpcApi extends GrpcPort {
  constructor(api: GrpcApiOptions) {
    super(api, SERVICE_NAME);
    this.serve(ClusterCallsDefinition, clusterCalls(api));
    if (api.policies !== undefined) this.serve(PoliciesDefinition, policyCalls(api.policies));
    if (api.probes !== undefined) this.serve(ProbesDefinition, probeCalls(api.probes));
    this.serve(EventsDefinition, eventCalls(api.events ?? new Map()));
    addLater(this.server, REFLECTION, reflectionService);
  }
}
