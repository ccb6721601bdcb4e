/** Stops a job of the install. */
import { undefinedOnError } from "../../../agents/agent-error.js";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { Clock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";

/** Nomad can take a minute or more to find that a client which was just switched off is down. */
const STOP_TIMEOUT_MS = 120_000;
const POLL_INTERVAL_MS = 1_000;

/** Resolves when no task of the job runs, because a task needs its tokens to leave the cluster. */
export async function purgeJob(nomad: NomadAdmin, jobId: string, clock: Pick<Clock, "monoMs" | "sleep">) {
  await undefinedOnError("not-found", nomad.stop(jobId, { purge: true }));
  const deadlineMs = clock.monoMs() + STOP_TIMEOUT_MS;
  for (;;) {
    const running = (await nomad.taskAllocations(jobId)).find(({ hasEnded }) => !hasEnded);
    if (running === undefined) return;
    if (clock.monoMs() > deadlineMs)
      throw new CommandError("timeout", `The allocation ${running.id} of ${jobId} still runs. Run the command again.`);
    await clock.sleep(POLL_INTERVAL_MS);
  }
}
