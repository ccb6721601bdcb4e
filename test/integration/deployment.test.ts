/**
 * Tests nomad/sidecar.nomad.hcl as an operator runs it: deployed, updated in place and removed. The packed package runs
 * on two Nomad clients, with each node's token and key in host volumes. Consul and Nomad have ACLs and mutual TLS.
 *
 * The Docker job and the systemd unit are checked as far as that is possible without Docker and a running systemd.
 */
import { execFile, execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import {
  chmodSync,
  chownSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { promisify } from "node:util";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { ConsulAgent } from "../../src/dev/agents/consul-agent.js";
import { execChroot } from "../../src/dev/agents/exec-chroot.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { SETTINGS } from "../../src/settings.js";
import { builtProject, finished, npmEnvironment, runCli, startCli } from "../harness/built-cli.js";
import {
  eventually,
  quiet,
  SHIPPED_RULES,
  startTestCluster,
  stopTestCluster,
  testRunFolder,
} from "../harness/cluster.js";
import { securedBy, securityOf } from "../harness/consul-security.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";
import { nomadTls, type NomadTls } from "../harness/nomad-tls.js";
import { beaconIn, instances, type ListedState } from "../harness/observe.js";
import { builtRelease, whyNoRelease } from "../harness/released.js";
import { tempDir } from "../harness/temp-dir.js";

const JOB = "hypercore-ibrl";
const INSTALLED = "/usr/lib/node_modules";
const NODE_PROGRAM = "/usr/bin/node";
const LONG_WAIT = { timeoutMs: 120_000, everyMs: 500 };
const NODES = ["node-1", "node-2"];
const ALL_PINNED = ["node-1 pinned", "node-1 pinned", "node-2 pinned", "node-2 pinned"];
/** Every Linux has this user. An operator would create one for the sidecar. */
const USER = "nobody";
const project = builtProject();
let scratch: string;
let cluster: LocalCluster;
let nomadToken = "";
let tls: NomadTls;
let operatorKey: string;

type Output = { stdout: string; stderr: string };
const run = (program: string, args: string[], cwd: string, env: Record<string, string> = {}): Promise<Output> =>
  promisify(execFile)(program, args, {
    cwd,
    env: { ...npmEnvironment(), ...env },
    maxBuffer: 1 << 24,
  });
const nomad = (...args: string[]): Promise<Output> =>
  run(cluster.nomadBinary?.path ?? "nomad", args, project, {
    NOMAD_ADDR: cluster.nodes[0]?.nomad?.httpUrl ?? "",
    ...tls.env,
    NOMAD_TOKEN: nomadToken,
  });
const volume = (kind: string, index: number): string => join(scratch, `${kind}-${String(index)}`);
const userId = (): number => Number(execFileSync("id", ["-u", USER], { encoding: "utf8" }));
const keyFile = (): string => `--key-file=${join(scratch, "operator.pem")}`;
const consul = (): ConsulAgent => (cluster.nodes[0] as LocalNode).consul;

/** Writes the node's configuration as root would, in files that only the sidecar's user can read. */
function fillConfig({ index, name, ports }: LocalNode): void {
  const env = cluster.environment(index);
  const config = volume("config", index);
  const files = {
    "consul-token": securityOf(cluster)?.tokenFile(name),
    "ca.pem": env["CONSUL_CACERT"],
    "client.pem": env["CONSUL_CLIENT_CERT"],
    "client-key.pem": env["CONSUL_CLIENT_KEY"],
  };
  for (const [file, from] of Object.entries(files)) copyFileSync(from ?? "", join(config, file));
  writeFileSync(
    join(config, "settings.json"),
    JSON.stringify({
      "probe-bind-addr": `127.0.0.${String(index + 1)}:${String(ports.sidecarProbe)}`,
      "operator-key": [operatorKey],
    }),
  );
  for (const path of [...readdirSync(config).map((file) => join(config, file)), config]) {
    chmodSync(path, path === config ? 0o500 : 0o400);
    chownSync(path, userId(), userId());
  }
}

/** Installs the packed package for the tasks, in place of `npm install --global`. */
async function install(): Promise<void> {
  await run("npm", ["pack", "--pack-destination", scratch], project);
  await run(
    "npm",
    [
      "install",
      "--prefer-offline",
      "--no-audit",
      "--no-fund",
      "--omit=dev",
      ...readdirSync(scratch)
        .filter((file) => file.endsWith(".tgz"))
        .map((file) => `./${file}`),
    ],
    scratch,
  );
}

/** Builds a tarball with the layout of `npm run package` and this machine's Node.js. test/long runs the real one. */
async function makeTarball(): Promise<Buffer> {
  const name = "hypercore-ibrl-0.0.0+1-linux";
  cpSync(join(scratch, "node_modules", JOB), join(scratch, name), { recursive: true });
  copyFileSync(process.execPath, join(scratch, name, "bin/node"));
  await run("tar", ["--use-compress-program=gzip -1", "-cf", "any.tar.gz", name], scratch);
  return readFileSync(join(scratch, "any.tar.gz"));
}

async function deploy(release: string, more: Record<string, string> = {}): Promise<void> {
  const { ports } = cluster.nodes[0] as LocalNode;
  const given = {
    // The stagger is shorter than an operator's, but still many times a sidecar's start time.
    release,
    stagger: "20s",
    user: USER,
    count_traffic: "true",
    // Both nodes run on one machine, so each needs its own address.
    bind_address: "${meta.address}",
    consul_http_addr: `https://\${meta.address}:${String(ports.consulHttp)}`,
    consul_client_certificate: "true",
    grpc_port: String(ports.sidecarGrpc),
    http_port: String(ports.sidecarHttp),
    settings_file: "settings.json",
    ...more,
  };
  await nomad(
    "job",
    "run",
    "-detach",
    ...Object.entries(given).map(([name, value]) => `-var=${name}=${value}`),
    "nomad/sidecar.nomad.hcl",
  );
}

interface Allocation {
  ID: string;
  ClientStatus: string;
  NodeName: string;
  JobVersion: number;
}
async function running(version: number): Promise<Allocation[]> {
  const all = JSON.parse((await nomad("job", "allocs", "-json", JOB)).stdout) as Allocation[];
  return all.filter(({ ClientStatus, JobVersion }) => ClientStatus === "running" && JobVersion === version);
}

/** Returns each listed node's verified beacon and signing key, keyed by node name. */
const beacons = async () =>
  Object.fromEntries((await instances(consul())).map((instance) => [instance.Node.Node, beaconIn(instance)]));

/** Returns the trust state of every node as each sidecar lists it. */
async function trustStates(): Promise<string[]> {
  const views = await Promise.all(
    cluster.nodes.map(async ({ address, ports }) => {
      const { response } = (await (await fetch(`http://${address}:${String(ports.sidecarHttp)}/list`)).json()) as {
        response: { states: ListedState[] };
      };
      return response.states.map(({ node, trust: judged }) => `${node.name} ${judged}`);
    }),
  );
  return views.flat().sort();
}

async function expectRunsEverywhere(version: number): Promise<void> {
  await eventually(async () => {
    expect((await running(version)).map(({ NodeName }) => NodeName).sort()).toEqual(NODES);
    expect(await trustStates()).toEqual(ALL_PINNED);
  }, LONG_WAIT);
}

const FROM_PACKAGE = new RegExp(`^${NODE_PROGRAM}\0${INSTALLED}/hypercore-ibrl/`);
const FROM_TARBALL = /^local\/ibrl\/hypercore-ibrl-0\.0\.0/;

/** Returns the PIDs of the tasks, found by a path that exists only in their chroot. */
function processes(commands = [FROM_PACKAGE, FROM_TARBALL]): string[] {
  const isTask = (pid = "") => commands.some((command) => command.test(readFileSync(`/proc/${pid}/cmdline`, "utf8")));
  const parentOf = (pid: string) => /^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1];
  return readdirSync("/proc").filter((pid) => {
    try {
      // Between fork and exec, a sidecar's call of nft has the sidecar's command line.
      return /^\d+$/.test(pid) && isTask(pid) && !isTask(parentOf(pid));
    } catch {
      return false; // The process has exited.
    }
  });
}

/** Empties the state volumes, so that they are as `install -d` creates them. */
function emptyVolumes(): void {
  for (const folder of [volume("state", 0), volume("state", 1)])
    for (const name of readdirSync(folder)) rmSync(join(folder, name), { recursive: true });
}

const pinOf = async ({ name }: LocalNode): Promise<string> =>
  (await consul().getJson<{ publicKey: string }>(`/v1/kv/ibrl/v1/pins/dc1/${name}?raw`)).publicKey;

/** Runs a sidecar by hand until it has registered, and ends it with Ctrl-C. Returns its state directory. */
async function runByHand(node: LocalNode, release: string): Promise<string> {
  const { index, name, address, ports } = node;
  const folder = join(scratch, `trial-${name}`);
  const bound = Object.entries({ grpc: ports.sidecarGrpc, http: ports.sidecarHttp, probe: ports.sidecarProbe });
  const trial = startCli(
    ["sidecar", `--state-dir=${folder}`, ...bound.map(([port, at]) => `--${port}-bind-addr=${address}:${String(at)}`)],
    { ...cluster.environment(index), CONSUL_HTTP_TOKEN_FILE: securityOf(cluster)?.tokenFile(name) ?? "" },
    release,
  );
  const ended = finished(trial);
  try {
    await eventually(async () => expect(await beacons()).toHaveProperty([name]), LONG_WAIT);
  } finally {
    trial.kill("SIGINT");
    await ended;
  }
  return folder;
}

async function readiness({ address, ports }: LocalNode): Promise<string> {
  const response = await fetch(`http://${address}:${String(ports.sidecarHttp)}/readyz`);
  return `${String(response.status)} ${await response.text()}`;
}

const listingOf = async ({ index }: LocalNode): Promise<string> =>
  (await runCli(["cluster", "metrics", "--format=table"], cluster.environment(index))).stdout;

async function purge(): Promise<void> {
  await nomad("job", "stop", "-purge", "-detach", JOB);
  await eventually(async () => expect([processes(), await instances(consul())]).toEqual([[], []]), LONG_WAIT);
  await nomad("system", "gc");
}

describe("Nomad system job", () => {
  // The exec driver needs root.
  const test = testUnless(notRoot ?? missing("nft"));

  beforeAll(async () => {
    scratch = tempDir("ibrl-deployment-");
    chmodSync(scratch, 0o711); // `identity adopt` writes to a volume as the volume's owner.
    writeFileSync(join(scratch, "package.json"), "{}");
    await install();
    for (const index of [0, 1]) {
      for (const kind of ["state", "config"]) mkdirSync(volume(kind, index), { mode: 0o700 });
      chownSync(volume("state", index), userId(), userId());
    }
    mkdirSync(join(scratch, "nomad-tls"));
    tls = await nomadTls(
      (await findBinary("nomad", { env: process.env, progress: quiet })).path,
      join(scratch, "nomad-tls"),
      ["127.0.0.1", "127.0.0.2"],
    );
    cluster = await startTestCluster({
      nodes: 2,
      nomad: true,
      nomadAccess: tls.access,
      sidecars: false,
      // The prefix is short because the task's socket is below it, and a socket path has at most 107 bytes.
      folderPrefix: "ibrl",
      secured: securedBy(SHIPPED_RULES),
      nomadConfig: (index) => ({
        acl: { enabled: true },
        tls: tls.config,
        // These are Nomad's default capabilities, plus net_admin for the traffic counters.
        plugin: [
          {
            exec: [
              {
                config: [
                  {
                    allow_caps: [
                      "audit_write",
                      "chown",
                      "dac_override",
                      "fowner",
                      "fsetid",
                      "kill",
                      "mknod",
                      "net_bind_service",
                      "setfcap",
                      "setgid",
                      "setpcap",
                      "setuid",
                      "sys_chroot",
                      "net_admin",
                    ],
                  },
                ],
              },
            ],
          },
        ],
        client: {
          node_pool: index === 0 ? "default" : "other",
          meta: { address: `127.0.0.${String(index + 1)}` },
          // Nomad's JSON configuration needs labelled blocks as lists.
          host_volume: [
            { "hypercore-ibrl-state": [{ path: volume("state", index) }] },
            { "hypercore-ibrl-config": [{ path: volume("config", index), read_only: true }] },
          ],
          chroot_env: {
            ...execChroot([process.execPath, "/usr/sbin/nft"]),
            [process.execPath]: NODE_PROGRAM,
            [join(scratch, "node_modules")]: INSTALLED,
          },
        },
      }),
    });
    nomadToken = (JSON.parse((await nomad("acl", "bootstrap", "-json")).stdout) as { SecretID: string }).SecretID;
    await nomad("acl", "policy", "apply", "ibrl-sidecar", "nomad/acl/nomad-sidecar.hcl");
    const { stdout: made } = await nomad("acl", "token", "create", "-json", "-policy=ibrl-sidecar");
    await nomad(
      "var",
      "put",
      `nomad/jobs/${JOB}`,
      `nomad_token=${(JSON.parse(made) as { SecretID: string }).SecretID}`,
    );
    const operator = await runCli(["trust", "allow", "--new-key", keyFile(), "--json"]);
    ({ operatorKey } = JSON.parse(operator.stdout) as { operatorKey: string });
    cluster.nodes.forEach(fillConfig);
  }, 400_000);
  afterAll(async () => {
    await stopTestCluster(cluster);
  }, 120_000);

  test("does not evict a lowest-priority job that holds its port, unless its own priority is raised", async () => {
    const file = join(scratch, "tenant.nomad.hcl");
    writeFileSync(
      file,
      `job "tenant" {
        priority = 1
        group "tenant" {
          # Nomad 1.11 gives out a static port once for each address, and the loopback interface can have two.
          count = 2
          network {
            port "http" { static = 8001 }
          }
          task "tenant" {
            driver = "raw_exec"
            config {
              command = "/bin/sleep"
              args    = ["600"]
            }
          }
        }
      }`,
    );
    await nomad("job", "run", "-detach", file);
    // `job plan` ends with code 1 if it would place an allocation.
    const plan = async (...flags: string[]): Promise<string> =>
      (await nomad("job", "plan", ...flags, "nomad/sidecar.nomad.hcl").catch((error: Output) => error)).stdout;
    await eventually(async () => expect(await plan("-var=priority=11")).toMatch(/Preemptions:[^]*tenant/), LONG_WAIT);
    const planned = await plan();
    expect(planned).toContain("failed to place 1 allocation");
    expect(planned).not.toContain("Preemptions");
    const { stdout } = await nomad("job", "run", "-output", "nomad/sidecar-docker.nomad.hcl");
    expect(JSON.parse(stdout)).toMatchObject({ Job: { Priority: 10 } });
    await nomad("job", "stop", "-purge", "-detach", "tenant");
  }, 200_000);

  test.each([
    ["state=dynamik", "must be host, dynamic or sticky"],
    ...SETTINGS.filter(({ secret }) => secret).map(({ env }) => [`settings={${env}="x"}`, "must not contain a token"]),
    ['placer_settings={NOMAD_TOKEN="x"}', "must not contain a token"],
    ['placers=["node-1"]', "by its whole node ID"],
    ['excluded_nodes=["4f2a81c0"]', "by its whole node ID"],
    ['settings={"beacon-price"="1"}', "by its environment variable"],
    ['settings={IBRL_STATE_DIR="/tmp"}', "Use the variables state"],
  ])("refuses the variable %s", async (variable, reason) => {
    const output = nomad("job", "run", "-output", `-var=${variable}`, "nomad/sidecar.nomad.hcl");
    await expect(output).rejects.toThrow(new RegExp(reason.replaceAll(" ", "\\s+")));
  });

  test("refuses placers with the state sticky, because they would lose their keys", async () => {
    const variables = ["-var=state=sticky", '-var=placers=["4f2a81c0-0000-4000-8000-000000000001"]'];
    const output = nomad("job", "run", "-output", ...variables, "nomad/sidecar.nomad.hcl");
    await expect(output).rejects.toThrow("placers need state dynamic or host");
  });

  test("runs one sidecar on each client of both node pools, with Nomad's health checks and Nomad read over the task's socket", async () => {
    await deploy("1");
    await expectRunsEverywhere(0);
    // Before 1.6.3, Nomad's checks do not accept a variable in a service's address (hashicorp/nomad#18574), and this
    // test needs one.
    const checked =
      (cluster.nomadBinary?.version ?? "").localeCompare("1.6.3", "en", { numeric: true }) < 0 ? "failure" : "success";
    await eventually(async () => {
      for (const { ID } of await running(0)) {
        const { stdout } = await nomad("alloc", "checks", "-json", ID);
        const checks = Object.values(JSON.parse(stdout) as Record<string, { Check: string; Status: string }>);
        expect(checks.map(({ Check, Status }) => `${Check} ${Status}`).sort()).toEqual([
          `alive ${checked}`,
          `joined ${checked}`,
          `ready ${checked}`,
        ]);
      }
      // A sidecar learns the drivers only from Nomad, so this shows that it can read Nomad.
      for (const { capabilities } of Object.values(await beacons())) expect(capabilities).toContain("exec");
    }, LONG_WAIT);
    const [{ ID, NodeName }] = (await running(0)) as [Allocation];
    const shown = await nomad("alloc", "exec", "-i=false", ID, "/local/hypercore", "identity", "show");
    expect(shown.stdout).toContain((await beacons())[NodeName]?.key);
  }, 200_000);

  test("updates one node at a time: the service stays available, and each sidecar keeps its key and raises its epoch", async () => {
    const before = await beacons();
    expect(Object.keys(before).sort()).toEqual(NODES);
    await deploy("2");
    const listed: number[] = [];
    await eventually(
      async () => {
        listed.push(
          (await instances(consul())).filter(({ Checks }) => Checks.every(({ Status }) => Status === "passing")).length,
        );
        expect((await running(1)).map(({ NodeName }) => NodeName).sort()).toEqual(NODES);
      },
      { ...LONG_WAIT, everyMs: 200 },
    );
    expect(Math.min(...listed)).toBeGreaterThan(0);
    await expectRunsEverywhere(1);
    // The traffic counters work for an otherwise unprivileged user.
    await eventually(async () => {
      for (const { address, ports } of cluster.nodes)
        expect(
          (await (await fetch(`http://${address}:${String(ports.sidecarHttp)}/metrics`)).text()).split("\n"),
        ).toContain("hypercore_ibrl_traffic_metered 1");
    }, LONG_WAIT);
    const after = await beacons();
    for (const name of NODES) {
      expect(after[name]?.key).toBe(before[name]?.key);
      expect(after[name]?.epoch).toBeGreaterThan(before[name]?.epoch ?? Infinity);
    }
  }, 200_000);

  test("with a tarball, requires a checksum, runs the download with only the state volume, and keeps each node's key", async () => {
    const before = await beacons();
    const tarball = await makeTarball();
    const server = createServer((_, response) => response.end(tarball)).listen(0, "127.0.0.1");
    await once(server, "listening");
    try {
      const [own, other] = process.arch === "arm64" ? ["arm64_", ""] : ["", "arm64_"];
      const url = `http://127.0.0.1:${String((server.address() as AddressInfo).port)}/download`;
      await expect(deploy("2", { [`${own}tarball_url`]: url })).rejects.toThrow("checksum");
      for (const { index } of cluster.nodes)
        await run("sh", ["-c", `cp -p '${volume("config", index)}'/* .`], volume("state", index));
      await deploy("2", {
        stagger: "1s",
        user: "",
        [`${own}tarball_url`]: url,
        [`${own}tarball_sha256`]: createHash("sha256").update(tarball).digest("hex"),
        // The wrong checksum fails the test if a node downloads the other architecture's tarball.
        [`${other}tarball_url`]: url,
        [`${other}tarball_sha256`]: "0".repeat(64),
      });
      await expectRunsEverywhere(2);
    } finally {
      server.close();
    }
    expect([processes([FROM_PACKAGE]).length, processes([FROM_TARBALL]).length]).toEqual([0, 2]);
    for (const pid of processes()) {
      expect(readFileSync(`/proc/${pid}/status`, "utf8")).toContain(`Uid:\t${String(userId())}\t`);
      expect(existsSync(`/proc/${pid}/root/etc/hypercore-ibrl`)).toBe(false);
    }
    const after = await beacons();
    for (const name of NODES) expect(after[name]?.key).toBe(before[name]?.key);
  }, 200_000);

  test("when purged, leaves only pinned keys, run record roots, traffic reports and incidents in Consul, and the volumes on the hosts", async () => {
    await nomad("job", "stop", "-purge", "-detach", JOB);
    const keys = async (): Promise<string[]> => {
      const answer = await consul().request("/v1/kv/ibrl/?keys", {});
      return answer.status === 404 ? [] : ((await answer.json()) as string[]);
    };
    await eventually(async () => {
      expect(await instances(consul())).toEqual([]);
      for (const node of cluster.nodes) {
        expect(
          Object.keys(await node.consul.getJson<object>("/v1/agent/checks")).filter((id) => id.includes("ibrl")),
        ).toEqual([]);
      }
      expect(processes()).toEqual([]);
      const left = await keys();
      expect(
        left.filter((key) => !key.endsWith("/proofs") && !/^ibrl\/v1\/(usage|incidents)\/dc1\//.test(key)),
      ).toEqual(NODES.map((name) => `ibrl/v1/pins/dc1/${name}`));
    }, LONG_WAIT);
    for (const key of await keys()) await consul().request(`/v1/kv/${key}`, { method: "DELETE" });
    expect(await keys()).toEqual([]);
    await nomad("system", "gc");
    await eventually(async () => expect((await nomad("job", "status")).stdout).toContain("No running jobs"), LONG_WAIT);
    expect(readdirSync(volume("state", 0))).not.toEqual([]);
  }, 200_000);

  testUnless(notRoot ?? missing("nft") ?? whyNoRelease())(
    "after manual runs of either release, publishes nothing and prints the adopt command, then continues with the adopted keys",
    async () => {
      const [one, two] = cluster.nodes as [LocalNode, LocalNode];
      const folder = testRunFolder();
      let trials: string[];
      try {
        trials = await Promise.all([runByHand(one, await builtRelease(folder)), runByHand(two, project)]);
      } finally {
        await folder.remove();
      }
      const keys = await Promise.all(cluster.nodes.map(pinOf));
      emptyVolumes();
      await deploy("3");
      try {
        const advice = "run `identity adopt` as root with that sidecar's program";
        for (const node of cluster.nodes) {
          await eventually(
            async () => expect(await readiness(node)).toMatch(new RegExp(`^503 .*${advice}`)),
            LONG_WAIT,
          );
          expect((await listingOf(node)).split("\n")[0]).toContain(advice);
        }
        const waiting = await eventually(async () => {
          const all = await running(0);
          return all.length === 2 && all;
        }, LONG_WAIT);
        for (const { ID } of waiting as Allocation[])
          expect((await nomad("alloc", "logs", "-stderr", ID)).stdout).toContain(advice);
        expect(await instances(consul())).toEqual([]);
        expect(await consul().getJson<string[]>("/v1/kv/ibrl/?keys")).not.toContainEqual(
          expect.stringMatching(/state$/),
        );
        const before = processes();

        const adopt = (trial: number, index: number) =>
          runCli(["identity", "adopt", trials[trial] ?? "", `--state-dir=${volume("state", index)}`]);
        expect(await adopt(1, 0)).toMatchObject({ code: 1 });
        for (const index of [0, 1])
          expect(await adopt(index, index)).toMatchObject({
            code: 0,
            stderr: "",
            stdout: expect.stringMatching(/the job continues/) as string,
          });
        await eventually(async () => expect(await trustStates()).toEqual(ALL_PINNED), {
          ...LONG_WAIT,
          timeoutMs: 60_000,
        });
        expect(await Promise.all(cluster.nodes.map(pinOf))).toEqual(keys);
        expect(await Promise.all(cluster.nodes.map(readiness))).toEqual(
          NODES.map(() => expect.stringMatching(/^200/) as string),
        );
        expect([processes(), trials.filter((trial) => existsSync(trial))]).toEqual([before, []]);
      } finally {
        await purge();
      }
    },
    400_000,
  );

  testUnless(notRoot ?? missing("nft") ?? whyNoRelease())(
    "with a new Consul agent, also prints the adopt command and continues with the adopted key",
    async () => {
      const [, two] = cluster.nodes as [LocalNode, LocalNode];
      const [key, trial] = [await pinOf(two), join(scratch, "trial")];
      mkdirSync(trial, { mode: 0o700 });
      for (const name of readdirSync(volume("state", 1))) renameSync(join(volume("state", 1), name), join(trial, name));
      chownSync(trial, userId(), 0);
      await two.consul.restart({ wipe: true });
      await deploy("5");
      try {
        await eventually(async () => expect(await readiness(two)).toContain("`identity adopt`"), LONG_WAIT);
        await eventually(async () => expect(await trustStates()).toContain("node-2 pin-conflict"), LONG_WAIT);
        expect(await runCli(["identity", "adopt", trial, `--state-dir=${volume("state", 1)}`])).toMatchObject({
          code: 0,
        });
        await eventually(async () => expect(await trustStates()).toEqual(ALL_PINNED), LONG_WAIT);
        expect(await pinOf(two)).toBe(key);
      } finally {
        await purge();
      }
    },
    400_000,
  );

  testUnless(notRoot ?? missing("nft") ?? whyNoRelease())(
    "if the keys are lost, only a rebuilt node publishes, and both are trusted once an operator allows their new keys",
    async () => {
      const [one, rebuilt] = cluster.nodes as [LocalNode, LocalNode];
      emptyVolumes();
      await rebuilt.consul.restart({ wipe: true });
      await deploy("4");
      try {
        const entries = await eventually(async () => {
          const listing = await listingOf(one);
          for (const name of NODES) expect(listing).toContain(`\`hypercore trust allow ${name}=`);
          return new Set(listing.match(/node-.=[0-9a-f]{64}/g));
        }, LONG_WAIT);
        expect(Object.keys(await beacons())).toEqual([rebuilt.name]);
        const body = JSON.stringify({ Policies: [{ Name: "global-management" }] });
        const token = await consul().request("/v1/acl/token", { method: "PUT", body });
        const tokenFile = join(scratch, "operator.token");
        writeFileSync(tokenFile, ((await token.json()) as { SecretID: string }).SecretID);
        const env = { ...cluster.environment(), CONSUL_HTTP_TOKEN_FILE: tokenFile };
        expect(await runCli(["trust", "allow", ...entries, keyFile()], env)).toMatchObject({ code: 0 });
        await eventually(async () => expect(await trustStates()).toEqual(ALL_PINNED), LONG_WAIT);
      } finally {
        await purge();
      }
    },
    400_000,
  );

  test("the Docker variant is valid, and its plan fails only for the missing driver", async () => {
    const file = "nomad/sidecar-docker.nomad.hcl";
    await nomad("job", "validate", file);
    const { stdout } = await nomad("job", "plan", file);
    expect(stdout).toMatch(/Constraint "missing drivers": 2 nodes excluded/);
  }, 60_000);
});

test(".dockerignore: lets everything that the package needs into the image's build context", () => {
  const { files } = JSON.parse(readFileSync(join(project, "package.json"), "utf8")) as { files: string[] };
  const parts = new Set(files.map((path) => path.split("/")[0] as string));
  parts.delete("dist"); // The build creates this directory.
  const sent = [...readFileSync(join(project, ".dockerignore"), "utf8").matchAll(/^!(.+)$/gm)].map(
    ([, path]) => path as string,
  );
  expect(sent).toEqual(
    expect.arrayContaining([
      ...parts,
      "src",
      "scripts",
      "tsconfig.json",
      "package.json",
      "package-lock.json",
      "LICENSE",
    ]),
  );
  for (const path of sent) expect(existsSync(join(project, path))).toBe(true);
});

testUnless(missing("systemd-analyze"))("systemd unit: passes systemd-analyze verify", () => {
  const folder = tempDir("ibrl-unit-");
  // The program is not installed on this machine.
  const unit = readFileSync(join(project, "nomad/hypercore-ibrl.service"), "utf8").replace(
    "/usr/bin/hypercore",
    process.execPath,
  );
  writeFileSync(join(folder, "hypercore-ibrl.service"), unit);
  expect(
    execFileSync("systemd-analyze", ["verify", "--man=no", join(folder, "hypercore-ibrl.service")], {
      encoding: "utf8",
      stdio: "pipe",
    }),
  ).toBe("");
});
