/** Runs a RankKeeper in virtual time, on nodes in zones and a model of Nomad's client metadata. */
import { Registry } from "prom-client";
import type { ConsulApi, ConsulError, ServiceInstance } from "../../src/agents/consul/api.js";
import { steeringCalls } from "../../src/agents/nomad/steering/calls.js";
import type { StuckJob } from "../../src/agents/nomad/steering/stuck-job.js";
import { userJobCalls } from "../../src/agents/nomad/user-jobs.js";
import type { ClientDetails } from "../../src/agents/nomad/admin/clients.js";
import type { NomadError, NomadNode } from "../../src/agents/nomad/api.js";
import { withNetworkValues } from "../../src/beacon/quality/peer-measurements.js";
import type { NodeView } from "../../src/beacon/trust/node-view.js";
import { storedRecordsInConsul } from "../../src/features/placement/stored-records.js";
import { createSteeringMetrics } from "../../src/features/steering/metrics.js";
import { ClientMetadata, type ClientMetadataDeps } from "../../src/features/steering/ranks/client-metadata.js";
import { FailingClients, type FailingClientsDeps } from "../../src/features/steering/ranks/failing-clients.js";
import { LOAN_KEY } from "../../src/features/steering/ranks/loans/mark.js";
import { NamedPolicies } from "../../src/features/steering/ranks/policies/named-policies.js";
import { rankKey, sideKey } from "../../src/features/steering/ranks/rank.js";
import { RankKeeper, type RankKeeperDeps } from "../../src/features/steering/ranks/rank-keeper.js";
import { policyBytesKey, policyHash, policyNameKey, signStoredPolicy } from "../../src/policy/stored-policy.js";
import { choosePeers } from "../../src/sidecar/probe/peers/choose-peers.js";
import { guardOf } from "./stuck-jobs.js";
import { KvStore } from "./kv-store.js";
import { linkReportAbout } from "./links.js";
import { bareView, fullView, STARVED, unobserved } from "./node-views.js";
import { identity, NOW_MS } from "./records.js";
import { seededRandom } from "./seeded-random.js";
import { VirtualTime } from "./virtual-time.js";

const SAME_ZONE_RTT_US = 500;
const OTHER_ZONE_RTT_US = 10_000;
/** A Nomad client tells its servers of new metadata after this time. */
const METADATA_DELAY_MS = 8_000;

export interface HostSpec {
  isDrained?: boolean;
  zone?: string;
  /** The zone that the node signs. */
  label?: string;
  /** The zone in the metadata of the Nomad client. */
  nomadLabel?: string;
  /** The number of answered probes on each of its links so far. */
  probes?: number;
  /** Overrides of what the Nomad client reports. */
  details?: Partial<ClientDetails>;
  /** True for a host with a sidecar, but without Nomad. */
  lacksClient?: boolean;
  usdPerGb?: number;
  pool?: string;
  nodeClass?: string;
  /** No peer has voted on the node yet. */
  isNew?: boolean;
  datacenter?: string;
  consulDatacenter?: string;
  /** The Nomad client claims to run beside this Consul node. */
  claims?: string;
  runsDatabase?: boolean;
  /** The tags of its database. */
  tags?: string[];
  isLossy?: boolean;
  isStarved?: boolean;
  lacksSidecar?: boolean;
  isDown?: boolean;
  writeError?: NomadError | undefined;
}

interface Host extends HostSpec {
  name: string;
  signed: Required<Pick<NodeView, "beacon" | "state">> & NodeView;
  meta: Map<string, string>;
  createIndex: number;
  modifyIndex: number;
}

export class RankedCluster {
  readonly time = new VirtualTime(NOW_MS);
  readonly kv = new KvStore();
  readonly hosts: Host[];
  /** These instances of the database are on nodes without agents. */
  external: Partial<ServiceInstance>[] = [];
  /** The addresses of every DNS name, or an error code. */
  dnsAnswer: string[] | string = "ENOTFOUND";
  catalogError: ConsulError | undefined;
  listError: NomadError | undefined;
  /** The stuck jobs, or the error with which their check fails. */
  stuckJobs: StuckJob[] | NomadError = [];
  /** The allocations of users' jobs, in the format of Nomad's JSON API. */
  allocations: { JobID: string; ClientStatus: string }[] = [];
  /** A replacement for the round trips of zones that are 10 ms apart. */
  rttOf:
    | ((a: HostSpec, b: HostSpec) => { minUs: number; p50Us: number; jitterUs?: number; isExact?: boolean })
    | undefined;
  /** Says which links lose packets, besides those of a host that `isLossy`. */
  losesPackets: ((a: HostSpec, b: HostSpec) => boolean) | undefined;
  isViewStale = false;
  holdsLock = true;
  writes = 0;
  listings = 0;
  #nomadIndex = 1;
  #running = new AbortController();
  #views: NodeView[] | undefined;

