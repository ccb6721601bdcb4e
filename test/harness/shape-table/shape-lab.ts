/**
 * Runs the jobs of shapes.ts side by side through one failover, after `hypercore install`. All allocations begin on node-1,
 * which is zone a. The database then moves to zone b, which has the other two nodes.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { maintenanceCheckId } from "../../../src/agents/consul/marks.js";
import type { Program } from "../../../src/dev/binaries/program.js";
import type { JobExplanation } from "../../../src/features/steering/explain/job-explanation.js";
import { serviceIdPrefix } from "../../../src/features/steering/health/registries.js";
import { eventually, failureDiagnostics, SHIPPED_RULES } from "../cluster.js";
import { InstallLab } from "../install-lab.js";
import type { Allocation } from "../job-lab.js";
import { storedLedger } from "../readers.js";
import { type Caller, startCaller } from "../service-caller.js";
import { FOLLOW_ANYWHERE, type LabAllocation, taskBlock } from "../zoned-lab.js";
import type { Shape } from "./shapes.js";

export const PATIENTLY = { timeoutMs: 900_000, everyMs: 3_000 };
const POLICY = "near-orders";
const ZONES = ["a", "b", "b"];
/** One digit for each node. */
const RANKS_NEAR_A = "122";
/** With this setting, a client that stalls under dozens of tasks does not lose them. */
const NOMAD_CONFIG = { server: { heartbeat_grace: "2m" } };

/** The key of the client's metadata to which the group `tied` is constrained. */
const TIE = "has_license";

interface ListedAllocation extends LabAllocation {
  TaskStates: Record<string, { Restarts: number }> | null;
}

export class ShapeLab extends InstallLab {
  #caller: Caller | undefined;
  readonly #lostMarks = new Map<string, Promise<void>>();

  constructor(
    nomad: Program,
    secured: boolean,
    private readonly shapes: readonly Shape[],
  ) {
    const layout = { nodes: ZONES.length, servers: 1, rules: SHIPPED_RULES, zones: ZONES } as const;
    super(nomad, secured, { ...layout, nomadConfig: NOMAD_CONFIG, runsProxies: !secured });
    this.clients.fill({ network_interface: "eth0", cni_path: "/usr/lib/cni", gc_max_allocs: 200 });
  }

