/**
 * Tests the npm package as installed offline on a host that has only Node.js. A local cluster runs from the package,
 * and a program that imports it reads that cluster.
 */
import { execFile } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { join } from "node:path";
import { promisify } from "node:util";
import { Client, credentials, type MethodDefinition } from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { service as healthService } from "grpc-health-check";
import { readGoPins } from "../../src/dev/binaries/go-pins.js";
import type { ClusterNode } from "../../src/index.js";
import { builtProject, finished, plainEnvironment, runCli, startCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { saveLogs } from "../harness/kept-logs.js";
import { tempDir } from "../harness/temp-dir.js";

const run = promisify(execFile);
const MAX_PACKED_BYTES = 4_000_000;
const MAX_INSTALLED_BYTES = 8_000_000;
const START_MS = 600_000; // Consul may have to be built first.
/** This program uses the library in the same way as the example in the manual. */
const READER = `
import { accessSync } from "node:fs";
import { readCluster } from "hypercore-ibrl";

accessSync(new URL(import.meta.resolve("hypercore-ibrl/proto/cluster.proto")));
const nodes = await readCluster({ consulAddress: process.argv[2] });
for (const { name, trust, latencyMs, lossRatio } of nodes) {
  if (trust !== "pinned") console.error(name, "is not trusted:", trust);
  else console.error(name, latencyMs, "ms", lossRatio);
}
console.log(JSON.stringify(nodes));
`;

let folder: string;
let archive: string;
let installed: string;
let npmOutput: { stdout: string; stderr: string };

/** Returns a loopback port on which nothing listens. */
async function closedPort(): Promise<number> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  server.close();
  await once(server, "close");
  return port;
}

beforeAll(async () => {
  folder = tempDir("ibrl-package-");
  await run("npm", ["pack", "--ignore-scripts", "--pack-destination", folder], {
    cwd: builtProject(),
    env: plainEnvironment(),
  });
  archive = join(folder, readdirSync(folder).find((name) => name.endsWith(".tgz")) ?? "none");
  const user = join(folder, "user");
  mkdirSync(user);
  writeFileSync(join(user, "package.json"), '{ "private": true, "type": "module" }');
  const registry = `http://127.0.0.1:${String(await closedPort())}`;
  // The log level is explicit, because this npm would otherwise inherit it from `npm --silent test`.
  const offline = [
    "--cache",
    join(folder, "cache"),
    "--registry",
    registry,
    "--no-update-notifier",
    "--loglevel",
    "notice",
  ];
  npmOutput = await run("npm", ["install", ...offline, archive], { cwd: user, env: plainEnvironment() });
  installed = join(user, "node_modules/hypercore-ibrl");
}, 240_000);

function filesOf(folder: string): string[] {
  return (readdirSync(folder, { recursive: true }) as string[]).filter((name) => statSync(join(folder, name)).isFile());
}

test("npm package: installs as a single package, offline and without warnings", () => {
  expect(npmOutput.stdout).toMatch(/added 1 package/);
  expect(npmOutput.stderr).toBe("");
  expect(readdirSync(join(installed, "..")).filter((name) => !name.startsWith("."))).toEqual(["hypercore-ibrl"]);
});

