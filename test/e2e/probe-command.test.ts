/** Runs `hypercore probe` as a process against a real reflector on loopback. */
import { once } from "node:events";
import { createSocket, type Socket } from "node:dgram";
import { readFileSync, writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Ajv2020 } from "ajv/dist/2020.js";
import { ProbeEngine } from "../../src/sidecar/probe/thread/probe-engine.js";
import type { KnownSender } from "../../src/sidecar/probe/probe-settings.js";
import { builtProject, runCli, startCli } from "../harness/built-cli.js";
import { testUnless } from "../harness/needs.js";
import { FAST_PROBING } from "../harness/prober-bench.js";
import { tempDir } from "../harness/temp-dir.js";

const KEY = "0123456789abcdef";
const folder = tempDir("probe-");
const keyFile = (name: string, content: string): string => {
  const path = join(folder, name);
  writeFileSync(path, content, { mode: 0o600 });
  return path;
};
const running: ProbeEngine[] = [];
const sockets: Socket[] = [];

/**
 * Starts a reflector on a free port and returns its address. It replies only to `senders`, or to anyone if the list is
 * empty.
 */
async function reflector(address = "127.0.0.1", senders: KnownSender[] = []): Promise<string> {
  const engine = new ProbeEngine(
    {
      ...FAST_PROBING,
      listen: [{ address, port: 0 }],
      reflector: { ...FAST_PROBING.reflector, openAnswersPerSecond: senders.length === 0 ? 1_000 : 0 },
    },
    { onSample: () => {}, onReport: () => {} },
  );
  const [at] = await engine.start({ targets: [], senders });
  running.push(engine);
  return address.includes(":") ? `[${address}]:${String(at?.port)}` : `${address}:${String(at?.port)}`;
}

/** Starts a UDP socket that replies with whatever `answer` returns, and returns its address. */
async function listener(answer: (bytes: Buffer) => Buffer | undefined = () => undefined): Promise<string> {
  const socket = createSocket("udp4");
  socket.on("message", (bytes, from) => {
    const reply = answer(bytes);
    if (reply !== undefined) socket.send(reply, from.port, from.address);
  });
  socket.bind(0, "127.0.0.1");
  await once(socket, "listening");
  sockets.push(socket);
  return `127.0.0.1:${String(socket.address().port)}`;
}

beforeAll(() => void builtProject());
afterAll(async () => {
  await Promise.all(running.map((engine) => engine.stop()));
  for (const socket of sockets) socket.close();
});

/** Nothing listens at this address. */
const NO_SIDECAR = { IBRL_GRPC_ADDR: "127.0.0.1:1" };
const probe = (...args: string[]) => runCli(["probe", ...args], NO_SIDECAR);
const flat = (text: string): string => text.replace(/\s+(?:›\s+)?/g, " ");

test("probe: prints one line per probe and a summary, and exits after -c probes", async () => {
  const { code, stdout, stderr } = await probe(await reflector(), "-c", "5", "-i", "20ms", "--size", "200");
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  const [head, ...lines] = stdout.trimEnd().split("\n");
  expect(head).toMatch(/^PROBE 127\.0\.0\.1 port \d+ \(UDP, STAMP, unauthenticated\), 200 bytes$/);
  expect(lines.slice(0, 5).map((line) => line.split("  ")[0])).toEqual(["seq=0", "seq=1", "seq=2", "seq=3", "seq=4"]);
  expect(stdout).toContain("probes  5 sent, 5 received, 0.00% lost");
});

test("probe --json: prints one line per probe and then the summary, all matching the schema", async () => {
  const { code, stdout, stderr } = await probe(await reflector(), "-c", "4", "-i", "0.02", "--json");
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
  const schema = JSON.parse(readFileSync(join(builtProject(), "schemas/probe.schema.json"), "utf8")) as object;
  const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(schema);
  const documents = stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as { type: string });
  for (const document of documents) {
    validate(document);
    expect(validate.errors).toBeNull();
  }
  expect(documents.map(({ type }) => type)).toEqual(["probe", "probe", "probe", "probe", "summary"]);
  expect(documents.at(-1)).toMatchObject({
    answered: true,
    sent: 4,
    received: 4,
    lost: 0,
    target: { host: "127.0.0.1", authenticated: false, sizeBytes: 44 },
    problem: null,
  });
});

test("probe: prints the summary and exits with 0 on Ctrl-C", async () => {
  const child = startCli(["probe", await reflector(), "-i", "20ms"], NO_SIDECAR);
  const lines: string[] = [];
  for await (const line of createInterface({ input: child.stdout as NodeJS.ReadableStream })) {
    lines.push(line);
    if (lines.length === 4) child.kill("SIGINT");
  }
  const code = child.exitCode ?? ((await once(child, "close")) as [number])[0];
  expect(code).toBe(0);
  expect(lines.some((line) => /^probes {2}\d+ sent/.test(line))).toBe(true);
});

