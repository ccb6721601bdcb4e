/** Plays one history on a real Nomad server. The job has a datacenter of its own, with four imitated clients. */
import type { HistoryEvent, JobHistory, Outcome } from "./generate.js";
import { type Allocation, ImitatedClient, isAwaitingHealth } from "./imitated-client.js";
import type { LoneServer } from "./lone-server.js";

interface Release {
  outcome: Outcome;
  isRejected: boolean;
}

interface Job {
  Version: number;
  Stable: boolean;
  Priority: number;
  TaskGroups: { Count: number; Tasks: { Env: { RELEASE: string } | null }[] }[];
}

const CLIENTS = 4;
const SECOND_NS = 1e9;
/** No timer of this length ends during a test. */
const HOUR_NS = 3_600 * SECOND_NS;
const GOOD_RELEASE: Release = { outcome: "works", isRejected: false };

const releaseNumberOf = ({ TaskGroups }: Job) => Number(TaskGroups[0]?.Tasks[0]?.Env?.RELEASE);
const isGood = ({ outcome, isRejected }: Release) => !isRejected && (outcome === "works" || outcome === "is slow");
const isRunning = (one: Allocation) => one.DesiredStatus === "run" && one.ClientStatus === "running";

export class PlayedJob {
  readonly id: string;
  readonly clients: readonly ImitatedClient[];
  allocations: readonly Allocation[] = [];
  readonly #releases: [Release, ...Release[]];
  /** A revert and a change in place give the same release a new version. */
  readonly #releaseByVersion = new Map<number, Release>();
  #wasInterrupted = false;
  #wanted: Release;
  /** Nomad never places a release if its deployment has adopted the last one's canary, on a draining client. */
  #isUnplaced = false;
  #drained: ImitatedClient | undefined;
  /** The IDs of the allocations whose health deadline or `min_healthy_time` has passed. */
  #aged = new Set<string>();

  constructor(
    readonly history: JobHistory,
    private readonly server: LoneServer,
  ) {
    this.id = history.name;
    this.#wanted = { outcome: history.first ?? "works", isRejected: false };
    this.#releases = [this.#wanted];
    const isOld = (index: number) => history.shape.hasOldClient && index === CLIENTS - 1;
    this.clients = Array.from(
      { length: CLIENTS },
      (_, i) => new ImitatedClient(`node-${i}`, this.id, isOld(i), server.dial()),
    );
  }

  /** The one update that repairs a first release counts too. */
  get haveAllUpdatesSucceeded(): boolean {
    const releases = this.#releases.length === 2 ? [this.#wanted, ...this.#releases.slice(1)] : this.#releases;
    return !this.#wasInterrupted && !this.#isUnplaced && releases.every(isGood);
  }