test("npm package: stays within its size limits, and contains no sources or tests", () => {
  const files = filesOf(installed);
  expect(
    files.filter((file) =>
      /(^|\/)(src|test|bench(?!\/(README|DEVELOPING)\.md$))\/|\.(test\.js|map|tsx)$|^testbed\/(?!nomad\/replaced)/.test(
        file,
      ),
    ),
  ).toEqual([]);
  expect(files.filter((file) => file.endsWith(".d.ts"))).toEqual(["dist/index.d.ts"]);
  expect(readFileSync(join(installed, "dist/index.d.ts"), "utf8")).not.toMatch(/from "|import\(/);
  expect(statSync(archive).size).toBeLessThan(MAX_PACKED_BYTES);
  expect(files.reduce((sum, file) => sum + statSync(join(installed, file)).size, 0)).toBeLessThan(MAX_INSTALLED_BYTES);
});

test("npm package: has the Go pins of the local cluster, but no go.mod that a scanner would report", () => {
  expect(filesOf(installed).filter((file) => /(^|\/)go\.(mod|sum)$/.test(file))).toEqual([]);
  for (const name of ["consul", "nomad"] as const)
    for (const extension of ["mod", "sum"] as const)
      expect(readGoPins(installed, name, extension)).toBe(readGoPins(builtProject(), name, extension));
});

test("npm package: lists the licences of the bundled packages", () => {
  const file = filesOf(installed).find((name) => name.endsWith("LICENCES.txt")) ?? "none";
  const licences = readFileSync(join(installed, file), "utf8");
  for (const name of ["@grpc/grpc-js", "@noble/ed25519", "@oclif/core", "consul", "pino-pretty", "preact"]) {
    expect(licences).toMatch(new RegExp(`^${name} \\d\\S+ \\((MIT|Apache-2.0)\\)$`, "m"));
  }
});

describe("npm package's SBOM", () => {
  interface Component {
    name: string;
    version: string;
    purl: string;
    licenses: { expression: string }[];
  }
  const sbomIn = (directory: string) =>
    JSON.parse(readFileSync(join(directory, "dist/program/sbom.cdx.json"), "utf8")) as { components: Component[] };

  test("is CycloneDX, and lists the packages of the program and the web UI but no build tools", () => {
    const sbom = sbomIn(installed);
    expect(sbom).toMatchObject({ bomFormat: "CycloneDX", metadata: { component: { name: "hypercore-ibrl" } } });
    expect(sbom.components).toContainEqual({
      type: "library",
      name: "consul",
      version: "2.0.1",
      licenses: [{ expression: "MIT" }],
      purl: "pkg:npm/consul@2.0.1",
    });
    const names = sbom.components.map(({ name }) => name);
    expect(names).toEqual(expect.arrayContaining(["@grpc/grpc-js", "@oclif/core", "papi", "preact"]));
    expect(names.filter((name) => ["esbuild", "jest", "typescript", "node"].includes(name))).toEqual([]);
  });

  test("has the versions of the lock file, and the same packages as the licence texts", () => {
    const { packages } = JSON.parse(readFileSync(join(builtProject(), "package-lock.json"), "utf8")) as {
      packages: Record<string, { version: string }>;
    };
    const locked = Object.entries(packages).map(
      ([path, { version }]) => `${path.split("node_modules/").at(-1)}@${version}`,
    );
    const { components } = sbomIn(installed);
    expect(locked).toEqual(
      expect.arrayContaining(components.map(({ purl }) => decodeURIComponent(purl.slice("pkg:npm/".length)))),
    );
    const licences = readFileSync(join(installed, "dist/program/LICENCES.txt"), "utf8");
    expect(licences.match(/^[@a-z][\w./-]* \d+\.\d+\.\d+\S* \(.+\)$/gm)).toEqual(
      components.map(({ name, version, licenses }) => `${name} ${version} (${licenses[0]?.expression})`),
    );
  });

  test("also lists Node.js after scripts/sbom.mjs has run on a package that ships it", async () => {
    const copy = join(folder, "with-node");
    cpSync(installed, copy, { recursive: true });
    await run(process.execPath, [join(builtProject(), "scripts/sbom.mjs"), copy]);
    const node = expect.objectContaining({ name: "node", version: process.versions.node }) as Component;
    expect(sbomIn(copy).components).toEqual([...sbomIn(installed).components, node]);
  });
});

test("npm package: no bundled file imports node:http, which would load undici (src/base/node/node-http.ts)", () => {
  const scripts = filesOf(installed).filter((file) => file.endsWith(".js"));
  expect(scripts.filter((file) => /from ?"(node:)?http"/.test(readFileSync(join(installed, file), "utf8")))).toEqual(
    [],
  );
});

test("npm package: a running sidecar serves its first health and reflection calls after an update has deleted its code", async () => {
  const copy = join(folder, "updated");
  cpSync(installed, copy, { recursive: true });
  const address = `127.0.0.1:${String(await closedPort())}`;
  const binds = [`--grpc-bind-addr=${address}`, "--http-bind-addr=127.0.0.1:0", "--probe-bind-addr=off"];
  const flags = [`--state-dir=${join(copy, "state")}`, ...binds];
  const sidecar = startCli(["sidecar", ...flags], { CONSUL_HTTP_ADDR: "127.0.0.1:1" }, copy);
  const ended = finished(sidecar);
  const client = new Client(address, credentials.createInsecure());
  const firstResponse = async (method: unknown, request: object): Promise<unknown> => {
    const { path, requestSerialize, responseDeserialize } = method as MethodDefinition<object, unknown>;
    const call = client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize);
    call.end(request);
    return (await once(call, "data"))[0];
  };
  try {
    await promisify(client.waitForReady.bind(client))(Date.now() + 30_000);
    rmSync(join(copy, "dist/program"), { recursive: true });
    expect(await firstResponse(healthService["Check"], { service: "" })).toHaveProperty("status");
    const definitions = loadSync(join(copy, "dist/proto/grpc/reflection/v1/reflection.proto"));
    const { ServerReflectionInfo } = definitions["grpc.reflection.v1.ServerReflection"] as Record<string, unknown>;
    const services = await firstResponse(ServerReflectionInfo, { listServices: "*" });
    expect(JSON.stringify(services)).toContain("cluster.services.api.ClusterService");
  } finally {
    client.close();
    sidecar.kill("SIGINT");
  }
  expect((await ended).code).toBe(0);
}, 60_000);

