/**
 * Tests nomad/hypercore-ibrl.service under a real systemd, set up as its header says, with a Consul that has ACLs:
 * limits and privileges, a crash, a reboot and a stop.
 */
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { LocalCluster, LocalNode } from "../../../src/dev/local-cluster.js";
import type { RunFolder } from "../../../src/dev/run-folder.js";
import { builtProject } from "../../harness/built-cli.js";
import { eventually, testRunFolder } from "../../harness/cluster.js";
import { addNode, makeDebianTree, whyNoDebianTree } from "../../harness/debian-tree.js";
import { beaconIn, type Instance } from "../../harness/observe.js";
import { SystemdHost, whyNoSystemdHost } from "../../harness/systemd-host.js";
import { type Host, Lab } from "../../harness/lab.js";

const run = promisify(execFile);
const UNIT = "hypercore-ibrl";
const USER = "hypercore-ibrl";
/** The service has a Consul token, so its reads are private. */
const LIST_WITH_API_TOKEN =
  'curl -sf -H "Authorization: Bearer $(cat /var/lib/hypercore-ibrl/api.token)" 127.0.0.1:8001/list';
const TOKEN = randomUUID();
/** This device stands in for /dev/kvm. Everybody may open it, but systemd blocks it unless the unit allows it. */
const DEVICE = "/dev/fuse";
const WITHIN = { timeoutMs: 60_000, everyMs: 250 };
const project = builtProject();
let folder: RunFolder;
let lab: Lab;
let cluster: LocalCluster;
let root = "";
let host: SystemdHost;

