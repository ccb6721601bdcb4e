/**
 * Implements the gRPC service Probes, which probes or scans a node for the caller and streams the results as they
 * arrive.
 */
import { status } from "@grpc/grpc-js";
import type { ibrl } from "../../proto/messages.js";
import type {
  OnDemandEvent,
  ProbedNode,
  OnDemandProbes,
  OnDemandProbeRequest,
  OnDemandScanRequest,
} from "../../sidecar/probe/on-demand-probes.js";
import type { ProbesDefinition } from "../messages/service-definition.js";
import { PROBE_REQUEST_CODEC, PROBED_HOST_CODEC, SCAN_FIGURES_CODEC } from "../messages/message-codecs.js";
import { CallError, type Handlers } from "./calls.js";

type ProbeResponse = ibrl.v1.ProbeAnswer.$Properties;

export function probeCalls(probes: Pick<OnDemandProbes, "run">): Handlers<typeof ProbesDefinition> {
  const run = async (
    request: OnDemandProbeRequest | OnDemandScanRequest,
    send: (response: ProbeResponse) => unknown,
    signal: AbortSignal,
  ) => {
    try {
      await probes.run(request, (event) => void send(toProbeResponse(event)), signal);
    } catch (error) {
      throw new CallError(error instanceof Error ? error.message : String(error), status.UNAVAILABLE);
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
      ...("rttUs" in more ? { rtt_us: more.rttUs } : {}),
      ...("reordered" in more ? { reordered: more.reordered, reflector_sequence: more.reflectorSequence } : {}),
    },
  };
}

function probedHostMessage(host: ProbedNode): ibrl.v1.ProbedHost.$Properties {
  return PROBED_HOST_CODEC.write({ ...host, consulStatus: host.consulStatus ?? "" });
}
