import type { WorkloadClient } from "../../features/pinned-workloads/api/workload-client.js";
import { runUntilInterrupted } from "../../cli/command/daemon.js";
import { WorkloadCommand } from "../../cli/placement/spawn/workload-command.js";
import { spawnRequest, workloadFlags } from "../../cli/placement/spawn/workload-flags.js";
import { explainSpawn } from "../../cli/placement/decisions/stored-decision.js";
import { undefinedToNull, ResumableLogPrinter, pick, printable } from "../../cli/terminal/printable.js";
import { printSpawnWarnings } from "../../cli/placement/spawn/spawn-view.js";
import { workloadStatusText } from "../../cli/placement/decisions/decision-view.js";
import { systemClock } from "../../runtime/clock.js";
import type { WorkloadStatus } from "../../features/pinned-workloads/workload-status.js";
import { CONTROLLER_TASK_HELP } from "../../cli/command/task-advice.js";

const STATUS_POLL_INTERVAL_MS = 500;
/**
 * Errors are retried for this long. That is enough for a sidecar restart, a Nomad leader election, or moving a program
 * that could not start to another node.
 */
const RETRY_TIMEOUT_MS = 30_000;
const EXIT_CODE_INTERRUPTED = 130;

export default class ClusterRun extends WorkloadCommand {
  static override summary = "Run a program once on the best node, and wait until it ends.";
  static override description =
    "The command prints the program's output and exits with the program's exit code. " +
    "The program runs as a Nomad batch job, and is not restarted if it fails. " +
    "If its node fails, the program starts from the beginning on another node. " +
    "Ctrl-C stops this command, but the program keeps running.\n\n" +
    "To run a service, use `cluster spawn`. docs/how-to/spawn-a-workload.md lists the formats of --image-ref." +
    CONTROLLER_TASK_HELP;
  static override examples = this.examplesWith(
    "--image-ref 'exec:///usr/bin/env?arg=date' --mem 64",
    "--image-ref backup:2 --policy cost-optimized --request-id backup-monday",
  );
  static override flags = workloadFlags;
  protected override readonly changesCluster = true;

  async run() {
    const { flags } = await this.parse(ClusterRun);
    const request = await spawnRequest(flags, { batch: true });
    return this.withWorkloadClient(flags, async (client, timeoutMs) => {
      const response = await client.spawn(request, timeoutMs);
      printSpawnWarnings(response);
      const id = response.id ?? "";
      const why = await explainSpawn(response, request.policy);
      this.logToStderr(printable(`${id} on ${response.node ?? ""}${why === undefined ? "" : ` (${why})`}`));
      const again = `send the same command with --request-id ${response.request_id ?? ""}`;
      const continues = `${id} continues. To wait for it again, ${again}. To stop it, run \`hypercore cluster stop ${id}\`.`;
      const last = await runUntilInterrupted((signal) => this.#followUntilDone(client, id, timeoutMs, signal)).catch(
        (error: unknown) => {
          this.logToStderr(printable(error instanceof TruncatedOutputError ? `${id} ${error.message}` : continues));
          throw error instanceof TruncatedOutputError ? error.cause : error;
        },
      );
      if (last === undefined) {
        this.logToStderr(printable(continues));
        process.exitCode = EXIT_CODE_INTERRUPTED;
        return undefined;
      }
      if (last.status !== "ended") this.logToStderr(printable(`${id} ${workloadStatusText(last)}`));
      process.exitCode = last.exitCode ?? (last.status === "ended" ? 0 : 1);
      const { stdout, stderr } = this.jsonEnabled() ? await client.logs({ id }, timeoutMs) : {};
      return {
        schemaVersion: 1,
        id,
        ...undefinedToNull(pick(last, "node", "status", "exitCode", "reason", "decisionId")),
        stdout: stdout ?? "",
        stderr: stderr ?? "",
      };
    });
  }

  /**
   * Prints the program's output until it ends, and returns its final status, or undefined if the signal aborts. Brief
   * outages of the sidecar or Nomad are retried.
   */
  async #followUntilDone(
    client: WorkloadClient,
    id: string,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<WorkloadStatus | undefined> {
    /** Keyed by allocation ID, because after a node failure the replacement's output is printed too. */
    const printed = new Map<string, ResumableLogPrinter>();
    /** Holds the start time of the current series of failed calls. */
    let errorsSinceMs: number | undefined;
    let failedSinceMs = Infinity;
    while (!signal.aborted) {
      /** The final status is set once the workload has finished. */
      let finalStatus: WorkloadStatus | undefined;
      try {
        const now = await client.status(id, timeoutMs);
        const respondedAtMs = performance.now();
        if (now === undefined) throw new WorkloadGoneError(`Nomad does not have ${id} any more`);
        failedSinceMs = now.status === "failed" ? Math.min(failedSinceMs, respondedAtMs) : Infinity;
        // A failure without an exit code means that the program could not start, and another node may still be tried.
        const hasFailed =
          now.status === "failed" && (now.exitCode !== undefined || respondedAtMs - failedSinceMs > RETRY_TIMEOUT_MS);
        const isOver = now.status === "ended" || now.status === "stopped" || hasFailed;
        // While the workload runs, each successful status call restarts the retry timeout, so reading its log is
        // retried indefinitely.
        if (isOver) finalStatus = now;
        else errorsSinceMs = undefined;
        const allocation = now.allocationId ?? "";
        const output = printed.get(allocation) ?? new ResumableLogPrinter();
        const hasMore = allocation !== "" && !output.isComplete && (isOver || now.status === "running");
        if (isOver && (!hasMore || this.jsonEnabled() || now.exitCode === undefined)) return now;
        if (hasMore && !this.jsonEnabled()) {
          printed.set(allocation, output);
          await output.print(client.follow({ id: allocation, whole: true }, signal), signal);
          continue;
        }
      } catch (error) {
        errorsSinceMs ??= performance.now();
        if (error instanceof WorkloadGoneError || performance.now() - errorsSinceMs > RETRY_TIMEOUT_MS)
          throw finalStatus === undefined ? error : new TruncatedOutputError(finalStatus, error);
      }
      await systemClock.sleep(STATUS_POLL_INTERVAL_MS, signal);
    }
    return undefined;
  }
}

class WorkloadGoneError extends Error {}

class TruncatedOutputError extends Error {
  constructor({ exitCode }: WorkloadStatus, cause: unknown) {
    super(`ended with exit code ${exitCode ?? "unknown"}, but its output could not be read to the end.`, { cause });
  }
}
