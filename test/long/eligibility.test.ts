/**
 * Tests --nomad-eligibility on four nodes with real Consul and Nomad, and with its real delays of two and five minutes.
 * The tests are consecutive steps of one scenario of about 20 minutes. With HYPERCORE_TEST_SECURED=1, Consul and Nomad
 * have ACLs, and the sidecars have the shipped ACL policies.
 */
import { execFile } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { disturbNode } from "../../src/dev/faults/disturb-node.js";
import { type LocalCluster, type LocalNode, withoutClusterVariables } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import type { Ledger } from "../../src/features/steering/ledger.js";
import { runCli } from "../harness/built-cli.js";
import {
  eventually,
  runsSecured,
  startTestCluster,
  stopTestCluster,
  testRunFolder,
  failureDiagnostics,
} from "../harness/cluster.js";
import { scenario } from "../harness/scenario.js";
import { ledgerKey } from "../../src/features/placement/leader/ledger-key.js";

const MINUTE_MS = 60_000;
const PREFIX = "hypercore-eligibility";
const SERVICES = ["plain", "moving"];

const jobFile = (name: string, meta = "") => `job "${name}" {
  ${meta}
  group "web" {
    count = 3
    network {
      port "http" {}
    }
    service {
      name = "${name}"
      port = "http"
      check {
        type     = "tcp"
        interval = "5s"
        timeout  = "4s"
      }
    }
    task "web" {
      driver = "raw_exec"
      config {
        command = "${process.execPath}"
        args    = ["-e", "require('http').createServer((_, r) => r.end()).listen(process.env.NOMAD_PORT_http, process.env.NOMAD_IP_http)"]
      }
      resources {
        cpu    = 50
        memory = 100
      }
    }
  }
}`;

const scratch = testRunFolder();
const configFile = join(scratch.path, "sidecar.json");
const faults = new Map<string, () => Promise<void>>();
const watching = new AbortController();
/** `watch` collects these extremes over the whole scenario. */
const seen = { minInstances: Infinity, maxIneligible: 0, samples: 0 };
let watched: Promise<void> | undefined;
let cluster: LocalCluster;
let nomadToken = "";
let victim: LocalNode;

const first = () => cluster.nodes[0] as LocalNode;
const within = <T>(minutes: number, attempt: () => Promise<T>) =>
  eventually(attempt, { timeoutMs: minutes * MINUTE_MS, everyMs: 2_000 });

async function nomad(...args: string[]): Promise<string> {
  const env = { ...withoutClusterVariables(process.env), NOMAD_ADDR: first().nomad?.httpUrl, NOMAD_TOKEN: nomadToken };
  return (await promisify(execFile)(cluster.nomadBinary?.path ?? "", args, { env })).stdout;
}

async function fromNomad<T>(path: string): Promise<T> {
  const response = await fetch(`${first().nomad?.httpUrl}${path}`, { headers: { "X-Nomad-Token": nomadToken } });
  return (await response.json()) as T;
}

async function ineligible(): Promise<string[]> {
  const nodes = await fromNomad<{ Name: string; SchedulingEligibility: string }[]>("/v1/nodes");
  return nodes.filter((node) => node.SchedulingEligibility !== "eligible").map((node) => node.Name);
}

/** Returns the nodes of a service's passing instances. */
async function hostsOf(service: string): Promise<string[]> {
  const instances = await first().consul.getJson<{ Node: { Node: string } }[]>(`/v1/health/service/${service}?passing`);
  return instances.map(({ Node }) => Node.Node);
}

const ledger = () => first().consul.getJson<Ledger>(`/v1/kv/${ledgerKey("dc1")}?raw`);
const actions = async () => (await ledger()).actions.map(({ node, what, reason }) => `${node} ${what}: ${reason}`);

async function leader(): Promise<LocalNode> {
  const { node } = await first().consul.getJson<{ node: string }>("/v1/kv/ibrl/v1/placement/dc1/mover?raw");
  return cluster.nodes.find(({ name }) => name === node) as LocalNode;
}

function losePackets({ name }: LocalNode): void {
  const fault = new AbortController();
  const ended = disturbNode(name, "lossy", PREFIX, fault.signal);
  faults.set(name, () => (fault.abort(), ended));
}

async function repair({ name }: LocalNode): Promise<void> {
  await faults.get(name)?.();
  faults.delete(name);
}

async function runJob(name: string, meta?: string): Promise<void> {
  const file = join(scratch.path, `${name}.nomad.hcl`);
  writeFileSync(file, jobFile(name, meta));
  await nomad("job", "run", "-detach", file);
  await within(2, async () => expect(await hostsOf(name)).toHaveLength(3));
}

async function giveSidecarsTheirToken(): Promise<void> {
  const secretOf = (json: string) => (JSON.parse(json) as { SecretID: string }).SecretID;
  nomadToken = secretOf(await nomad("acl", "bootstrap", "-json"));
  const files = ["sidecar", "placer", "eligibility"].map((name) => join(projectRoot(), `nomad/acl/nomad-${name}.hcl`));
  for (const file of files) await nomad("acl", "policy", "apply", basename(file, ".hcl"), file);
  const policies = files.map((file) => `-policy=${basename(file, ".hcl")}`);
  const token = secretOf(await nomad("acl", "token", "create", "-json", ...policies));
  writeFileSync(configFile, JSON.stringify({ "nomad-token": token }));
  await Promise.all(cluster.nodes.map(async ({ sidecar }) => sidecar?.restart()));
}

async function watch(): Promise<void> {
  while (!watching.signal.aborted) {
    for (const service of SERVICES) seen.minInstances = Math.min(seen.minInstances, (await hostsOf(service)).length);
    seen.maxIneligible = Math.max(seen.maxIneligible, (await ineligible()).length);
    seen.samples += 1;
    await sleep(2_000);
  }
}

