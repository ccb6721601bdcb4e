/** Declares the fields of a node's state that report on hosts without a sidecar (features/steering/hosts/). */
import {
  int,
  list,
  MAX_U32,
  message,
  name,
  nonEmpty,
  optional,
  ratio,
  type RecordOf,
  rounded,
  text,
  time,
  trueOrAbsent,
} from "../../../base/fields.js";

export const MAX_TARGET_HOSTS = 32;
/** The number of handshakes that a report covers. It has fewer than `first` only if they show a fault. */
export const REPORTED_HANDSHAKES = { first: 10, full: 100 };
/** A sidecar tests the hosts that show or suggest a fault at this interval, but only so many at a time. */
export const FAST_HANDSHAKES = { intervalMs: 1_000, hosts: 2 };

const faultFields = {
  sinceMs: time,
  /** The share of handshakes lost since the fault began. It is 1 only if the host does not answer. */
  lossRatio: ratio("loss_ppm"),
};

const reportFields = {
  node: name,
  nodeId: text,
  service: text,
  /** The number of handshakes. It is 0 if the host has never answered this node. */
  sent: int(MAX_U32),
  lost: int(MAX_U32),
  minRttUs: optional(rounded(MAX_U32)),
  fault: optional(message(faultFields)),
};
/** The results of a node's last TCP handshakes with the gossip port of a host's Consul agent. */
export interface HandshakeReport extends RecordOf<typeof reportFields> {}

export const handshakeFields = {
  /** True if the sidecar tests the hosts that the placement leader assigns to it. */
  offersHandshakes: trueOrAbsent,
  handshakes: nonEmpty(list(message(reportFields), MAX_TARGET_HOSTS)),
};

export function handshakeStatusOf({ sent, fault }: HandshakeReport): "good" | "loss" | "no-answer" | "not-measured" {
  if (fault !== undefined) return fault.lossRatio === 1 ? "no-answer" : "loss";
  return sent === 0 ? "not-measured" : "good";
}
