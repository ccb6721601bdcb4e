import { createHash } from "node:crypto";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { jest } from "@jest/globals";
import { zipSync } from "fflate";
import { type Binary, findBinary, pinnedVersion } from "../../../../src/dev/binaries/binaries.js";
import { cacheDirectory } from "../../../../src/dev/binaries/cache.js";
import { RELEASES, type Releases } from "../../../../src/dev/binaries/release.js";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import type { Progress } from "../../../../src/dev/progress.js";
import { testUnless } from "../../../harness/needs.js";
import { tempDir } from "../../../harness/temp-dir.js";

let base: string;
/** The lines that a user would see: notes, and the results of steps. */
let lines: string[];
let progress: Progress;

beforeEach(() => {
  base = tempDir("binaries-test-");
  mkdirSync(join(base, "root", "testbed", "consul"), { recursive: true });
  writeFileSync(
    join(base, "root", "testbed", "consul", "go.mod"),
    "module testbed\n\nrequire (\n\tgithub.com/hashicorp/consul/api v1.31.0\n\tgithub.com/hashicorp/consul v1.2.3\n)\n",
  );
  writeFileSync(join(base, "root", "testbed", "consul", "go.sum"), "");
  lines = [];
  const tell = (text = ""): void => void lines.push(text);
  progress = { note: tell, step: () => ({ update: () => {}, done: tell, fail: tell }) };
});

/** Writes an executable shell script, and returns its path. */
function program(path: string, script: string, mode = 0o755): string {
  const file = join(base, path);
  mkdirSync(join(file, ".."), { recursive: true });
  writeFileSync(file, `#!/bin/sh\n${script}\n`);
  chmodSync(file, mode);
  return file;
}

const consul = (version: string): string => `echo "Consul v${version}"`;

/** Installs a fake Go, which logs its calls and writes a fake consul to the path after -o. */
const go = (): string =>
  program(
    "bin/go",
    `echo call >> ${base}/go-calls; sleep 0.2; while [ "$1" != -o ]; do shift; done
    printf '#!/bin/sh\\necho Consul v1.2.3\\n' > "$2"; chmod 755 "$2"`,
  );

/**
 * Installs a fake micromamba, which creates the environment at --prefix only if asked for the version constraint `has`.
 */
const conda = (has: string, version: string): string =>
  program(
    "bin/micromamba",
    `echo "$*" > ${base}/conda-call; while [ "$1" != --prefix ]; do shift; done; folder=$2; while [ $# -gt 1 ]; do shift; done
     [ "$1" = "consul${has}" ] || { echo "PackagesNotFoundError: $1 is not available" >&2; exit 1; }
     mkdir -p "$folder/bin"; printf '#!/bin/sh\\necho Consul v${version}\\n' > "$folder/bin/consul"; chmod 755 "$folder/bin/consul"`,
  );

const cached = (): string[] => readdirSync(join(base, "cache/hypercore-ibrl/bin")).sort();

/** Calls findBinary with sources that never include HashiCorp's real archives. */
function find(variables: Record<string, string> = {}, releases?: Releases): Promise<Binary> {
  const sources = releases === undefined ? "path,cache,conda,go" : "release,go";
  const env = {
    XDG_CACHE_HOME: join(base, "cache"),
    PATH: `${join(base, "bin")}:/usr/bin:/bin`,
    IBRL_AGENTS: sources,
    ...variables,
  };
  return findBinary("consul", { env, progress, root: join(base, "root"), ...(releases && { releases }) });
}

