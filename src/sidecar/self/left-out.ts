/**
 * Tracks items that a loop skipped after an error, such as an allocation, a job or a row of a report. Each item is
 * logged once, counted once, and listed by /readyz.
 */
import { excerpt } from "../../agents/json.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import type { ItemSkippingComponent } from "../../runtime/telemetry/metrics/self.js";

export interface LeftOutItem {
  part: ItemSkippingComponent;
  item: string;
  reason: string;
  /** `sinceMs` and `lastMs` are the Unix times of the first and the latest failure. */
  sinceMs: number;
  lastMs: number;
}

/** An item expires if it has not failed for this long. The TTL exceeds the slowest loop's interval of 10 minutes. */
const ITEM_TTL_MS = 900_000;
/**
 * Skipped items beyond this number are neither logged nor counted, so that a flood of them cannot fill the memory or
 * the log.
 */
const MAX_ITEMS = 200;

export class LeftOutItems {
  readonly #items = new Map<string, { shown: LeftOutItem; monoMs: number }>();

  constructor(
    private readonly logger: { warn(fields: object, message: string): void },
    private readonly clock: Pick<Clock, "nowMs" | "monoMs">,
    private readonly count: (part: ItemSkippingComponent) => void,
  ) {}

  /** Records a failure of the item. Set `isLogged` if the caller writes its own log line. */
  add(part: ItemSkippingComponent, item: string, error: unknown, { isLogged = false } = {}): void {
    this.#dropExpiredItems();
    const key = itemKey(part, item);
    const known = this.#items.get(key)?.shown;
    if (known === undefined && this.#items.size >= MAX_ITEMS) return;
    const reason = excerpt(errorMessage(error));
    const facts = { part, item: excerpt(item), reason };
    const nowMs = this.clock.nowMs();
    const shown = { ...facts, sinceMs: known?.sinceMs ?? nowMs, lastMs: nowMs };
    this.#items.set(key, { shown, monoMs: this.clock.monoMs() });
    if (known !== undefined) return;
    this.count(part);
    if (!isLogged) this.logger.warn(facts, "skipping an item because of an error");
  }

  /** Removes an item from the list, because it has been processed without an error. */
  remove(part: ItemSkippingComponent, item: string): void {
    if (this.#items.size > 0) this.#items.delete(itemKey(part, item));
  }

  /** Returns the items, oldest first. */
  list(): LeftOutItem[] {
    this.#dropExpiredItems();
    return [...this.#items.values()].map(({ shown }) => shown);
  }

  #dropExpiredItems(): void {
    const nowMs = this.clock.monoMs();
    for (const [key, { monoMs }] of this.#items) if (nowMs - monoMs > ITEM_TTL_MS) this.#items.delete(key);
  }
}

function itemKey(part: ItemSkippingComponent, item: string): string {
  return `${part} ${excerpt(item)}`;
}