const logLines = (pattern: RegExp) =>
  cluster.nodes.flatMap(({ name, sidecar }) =>
    readFileSync(sidecar?.logFile ?? "", "utf8")
      .split("\n")
      .filter((line) => pattern.test(line))
      .map((line) => `${name}: ${line}`),
  );

beforeAll(async () => {
  writeFileSync(configFile, "{}", { mode: 0o600 });
  cluster = await startTestCluster({
    nodes: 4,
    nomad: true,
    packetFaults: true,
    folderPrefix: PREFIX,
    nomadConfig: () => (runsSecured ? { acl: { enabled: true } } : {}),
    sidecarArgs: () => ["--nomad-eligibility=on", `--config=${configFile}`],
  });
  failureDiagnostics.add(async () => logLines(/eligib|bad host/).join("\n"));
  if (runsSecured) await giveSidecarsTheirToken();
  await runJob("plain");
  await runJob("moving", 'meta { ibrl_leave_bad_hosts = "true" }');
  const [plain, moving] = [await hostsOf("plain"), await hostsOf("moving")];
  victim = cluster.nodes.findLast(({ name }) => plain.includes(name) && moving.includes(name)) as LocalNode;
  watched = watch();
}, 15 * MINUTE_MS);

afterAll(async () => {
  watching.abort();
  await Promise.allSettled([watched, ...[...faults.values()].map((end) => end())]);
  await stopTestCluster(cluster);
  await scratch.remove();
}, 2 * MINUTE_MS);

describe("--nomad-eligibility on", () => {
  const { step, safetyCheck } = scenario(null, 12 * MINUTE_MS);

  step("makes a node that loses packets ineligible, after at least two minutes", async () => {
    const sinceMs = Date.now();
    losePackets(victim);
    await within(6, async () => expect(await ineligible()).toEqual([victim.name]));
    expect(Date.now() - sinceMs).toBeGreaterThan(2 * MINUTE_MS);
    await within(1, async () => expect(await actions()).toContainEqual(expect.stringContaining("ineligible")));
    expect(logLines(/made a bad host ineligible/)).toEqual([expect.stringContaining(victim.name)]);
  });

  step("moves only the job with ibrl_leave_bad_hosts off the node, and a new job avoids it", async () => {
    await within(3, async () => {
      const hosts = await hostsOf("moving");
      expect([hosts.length, hosts.includes(victim.name)]).toEqual([3, false]);
    });
    expect(await actions()).toContainEqual(expect.stringMatching(/moved: Allocation \w{8} of job moving, group web/));
    expect(await hostsOf("plain")).toContain(victim.name);
    const env = cluster.environment();
    const { stdout } = await runCli(["cluster", "faults", victim.name], env);
    expect(stdout).toMatch(
      new RegExp(`${victim.name} +moved an allocation +Allocation.*\\n.* +made ineligible +${victim.name} `),
    );
    const json = await runCli(["cluster", "faults", "--consul", "--json"], env);
    expect(JSON.parse(json.stdout)).toMatchObject({ actions: [{ what: "moved" }, { what: "ineligible" }] });
    await runJob("later");
    expect(await hostsOf("later")).not.toContain(victim.name);
    await nomad("job", "stop", "-detach", "later");
  });

  step("releases the repaired node after five minutes, although the leader was killed", async () => {
    const killed = await leader();
    killed.sidecar?.kill();
    // The victim's sidecar is restarted at once, because a node without a sidecar would be released for that reason.
    if (killed === victim) await sleep(2_000).then(() => cluster.startNode(killed));
    await sleep(25_000);
    await within(1, async () => expect((await leader()).sidecar?.running).toBe(true));
    await cluster.startNode(killed);
    expect(await ineligible()).toEqual([victim.name]);
    await repair(victim);
    const sinceMs = Date.now();
    await within(10, async () => expect(await ineligible()).toEqual([]));
    expect(Date.now() - sinceMs).toBeGreaterThan(5 * MINUTE_MS);
    await within(1, async () => expect((await actions()).at(-1)).toMatch(/eligible: It has been good for five/));
  });

  step("makes no node ineligible if all nodes lose packets", async () => {
    const before = await actions();
    cluster.nodes.forEach(losePackets);
    await sleep(3.5 * MINUTE_MS);
    expect([await ineligible(), await actions()]).toEqual([[], before]);
  });

  step("releases the node when the leader stops, and the next leader makes it ineligible again", async () => {
    await Promise.all(cluster.nodes.filter((node) => node !== victim).map(repair));
    await within(7, async () => expect((await actions()).at(-1)).toMatch(`${victim.name} ineligible`));
    const stopped = await leader();
    await stopped.sidecar?.stop();
    expect(await actions()).toContain(`${victim.name} eligible: The placement leader stopped.`);
    await cluster.startNode(stopped);
    await within(4, async () => expect(await ineligible()).toEqual([victim.name]));
  });

  step("releases the node when the node's sidecar is killed", async () => {
    victim.sidecar?.kill();
    await within(3, async () =>
      expect((await actions()).at(-1)).toMatch("eligible: Its sidecar has stopped publishing measurements."),
    );
    expect([await ineligible(), (await ledger()).notes]).toEqual([[], []]);
  });

  safetyCheck("kept two instances of each service and at most one ineligible node throughout", async () => {
    watching.abort();
    await watched;
    expect(seen.samples).toBeGreaterThan(100);
    expect(seen.minInstances).toBeGreaterThanOrEqual(2);
    expect(seen.maxIneligible).toBe(1);
  });
});
