/** Finds out how far each task has come, without running a command in the task. */
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { TaskAllocation } from "../../../agents/nomad/admin/jobs.js";

/** A task that is `waiting` waits for the upload of the program. */
export type TaskPhase = "waiting" | "verifying" | "unpacking" | "starting" | "healthy";

/** The start script in nomad/jobs/ creates these names in /local, or with a sticky disk in /tmp. The first match decides. */
const PHASE_OF_FILE: readonly (readonly [string, TaskPhase])[] = [
  ["amd64", "starting"],
  ["arm64", "starting"],
  ["waiting", "waiting"],
  ["unpacked", "unpacking"],
  ["program.tar", "verifying"],
];
const MAX_CONCURRENT_READS = 8;

export class TaskPhases {
  readonly #phases = new Map<string, TaskPhase | undefined>();

  constructor(
    private readonly nomad: Pick<NomadAdmin, "taskFiles" | "passesChecks">,
    private readonly hasStickyDisk: boolean,
  ) {}

  /** Returns undefined if the task's script has not begun, or if its client does not answer. */
  of(allocation: TaskAllocation | undefined): TaskPhase | undefined {
    return allocation && this.#phases.get(allocation.id);
  }

  async read(allocations: readonly TaskAllocation[]): Promise<void> {
    const open = allocations.filter((one) => !one.hasEnded && !(one.isTaskRunning && this.of(one) === "healthy"));
    await forEachConcurrently(open, MAX_CONCURRENT_READS, async (allocation) => {
      // Nomad forwards these calls to the client, which may have just gone.
      this.#phases.set(allocation.id, await this.#phaseOf(allocation).catch(() => undefined));
    });
  }

  async #phaseOf(allocation: TaskAllocation): Promise<TaskPhase | undefined> {
    const directory = this.hasStickyDisk && allocation.group === "sidecar" ? "tmp" : "local";
    const files = await this.nomad.taskFiles(allocation, directory);
    const phase = PHASE_OF_FILE.find(([file]) => files.includes(file))?.[1];
    const mayBeHealthy = phase === "starting" && allocation.isTaskRunning;
    return mayBeHealthy && (await this.nomad.passesChecks(allocation.id)) ? "healthy" : phase;
  }
}
