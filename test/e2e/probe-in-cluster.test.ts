/**
 * Runs `hypercore probe` against nodes of a real cluster in network namespaces, with and without packet loss. With
 * HYPERCORE_TEST_SECURED=1, Consul and the sidecars' gRPC ports use mTLS.
 */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { Ajv2020 } from "ajv/dist/2020.js";
import type { summaryDocument } from "../../src/cli/probe/probe-output.js";
import type { ScanDocument } from "../../src/cli/probe/scan-output.js";
import { disturbNode } from "../../src/dev/faults/disturb-node.js";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, finished, plainEnvironment } from "../harness/built-cli.js";
import { TestCa } from "../harness/certificates.js";
import { eventually, runsSecured, TEST_FOLDER_PREFIX } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { type Namespace, whyNoNamespaces } from "../harness/netns.js";
import { Lab } from "../harness/lab.js";

/** The timeout exceeds the scheduling delays of a busy machine, so a probe that times out is really lost. */
const LONG_TIMEOUT_FLAGS = ["-W", "10s", "-i", "100ms"];
let lab: Lab;
let cluster: LocalCluster;
/** The command needs these flags if the sidecars require a client certificate. */
let tlsFlags: string[] = [];

const test = testUnless((runsSecured ? missing("openssl") : undefined) ?? (await whyNoNamespaces("iptables")));

beforeAll(async () => {
  const sidecarArgs = ["--insecure-bind"];
  lab = await Lab.start(0, { spare: 4 });
  if (runsSecured) {
    const ca = new TestCa(lab.folder.path, "hosts");
    const { certFile, keyFile } = ca.issue(...lab.addresses.map((address) => `IP:${address}`));
    sidecarArgs.push(`--tls-cert-file=${certFile}`, `--tls-key-file=${keyFile}`);
    sidecarArgs.push(`--tls-client-ca-file=${ca.caFile}`, "--tls-ports=grpc");
    tlsFlags = [`--tls-ca=${ca.caFile}`, `--tls-cert=${certFile}`, `--tls-key=${keyFile}`];
  }
  cluster = await lab.startCluster({
    packetFaults: true,
    sidecarArgs: () => sidecarArgs,
  });
  await eventually(
    async () => {
      for (const { name } of cluster.nodes.slice(1))
        if ((await probe(name, "-c", "1", ...LONG_TIMEOUT_FLAGS)).code !== 0) return false;
      return true;
    },
    { timeoutMs: 120_000 },
  );
}, 240_000);
afterAll(() => lab?.end(), 60_000);

const probe = (...args: string[]): Promise<Finished> => finished(startProbe(args));
const ownSidecar = (): string => `${node(0).address}:${String(node(0).ports.sidecarGrpc)}`;

/** Starts the command in the first node's namespace. */
function startProbe(args: string[], sidecar = ownSidecar()): ChildProcessByStdio<null, Readable, Readable> {
  const [program = "", ...rest] = [
    ...lab.space(0).prefix,
    process.execPath,
    join(builtProject(), "bin/run.js"),
    "probe",
    ...args,
    ...tlsFlags,
  ];
  return spawn(program, rest, {
    env: plainEnvironment({ IBRL_GRPC_ADDR: sidecar }),
    stdio: ["ignore", "pipe", "pipe"],
  });
}

/** Runs the command with --json, checks its last line against the schema, and returns that line. */
async function summary<D = ReturnType<typeof summaryDocument>>(
  ...args: string[]
): Promise<D & { code: number | null }> {
  const { code, stdout } = await probe(...args, "--json");
  const document = JSON.parse(stdout.trimEnd().split("\n").at(-1) ?? "") as D;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(
    JSON.parse(readFileSync(join(builtProject(), "schemas/probe.schema.json"), "utf8")) as object,
  );
  validate(document);
  expect(validate.errors).toBeNull();
  return { ...document, code };
}

const node = (index: number) => cluster.nodes[index] as LocalNode;
const flat = (text: string): string => text.replace(/\s+(?:›\s+)?/g, " ");

test("probe: reaches a healthy node by name or address, with or without a port", async () => {
  const { name, address, ports } = node(1);
  const port = String(ports.sidecarProbe);
  for (const host of [
    name,
    name.toUpperCase(),
    `${name}.node.consul`,
    address,
    `${address}:${port}`,
    `${name}:${port}`,
  ]) {
    const { code, stdout, stderr } = await probe(host, "-c", "3", ...LONG_TIMEOUT_FLAGS);
    expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
    expect(stdout).toContain(
      `PROBE ${name} (${address}) port ${port} (UDP, STAMP, authenticated), 112 bytes, sent by the sidecar at ${node(0).address}:`,
    );
    expect(stdout).toContain("probes  3 sent, 3 received, 0.00% lost");
  }
  const found = await summary(name, "-c", "20", ...LONG_TIMEOUT_FLAGS);
  expect(found).toMatchObject({
    code: 0,
    answered: true,
    sent: 20,
    received: 20,
    lost: 0,
    loss: { ratio: 0 },
    rtt: { p50Ms: expect.any(Number) },
    jitter: { ms: expect.any(Number) },
    exact: false, // The hook for packet faults switches the timestamps off.
    problem: null,
  });
});

