/**
 * Imitates an autoscaling group on a secured cluster with a webhook. node-1 is the server and the workstation. The clients
 * are node-2, node-3 and node-6 in zone a, and node-4, node-5 and node-7 in zone b, which is 0.5 ms away. The first four
 * run from the start. Methods take a node's number, and a machine that is launched gets that number's name and address.
 */
import { chownSync, mkdirSync, mkdtempSync, renameSync } from "node:fs";
import { loadavg } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { NO_DOCKER_HOST } from "../../src/dev/agents/nomad-agent.js";
import { taskPids } from "../../src/dev/agents/nomad-leftovers.js";
import { signalIfAlive } from "../../src/dev/agents/process-identity.js";
import type { Program } from "../../src/dev/binaries/program.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { STATE_VOLUME } from "../../src/features/placement/install/scope.js";
import { eventually } from "./cluster.js";
import { CERTIFICATE_FLAGS } from "./install-lab.js";
import { FOLDER_PREFIX } from "./job-lab.js";
import { WAIT } from "./journey.js";
import { NOBODY } from "./lab.js";
import { OperatedLab } from "./operated-lab.js";

const ZONES = ["a", "a", "a", "b", "b", "a", "b"];
const SPARE_NODES = [6, 7];
const ONE_WAY_DELAY_US = 250;
/** Nomad's default capabilities, and the one that the traffic meter needs. */
const CAPABILITIES =
  "net_admin audit_write chown dac_override fowner fsetid kill mknod net_bind_service setfcap setgid setpcap setuid sys_chroot";

export interface AutoscalingOptions {
  /** Further flags of the only `hypercore install`. They can use $URL and $SHA256. */
  flags?: string;
  /** True if the machine image has an empty host volume for the sidecar's state. */
  hasStaticVolume?: boolean;
}

export class AutoscaledLab extends OperatedLab {
  constructor(
    nomad: Program,
    private readonly options: AutoscalingOptions = {},
  ) {
    const plugin = [
      { raw_exec: [{ config: [{ enabled: true }] }] },
      { exec: [{ config: [{ allow_caps: CAPABILITIES.split(" ") }] }] },
      { docker: [{ config: [{ endpoint: NO_DOCKER_HOST }] }] },
    ];
    super(nomad, {
      nodes: ZONES.length,
      zones: ZONES,
      spareClients: SPARE_NODES.length,
      lacksPrices: true,
      nomadConfig: { plugin },
    });
  }

  /** Prints a line of the run's progress. */
  note(text: string): void {
    process.stderr.write(`${new Date().toISOString().slice(11, 19)} ${text} (load ${Math.round(loadavg()[0] ?? 0)})\n`);
  }

  /** Boots a machine with empty disks. Resolves when its Nomad client is ready, and $IDn has the client's ID. */
  async launch(number: number): Promise<void> {
    this.note(`launching node-${number}`);
    const { index, name, consul } = this.node(number - 1);
    await this.space(index).heal();
    await consul.start();
    await consul.waitReady();
    await this.startNomad(index);
    await eventually(async () => {
      const clients = await this.readNomad<{ ID: string; Name: string; Status: string }[]>("/v1/nodes");
      const ready = clients.filter(({ Name, Status }) => Name === name && Status === "ready");
      const id = ready.find(({ ID }) => ID !== this.env[`ID${number}`])?.ID;
      if (id === undefined) throw new Error(`${name} has no new Nomad client`);
      this.env[`ID${number}`] = id;
    }, WAIT);
  }

  /** Resolves when the drain is complete. With `-ignore-system`, the sidecar keeps running. */
  async drain(number: number, flags = ""): Promise<void> {
    this.note(`draining node-${number} ${flags}`);
    await this.run(`timeout 420 nomad node drain -enable -yes -deadline 5m ${flags} $ID${number}`);
  }

  /** Shuts the machine down in order, so that its Consul agent leaves. */
  async shutDown(number: number): Promise<void> {
    this.note(`shutting down node-${number}`);
    const { name, nomad, consul } = this.node(number - 1);
    await nomad?.stop();
    await consul.stop(30_000);
    for (const pid of taskPids(join(this.cluster.folder, name))) signalIfAlive(pid, "SIGTERM");
    await sleep(2_000);
    await this.#destroy(number);
  }

  powerOff(number: number): Promise<void> {
    this.note(`powering off node-${number}`);
    return this.#destroy(number);
  }

  async purge(number: number): Promise<void> {
    this.note(`purging node-${number}`);
    await this.run(`nomad operator api -X POST /v1/node/$ID${number}/purge < /dev/null | grep -q NodeModifyIndex`);
  }

  /** Takes the steps of nomad-autoscaler with `node_purge`. */
  async scaleIn(number: number): Promise<void> {
    await this.drain(number);
    await this.shutDown(number);
    await this.purge(number);
  }

  override startNomad(index: number): Promise<void> {
    this.clients[index] = {
      network_interface: "eth0",
      ...(this.options.hasStaticVolume && { host_volume: [{ [STATE_VOLUME]: [{ path: this.#emptyVolume() }] }] }),
    };
    return super.startNomad(index);
  }

  protected override separateZones(): Promise<void> {
    return this.space(3).formZone([this.space(4), this.space(6)], ONE_WAY_DELAY_US);
  }

  protected override async deploy(): Promise<void> {
    // The lab has started a Consul agent on every node.
    await Promise.all(SPARE_NODES.map((number) => this.shutDown(number)));
    this.note(await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url ${this.options.flags ?? ""}`));
  }

  #emptyVolume(): string {
    const path = mkdtempSync(join(this.folder.path, "volume-"));
    chownSync(path, NOBODY, NOBODY);
    return path;
  }

  /** The agents' data is moved aside, where the cluster's clean-up still finds the tasks' mounts and cgroups. */
  async #destroy(number: number): Promise<void> {
    const { index, name, consul, nomad } = this.node(number - 1);
    const folder = join(this.cluster.folder, name);
    await this.space(index).cut();
    killNode(folder, FOLDER_PREFIX);
    const remains = mkdtempSync(join(this.cluster.folder, `former-${name}-`));
    for (const agent of nomad ? [consul, nomad] : [consul]) {
      await agent.exited;
      const moved = agent.dataFolder.replace(folder, remains);
      mkdirSync(dirname(moved));
      renameSync(agent.dataFolder, moved);
    }
  }
}
