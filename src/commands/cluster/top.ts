import { Flags } from "@oclif/core";
import { emitKeypressEvents, type Key } from "node:readline";
import type { Incident } from "../../beacon/incidents/incident.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { runUntilInterrupted, watch } from "../../cli/command/daemon.js";
import { EXIT, describeFailure } from "../../cli/command/failure.js";
import { PlainCommand } from "../../cli/command/plain-command.js";
import { failOnReasons } from "../../cli/listings/listing.js";
import { failOnFlag, parseIntervalMs, sourceFlags } from "../../cli/command/flags/flags.js";
import { readIncidents } from "../../cli/sources/incident-source.js";
import { findAndReplayDecision } from "../../cli/placement/decisions/stored-decision.js";
import { toPlacementSource } from "../../cli/sources/placement-source.js";
import { type ClusterSource, withSource, readWithVerdict } from "../../cli/sources/source.js";
import { Screen } from "../../cli/terminal/screen.js";
import { invalidKnownDateWarnings } from "../../cli/faults/outages.js";
import { INITIAL_TOP_STATE, handleKey, topDocument, topFrame, topText } from "../../cli/listings/top.js";
import { explanationText } from "../../cli/placement/decisions/decision-view.js";
import type { ClusterSnapshot } from "../../cli/faults/status-line.js";

/** Incidents are read less often than nodes, because with --consul each read fetches those of 30 days. */
const INCIDENTS_INTERVAL_MS = 30_000;

export default class ClusterTop extends PlainCommand {
  static override summary = "Show a live, full-screen view of the cluster's network.";
  static override description =
    "The status line at the top shows what is wrong, which node or link is affected, and since when. " +
    "Below it are the nodes, the links, the workloads, or the faults and incidents of the last 24 hours.\n\n" +
    "Select a row with the arrow keys. Press Enter to see a node's links, or why a workload runs on its node. " +
    "With --fail-on, or if the output is not a terminal, the command prints everything once and exits.";
  static override examples = this.examplesWith("", "--interval 2s", "| head -1", "--strict --json");
  static override flags = {
    ...sourceFlags,
    interval: Flags.string({
      summary: "Refresh interval, such as 500ms or 2s. A number without a unit means seconds.",
      helpValue: "TIME",
      default: "5s",
    }),
    strict: Flags.boolean({
      summary:
        "Print everything once, and exit with code 3 if Consul does not respond or if a node or link is bad. " +
        "This is the same as --fail-on bad.",
    }),
    ...failOnFlag,
  };

  async run() {
    const { flags } = await this.parse(ClusterTop);
    const refreshIntervalMs = parseIntervalMs(flags.interval);
    const failOn = flags["fail-on"] ?? (flags.strict ? "bad" : undefined);
    return withSource(flags, async (source) => {
      if (process.stdin.isTTY && process.stdout.isTTY && failOn === undefined && !this.jsonEnabled()) {
        await runUntilInterrupted((signal) => this.#runInteractive(refreshIntervalMs, source, signal));
        return undefined;
      }
      const stored = this.jsonEnabled() ? [] : readLastDay(source);
      const cluster = { ...(await readWithVerdict(source)), incidents: await stored };
      if (failOnReasons(failOn, cluster.verdict).length > 0) process.exitCode = EXIT.verification;
      this.log(topText(cluster));
      for (const line of invalidKnownDateWarnings(cluster.nodes)) this.logToStderr(line);
      return topDocument(cluster);
    });
  }

  async #runInteractive(refreshIntervalMs: number, source: ClusterSource, signal: AbortSignal): Promise<void> {
    const { stdin, stdout } = process;
    const screen = new Screen(stdout);
    const ending = new AbortController();
    signal.addEventListener("abort", () => ending.abort(), { once: true });
    let top = INITIAL_TOP_STATE;
    let cluster: ClusterSnapshot | undefined;
    let incidents: readonly Incident[] = [];
    let readFailure: string | undefined;
    const draw = (): void => {
      const shown = cluster;
      if (shown === undefined) return;
      screen.draw(() => {
        const size = { columns: stdout.columns, rows: stdout.rows, color: stdout.hasColors() };
        return topFrame(top, shown, size, readFailure);
      });
    };
    const onKey = (_: string | undefined, { sequence = "", ctrl, name }: Key): void => {
      if ((ctrl === true && name === "c") || (sequence === "q" && !top.isTyping)) return ending.abort();
      if (cluster === undefined) return;
      top = handleKey(top, sequence, cluster);
      if (sequence === "\r" && top.tab === "workloads" && top.detail !== undefined)
        void explain(top.detail.of, cluster.nodes);
      draw();
    };
    const explain = async (of: string, nodes: ClusterSnapshot["nodes"]): Promise<void> => {
      const text = await toPlacementSource(source)
        .then((placement) => findAndReplayDecision(of, placement, nodes, explanationText))
        .catch((error: unknown) => describeFailure(error, this.ctor).message);
      if (top.detail?.of === of) top = { ...top, detail: { of, text } };
      draw();
    };
    const show = (next: ClusterSnapshot): undefined => {
      [cluster, readFailure] = [{ ...next, incidents }, undefined];
      draw();
    };
    const showIncidents = (next: readonly Incident[]): undefined => {
      incidents = next;
      cluster &&= { ...cluster, incidents };
      draw();
    };
    const failed = (error: unknown): void => {
      readFailure = describeFailure(error, this.ctor).message;
      draw();
    };
    emitKeypressEvents(stdin);
    stdin.setRawMode(true);
    stdin.on("keypress", onKey);
    try {
      const read = (reading: AbortSignal): Promise<ClusterSnapshot> => readWithVerdict(source, reading);
      const readStored = (reading: AbortSignal) => readLastDay(source, reading);
      await Promise.all([
        watch({ intervalMs: refreshIntervalMs, read, show, failed }, ending.signal),
        watch({ intervalMs: INCIDENTS_INTERVAL_MS, read: readStored, show: showIncidents, failed }, ending.signal),
      ]);
    } finally {
      ending.abort();
      stdin.off("keypress", onKey);
      stdin.setRawMode(false);
      stdin.pause();
      screen.leave();
    }
  }
}

/** If the incidents cannot be read, the faults come from the nodes' records alone. */
async function readLastDay(source: ClusterSource, signal?: AbortSignal): Promise<readonly Incident[]> {
  return (await readIncidents(source, { sinceMs: Date.now() - DAY_MS }, signal)).incidents;
}
