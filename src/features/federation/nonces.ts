/**
 * Issues the nonces that members sign to prove that a statement is fresh. A nonce is a timestamp and random bytes with
 * an HMAC, so the server stores nothing and a flood of requests cannot evict another member's nonce. Used nonces need
 * no tracking, because each statement must be newer than the previous one.
 */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";

const NONCE_TTL_MS = 60_000;
const MAC_BYTES = 16;
const RANDOM_BYTES = 16;

export class Nonces {
  readonly #secret = randomBytes(32);

  constructor(private readonly monoMs: () => number) {}

  issue(): Uint8Array {
    const body = Buffer.alloc(8 + RANDOM_BYTES);
    body.writeDoubleBE(this.monoMs());
    randomBytes(RANDOM_BYTES).copy(body, 8);
    return Buffer.concat([body, this.#mac(body)]);
  }

  /** Returns true if this process issued the nonce, given in hex, within the last minute. */
  isFresh(nonce: string): boolean {
    const bytes = Buffer.from(nonce, "hex");
    if (bytes.length !== 8 + RANDOM_BYTES + MAC_BYTES) return false;
    const body = bytes.subarray(0, -MAC_BYTES);
    return (
      timingSafeEqual(bytes.subarray(-MAC_BYTES), this.#mac(body)) &&
      this.monoMs() - body.readDoubleBE() <= NONCE_TTL_MS
    );
  }

  #mac(body: Uint8Array): Buffer {
    return createHmac("sha256", this.#secret).update(body).digest().subarray(0, MAC_BYTES);
  }
}
