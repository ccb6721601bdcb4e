/**
 * Defines the terms that a node signs into its pin. They let a later machine take the node's name, and list the machines
 * that had the name before. A pin without valid terms holds until an operator changes it. Pure.
 */
import { ibrl } from "../../proto/messages.js";
import { type Purpose, type Signed, verifyStatement } from "../records/envelope.js";
import { hex, list, message, name, nonEmpty, payload, type RecordOf, text, time } from "../../base/fields.js";
import { KEY_BYTES } from "../records/keys.js";

/** With this many predecessors and the longest names, a pin still fits into the 4,096 bytes that all releases read. */
export const MAX_PREDECESSORS = 48;

const predecessorFields = {
  /** The machine's last pinned key, in lower-case hex. */
  publicKey: hex(KEY_BYTES),
  /** The time at which the next machine took the name. */
  untilMs: time,
};
/** An earlier machine with the node's name. Its key verifies its part of a bill, and nothing else. */
export interface Predecessor extends RecordOf<typeof predecessorFields> {}

const termsFields = {
  node: name,
  datacenter: name,
  /** The only Consul node ID for which the pin holds. Absent if the pin holds for any. */
  nodeId: nonEmpty(text),
  /** The oldest is first. */
  predecessors: list(message(predecessorFields), MAX_PREDECESSORS),
};
export interface PinTerms extends RecordOf<typeof termsFields> {}

export const PIN_TERMS: Purpose<PinTerms> = {
  domain: "ibrl/v1/pin-terms",
  type: ibrl.v1.PayloadType.PIN_TERMS,
  maxBytes: 2_600,
  ...payload(() => ibrl.v1.PinTerms, message(termsFields)),
};

interface PinWithTerms extends Pick<PinTerms, "node" | "datacenter"> {
  publicKey: string;
  formerKeys?: readonly string[];
  terms?: string | undefined;
}

/**
 * Returns undefined unless one of the pin's own keys has signed the terms for this node. A former key counts, because a
 * reader can follow a rotation before it sees the new pin.
 */
export function verifyPinTerms(pin: PinWithTerms | null | undefined): Signed<PinTerms> | undefined {
  if (pin?.terms === undefined) return undefined;
  const opened = verifyStatement(PIN_TERMS, Buffer.from(pin.terms, "base64"));
  if (!opened.ok) return undefined;
  const { record, key } = opened.signed;
  const isOwnKey = key.hex === pin.publicKey || pin.formerKeys?.includes(key.hex) === true;
  return isOwnKey && record.node === pin.node && record.datacenter === pin.datacenter ? opened.signed : undefined;
}

/** Returns the Consul node ID to which the pin's owner has limited it, or undefined if the name may not be reused. */
export function boundNodeIdOf(pin: PinWithTerms | null | undefined): string | undefined {
  return verifyPinTerms(pin)?.record.nodeId;
}
