/** Imitates a Nomad client. It runs nothing, but reports its allocations and registers their services in Consul. */
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { Workload } from "../../src/beacon/records/record.js";
import { CLIENT_RESOURCES, filler, type JobKind } from "./jobs.js";
import { goNow, type NomadRpc } from "../../test/harness/nomad-rpc.js";
import type { ServerApi } from "./servers.js";

const HEALTHY_AFTER_MS = 10_000;
const BATCH_RUN_MS = 20_000;
/** The time for which a real client collects updates of allocations before it sends them. */
const UPDATE_BATCH_MS = 200;
/** A real client tells the servers of new metadata after one to two times this delay. */
const METADATA_DELAY_MS = 5_000;

export interface Allocation {
  ID: string;
  NodeID: string;
  JobID: string;
  TaskGroup: JobKind;
  DesiredStatus: string;
}

export class ImitatedClient {
  readonly id = randomUUID();
  readonly name: string;
  readonly zone: string;
  readonly address: string;
  readonly running = new Map<string, Workload>();
  readonly healthy = new Set<string>();
  readonly finished = new Set<string>();
  readonly #secret = randomUUID();
  readonly #fingerprint = filler(50, "fingerprint.");
  readonly #startedAt = new Map<string, Buffer>();
  readonly #updates: object[] = [];
  #updatesSent = Promise.resolve();
  #meta: Record<string, string | null>;

  constructor(
    readonly number: number,
    private readonly rpc: NomadRpc,
    private readonly consul: ServerApi,
  ) {
    this.name = `node-${number}`;
    this.zone = "abc".charAt(number % 3);
    this.address = `127.1.${number >> 8}.${number & 255}`;
    this.#meta = { zone: this.zone };
  }

  async join(): Promise<void> {
    await this.rpc("Node.Register", { Node: this.#node("initializing") });
    await this.#call("Node.UpdateStatus", { NodeID: this.id, Status: "ready" });
  }

  /** Resolves when the servers know the change. Null removes a key. */
  async setMeta(change: Record<string, string | null>): Promise<void> {
    this.#meta = Object.fromEntries(Object.entries({ ...this.#meta, ...change }).filter(([, value]) => value !== null));
    await sleep(METADATA_DELAY_MS * (1 + Math.random()));
    await this.#call("Node.Register", { Node: this.#node("ready") });
  }

  async registerService(Service: { ID: string; Service: string; Tags?: unknown; Meta?: object }, CheckID: string) {
    const node = { ID: this.id, Node: this.name, Address: this.address, NodeMeta: { zone: this.zone } };
    const Check = { CheckID, Name: "alive", ServiceID: Service.ID, Status: "passing" };
    await this.consul.call("catalog/register", { ...node, Service, Check });
  }

  /** Takes each version of an allocation that the servers announce. */
  async onAllocation(allocation: Allocation): Promise<void> {
    const { ID: id, JobID: job, TaskGroup: kind, DesiredStatus } = allocation;
    if (DesiredStatus !== "run") return this.#end(allocation);
    if (this.#startedAt.has(id)) return;
    this.#startedAt.set(id, goNow());
    this.running.set(id, {
      id,
      job,
      namespace: "default",
      taskGroup: kind,
      status: "running",
      createdAtMs: Date.now(),
    });
    if (kind === "finished") return this.#end(allocation);
    await this.#report(allocation, "running");
    if (kind === "system") return;
    if (kind === "batch") return sleep(BATCH_RUN_MS).then(() => this.#end(allocation));
    await this.registerService({ ID: `_nomad-task-${id}`, Service: job }, `_nomad-check-${id}`);
    await sleep(HEALTHY_AFTER_MS);
    if (!this.running.has(id)) return;
    this.healthy.add(id);
    await this.#report(allocation, "running", { DeploymentStatus: { Healthy: true, Timestamp: goNow() } });
  }

  async #end(allocation: Allocation): Promise<void> {
    const { ID } = allocation;
    if (!this.running.delete(ID)) return;
    await this.#report(allocation, "complete");
    this.finished.add(ID);
    if (this.healthy.delete(ID))
      await this.consul.call("catalog/deregister", { Node: this.name, ServiceID: `_nomad-task-${ID}` });
  }

  #report({ ID, NodeID, TaskGroup }: Allocation, ClientStatus: "running" | "complete", more = {}): Promise<void> {
    const hasEnded = ClientStatus === "complete";
    const types = ["Received", "Task Setup", "Driver", "Started", ...(hasEnded ? ["Terminated"] : [])];
    const main = {
      State: hasEnded ? "dead" : "running",
      StartedAt: this.#startedAt.get(ID),
      Events: types.map((Type) => ({ Type, DisplayMessage: `${Type} by the imitated client`, Details: {} })),
      ...(hasEnded && { FinishedAt: goNow() }),
    };
    this.#updates.push({ ID, NodeID, TaskGroup, ClientStatus, TaskStates: { main }, ...more });
    const send = () => this.#call("Node.UpdateAlloc", { Alloc: this.#updates.splice(0) });
    if (this.#updates.length === 1) this.#updatesSent = sleep(UPDATE_BATCH_MS).then(send);
    return this.#updatesSent;
  }

  #call(method: string, request: object): Promise<void> {
    return this.rpc(method, { AuthToken: this.#secret, ...request });
  }

  #node(Status: string) {
    const { address } = this;
    const driver = (isUsable: boolean) => ({ Detected: isUsable, Healthy: isUsable });
    const Addresses = [{ Family: "ipv4", Alias: "default", Address: address }];
    return {
      ID: this.id,
      SecretID: this.#secret,
      Name: this.name,
      Status,
      Datacenter: "dc1",
      NodePool: "default",
      HTTPAddr: `${address}:4646`,
      Meta: this.#meta,
      Attributes: {
        ...this.#fingerprint,
        "driver.docker": "1",
        "driver.exec": "1",
        "kernel.name": "linux",
        "nomad.version": "1.11.3",
        "consul.version": "1.16.3",
        "consul.datacenter": "dc1",
        "unique.consul.name": this.name,
      },
      Drivers: {
        docker: driver(true),
        exec: driver(true),
        raw_exec: driver(false),
        java: driver(false),
        qemu: driver(false),
      },
      NodeResources: {
        Cpu: { CpuShares: CLIENT_RESOURCES.cpuMhz, TotalCpuCores: 1, ReservableCpuCores: [0] },
        Memory: { MemoryMB: CLIENT_RESOURCES.memoryMb },
        Disk: { DiskMB: 1_000_000 },
        Networks: [{ Mode: "host", Device: "eth0", IP: address, CIDR: `${address}/32`, MBits: 10_000 }],
        NodeNetworks: [{ Mode: "host", Device: "eth0", Addresses }],
      },
    };
  }
}