  constructor(specs: readonly HostSpec[]) {
    this.hosts = specs.map((spec, i) => createHost(spec, i + 1, this.#nomadIndex));
  }

  /** Adds a client, which by default has no sidecar yet. */
  join(spec: HostSpec, meta: Record<string, string> = {}): void {
    const host = createHost({ lacksSidecar: true, ...spec }, this.hosts.length + 1, ++this.#nomadIndex);
    this.hosts.push({ ...host, meta: new Map(Object.entries(meta)) });
    this.#views = undefined;
  }

  change(index: number, spec: HostSpec): void {
    Object.assign(this.hosts[index] as Host, spec).modifyIndex = ++this.#nomadIndex;
    this.#views = undefined;
  }

  /** Returns one character for each client: its rank in Nomad, or "-". */
  ranks(policy: string): string {
    return this.hosts.map(({ meta }) => meta.get(rankKey(policy)) ?? "-").join("");
  }

  /** Returns one word for each client: "near", "far" or "none". */
  sides(policy: string): string {
    return this.hosts.map(({ meta }) => meta.get(sideKey(policy)) ?? "none").join(" ");
  }

  /** Returns the mark of each client that has one. */
  loans(): string[] {
    return this.hosts.flatMap(({ meta }) => meta.get(LOAN_KEY) ?? []);
  }

  async store(name: string, policy: object): Promise<void> {
    await storePolicy(this.kv, name, policy);
  }

  /** Replaces the leader with a new one that ranks by these policies. */
  lead(...names: string[]): RankKeeper {
    const { time, kv } = this;
    // The wall clock stands still, so that the records stay valid.
    const clock = { nowMs: () => NOW_MS, monoMs: () => time.monoMs(), sleep: time.sleep.bind(time) };
    const databases = () => this.hosts.filter(({ runsDatabase }) => runsDatabase);
    const catalog = {
      nodes: async () => ({ value: this.hosts }),
      members: async () => [],
      nodeEntry: async (node: string) => ({ nodeZone: this.hosts.find(({ name }) => name === node)?.label }),
      serviceInstances: async () => {
        if (this.catalogError !== undefined) throw this.catalogError;
        const instances = [...databases().map(({ name, tags = [] }) => ({ node: name, tags })), ...this.external];
        return { value: instances.map((instance) => ({ checks: [], meta: {}, ...instance })) };
      },
    } as unknown as Pick<RankKeeperDeps["consul"], "nodes" | "serviceInstances" | "members" | "nodeEntry">;
    const keeper = new RankKeeper({
      names,
      policies: new NamedPolicies({ stored: storedRecordsInConsul(kv), wasm: {} }),
      clusterPolicy: undefined,
      guard: guardOf(this, clock),
      failingClients: new FailingClients({ nomad: this.#jobs(), clock }),
      metadata: new ClientMetadata({ nomad: this.#nomad(), clock }),
      consul: Object.assign(kv, catalog),
      nomad: { clientDetails: async (id) => detailsOf(this.hosts.find(({ name }) => name === id) as Host) },
      userJobs: {
        clientsOutside: async () => this.hosts.filter(({ isDown }) => isDown).map(({ name }) => name),
        serviceInstances: async () =>
          databases().map(({ name, tags = [] }) => ({ clientId: name, datacenter: "dc1", tags })),
      },
      nodes: async () => (this.isViewStale ? undefined : (this.#views ?? this.resample(0))),
      resolve: async () => {
        if (typeof this.dnsAnswer === "string")
          throw Object.assign(new Error("query failed"), { code: this.dnsAnswer });
        return this.dnsAnswer;
      },
      leads: () => "dc1",
      term: () => 1,
      stillLeads: async () => this.holdsLock,
      onRound: () => {},
      clock,
      metrics: createSteeringMetrics(new Registry()),
      logger: { info: () => {}, warn: () => {} },
    });
    this.#running.abort();
    this.#running = new AbortController();
    void keeper.run(this.#running.signal);
    return keeper;
  }

  /** Lets each node choose its peers for this half hour, and measure them with up to 0.4 ms of noise. */
  resample(epoch: number): NodeView[] {
    const random = seededRandom(epoch);
    const report = linkReportAbout(1);
    const lossy = linkReportAbout(1, {
      received: 58,
      faults: [{ what: "loss", sinceMs: NOW_MS - 600_000, lossRatio: 0.1 }],
    });
    const measuring = this.hosts.filter(({ lacksSidecar }) => !lacksSidecar);
    const members = measuring.map(({ name }) => name);
    const views = this.hosts.map((host): NodeView => {
      const { name, zone, label, usdPerGb, signed, lacksSidecar, isLossy, isNew } = host;
      if (lacksSidecar) return bareView(name);
      const rttUs = (peer: Host) =>
        (peer.zone === zone ? SAME_ZONE_RTT_US : OTHER_ZONE_RTT_US) + Math.round(400 * random());
      const estimates = new Map(measuring.map((peer) => [peer.name, rttUs(peer)]));
      const chosen = choosePeers({ self: name, members, seed: "dc1", epoch }, estimates);
      const links = measuring
        .filter((peer) => chosen.includes(peer.name))
        .map((peer) => {
          const us = rttUs(peer);
          const { minUs = us, p50Us = us, jitterUs = 500, isExact = true } = this.rttOf?.(host, peer) ?? {};
          const rtt = { minUs, p50Us, p95Us: p50Us, p99Us: p50Us };
          const probes = Math.min(host.probes ?? Infinity, peer.probes ?? Infinity);
          const isLosing = isLossy || peer.isLossy || this.losesPackets?.(host, peer);
          return {
            ...(isLosing ? lossy : report),
            ...(probes < report.sent && { sent: isLosing ? 2 * probes : probes, received: probes }),
            peer: peer.name,
            peerKey: peer.signed.state.key.hex,
            rtt,
            jitterUs,
            isExact: (isExact || undefined) as true,
          };
        });
      const { beacon, state } = signed;
      const price = usdPerGb === undefined ? { isDefaultPrice: true as const } : { priceMicroUsdPerGb: usdPerGb * 1e6 };
      return {
        ...(isNew ? unobserved(signed) : signed),
        beacon: { ...beacon, record: { ...beacon.record, ...price } },
        state: {
          ...state,
          record: {
            ...state.record,
            links,
            ...(host.isStarved && STARVED),
            nomadNodeId: name,
            ...(label && { zone: label }),
          },
        },
      };
    });
    this.#views = withNetworkValues(views, NOW_MS);
    return this.#views;
  }

  #jobs(): FailingClientsDeps["nomad"] {
    const failed = () => this.allocations.filter(({ ClientStatus }) => ClientStatus === "failed");
    const ofJob = (path: string) => this.allocations.filter(({ JobID }) => path.includes(`/${JobID}/`));
    return {
      ...userJobCalls(async (_, decode) => decode(failed())),
      ...steeringCalls(async ({ path }, decode) => decode(ofJob(path))),
    };
  }

  /** A client's ID is the name of its host. */
  #nomad(): ClientMetadataDeps["nomad"] {
    const hostOf = (id: string) => this.hosts.find(({ name }) => name === id) as Host;
    return {
      clients: async () => {
        if (this.listError !== undefined) throw this.listError;
        this.listings += 1;
        const clients = this.hosts.filter(({ lacksClient }) => !lacksClient);
        return clients.map(
          ({ name, createIndex, modifyIndex, isDown, isDrained, pool = "default", datacenter = "dc1" }) => ({
            id: name,
            createIndex,
            modifyIndex,
            isReady: !isDown,
            isEligible: !isDrained,
            isDraining: false,
            lastDrain: "",
            pool,
            datacenter,
          }),
        );
      },
      node: async (id) => {
        const { meta, nodeClass, claims = id, consulDatacenter = "dc1" } = hostOf(id);
        const attributes = new Map(
          Object.entries({ "unique.consul.name": claims, "consul.datacenter": consulDatacenter }),
        );
        return { name: id, nodeClass, meta, attributes } as unknown as NomadNode;
      },
      setNodeMeta: async (id, meta) => {
        const host = hostOf(id);
        this.writes += 1;
        if (host.writeError !== undefined) throw host.writeError;
        this.time.after(METADATA_DELAY_MS, () => {
          for (const [key, value] of Object.entries(meta)) {
            if (value === null) host.meta.delete(key);
            else host.meta.set(key, value);
          }
          host.modifyIndex = ++this.#nomadIndex;
        });
      },
    };
  }
}

export async function storePolicy(kv: Pick<ConsulApi, "kvPut">, name: string, policy: object): Promise<void> {
  const bytes = Buffer.from(JSON.stringify({ version: 2, name, mode: "enforce", ...policy }));
  const record = { name, hash: policyHash(bytes), sizeBytes: bytes.length, putAtMs: NOW_MS, putBy: "test" };
  await kv.kvPut(policyBytesKey(record.hash), bytes);
  await kv.kvPut(policyNameKey(name), signStoredPolicy({ kind: "file", ...record }, identity(1)));
}

function createHost(spec: HostSpec, key: number, nomadIndex: number): Host {
  const name = `node-${key}`;
  const signed = fullView({ name, key, workloads: 0 }) as Host["signed"];
  return { name, signed, meta: new Map(), createIndex: nomadIndex, modifyIndex: nomadIndex, ...spec };
}

function detailsOf({ name, pool = "default", datacenter = "dc1", nomadLabel, details }: Host): ClientDetails {
  const abilities = { hasExecDriver: true, hasVolumePlugin: true, architecture: "amd64" };
  return { id: name, pool, datacenter, zone: nomadLabel, ...abilities, ...details } as ClientDetails;
}
