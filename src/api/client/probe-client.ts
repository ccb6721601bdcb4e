/**
 * Asks a sidecar to probe or scan a node of its cluster. The CLI cannot do so itself, because only sidecars have the
 * keys that authenticate probes. The results are not signed.
 */
import type { ProbeSample } from "../../beacon/quality/statistics.js";
import type { ibrl } from "../../proto/messages.js";
import type { OnDemandProbeRequest } from "../../sidecar/probe/on-demand-probes.js";
import type { ScanFigures } from "../../sidecar/probe/scan/on-demand-scan.js";
import { ProbesDefinition } from "../messages/service-definition.js";
import {
  PROBE_REQUEST_CODEC,
  PROBED_HOST_CODEC,
  type ProbedHost,
  SCAN_FIGURES_CODEC,
} from "../messages/message-codecs.js";
import { type CallOptions, streamOverGrpc } from "./grpc-call.js";

export type { ProbedHost };
/**
 * `refusal` says why the sidecar refused to probe. proto/ibrl.proto lists the values, and a later release can send
 * others.
 */
type ProbeRefusal = { refusal: string; host?: ProbedHost };
export type ProbeRunResult = ProbeRefusal | { samples: ProbeSample[]; host: ProbedHost; end: ProbeRunSummary };
/** `unreachable` is the operating system's error code if no reply arrived. */
type ProbeRunSummary = { refused: Readonly<Record<string, number>>; unreachable?: string };

/** Before its first response, the sidecar may need up to 5 s to read the target node's record. */
const FIRST_RESPONSE_TIMEOUT_MS = 10_000;
const MAX_RESPONSE_BYTES = 64 * 1_024;
const PROBE_OUTCOMES = [
  "received",
  "discarded",
  "lost",
  "late",
  "duplicate",
] as const satisfies readonly ProbeSample["outcome"][];

/**
 * Resolves when all probes are done or the signal aborts. Rejects with ApiError, or with an error that `onHost` throws.
 */
export async function requestProbes(
  request: OnDemandProbeRequest,
  { onHost, onSample }: { onHost: (host: ProbedHost) => void; onSample: (sample: ProbeSample) => void },
  options: CallOptions,
): Promise<ProbeRunResult> {
  const samples: ProbeSample[] = [];
  let probed: ProbedHost | undefined;
  let ended: ProbeRunSummary = { refused: {} };
  for await (const { host, refusal, sample: message, end } of streamOverGrpc(
    ProbesDefinition.Probe,
    PROBE_REQUEST_CODEC.write(request),
    options,
    {
      maxBytes: MAX_RESPONSE_BYTES,
      firstMs: FIRST_RESPONSE_TIMEOUT_MS,
    },
  )) {
    if (refusal) return decodeProbeRefusal(refusal);
    if (host) onHost((probed = PROBED_HOST_CODEC.read(host)));
    if (end) ended = { refused: end.refused ?? {}, ...(end.unreachable ? { unreachable: end.unreachable } : {}) };
    const sample = message ? decodeProbeSample(message) : undefined;
    if (sample === undefined) continue;
    samples.push(sample);
    onSample(sample);
  }
  return probed === undefined ? { refusal: "" } : { host: probed, samples, end: ended };
}

/**
 * Asks the sidecar to scan the path to a node. Resolves with `{ refusal: "" }` if the signal aborts. Rejects with
 * ApiError, or with an error that `onHost` throws.
 */
export async function requestScan(
  request: { host: string; port: number },
  onHost: (host: ProbedHost) => void,
  options: CallOptions,
): Promise<ProbeRefusal | { host: ProbedHost; figures: ScanFigures }> {
  let scanned: ProbedHost | undefined;
  const limits = { maxBytes: MAX_RESPONSE_BYTES, firstMs: FIRST_RESPONSE_TIMEOUT_MS };
  for await (const { host, refusal, scan } of streamOverGrpc(ProbesDefinition.Scan, request, options, limits)) {
    if (refusal) return decodeProbeRefusal(refusal);
    if (host) onHost((scanned = PROBED_HOST_CODEC.read(host)));
    if (scan && scanned) return { host: scanned, figures: SCAN_FIGURES_CODEC.read(scan) };
  }
  return { refusal: "" };
}

function decodeProbeRefusal({ reason, host }: ibrl.v1.ProbeRefusal.$Properties): ProbeRefusal {
  return { refusal: reason ?? "", ...(host ? { host: PROBED_HOST_CODEC.read(host) } : {}) };
}

function decodeProbeSample({
  outcome: name,
  sequence,
  sent_at_ms,
  rtt_us,
  exact,
  reflector_sequence,
  reordered,
}: ibrl.v1.ProbeSample.$Properties): ProbeSample | undefined {
  const outcome = PROBE_OUTCOMES.find((known) => known === name);
  const head = { sequence: sequence ?? 0, sentAtMs: sent_at_ms ?? 0 };
  if (outcome === undefined) return undefined;
  if (outcome === "lost") return { outcome, ...head };
  const reply = { ...head, reflectorSequence: reflector_sequence ?? 0, reordered: reordered ?? false };
  return outcome === "received"
    ? { outcome, ...reply, rttUs: rtt_us ?? 0, ...(exact && { isExact: true }) }
    : { outcome, ...reply };
}
