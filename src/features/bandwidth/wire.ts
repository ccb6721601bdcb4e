/**
 * What two nodes say to each other in a test of bandwidth: lines of JSON over each of its TCP connections, and then
 * random octets.
 *
 *   node   {"salt":"9f…"}                                     │ tester  {"key":"3b…","id":77,"mac":"c4…"}
 *   node   {"go":true}, random octets …   or {"no":"busy"}    │ tester  {"octets":6000000} after each window (first connection only)
 *                                                             │         {"from":…,"to":…,"kbit":940000,"isSteady":true} at the end
 *
 * The node sends nothing more than a salt to hosts that do not have the key of the pair. TCP makes sure that it sends
 * only to the host that asked.
 */
import { createHmac, timingSafeEqual } from "node:crypto";

export const CONNECTIONS = 4;
/** Of either side for a line, and for the whole. */
export const LINE_MS = 3_000;
export const WHOLE_MS = 12_000;

const DOMAIN = "hypercore-ibrl bandwidth test v1";
const MOST_CHARACTERS = 512;

export function macOf(key: Uint8Array, salt: string, id: number): string {
  return createHmac("sha256", key).update(`${DOMAIN} ${salt} ${id}`).digest("hex");
}

export function isMacOf(mac: unknown, key: Uint8Array, salt: string, id: number): boolean {
  const [given, expected] = [
    Buffer.from(typeof mac === "string" ? mac : "", "hex"),
    Buffer.from(macOf(key, salt, id), "hex"),
  ];
  return given.length === expected.length && timingSafeEqual(given, expected);
}

export type Message = Readonly<Record<string, unknown>>;

/** Takes lines from a stream of octets. What follows the last complete line stays. */
export class Lines {
  #held = "";

  /** The first complete line, and how many of these octets belong to it. Throws a RangeError if it is too long. */
  read(octets: Uint8Array): { message: Message; length: number } | undefined {
    const end = octets.indexOf(10);
    this.#held += Buffer.from(end === -1 ? octets : octets.subarray(0, end)).toString("latin1");
    if (this.#held.length > MOST_CHARACTERS) throw new RangeError(`a line of more than ${MOST_CHARACTERS} characters`);
    if (end === -1) return undefined;
    const line = this.#held;
    this.#held = "";
    return { message: messageOf(line), length: end + 1 };
  }
}

function messageOf(line: string): Message {
  try {
    const message = JSON.parse(line) as unknown;
    return typeof message === "object" && message !== null ? (message as Message) : {};
  } catch {
    return {};
  }
}

export function line(message: Message): string {
  return `${JSON.stringify(message)}\n`;
}

export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
