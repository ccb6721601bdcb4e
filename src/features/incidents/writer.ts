/** While this sidecar holds the lease, it diagnoses the whole cluster and stores each change of an incident. */
import { isDeepStrictEqual } from "node:util";
import type { Logger } from "pino";
import pLimit from "p-limit";
import { countersSubject } from "../../beacon/diagnosis/causes/counters.js";
import { causesText } from "../../beacon/diagnosis/causes/words.js";
import { type Incident, isSettled } from "../../beacon/incidents/incident.js";
import type { EndedFault, Fault } from "../../beacon/diagnosis/summary/faults.js";
import { MAX_WRITES_PER_ROUND } from "../../beacon/incidents/waits.js";
import { faultText, incidentText } from "../../beacon/incidents/wording.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { Clock } from "../../runtime/clock.js";
import type { SigningContext } from "../../sidecar/self/self.js";
import type { Lease } from "./lease.js";
import { needsMessage } from "./limits.js";
import type { Notifier } from "./notify/notifier.js";
import { fitIncident } from "./store/documents.js";
import type { IncidentStore } from "./store/incident-store.js";
import { type Observation, trackIncidents } from "./tracker.js";

export interface WriterDeps {
  lease: Pick<Lease, "isHeld" | "isHeldByOther" | "term">;
  store: IncidentStore;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  logger: Pick<Logger, "info" | "warn">;
  signing: () => SigningContext | undefined;
  /** Resolves with undefined if the cluster's records are not current. Rejects with ConsulError. */
  observe: (signal: AbortSignal) => Promise<Omit<Observation, "previous"> | undefined>;
  /** The notifier keeps its state in the incidents, so that the next writer knows what remains to be told. */
  notifier: Pick<Notifier, "outboxOf" | "offer" | "standBy"> | undefined;
}

/** The stored incidents are read again at this interval, in case somebody has deleted or restored them. */
const REFRESH_INTERVAL_MS = 60_000;
/** If only its figures have grown, an incident is written no more often than this. */
const FIGURES_INTERVAL_MS = 60_000;
const LEFT_OUT_LOG_INTERVAL_MS = 300_000;

export class Writer {
  /** A round was last completed at this monotonic time. */
  recordedAtMs = Number.NEGATIVE_INFINITY;
  #term = 0;
  #refreshedAtMs = Number.NEGATIVE_INFINITY;
  #previous: readonly Fault[] | undefined;
  #leftOut: (Fault | EndedFault)[] = [];
  #leftOutLoggedAtMs = Number.NEGATIVE_INFINITY;
  /** These incidents can still change, or are not stored yet. They outrank KV, which a restored snapshot turns back. */
  #drafts = new Map<string, Incident>();
  #figuresAtMs = Number.NEGATIVE_INFINITY;
  readonly #mutex = pLimit(1);

  constructor(private readonly deps: WriterDeps) {}

  /** Does nothing unless this sidecar is the writer. Rejects with ConsulError. */
  round(signal: AbortSignal): Promise<void> {
    return this.#mutex(() => this.#round(signal));
  }

