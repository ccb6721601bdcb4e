/** Chooses the ports on which this client asks to be called, from its Nomad node and its allocations. */
import type { NodeAllocation, NomadNode } from "../../agents/nomad/api.js";
import { isIbrlJob } from "../../agents/nomad/steering/selection.js";
import { ADDRESS_RULE, compareStrings, sanitizeText } from "../../base/fields.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { MAX_OFFERED_CONTAINERS, type PortOffer } from "../../beacon/records/codecs/reach-codec.js";
import type { Clock } from "../../runtime/clock.js";
import type { Dial, Endpoint } from "./greeting.js";
import type { Listener } from "./listener.js";

export type OfferingNode = Pick<NomadNode, "allocationAddress" | "pool" | "datacenter" | "nodeClass">;
export type OfferingAllocation = Pick<
  NodeAllocation,
  | "id"
  | "namespace"
  | "jobId"
  | "source"
  | "clientStatus"
  | "desiredStatus"
  | "createdAtMs"
  | "endpoints"
  | "dynamicPorts"
>;

export interface OfferedPortsDeps {
  clock: Pick<Clock, "nowMs" | "monoMs">;
  dial: Dial;
  listener: Pick<Listener, "listenAt" | "endpoint">;
  /** The allocation and the dynamic port that Nomad gave to this sidecar. Undefined outside Nomad. */
  own: { allocationId: string; port: number } | undefined;
}

interface Container {
  id: string;
  port: number;
  /** Where the client itself reaches the port. */
  local: Endpoint;
}

/** A container that has stopped listening must leave the offer well before a caller reports it, which takes 30 s. */
const LOCAL_CHECK_INTERVAL_MS = 14_000;
const LOCAL_TIMEOUT_MS = 1_500;
/** A container that does not answer is tried less often from this age on, because it is no longer starting. */
const STARTING_MS = 120_000;
const SILENT_CHECK_INTERVAL_MS = 60_000;
/** A round tries at most this many containers besides the offered ones, beginning with the most overdue. */
const MAX_TRIES_PER_ROUND = 4;

/** A spawned workload has a name of IBRL's, but is a user's. */
const isUsers = (allocation: OfferingAllocation): boolean => !isIbrlJob(allocation) || allocation.source !== undefined;

export class OfferedPorts {
  #place: Pick<PortOffer, "address" | "group" | "sinceMs"> | undefined;
  /** The users' running allocations, oldest first, because those change least often. */
  #workloads: readonly OfferingAllocation[] = [];
  /** The results of local checks, by allocation ID. */
  readonly #checks = new Map<string, { answers: boolean; firstAtMs: number; nextAtMs: number }>();

  constructor(private readonly deps: OfferedPortsDeps) {}

  /** The address is the node's, because the sidecar's own allocation keeps the one that it was placed with. */
  async observe(node: OfferingNode, allocations: readonly OfferingAllocation[]): Promise<void> {
    const { clock, listener, own } = this.deps;
    const { allocationAddress: address = "", pool = "default", datacenter = "", nodeClass = "" } = node;
    const before = this.#place;
    const sinceMs = before?.address === address ? before.sinceMs : Math.round(clock.nowMs());
    const group = sanitizeText(`${pool}/${datacenter}/${nodeClass}`);
    this.#place = ADDRESS_RULE.test(address) ? { address, group, sinceMs } : undefined;
    this.#workloads = allocations
      .filter((one) => one.clientStatus === "running" && one.desiredStatus === "run" && isUsers(one))
      .sort((a, b) => a.createdAtMs - b.createdAtMs || compareStrings(a.id, b.id));

    // After a change of address, Nomad no longer reserves the number for the sidecar there.
    const isTaken = allocations.some(
      ({ id, clientStatus, endpoints }) =>
        id !== own?.allocationId &&
        (clientStatus === "pending" || clientStatus === "running") &&
        endpoints.some((one) => one.address === address && one.port === own?.port),
    );
    await listener.listenAt(
      this.#place === undefined || own === undefined || isTaken ? undefined : { address, port: own.port },
    );
  }

  /** Finds the oldest containers that answer on this host. One that does not answer here says nothing of the network. */
  async checkContainers(): Promise<void> {
    const { clock, dial } = this.deps;
    const containers = this.#containers();
    // The containers after the last offered one are not called.
    const last = containers.filter(({ id }) => this.#checks.get(id)?.answers).at(MAX_OFFERED_CONTAINERS - 1);
    const needed = last === undefined ? containers : containers.slice(0, containers.indexOf(last) + 1);
    const ids = new Set(needed.map(({ id }) => id));
    for (const id of this.#checks.keys()) if (!ids.has(id)) this.#checks.delete(id);

    const nowMs = clock.monoMs();
    const dueAtMs = ({ id }: Container) => this.#checks.get(id)?.nextAtMs ?? Number.MIN_SAFE_INTEGER;
    const due = needed.filter((container) => dueAtMs(container) <= nowMs);
    const offered = due.filter(({ id }) => this.#checks.get(id)?.answers);
    const others = due.filter((one) => !offered.includes(one)).sort((a, b) => dueAtMs(a) - dueAtMs(b));
    const check = async ({ id, local }: Container) => {
      const { what } = await dial(local, { awaitsLine: false, timeoutMs: LOCAL_TIMEOUT_MS });
      const answers = what === "connected";
      const { firstAtMs = nowMs } = this.#checks.get(id) ?? {};
      const silentMs = nowMs - firstAtMs < STARTING_MS ? 0 : SILENT_CHECK_INTERVAL_MS;
      this.#checks.set(id, { answers, firstAtMs, nextAtMs: nowMs + (answers ? LOCAL_CHECK_INTERVAL_MS : silentMs) });
    };
    await Promise.all([...offered, ...others.slice(0, MAX_TRIES_PER_ROUND)].map(check));
  }

  /** Returns the offer without what the client remembers of its results. Undefined until Nomad has named an address. */
  offer(): PortOffer | undefined {
    if (this.#place === undefined) return undefined;
    const ports = this.#workloads.flatMap(({ dynamicPorts }) => dynamicPorts);
    const containerPorts = this.#containers()
      .filter(({ id }) => this.#checks.get(id)?.answers)
      .slice(0, MAX_OFFERED_CONTAINERS)
      .map(({ port }) => port);
    const { endpoint } = this.deps.listener;
    return omitUndefined({
      ...this.#place,
      hostPort: endpoint?.address === this.#place.address ? endpoint.port : undefined,
      containerPorts: containerPorts.length === 0 ? undefined : containerPorts,
      usesHostPorts: ports.some(({ isForwarded }) => !isForwarded) || undefined,
      usesContainerPorts: ports.some(({ isForwarded }) => isForwarded) || undefined,
    });
  }

  /** Returns the ports of the containers that could be offered, whether they answer or not. */
  containerPorts(): number[] {
    return this.#containers().map(({ port }) => port);
  }

  #containers(): Container[] {
    return this.#workloads.flatMap(({ id, dynamicPorts }) => {
      const found = dynamicPorts.find(({ isCallable, address }) => isCallable && address === this.#place?.address);
      return found === undefined ? [] : { id, port: found.port, local: found.inner ?? found };
    });
  }
}