test("npm package: exports only its main entry point", async () => {
  const cwd = join(folder, "user");
  const load = (name: string) =>
    run(process.execPath, ["--input-type=module", "-e", `await import("${name}")`], { cwd });
  await load("hypercore-ibrl");
  await expect(load("hypercore-ibrl/dist/index.js")).rejects.toThrow("ERR_PACKAGE_PATH_NOT_EXPORTED");
});

test("bin/run.js: reports in one line that the project has not been built", async () => {
  const copy = join(folder, "not-built");
  cpSync(join(installed, "bin"), join(copy, "bin"), { recursive: true });
  const stderr = expect.stringMatching(
    /^This copy of hypercore was not built: run `npm install` in \S+not-built, .+\n$/,
  ) as string;
  expect(await runCli(["--version"], {}, copy)).toEqual({ code: 1, stdout: "", stderr });
});

test("npm package: the sidecar logs as text with --log-format=text", async () => {
  const nowhere = `127.0.0.1:${String(await closedPort())}`;
  const binds = ["--grpc-bind-addr=127.0.0.1:0", "--http-bind-addr=127.0.0.1:0", "--probe-bind-addr=off"];
  const flags = ["--log-format=text", `--state-dir=${join(folder, "state")}`, ...binds];
  const sidecar = startCli(["sidecar", ...flags], { CONSUL_HTTP_ADDR: nowhere }, installed);
  sidecar.stderr?.once("data", () => sidecar.kill("SIGINT"));
  expect((await finished(sidecar)).stderr).toMatch(/^\[?\d\d:\d\d:\d\d\.\d+\]? [A-Z]+/);
});

test(
  "npm package: runs a cluster and a policy module, and readCluster lists the nodes and detects a changed pin",
  async () => {
    const dev = startCli(["dev", "--nodes=2"], {}, installed);
    let said = "";
    for (const stream of [dev.stdout, dev.stderr]) stream?.on("data", (data: Buffer) => (said += data.toString()));
    try {
      const isUp = () => {
        expect([dev.exitCode, said]).toEqual([null, expect.stringContaining("Ctrl-C stops the cluster")]);
        expect(said).toMatch(/Nomad \S+ is ready/);
      };
      await eventually(isUp, { timeoutMs: START_MS });
      said += readFileSync(/^ {2}cat (.+)/m.exec(said)?.[1] ?? "", "utf8");
      const env = Object.fromEntries(
        [...said.matchAll(/^ {2}export (\w+)=(\S+)$/gm)].map(([, name = "", value = ""]) => [name, value]),
      );
      const policy = join(installed, "nomad/policies/wasm/short-queue.json");
      const work = ["--image-ref=raw_exec:///bin/sleep?arg=1000", "--cpu=1", "--mem=32"];
      const spawned = await runCli(["cluster", "spawn", ...work, `--policy=${policy}`, "--json"], env, installed);
      expect([spawned.code, spawned.stdout]).toEqual([0, expect.stringContaining("short-queue-module")]);
      const ranked = await runCli(["policy", "rank", "cost-optimized"], env, installed);
      expect([ranked.code, ranked.stdout]).toEqual([0, expect.stringContaining("Policy cost-optimized")]);

      const consul = /http:\/\/([\w.:]+)\/v1\/catalog/.exec(said)?.[1] ?? "";
      writeFileSync(join(folder, "user/reader.js"), READER.trimStart());
      const read = async () => {
        const { stdout } = await run(process.execPath, ["reader.js", consul], {
          cwd: join(folder, "user"),
          env: plainEnvironment(),
        });
        return JSON.parse(stdout) as ClusterNode[];
      };
      const latencyMs = expect.any(Number) as number;
      const measured = ["node-1", "node-2"].map((name) => ({ name, trust: "pinned", current: true, latencyMs }));
      // `dev` waits for the latencies in a sidecar's list, which gets them before Consul does.
      await eventually(async () => expect(await read()).toMatchObject(measured));

      const pinOf = (name: string) => `http://${consul}/v1/kv/ibrl/v1/pins/dc1/${name}`;
      const other = await (await fetch(`${pinOf("node-1")}?raw`)).text();
      await fetch(pinOf("node-2"), { method: "PUT", body: other.replace("node-1", "node-2") });
      const [first, second] = await read();
      expect([first?.trust, second?.trust, second?.latencyMs]).toEqual(["pinned", "pin-conflict", undefined]);
    } finally {
      await saveLogs();
      if (dev.exitCode === null) {
        const closed = once(dev, "close");
        dev.kill("SIGINT");
        await closed;
      }
    }
    expect(existsSync(/Logs and state: +(.+)/.exec(said)?.[1] ?? "/")).toBe(false);
  },
  START_MS + 120_000,
);