  /**
   * Without a deployment, Nomad halts a system job's rolling update after the first client. Nor does anything tell a slow
   * release from one that hangs, until a client has judged it.
   */
  get isOutcomeOpen(): boolean {
    const { type, maxParallel, hasUpdateInJob, hasOldClient } = this.history.shape;
    // Nomad makes no deployment for a system job after one that has failed.
    if (maxParallel > 0 && !hasOldClient && isGood(this.#releases[0])) return false;
    const isRolling = type === "system" && (maxParallel > 0 || !hasUpdateInJob);
    const versions = new Set(this.allocations.filter(isRunning).map(({ JobVersion }) => JobVersion));
    const isJudged = ({ NodeID }: Allocation) => !this.#clientOf(NodeID).isOld;
    return (isRolling && versions.size > 1) || this.allocations.some((one) => isAwaitingHealth(one) && isJudged(one));
  }

  async start(): Promise<void> {
    await Promise.all(this.clients.map((client) => client.join()));
    await this.server.api("jobs", { Job: this.#job(0) });
    if (this.history.events.some((event) => typeof event === "string" && event.startsWith("drain")))
      await this.server.api("jobs", { Job: this.#batchJob() });
  }

  async apply(event: HistoryEvent): Promise<void> {
    const { id } = this;
    const { api } = this.server;
    const job = await api<Job>(`job/${id}`);
    const drained = `node/${this.clients[0]?.id}/drain`;
    if (typeof event === "object") {
      this.#wanted = { outcome: event.update, isRejected: false };
      const number = this.#releases.push(this.#wanted) - 1;
      return api("jobs", { Job: this.#job(number) });
    }
    switch (event) {
      case "update in place":
        return api("jobs", { Job: { ...job, Stable: false, Priority: job.Priority + 1 } });
      case "scale":
        if (this.history.shape.type === "system") return;
        return this.#attempt(`job/${id}/scale`, {
          Target: { Group: "web" },
          Count: (job.TaskGroups[0]?.Count ?? 0) + 1,
        });
      case "revert":
        this.#wanted = this.#releases[0];
        return this.#attempt(`job/${id}/revert`, { JobID: id, JobVersion: 0 });
      case "time passes":
        this.#aged = new Set(this.allocations.map(({ ID }) => ID));
        return;
      case "drain":
      case "drain, but keep system jobs":
        this.#drained = this.clients[0];
        // The next check can see the drain's effect before the clients are tended.
        this.#isUnplaced ||= this.#lacksWantedRelease();
        return api(drained, { DrainSpec: { Deadline: HOUR_NS, IgnoreSystemJobs: event !== "drain" } });
      case "drain ends":
        return this.#attempt("jobs", { Job: { ...this.#batchJob(), Stop: true } });
      case "make eligible":
        return api(drained, { DrainSpec: null, MarkEligible: true });
      default:
        return this.#changeDeployment(event, job);
    }
  }

  /** Lets the clients react to the job's allocations, and to those of its batch job. */
  async tend(all: readonly Allocation[]): Promise<void> {
    this.allocations = all.filter(({ JobID }) => JobID === this.id);
    const ofBatchJob = all.filter(({ JobID }) => JobID === this.#batchJob().ID);
    for (const one of ofBatchJob) await this.#clientOf(one.NodeID).tend(one, "is slow", false);
    const tendOne = async (one: Allocation) => {
      const client = this.#clientOf(one.NodeID);
      let { outcome } = await this.#releaseOf(one);
      if (outcome === "crashes on most clients") outcome = client === this.clients[1] ? "works" : "crashes";
      await client.tend(one, outcome, this.#aged.has(one.ID));
    };
    await Promise.all(this.allocations.map(tendOne));
    this.#isUnplaced = this.#lacksWantedRelease();
  }

  /** A drain can take the only allocation of a halted repair, which then looks like one that has crashed. */
  #lacksWantedRelease(): boolean {
    const placed = isGood(this.#releases[0])
      ? this.allocations
      : this.allocations.filter((one) => one.TaskGroup === "web" && isRunning(one) && one.NodeID !== this.#drained?.id);
    return placed.every(({ JobVersion }) => this.#releaseByVersion.get(JobVersion) !== this.#wanted);
  }

  /**
   * Returns the harm that lies between `before` and the present. Nomad's update skips a draining client. Any later
   * evaluation gives that client a good release too, which is no harm. Nor is it one to finish Nomad's own revert of a
   * system job, which gets no deployment, and can leave a later release on some clients, or to replace an
   * allocation that Nomad has found unhealthy.
   */
  async harmSince(before: readonly Allocation[]): Promise<string | undefined> {
    const now = await this.server.api<Allocation[]>(`job/${this.id}/allocations`);
    const job = await this.server.api<Job>(`job/${this.id}`);
    const release = this.#releases[releaseNumberOf(job)] as Release;
    const outdated = before.filter((one) => isRunning(one) && one.JobVersion < job.Version);
    const isReverted = (version: number) =>
      this.#releases.indexOf(this.#releaseByVersion.get(version) ?? release) > releaseNumberOf(job);
    const isLeftOver = ({ NodeID, JobVersion, DeploymentStatus }: Allocation) =>
      NodeID === this.#drained?.id || DeploymentStatus?.Healthy === false || (job.Stable && isReverted(JobVersion));
    const mayStop = isGood(release) ? outdated.filter(isLeftOver) : [];
    const stopped = before.filter(
      (one) => isRunning(one) && !mayStop.includes(one) && now.find(({ ID }) => ID === one.ID)?.DesiredStatus !== "run",
    );
    if (stopped.length > 0)
      return `stops ${stopped.length} of version ${stopped[0]?.JobVersion}, with version ${job.Version} current`;
    const started = now.filter((one) => one.JobVersion === job.Version && before.every(({ ID }) => ID !== one.ID));
    const isUnwanted = release.isRejected || (!isGood(release) && outdated.length > 0);
    return started.length > 0 && isUnwanted ? `starts ${started.length} of version ${job.Version}` : undefined;
  }

  async #changeDeployment(event: "reject" | "pause" | "resume" | "promote", job: Job): Promise<void> {
    const deployment = await this.server.api<{ ID: string; Status: string } | null>(`job/${this.id}/deployment`);
    if (deployment?.Status !== "running" && deployment?.Status !== "paused") return;
    const DeploymentID = deployment.ID;
    if (event === "promote") return this.#attempt(`deployment/promote/${DeploymentID}`, { DeploymentID, All: true });
    if (event === "reject") {
      const number = releaseNumberOf(job);
      // An operator can also reject a change in place, which does not make the first release a bad one.
      if (number > 0) (this.#releases[number] as Release).isRejected = true;
      else this.#wasInterrupted = true;
      return this.#attempt(`deployment/fail/${DeploymentID}`, { DeploymentID });
    }
    this.#wasInterrupted ||= event === "pause";
    return this.#attempt(`deployment/pause/${DeploymentID}`, { DeploymentID, Pause: event === "pause" });
  }

  /** The generator does not know the job's state, so Nomad refuses some events, such as the promotion of a failed canary. */
  async #attempt(path: string, body: object): Promise<void> {
    await this.server.api(path, body).catch(() => {});
  }

  async #releaseOf({ ID, JobVersion, TaskGroup }: Allocation): Promise<Release> {
    if (TaskGroup !== "web") return GOOD_RELEASE;
    if (!this.#releaseByVersion.has(JobVersion)) {
      const { Job } = await this.server.api<{ Job: Job }>(`allocation/${ID}`);
      this.#releaseByVersion.set(Job.Version, this.#releases[releaseNumberOf(Job)] as Release);
    }
    // The allocation can have got a later version in place since it was listed.
    return this.#releaseByVersion.get(JobVersion) ?? { outcome: "is slow", isRejected: false };
  }

  #clientOf(id: string): ImitatedClient {
    return this.clients.find((client) => client.id === id) as ImitatedClient;
  }

  #job(release: number) {
    const { type, hasSecondGroup, maxParallel, hasCanaries, autoReverts, ...shape } = this.history.shape;
    const isSystem = type === "system";
    const Update = {
      MaxParallel: maxParallel,
      // A system job's canaries are a percentage.
      Canary: hasCanaries ? (isSystem ? 25 : 1) : 0,
      AutoRevert: autoReverts,
      ProgressDeadline: shape.hasProgressDeadline ? HOUR_NS : 0,
    };
    const ReschedulePolicy = shape.hasLimitedRescheduling
      ? { Unlimited: false, Attempts: 2, Interval: 24 * HOUR_NS, Delay: 5 * SECOND_NS, DelayFunction: "constant" }
      : { Unlimited: true, Delay: HOUR_NS, MaxDelay: HOUR_NS };
    const group = (Name: string, number: number) => ({
      Name,
      Update,
      Tasks: [{ Name: "main", Driver: "exec", Env: { RELEASE: String(number) } }],
      ...(!isSystem && { Count: 3, ReschedulePolicy }),
      ...(this.#releases[number]?.outcome === "fits nowhere" && { Constraints: [onClient("no-such-node")] }),
    });
    const TaskGroups = [group("web", release), ...(hasSecondGroup ? [group("cache", 0)] : [])];
    return { ID: this.id, Type: type, Datacenters: [this.id], TaskGroups, ...(shape.hasUpdateInJob && { Update }) };
  }

  /** A drain lasts until the client's batch jobs have ended. */
  #batchJob() {
    const TaskGroups = [{ Name: "backup", Tasks: [{ Name: "main", Driver: "exec" }] }];
    return {
      ID: `${this.id}-backup`,
      Type: "batch",
      Datacenters: [this.id],
      Constraints: [onClient("node-0")],
      TaskGroups,
    };
  }
}

const onClient = (RTarget: string) => ({ LTarget: "${node.unique.name}", Operand: "=", RTarget });