describe("findBinary", () => {
  it("tries CONSUL_BIN first, then PATH, then the cache, then a build", async () => {
    const own = program("own/consul", consul("9.0.0"));
    const onPath = program("bin/consul", consul("8.0.0"));
    const inCache = program("cache/hypercore-ibrl/bin/consul-1.2.3", consul("7.0.0"));
    go();

    expect(await find({ CONSUL_BIN: own })).toEqual({
      name: "consul",
      path: own,
      version: "9.0.0",
      source: "environment",
    });
    expect(await find()).toEqual({ name: "consul", path: onPath, version: "8.0.0", source: "path" });
    rmSync(onPath);
    expect(await find()).toEqual({ name: "consul", path: inCache, version: "7.0.0", source: "cache" });
    expect(existsSync(join(base, "go-calls"))).toBe(false);
    rmSync(inCache);
    expect(await find()).toEqual({ name: "consul", path: inCache, version: "1.2.3", source: "go" });
    expect(await find()).toMatchObject({ source: "cache" });
  });

  it("uses only the sources that IBRL_AGENTS names, in that order", async () => {
    program("bin/consul", consul("8.0.0"));
    program("cache/hypercore-ibrl/bin/consul-1.2.3", consul("1.2.3"));
    expect(await find({ IBRL_AGENTS: "cache, path" })).toMatchObject({ source: "cache" });
    const onlyGo = find({ IBRL_AGENTS: "go", PATH: join(base, "bin") });
    await expect(onlyGo).rejects.toMatchObject({
      code: "binary-missing",
      message: expect.stringContaining("tried go"),
    });
    const unknown = find({ IBRL_AGENTS: "path,docker" });
    await expect(unknown).rejects.toMatchObject({
      code: "bad-option",
      message: expect.stringMatching(/"docker".*path,cache,conda/),
    });
  });

  it("skips a program on the PATH that is not Consul, and says so", async () => {
    const other = program("bin/consul", "echo something else");
    program("cache/hypercore-ibrl/bin/consul-1.2.3", consul("1.2.3"));
    expect(await find()).toMatchObject({ source: "cache" });
    expect(lines).toEqual([expect.stringContaining(other)]);
  });

  it("prefers the pinned version in the cache, then the newest that runs, and takes only the pinned one with IBRL_AGENTS_PINNED", async () => {
    program("cache/hypercore-ibrl/bin/consul-1.2.3", consul("1.2.3"));
    program("cache/hypercore-ibrl/bin/consul-1.1.9", consul("1.1.9"));
    program("cache/hypercore-ibrl/bin/consul-1.1.10", consul("1.1.10"));
    program("cache/hypercore-ibrl/bin/consul-1.1.11", "exit 1");
    expect(await find()).toMatchObject({ version: "1.2.3" });
    rmSync(join(base, "cache/hypercore-ibrl/bin/consul-1.2.3"));
    expect(await find()).toMatchObject({ version: "1.1.10" });
    go();
    expect(await find({ IBRL_AGENTS_PINNED: "1" })).toMatchObject({ version: "1.2.3", source: "go" });
  });

  it("builds again if the cached file does not run", async () => {
    program("cache/hypercore-ibrl/bin/consul-1.2.3", "exit 1");
    go();
    expect(await find()).toMatchObject({ source: "go" });
  });
});

describe("findBinary with an unusable CONSUL_BIN", () => {
  beforeEach(() => program("bin/consul", consul("8.0.0")));

  it.each([
    ["is absent", () => join(base, "absent")],
    ["is a folder", () => base],
    ["is not executable", () => program("plain", consul("1.0.0"), 0o644)],
    ["fails", () => program("failing", "exit 3")],
    ["is another program", () => program("nomad", 'echo "Nomad v1.10.5"')],
  ])("rejects, and tries no other source, if the path %s", async (_, make) => {
    const path = make();
    await expect(find({ CONSUL_BIN: path })).rejects.toMatchObject({
      code: "binary-unusable",
      message: expect.stringContaining(`CONSUL_BIN is ${path}, which cannot be used`),
    });
  });
});

describe("findBinary with a conda tool", () => {
  const it = testUnless(process.platform === "linux" && process.arch === "x64" ? null : "needs Linux on x64");

  it("fetches the newest version up to the pinned one, from conda-forge only", async () => {
    conda("<=1.2.3", "1.1.0");
    expect(await find()).toMatchObject({
      source: "conda",
      version: "1.1.0",
      path: join(base, "cache/hypercore-ibrl/bin/consul-1.1.0"),
    });
    expect(readFileSync(join(base, "conda-call"), "utf8")).toContain("--override-channels --channel conda-forge");
    expect(cached()).toEqual(["consul-1.1.0"]);
    expect(await find()).toMatchObject({ source: "cache", version: "1.1.0" });
  });

  it("prints the reason and tries the next source if conda lacks the version", async () => {
    conda("=9.9.9", "9.9.9");
    go();
    expect(await find({ IBRL_AGENTS_PINNED: "1" })).toMatchObject({ source: "go" });
    expect(lines[0]).toMatch(/conda-forge.*consul=1\.2\.3 is not available/);
  });
});

