/**
 * Keeps an allocation on a client whose ports the other nodes reach, while Nomad could place its replacement on one whose
 * ports they do not. Consul checks an instance only from its own host, so such a replacement would look healthy.
 */
import { isRefusal } from "../../../agents/nomad/api.js";
import type { MovableGroup } from "../../../agents/nomad/steering/jobs.js";
import { isIbrlJob } from "../../../agents/nomad/steering/selection.js";
import type { Access, PortAccess } from "../../../beacon/diagnosis/reach/access.js";
import type { Clock } from "../../../runtime/clock.js";
import type { Ledger, LedgerAction } from "../ledger.js";
import type { StayReason } from "../moves/stay-reason.js";
import type { RankedClient } from "../ranks/rank.js";
import type { NodeCondition } from "../round/node-conditions.js";
import type { Candidate, ObservedJob } from "./candidates.js";
import { nameOf, policiesOf } from "./jobs/movable-groups.js";
import type { MovableJobs } from "./jobs/movable-jobs.js";
import { isKeptOff } from "./jobs/rendered-blocks.js";
import { reachableClients } from "./reach.js";
import type { ExcludedClients } from "./rebalance/excluded-clients.js";

export interface ClosedClientsDeps {
  excluded: Pick<ExcludedClients, "of">;
  jobs: Pick<MovableJobs, "get">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
}

/** What the leader assumes about one of a client's two ports. */
interface Port {
  access: Access;
  /** The monotonic time of the last result, or at which the leader began to await the first. */
  sinceMs: number;
}

type Client = Record<"host" | "containers", Port> & Pick<PortAccess, "isAccepted">;

/** A move waits this long for a first result. A result also lasts this long without a newer one, as during an update of IBRL. */
const MAX_WAIT_MS = 600_000;
const NOT_OFFERED: PortAccess = { host: "not-offered", containers: "not-offered", isAccepted: false };

export class ClosedClients {
  #byId = new Map<string, Client>();
  /** A move has no destination until Nomad has placed its replacement. */
  #recentMoves: readonly Pick<LedgerAction, "namespace" | "jobId" | "group" | "destination">[] = [];

  constructor(private readonly deps: ClosedClientsDeps) {}

  observe(conditions: Iterable<NodeCondition>, { moves, actions }: Pick<Ledger, "moves" | "actions">): void {
    const { clock } = this.deps;
    const byId = new Map<string, Client>();
    for (const { clientId, ports } of conditions) {
      if (clientId === undefined) continue;
      const last = this.#byId.get(clientId);
      const { host, containers } = ports ?? NOT_OFFERED;
      byId.set(clientId, {
        host: portAfter(last?.host, host, clock.monoMs()),
        containers: portAfter(last?.containers, containers, clock.monoMs()),
        isAccepted: (ports ?? last)?.isAccepted === true,
      });
    }
    this.#byId = byId;

    // The history lags a round behind the moves, and gets a move only after its stop.
    const stopped = actions.filter(({ destination, outcome }) => destination !== undefined || outcome === "moving");
    const begun = moves.filter((move) => !stopped.some(({ allocationId }) => allocationId === move.allocationId));
    this.#recentMoves = [...stopped, ...begun].filter(({ atMs }) => Math.abs(clock.nowMs() - atMs) < MAX_WAIT_MS);
  }

  /** Rejects with NomadError. */
  async reasonToStay(candidate: Candidate, observed: ObservedJob): Promise<StayReason | undefined> {
    const closed = await this.#choosable(candidate, observed, "closed");
    if (closed.length === 0) return undefined;
    const hasClosedContainers = ({ id }: RankedClient) => this.#portsOf(id).containers === "closed";
    const isContainers = isBridged(candidate.group) && closed.every(hasClosedContainers);
    return { code: "closed-client", nodes: closed.map(nameOf).sort(), isContainers };
  }

