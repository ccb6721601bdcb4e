/**
 * Sends the due messages of stored incidents, and a message about a Consul outage. Only the sidecar that writes the
 * incidents offers any, so the cluster sends each message once. A slow receiver never delays that writer.
 */
import type { Logger } from "pino";
import type { Incident } from "../../../beacon/incidents/incident.js";
import { MESSAGE_BURST, RETRY_BACKOFF, SEND_INTERVAL_MS, STORM_INTERVAL_MS } from "../../../beacon/incidents/waits.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { Backoff } from "../../../runtime/backoff.js";
import { type Clock, msUntilTick } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import { TokenBucket } from "../../../runtime/token-bucket.js";
import {
  consulMessage,
  type DueMessage,
  incidentMessage,
  type Message,
  type Sender,
  summaryMessage,
} from "./messages.js";
import { type MessageStatus, type Told, withDueMessage, withSentCount } from "../../../beacon/incidents/told.js";

export interface NotifierDeps {
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "info">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  outages: () => readonly DependencyOutage[];
  /** Rejects if the receiver has not accepted the message. */
  post: (message: Message, signal: AbortSignal) => Promise<void>;
  /** This callback gets the IDs of the incidents whose messages the receiver has just accepted. */
  onSent: (ids: ReadonlySet<string>, signal: AbortSignal) => Promise<void>;
  /** This callback gets the error of each failed POST, and undefined for a successful one. */
  onResult: (error: unknown) => void;
}

/** The loop shares the tick of the other loops while it has nothing to send. */
const IDLE_TICK_MS = 5_000;
/** If more messages than this are due at once, they become one summary. */
const MAX_SINGLE_MESSAGES = 5;
const CONSUL_OUTAGE_BEFORE_MESSAGE_MS = 60_000;
/** An outage of Consul ends only after this time, because a broken connection often works for a moment. */
const CONSUL_RECOVERY_MS = 20_000;

interface ConsulOutage {
  sinceMs: number;
  /** The outage was first and last seen at these monotonic times. */
  firstSeenMs: number;
  lastSeenMs: number;
  detail: string;
  isTold: boolean;
}

export class Notifier {
  /** The list is undefined unless this sidecar was the writer when it last read Consul. */
  #stored: readonly Incident[] | undefined;
  /** The map counts, by incident ID, the accepted messages that the stored incident may not count yet. */
  readonly #sentById = new Map<string, number>();
  #consulOutage: ConsulOutage | undefined;
  readonly #consulMessages: Message[] = [];
  readonly #budget = new TokenBucket(1_000 / STORM_INTERVAL_MS, MESSAGE_BURST);
  /** The last POST failed. Its retry takes nothing from the budget. */
  #isRetry = false;

  constructor(private readonly deps: NotifierDeps) {}

  /** Returns what the writer must store with the incident. It is the same object if nothing has changed. */
  toldOf(incident: Incident): Told | undefined {
    const told = this.#withSent(incident);
    return withDueMessage(told === incident.told ? incident : { ...incident, told }, this.deps.clock.nowMs());
  }

  /** Takes the incidents as they are stored, so that a message has an ID that the next sender knows too. */
  offer(stored: readonly Incident[]): void {
    this.#stored = stored.filter(({ told }) => told !== undefined && told.due.length > 0);
    const ids = new Set(stored.map(({ id }) => id));
    for (const id of this.#sentById.keys()) if (!ids.has(id)) this.#sentById.delete(id);
  }

  /** Stops sending, because another sidecar is the writer. */
  standBy(): void {
    this.#stored = undefined;
  }

  /** Runs until the signal aborts. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, random, onResult } = this.deps;
    const pauseMs = () => (this.#stored === undefined ? msUntilTick(clock.monoMs(), IDLE_TICK_MS) : SEND_INTERVAL_MS);
    return every(clock, pauseMs, (until) => this.#sendNext(until), {
      backoff: new Backoff(random, RETRY_BACKOFF),
      onResult: (error) => error !== undefined && onResult(error),
    })(signal);
  }

  async #sendNext(signal: AbortSignal): Promise<void> {
    const { clock, sender } = this.deps;
    const from = sender();
    if (from === undefined) return;
    this.#watchConsul(from);
    const [aboutConsul] = this.#consulMessages;
    if (aboutConsul !== undefined) {
      await this.#post(aboutConsul, signal);
      this.#consulMessages.shift();
      return;
    }
    const due = this.#dueMessages();
    const [first] = due;
    if (first === undefined) return;
    const nowMs = clock.monoMs();
    const hasBudgetForAll = this.#isRetry || this.#budget.tryTake(nowMs, due.length - 1);
    if (!hasBudgetForAll && !this.#budget.tryTake(nowMs)) return;
    const isSummary = due.length > 1 && (due.length > MAX_SINGLE_MESSAGES || !hasBudgetForAll);
    await this.#post(isSummary ? summaryMessage(due, from) : incidentMessage(first, from, clock.nowMs()), signal);
    const sent = isSummary ? due : [first];
    for (const { incident, number } of sent) this.#sentById.set(incident.id, number);
    await this.deps.onSent(new Set(sent.map(({ incident }) => incident.id)), signal);
  }

  async #post(message: Message, signal: AbortSignal): Promise<void> {
    const { post, logger, onResult } = this.deps;
    this.#isRetry = true;
    await post(message, signal);
    this.#isRetry = false;
    onResult(undefined);
    logger.info({ id: message.id, status: message.status }, "sent a notification");
  }

  /** Returns the messages of the oldest incident first. `number` counts an incident's messages from 1. */
  #dueMessages(): (DueMessage & { number: number })[] {
    return (this.#stored ?? [])
      .toSorted((a, b) => a.sinceMs - b.sinceMs)
      .flatMap((incident) => {
        const { sent = 0, due = [] } = this.#withSent(incident) ?? {};
        return due.map((status, index) => ({ incident, status, number: sent + index + 1 }));
      });
  }

  #withSent({ id, told }: Incident): Told | undefined {
    return told && withSentCount(told, this.#sentById.get(id) ?? 0);
  }

  /** Queues a message if this sidecar was the last sender and has lost Consul, and another one when Consul is back. */
  #watchConsul(from: Sender): void {
    const { clock, outages } = this.deps;
    const nowMs = clock.monoMs();
    const present = outages().find(blocksReading);
    if (present !== undefined && this.#stored !== undefined)
      this.#consulOutage ??= {
        sinceMs: clock.nowMs(),
        firstSeenMs: nowMs,
        lastSeenMs: nowMs,
        detail: "",
        isTold: false,
      };
    const outage = this.#consulOutage;
    if (outage === undefined) return;
    const queue = (status: MessageStatus) =>
      this.#consulMessages.push(consulMessage({ status, ...outage }, from, clock.nowMs()));
    if (present !== undefined) {
      outage.lastSeenMs = nowMs;
      outage.detail = present.detail ?? outage.detail;
      if (outage.isTold || nowMs - outage.firstSeenMs < CONSUL_OUTAGE_BEFORE_MESSAGE_MS) return;
      outage.isTold = true;
      queue("firing");
    } else if (nowMs - outage.lastSeenMs >= CONSUL_RECOVERY_MS) {
      if (outage.isTold) queue("resolved");
      this.#consulOutage = undefined;
    }
  }
}

/** A token that may not read the agent's own description can still read the cluster. */
function blocksReading({ source, reason }: DependencyOutage): boolean {
  return source !== "this-host" && (source !== "consul-agent" || reason !== "refused");
}