describe("findBinary with a release archive", () => {
  let server: Server;
  let answer: RequestListener;
  let asked: string[];
  const archive = zipSync({ "LICENSE.txt": new Uint8Array(3), consul: Buffer.from(`#!/bin/sh\n${consul("1.2.2")}\n`) });

  beforeEach(async () => {
    asked = [];
    answer = (_, response) => response.end(archive);
    server = createServer((request, response) => {
      asked.push(request.url ?? "");
      answer(request, response);
    }).listen(0, "127.0.0.1");
    await once(server, "listening");
    go();
  });
  afterEach(() => server.close());

  function releases(content: Uint8Array = archive): Releases {
    const sum = createHash("sha256").update(content).digest("hex");
    const systems = Object.keys(RELEASES.archives.consul.sha256);
    const ours = { version: "1.2.2", sha256: Object.fromEntries(systems.map((system) => [system, sum])) };
    return {
      url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      archives: { consul: ours, nomad: ours },
    };
  }

  it("unpacks an archive with the right checksum into the cache", async () => {
    const path = join(base, "cache/hypercore-ibrl/bin/consul-1.2.2");
    expect(await find({}, releases())).toMatchObject({ source: "release", version: "1.2.2", path });
    expect(asked).toEqual([
      expect.stringMatching(/^\/consul\/1\.2\.2\/consul_1\.2\.2_(linux|darwin)_(amd64|arm64)\.zip$/),
    ]);
    expect(cached()).toEqual(["consul-1.2.2"]);
  });

  it("downloads through the proxy of the environment, and follows a redirect", async () => {
    answer = ({ url }, response) =>
      url === "http://mirror.test/a.zip"
        ? response.end(archive)
        : response.writeHead(302, { location: "http://mirror.test/a.zip" }).end();
    const { url: HTTP_PROXY, archives } = releases();
    expect(await find({ HTTP_PROXY }, { url: "http://releases.test", archives })).toMatchObject({ source: "release" });
    expect(asked).toEqual([expect.stringContaining("http://releases.test/consul/1.2.2/"), "http://mirror.test/a.zip"]);
  });

  it("builds nothing, and asks for Nomad 2.0, if the program crashes while it reads the processor", async () => {
    const trace = "SIGSEGV: segmentation violation\ngithub.com/shoenig/go-m1cpu._Cfunc_initialize()\nfault 0x0";
    const crashing = zipSync({ consul: Buffer.from(`#!/bin/sh\necho '${trace}' >&2; exit 2\n`) });
    answer = (_, response) => response.end(crashing);
    await expect(find({}, releases(crashing))).rejects.toThrow("Install Nomad 2.0 or newer");
    expect(existsSync(join(base, "go-calls"))).toBe(false);
  });

  it("gives up on a server that does not respond, but waits for a slow archive", async () => {
    jest.useFakeTimers({ doNotFake: ["nextTick", "setImmediate", "Date", "performance"] });
    try {
      answer = () => jest.advanceTimersByTime(10_000);
      await expect(find({ IBRL_AGENTS: "release" }, releases())).rejects.toMatchObject({ code: "binary-missing" });
      expect(lines[0]).toMatch(/127\.0\.0\.1:\d+ did not respond within 10 s/);

      answer = (_, response) => {
        response.write(archive.subarray(0, 50));
        const onHeaders = () => {
          unsubscribe("http.client.response.finish", onHeaders);
          setImmediate(() => {
            jest.advanceTimersByTime(60_000);
            response.end(archive.subarray(50));
          });
        };
        subscribe("http.client.response.finish", onHeaders);
      };
      expect(await find({ IBRL_AGENTS: "release" }, releases())).toMatchObject({ source: "release" });
    } finally {
      jest.useRealTimers();
    }
  });

  it("downloads nothing if only the pinned version is acceptable", async () => {
    expect(await find({ IBRL_AGENTS_PINNED: "1" }, releases())).toMatchObject({ source: "go" });
    expect(asked).toEqual([]);
  });

  it.each<[string, RegExp, RequestListener]>([
    [
      "has another checksum",
      /SHA-256 [0-9a-f]{64}, not [0-9a-f]{64}/,
      (_, response) => response.end("another archive"),
    ],
    ["is not there", /answers 404/, (_, response) => response.writeHead(404).end()],
    [
      "is cut off",
      /terminated|closed|aborted/,
      (_, response) => {
        response.writeHead(200, { "Content-Length": archive.length });
        response.write(archive.subarray(0, 50), () => response.destroy());
      },
    ],
  ])("prints the reason and tries the next source if the archive %s", async (_, reason, listener) => {
    answer = listener;
    expect(await find({}, releases())).toMatchObject({ source: "go" });
    expect(lines[0]).toMatch(reason);
    expect(cached()).toEqual(["consul-1.2.3"]);
  });
});