  /** A move that `hasBegun` does not wait for itself. Rejects with NomadError. */
  async reasonToWait(
    candidate: Candidate,
    observed: ObservedJob,
    hasBegun: boolean,
    signal: AbortSignal,
  ): Promise<StayReason | undefined> {
    const awaited = await this.#choosable(candidate, observed, "awaited");
    const untested = hasBegun ? [] : await this.#choosable(candidate, observed, "untested");
    const nodes = [...awaited.map(nameOf), ...(await this.#onTrial(untested.map(nameOf), signal))];
    return nodes.length === 0 ? undefined : { code: "untested-client", nodes: nodes.sort() };
  }

  /** Returns those of the nodes to which a recent move has brought a container that the peers will call, or may yet bring one. */
  async #onTrial(nodes: readonly string[], signal: AbortSignal): Promise<string[]> {
    const found = [];
    for (const { namespace = "", jobId = "", group = "", destination } of this.#recentMoves) {
      const reached = nodes.filter((node) => node === (destination ?? node));
      if (reached.length === 0) continue;
      const job = await this.deps.jobs.get({ namespace, jobId }, [], signal).catch((error: unknown) => {
        if (!isRefusal(error)) throw error;
      });
      if (job?.groups.get(group)?.dynamicPorts.some(({ isCallable }) => isCallable)) found.push(...reached);
    }
    return [...new Set(found)];
  }

  /**
   * Returns the clients with such an access that Nomad could choose, or none if the allocation has nothing to lose. A full
   * client counts too, because it can have room again at any moment.
   */
  async #choosable(
    candidate: Candidate,
    { job, clients, live }: ObservedJob,
    access: GroupAccess,
  ): Promise<RankedClient[]> {
    const { allocation, group, client: own } = candidate;
    if (group.dynamicPorts.length === 0 || isIbrlJob(job)) return [];
    const from = this.#portsOf(own.id);
    if (!this.#mayBeOpen(from, group)) return [];
    const [policy] = policiesOf(group);
    const isTaken = ({ id }: RankedClient) =>
      group.hasDistinctHosts && live.some((one) => one.clientId === id && one.group === allocation.group);
    const found = reachableClients(candidate, job, clients).filter((client) => {
      const to = this.#portsOf(client.id);
      if (client.id === own.id || to.isAccepted || accessAfterMove(from, to, group) !== access) return false;
      return !isTaken(client) && !(policy !== undefined && isKeptOff(client, group, policy));
    });
    const excluded = found.length === 0 ? undefined : await this.deps.excluded.of(job, allocation.group);
    return found.filter(({ id }) => !excluded?.has(id));
  }

  /** A client that awaits its result is probably like the others. */
  #mayBeOpen(ports: PortAccess, group: MovableGroup): boolean {
    const access = accessFor(ports, group);
    const isOpen = (id: string) => accessFor(this.#portsOf(id), group) === "open";
    return access === "open" || (access === "awaited" && this.#byId.keys().some(isOpen));
  }

  #portsOf(clientId: string): PortAccess {
    const client = this.#byId.get(clientId);
    if (client === undefined) return NOT_OFFERED;
    const current = ({ access, sinceMs }: Port) =>
      this.deps.clock.monoMs() - sinceMs < MAX_WAIT_MS ? access : "not-offered";
    return { host: current(client.host), containers: current(client.containers), isAccepted: client.isAccepted };
  }
}

/** Docker's published ports count too. */
function isBridged({ dynamicPorts }: MovableGroup): boolean {
  return dynamicPorts.some(({ isForwarded }) => isForwarded);
}

function isResult(access: Access): boolean {
  return access === "open" || access === "closed";
}

function portAfter(last: Port | undefined, access: Access, monoMs: number): Port {
  if (last === undefined || isResult(access)) return { access, sinceMs: monoMs };
  const isKept = isResult(last.access) ? monoMs - last.sinceMs < MAX_WAIT_MS : last.access === access;
  return isKept ? last : { access, sinceMs: monoMs };
}

/** Says whether the group's callers reach it on a client. A container's result says more than that of the sidecar's port. */
function accessFor({ host, containers }: PortAccess, group: MovableGroup): Access {
  return isBridged(group) && (isResult(containers) || host === "not-offered") ? containers : host;
}

/** A client is `untested` for a bridged group if only a move can give it a container that its peers call. */
type GroupAccess = Access | "untested";

function accessAfterMove(from: PortAccess, to: PortAccess, group: MovableGroup): GroupAccess {
  if (!isBridged(group) || isResult(to.containers)) return accessFor(to, group);
  // Docker's ports bypass a host firewall. If they do so on the allocation's client, a closed host port says nothing.
  const host = to.host === "closed" && from.host === "closed" ? "open" : to.host;
  if (host !== "closed" && to.containers === "awaited") return "awaited";
  return host === "open" ? "untested" : host;
}
