/**
 * Builds codecs that convert between a protobuf message and a plain object from one table of fields, without
 * validation. The codecs of the probe messages are here too, because both client and server use them.
 */
import { type Field, type Fields, flag, message, optional, trueOrAbsent } from "../../base/fields.js";
import { pathTraceField } from "../../beacon/records/codecs/link-codec.js";
import type { ibrl } from "../../proto/messages.js";
import type { ProbedNode, OnDemandProbeRequest } from "../../sidecar/probe/on-demand-probes.js";
import type { ScanFigures } from "../../sidecar/probe/scan/on-demand-scan.js";

/** `consulStatus` is any string here, because a sidecar of a later release can send new values. */
export type ProbedHost = Omit<ProbedNode, "consulStatus"> & { consulStatus: string };

export interface MessageCodec<M, T> {
  read(message: M): T;
  write(value: T): M;
}
export const messageCodec = <M, T>(fields: Fields): MessageCodec<M, T> =>
  message(fields) as unknown as MessageCodec<M, T>;

export const text: Field<string> = { read: (value) => (value ?? "") as string, write: (value) => value };
export const number: Field<number> = { read: (value) => Number(value ?? 0), write: (value) => value };

export const PROBE_REQUEST_CODEC = messageCodec<ibrl.v1.ProbeRequest.$Properties, OnDemandProbeRequest>({
  host: text,
  port: number,
  count: number,
  intervalMs: number,
  timeoutMs: number,
  sizeBytes: number,
  giveUpAfter: number,
});

export const PROBED_HOST_CODEC = messageCodec<ibrl.v1.ProbedHost.$Properties, ProbedHost>({
  node: text,
  address: text,
  port: number,
  sizeBytes: number,
  consulStatus: text,
  isKnown: flag,
  isGuest: flag,
});

export const SCAN_FIGURES_CODEC = messageCodec<ibrl.v1.ScanFigures.$Properties, ScanFigures>({
  sent: number,
  lost: number,
  newFlows: number,
  answeredNewFlows: number,
  isLossy: flag,
  blocksNewFlows: flag,
  newFlowLossRatio: optional(number),
  largePacketLossRatio: optional(number),
  rttUs: optional(number),
  isExact: trueOrAbsent,
  badPaths: optional(message({ shareRatio: number, lossRatio: number })),
  mtu: number,
  packetBytes: optional(number),
  tcp: { ...text, read: (value) => ["connected", "refused", "blocked"].find((known) => known === value) ?? "unknown" },
  tcpPort: optional(number),
  tcpFailure: { ...text, read: (value) => ["rejected", "stalled"].find((known) => known === value) },
  trace: optional(pathTraceField),
  startedAtMs: optional(number),
  sourceAddress: optional(text),
});
