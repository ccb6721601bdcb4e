/**
 * With mTLS, a placement sidecar calls a node's sidecar before it places a workload there. This tests that a paused
 * sidecar is skipped while its Consul check still passes.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { type Certificate, TestCa } from "../harness/certificates.js";
import { eventually } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { whyNoNamespaces } from "../harness/netns.js";
import { instances, sidecarCheck, sidecarOf } from "../harness/observe.js";
import { Lab } from "../harness/lab.js";

/** node-2 is the cheapest, and node-3 the next. */
const PRICES = ["0.003", "0.001", "0.002"];
let lab: Lab;
let cluster: LocalCluster;
let caFile: string;
let certificate: Certificate;
let grpc: string;

const test = testUnless(missing("openssl") ?? (await whyNoNamespaces()));

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3 });
  const ca = new TestCa(lab.folder.path, "peers");
  ({ caFile } = ca);
  certificate = ca.issue(...lab.addresses.map((address) => `IP:${address}`));
  const tls = [
    `--tls-cert-file=${certificate.certFile}`,
    `--tls-key-file=${certificate.keyFile}`,
    `--tls-client-ca-file=${caFile}`,
    "--tls-ports=grpc",
  ];
  cluster = await lab.startCluster({
    nomad: true,
    // node-3 has no mTLS, so it registers the discard port, which the placer must not call.
    sidecarEnv: () => ({ NOMAD_META_install_id: "0123abcd" }),
    sidecarArgs: (index) => [
      "--publish-interval-min=2s",
      "--insecure-bind",
      `--beacon-price=${PRICES[index] ?? ""}`,
      ...(index < 2 ? tls : []),
    ],
  });
  grpc = await lab.space(0).forward(Number(sidecarOf(cluster.nodes[0]).grpcAddr.split(":")[1]));
}, 600_000);

afterAll(async () => {
  if (cluster !== undefined) sidecarOf(cluster.nodes[1]).kill("SIGCONT");
  await lab?.end();
}, 60_000);

async function dryRun(): Promise<{ node: string; passedOver: { node: string; reason: string }[] }> {
  const policy = join(lab.folder.path, "cheapest.json");
  writeFileSync(
    policy,
    JSON.stringify({ version: 2, name: "cheapest", mode: "enforce", scoring: { price_weight: 1 } }),
  );
  const tls = [
    "--tls-ca",
    caFile,
    "--tls-cert",
    certificate.certFile,
    "--tls-key",
    certificate.keyFile,
    "--tls-server-name",
    lab.space(0).address,
  ];
  const { code, stdout, stderr } = await runCli(
    [
      "cluster",
      "spawn",
      "--grpc-addr",
      grpc,
      ...tls,
      "--image-ref",
      "raw_exec:///bin/sleep?arg=60",
      "--cpu",
      "1",
      "--mem",
      "32",
      "--policy",
      policy,
      "--dry-run",
      "--json",
    ],
    { IBRL_API_TOKEN_FILE: sidecarOf(cluster.nodes[0]).apiTokenFile },
  );
  if (code !== 0) throw new Error(stdout + stderr);
  return JSON.parse(stdout) as Awaited<ReturnType<typeof dryRun>>;
}

test("cluster spawn: skips the best node if its sidecar does not respond although its check passes, and gives the reason", async () => {
  const { consul, ports } = cluster.nodes[0] as LocalNode;
  await eventually(
    async () => {
      expect((await instances(consul)).map(({ Service }) => Service.Port)).toEqual([
        ports.sidecarGrpc,
        ports.sidecarGrpc,
        9,
      ]);
      expect(await dryRun()).toMatchObject({ node: "node-2", passedOver: [] });
    },
    { timeoutMs: 90_000 },
  );
  // The spawn must happen within the 15 s TTL of the sidecar's check.
  sidecarOf(cluster.nodes[1]).kill("SIGSTOP");
  const chosen = await dryRun();
  expect(await sidecarCheck(consul, "node-2")).toBe("passing");
  expect(chosen).toMatchObject({
    node: "node-3",
    passedOver: [
      { node: "node-2", reason: expect.stringMatching(/^its sidecar at 10\.77\.0\.2:\d+ does not answer: /) as string },
    ],
  });
  sidecarOf(cluster.nodes[1]).kill("SIGCONT");
  await eventually(async () => expect(await dryRun()).toMatchObject({ node: "node-2" }), { timeoutMs: 60_000 });
}, 180_000);
