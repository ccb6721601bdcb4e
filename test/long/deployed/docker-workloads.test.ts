/**
 * Tests workloads under Nomad's docker driver, on two nodes in network namespaces. Each node has its own Docker engine,
 * and no registry is reachable.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { UsageDocument } from "../../../src/cli/usage/usage.js";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import { detectHostRuntimes } from "../../../src/sidecar/measure/host.js";
import { runCli } from "../../harness/built-cli.js";
import { eventually } from "../../harness/cluster.js";
import { type DockerEngine, whyNoDocker } from "../../harness/docker-engine.js";
import { listedNode, sidecarOf, stateIn, storedClientId } from "../../harness/observe.js";
import { Lab } from "../../harness/lab.js";
import { defineUnless } from "../../harness/needs.js";

const PRICES = ["0.001", "0.002"]; // node-1 is the cheapest.
const CHEAPEST = { version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } };
/** The registry is a closed local port. For a name without a registry, Docker would contact its public one. */
const REGISTRY = "127.0.0.1:1";
const IMAGE_ON_BOTH = `${REGISTRY}/web:1`;
const IMAGE_ON_NODE_2 = `${REGISTRY}/second:1`;
const MISSING_IMAGE = `${REGISTRY}/nowhere:1`;
const MB = 1_000_000;
/** This server responds with a greeting, or with as many bytes as the path says. */
const SERVER = `
  const server = require("http").createServer((asked, answer) => {
    console.log("asked " + asked.url);
    answer.end(Number(asked.url.slice(1)) > 0 ? Buffer.alloc(Number(asked.url.slice(1))) : process.env.GREETING + " " + process.argv.slice(1).join(" "));
  });
  server.listen(80, () => console.error("listening"));
  process.on("SIGTERM", () => process.exit());`;
const IMAGE_CHANGES = [
  `ENTRYPOINT ${JSON.stringify([process.execPath, "-e", SERVER, "--"])}`,
  "EXPOSE 80",
  "ENV GREETING=nobody",
];
const TEST_TIMEOUT_MS = 120_000;
const WITHIN = { timeoutMs: 60_000, everyMs: 250 };

let lab: Lab;
let engines: DockerEngine[] = [];
let cluster: LocalCluster;