test.each([
  ["there", 4, (ends: Namespace[]) => ends[1], "--dport", { forwardLost: 10, backwardLost: 0 }],
  ["back", 5, (ends: Namespace[]) => ends[0], "--sport", { forwardLost: 0, backwardLost: 8 }],
] as const)(
  "probe: reports the loss ratio and direction if the way %s drops one packet in %i",
  async (_, every, endOf, side, direction) => {
    const end = endOf(lab.hosts.map(({ space }) => space)) as Namespace;
    // The rule matches only probes of this size, so that every dropped packet belongs to this command.
    const rule = [
      "INPUT",
      "-p",
      "udp",
      side,
      String(node(1).ports.sidecarProbe),
      "-m",
      "length",
      "--length",
      "528",
      "-m",
      "statistic",
      "--mode",
      "nth",
      "--every",
      String(every),
      "--packet",
      "1",
      "-j",
      "DROP",
    ];
    await end.exec("iptables", "-A", ...rule);
    try {
      const found = await summary(node(1).name, "-c", "40", "-i", "100ms", "-W", "2s", "--size", "500");
      expect(found).toMatchObject({
        code: 0,
        answered: true,
        sent: 40,
        lost: 40 / every,
        loss: { ratio: 1 / every, direction },
      });
    } finally {
      await end.exec("iptables", "-D", ...rule);
    }
  },
);

test("probe: if large packets are dropped, --size points to the MTU and --scan finds the largest size that passes", async () => {
  const { name } = node(1);
  const ending = new AbortController();
  const fault = disturbNode(join(cluster.folder, name), "large-packets", TEST_FOLDER_PREFIX, ending.signal);
  try {
    await eventually(async () => {
      const { code, stdout } = await probe(name, "-c", "1", "--size", "1472");
      expect([code, stdout]).toEqual([1, expect.stringContaining("Check the MTU")]);
    });
    await eventually(
      async () => {
        const found = await summary<ScanDocument>(name, "--scan");
        expect(found).toMatchObject({ code: 1, result: "failed", packetBytes: 1_400 });
        const notPassed = found.checks.filter(({ status }) => status !== "passed");
        expect(notPassed).toMatchObject([{ test: "large-packets", advice: expect.stringContaining("MTU to 1400") }]);
      },
      { timeoutMs: 60_000 },
    );
  } finally {
    ending.abort();
    await fault;
  }
});

test("probe: exits with 1 for a name that is neither a node nor resolvable", async () => {
  const { code, stdout, stderr } = await probe("web-99.invalid", "-c", "1");
  expect(code).toBe(1);
  expect(stdout).toBe("");
  expect(flat(stderr)).toMatch(
    /not measured: cannot resolve web-99\.invalid: .* web-99\.invalid is not a node of this cluster/,
  );
});

test("probe: the sidecar serves one command at a time, and refuses more than 300 probes", async () => {
  const first = startProbe([node(1).name, "-c", "300", ...LONG_TIMEOUT_FLAGS]);
  // The first line of output shows that the sidecar has accepted this request, so the second cannot overtake it.
  await once(first.stdout, "readable");
  const second = await probe(node(2).name, "-c", "1", "-W", "100ms");
  first.kill("SIGINT");
  expect(second).toMatchObject({ code: 1, stdout: "" });
  expect(flat(second.stderr)).toMatch(/not measured: The sidecar at \S+ is busy sending probes for another user/);
  expect(await finished(first)).toMatchObject({ code: 0, stdout: expect.stringContaining(`PROBE ${node(1).name} `) });
  await eventually(async () => (await probe(node(2).name, "-c", "1", ...LONG_TIMEOUT_FLAGS)).code === 0);
  expect(await probe(node(1).name, "-c", "301")).toMatchObject({ code: 2, stderr: expect.stringContaining("-c 300") });
});

test("probe: suggests starting a sidecar if this host has none", async () => {
  const { code, stdout } = await finished(
    startProbe([node(1).address, "-c", "2", "-W", "100ms"], `${node(0).address}:1`),
  );
  expect(code).toBe(1);
  expect(stdout).toContain("not measured: 2 probes sent, none answered");
  expect(stdout).toContain("Start one with `hypercore sidecar`");
  expect(stdout).not.toContain("%");
});

test("probe: reports that the target node runs no sidecar", async () => {
  await node(2).sidecar?.stop();
  await eventually(
    async () => {
      const { code, stdout } = await probe(node(2).name, "-c", "1", "-W", "100ms");
      expect(code).toBe(1);
      expect(stdout).toContain(`No sidecar runs on ${node(2).name}.`);
      expect(stdout).not.toContain("%");
    },
    { timeoutMs: 60_000 },
  );
});

test("probe: reports no measurement as soon as a node dies, and later that Consul lists it as failed", async () => {
  const { name } = node(3);
  node(3).sidecar?.kill("SIGKILL");
  node(3).consul.kill("SIGKILL");
  expect(await summary(name, "-c", "3", "-i", "100ms", "-W", "200ms")).toMatchObject({
    code: 1,
    answered: false,
    loss: null,
    rtt: null,
    jitter: null,
    problem: { message: expect.any(String) },
  });
  await eventually(
    async () => {
      const { stdout } = await probe(name, "-c", "1", "-W", "100ms");
      expect(stdout).toContain("not measured: 1 probe sent, none answered");
      expect(stdout).toContain(`Consul reports ${name} as failed.`);
    },
    { timeoutMs: 120_000 },
  );
});