  /**
   * Stores at once that these incidents' messages were sent, even if the lease has just moved on. The next writer would
   * otherwise repeat them. Rejects with ConsulError.
   */
  storeSent(ids: ReadonlySet<string>, signal: AbortSignal): Promise<void> {
    const { store, clock } = this.deps;
    return this.#mutex(async () => {
      const signing = this.deps.signing();
      const sent = store.incidents().filter(({ id }) => ids.has(id));
      for (const incident of sent.slice(0, MAX_WRITES_PER_ROUND)) {
        const next =
          signing && fitIncident(this.#withOutbox(this.#drafts.get(incident.id) ?? incident), signing, clock.nowMs());
        if (next === undefined || signing === undefined || isDeepStrictEqual(next.told, incident.told)) continue;
        this.#drafts.set(next.id, next);
        await store.put(next, signing, clock.nowMs(), { signal });
      }
    });
  }

  async #round(signal: AbortSignal): Promise<void> {
    const { lease, store, clock, observe, notifier } = this.deps;
    const signing = this.deps.signing();
    if (lease.isHeldByOther || signing === undefined) notifier?.standBy();
    if (!lease.isHeld || signing === undefined) return void (this.#previous = undefined);
    // The former writer can still be sending, so a new one sends nothing until it has read the incidents a second time.
    const isNewTerm = this.#term !== lease.term;
    if (isNewTerm || clock.monoMs() - this.#refreshedAtMs >= REFRESH_INTERVAL_MS) {
      const { term } = lease;
      await store.refresh(signing.datacenter, { signal });
      if (isNewTerm) this.#drafts.clear();
      [this.#term, this.#refreshedAtMs] = [term, isNewTerm ? Number.NEGATIVE_INFINITY : clock.monoMs()];
    }
    const [observation, previous] = [await observe(signal), this.#previous];
    this.#previous = observation?.present;
    try {
      if (observation !== undefined && previous !== undefined)
        await this.#update({ previous, ...observation }, signing, signal);
    } finally {
      const isRecent = (fault: Fault | EndedFault) => !("untilMs" in fault && isSettled(fault, clock.nowMs()));
      const stored = store.incidents().map((one) => this.#withoutRepeats(one, isNewTerm));
      if (lease.isHeldByOther) notifier?.standBy();
      else notifier?.offer(stored, this.#leftOut.filter(needsMessage).filter(isRecent));
    }
  }

  /** A restored snapshot can have due messages that were sent since, and rewriting it can take several rounds. */
  #withoutRepeats(stored: Incident, isNewTerm: boolean): Incident {
    const { id, told } = stored;
    const isOutdated = told !== undefined && (isNewTerm || told.sent < (this.#drafts.get(id)?.told?.sent ?? 0));
    return isOutdated ? { ...stored, told: { ...told, due: [] } } : stored;
  }

  async #update(observation: Observation, signing: SigningContext, signal: AbortSignal): Promise<void> {
    const { lease, store, clock } = this.deps;
    const stored = new Map(store.incidents().map((one) => [one.id, one]));
    const current = [...new Map([...stored, ...this.#drafts]).values()];
    const nowMs = clock.nowMs();
    this.#leftOut = [];
    const onLeftOut = (fault: Fault) => void this.#leftOut.push(fault);
    const isChanged = (one: Incident): boolean => !isDeepStrictEqual(one, stored.get(one.id));
    const next = trackIncidents(current, { onLeftOut, ...observation }, nowMs).flatMap((tracked) => {
      const one = this.#withOutbox(tracked);
      const fitted = isChanged(one) ? fitIncident(one, signing, nowMs) : stored.get(one.id);
      if (fitted === undefined) onLeftOut(one);
      return fitted ?? stored.get(one.id) ?? [];
    });
    this.#logLeftOut();
    // In a storm, the incidents with a message are written first.
    const changed = next.filter(isChanged).sort((a, b) => (b.told?.due.length ?? 0) - (a.told?.due.length ?? 0));
    this.#drafts = new Map([...next.filter((one) => !isSettled(one, nowMs)), ...changed].map((one) => [one.id, one]));

    // The deletions come first, so that the store never exceeds its limit.
    const kept = new Set(next.map(({ id }) => id));
    const dropped = [...stored.values()].filter(({ id }) => !kept.has(id));
    for (const incident of dropped.slice(0, MAX_WRITES_PER_ROUND))
      if (lease.isHeld) await store.delete(incident, signing.datacenter, { signal });

    const areFiguresDue = clock.monoMs() - this.#figuresAtMs >= FIGURES_INTERVAL_MS;
    if (areFiguresDue) this.#figuresAtMs = clock.monoMs();
    const news = changed.filter((one) => isNews(one, stored.get(one.id)));
    const grown = changed.filter((one) => !isDeepStrictEqual(withoutCounts(one), withoutCounts(stored.get(one.id))));
    const due = areFiguresDue ? [...new Set([...news, ...grown])] : news;
    for (const incident of due.slice(0, MAX_WRITES_PER_ROUND)) {
      if (!lease.isHeld) return;
      if (await store.put(incident, signing, clock.nowMs(), { signal })) this.#log(incident, stored.get(incident.id));
    }
    this.recordedAtMs = clock.monoMs();
  }

  #logLeftOut(): void {
    const { clock, logger } = this.deps;
    if (this.#leftOut.length === 0 || clock.monoMs() - this.#leftOutLoggedAtMs < LEFT_OUT_LOG_INTERVAL_MS) return;
    this.#leftOutLoggedAtMs = clock.monoMs();
    const fields = { faults: this.#leftOut.length, first: this.#leftOut.slice(0, 5).map(faultText) };
    logger.warn(fields, "some faults are not recorded as incidents, because too many incidents are open");
  }

  #withOutbox(incident: Incident): Incident {
    const outbox = this.deps.notifier?.outboxOf(incident);
    return outbox === undefined || outbox === incident.told ? incident : { ...incident, told: outbox };
  }

  #log(incident: Incident, before: Incident | undefined): void {
    const { id, level, untilMs, partOf } = incident;
    if (partOf !== undefined) return;
    if (before !== undefined && (before.untilMs === undefined) === (untilMs === undefined)) return;
    const message = untilMs === undefined ? "an incident has begun" : "an incident has ended";
    this.deps.logger.info(
      {
        incident: id,
        faultLevel: level,
        text: incidentText(incident),
        ...omitUndefined({ cause: causesText(incident.finding.counters ?? []) }),
      },
      message,
    );
  }
}

/** A rising count causes no write. It is stored with the next change, such as the incident's end. */
function withoutCounts(incident: Incident | undefined): unknown {
  return (
    incident && { ...incident, finding: { ...incident.finding, counters: countersSubject(incident.finding.counters) } }
  );
}

/** Returns whether more has changed than the figures of the finding. */
function isNews(incident: Incident, before: Incident | undefined): boolean {
  const withoutFigures = ({ finding: { kind, level, scope, counters }, ...rest }: Incident) => [
    kind,
    level,
    scope,
    countersSubject(counters?.filter(({ causes }) => causes.length > 0)),
    rest,
  ];
  return before === undefined || !isDeepStrictEqual(withoutFigures(incident), withoutFigures(before));
}
