/** Has a sidecar probe a host of its cluster. By the sidecar's word: only it has the keys. */
import type { ProbeSample } from "../../beacon/quality/statistics.js";
import type { ibrl } from "../../proto/messages.js";
import type { ProbeOrder } from "../../sidecar/probe/asked-probes.js";
import type { ScanFigures } from "../../sidecar/probe/scan/asked-scan.js";
import { ProbesDefinition } from "../messages/service-definition.js";
import { PROBE_ORDER, PROBED_HOST, type ProbedHost, SCAN_FIGURES } from "../messages/tables.js";
import { type CallOptions, streamOverGrpc } from "./grpc-call.js";

export type { ProbedHost };
/** A refusal is as in proto/ibrl.proto. A sidecar of a later release can have more. */
type Refused = { refusal: string; host?: ProbedHost };
export type Probed = Refused | { samples: ProbeSample[]; host: ProbedHost; end: Ended };
/** `unreachable`: the system's error code, if nothing came back. */
type Ended = { refused: Readonly<Record<string, number>>; unreachable?: string };

/** The sidecar may have to read the host's record first, which takes it up to 5 s. */
const FIRST_MS = 10_000;
const MAX_ANSWER_BYTES = 64 * 1_024;
const OUTCOMES = [
  "received",
  "discarded",
  "lost",
  "late",
  "duplicate",
] as const satisfies readonly ProbeSample["outcome"][];

/** Resolves when the run is over or the signal aborts. Rejects with ApiError, or with what `onHost` throws. */
export async function askToProbe(
  order: ProbeOrder,
  { onHost, onSample }: { onHost: (host: ProbedHost) => void; onSample: (sample: ProbeSample) => void },
  options: CallOptions,
): Promise<Probed> {
  const samples: ProbeSample[] = [];
  let probed: ProbedHost | undefined;
  let ended: Ended = { refused: {} };
  for await (const { host, refusal, sample: message, end } of streamOverGrpc(
    ProbesDefinition.Probe,
    PROBE_ORDER.write(order),
    options,
    {
      maxBytes: MAX_ANSWER_BYTES,
      firstMs: FIRST_MS,
    },
  )) {
    if (refusal) return refusedBy(refusal);
    if (host) onHost((probed = PROBED_HOST.read(host)));
    if (end) ended = { refused: end.refused ?? {}, ...(end.unreachable ? { unreachable: end.unreachable } : {}) };
    const sample = message ? sampleOf(message) : undefined;
    if (sample === undefined) continue;
    samples.push(sample);
    onSample(sample);
  }
  return probed === undefined ? { refusal: "" } : { host: probed, samples, end: ended };
}

/** If the signal aborts, it resolves with an empty refusal. Rejects with ApiError, or with what `onHost` throws. */
export async function askToScan(
  order: { host: string; port: number },
  onHost: (host: ProbedHost) => void,
  options: CallOptions,
): Promise<Refused | { host: ProbedHost; figures: ScanFigures }> {
  let scanned: ProbedHost | undefined;
  const limits = { maxBytes: MAX_ANSWER_BYTES, firstMs: FIRST_MS };
  for await (const { host, refusal, scan } of streamOverGrpc(ProbesDefinition.Scan, order, options, limits)) {
    if (refusal) return refusedBy(refusal);
    if (host) onHost((scanned = PROBED_HOST.read(host)));
    if (scan && scanned) return { host: scanned, figures: SCAN_FIGURES.read(scan) };
  }
  return { refusal: "" };
}

function refusedBy({ reason, host }: ibrl.v1.ProbeRefusal.$Properties): Refused {
  return { refusal: reason ?? "", ...(host ? { host: PROBED_HOST.read(host) } : {}) };
}

function sampleOf({
  outcome: name,
  sequence,
  sent_at_ms,
  rtt_us,
  reflector_sequence,
  reordered,
}: ibrl.v1.ProbeSample.$Properties): ProbeSample | undefined {
  const outcome = OUTCOMES.find((known) => known === name);
  const head = { sequence: sequence ?? 0, sentAtMs: sent_at_ms ?? 0 };
  if (outcome === undefined) return undefined;
  if (outcome === "lost") return { outcome, ...head };
  const answered = { ...head, reflectorSequence: reflector_sequence ?? 0, reordered: reordered ?? false };
  return outcome === "received" ? { outcome, ...answered, rttUs: rtt_us ?? 0 } : { outcome, ...answered };
}
