import type { WorkloadClient } from "../../features/placement/api/workload-client.js";
import { untilEnded } from "../../cli/command/daemon.js";
import { WorkloadCommand } from "../../cli/command/workload-command.js";
import { spawnRequest, workloadFlags } from "../../cli/flags/workload-flags.js";
import { whySpawned } from "../../cli/sources/kept-decision.js";
import { known, LogOutput, pick, printable } from "../../cli/terminal/printable.js";
import { placeText } from "../../cli/views/work/kept-decision.js";
import { systemClock } from "../../runtime/clock.js";
import type { WorkloadStatus } from "../../features/placement/workload-status.js";

const POLL_MS = 500;
/**
 * Errors are retried for this long. That is enough for a sidecar restart, a Nomad leader election, or moving a program
 * that could not start to another node.
 */
const PATIENCE_MS = 30_000;
const INTERRUPTED = 130;

export default class ClusterRun extends WorkloadCommand {
  static override summary = "Run a program once on the best node, and wait until it ends.";
  static override description =
    "Prints the program's output, and exits with its exit code. The program is a Nomad batch job. It is not started again if it fails, but it begins anew on another node if its node fails. " +
    "After Ctrl-C it continues.\n\n" +
    "For a service, use `cluster spawn`. docs/how-to/place-jobs.md lists the formats of --image-ref.";
  static override examples = this.usedWith(
    "--image-ref 'exec:///usr/bin/env?arg=date' --mem 64",
    "--image-ref backup:2 --policy nomad/policies/cost-optimized.json --request-id backup-monday",
  );
  static override flags = workloadFlags;

  async run() {
    const { flags } = await this.parse(ClusterRun);
    const request = await spawnRequest(flags, { batch: true });
    return this.call(flags, async (client, timeoutMs) => {
      const answer = await client.spawn(request, timeoutMs);
      const id = answer.id ?? "";
      const why = await whySpawned(answer, request.policy);
      this.logToStderr(printable(`${id} on ${answer.node ?? ""}${why === undefined ? "" : ` (${why})`}`));
      const again = `send the same command with --request-id ${answer.request_id ?? ""}`;
      const continues = `${id} continues. To wait for it again, ${again}. To stop it, run \`hypercore cluster stop ${id}\`.`;
      const last = await untilEnded((signal) => this.#wait(client, id, timeoutMs, signal)).catch((error: unknown) => {
        this.logToStderr(printable(error instanceof CutOutputError ? `${id} ${error.message}` : continues));
        throw error instanceof CutOutputError ? error.cause : error;
      });
      if (last === undefined) {
        this.logToStderr(printable(continues));
        process.exitCode = INTERRUPTED;
        return undefined;
      }
      if (last.status !== "ended") this.logToStderr(printable(`${id} ${placeText(last)}`));
      process.exitCode = last.exitCode ?? (last.status === "ended" ? 0 : 1);
      const { stdout, stderr } = this.jsonEnabled() ? await client.logs({ id }, timeoutMs) : {};
      return {
        schemaVersion: 1,
        id,
        ...known(pick(last, "node", "status", "exitCode", "reason", "decisionId")),
        stdout: stdout ?? "",
        stderr: stderr ?? "",
      };
    });
  }

  /**
   * Prints the program's output until it ends, and returns its final status, or undefined if the signal aborts. Brief
   * outages of the sidecar or Nomad are retried.
   */
  async #wait(
    client: WorkloadClient,
    id: string,
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<WorkloadStatus | undefined> {
    /** The map is keyed by allocation ID, because after a node failure the replacement's output is printed too. */
    const printed = new Map<string, LogOutput>();
    /** Holds the start time of the current series of failed calls. */
    let erringMs: number | undefined;
    let failedMs = Infinity;
    while (!signal.aborted) {
      /** This is set once the program has finished. */
      let over: WorkloadStatus | undefined;
      try {
        const now = await client.status(id, timeoutMs);
        const answeredMs = performance.now();
        if (now === undefined) throw new GoneError(`Nomad does not have ${id} any more`);
        failedMs = now.status === "failed" ? Math.min(failedMs, answeredMs) : Infinity;
        // A failure without an exit code means that the program could not start, and another node may still be tried.
        const hasFailed =
          now.status === "failed" && (now.exitCode !== undefined || answeredMs - failedMs > PATIENCE_MS);
        const isOver = now.status === "ended" || now.status === "stopped" || hasFailed;
        // While the program runs, a successful status call resets the timeout, so its log is retried indefinitely.
        if (isOver) over = now;
        else erringMs = undefined;
        const allocation = now.allocationId ?? "";
        const output = printed.get(allocation) ?? new LogOutput();
        const hasMore = allocation !== "" && !output.isWhole && (isOver || now.status === "running");
        if (isOver && (!hasMore || this.jsonEnabled() || now.exitCode === undefined)) return now;
        if (hasMore && !this.jsonEnabled()) {
          printed.set(allocation, output);
          await output.print(client.follow({ id: allocation, whole: true }, signal), signal);
          continue;
        }
      } catch (error) {
        erringMs ??= performance.now();
        if (error instanceof GoneError || performance.now() - erringMs > PATIENCE_MS)
          throw over === undefined ? error : new CutOutputError(over, error);
      }
      await systemClock.sleep(POLL_MS, signal);
    }
    return undefined;
  }
}

class GoneError extends Error {}

class CutOutputError extends Error {
  constructor({ exitCode }: WorkloadStatus, cause: unknown) {
    super(`ended with exit code ${exitCode ?? "unknown"}, but its output could not be read to the end.`, { cause });
  }
}
