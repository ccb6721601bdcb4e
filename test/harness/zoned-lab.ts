/**
 * Runs a lab whose Nomad clients are in two or three zones, with a real delay between them. Zone b has the manual's prices of
 * AWS, and the others those of Google Cloud. The first host is the placement leader, and ranks by near-db and cost-optimized.
 */
import { writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { Ledger } from "../../src/features/steering/ledger.js";
import { RANK } from "../../src/features/steering/ranks/rank.js";
import { eventually, quiet } from "./cluster.js";
import { type Host, Lab } from "./lab.js";
import { ranksOf, storedLedger } from "./readers.js";
import { tariffFlags } from "./tariffs.js";

const ZONES = ["a", "b", "c"] as const;
export type AnyZone = (typeof ZONES)[number];
export type Zone = Exclude<AnyZone, "c">;
export const PROVIDERS = { a: "Google Cloud", b: "AWS", c: "Google Cloud" } as const;
export const FOLLOW_ANYWHERE = 'meta {\nibrl_follow_ranks = "true"\nibrl_cross_datacenters = "true"\n}';
/** Debian's CNI plugins have no version number, so a job replaces Nomad's constraints on it. */
export const ANY_CNI_VERSION = ["bridge", "firewall", "host-local", "loopback", "portmap"].map(
  (plugin) => `constraint {\nattribute = "\${attr.plugins.cni.version.${plugin}}"\noperator = "!="\nvalue = "none"\n}`,
);
export const PATIENTLY = { timeoutMs: 480_000, everyMs: 2_000 };

export interface LabAllocation {
  ID: string;
  JobID: string;
  JobVersion: number;
  NodeName: string;
  TaskGroup: string;
  ClientStatus: string;
  DesiredStatus: string;
  DeploymentStatus: { Healthy: boolean | null } | null;
}

interface LabClient {
  Meta: Record<string, string>;
  NodeResources: { Cpu: { CpuShares: number }; Memory: { MemoryMB: number } };
}

/** Returns the HCL of a task. `more` is added to its block. */
export function taskBlock(command: readonly string[], { cpu = 10, memory = 16, more = "" } = {}): string {
  return `task "main" {
    driver = "raw_exec"
    config {
      command = ${JSON.stringify(command[0])}
      args    = ${JSON.stringify(command.slice(1))}
    }
    resources {
      cpu    = ${cpu}
      memory = ${memory}
    }
    ${more}
  }`;
}

/** Returns the HCL of a constraint that allows only these hosts. */
export function onlyOn(hosts: readonly Host[]): string {
  return `constraint {
    attribute = "\${node.unique.name}"
    operator  = "set_contains_any"
    value     = "${hosts.map(({ name }) => name).join(",")}"
  }`;
}

export class ZonedLab {
  readonly leader: Host;
  readonly server: NomadAgent;

  constructor(
    readonly lab: Lab,
    private readonly nomadPath: string,
    readonly zones: readonly AnyZone[] = ["a", "b"],
  ) {
    this.leader = lab.hosts[0] as Host;
    this.server = this.leader.nomad as NomadAgent;
  }

  /** With `hasDatacenters`, each zone is a Nomad datacenter. Every sidecar gets the `flags`. Three zones must be close. */
  static async start(
    hostsPerZone: number,
    delayMs: number,
    followAfter: string,
    {
      zoneCount = 2,
      hasDatacenters = false,
      hasPrices = true,
      flags = [],
    }: { zoneCount?: 2 | 3; hasDatacenters?: boolean; hasPrices?: boolean; flags?: readonly string[] } = {},
  ): Promise<ZonedLab> {
    const { path } = await findBinary("nomad", { env: process.env, progress: quiet });
    const lab = await Lab.start(zoneCount * hostsPerZone, {
      nomad: zoneCount * hostsPerZone,
      before: (host) => {
        const zone = ZONES[Math.floor((host.number - 1) / hostsPerZone)] as AnyZone;
        host.consul["node_meta"] = { zone };
        if (hasDatacenters) host.nomadConfig["datacenter"] = zone;
        if (host.number > 1) host.flags = [];
        else host.flags.push("--nomad-policies=near-db,cost-optimized", `--nomad-follow-after=${followAfter}`);
        host.flags.push(...(hasPrices ? tariffFlags(PROVIDERS[zone]) : []), ...flags);
      },
    });
    const zoned = new ZonedLab(lab, path, ZONES.slice(0, zoneCount));
    try {
      // Three zones form a star, in which a round trip passes four wires.
      if (zoneCount === 3) for (const zone of ZONES) await zoned.#putBehindWire(zone, delayMs / 4);
      else if (delayMs < 1) await zoned.#putBehindWire("b", delayMs / 2);
      else await Promise.all(zoned.hostsIn("b").map((host) => host.delay(delayMs, ...zoned.hostsIn("a"))));
    } catch (error) {
      await lab.end();
      throw error;
    }
    return zoned;
  }

  async #putBehindWire(zone: AnyZone, oneWayMs: number): Promise<void> {
    const [first, ...others] = this.hostsIn(zone).map(({ space }) => space);
    await first?.formZone(others, 1_000 * oneWayMs);
  }

  #save(name: string, text: string): string {
    const path = join(dirname(this.leader.sidecar.stateFolder), name);
    writeFileSync(path, text);
    return path;
  }

  zoneOf(name: string): AnyZone {
    const hostsPerZone = this.lab.hosts.length / this.zones.length;
    return this.zones[Math.floor((this.host(name).number - 1) / hostsPerZone)] as AnyZone;
  }

  host(name: string): Host {
    return this.lab.hosts.find((host) => host.name === name) as Host;
  }

  hostsIn(zone: AnyZone): Host[] {
    return this.lab.hosts.filter(({ name }) => this.zoneOf(name) === zone);
  }

  /** Runs the `nomad` command on a host, and rejects if it fails. */
  async nomad(args: readonly string[], on = this.leader): Promise<string> {
    const { code, stdout, stderr } = await on.exec(this.nomadPath, ...args);
    if (code !== 0) throw new Error(`nomad ${args.join(" ")}: ${stdout}${stderr}`);
    return stdout;
  }

  /** Runs `nomad job run` on a job file with this body, without waiting for the deployment. */
  async runJob(name: string, body: string): Promise<void> {
    const file = this.#save(`${name}.nomad.hcl`, `job "${name}" {\n${body}\n}\n`);
    await this.nomad(["job", "run", "-detach", file]);
  }

  /** Reserves this share (0..1) of each host's CPU and memory, in place of an earlier reservation. */
  async fill(shareOf: (host: Host) => number): Promise<void> {
    const groups = [];
    for (const host of this.lab.hosts) {
      const { Cpu, Memory } = (await this.client(host)).NodeResources;
      const share = shareOf(host);
      const part = (total: number) => Math.max(10, Math.floor(total * share));
      const task = taskBlock(["/bin/sleep", "86400"], { cpu: part(Cpu.CpuShares), memory: part(Memory.MemoryMB) });
      groups.push(`group "${host.name}" {\n${onlyOn([host])}\n${task}\n}`);
    }
    await this.runJob("filler", `update { min_healthy_time = "1s" }\n${groups.join("\n")}`);
    await this.healthy("filler", groups.length);
  }

  /** Lists the allocations of a job and of the jobs that it launched, including ended ones. */
  async allocations(job: string): Promise<LabAllocation[]> {
    const filter = encodeURIComponent(`JobID matches "^${job}(/|$)"`);
    return this.server.getJson(`/v1/allocations?namespace=*&task_states=false&filter=${filter}`);
  }

  async live(job: string): Promise<LabAllocation[]> {
    return (await this.allocations(job)).filter(
      ({ DesiredStatus, ClientStatus }) => DesiredStatus === "run" && ["pending", "running"].includes(ClientStatus),
    );
  }

  /** Waits until the job has exactly `count` allocations, all healthy and of its current version. */
  healthy(job: string, count: number, namespace = "default"): Promise<LabAllocation[]> {
    return eventually(async () => {
      const { Version } = await this.server.getJson<{ Version: number }>(`/v1/job/${job}?namespace=${namespace}`);
      const live = await this.live(job);
      const good = live.filter((one) => one.JobVersion === Version && one.DeploymentStatus?.Healthy === true);
      if (live.length === count && good.length === count) return live;
      throw new Error(`${job} has ${live.length} allocations, ${good.length} healthy, instead of ${count}`);
    }, PATIENTLY);
  }

  /** Returns one character for each host: the rank that Nomad shows, or "-". */
  async ranks(policy: string): Promise<string> {
    const clients = await Promise.all(this.lab.hosts.map((host) => this.client(host)));
    return ranksOf(clients, policy);
  }

  /** Waits until Nomad shows the best rank by the policy for the hosts of this zone, and a worse one for the others. */
  async ranksFavour(policy: string, zone: AnyZone): Promise<void> {
    await eventually(async () => {
      const ranks = await this.ranks(policy);
      const isRight = ({ name }: Host, i: number) =>
        this.zoneOf(name) === zone ? Number(ranks[i]) === RANK.best : Number(ranks[i]) > RANK.best;
      if (!this.lab.hosts.every(isRight)) throw new Error(`The ranks by ${policy} are ${ranks}`);
    }, PATIENTLY);
  }

  /** Rejects if the leader has not written the ledger yet. */
  ledger(): Promise<Ledger> {
    return storedLedger(this.leader.agent);
  }

  async client({ name }: Host): Promise<LabClient> {
    const listed = await this.server.getJson<{ ID: string; Name: string }[]>("/v1/nodes");
    return this.server.getJson(`/v1/node/${listed.find(({ Name }) => Name === name)?.ID ?? name}`);
  }
}
