/**
 * Sends the due messages of stored incidents, and notices of its own troubles. Only the sidecar that writes the
 * incidents offers any, so the cluster sends each message once. A slow receiver never delays that writer.
 */
import type { Logger } from "pino";
import { type Incident, isNodeOutage } from "../../../beacon/incidents/incident.js";
import type { LostZone } from "../../../beacon/diagnosis/causes/lost-zones.js";
import type { Fault } from "../../../beacon/diagnosis/summary/faults.js";
import { isTokenRevoked } from "../../../beacon/diagnosis/summary/own-failures.js";
import { type Outbox, withDueMessage, withSentCount } from "../../../beacon/incidents/outbox.js";
import {
  GROUP_WAIT_MS,
  HAND_OVER_AFTER_MS,
  MAX_RETRY_AFTER_MS,
  MESSAGE_BURST,
  RETRY_BACKOFF,
  SEND_INTERVAL_MS,
  STORM_INTERVAL_MS,
} from "../../../beacon/incidents/waits.js";
import type { DependencyOutage } from "../../../beacon/trust/node-view.js";
import { Backoff } from "../../../runtime/limits/backoff.js";
import { type Clock, msUntilTick } from "../../../runtime/clock.js";
import { every } from "../../../runtime/loops.js";
import { TokenBucket } from "../../../runtime/limits/token-bucket.js";
import {
  consulMessage,
  type DueMessage,
  incidentMessage,
  isAboutLostNode,
  leftOutMessage,
  type Message,
  type Sender,
  shorterForms,
  summaryMessage,
} from "./messages.js";
import { Notice } from "./notice.js";
import { WebhookError } from "./post.js";

export interface NotifierDeps {
  clock: Clock;
  random: () => number;
  logger: Pick<Logger, "info" | "warn">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  outages: () => readonly DependencyOutage[];
  /** Rejects if the receiver has not accepted the message. */
  post: (message: Message, signal: AbortSignal) => Promise<void>;
  /** Gets the IDs of the incidents whose messages the receiver has just accepted. */
  onSent: (ids: ReadonlySet<string>, signal: AbortSignal) => Promise<void>;
  /** Gets the error of each failed POST, and undefined for a successful one. */
  onResult: (error: unknown) => void;
}

/** The loop shares the tick of the other loops while it has nothing to send. */
const IDLE_TICK_MS = 5_000;
/** If more messages than this are due at once, they become one summary. */
const MAX_SINGLE_MESSAGES = 5;
/** A notice is resolved only after a while, because a broken connection often works for a moment. */
const CONSUL_NOTICE = { firingMs: 60_000, resolvedMs: 20_000 };
const LEFT_OUT_NOTICE = { firingMs: 0, resolvedMs: 300_000 };
/** A message is shortened after this many refusals in a row. Status 500 is more often a passing failure. */
const SHORTEN_AFTER_REFUSALS = { refused: 3, failed: 5 };

export class Notifier {
  /** The list is undefined unless this sidecar was the writer when it last read Consul. */
  #stored: readonly Incident[] | undefined;
  /** The map counts, by incident ID, the accepted messages that the stored incident may not count yet. */
  readonly #sentById = new Map<string, number>();
  /** The monotonic time at which each due message about an unresponsive node was offered, by ID. */
  #groupedAtMs = new Map<string, number>();
  #leftOut: readonly Fault[] = [];
  /** The incidents that have begun with the loss of a zone, and last. */
  #inLostZones: readonly Incident[] = [];
  readonly #consulNotice: Notice;
  /** The last notice about Consul named this outage. */
  #toldOutage: DependencyOutage | undefined;
  readonly #leftOutNotice: Notice;
  readonly #notices: { message: Message; dueSinceMs: number; onSent: (() => void) | undefined }[] = [];
  readonly #budget = new TokenBucket(1_000 / STORM_INTERVAL_MS, MESSAGE_BURST);
  /** Every attempt has failed since this monotonic time. A retry takes nothing from the budget. */
  #failure: { sinceMs: number; refusals: number } | undefined;
  /** The receiver has asked not to be called before this monotonic time. */
  #retryAtMs = Number.NEGATIVE_INFINITY;

  constructor(private readonly deps: NotifierDeps) {
    this.#consulNotice = new Notice(deps.clock, CONSUL_NOTICE);
    this.#leftOutNotice = new Notice(deps.clock, LEFT_OUT_NOTICE);
  }

