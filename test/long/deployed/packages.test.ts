/**
 * Tests the files of `npm run package`. The .deb is installed, updated, removed and purged on Debian 11, which has
 * systemd 247 and no Node.js, next to a Consul with ACLs. A normal user runs the tarball there. For arm64, only the
 * content is checked.
 */
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import type { RunFolder } from "../../../src/dev/run-folder.js";
import { builtProject } from "../../harness/built-cli.js";
import { eventually, testRunFolder } from "../../harness/cluster.js";
import { makeDebianTree, whyNoDebianTree } from "../../harness/debian-tree.js";
import { beaconIn, type Instance } from "../../harness/observe.js";
import { SystemdHost, whyNoSystemdHost } from "../../harness/systemd-host.js";
import { Lab } from "../../harness/lab.js";
import { defineUnless } from "../../harness/needs.js";

const run = promisify(execFile);
const NAME = "hypercore-ibrl";
/** The service has a Consul token, so its reads are private. */
const LIST_WITH_API_TOKEN =
  'curl -sf -H "Authorization: Bearer $(cat /var/lib/hypercore-ibrl/api.token)" 127.0.0.1:8001/list';
const TOKEN = randomUUID();
const WITHIN = { timeoutMs: 60_000, everyMs: 250 };
/** The values of e_machine in an ELF header. */
const ELF_MACHINE = { x64: 62, arm64: 183 };
const packages = join(builtProject(), "packages");
let folder: RunFolder;
let lab: Lab;
let cluster: LocalCluster;
let root = "";
let host: SystemdHost;

const packageFile = (ending: string): string => {
  const found = readdirSync(packages).filter((name) => name.endsWith(ending));
  expect(found).toHaveLength(1);
  return join(packages, found[0] ?? "");
};