const skipReason = (await whyNoSystemdHost()) ?? (await whyNoDebianTree());
const describeIfPossible = skipReason === null ? describe : describe.skip;
describeIfPossible(`hypercore-ibrl.service${skipReason === null ? "" : ` (not run here: ${skipReason})`}`, () => {
  beforeAll(async () => {
    folder = testRunFolder();
    root = join(folder.path, "root");
    await makeDebianTree(root, ["systemd", "nftables", "curl", "libatomic1"]);
    await addNode(root, join(folder.path, "node"));
    const packed = join(folder.path, "packed");
    mkdirSync(packed);
    await run("npm", ["pack", "--pack-destination", packed], { cwd: project });
    await run("npm", [
      "install",
      "--global",
      "--prefix",
      join(root, "usr"),
      "--omit=dev",
      "--no-audit",
      "--no-fund",
      ...readdirSync(packed).map((file) => join(packed, file)),
    ]);
    lab = await Lab.start(0, { spare: 2, folder });
    cluster = await lab.startCluster({
      sidecars: false,
      // The unit expects the Consul agent at 127.0.0.1.
      consulConfig: (index) => ({
        addresses: { http: `${lab.space(index).address} 127.0.0.1` },
        acl: { enabled: true, default_policy: "deny", tokens: { initial_management: TOKEN, agent: TOKEN } },
      }),
    });
    host = await SystemdHost.boot(root, lab.space(0), folder);
  }, 400_000);
  afterAll(async () => {
    await host?.stop();
    await lab?.end();
  }, 120_000);

  const unitFile = () => join(root, `etc/systemd/system/${UNIT}.service`);
  const shipped = () => readFileSync(join(project, "nomad/hypercore-ibrl.service"), "utf8");
  /** Writes a drop-in file, as `systemctl edit` does. */
  function writeDropIn(lines: readonly string[]): void {
    mkdirSync(join(root, `etc/systemd/system/${UNIT}.service.d`), { recursive: true });
    writeFileSync(
      join(root, `etc/systemd/system/${UNIT}.service.d/override.conf`),
      ["[Service]", ...lines, ""].join("\n"),
    );
  }
  const show = async (property: string) => (await host.exec("systemctl", "show", "-P", property, UNIT)).trim();
  const log = () => host.exec("journalctl", "--unit", UNIT, "--output=cat", "--no-pager");

  async function instances(): Promise<Instance[]> {
    const address = await lab.space(0).forward((cluster.nodes[0] as LocalNode).ports.consulHttp);
    const answer = await fetch(`http://${address}/v1/health/service/ibrl-beacon`, {
      headers: { "x-consul-token": TOKEN },
    });
    return (await answer.json()) as Instance[];
  }
  /** Returns the sidecar's verified beacon from the catalog, and asserts that no check is critical. */
  async function beacon() {
    const [instance = await Promise.reject(new Error("it is not in the catalog"))] = await instances();
    expect(instance.Checks.map(({ Status }) => Status)).not.toContain("critical");
    return beaconIn(instance);
  }
  /** Waits until the sidecar is back with the same key and a higher epoch. */
  const expectRestarted = async ({ key, epoch }: { key: string; epoch: number }) => {
    await eventually(async () => {
      const now = await beacon();
      expect([now.key, now.epoch > epoch]).toEqual([key, true]);
    }, WITHIN);
    return beacon();
  };
  const metered = async () =>
    /^hypercore_ibrl_traffic_metered (\d)$/m.exec(await host.exec("curl", "-sf", "http://127.0.0.1:8001/metrics"))?.[1];

  test("starts and registers when set up as its header says, with a token that only root can read", async () => {
    writeFileSync(unitFile(), shipped());
    mkdirSync(join(root, "etc/hypercore-ibrl"), { mode: 0o700 });
    writeFileSync(join(root, "etc/hypercore-ibrl/consul-token"), TOKEN, { mode: 0o400 });
    if (existsSync(DEVICE))
      await host.exec(
        "sh",
        "-c",
        `mknod --mode=666 /dev/kvm c ${(await run("stat", ["-c", "0x%t 0x%T", DEVICE])).stdout}`,
      );
    const commands = [...shipped().matchAll(/^# {3}(useradd .+|systemctl .+)$/gm)].map(
      ([, command]) => command as string,
    );
    expect(commands).toHaveLength(2);
    for (const command of commands) await host.exec("sh", "-ec", command);
    const { capabilities } = await eventually(beacon, WITHIN);
    if (existsSync(DEVICE)) expect(capabilities).toContain("kvm");
    expect([await show("ActiveState"), await show("NRestarts")]).toEqual(["active", "0"]);
    expect((await log()).split("\n").filter((line) => /"level":"(warn|error|fatal)"/.test(line))).toEqual([]);
    expect(await metered()).toBeUndefined();
  }, 120_000);

  test("runs without capabilities, with a private state directory and a memory limit", async () => {
    const pid = await show("MainPID");
    const status = Object.fromEntries(
      (await host.exec("cat", `/proc/${pid}/status`)).split("\n").map((line) => line.split(":\t") as [string, string]),
    );
    const id = (await host.exec("id", "-u", USER)).trim();
    expect(id).not.toBe("0");
    expect(status).toMatchObject({
      Uid: Array(4).fill(id).join("\t"),
      CapPrm: "0".repeat(16),
      CapBnd: "0".repeat(16),
      CapAmb: "0".repeat(16),
      NoNewPrivs: "1",
      Seccomp: "2",
    });
    expect(
      (await host.exec("stat", "-c", "%U %a", "/var/lib/hypercore-ibrl", "/var/lib/hypercore-ibrl/identity.pem"))
        .trim()
        .split("\n"),
    ).toEqual([`${USER} 700`, `${USER} 600`]);
    const path = await show("ControlGroup");
    const limits = [`/sys/fs/cgroup${path}/memory.max`, `/sys/fs/cgroup/memory${path}/memory.limit_in_bytes`];
    expect((await host.exec("sh", "-c", `cat ${limits.join(" ")} 2>/dev/null || true`)).trim()).toBe(
      String(512 * 1024 * 1024),
    );
    // In the service's mount namespace, only its state directory is writable, and home directories are hidden.
    const inside = (script: string) => host.exec("nsenter", "-t", pid, "-m", "sh", "-c", script);
    expect((await inside("touch /usr/x /etc/x /var/x 2>&1 | grep -c 'Read-only file system'")).trim()).toBe("3");
    expect(
      (await inside("ls -A /root /home; touch /var/lib/hypercore-ibrl/x && rm /var/lib/hypercore-ibrl/x")).trim(),
    ).toBe("/home:\n\n/root:");
  }, 60_000);

  test("restarts after a kill and after a reboot, with the same key and a higher epoch", async () => {
    let before = await beacon();
    await host.exec("systemctl", "kill", "--signal=KILL", UNIT);
    before = await expectRestarted(before);
    expect(await show("NRestarts")).toBe("1");
    await host.stop();
    host = await SystemdHost.boot(root, lab.space(0), folder);
    await expectRestarted(before);
    expect([await show("ActiveState"), await show("NRestarts")]).toEqual(["active", "0"]);
  }, 180_000);

  test("counts traffic with only CAP_NET_ADMIN if the documented lines are added, and runs a price script", async () => {
    const documentedLines = [
      ...shipped().matchAll(
        /^# {3}((?:Environment=IBRL_TRAFFIC_METER|CapabilityBoundingSet|AmbientCapabilities)=.+)$/gm,
      ),
    ];
    expect(documentedLines).toHaveLength(3);
    writeDropIn(documentedLines.map(([, line]) => line as string));
    writeFileSync(join(root, "usr/local/bin/price"), "#!/bin/sh\ncurl --version >/dev/null && echo 0.0123\n", {
      mode: 0o755,
    });
    writeFileSync(join(root, "etc/hypercore-ibrl/environment"), "IBRL_BEACON_PRICE_SCRIPT=/usr/local/bin/price\n");
    await host.exec("systemctl", "daemon-reload");
    await host.exec("systemctl", "restart", UNIT);
    await eventually(async () => expect(await metered()).toBe("1"), WITHIN);
    await eventually(async () => expect(await host.exec("sh", "-c", LIST_WITH_API_TOKEN)).toContain("0.0123"), WITHIN);
    expect(await host.exec("curl", "-s", "127.0.0.1:8001/list")).toContain("no credential");
    expect((await host.exec("cat", `/proc/${await show("MainPID")}/environ`)).split("\0")).toContain(
      "IBRL_BEACON_EVENTS=off",
    );
    const status = await host.exec("cat", `/proc/${await show("MainPID")}/status`);
    expect(/^CapEff:\t(\w+)$/m.exec(status)?.[1]).toBe((1 << 12).toString(16).padStart(16, "0"));
  }, 120_000);

  test("creates no key if a user's manual run has one, and continues with that key after the logged command is run", async () => {
    const before = await beacon();
    await host.exec("systemctl", "stop", UNIT);
    const trial = "/home/someone/.local/state/hypercore-ibrl";
    await host.exec("useradd", "--create-home", "someone");
    await host.exec("mkdir", "-p", "/home/someone/.local/state");
    await host.exec("mv", "/var/lib/hypercore-ibrl", trial);
    await host.exec("chown", "-R", "someone:someone", "/home/someone");
    await expect(host.exec("systemctl", "start", UNIT)).rejects.toThrow("control process exited with error code");
    const [, command = ""] = /^The other nodes know the key in .*someone.* Run: sudo (.+)$/m.exec(await log()) ?? [];
    expect(existsSync(join(root, "var/lib/hypercore-ibrl/identity.pem"))).toBe(false);
    expect(await host.exec("sh", "-c", command)).toContain(`Moved ${trial} to /var/lib/hypercore-ibrl`);
    await expectRestarted(before);
  }, 120_000);

  test("prefers a consul-token credential from a drop-in to the token file", async () => {
    const before = await beacon();
    writeFileSync(join(root, "etc/hypercore-ibrl/consul-token"), randomUUID());
    writeDropIn([`SetCredential=consul-token:${TOKEN}`]);
    await host.exec("systemctl", "daemon-reload");
    await host.exec("systemctl", "restart", UNIT);
    await expectRestarted(before);
  }, 120_000);

  test("deregisters and exits with 0 within its stop timeout", async () => {
    await host.exec("systemctl", "disable", "--now", UNIT);
    expect(await instances()).toEqual([]);
    expect([await show("ActiveState"), await show("Result"), await show("ExecMainStatus")]).toEqual([
      "inactive",
      "success",
      "0",
    ]);
    expect(existsSync(join(root, "var/lib/hypercore-ibrl/identity.pem"))).toBe(true);
  }, 60_000);

  test("gets the kernel's timestamps inside its sandbox, so its link to another host is exact", async () => {
    const peer = lab.hosts[1] as Host;
    peer.env["CONSUL_HTTP_TOKEN"] = TOKEN;
    await peer.sidecar.start();
    await host.exec("systemctl", "start", UNIT);
    await eventually(
      async () => {
        const { links } = await peer.json<{ links: unknown[] }>("cluster", "links");
        expect(links).toMatchObject([{ state: "agreed", present: { latency: { exact: true } } }]);
      },
      { timeoutMs: 200_000, everyMs: 2_000 },
    );
    expect(await log()).not.toContain("ExperimentalWarning");
  }, 240_000);
});