  /** Installs IBRL, deploys the jobs, and breaks some allocations. */
  async prepare(installFlags: string): Promise<void> {
    await this.start();
    await this.install(`--beacon-price-to same-zone=0,other-zone=0.02 ${installFlags}`);
    failureDiagnostics.add(this.#ledgerText);
    await this.#moveDatabaseTo("a");
    await this.run(`hypercore policy put ${POLICY} --near orders`);
    await this.run("for id in $ID2 $ID3; do nomad node eligibility -disable $id; done");
    await this.run(`nomad node meta apply -node-id $ID1 ${TIE}=true`);
    const affinities = await this.run(`hypercore policy render ${POLICY} --no-spread`);
    for (const shape of this.shapes) {
      await this.#submit(shape, affinities, 0);
      // A client that starts dozens of tasks at once can miss its heartbeats.
      await eventually(async () => (await this.running("app")).some(({ JobID }) => JobID === shape.name), {
        ...PATIENTLY,
        everyMs: 500,
      });
    }
    for (const shape of this.shapes) {
      await this.expectDeployment(shape.name, "successful");
      if (shape.isDeploying) await this.#submit(shape, affinities, 1);
    }
    await this.run("for id in $ID2 $ID3; do nomad node eligibility -enable $id; done");
    await Promise.all(this.shapes.map((shape) => this.#breakSibling(shape)));
    for (const { name, hasPrimary, hasUnplaceableGroup } of this.shapes) {
      if (hasPrimary) await this.#tagPrimary(name);
      if (hasUnplaceableGroup) await this.#strandTiedGroup(name);
    }
    await this.expectRanks(POLICY, RANKS_NEAR_A);
  }

  /** Expects that `cluster explain` gives each job exactly its warnings and notes. */
  async expectWarnings(): Promise<void> {
    const matching = (patterns: RegExp[] = []) => patterns.map((pattern): unknown => expect.stringMatching(pattern));
    const expected = this.shapes.map(({ name, warnings, notes }) => [name, [matching(warnings), matching(notes)]]);
    await eventually(
      async () => {
        const { jobs } = JSON.parse(await this.run("hypercore cluster explain --json")) as { jobs: JobExplanation[] };
        const found = jobs.flatMap(({ job, groups: [app] }) =>
          app?.policy ? [[job, [app.warnings, app.moveNotes]]] : [],
        );
        expect(Object.fromEntries(found)).toEqual(Object.fromEntries(expected));
      },
      { timeoutMs: 180_000, everyMs: 10_000 },
    );
  }

  async failOver(): Promise<void> {
    const called = this.shapes.filter(({ hasNoCallers }) => !hasNoCallers);
    this.#caller = await startCaller(this, called, 1);
    await eventually(() => called.every(({ name }) => this.requests().includes(`${name} ok`)), PATIENTLY);
    expect((await this.running("app")).filter(({ NodeName }) => NodeName !== "node-1")).toEqual([]);
    await this.#moveDatabaseTo("b");
    for (const { name } of this.shapes.filter(({ losesMark }) => losesMark)) {
      const lost = this.#removeMarkAfterStop(name);
      // expectOutcome() reports a failure.
      lost.catch(() => {});
      this.#lostMarks.set(name, lost);
    }
  }

  /** Expects that the instance leaves the rotation again, well within its group's delay of 10 s. */
  async #removeMarkAfterStop(job: string): Promise<void> {
    const { consul } = this.node(0);
    const before = await this.live(job);
    await eventually(async () => (await this.live(job)).some(({ NodeName }) => NodeName !== "node-1"), {
      ...PATIENTLY,
      everyMs: 300,
    });
    const live = await this.live(job);
    const stopped = before.find(({ ID }) => !live.some((one) => one.ID === ID))!.ID;
    const checks = await consul.getJson<{ Node: string; CheckID: string }[]>(`/v1/health/checks/${job}`);
    const marks = checks.filter(({ CheckID }) => CheckID.startsWith(maintenanceCheckId(serviceIdPrefix(stopped))));
    for (const { Node, CheckID } of marks) await this.putInConsul("/v1/catalog/deregister", { Node, CheckID });
    process.stderr.write(`${job}: removed ${marks.length} marks after the stop\n`);
    await eventually(
      async () =>
        expect(JSON.stringify(await consul.getJson(`/v1/health/service/${job}?passing`))).not.toContain(stopped),
      { timeoutMs: 5_000, everyMs: 200 },
    );
  }

  async stopCallers(): Promise<void> {
    await this.#caller?.stop();
  }

  override async end(): Promise<void> {
    failureDiagnostics.delete(this.#ledgerText);
    await this.stopCallers();
    await super.end();
  }

  async #moveDatabaseTo(zone: string): Promise<void> {
    const entry = { Node: "managed", Address: "127.0.0.1", Service: { Service: "orders", Meta: { zone } } };
    await this.putInConsul("/v1/catalog/register", entry);
  }

  async putInConsul(path: string, body: object): Promise<void> {
    const response = await this.node(0).consul.request(path, { method: "PUT", body: JSON.stringify(body) });
    expect(response.status).toBe(200);
  }

  ledger() {
    return storedLedger(this.node(0).consul);
  }

  /** Returns the allocations of the group `app` that should run, in Nomad's order. */
  async live(job: string): Promise<ListedAllocation[]> {
    const all = await this.readNomad<ListedAllocation[]>(`/v1/job/${job}/allocations`);
    return all.filter(({ TaskGroup, DesiredStatus }) => TaskGroup === "app" && DesiredStatus === "run");
  }

  /** Returns the path of a file that server.py reads, in an allocation on node-1. */
  fileOf({ ID }: Pick<Allocation, "ID">, name: string): string {
    return join(this.node(0).nomad!.dataFolder, "alloc", ID, "alloc", name);
  }

  expectDeployment(job: string, Status: string): Promise<void> {
    return eventually(
      async () => expect(await this.readNomad(`/v1/job/${job}/deployment`)).toMatchObject({ JobID: job, Status }),
      PATIENTLY,
    );
  }

  /** Waits until each allocation is healthy in zone b or stays for its reason, and judges the requests. */
  async expectOutcome({ name, count = 2, stays = [], hasNoCallers, harm }: Shape): Promise<void> {
    const expected = [...stays, ...Array<string>(count - stays.length).fill("followed")].sort();
    await eventually(async () => {
      const { following } = await this.ledger();
      const outcomes = (await this.live(name)).map(({ ID, NodeName, DeploymentStatus }) => {
        if (NodeName !== "node-1") return DeploymentStatus?.Healthy ? "followed" : "starting";
        return following?.stays.find(({ allocationId }) => allocationId === ID)?.code ?? "no reason";
      });
      expect(outcomes.sort()).toEqual(expected);
    }, PATIENTLY);
    await this.#lostMarks.get(name);
    if (hasNoCallers) return;
    const requests = this.requests().filter((line) => line.startsWith(`${name} `));
    if (harm !== undefined) expect(requests).toContainEqual(expect.stringContaining(`${name} ${harm}`));
    if (harm === "failed") return;
    // A stopped allocation refuses a request at once, so a timeout shows only that the machine is busy.
    expect(requests.filter((line) => !line.endsWith(" ok") && !line.includes("timed out"))).toEqual([]);
    expect(requests.filter((line) => line.endsWith(" ok")).length).toBeGreaterThan(10);
  }

  /**
   * Fails the deployment of a job's second group. Expects that the first group stays, although it runs the current version,
   * and that the command which `cluster explain` names is accepted.
   */
  async rejectCanary(name: string): Promise<void> {
    const { ID } = await this.readNomad<{ ID: string }>(`/v1/job/${name}/deployment`);
    await this.run(`nomad deployment fail -detach ${ID}`);
    await this.expectOutcome({ name, group: "", hasNoCallers: true, stays: ["update-failed", "update-failed"] });
    const explain = () => this.run(`hypercore cluster explain ${name}`);
    const [, revert] = /not moved\. The job's last update has failed.* Run `(.+?)`/.exec(await explain()) ?? [];
    expect(revert).toBe(`nomad job revert -namespace default ${name} 0`);
    await this.run(`${revert?.replace("revert", "revert -detach")}`);
    await eventually(async () => expect(await explain()).not.toContain("nomad job revert"), PATIENTLY);
  }

  requests(): string[] {
    return this.#caller?.outcomes() ?? [];
  }

  async #submit(
    { name, group, count = 2, meta = "", isDeploying, hasUnplaceableGroup }: Shape,
    affinities: string,
    release: number,
  ): Promise<void> {
    const task = taskBlock(["/bin/sleep", String(86_400 + release)]);
    const job = `job "${name}" {
      ${affinities}
      ${FOLLOW_ANYWHERE}
      group "app" {
        count = ${count}
        meta {
          ibrl_min_healthy = "${Math.min(2, count - 1)}"
          ${meta}
        }
        ${group}
      }
      ${isDeploying ? `group "other" {\nupdate { canary = 1 }\n${task}\n}` : ""}
      ${hasUnplaceableGroup ? `group "tied" {\nconstraint {\nattribute = "\${meta.${TIE}}"\nvalue = "true"\n}\n${task}\n}` : ""}
    }`;
    writeFileSync(join(this.folder.path, "job.nomad.hcl"), job);
    await this.run("nomad job run -detach job.nomad.hcl");
  }

  /** Registers the role as a service of its own, as Patroni does. The job file shows nothing of it. */
  async #tagPrimary(name: string): Promise<void> {
    const [instance] = await this.node(0).consul.getJson<{ ServicePort: number }[]>(`/v1/catalog/service/${name}`);
    const role = { Name: `${name}-role`, Tags: ["master"], Port: instance?.ServicePort };
    await this.putInConsul("/v1/agent/service/register", role);
  }

