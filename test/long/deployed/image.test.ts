/**
 * Builds the unchanged nomad/Dockerfile, and runs the unchanged nomad/sidecar-docker.nomad.hcl on two Nomad clients.
 * Each has its own Docker engine, and Consul has ACLs. No image registry is contacted: the base image is built here
 * from Debian's packages and Node.js.
 */
import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { chmodSync, chownSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import type { RunFolder } from "../../../src/dev/run-folder.js";
import { builtProject, finished, plainEnvironment, runCli } from "../../harness/built-cli.js";
import { eventually, testRunFolder } from "../../harness/cluster.js";
import { addNode, makeDebianTree, whyNoDebianTree } from "../../harness/debian-tree.js";
import { DockerEngine, whyNoDocker } from "../../harness/docker-engine.js";
import { beaconIn, type Instance, type ListedState } from "../../harness/observe.js";
import { Lab } from "../../harness/lab.js";

const run = promisify(execFile);
const BASE = "node:24-bookworm-slim";
const IMAGE = "hypercore-ibrl:0.14.0";
const JOB = "hypercore-ibrl";
const NODES = ["node-1", "node-2"];
const ALL_PINNED = ["node-1 pinned", "node-1 pinned", "node-2 pinned", "node-2 pinned"];
/** The ID of the image's user, `node`. */
const UID = 1000;
const TOKEN = randomUUID();
const WITHIN = { timeoutMs: 120_000, everyMs: 500 };
const project = builtProject();
let folder: RunFolder;
let lab: Lab;
let engines: DockerEngine[] = [];
let cluster: LocalCluster;
let nodeVersion = "";

const skipReason = (await whyNoDocker()) ?? (await whyNoDebianTree());
const describeIfPossible = skipReason === null ? describe : describe.skip;
describeIfPossible(`Docker image${skipReason === null ? "" : ` (not run here: ${skipReason})`}`, () => {
  beforeAll(async () => {
    folder = testRunFolder();
    const archive = await buildImage();
    lab = await Lab.start(0, { spare: NODES.length, folder });
    engines = await Promise.all(lab.hosts.map((_, index) => lab.startDocker(index)));
    for (const engine of engines) await engine.docker("load", "--quiet", "--input", archive);
    NODES.forEach((_, index) => makeVolumes(index));
    cluster = await lab.startCluster({
      nodes: NODES.length,
      nomad: true,
      drivers: ["docker"],
      sidecars: false,
      // The prefix is short because the task's socket is below it, and a socket path has at most 107 bytes.
      folderPrefix: "ibrl",
      // The job expects a Consul agent at 127.0.0.1 on every host.
      consulConfig: (index) => ({
        addresses: { http: `${lab.space(index).address} 127.0.0.1` },
        acl: { enabled: true, default_policy: "deny", tokens: { initial_management: TOKEN, agent: TOKEN } },
      }),
      nomadConfig: (index) => ({
        consul: [{ token: TOKEN }],
        client: {
          network_interface: "eth0",
          host_volume: [
            { "hypercore-ibrl-state": [{ path: volume("state", index) }] },
            { "hypercore-ibrl-config": [{ path: volume("config", index), read_only: true }] },
          ],
        },
        plugin: [{ docker: [{ config: [{ endpoint: engines[index]!.endpoint }] }] }],
      }),
    });
  }, 600_000);
  afterAll(() => lab?.end(), 120_000);

  /**
   * Builds the image and returns the path of its archive. The build reaches npm's registry through this machine's
   * proxies.
   */
  async function buildImage(): Promise<string> {
    const root = join(folder.path, "base");
    await makeDebianTree(root);
    nodeVersion = await addNode(root, join(folder.path, "node"), { node: 24, npm: 11 });
    const base = join(folder.path, "base.tar");
    await run("tar", ["-C", root, "-cf", base, "."]);
    const engine = await DockerEngine.start(null, folder);
    try {
      await engine.docker("import", "--change", 'CMD ["node"]', base, BASE);
      const proxies = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"].flatMap((name) =>
        process.env[name] === undefined ? [] : ["--build-arg", name],
      );
      await engine.docker(
        "build",
        "--network",
        "host",
        ...proxies,
        "--file",
        join(project, "nomad/Dockerfile"),
        "--tag",
        IMAGE,
        project,
      );
      const archive = join(folder.path, "image.tar");
      await engine.docker("save", "--output", archive, IMAGE);
      return archive;
    } finally {
      await engine.stop();
    }
  }

  const volume = (kind: string, index: number): string => join(folder.path, `${kind}-${String(index)}`);
  function makeVolumes(index: number): void {
    for (const kind of ["state", "config"]) mkdirSync(volume(kind, index));
    chmodSync(volume("state", index), 0o700);
    chownSync(volume("state", index), UID, UID);
    const token = join(volume("config", index), "consul-token");
    writeFileSync(token, TOKEN);
    chmodSync(token, 0o640);
    chownSync(token, 0, UID);
  }

  const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
  const nomad = async (...args: string[]): Promise<string> => {
    const address = await lab.space(0).forward(node(0).ports.nomadHttp);
    return (
      await run(cluster.nomadBinary?.path ?? "nomad", args, {
        cwd: project,
        env: plainEnvironment({ NOMAD_ADDR: `http://${address}` }),
        maxBuffer: 1 << 24,
      })
    ).stdout;
  };
  const deploy = (...flags: string[]) => nomad("job", "run", "-detach", ...flags, "nomad/sidecar-docker.nomad.hcl");

  async function consul<T>(path: string, method = "GET"): Promise<T> {
    const address = await lab.space(0).forward(node(0).ports.consulHttp);
    const answer = await fetch(`http://${address}${path}`, { method, headers: { "x-consul-token": TOKEN } });
    if (!answer.ok) throw new Error(`Consul answers ${String(answer.status)}`);
    return (await answer.json()) as T;
  }
  const instances = () => consul<Instance[]>("/v1/health/service/ibrl-beacon");

  const beacons = async () =>
    Object.fromEntries((await instances()).map((instance) => [instance.Node.Node, beaconIn(instance)]));

  interface Allocation {
    ID: string;
    ClientStatus: string;
    NodeName: string;
    JobVersion: number;
  }
  async function running(version: number): Promise<Allocation[]> {
    return (JSON.parse(await nomad("job", "allocs", "-json", JOB)) as Allocation[]).filter(
      ({ ClientStatus, JobVersion }) => ClientStatus === "running" && JobVersion === version,
    );
  }
  /** Returns the trust state of every node as each sidecar lists it. */
  async function trustStates(): Promise<string[]> {
    const views = await Promise.all(
      lab.hosts.map(async ({ space }) => {
        const { response } = JSON.parse(await space.exec("curl", "-sf", "http://127.0.0.1:8001/list")) as {
          response: { states: ListedState[] };
        };
        return response.states.map(({ node: { name }, trust: judged }) => `${name} ${judged}`);
      }),
    );
    return views.flat().sort();
  }
  async function expectRunsEverywhere(version: number): Promise<void> {
    await eventually(async () => {
      expect((await running(version)).map(({ NodeName }) => NodeName).sort()).toEqual(NODES);
      expect(await trustStates()).toEqual(ALL_PINNED);
    }, WITHIN);
  }

  test("runs the sidecar on Node.js 24 as an unprivileged user, which registers and deregisters with `docker run` and `stop`", async () => {
    const [engine] = engines as [DockerEngine];
    expect(nodeVersion).toMatch(/^v24\./);
    const { version } = JSON.parse(readFileSync(join(project, "package.json"), "utf8")) as { version: string };
    expect(await engine.docker("run", "--rm", "--network", "none", IMAGE, "--version")).toContain(
      `hypercore-ibrl/${version} linux-${process.arch} node-${nodeVersion}`,
    );
    const sbom = "/usr/lib/node_modules/hypercore-ibrl/dist/program/sbom.cdx.json";
    expect(await engine.docker("run", "--rm", "--network", "none", "--entrypoint", "cat", IMAGE, sbom)).toContain(
      `pkg:generic/node@${nodeVersion.slice(1)}`,
    );
    const { Config } = (JSON.parse(await engine.docker("inspect", IMAGE)) as [{ Config: { User: string } }])[0];
    expect(Config.User).toBe("node");
    await engine.docker(
      "run",
      "--detach",
      "--name",
      "by-hand",
      "--network",
      "host",
      "--env",
      "CONSUL_HTTP_TOKEN_FILE=/run/token",
      "--volume",
      `${join(volume("config", 0), "consul-token")}:/run/token:ro`,
      IMAGE,
    );
    await eventually(
      async () =>
        expect(
          (await instances()).map(({ Node, Checks }) => [
            Node.Node,
            Checks.every(({ Status }) => Status === "passing"),
          ]),
        ).toEqual([["node-1", true]]),
      WITHIN,
    );
    expect((await engine.docker("exec", "by-hand", "id", "-u")).trim()).toBe(String(UID));
    expect(await engine.docker("logs", "by-hand")).not.toMatch(/"level":"(warn|error)"/);
    await engine.docker("stop", "by-hand");
    expect((await engine.docker("inspect", "--format", "{{.State.ExitCode}}", "by-hand")).trim()).toBe("0");
    expect(await instances()).toEqual([]);
    await engine.docker("rm", "--volumes", "by-hand");
    // The pinned key is deleted, because the job's sidecar has another key.
    expect(await consul("/v1/kv/ibrl/?recurse", "DELETE")).toBe(true);
  }, 180_000);

  test("as a Nomad job, runs a healthy sidecar on each node, which reads Nomad over the task's socket and uses the host volumes", async () => {
    await deploy();
    await expectRunsEverywhere(0);
    await eventually(async () => {
      for (const { ID } of await running(0)) {
        const checks = Object.values(
          JSON.parse(await nomad("alloc", "checks", "-json", ID)) as Record<string, { Check: string; Status: string }>,
        );
        expect(checks.map(({ Check, Status }) => `${Check} ${Status}`).sort()).toEqual([
          "alive success",
          "joined success",
          "ready success",
        ]);
      }
      // A sidecar learns the drivers only from Nomad, so this shows that it can read Nomad.
      for (const { capabilities } of Object.values(await beacons()))
        expect(capabilities).toEqual(expect.arrayContaining(["container", "docker"]));
    }, WITHIN);
    NODES.forEach((_, index) => expect(readdirSync(volume("state", index))).toContain("identity.pem"));
  }, 240_000);

  test("is replaced one node at a time, and each sidecar keeps its key and raises its epoch", async () => {
    const before = await beacons();
    for (const engine of engines) await engine.docker("tag", IMAGE, "hypercore-ibrl:next");
    await deploy("-var=image=hypercore-ibrl:next");
    const listed: number[] = [];
    await eventually(
      async () => {
        listed.push(
          (await instances()).filter(({ Checks }) => Checks.every(({ Status }) => Status === "passing")).length,
        );
        expect((await running(1)).map(({ NodeName }) => NodeName).sort()).toEqual(NODES);
      },
      { ...WITHIN, everyMs: 200 },
    );
    expect(Math.min(...listed)).toBeGreaterThan(0);
    await expectRunsEverywhere(1);
    const after = await beacons();
    for (const name of NODES) {
      expect(after[name]?.key).toBe(before[name]?.key);
      expect(after[name]?.epoch).toBeGreaterThan(before[name]?.epoch ?? Infinity);
    }
  }, 240_000);

  test("leaves no service in Consul and no container when the job is purged", async () => {
    await nomad("job", "stop", "-purge", "-detach", JOB);
    await eventually(async () => {
      expect(await instances()).toEqual([]);
      for (const engine of engines) expect(await engine.docker("ps", "--all", "--quiet")).toBe("");
    }, WITHIN);
  }, 180_000);

  test("after a manual run on each host, waits and prints the adopt command, then continues with the adopted key", async () => {
    chmodSync(folder.path, 0o711); // `identity adopt` writes to a volume as the volume's owner.
    await consul("/v1/kv/ibrl/?recurse", "DELETE");
    const trials = lab.hosts.map(({ space }, index) => {
      const [program = "", ...prefix] = space.prefix;
      for (const name of readdirSync(volume("state", index)))
        rmSync(join(volume("state", index), name), { recursive: true });
      const sidecar = [
        process.execPath,
        join(project, "bin/run.js"),
        "sidecar",
        `--state-dir=${volume("trial", index)}`,
      ];
      return spawn(program, [...prefix, ...sidecar], { env: plainEnvironment({ CONSUL_HTTP_TOKEN: TOKEN }) });
    });
    const ended = Promise.all(trials.map(finished));
    const keys = async () =>
      Object.entries(await beacons())
        .map(([name, { key }]) => `${name} ${key}`)
        .sort();
    let trialKeys: string[];
    try {
      await eventually(async () => expect(await trustStates()).toEqual(ALL_PINNED), WITHIN);
      trialKeys = await keys();
    } finally {
      for (const trial of trials) trial.kill("SIGINT");
      await ended;
    }

    await deploy();
    for (const { space } of lab.hosts)
      await eventually(async () => {
        const readiness = await space.exec("curl", "-s", "http://127.0.0.1:8001/readyz");
        expect(readiness).toContain("run `identity adopt` as root with that sidecar's program");
      }, WITHIN);
    expect(await instances()).toEqual([]);
    const containers = () => Promise.all(engines.map((engine) => engine.docker("ps", "--quiet")));
    const before = await containers();
    for (const index of NODES.keys()) {
      const adopted = await runCli([
        "identity",
        "adopt",
        volume("trial", index),
        `--state-dir=${volume("state", index)}`,
      ]);
      expect(adopted).toMatchObject({ code: 0, stderr: "", stdout: expect.stringContaining("the job continues") });
      expect(existsSync(volume("trial", index))).toBe(false);
    }
    await expectRunsEverywhere(0);
    expect([await keys(), await containers()]).toEqual([trialKeys, before]);
  }, 400_000);
});
