/** Turns the prober's samples and reports into metrics and log lines. */
import type { Logger } from "pino";
import type { NodeSummary } from "../../beacon/quality/node-summary.js";
import type { Metrics } from "../../runtime/telemetry/metrics.js";
import type { SignedLinks } from "./links/signed-links.js";
import type { ProbeReport, TargetSample } from "./thread/probe-report.js";

/** The reflector's counters since the worker started (stamp/reflector.ts). */
interface ReflectorTotals {
  answered: number;
  dropped: Readonly<Record<string, number>>;
}

/**
 * A new number of peers is logged only after this many reports in a row (about a minute), because peers appear one by
 * one after a start.
 */
const UNCHANGED_REPORTS_BEFORE_LOGGING = 12;

export interface ProbeTelemetryDeps {
  metrics: Metrics;
  logger: Logger;
  /** Whether all nodes are meant to use one secret from --probe-key-file. */
  sharesKey?: boolean;
  /** Returns true while the cluster expects another key of this node, so that no peer replies. */
  isKeyRefused?: () => boolean;
}

export class ProbeTelemetry {
  #lastReflectorTotals: ReflectorTotals = { answered: 0, dropped: {} };
  #scanBytes = 0;
  #scanError: string | undefined;
  #peerCountFingerprint = "";
  #loggedPeerCountFingerprint = "";
  #unchangedReports = 0;
  #hasWarnedOfKeyMismatch = false;

  constructor(private readonly deps: ProbeTelemetryDeps) {}

  onSamples(samples: readonly TargetSample[]): void {
    const { metrics } = this.deps;
    for (const { sample } of samples) {
      if (sample.outcome !== "duplicate" && sample.outcome !== "late") metrics.probesSent.inc();
      if (sample.outcome === "received") metrics.probeRtt.observe(sample.rttUs / 1e6);
      if (sample.outcome === "lost") metrics.probesLost.inc();
      if (sample.outcome === "discarded") metrics.probesDiscarded.inc();
      if (sample.outcome === "duplicate") metrics.probeDuplicates.inc();
      if ("reordered" in sample && sample.reordered) metrics.probeReordered.inc();
    }
  }

  /**
   * Updates the metrics from the prober's report. `nodeSummary` has the values that this node publishes, and is
   * undefined while nothing is probed.
   */
  onReport(
    nodeSummary: NodeSummary | undefined,
    links: ReturnType<SignedLinks["linked"]>,
    totals: ReflectorTotals,
  ): void {
    const { metrics } = this.deps;
    const { peersProbed = 0, peersAnswering = 0, jitterUs, lossRatio } = nodeSummary ?? {};
    metrics.probePeers.set(peersProbed);
    metrics.probePeersAnswering.set(peersAnswering);
    metrics.jitter.set(jitterUs && jitterUs / 1e6);
    metrics.lossRatio.set(lossRatio);
    this.#updateReflectorMetrics(totals);
    this.#logPeerCount(peersProbed, peersAnswering);
    const probed = links.filter(({ measured }) => measured.summary.sent > 0);
    metrics.setLinks(
      probed.map(({ peer, measured: { summary } }) => {
        const { sent, received, rtt, direction } = summary;
        // If the direction of the loss is unknown, it counts for both directions.
        const { forwardLost = sent - received, backwardLost = sent - received } = direction ?? {};
        return {
          peer: peer.name,
          lostTo: forwardLost / sent,
          lostFrom: backwardLost / sent,
          ...(rtt && { latencyS: rtt.p50Us / 1e6 }),
        };
      }),
    );
    for (const { peer, measured } of probed) {
      const { rtt } = measured.summary;
      if (peer.estimateUs !== undefined && rtt !== undefined)
        metrics.coordinateError.observe(Math.abs(peer.estimateUs - rtt.p50Us) / 1e6);
    }
  }

  onHostDelays(delaysUs: readonly number[]): void {
    for (const us of delaysUs) this.deps.metrics.hostDelay.observe(us / 1e6);
  }

  onScanTotals({ bytes = 0, error }: Partial<ProbeReport["scans"]> = {}): void {
    const { metrics, logger } = this.deps;
    metrics.scanBytes.inc(Math.max(0, bytes - this.#scanBytes));
    this.#scanBytes = bytes;
    if (error !== undefined && this.#scanError === undefined)
      logger.warn(
        { error },
        "links are not scanned: no socket could be opened. Check the limit on open files, and --probe-source-ports",
      );
    this.#scanError = error;
  }

  /** The scanner reports each peer at most once a day. */
  onRateLimit(node: string | undefined): void {
    this.deps.logger.info({ node }, "a peer limits the rate of probes: scanning it only at the slow pace for a day");
  }

  /** Logs how many peers are measured, once for each change that lasts. */
  #logPeerCount(peers: number, answering: number): void {
    const { logger } = this.deps;
    const isSilent = peers > 0 && answering === 0;
    if (isSilent && this.deps.isKeyRefused?.()) return;
    const found = `${peers} ${isSilent}`;
    this.#unchangedReports = found === this.#peerCountFingerprint ? this.#unchangedReports + 1 : 1;
    this.#peerCountFingerprint = found;
    if (this.#unchangedReports < UNCHANGED_REPORTS_BEFORE_LOGGING || found === this.#loggedPeerCountFingerprint) return;
    this.#loggedPeerCountFingerprint = found;
    if (isSilent)
      logger.warn(
        { peers },
        "no other host answers probes: check that the probe port is open between the hosts (UDP 8862)",
      );
    else if (peers === 0) logger.info({}, "no other sidecar to measure the network to");
    else logger.info({ peers }, "measuring the network to other hosts");
  }

  onCrash(error: Error, respawnMs: number): void {
    this.deps.metrics.proberRestarts.inc();
    this.#lastReflectorTotals = { answered: 0, dropped: {} };
    this.#scanBytes = 0;
    this.deps.logger.error({ err: error, respawnMs }, "the prober stopped unexpectedly: starting it again");
  }

  /**
   * Adds the increase of the reflector's counters to the metrics. The counters restart at 0 with the worker, but a
   * metric must not decrease.
   */
  #updateReflectorMetrics(totals: ReflectorTotals): void {
    const { metrics } = this.deps;
    metrics.reflectorAnswered.inc(Math.max(0, totals.answered - this.#lastReflectorTotals.answered));
    for (const [reason, count] of Object.entries(totals.dropped)) {
      metrics.reflectorDropped(reason, Math.max(0, count - (this.#lastReflectorTotals.dropped[reason] ?? 0)));
    }
    this.#lastReflectorTotals = totals;
    if (this.deps.sharesKey !== true || this.#hasWarnedOfKeyMismatch || !totals.dropped["bad-hmac"]) return;
    this.#hasWarnedOfKeyMismatch = true;
    this.deps.logger.warn(
      {},
      "a known host probes with another key: --probe-key-file must have the same content on all hosts",
    );
  }
}
