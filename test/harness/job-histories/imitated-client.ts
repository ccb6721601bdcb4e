/** Imitates a Nomad client. It runs nothing, but reports each allocation as its release would behave. */
import { randomUUID } from "node:crypto";
import { eventually } from "../cluster.js";
import { goNow, type NomadRpc } from "../nomad-rpc.js";
import type { Outcome } from "./generate.js";

export interface Allocation {
  ID: string;
  JobID: string;
  JobVersion: number;
  NodeID: string;
  TaskGroup: string;
  DesiredStatus: string;
  ClientStatus: string;
  DeploymentStatus: { Healthy: boolean | null } | null;
}

/** The shortest delay of rescheduling has passed for a task that ended this long ago. */
const FAILED_AGO_MS = 60_000;
const CAPACITY = 100_000;

/** A busy server gives up signing a client's identity after a second. A real client then calls again too. */
const withRetries = (call: () => Promise<void>) => eventually(call, { timeoutMs: 120_000 });

export const isAwaitingHealth = ({ ClientStatus, DesiredStatus, DeploymentStatus }: Allocation) =>
  DesiredStatus === "run" && ClientStatus === "running" && typeof DeploymentStatus?.Healthy !== "boolean";

export class ImitatedClient {
  readonly id = randomUUID();
  readonly pool = "default";
  readonly #secret = randomUUID();
  #rank = 0;

  constructor(
    readonly name: string,
    readonly datacenter: string,
    /** An old client does not judge the health of a system job. */
    readonly isOld: boolean,
    private readonly rpc: NomadRpc,
  ) {}

  async join(): Promise<void> {
    await withRetries(() => this.rpc("Node.Register", { Node: this.#node("initializing") }));
    await withRetries(() => this.#call("Node.UpdateStatus", { NodeID: this.id, Status: "ready" }));
  }

  /** A real client also registers again when its metadata has changed. */
  async writeRank(): Promise<void> {
    this.#rank += 1;
    await withRetries(() => this.#call("Node.Register", { Node: this.#node("ready") }));
  }

  /** Takes the next step in the allocation's life, if one is due. */
  async tend(allocation: Allocation, outcome: Outcome, hasTimePassed: boolean): Promise<void> {
    const { ClientStatus, DesiredStatus } = allocation;
    if (ClientStatus !== "pending" && ClientStatus !== "running") return;
    if (DesiredStatus !== "run") return this.#report(allocation, "complete");
    if (outcome === "crashes") return this.#report(allocation, "failed", false);
    if (ClientStatus === "pending") return this.#report(allocation, "running");
    if (this.isOld || !isAwaitingHealth(allocation)) return;
    if (outcome === "misses its deadline") return this.#report(allocation, "running", false);
    if (outcome === "works" || hasTimePassed) await this.#report(allocation, "running", outcome !== "hangs");
  }

  #report({ ID, NodeID, TaskGroup }: Allocation, ClientStatus: string, Healthy?: boolean): Promise<void> {
    const task =
      ClientStatus === "running"
        ? { State: "running" }
        : { State: "dead", Failed: ClientStatus === "failed", FinishedAt: goNow(-FAILED_AGO_MS) };
    const health = Healthy !== undefined && !this.isOld && { DeploymentStatus: { Healthy, Timestamp: goNow() } };
    return this.#call("Node.UpdateAlloc", {
      Alloc: [{ ID, NodeID, TaskGroup, ClientStatus, TaskStates: { main: task }, ...health }],
    });
  }

  #call(method: string, request: object): Promise<void> {
    return this.rpc(method, { AuthToken: this.#secret, ...request });
  }

  #node(Status: string) {
    return {
      ID: this.id,
      SecretID: this.#secret,
      Name: this.name,
      Status,
      Datacenter: this.datacenter,
      NodePool: this.pool,
      Meta: { "unique.ibrl.rank.near": String(this.#rank) },
      Attributes: { "kernel.name": "linux", "nomad.version": this.isOld ? "1.10.5" : "1.11.3", "driver.exec": "1" },
      NodeResources: {
        Cpu: { CpuShares: CAPACITY, TotalCpuCores: 1, ReservableCpuCores: [0] },
        Memory: { MemoryMB: CAPACITY },
        Disk: { DiskMB: CAPACITY },
        Networks: [{ Mode: "host", Device: "lo" }],
      },
    };
  }
}
