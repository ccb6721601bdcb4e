/** Stops a job of the install. */
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { Clock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";

/** Nomad can take a minute or more to find that a client which was just switched off is down. */
const STOP_TIMEOUT_MS = 120_000;
const POLL_INTERVAL_MS = 1_000;

/** Resolves when no task of the job runs, because a task needs its tokens to leave the cluster. */
export async function purgeJob(nomad: NomadAdmin, jobId: string, clock: Pick<Clock, "monoMs" | "sleep">) {
  if ((await nomad.submittedJob(jobId)) === undefined) return;
  // A purge also deletes the allocations at once, which would hide that their tasks still run.
  await nomad.stop(jobId);
  const deadlineMs = clock.monoMs() + STOP_TIMEOUT_MS;
  for (;;) {
    const running = (await nomad.taskAllocations(jobId)).find(({ hasEnded }) => !hasEnded);
    if (running === undefined) return nomad.stop(jobId, { purge: true });
    if (clock.monoMs() > deadlineMs)
      throw new CommandError(
        "timeout",
        `The allocation ${running.id} of ${jobId} is still running. Run the command again.`,
      );
    await clock.sleep(POLL_INTERVAL_MS);
  }
}