  /** Takes away the only client that suits the group `tied`, so that every plan of the job reports its failure. */
  async #strandTiedGroup(name: string): Promise<void> {
    await this.run(`nomad node meta apply -node-id $ID1 -unset ${TIE}`);
    await eventually(async () => expect(await this.run("nomad node status -json $ID1")).not.toContain(TIE), PATIENTLY);
    const all = await this.readNomad<ListedAllocation[]>(`/v1/job/${name}/allocations`);
    await this.run(`nomad alloc stop -detach ${all.find(({ TaskGroup }) => TaskGroup === "tied")?.ID}`);
    await eventually(
      async () => expect(await this.run(`nomad job status ${name}`)).toContain("Placement Failure"),
      PATIENTLY,
    );
  }

  /** Breaks the allocation that Nomad lists second, because the leader considers the first one first. */
  async #breakSibling({ name, brokenBy }: Shape): Promise<void> {
    if (brokenBy === undefined) return;
    const second = (await this.live(name))[1] as ListedAllocation;
    writeFileSync(this.fileOf(second, brokenBy), "");
    await eventually(async () => {
      if (name.endsWith("-nomad"))
        return JSON.stringify(await this.readNomad(`/v1/client/allocation/${second.ID}/checks`)).includes("failure");
      const path = `/v1/health/${name.endsWith("-mesh") ? "connect" : "service"}/${name}?passing`;
      return (await this.node(0).consul.getJson<unknown[]>(path)).length === 1;
    }, PATIENTLY);
  }

  readonly #ledgerText = async () => JSON.stringify(await this.ledger().catch(String));
}
