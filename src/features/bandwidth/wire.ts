/**
 * Defines the protocol of a bandwidth test. Each TCP connection carries JSON lines, and then random octets from the
 * tested node.
 *
 *   node   {"salt":"9f…"}                                     │ tester  {"key":"3b…","id":77,"mac":"c4…"}
 *   node   {"go":true}, random octets …   or {"no":"busy"}    │ tester  {"octets":6000000} after each window (first connection only)
 *                                                             │         {"from":…,"to":…,"kbit":940000,"isSteady":true} at the end
 *
 * A host that lacks the two nodes' shared key gets only the salt and a refusal. TCP's handshake ensures that the data
 * goes to the host that requested it, not to a spoofed address.
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import * as json from "../../base/json/json-fields.js";

/** A test uses this many parallel TCP connections. */
export const CONNECTIONS_PER_TEST = 4;
/** The sender waits this long for the tester's request line. */
export const HANDSHAKE_TIMEOUT_MS = 3_000;
/** Both ends abort a test after this time. */
export const TEST_TIMEOUT_MS = 12_000;

const MAC_DOMAIN = "hypercore-ibrl bandwidth test v1";
const MAX_LINE_LENGTH = 512;

export function computeRequestMac(key: Uint8Array, salt: string, id: number): string {
  return createHmac("sha256", key).update(`${MAC_DOMAIN} ${salt} ${id}`).digest("hex");
}

export function verifyMac(mac: string, key: Uint8Array, salt: string, id: number): boolean {
  const given = Buffer.from(mac, "hex");
  const expected = Buffer.from(computeRequestMac(key, salt, id), "hex");
  return given.length === expected.length && timingSafeEqual(given, expected);
}

const text = json.lenient(json.string);
const count = json.lenient(json.count);
const flag = json.lenient(json.boolean);
const nodeFields = { salt: text, go: flag, no: text };
const testerFields = { key: text, id: count, mac: text, octets: count, from: count, to: count, kbit: count };
const testMessage = json.object({ ...nodeFields, ...testerFields, isSteady: flag });
export type TestMessage = ReturnType<typeof testMessage.read>;

/** Splits a byte stream into JSON lines, and buffers an incomplete line until the rest arrives. */
export class LineReader {
  #partialLine = "";

  /**
   * Returns the next complete line's message and how many of `octets` it used, or undefined if the line is incomplete.
   * Throws RangeError if the line is too long.
   */
  read(octets: Uint8Array): { message: TestMessage; length: number } | undefined {
    const end = octets.indexOf(10);
    this.#partialLine += Buffer.from(end === -1 ? octets : octets.subarray(0, end)).toString("latin1");
    if (this.#partialLine.length > MAX_LINE_LENGTH)
      throw new RangeError(`a line of more than ${MAX_LINE_LENGTH} characters`);
    if (end === -1) return undefined;
    const line = this.#partialLine;
    this.#partialLine = "";
    return { message: json.parse(line, testMessage) ?? {}, length: end + 1 };
  }
}

export function encodeLine(message: json.JsonObject): string {
  return `${JSON.stringify(message)}\n`;
}