const skipReason = (await whyNoSystemdHost()) ?? (await whyNoDebianTree());
defineUnless(skipReason, "npm run package", () => {
  beforeAll(async () => {
    const env = { ...process.env, DEBFULLNAME: "A Packager", DEBEMAIL: "packager@example.org" };
    await run(process.execPath, ["scripts/package.mjs"], { cwd: builtProject(), env });
    folder = testRunFolder();
    root = join(folder.path, "root");
    await makeDebianTree(root, ["systemd", "curl"], "bullseye");
    lab = await Lab.start(0, { spare: 1, folder });
    cluster = await lab.startCluster({
      nodes: 1,
      sidecars: false,
      consulConfig: () => ({
        addresses: { http: `${lab.space(0).address} 127.0.0.1` },
        acl: { enabled: true, default_policy: "deny", tokens: { initial_management: TOKEN, agent: TOKEN } },
      }),
    });
    host = await SystemdHost.boot(root, lab.space(0), folder);
  }, 1_200_000);
  afterAll(async () => {
    await host?.stop();
    await lab?.end();
  }, 120_000);

  async function instances(): Promise<Instance[]> {
    const address = await lab.space(0).forward((cluster.nodes[0] as LocalNode).ports.consulHttp);
    const headers = { "x-consul-token": TOKEN };
    return (await (await fetch(`http://${address}/v1/health/service/ibrl-beacon`, { headers })).json()) as Instance[];
  }
  async function beacon() {
    const [instance = await Promise.reject(new Error("it is not in the catalog"))] = await instances();
    return beaconIn(instance);
  }
  /** Runs dpkg on the test host. */
  const dpkg = (...args: string[]) => host.exec("dpkg", ...args);
  const show = async (property: string) => (await host.exec("systemctl", "show", "-P", property, NAME)).trim();
  /** Writes the Consul token to a file that only root can read. A purge deletes it. */
  function giveToken(): void {
    mkdirSync(join(root, "etc/hypercore-ibrl"), { recursive: true });
    writeFileSync(join(root, "etc/hypercore-ibrl/consul-token"), TOKEN, { mode: 0o400 });
  }
  const remainingFiles = () =>
    ["etc/hypercore-ibrl/environment", "var/lib/hypercore-ibrl/identity.pem"].filter((path) =>
      existsSync(join(root, path)),
    );

  test("the checksums match, and all packages have the same files, with a Node.js for their architecture", async () => {
    await run("sha256sum", ["--check", "--strict", "SHA256SUMS"], { cwd: packages });
    const listed: string[][] = [];
    for (const [architecture, machine] of Object.entries(ELF_MACHINE)) {
      const tree = join(folder.path, architecture);
      mkdirSync(tree);
      await run("dpkg-deb", ["--extract", packageFile(architecture === "x64" ? "_amd64.deb" : "_arm64.deb"), tree]);
      expect(readFileSync(join(tree, "usr/lib/hypercore-ibrl/libexec/node")).readUInt16LE(18)).toBe(machine);
      const sbom = readFileSync(join(tree, "usr/lib/hypercore-ibrl/dist/program/sbom.cdx.json"), "utf8");
      for (const purl of ["pkg:generic/node@26.", "pkg:npm/consul@"]) expect(sbom).toContain(purl);
      const { stdout } = await run("tar", ["-tzf", packageFile(`-linux-${architecture}.tar.gz`)], {
        maxBuffer: 1 << 24,
      });
      const inTarball = stdout
        .split("\n")
        .map((path) => path.slice(path.indexOf("/") + 1))
        .filter((path) => path !== "" && !path.endsWith("/"));
      const inDeb = (
        await run("find", [".", "!", "-type", "d", "-printf", "%P\n"], { cwd: join(tree, "usr/lib/hypercore-ibrl") })
      ).stdout
        .trim()
        .split("\n");
      expect(inTarball.sort()).toEqual(inDeb.sort());
      listed.push(inDeb);
    }
    expect(listed[0]).toEqual(listed[1]);
  }, 120_000);

  test("`dpkg -i` alone starts a sidecar that runs as its own user and registers in the catalog", async () => {
    mkdirSync(join(root, "var/tmp"), { recursive: true });
    copyFileSync(packageFile("_amd64.deb"), join(root, "var/tmp/first.deb"));
    giveToken();
    await dpkg("-i", "/var/tmp/first.deb");
    await eventually(beacon, WITHIN);
    expect((await host.exec("systemctl", "show", "-P", "User", NAME)).trim()).toBe(NAME);
    const listWith = (...variables: string[]) => host.exec("env", ...variables, "hypercore", "cluster", "metrics");
    await expect(listWith()).rejects.toThrow("the request has no credential");
    expect(await listWith(`IBRL_API_TOKEN_FILE=/var/lib/${NAME}/api.token`)).toContain("Beacon ID:");
    expect(await listWith(`CONSUL_HTTP_TOKEN=${TOKEN}`)).toContain("node-1");
  }, 120_000);

  test("the .deb names its packager, and has the licences of all that it contains", async () => {
    expect(await dpkg("--status", NAME)).toContain("Maintainer: A Packager <packager@example.org>\n");
    const copyright = readFileSync(join(root, "usr/share/doc/hypercore-ibrl/copyright"), "utf8");
    for (const part of ["common-licenses/Apache-2.0", "Node.js is licensed for use as follows", "@oclif/core"])
      expect(copyright).toContain(part);
  });

  test("the .deb keeps key and settings across an update and a reinstallation, and a purge leaves nothing", async () => {
    const { key } = await beacon();
    writeFileSync(join(root, "etc/hypercore-ibrl/environment"), "IBRL_BEACON_PRICE=0.0123\n");
    const next = join(folder.path, "next");
    await run("dpkg-deb", ["--raw-extract", packageFile("_amd64.deb"), next]);
    const control = readFileSync(join(next, "DEBIAN/control"), "utf8");
    writeFileSync(
      join(next, "DEBIAN/control"),
      control.replace(/^Version: .*/m, (line) => `${line}.1`),
    );
    await run("dpkg-deb", ["--root-owner-group", "-Znone", "--build", next, join(root, "var/tmp/next.deb")]);
    const expectSameKeyAndPrice = async () => {
      expect((await beacon()).key).toBe(key);
      expect(await host.exec("sh", "-c", LIST_WITH_API_TOKEN)).toContain("0.0123");
    };
    await dpkg("-i", "/var/tmp/next.deb");
    await eventually(expectSameKeyAndPrice, WITHIN);
    await dpkg("--remove", NAME);
    expect(await instances()).toEqual([]);
    expect(remainingFiles()).toHaveLength(2);
    await dpkg("-i", "/var/tmp/next.deb");
    await eventually(expectSameKeyAndPrice, WITHIN);
    await dpkg("--purge", NAME);
    expect(remainingFiles()).toEqual([]);
    const left = await host.exec(
      "find",
      "/etc",
      "/lib/systemd",
      "/usr",
      "/var/lib",
      "-name",
      "*hypercore*",
      "-not",
      "-path",
      "/var/lib/dpkg/*",
    );
    expect([left, await host.exec("sh", "-c", `getent passwd ${NAME} || true`)]).toEqual(["", ""]);
  }, 300_000);

  test("the tarball runs as a normal user where it was unpacked, and a .deb installed later adopts its key", async () => {
    copyFileSync(packageFile("-linux-x64.tar.gz"), join(root, "var/tmp/any.tar.gz"));
    await host.exec("useradd", "--create-home", "someone");
    await host.exec("su", "someone", "-c", "cd && tar -xzf /var/tmp/any.tar.gz");
    // A background job of sh ignores SIGINT.
    const script = `CONSUL_HTTP_TOKEN=${TOKEN} ~/hypercore-ibrl-*/hypercore sidecar & while [ ! -e ~/stop ]; do sleep 0.2; done; kill $!; wait $!`;
    const running = host.exec("su", "someone", "-c", script);
    const { key } = await eventually(beacon, WITHIN);
    expect(key).toMatch(/^[0-9a-f]{64}$/);
    await host.exec("su", "someone", "-c", "touch ~/stop");
    await running;
    expect(await instances()).toEqual([]);
    giveToken();
    await host.exec("env", "SUDO_USER=someone", "dpkg", "-i", "/var/tmp/first.deb");
    expect((await eventually(beacon, WITHIN)).key).toBe(key);
    expect((await host.exec("systemctl", "show", "-P", "User", NAME)).trim()).toBe(NAME);
  }, 180_000);

  test("an update does not enable or start a disabled service", async () => {
    await host.exec("systemctl", "disable", "--now", NAME);
    // The unit can have been enabled without Debian's helper, which then has no record of it.
    await host.exec("rm", `/var/lib/systemd/deb-systemd-helper-enabled/${NAME}.service.dsh-also`);
    await dpkg("-i", "/var/tmp/next.deb");
    expect([await show("UnitFileState"), await show("ActiveState")]).toEqual(["disabled", "inactive"]);
  }, 120_000);

  test("a purge succeeds while a process runs as the service's user, and says what is left", async () => {
    await host.exec("systemd-run", "--unit=other", `--uid=${NAME}`, "--service-type=exec", "sleep", "600");
    expect(await host.exec("sh", "-c", `dpkg --purge ${NAME} 2>&1`)).toContain(`sudo userdel ${NAME}`);
    await expect(dpkg("--status", NAME)).rejects.toThrow("is not installed");
    await host.exec("sh", "-ec", `systemctl stop other; userdel ${NAME}`);
  }, 120_000);

  test.each([
    [
      "policy-rc.d forbids it",
      "printf '#!/bin/sh\\nexit 101\\n' | install /dev/stdin /usr/sbin/policy-rc.d",
      "rm /usr/sbin/policy-rc.d",
    ],
    ["its unit is masked", `systemctl mask ${NAME}`, `systemctl unmask ${NAME}; systemctl enable ${NAME}`],
  ])(
    "the .deb installs without starting the service or making a key if %s",
    async (_, forbid, allow) => {
      await host.exec("sh", "-ec", forbid);
      for (const file of ["first", "next"]) await dpkg("-i", `/var/tmp/${file}.deb`);
      expect([await show("ActiveState"), existsSync(join(root, "var/lib/hypercore-ibrl"))]).toEqual([
        "inactive",
        false,
      ]);
      await host.exec("sh", "-ec", allow);
      expect(await show("UnitFileState")).toBe("enabled");
      // It also starts without a token file.
      await host.exec("systemctl", "start", NAME);
      await eventually(() => host.exec("curl", "-sf", "http://127.0.0.1:8001/healthz"), WITHIN);
      await dpkg("--purge", NAME);
    },
    180_000,
  );
});
