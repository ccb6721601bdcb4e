/**
 * Runs placement leaders with --nomad-eligibility in virtual time, against a model of Nomad's clients and allocations.
 * test/integration/nomad-secured.test.ts checks that the real Nomad behaves like this model.
 */
import { Registry } from "prom-client";
import { ConsulError, type NodeCheck } from "../../src/agents/consul/api.js";
import { NomadError } from "../../src/agents/nomad/api.js";
import { steeringCalls, type NomadSteering } from "../../src/agents/nomad/steering/calls.js";
import type { NomadClient } from "../../src/agents/nomad/steering/clients.js";
import { NO_SELECTION, selectJob } from "../../src/agents/nomad/steering/selection.js";
import type { StuckJob } from "../../src/agents/nomad/steering/stuck-job.js";
import { RoundLoop, type RoundLoopDeps } from "../../src/features/steering/round-loop.js";
import { MovePlanner } from "../../src/features/steering/planner/move-planner.js";
import { HealthReader } from "../../src/features/steering/health/health-reader.js";
import { Marker } from "../../src/features/steering/moves/marks/marker.js";
import { DependentJobs } from "../../src/features/steering/moves/dependent-jobs.js";
import {
  type Rank,
  type RankScope,
  type Side,
  SIDES,
  WITHIN_EACH_POOL,
} from "../../src/features/steering/ranks/rank.js";
import type { TargetState } from "../../src/features/steering/ranks/target-moves.js";
import type { NodeCondition } from "../../src/features/steering/round/node-conditions.js";
import { readLedger } from "../../src/features/steering/ledger.js";
import { createSteeringMetrics } from "../../src/features/steering/metrics.js";
import { KvStore } from "./kv-store.js";
import { ModelMarks } from "./model-marks.js";
import { guardOf } from "./stuck-jobs.js";
import { VirtualTime } from "./virtual-time.js";

export interface ModelAllocation {
  id: string;
  name: string;
  clientId: string;
  group: string;
  jobVersion: number;
  isLive: boolean;
  /** Nomad has judged the allocation as healthy. Otherwise it has not judged it yet. */
  isHealthy: boolean;
  /** True if Nomad's registry lacks the allocation. */
  isDeregistered?: boolean;
  /** These fields replace the allocation's own, in the format of Nomad's JSON API. */
  fields?: object;
  /** Each check's status in Consul's terms. By default, there is one passing check named "http". */
  checks?: Record<string, NodeCheck["status"]>;
  /** The checks of each registered service. By default, there is one service named "web", which has `checks`. */
  services?: Record<string, Record<string, NodeCheck["status"]>>;
  /** The tags of each registered service. */
  tags?: string[];
}

interface ModelJob {
  /** True if the job's meta has ibrl_leave_bad_hosts = "true". */
  hasMeta: boolean;
  hasRoom: boolean;
  /** Only these clients have room. By default, `hasRoom` applies to all. */
  fitsOn?: (clientId: string) => boolean;
  followsRanks?: boolean;
  /** The value of ibrl_rebalance. */
  rebalance?: string;
  /** Replacements start on this node. The default is node 1. */
  replacesOnNode?: number;
  count: number;
  version: number;
  /** The status of the latest deployment. */
  deployment?: string;
  /** The group that the deployment lists. The default is the job's own, "web". */
  deployedGroup?: string;
  /** A further group of the deployment, for which Nomad finds no node. */
  unplacedGroup?: string;
  /** Added to the task group, in the format of Nomad's JSON API. */
  group?: object;
  /** Fields that are added to the job, or replace its own. */
  fields?: object;
  allocations: ModelAllocation[];
}

/** A side is unconfirmed if Nomad shows it, but the leader has no current evidence for it. */
export type ModelSide = Side | `unconfirmed ${Side}` | "none";

