/**
 * Runs two controllers beside sidecars, on a Consul with ACLs. node-1 has the servers, node-2 is at times a placer,
 * node-3 dies, and node-4 never gets a sidecar. The tests continue from one another.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { connectConsul } from "../../src/agents/consul/connect.js";
import { consulSettingsFrom } from "../../src/agents/consul/settings.js";
import { CONTROLLER_NODE } from "../../src/beacon/records/consul-documents.js";
import { ManagedService } from "../../src/dev/agents/managed-service.js";
import { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { leaderLockKey, parseLeaderLock } from "../../src/features/placement/leader/leader-lock.js";
import { forgetWrittenPolicies } from "../../src/features/steering/ranks/policies/written-policies.js";
import { deleteStoredScope, storeSkippedNodes } from "../../src/features/placement/install/stored-scope.js";
import { builtProject, plainEnvironment, runCli } from "../harness/built-cli.js";
import {
  eventually,
  failureDiagnostics,
  PLACER_RULES,
  policyOf,
  startTestCluster,
  stopTestCluster,
  TEST_FOLDER_PREFIX,
  testRunFolder,
} from "../harness/cluster.js";
import { securedBy } from "../harness/consul-security.js";
import { metric } from "../harness/observe.js";
import { waitForRanks } from "../harness/ranked-jobs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { environmentWithRules, refusals } from "../harness/secured.js";

const { step } = scenario(whyNoRelease(LAST_RELEASE), 600_000);
const PATIENTLY = { timeoutMs: 180_000, everyMs: 1_000 };
const COST = "cost-optimized";
const PLACEMENT_FLAGS = [`--nomad-policies=${COST}`, "--job-drivers=raw_exec"];
const PLACER_FLAGS = ["--enable-placement", ...PLACEMENT_FLAGS];
const LOCK_HELD = "hypercore_ibrl_placement_lock_held";
const NO_LEADER = "There is no placement leader.";
const SLEEPER = ["--image-ref=raw_exec:///bin/sleep?arg=3600", "--cpu=1", "--mem=32", `--policy=${COST}`];

const folder = testRunFolder();
const host = { run: folder, env: plainEnvironment() };
let cluster: LocalCluster;
let released: string;
let controllerEnv: Record<string, string>;
let controllers: Controller[] = [];
let sidecars: SidecarProcess[] = [];
/** A sidecar takes these flags at its next start. */
const sidecarFlags: string[][] = [
  ["--beacon-price=0.09"],
  ["--beacon-price=0.01", ...PLACER_FLAGS],
  ["--beacon-price=0.01"],
];

const node = (index: number) => cluster.nodes[index] as LocalNode;
const sidecar = (index: number) => sidecars[index] as SidecarProcess;
const nomadAddr = ({ address, ports }: LocalNode) => `${address}:${ports.nomadHttp}`;
const hypercore = (...args: string[]) =>
  runCli(args, { ...cluster.environment(), IBRL_API_TOKEN_FILE: sidecar(0).apiTokenFile });

/** Runs beside the node's sidecar, and gets settings that would clash with it or fail if it heeded them. */
class Controller extends ManagedService {
  /** A test can point this to another release before a restart. */
  project = builtProject();

  constructor(beside: LocalNode) {
    const own = join(folder.path, `controller-${beside.name}`);
    super({
      name: `controller on ${beside.name}`,
      folder: own,
      host,
      command: () => [process.execPath, join(this.project, "bin/run.js"), "controller", ...PLACEMENT_FLAGS],
      env: {
        ...controllerEnv,
        CONSUL_HTTP_ADDR: beside.consul.httpUrl,
        NOMAD_ADDR: `http://${nomadAddr(beside)}`,
        IBRL_STATE_DIR: join(own, "data"),
        IBRL_PROBE_BIND_ADDR: `${beside.address}:${beside.ports.sidecarProbe}`,
        IBRL_HEALTH_BIND_ADDR: `${beside.address}:${beside.ports.sidecarHttp}`,
        IBRL_BEACON_PRICE_SCRIPT: "/nonexistent/price",
        IBRL_TRAFFIC_METER: "nft",
      },
    });
  }