describe("findBinary with a Go build", () => {
  it("lists the remedies, easiest first, if no source is available", async () => {
    // The PATH is empty, whatever this machine has installed.
    await expect(find({ PATH: join(base, "bin") })).rejects.toMatchObject({
      code: "binary-missing",
      message: expect.stringMatching(/1\. install Consul.*CONSUL_BIN[^]*Go/),
    });
  });

  it("fails with the compiler's message, and leaves neither a file nor a lock", async () => {
    program(
      "bin/go",
      "echo github.com/hashicorp/consul/agent >&2; echo 'agent.go:1: no space left on device' >&2; exit 2",
    );
    await expect(find()).rejects.toMatchObject({ code: "binary-missing" });
    expect(lines).toEqual([expect.stringContaining("no space left on device")]);
    expect(cached()).toEqual([]);
  });

  it("fails with a single line if the module cannot be downloaded", async () => {
    mkdirSync(join(base, "root/testbed/consul/replaced"));
    program("bin/go", "echo 'go: downloading' >&2; echo 'go: no answer from the proxy' >&2; exit 1");
    await expect(find()).rejects.toMatchObject({ code: "binary-missing" });
    expect(lines).toEqual([expect.stringMatching(/^Building Consul.*: go: no answer from the proxy$/)]);
  });

  it("builds only once for two concurrent calls", async () => {
    go();
    const [first, second] = await Promise.all([find(), find()]);
    expect(first).toEqual(second);
    expect(readFileSync(join(base, "go-calls"), "utf8")).toBe("call\n");
    expect(cached()).toEqual(["consul-1.2.3"]);
  });

  it("takes over the lock of a process that is gone", async () => {
    go();
    const folder = join(base, "cache/hypercore-ibrl/bin");
    mkdirSync(folder, { recursive: true });
    writeFileSync(
      join(folder, ".consul.lock"),
      JSON.stringify({ pid: process.pid, startedAt: "before", command: "go" }),
    );
    expect(await find()).toMatchObject({ source: "go" });
  });

  it("builds from a copy of the module in which our files replace those that are not open-source", async () => {
    const pins = join(base, "root/testbed/consul");
    for (const [folder, text] of [
      [join(pins, "replaced"), "ours"],
      [join(base, "module"), "theirs"],
    ] as const) {
      mkdirSync(join(folder, "helper"), { recursive: true });
      writeFileSync(join(folder, "helper/backoff.go"), text);
    }
    writeFileSync(join(base, "module/main.go"), "theirs");
    // Go makes downloaded modules read-only.
    for (const path of ["module/helper/backoff.go", "module/helper"]) chmodSync(join(base, path), 0o555);
    program(
      "bin/go",
      `if [ "$1" = mod ]; then echo '{"Dir": "${base}/module"}'; exit; fi
       cp go.mod ${base}/mod
       cat module/*.go module/helper/*.go > ${base}/built
       while [ "$1" != -o ]; do shift; done; printf '#!/bin/sh\\necho Consul v1.2.3\\n' > "$2"; chmod 755 "$2"`,
    );
    expect(await find()).toMatchObject({ source: "go" });
    expect(readFileSync(join(base, "built"), "utf8")).toBe("theirsours");
    expect(readFileSync(join(base, "mod"), "utf8")).toMatch(
      /require[^]*\nreplace github\.com\/hashicorp\/consul => ".*\/module"\n$/,
    );
    expect(cached()).toEqual(["consul-1.2.3"]);
    chmodSync(join(base, "module/helper"), 0o755);
  });
});

describe("cacheDirectory", () => {
  it("follows XDG_CACHE_HOME only if it is absolute", () => {
    expect(cacheDirectory({ XDG_CACHE_HOME: "/x", HOME: "/home/a" })).toBe("/x/hypercore-ibrl/bin");
    expect(cacheDirectory({ XDG_CACHE_HOME: "x", HOME: "/home/a" })).toBe("/home/a/.cache/hypercore-ibrl/bin");
  });
});

describe("pinnedVersion", () => {
  it.each(["consul", "nomad"] as const)("reads the project's version of %s", (name) => {
    expect(pinnedVersion(name, projectRoot())).toMatch(/^\d+\.\d+\.\d+$/);
  });
});
