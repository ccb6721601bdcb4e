/** Gives clients what a task needs before it can start: its host volumes, and the uploaded program. */
import { forEachConcurrently } from "../../../base/for-each-concurrently.js";
import type { ClientDetails } from "../../../agents/nomad/admin/clients.js";
import type { NomadAdmin } from "../../../agents/nomad/admin/connect.js";
import type { SubmittedJob, TaskAllocation } from "../../../agents/nomad/admin/jobs.js";
import { NomadError } from "../../../agents/nomad/call.js";
import { programOf } from "../plan/installed.js";
import type { HeldClients } from "../held-clients.js";
import { PROGRAM_VOLUME, UPLOAD_VARIABLE } from "../names.js";
import { type Plan, volumesOf } from "../plan/plan.js";
import type { Upload } from "../program.js";
import { forgottenVolumesText, refusedWebSocketText } from "./obstacles.js";
import { updateVariable } from "./secrets.js";

/** The tasks run as the user `nobody`. */
const USER_ID = 65_534;
/** Each upload passes through a Nomad server. */
const MAX_CONCURRENT_CALLS = 4;
const HELD_OBSTACLE = "It gets no volume while a job with a failed or rejected update holds it.";
const NO_VOLUME = 3;
const HAS_PROGRAM = `[ -d /program ] || exit ${NO_VOLUME}; [ -e "/program/$0" ]`;
/**
 * $0 is the program's checksum, and $1 that of the compressed bytes. The program that the task runs stays until the next
 * upload, so that Nomad can revert an update. If the task still waits for its program, the newest program stays.
 * So does $2, the program of the healthy sidecars, which a client with a broken sidecar needs for its repair.
 */
const STORE_PROGRAM = `set -e
eval "kept=/program/\\$SHA256_$ARCH"
rm -f /program/*.part
[ -e "$kept" ] || for file in /program/*; do [ "$kept" -nt "$file" ] || kept=$file; done
for file in /program/*; do [ "$file" = "$kept" ] || [ "$file" = "/program/$2" ] || rm -f "$file"; done
cat > "/program/$0.part"
[ "$(sha256sum < "/program/$0.part")" = "$1  -" ] || { echo "the upload is damaged" >&2; exit 1; }
mv "/program/$0.part" "/program/$0"`;

export class Supply {
  /** The last failure on each client, by its ID. */
  readonly problems = new Map<string, string>();
  /** The problem that only the operator can solve, by the client's ID. */
  readonly obstacles = new Map<string, string>();
  hasUploaded = false;
  /** The volumes that this run has created, as the client's ID and the name. */
  readonly #created = new Set<string>();
  /** The clients that this run has asked to register again. */
  readonly #registered = new Set<string>();
  readonly #withVolumes = new Set<string>();
  readonly #withProgram = new Set<string>();

  constructor(
    private readonly nomad: NomadAdmin,
    private readonly held: HeldClients,
    private readonly plan: Plan,
    private readonly uploads: readonly Upload[],
    private readonly onUpload: (client: string, sizeBytes: number) => void,
    private readonly workingVersion?: SubmittedJob,
  ) {}

  hasVolumes(clientId: string): boolean {
    return this.#withVolumes.has(clientId);
  }

  awaitsVolumes(clientId: string): boolean {
    return !this.hasVolumes(clientId) && !this.obstacles.has(clientId);
  }

  hasProgram(clientId: string): boolean {
    return this.uploads.length === 0 || this.#withProgram.has(clientId);
  }

  /** Records that a task on this client has found the program. */
  noteProgram(clientId: string): void {
    this.#withProgram.add(clientId);
  }

  /**
   * Tells the controller job whether a task without the program should fail, so that Nomad tries another client. If too
   * few clients have the program, failing would be an endless loop, and the task waits instead.
   */
  async announce(): Promise<void> {
    if (this.uploads.length === 0) return;
    const supplied = this.plan.clients.wanted.filter(({ id }) => this.hasProgram(id)).length;
    const action = supplied >= Math.max(1, this.plan.controllers) ? "move" : "wait";
    await updateVariable(this.nomad, UPLOAD_VARIABLE, () => new Map([["without_program", action]]));
  }

  /** An ineligible client gets its volumes too, so that its sidecar can start when it takes work again. */
  async createVolumes(): Promise<void> {
    const { nomad, plan, uploads } = this;
    const names = volumesOf(plan.choices).filter((name) => name !== PROGRAM_VOLUME || uploads.length > 0);
    const pending = plan.clients.capable.filter(({ id, isReady }) => isReady && this.awaitsVolumes(id));
    const lacking = new Set<string>();
    const forgotten = new Map<string, string[]>();
    for (const name of names) {
      // A client reports a deleted dynamic volume for some seconds, so Nomad's list decides.
      const dynamic = pending.filter(({ volumes }) => volumes.get(name) !== "static");
      const listed = new Map(
        (dynamic.length === 0 ? [] : await nomad.volumes.named(name)).map((one) => [one.clientId, one]),
      );
      await forEachConcurrently(dynamic, MAX_CONCURRENT_CALLS, async (client) => {
        const state = await this.#provideVolume(client, name, listed.get(client.id));
        if (state !== "ready") lacking.add(client.id);
        if (state === "forgotten") forgotten.getOrInsert(client.id, []).push(name);
      });
    }
    for (const [id, volumes] of forgotten) this.obstacles.set(id, forgottenVolumesText(volumes));
    for (const { id } of pending) if (!lacking.has(id)) this.#withVolumes.add(id);
  }