const skipReason = await whyNoDocker();
defineUnless(skipReason, "docker driver", () => {
  beforeAll(async () => {
    lab = await Lab.start(0, { spare: 2 });
    engines = await Promise.all(lab.hosts.map((_, index) => lab.startDocker(index)));
    await Promise.all(
      engines.map(async (engine, index) => {
        for (const image of index === 0 ? [IMAGE_ON_BOTH] : [IMAGE_ON_BOTH, IMAGE_ON_NODE_2])
          await engine.makeImage(image, [process.execPath], IMAGE_CHANGES);
      }),
    );
    writeFileSync(join(lab.folder.path, "cheapest.json"), JSON.stringify(CHEAPEST));
    cluster = await lab.startCluster({
      nodes: 2,
      nomad: true,
      drivers: ["docker"],
      nomadConfig: (index) => ({
        // Nomad binds host ports on this interface.
        client: { network_interface: "eth0" },
        plugin: [
          { docker: [{ config: [{ endpoint: engines[index]!.endpoint }] }] },
          { raw_exec: [{ config: [{ enabled: true }] }] },
        ],
      }),
      sidecarArgs: (index) => [
        "--measure-interval=500ms",
        "--publish-interval-min=2s",
        "--insecure-bind",
        "--proof-interval=1s",
        "--usage-period=5s",
        "--traffic-meter=nft",
        `--beacon-price=${PRICES[index] ?? ""}`,
      ],
    });
    await eventually(async () => {
      for (const one of cluster.nodes) {
        const listed = await listedNode(sidecarOf(cluster.nodes[0]), one.name);
        expect(listed.beacon?.["node_capabilities"]).toEqual(expect.arrayContaining(["container", "docker"]));
        expect([stateIn(listed)?.nomadNodeId, await storedClientId(one)]).not.toContain(undefined);
      }
    }, WITHIN);
  }, 300_000);
  afterAll(() => lab?.end(), 120_000);

  const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
  const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;
  interface SpawnOutput {
    id: string;
    url: string;
    node: string;
    allocationId: string;
    passedOver: { node: string; reason: string }[];
  }
  const cli = async (...args: string[]) => {
    const grpc = await lab.space(0).forward(node(0).ports.sidecarGrpc);
    return runCli(args, { ...cluster.environment(), IBRL_GRPC_ADDR: grpc });
  };
  const spawn = (image: string, ...flags: string[]) =>
    cli(
      "cluster",
      "spawn",
      "--image-ref",
      image,
      "--cpu=1",
      "--mem=64",
      "--policy",
      join(lab.folder.path, "cheapest.json"),
      ...flags,
    );
  async function spawned(image: string, ...flags: string[]): Promise<SpawnOutput> {
    const { code, stdout, stderr } = await spawn(image, "--json", ...flags);
    expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
    return JSON.parse(stdout) as SpawnOutput;
  }
  /** Requests the URL from a node's namespace. */
  const fetchFrom = (from: number, url: string) =>
    lab.space(from).exec("curl", "--silent", "--show-error", "--fail", "--max-time", "5", url);
  const containers = async (index: number) =>
    (await engines[index]!.docker("ps", "--all", "--format", "{{.Image}} {{.State}}"))
      .split("\n")
      .filter((line) => line !== "");

  test("readHost finds the Docker engine by its socket, without Nomad", async () => {
    expect(
      await detectHostRuntimes({ kvm: "/nowhere", engineSockets: [new URL(engines[0]!.endpoint).pathname] }),
    ).toEqual({
      kvm: false,
      containerEngine: true,
    });
  });

  test(
    "cluster spawn runs an image on the best node, with a reachable port, logs and counted traffic, until it is stopped",
    async () => {
      const answer = await spawned(
        `${IMAGE_ON_BOTH}?arg=and&arg=two+words`,
        "--ports",
        "28080:80,auto:81",
        "--env",
        "GREETING=hello",
      );
      expect(answer).toMatchObject({ node: "node-1", passedOver: [], url: `http://${node(0).address}:28080` });
      for (const from of [1, 0])
        expect(await eventually(() => fetchFrom(from, `${answer.url}/from-${String(from)}`), WITHIN)).toBe(
          "hello and two words",
        );
      expect(await containers(0)).toEqual([`${IMAGE_ON_BOTH} running`]);
      await eventually(
        async () =>
          expect(await cli("cluster", "logs", "--id", answer.id)).toEqual({
            code: 0,
            stdout: "asked /from-1\nasked /from-0\n",
            stderr: "listening\n",
          }),
        WITHIN,
      );
      expect((await cli("cluster", "list")).stdout).toContain(`${answer.id}/work  running`);
      // Docker forwards the port to the container's address. The bytes are counted at the host's port.
      await lab.space(1).exec("curl", "--silent", "--fail", "--output", "/dev/null", `${answer.url}/${String(4 * MB)}`);
      await eventually(async () => {
        const { total } = JSON.parse(
          (await cli("cluster", "usage", "--workload", answer.id, "--json")).stdout,
        ) as UsageDocument;
        expect(total.bytesOut).toBeGreaterThan(4 * MB);
        expect(total.bytesOut).toBeLessThan(4.4 * MB);
      }, WITHIN);
      expect(await cli("cluster", "stop", "--id", answer.id)).toEqual({
        code: 0,
        stdout: `stopped ${answer.id} on node-1\n`,
        stderr: "",
      });
      await eventually(async () => {
        await expect(fetchFrom(1, answer.url)).rejects.toThrow();
        expect(await containers(0)).toEqual([]);
      }, WITHIN);
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "cluster spawn uses the next node if the best one cannot pull the image, and gives Nomad's reason",
    async () => {
      const answer = await spawned(IMAGE_ON_NODE_2, "--ports", "auto:80");
      expect(answer).toMatchObject({
        node: "node-2",
        passedOver: [
          { node: "node-1", reason: expect.stringContaining(`Failed to pull \`${IMAGE_ON_NODE_2}\``) as string },
        ],
      });
      expect(await eventually(() => fetchFrom(0, answer.url), WITHIN)).toBe("nobody ");
      expect((await cli("cluster", "stop", "--id", answer.id)).code).toBe(0);
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "cluster spawn fails and leaves no live job if no node can pull the image",
    async () => {
      const { code, stderr } = await spawn(MISSING_IMAGE);
      expect(code).toBe(1);
      expect(stderr.replaceAll(/\s+›?\s*/g, " ")).toMatch(/node-1 and node-2: .*Failed to pull .*nowhere:1/);
      expect(
        (await nomad<{ Status: string }[]>("/v1/jobs?prefix=ibrl-")).filter(({ Status }) => Status !== "dead"),
      ).toEqual([]);
      for (const index of [0, 1]) await eventually(async () => expect(await containers(index)).toEqual([]), WITHIN);
    },
    TEST_TIMEOUT_MS,
  );
});
