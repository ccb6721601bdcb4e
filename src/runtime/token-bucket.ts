/** A token bucket that refills at `perS` tokens per second and holds at most `burst` tokens. */
export class TokenBucket {
  #tokens: number;
  #filledMs: number | undefined;
  #owed = 0;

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
  owe(tokens: number): void {
    this.#owed += tokens;
  }

  /** Takes one token and returns true, unless fewer than `reserve` tokens would remain. */
  tryTake(monoMs: number, keep = 0): boolean {
    const gained = (Math.max(0, monoMs - (this.#filledMs ?? monoMs)) / 1_000) * this.perS;
    const paid = Math.min(gained, this.#owed);
    this.#owed -= paid;
    this.#tokens = Math.min(this.burst, this.#tokens + gained - paid);
    this.#filledMs = monoMs;
    if (this.#tokens < 1 + keep) return false;
    this.#tokens -= 1;
    return true;
  }
}
