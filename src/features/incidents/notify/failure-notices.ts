/**
 * Decides when to send a message about a failure of IBRL itself, and when to send its resolution. The sidecar that has
 * sent the message also sends the resolution, even if it has restarted or another sidecar has become the writer.
 */
import {
  isTokenRevoked,
  type OwnFailure,
  reportedFailures,
  revokedTokenFailure,
} from "../../../beacon/diagnosis/summary/own-failures.js";
import { watchdogReportsOf } from "../../../beacon/diagnosis/summary/watchdog-reports.js";
import type { DependencyOutage, NodeView } from "../../../beacon/trust/node-view.js";
import type { Clock } from "../../../runtime/clock.js";
import { failureMessage, type Sender } from "./messages.js";
import { Notice } from "./notice.js";
import type { NoticeFile, OpenNotice } from "./notice-file.js";
import { blocksReading, type Notifier } from "./notifier.js";

/** A resolution waits until watchers that have restarted would have found the failure again. */
const WAITS = { firingMs: 90_000, resolvedMs: 90_000 };

export interface FailureNoticesDeps {
  notifier: Pick<Notifier, "isSender" | "queue">;
  file: Pick<NoticeFile, "read" | "add" | "remove">;
  /** Returns undefined until the sidecar knows its node. */
  sender: () => Sender | undefined;
  outages: () => readonly DependencyOutage[];
  /** Resolves with undefined until the whole cluster has been read. */
  nodes: () => Promise<readonly NodeView[] | undefined>;
  clock: Clock;
}

export class FailureNotices {
  /** Keyed by the failure's ID. `sent` is set once the first message is due. */
  readonly #tracked = new Map<string, { notice: Notice; sent?: OpenNotice }>();
  #hasReadFile = false;

  constructor(private readonly deps: FailureNoticesDeps) {}

  /** Rejects with ConsulError. */
  async round(): Promise<void> {
    const { notifier, file, sender, clock } = this.deps;
    const from = sender();
    if (from === undefined) return;
    if (!this.#hasReadFile)
      for (const sent of file.read())
        this.#tracked.set(sent.id, { sent, notice: Notice.told(clock, WAITS, sent.sinceMs) });
    this.#hasReadFile = true;
    if (!notifier.isSender && this.#tracked.size === 0) return;

    const { failures, isComplete, hasNewClients = false } = await this.#observe(from);
    for (const { id } of failures)
      if (!this.#tracked.has(id)) this.#tracked.set(id, { notice: new Notice(clock, WAITS) });
    for (const [id, tracked] of this.#tracked) {
      const { notice, sent } = tracked;
      const failure = failures.find((one) => one.id === id);
      if (sent !== undefined) {
        // Watchers that have restarted time the clients' wait anew.
        const mayPersist = failure !== undefined || !isComplete || (sent.kind === "clients-waiting" && hasNewClients);
        if (notice.update(mayPersist ? "" : undefined)?.status === "resolved") this.#resolve(sent, from);
      } else if (!notifier.isSender || (failure === undefined && isComplete)) {
        this.#tracked.delete(id);
      } else if (failure !== undefined) {
        // The leader has already waited before it reports these, and a second primary is urgent.
        const change = notice.update("", failure.kind === "ranks-frozen" || failure.kind === "clients-held");
        if (change !== undefined) tracked.sent = this.#fire(failure, change.sinceMs, from);
      }
    }
  }

  /** Without Consul, the list is not complete, and a failure that is missing from it may not have ended. */
  async #observe({ node }: Sender): Promise<{ failures: OwnFailure[]; isComplete: boolean; hasNewClients?: boolean }> {
    const outages = this.deps.outages();
    if (outages.some(isTokenRevoked)) return { failures: [revokedTokenFailure(node)], isComplete: false };
    const nodes = outages.some(blocksReading) ? undefined : await this.deps.nodes();
    const nowMs = this.deps.clock.nowMs();
    const reports = watchdogReportsOf(nodes ?? [], nowMs);
    const notices = (reports.notices ?? []).filter(({ isEarly }) => !isEarly);
    return {
      failures: reportedFailures({ ...reports, notices }, nowMs),
      hasNewClients: reports.newClients !== undefined,
      isComplete: nodes !== undefined,
    };
  }

  #fire({ text, proof, fix, ...failure }: OwnFailure, sinceMs: number, from: Sender): OpenNotice {
    const { notifier, file } = this.deps;
    const open = { sinceMs, ...failure };
    notifier.queue(failureMessage("firing", open, from, [text, proof, fix]), () => file.add(open));
    return open;
  }

  #resolve(open: OpenNotice, from: Sender): void {
    const { notifier, file } = this.deps;
    this.#tracked.delete(open.id);
    notifier.queue(failureMessage("resolved", open, from, [open.resolvedText]), () => file.remove(open.id));
  }
}
