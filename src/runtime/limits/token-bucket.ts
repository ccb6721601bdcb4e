/** A token bucket that refills at `perS` tokens per second and holds at most `burst` tokens. */
export class TokenBucket {
  #tokens: number;
  #lastRefillMs: number | undefined;
  #debt = 0;

  constructor(
    private perS: number,
    private burst: number,
  ) {
    this.#tokens = burst;
  }

  setRate(perS: number, burst: number): void {
    this.perS = perS;
    this.burst = burst;
  }

  /** Adds a debt that is paid from future refills. The tokens that are already in the bucket remain available. */
  addDebt(tokens: number): void {
    this.#debt += tokens;
  }

  /** Takes one token and returns true, unless fewer than `reserve` tokens would remain. */
  tryTake(monoMs: number, reserve = 0): boolean {
    const refill = (Math.max(0, monoMs - (this.#lastRefillMs ?? monoMs)) / 1_000) * this.perS;
    const paid = Math.min(refill, this.#debt);
    this.#debt -= paid;
    this.#tokens = Math.min(this.burst, this.#tokens + refill - paid);
    this.#lastRefillMs = monoMs;
    if (this.#tokens < 1 + reserve) return false;
    this.#tokens -= 1;
    return true;
  }
}