test("probe --key-file: succeeds with the shared key, and explains a wrong key or an unauthenticated reply", async () => {
  const address = await reflector("127.0.0.1", [{ id: "cli", address: "127.0.0.1", key: Buffer.from(KEY) }]);
  const right = await probe(address, "-c", "3", "-i", "20ms", "--key-file", keyFile("right", `${KEY}\n`));
  expect(right.stdout).toMatch(/authenticated\), 112 bytes/);
  expect(right).toMatchObject({ code: 0, stderr: "", stdout: expect.stringContaining("3 sent, 3 received") });
  expect(right.stdout).toMatch(/^seq=0 {2}[\d.]+ ms$/m);
  expect(right.stdout).toContain(process.platform === "linux" ? "timing  exact" : "timing  inexact");
  const wrong = await probe(address, "-c", "2", "-i", "20ms", "-W", "100ms", "--key-file", keyFile("wrong", "another"));
  expect(wrong.code).toBe(1);
  expect(wrong.stdout).toContain("A reflector with another key, or without a key, does not answer.");
  const unsigned = await probe(
    await listener((bytes) => Buffer.alloc(bytes.length, 1)),
    "-c",
    "1",
    "-W",
    "100ms",
    "--key-file",
    keyFile("right", KEY),
  );
  expect(unsigned.code).toBe(1);
  expect(unsigned.stdout).toMatch(/\d answers? had no HMAC, or an HMAC made with a different key/);
});

const hasIpv6 = Object.values(networkInterfaces())
  .flat()
  .some((at) => at?.address === "::1");
testUnless(hasIpv6 ? null : "needs the address ::1")(
  "probe: reaches an IPv6 address in brackets, but not with -4",
  async () => {
    const address = await reflector("::1");
    expect(await probe(address, "-6", "-c", "2", "-i", "20ms")).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("2 sent, 2 received"),
    });
    expect((await probe(address, "-4", "-c", "1")).stderr).toContain("::1 is an IPv6 address");
  },
);

test("probe: exits with 1 and suggests causes if the reflector ignores unknown senders", async () => {
  const address = await reflector("127.0.0.1", [{ id: "peer", address: "127.0.0.9" }]);
  const { code, stdout } = await probe(address, "-c", "2", "-i", "20ms", "-W", "50ms");
  expect(code).toBe(1);
  expect(stdout).toContain("seq=0  no answer\nseq=1  no answer\n");
  expect(stdout).toContain("not measured: 2 probes sent, none answered");
  expect(stdout).toContain("Only a sidecar can measure nodes of its cluster: no sidecar answers at 127.0.0.1:1 ");
});

test("probe: reports a closed port, as text and as JSON", async () => {
  const address = await listener();
  await new Promise<void>((resolve) => void sockets.pop()?.close(() => resolve()));
  const { code, stdout } = await probe(address, "-c", "1", "-W", "200ms");
  expect(code).toBe(1);
  expect(stdout).toContain(`No program uses UDP port ${address.split(":")[1] ?? ""}`);
  const json = await probe(address, "-c", "1", "-W", "200ms", "--json");
  expect(json.code).toBe(1);
  const last = JSON.parse(json.stdout.trimEnd().split("\n").at(-1) ?? "") as object;
  expect(last).toMatchObject({ answered: false, loss: null, rtt: null, problem: { code: "port-unreachable" } });
});

test("probe: reports replies that are not STAMP, instead of no reply", async () => {
  const { code, stdout } = await probe(await listener((bytes) => bytes), "-c", "1", "-W", "100ms");
  expect(code).toBe(1);
  expect(stdout).toMatch(/not STAMP answers to these probes \((unmatched|malformed) \d+\)/);
});

test("probe: exits with 1 for a name that does not resolve", async () => {
  const { code, stderr } = await probe("nowhere.invalid", "-c", "1");
  expect(code).toBe(1);
  expect(flat(stderr)).toMatch(/cannot resolve nowhere\.invalid: (the name has no address|no name server answers)/);
  const json = await probe("nowhere.invalid", "-c", "1", "--json");
  expect(JSON.parse(json.stdout)).toMatchObject({ schemaVersion: 1, error: { code: "unresolvable", exitCode: 1 } });
});

test.each([
  [[], "host"],
  [["host:99999"], "is not HOST or HOST:PORT"],
  [["127.0.0.1", "-c", "0"], "count"],
  [["127.0.0.1", "-i", "soon"], '--interval: "soon"'],
  [["127.0.0.1", "-W", "1ms"], "from 10ms to 1m"],
  [["127.0.0.1", "--size", "43"], "at least 44 bytes"],
  [["127.0.0.1", "--size", "1473"], "size"],
  [["127.0.0.1", "-4", "-6"], "ipv6"],
  [["127.0.0.1", "--key-file", join(folder, "missing")], "ENOENT"],
])("probe: names the problem and exits with 2 for the arguments %j", async (args, named) => {
  const { code, stderr } = await probe(...args);
  expect(code).toBe(2);
  expect(flat(stderr)).toContain(named);
});