  get #ports(): { http: string; grpc: string } {
    const lines = readFileSync(this.logFile, "utf8").split("\n");
    return JSON.parse(lines.findLast((line) => line.includes("controller ready")) ?? "");
  }

  get httpAddr(): string {
    return this.#ports.http;
  }

  hypercore(...args: string[]) {
    return runCli(args, { IBRL_GRPC_ADDR: this.#ports.grpc, IBRL_API_TOKEN_FILE: join(this.dataFolder, "api.token") });
  }

  protected async isReady(signal: AbortSignal): Promise<boolean> {
    return (await this.getJson<{ ready: boolean }>("/readyz", signal)).ready;
  }
}

async function restartSidecar(index: number, flags: string[], project = projectRoot()): Promise<void> {
  sidecarFlags[index]?.splice(0, Infinity, ...flags);
  sidecar(index).project = project;
  await sidecar(index).restart();
}

async function lockHolder(): Promise<string | undefined> {
  const [{ Value }] = await node(0).consul.getJson<[{ Value: string }]>(`/v1/kv/${leaderLockKey("dc1")}`);
  return parseLeaderLock(Buffer.from(Value, "base64"))?.node;
}
const waitForHolder = (name: string) => eventually(async () => expect(await lockHolder()).toBe(name));

/** Resolves with the controller that leads, and then the other. */
function controllersByRole(): Promise<[Controller, Controller]> {
  return eventually(async () => {
    const leads = await Promise.all(controllers.map((one) => metric(one, "hypercore_ibrl_placement_leader")));
    expect(new Set(leads)).toEqual(new Set([0, 1]));
    return [1, 0].map((value) => controllers[leads.indexOf(value)]) as [Controller, Controller];
  });
}

async function verdict(...flags: string[]) {
  const { stdout } = await hypercore("cluster", "top", "--json", ...flags);
  return (JSON.parse(stdout) as { verdict: Record<"suspect" | "proof" | "advice" | "level", string> }).verdict;
}
const statusText = async (...flags: string[]) => JSON.stringify(await verdict(...flags));

/** Resolves with the first event of the stream from which the web UI is drawn. */
async function pageState(): Promise<string> {
  const { body } = await sidecar(0).request("/page/live");
  let text = "";
  for await (const chunk of body ?? []) if (/^data: .*\n\n/m.test((text += Buffer.from(chunk)))) break;
  return text;
}

async function allocationsOf(name: string): Promise<{ NodeName: string; ClientStatus: string }[]> {
  const nomad = node(0).nomad as ManagedService;
  const job = (await nomad.getJson<{ ID: string; Name: string }[]>("/v1/jobs")).find(({ Name }) => Name === name);
  return nomad.getJson(`/v1/job/${job?.ID}/allocations`);
}

async function runningOn(name: string): Promise<string[]> {
  const all = await allocationsOf(name);
  return all.filter(({ ClientStatus }) => ClientStatus === "running").map(({ NodeName }) => NodeName);
}

afterAll(async () => {
  await Promise.all([...controllers, ...sidecars].map((one) => one.stop()));
  await stopTestCluster(cluster);
  await folder.remove();
}, 120_000);

describe("hypercore controller", () => {
  step("is ready, and waits behind a placer of the last release", async () => {
    released = await builtRelease(folder, LAST_RELEASE);
    cluster = await startTestCluster({ nodes: 4, nomad: true, sidecars: false, secured: securedBy(PLACER_RULES) });
    sidecars = sidecarFlags.map((args, index) => {
      const { name, address, ports, consul, sidecarEnv: env } = node(index);
      const spec = { nodeName: name, address, ports, host, args, env, folder: join(folder.path, name) };
      return new SidecarProcess({ ...spec, consulAddr: consul.httpAddr, nomadAddr: nomadAddr(node(index)) });
    });
    sidecar(1).project = released;
    await Promise.all(sidecars.map((one) => one.restart()));
    await waitForHolder("node-2");
    controllerEnv = await environmentWithRules(cluster, "ibrl-controller", policyOf("controller"));
    controllers = [new Controller(node(0)), new Controller(node(1))];
    failureDiagnostics.add(async () => [...controllers, ...sidecars].map((one) => one.tail(8)).join("\n\n"));
    await Promise.all(controllers.map((one) => one.restart()));
    await waitForRanks(cluster, COST, "3115");
    expect(await lockHolder()).toBe("node-2");
    const oldPlacer = { IBRL_GRPC_ADDR: sidecar(1).grpcAddr, IBRL_API_TOKEN_FILE: sidecar(1).apiTokenFile };
    expect(await runCli(["cluster", "spawn", ...SLEEPER, "--name=old"], oldPlacer, released)).toMatchObject({
      code: 0,
    });
  });

  step("takes over, and ranks by a new price with the shipped ACL policy", async () => {
    await restartSidecar(1, ["--beacon-price=0.09"]);
    await waitForHolder(CONTROLLER_NODE);
    await waitForRanks(cluster, COST, "2215");
    for (const sidecar of controllers) expect(refusals({ sidecar } as unknown as LocalNode)).toEqual({});
  });

  step("is no node for the listings, the page, the metrics, doctor and the incidents", async () => {
    expect(await node(0).consul.getText("/v1/catalog/nodes")).toContain(CONTROLLER_NODE);
    const [leader] = await controllersByRole();
    const commands = [
      await hypercore("cluster", "metrics", "--json"),
      await hypercore("cluster", "metrics", "--json", "--consul"),
      await hypercore("doctor", "--json"),
      await leader.hypercore("cluster", "metrics", "--json"),
    ];
    const served = await Promise.all([pageState(), sidecar(0).getText("/list"), sidecar(0).getText("/metrics")]);
    for (const text of [...commands.map(({ stdout }) => stdout), ...served]) {
      expect(text).toContain("node-3");
      expect(text).not.toContain(CONTROLLER_NODE);
    }
    const stored = await node(0).consul.getJson<{ Key: string; Value: string }[]>("/v1/kv/ibrl/?recurse");
    const naming = stored.filter(({ Key, Value }) => `${Key} ${atob(Value ?? "")}`.includes(CONTROLLER_NODE));
    expect(naming.map(({ Key }) => Key)).toEqual([leaderLockKey("dc1")]);
  });

  step("has a token that can neither create nor end a session of a real node", async () => {
    const consul = connectConsul(consulSettingsFrom(controllerEnv));
    const other = await node(0).consul.request("/v1/session/create", { method: "PUT", body: '{"Name": "patroni"}' });
    const { ID } = (await other.json()) as { ID: string };
    const spec = { name: "test", ttlMs: 10_000, lockDelayMs: 0 };
    await expect(consul.createSession(spec)).rejects.toMatchObject({ code: "permission" });
    await expect(consul.destroySession(ID)).rejects.toMatchObject({ code: "permission" });
    await consul.destroySession(await consul.createSession({ ...spec, node: CONTROLLER_NODE }));
    consul.close();
  });

  step(
    "hands the lock to the other controller, and back to the old placer, without a word in the status line",
    async () => {
      const [leader, standby] = await controllersByRole();
      const [{ Session }] = await node(0).consul.getJson<[{ Session: string }]>(`/v1/kv/${leaderLockKey("dc1")}`);
      expect(await leader.stop()).toMatchObject({ code: 0 });
      // A session that only expires would last for some seconds more.
      expect(await node(0).consul.getText(`/v1/session/node/${CONTROLLER_NODE}`)).not.toContain(Session);
      await eventually(async () => expect(await metric(standby, "hypercore_ibrl_placement_leader")).toBe(1));
      await restartSidecar(1, ["--beacon-price=0.09", ...PLACER_FLAGS], released);
      expect(await lockHolder()).toBe(CONTROLLER_NODE);
      await standby.stop();
      expect(await statusText()).not.toContain(NO_LEADER);
      await waitForHolder("node-2");
      await Promise.all(controllers.map((one) => one.restart()));
      await restartSidecar(1, ["--beacon-price=0.09"]);
      await waitForHolder(CONTROLLER_NODE);
      expect(await statusText()).not.toContain(NO_LEADER);
    },
  );

  step("hands the lock to a controller of the last release and back, and each ranks by a new price", async () => {
    const [current, earlier] = await controllersByRole();
    earlier.project = released;
    await earlier.restart();
    for (const [from, to, price, ranks] of [
      [current, earlier, "0.01", "3115"],
      [earlier, current, "0.09", "2215"],
    ] as const) {
      await from.stop();
      await eventually(async () => expect(await metric(to, "hypercore_ibrl_placement_leader")).toBe(1));
      from.project = builtProject();
      await from.restart();
      await restartSidecar(1, [`--beacon-price=${price}`]);
      await waitForRanks(cluster, COST, ranks);
      expect(await metric(to, "hypercore_ibrl_placement_leader")).toBe(1);
    }
  });

  step("continues a pause that a leader of the last release has confirmed", async () => {
    const operator = await environmentWithRules(cluster, "on-call", policyOf("reader") + policyOf("operator"));
    await restartSidecar(1, ["--beacon-price=0.09", ...PLACER_FLAGS], released);
    await Promise.all(controllers.map((one) => one.stop()));
    await waitForHolder("node-2");
    expect(await runCli(["cluster", "pause", "--for=20m"], operator)).toMatchObject({ code: 0 });
    await Promise.all(controllers.map((one) => one.restart()));
    await restartSidecar(1, ["--beacon-price=0.09"]);
    await eventually(async () => expect(await statusText()).toContain("Moves are paused until"), PATIENTLY);
    expect(await runCli(["cluster", "resume"], operator)).toMatchObject({ code: 0 });
  });

  step("has inherited the old placer's workload, which no hand-over has moved or restarted", async () => {
    const [leader] = await controllersByRole();
    expect(await allocationsOf("old")).toMatchObject([{ ClientStatus: "running" }]);
    await eventually(async () => expect(await leader.hypercore("cluster", "stop", "old")).toMatchObject({ code: 0 }));
    await eventually(async () => expect(await runningOn("old")).toEqual([]));
  });

  step("lets the status line name a new client, unless the install has seen it", async () => {
    const env = await environmentWithRules(cluster, "installer", 'key_prefix "ibrl/" { policy = "write" }');
    const consul = connectConsul(consulSettingsFrom(env));
    await storeSkippedNodes(consul, "dc1", []);
    const note = "node-4 is new, and has no sidecar yet: run `hypercore install` again.";
    await eventually(async () => expect((await verdict()).proof).toContain(note), PATIENTLY);
    expect((await verdict("--consul")).proof).toContain(note);
    expect(await runCli(["cluster", "metrics", "--consul"], cluster.environment(), released)).toMatchObject({
      code: 0,
    });
    await storeSkippedNodes(consul, "dc1", ["node-4"]);
    await eventually(async () => expect(await statusText()).not.toContain(note), PATIENTLY);
    await deleteStoredScope(consul, "dc1");
    consul.close();
  });

  step("spawns and fails over a workload, and a placer reports one that has no node", async () => {
    expect((await hypercore("cluster", "spawn", ...SLEEPER)).stderr).toContain("nomad alloc exec");
    const [, standby] = await controllersByRole();
    expect(await standby.hypercore("cluster", "spawn", ...SLEEPER, "--name=web")).toMatchObject({ code: 0 });
    const policy = join(folder.path, "cheap.json");
    writeFileSync(
      policy,
      JSON.stringify({
        version: 2,
        name: "cheap",
        mode: "enforce",
        rules: { max_price_per_gb: 0.02 },
        move: ["max_price_per_gb"],
      }),
    );
    const onlyCheap = [...SLEEPER.slice(0, -1), `--policy=${policy}`, "--name=cheap"];
    expect(await standby.hypercore("cluster", "spawn", ...onlyCheap)).toMatchObject({ code: 0 });
    expect([await runningOn("web"), await runningOn("cheap")]).toEqual([["node-3"], ["node-3"]]);
    await restartSidecar(1, ["--beacon-price=0.09", ...PLACER_FLAGS]);
    await eventually(async () =>
      expect((await hypercore("cluster", "explain", "web")).stdout).toContain("claims to belong to a controller"),
    );
    await sidecar(2).stop(0);
    killNode(join(cluster.folder, "node-3"), TEST_FOLDER_PREFIX);
    await eventually(async () => expect((await runningOn("web")).join()).toMatch(/^node-[12]$/), PATIENTLY);
    await eventually(async () => expect(await statusText()).toContain("node-2 reports cheap down"), PATIENTLY);
    expect(await lockHolder()).toBe(CONTROLLER_NODE);
    expect(await standby.hypercore("cluster", "stop", "cheap")).toMatchObject({ code: 0 });
    await restartSidecar(1, ["--beacon-price=0.09"]);
  });

  step("is missed by the status line and a gauge, until the ranks are gone", async () => {
    expect(await metric(sidecar(0), LOCK_HELD)).toBe(1);
    await Promise.all(controllers.map((one) => one.stop()));
    await eventually(async () => expect(await metric(sidecar(0), LOCK_HELD)).toBe(0));
    expect(await statusText()).not.toContain(NO_LEADER);
    for (const flags of [[], ["--consul"]])
      await eventually(async () => expect(await statusText(...flags)).toContain(NO_LEADER), PATIENTLY);
    expect(await pageState()).toContain('"noLeader"');

    const consul = connectConsul(consulSettingsFrom(controllerEnv));
    await forgetWrittenPolicies(consul, "dc1");
    consul.close();
    await eventually(async () => expect(await statusText()).not.toContain(NO_LEADER), PATIENTLY);
    expect(await metric(sidecar(0), LOCK_HELD)).toBeUndefined();
  });
});