/** Models a cluster in which node `n` is the Consul node `node-n` with the Nomad client `client-n`. */
export class EligibilityModel {
  readonly time = new VirtualTime(1_795_464_000_000);
  readonly kv = new KvStore();
  readonly hosts = new Map<string, NodeCondition>();
  readonly clients = new Map<string, NomadClient>();
  readonly jobs = new Map<string, ModelJob>();
  /** Node `n` has the rank at index `n - 1` by the policy "near". The list is undefined while the view is stale. */
  ranks: Rank[] | undefined;
  /** Node `n` has the side at index `n - 1`. */
  sides: readonly ModelSide[] = [];
  /** The numbers of the nodes with a borrowed rank. Their entry in `ranks` must be 5. */
  borrowerNodes: number[] = [];
  /** The rank that Nomad still shows for each held node. */
  readonly heldRanks = new Map<number, Rank>();
  /** The numbers of the nodes that fail every constraint. */
  excludedNodes: number[] = [];
  scope: Partial<RankScope> = {};
  /** The target of the policy "near" is undefined while it is missing. */
  target: TargetState | undefined = { id: "first", isFollowedQuickly: false };
  areWritesBehind = false;
  selection = NO_SELECTION;
  readonly pause = { isPaused: false, allowsMoves: async (): Promise<boolean> => !this.pause.isPaused };
  mayReadServices = true;
  readonly marks = new ModelMarks(() => this.#allocations().flatMap(servicesOf));
  /** The stuck jobs, or the error with which their check fails. */
  stuckJobs: StuckJob[] | NomadError = [];
  readonly guard = guardOf(this, this.time);
  /** The Consul agents of these nodes have died. */
  readonly deadAgents = new Set<string>();
  /** The Consul nodes that have a check with a warning. */
  readonly warningNodes = new Set<string>();
  /** The IDs of the clients that each plan for a move to a better rank has asked about. */
  readonly plannedOn: (readonly string[])[] = [];
  /** The model logs each call that changed something in Nomad here. */
  readonly calls: string[] = [];
  readonly log: string[] = [];
  readonly errors: unknown[] = [];
  /** Set one of these to false to simulate its outage. */
  readonly answers = { consul: true, view: true, nomad: true };
  /** A request fails with the error code that it has here. The keys are like "read client-3" and "plan shop". */
  readonly failures = new Map<string, NomadError["code"]>();
  /** These hooks run before and after each change in Nomad. If a hook throws, the call fails with that error. */
  beforeCall: () => void = () => {};
  afterCall: () => void = () => {};
  readonly registry = new Registry();
  readonly #metrics = createSteeringMetrics(this.registry);
  #leader: object | undefined;
  #index = 1;

  constructor(size: number) {
    for (let n = 1; n <= size; n++) {
      this.setNode(n, "good");
      const client = { id: `client-${n}`, consulNode: `node-${n}`, consulDatacenter: "dc1", lastDrain: "", index: 1 };
      const state = { isReady: true, isEligible: true, isDraining: false, changes: [] };
      this.clients.set(client.id, {
        ...client,
        ...state,
        name: `node-${n}`,
        properties: new Map(),
        pool: "default",
        datacenter: "dc1",
      });
    }
  }

  setNode(n: number, condition: NodeCondition["condition"], clientId = `client-${n}`): void {
    this.hosts.set(`node-${n}`, { condition, clientId, finding: `node-${n} loses packets.` });
  }

  client(n: number): NomadClient {
    return this.clients.get(`client-${n}`) as NomadClient;
  }

  get ineligibleNodes(): number[] {
    return [...this.clients.values()].flatMap(({ id, isEligible }) => (isEligible ? [] : Number(id.slice(7))));
  }

  async ledger() {
    return (await readLedger(this.kv, "dc1")).ledger;
  }

  /** Returns the distinct codes of the reasons why allocations have not followed their ranks. */
  async stayCodes(): Promise<(string | undefined)[]> {
    return [...new Set((await this.ledger()).following?.stays.map(({ code }) => code))];
  }

  async actions(): Promise<string[]> {
    return (await this.ledger()).actions.map(({ node, what, isDryRun }) => `${isDryRun ? "dry " : ""}${node} ${what}`);
  }

  passSeconds(seconds: number): Promise<void> {
    return this.time.pass(seconds * 1_000);
  }

  /** Changes a client's eligibility. As in Nomad, setting the current value again records no change. */
  setEligible(client: NomadClient, isEligible: boolean): void {
    if (client.isEligible === isEligible) return;
    Object.assign(client, { isEligible, index: ++this.#index });
    client.changes = [...client.changes, { isEligible, index: client.index, atMs: this.time.nowMs() }];
  }

  /** Drains a client instantly, which leaves it ineligible. */
  drainNode(n: number): void {
    Object.assign(this.client(n), { isEligible: false, lastDrain: String(this.time.nowMs()), index: ++this.#index });
  }

  /** Adds a job with one task group and a healthy allocation on each of the given nodes. */
  addJobOnNodes(id: string, onNodes: readonly number[], options: Partial<ModelJob> = {}): ModelJob {
    const allocations = onNodes.map((n, i) => allocationOn(`${id}-${i}`, n));
    const job = { hasMeta: true, hasRoom: true, count: onNodes.length, version: 0, allocations, ...options };
    this.jobs.set(id, job);
    return job;
  }

  /** Simulates a crash of the leader, which then takes no further action. */
  killLeader(): void {
    this.#leader = undefined;
  }

  /** Makes a new sidecar the leader. Returns a function that shuts it down gracefully. */
  startLeader(mode: RoundLoopDeps["mode"] = "on", more: Partial<RoundLoopDeps> = {}): () => Promise<void> {
    const self = (this.#leader = {});
    const consul = <T>(call: () => Promise<T>) =>
      this.answers.consul ? call() : Promise.reject(new ConsulError("no-leader", "kv", "No cluster leader"));
    const log = (fields: unknown, message?: string) => void this.log.push(`${message} ${JSON.stringify(fields)}`);
    const stopping = new AbortController();
    const parts = { ...this.#plannerAndMarker(), ...more };
    parts.marker.takeOver();
    const ended = new RoundLoop({
      metrics: this.#metrics,
      mode,
      guard: this.guard,
      consul: {
        kvGet: (key) => consul(() => this.kv.kvGet(key)),
        kvPut: (key, value, options) => consul(() => this.kv.kvPut(key, value, options)),
      },
      nomad: this.nomad(),
      health: this.health(),
      pause: this.pause,
      clock: this.time,
      logger: { info: log, warn: log },
      onRound: (error) => {
        if (error !== undefined) this.errors.push(error);
      },
      leads: () => (this.#leader === self ? "dc1" : undefined),
      stillLeads: async () => this.#leader === self,
      conditions: async () => (this.answers.view ? new Map(this.hosts) : undefined),
      ...parts,
    }).run(stopping.signal);
    return () => (stopping.abort(), ended);
  }

  /** Works like startLeader(), but without eligibility by default, and takes the value of --nomad-follow-after. */
  startFollowingLeader(mode: RoundLoopDeps["mode"] = "off", followAfterMs?: number): () => Promise<void> {
    return this.startLeader(mode, this.#plannerAndMarker(followAfterMs));
  }

  #plannerAndMarker(followAfterMs?: number) {
    const ranks = () =>
      this.ranks?.map((rank, i) => {
        const { id, consulNode: node, pool, datacenter, isEligible, isDraining, lastDrain } = this.client(i + 1);
        const borrowedPolicies = this.borrowerNodes.includes(i + 1) ? ["near"] : [];
        return {
          id,
          node,
          pool,
          datacenter,
          isSchedulable: isEligible,
          isDraining,
          lastDrain,
          ...(this.heldRanks.has(i + 1) && { held: { ranks: new Map([["near", this.heldRanks.get(i + 1)!]]) } }),
          borrowedPolicies,
          ranks: new Map([["near", rank]]),
          sides: sidesOf(this.sides[i]?.replace("unconfirmed ", "")),
          confirmedSides: sidesOf(this.target && this.sides[i]),
        };
      });
    const logger = { warn: (_: unknown, message?: string) => void this.log.push(String(message)) };
    const marker = this.#marker();
    const planner = new MovePlanner({
      selection: () => this.selection,
      marker,
      nomad: this.nomad(),
      health: this.health(),
      dependents: this.dependents(),
      pause: this.pause,
      ranks,
      scopeOf: () => ({ ...WITHIN_EACH_POOL, ...this.scope }),
      userJobs: { clientsOutside: async () => this.excludedNodes.map((n) => `client-${n}`) },
      readClients: async () =>
        [...this.clients.values()].map((one) => ({
          ...one,
          node: one.consulNode,
          isSchedulable: one.isEligible,
          ranks: new Map(),
        })),
      valuesOf: (id) => (attribute) => this.clients.get(id)?.properties.get(attribute),
      targetOf: () => this.target,
      areWritesBehind: () => this.areWritesBehind,
      delays: { usualMs: followAfterMs ?? 300_000, afterFailoverMs: 60_000, awaitsRest: followAfterMs === undefined },
      clock: this.time,
      logger,
    });
    return { planner, marker };
  }

  #marker(): Marker {
    const log = (fields: unknown, message?: string) => void this.log.push(`${message} ${JSON.stringify(fields)}`);
    return new Marker({
      consul: Object.assign(this.marks, this.#nodeReads()),
      nomad: this.nomad(),
      pause: this.pause,
      clock: this.time,
      logger: { info: log, warn: log },
    });
  }

  dependents(): DependentJobs {
    return new DependentJobs({ nomad: this.nomad(), clock: this.time });
  }

  health(): HealthReader {
    return new HealthReader({ consul: this.#nodeReads(), nomad: this.nomad(), clock: this.time });
  }

  #nodeReads() {
    const nodeServices = async (node: string) =>
      this.#allocations()
        .filter(({ clientId }) => this.mayReadServices && this.clients.get(clientId)?.consulNode === node)
        .flatMap(servicesOf);
    const nodeChecks = async (node: string): Promise<NodeCheck[]> => [
      { id: "serfHealth", name: "Serf", serviceId: "", status: this.deadAgents.has(node) ? "critical" : "passing" },
      { id: "disk", name: "Disk", serviceId: "", status: this.warningNodes.has(node) ? "warning" : "passing" },
      ...this.marks.checksOn(node),
      ...(await nodeServices(node)).flatMap(({ id: serviceId, checks }) =>
        checks.map(([name, status]) => {
          const id = serviceId.endsWith("-sidecar-proxy") ? `service:${serviceId}` : `_nomad-check-${name}`;
          return { id, name, serviceId, status };
        }),
      ),
    ];
    return { nodeChecks, nodeServices };
  }

  #allocations(): ModelAllocation[] {
    return [...this.jobs.values()].flatMap(({ allocations }) => allocations.filter(({ isLive }) => isLive));
  }

  #documentOf(allocation: ModelAllocation, index: number): object {
    const running = { State: "running", Restarts: 0, StartedAt: "2026-01-01T00:00:00Z" };
    return {
      ID: allocation.id,
      Name: allocation.name,
      NodeID: allocation.clientId,
      NodeName: allocation.clientId.replace("client", "nomad"),
      TaskGroup: allocation.group,
      JobVersion: allocation.jobVersion,
      CreateIndex: index,
      DesiredStatus: allocation.isLive ? "run" : "stop",
      ClientStatus: allocation.isLive ? "running" : "complete",
      DeploymentStatus: allocation.isHealthy ? { Healthy: true } : null,
      TaskStates: { main: running },
      ...allocation.fields,
    };
  }

  nomad(): NomadSteering {
    const read = async <T>(request: string, value: () => T): Promise<T> => {
      const code = this.answers.nomad ? this.failures.get(request) : "unreachable";
      if (code !== undefined) throw new NomadError(code, request, `${request}: ${code}`);
      return value();
    };
    const change = (call: string, apply: () => void) =>
      read(call, () => {
        this.beforeCall();
        this.calls.push(call);
        apply();
        this.afterCall();
      });
    const jobOf = (id: string) => this.jobs.get(id) as ModelJob;
    return {
      clients: () => read("list clients", () => [...this.clients.values()].map((client) => ({ ...client }))),
      drainingClients: () =>
        read("list clients", () => [...this.clients.values()].flatMap(({ id, isDraining }) => (isDraining ? id : []))),
      clientsWithMeta: (key, value) =>
        read("list clients", () =>
          [...this.clients.values()]
            .filter((_, i) => key.endsWith(".near") && String(this.ranks?.[i]) === value)
            .map((client) => ({ ...client, name: client.id.replace("client", "nomad") })),
        ),
      client: (id) => read(`read ${id}`, () => ({ ...(this.clients.get(id) as NomadClient) })),
      setEligible: (id, isEligible) =>
        change(`${id} ${isEligible ? "eligible" : "ineligible"}`, () =>
          this.setEligible(this.clients.get(id) as NomadClient, isEligible),
        ),
      movableJobs: ({ withLeaving = false } = {}) =>
        read("list jobs", () =>
          [...this.jobs].flatMap(([jobId, { followsRanks, rebalance = "false", hasMeta }]) => {
            const [hasRebalanceKey, isLeaving] = [rebalance !== "false", withLeaving && hasMeta];
            const name = { namespace: "default", jobId };
            const isSelected = selectJob(this.selection, name) === "selected";
            const listed = { ...name, hasRebalanceKey, isLeaving, isSelected };
            return followsRanks || hasRebalanceKey || isLeaving || isSelected ? listed : [];
          }),
        ),
      runningJobs: () =>
        read("list jobs", () =>
          [...this.jobs].map(([jobId, { version }]) => ({ namespace: "default", jobId, modifyIndex: version })),
        ),
      job: async (name) => {
        const { count, version, group, fields, followsRanks, rebalance, hasMeta } = await read(
          `read ${name.jobId}`,
          () => jobOf(name.jobId),
        );
        const TaskGroups = [{ Name: "web", Count: count, ...group }];
        const Meta = {
          ...(followsRanks !== undefined && { ibrl_follow_ranks: String(followsRanks) }),
          ...(hasMeta && { ibrl_leave_bad_hosts: "true" }),
          ...(rebalance && { ibrl_rebalance: rebalance }),
        };
        const document = {
          Type: "service",
          Meta,
          Namespace: name.namespace,
          ID: name.jobId,
          Version: version,
          TaskGroups,
          ...fields,
        };
        return responding(document).job(name);
      },
      allocations: async (name) => {
        const { allocations } = await read(`read ${name.jobId}`, () => jobOf(name.jobId));
        return responding(allocations.map((one, index) => this.#documentOf(one, index))).allocations(name);
      },
      deployingGroups: async (name) => {
        const job = await read(`deployment ${name.jobId}`, () => jobOf(name.jobId));
        const { deployment: Status, deployedGroup = "web", unplacedGroup } = job;
        const unplaced = unplacedGroup && { [unplacedGroup]: { DesiredTotal: 2, PlacedAllocs: 0 } };
        const document = Status === undefined ? null : { Status, TaskGroups: { [deployedGroup]: {}, ...unplaced } };
        return responding(document).deployingGroups(name);
      },
      registrations: async (name) => {
        const { allocations } = await read(`services ${name.jobId}`, () => jobOf(name.jobId));
        const rules = (await this.nomad().job(name)).groups.get("web")!.health;
        const declared = [rules, ...rules.tasks].flatMap(({ services }) => services);
        const registered = allocations.filter(({ isLive, isDeregistered }) => isLive && !isDeregistered);
        const entries = registered.flatMap(({ id, tags }) =>
          declared.map(() => ({ AllocID: id, ServiceName: "web", Tags: tags })),
        );
        return responding(entries).registrations(name);
      },
      allocationChecks: async (namespace, id) => {
        const allocation = await read(`checks ${id}`, () => this.#allocations().find((one) => one.id === id));
        const results = servicesOf(allocation as ModelAllocation).flatMap(({ name: Service, checks }) =>
          checks.map(([Check, status]) => {
            const Mode = Check === "ready" ? "readiness" : "healthiness";
            return [Check, { Check, Service, Mode, Status: status === "passing" ? "success" : "failure" }];
          }),
        );
        return responding(Object.fromEntries(results)).allocationChecks(namespace, id);
      },
      planExtraAllocation: ({ jobId }) =>
        read(`plan ${jobId}`, () => (jobOf(jobId).hasRoom ? [] : ["memory exhausted"])),
      planAllocations: ({ jobId }, { count, clientIds = [...this.clients.keys()] }) =>
        read(`plan ${jobId}`, () => {
          this.plannedOn.push(clientIds);
          const { hasRoom, fitsOn = () => hasRoom } = jobOf(jobId);
          return clientIds.filter(fitsOn).length >= count ? [] : ["memory exhausted"];
        }),
      stopAllocation: (_, id) =>
        change(`stop ${id}`, () => {
          for (const { allocations, version, replacesOnNode = 1 } of this.jobs.values()) {
            const stopped = allocations.find((allocation) => allocation.id === id);
            if (stopped === undefined) continue;
            Object.assign(stopped, { isLive: false, isHealthy: false });
            allocations.push({
              ...allocationOn(`${id}-next`, replacesOnNode),
              name: stopped.name,
              jobVersion: version,
              isHealthy: false,
            });
          }
        }),
    };
  }
}

function sidesOf(name: string | undefined): Map<string, Side> {
  return new Map(SIDES.filter((side) => side === name).map((side) => ["near", side]));
}

/** Lets a document pass through the real decoders. */
function responding(document: unknown): NomadSteering {
  return steeringCalls(async (_, decode) => decode(document));
}

function servicesOf({ id, tags = [], checks = { http: "passing" }, services = { web: checks } }: ModelAllocation) {
  return Object.entries(services).map(([name, own]) => ({
    id: `_nomad-task-${id}-group-${name}`,
    name,
    tags,
    port: 0,
    checks: Object.entries(own),
  }));
}

function allocationOn(id: string, host: number): ModelAllocation {
  return { id, name: id, clientId: `client-${host}`, group: "web", jobVersion: 0, isLive: true, isHealthy: true };
}