  /** A volume is forgotten if its client holds on to it, while the servers list none of its name, or an earlier one. */
  async #provideVolume(
    { id, volumeIds }: ClientDetails,
    name: string,
    listed: { id: string; state: string } | undefined,
  ): Promise<"ready" | "pending" | "forgotten"> {
    const { nomad, plan } = this;
    const isForeign = plan.survey.foreignVolumes.some((one) => one.clientId === id && one.name === name);
    const reportedId = isForeign || this.#created.has(`${id} ${name}`) ? undefined : volumeIds.get(name);
    if (listed === undefined && (await this.held.isHeld(id))) {
      this.obstacles.set(id, HELD_OBSTACLE);
      return "pending";
    }
    if (listed === undefined) {
      const error = await this.#attempt(id, () =>
        nomad.volumes.create(name, id, USER_ID, { isShared: name === PROGRAM_VOLUME }),
      );
      if (error === undefined) this.#created.add(`${id} ${name}`);
      return reportedId !== undefined && error?.message.includes("already exists") ? "forgotten" : "pending";
    }
    if (reportedId !== undefined && reportedId !== listed.id) return "forgotten";
    if (listed.state === "unavailable" && volumeIds.has(name)) await this.#registerAgain(id, name);
    else if (listed.state === "unavailable") {
      const advice = `If the volume no longer exists on the client, run \`nomad volume delete -type host ${listed.id}\``;
      this.problems.set(id, `the client does not report the volume ${name}. ${advice}`);
    }
    return listed.state === "ready" ? "ready" : "pending";
  }

  /** After missed heartbeats, Nomad can leave a volume unavailable although its client reports it. */
  async #registerAgain(clientId: string, volume: string): Promise<void> {
    if (this.#registered.has(clientId)) return;
    if (await this.held.isHeld(clientId)) return void this.obstacles.set(clientId, HELD_OBSTACLE);
    if ((await this.#attempt(clientId, () => this.nomad.registerAgain(clientId))) !== undefined) return;
    this.#registered.add(clientId);
    this.problems.set(clientId, `Nomad still lists ${volume} as unavailable, although the client reports it`);
  }

  /**
   * Uploads to at most `limit` clients that lack the program, in the given order. Pass only tasks that will keep running,
   * because Nomad's executor can hang if a task exits while a command enters it.
   */
  async upload(allocations: readonly TaskAllocation[], limit = Infinity): Promise<void> {
    const clients = new Map(this.plan.clients.capable.map((client) => [client.id, client]));
    const targets = new Map<ClientDetails, TaskAllocation>();
    for (const allocation of allocations) {
      const { clientId, isWanted, isTaskRunning } = allocation;
      const client = clients.get(clientId);
      const isUsable = isWanted && isTaskRunning;
      if (client !== undefined && isUsable && !this.hasProgram(clientId) && !targets.has(client))
        targets.set(client, allocation);
    }
    // A client that has failed comes last, so that it cannot keep the others waiting.
    const queue = [...targets].sort(([a], [b]) => Number(this.problems.has(a.id)) - Number(this.problems.has(b.id)));
    await forEachConcurrently(queue.slice(0, limit), MAX_CONCURRENT_CALLS, async ([client, allocation]) => {
      const error = await this.#attempt(client.id, () => this.#uploadTo(client, allocation));
      if (!this.hasVolumes(client.id)) return;
      if (error?.code === "rejected") this.obstacles.set(client.id, refusedWebSocketText(error.message));
      else this.obstacles.delete(client.id);
    });
  }

  async #uploadTo(client: ClientDetails, { id, task }: TaskAllocation): Promise<void> {
    const upload = this.uploads.find(({ architecture }) => architecture === client.architecture);
    if (upload === undefined) return;
    const run = (script: string, args: string[] = [], input?: Buffer) =>
      this.nomad.execInTask({
        allocationId: id,
        task,
        command: ["/bin/sh", "-c", script, upload.sha256, ...args],
        input,
      });
    const found = await run(HAS_PROGRAM);
    // The allocations of a job that had a URL do not mount the program's volume.
    if (found.exitCode === NO_VOLUME) return;
    if (found.exitCode !== 0) {
      const { bytes, sha256 } = await upload.compressed();
      this.onUpload(client.name, bytes.length);
      const kept = programOf(this.workingVersion, client.architecture) ?? upload.sha256;
      const { exitCode, stderr } = await run(STORE_PROGRAM, [sha256, kept], bytes);
      if (exitCode !== 0)
        throw new NomadError("server", "exec", `the upload failed: ${stderr || `exit code ${exitCode}`}`);
      this.hasUploaded = true;
    }
    this.#withProgram.add(client.id);
  }

  /** One client's failure does not stop the others, and the next round tries again. */
  async #attempt(clientId: string, change: () => Promise<void>): Promise<NomadError | undefined> {
    try {
      await change();
      this.problems.delete(clientId);
      return undefined;
    } catch (error) {
      if (!(error instanceof NomadError)) throw error;
      this.problems.set(clientId, error.message);
      return error;
    }
  }
}