  /** Returns true if this sidecar was the writer when it last read Consul. */
  get isSender(): boolean {
    return this.#stored !== undefined;
  }

  /** Queues the message of a notice. `onSent` runs once the receiver has accepted it. */
  queue(message: Message, onSent?: () => void): void {
    this.#notices.push({ message, dueSinceMs: this.deps.clock.nowMs(), onSent });
  }

  /** Returns whether another sidecar should try. A receiver that asks to wait would ask that one too. */
  get isFailing(): boolean {
    const sinceMs = Math.max(this.#failure?.sinceMs ?? Infinity, this.#retryAtMs);
    return this.deps.clock.monoMs() - sinceMs >= HAND_OVER_AFTER_MS;
  }

  /** Returns the Unix time at which the oldest unsent message became due, if this sidecar is the sender. */
  get unsentSinceMs(): number | undefined {
    if (this.#stored === undefined) return undefined;
    const times = [...this.#notices, ...this.#stored.map((one) => this.#withSent(one))].flatMap(
      (one) => one?.dueSinceMs ?? [],
    );
    return times.length === 0 ? undefined : Math.min(...times);
  }

  /** Returns what the writer must store with the incident. It is the same object if nothing has changed. */
  outboxOf(incident: Incident): Outbox | undefined {
    const outbox = this.#withSent(incident);
    return withDueMessage(outbox === incident.told ? incident : { ...incident, told: outbox }, this.deps.clock.nowMs());
  }

  /**
   * Takes the incidents as they are stored, so that a message has an ID that the next sender knows too. `leftOut` has
   * the bad faults without an incident.
   */
  offer(stored: readonly Incident[], leftOut: readonly Fault[] = []): void {
    this.#stored = stored.filter(({ told }) => told !== undefined && told.due.length > 0);
    this.#leftOut = leftOut;
    this.#inLostZones = stored.filter(
      (one) => one.lostZone !== undefined && one.untilMs === undefined && isNodeOutage(one),
    );
    // A count that outlived its purpose would swallow the messages of an incident from a restored snapshot.
    const counts = new Map(stored.map(({ id, told }) => [id, told?.sent]));
    for (const [id, sent] of this.#sentById) if ((counts.get(id) ?? sent) >= sent) this.#sentById.delete(id);
  }

  /** Stops sending, because another sidecar is the writer. */
  standBy(): void {
    this.#stored = undefined;
    this.#leftOut = [];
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
    this.#queueNotices(from);
    const nowMs = clock.monoMs();
    const due = this.#withoutGathering(this.#dueMessages(), nowMs);
    if (nowMs < this.#retryAtMs) return;
    const [notice] = this.#notices;
    if (notice !== undefined) {
      await this.#post(notice.message, signal);
      this.#notices.shift();
      notice.onSent?.();
      return;
    }
    const [first] = due;
    if (first === undefined) return void (this.#failure = undefined);
    const hasBudgetForAll = this.#failure !== undefined || this.#budget.tryTake(nowMs, due.length - 1);
    if (!hasBudgetForAll && !this.#budget.tryTake(nowMs)) return;
    const isGroup = this.#groupedAtMs.size > 1 && due.some(isAboutLostNode);
    const isSummary = due.length > 1 && (isGroup || due.length > MAX_SINGLE_MESSAGES || !hasBudgetForAll);
    await this.#post(isSummary ? summaryMessage(due, from) : incidentMessage(first, from, clock.nowMs()), signal);
    const sent = isSummary ? due : [first];
    for (const { incident, number } of sent) this.#sentById.set(incident.id, number);
    await this.deps.onSent(new Set(sent.map(({ incident }) => incident.id)), signal);
  }

  /** A message that the receiver keeps refusing gives way to a shorter form, so that it blocks no later one. */
  async #post(message: Message, signal: AbortSignal): Promise<void> {
    const { clock, logger, onResult } = this.deps;
    const failure = (this.#failure ??= { sinceMs: clock.monoMs(), refusals: 0 });
    try {
      await this.#postOnce(message, signal);
    } catch (error) {
      const { body } = responseOf(error);
      failure.refusals = body === undefined ? 0 : failure.refusals + 1;
      if (body === undefined || failure.refusals < SHORTEN_AFTER_REFUSALS[body]) throw error;
      await this.#postShortened(message, signal);
    }
    this.#failure = undefined;
    onResult(undefined);
    logger.info({ id: message.id, status: message.status }, "sent a notification");
  }

  async #postShortened(message: Message, signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.deps;
    const postAfterPause = async (form: Message) => {
      await clock.sleep(SEND_INTERVAL_MS, signal);
      await this.#postOnce(form, signal);
    };
    const [textOnly, nameless] = shorterForms(message);
    try {
      await postAfterPause(textOnly);
    } catch (error) {
      if (responseOf(error).body === undefined) throw error;
      await postAfterPause(nameless);
    }
    // The receiver may have taken the shorter form only because it has just recovered.
    await postAfterPause(message).catch(() =>
      logger.warn({ id: message.id, text: message.text }, "the webhook accepted only a shortened notification"),
    );
  }

  async #postOnce(message: Message, signal: AbortSignal): Promise<void> {
    const { clock, post } = this.deps;
    try {
      await post(message, signal);
    } catch (error) {
      const { retryAfterMs } = responseOf(error);
      if (retryAfterMs !== undefined) this.#retryAtMs = clock.monoMs() + Math.min(retryAfterMs, MAX_RETRY_AFTER_MS);
      throw error;
    }
  }

  /** Holds back the messages about unresponsive nodes while more of them keep coming. */
  #withoutGathering<M extends DueMessage>(due: M[], nowMs: number): M[] {
    const ids = due.filter(isAboutLostNode).map(({ incident }) => incident.id);
    this.#groupedAtMs = new Map(ids.map((id) => [id, this.#groupedAtMs.get(id) ?? nowMs]));
    const ages = [...this.#groupedAtMs.values()].map((atMs) => nowMs - atMs);
    const { one, several, max } = GROUP_WAIT_MS;
    const isGathering = Math.min(...ages) < (ages.length > 1 ? several : one) && Math.max(...ages) < max;
    return isGathering ? due.filter((message) => !isAboutLostNode(message)) : due;
  }

  /** Returns the messages of the oldest incident first. `number` counts an incident's messages from 1. */
  #dueMessages(): (DueMessage & { number: number })[] {
    return (this.#stored ?? [])
      .toSorted((a, b) => a.sinceMs - b.sinceMs)
      .flatMap((incident) => {
        const { sent = 0, due = [] } = this.#withSent(incident) ?? {};
        const zone = this.#lostZoneOf(incident);
        return due.map((status, index) => ({ incident, status, zone, number: sent + index + 1 }));
      });
  }

  #lostZoneOf({ lostZone: zone }: Incident): LostZone | undefined {
    if (zone === undefined) return undefined;
    const outages = this.#inLostZones.filter(({ lostZone }) => lostZone === zone);
    return { zone, nodes: [...new Set(outages.flatMap(({ finding }) => finding.nodes))].sort() };
  }

  #withSent({ id, told }: Incident): Outbox | undefined {
    return told && withSentCount(told, this.#sentById.get(id) ?? 0);
  }

  #queueNotices(from: Sender): void {
    const nowMs = this.deps.clock.nowMs();
    // Only the last sender says that it has lost Consul.
    const isConcerned = this.isSender || this.#consulNotice.isOpen;
    const outages = isConcerned ? this.deps.outages() : [];
    // A revoked token has its own notice (failure-notices.ts).
    const outage = outages.some(isTokenRevoked) ? undefined : outages.find(blocksReading);
    // Failing writes count as an outage only after two minutes. Other outages can be the restart of an agent.
    const ofConsul = this.#consulNotice.update(outage && (outage.detail ?? ""), outage?.reason === "no-writes");
    if (ofConsul?.status === "firing") this.#toldOutage = outage;
    if (ofConsul !== undefined) this.queue(consulMessage(ofConsul, from, nowMs, this.#toldOutage));
    // The next sender does not know this notice, and opens its own if the faults are still too many.
    const hasHandedOver = this.#stored === undefined;
    const ofLimits = hasHandedOver
      ? this.#leftOutNotice.close()
      : this.#leftOutNotice.update(this.#leftOut.length > 0 ? "" : undefined);
    if (ofLimits !== undefined) this.queue(leftOutMessage(ofLimits, this.#leftOut, from, hasHandedOver));
  }
}

function responseOf(error: unknown): WebhookError["response"] {
  return error instanceof WebhookError ? error.response : {};
}

/** A token that may not read the agent's own description can still read the cluster. */
export function blocksReading({ source, reason }: DependencyOutage): boolean {
  return source !== "this-host" && (source !== "consul-agent" || reason !== "refused");
}
