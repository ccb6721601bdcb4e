/**
 * Tests the faults of Consul's own settings in labs with three servers, ACLs, TLS and encrypted gossip. Each fault must be
 * named by the doctor and by the sidecars, on the faulty node and on another one.
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { doctorDocument } from "../../src/cli/doctor/output.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { TestCa } from "../harness/certificates.js";
import { eventually, quiet, testRunFolder } from "../harness/cluster.js";
import { drop } from "../harness/lab-faults.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { tempDir } from "../harness/temp-dir.js";

const test = testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE));
const TEST_TIMEOUT_MS = 900_000;
const NAMED_WITHIN_MS = 180_000;
/** A sidecar that waits for its agent answers its first listing after 8 s. */
const PAGE_TIMEOUT_MS = 7_500;
const ROOT_TOKEN = "0b7c1f52-93ad-4e60-8a17-5d2e6c4f9b38";
const [FIRST_KEY, OTHER_KEY] = [1, 7].map((byte) => Buffer.alloc(32, byte).toString("base64"));
/** Only a new mount of /sys shows the interfaces of a network namespace. */
const WITH_OWN_SYSFS = ["unshare", "--mount", "sh", "-c", 'mount -t sysfs sysfs /sys && exec "$@"', "sh"] as const;
const AGENT_FAULT = /advertises|gossip key|over UDP|certificate|Raft replication|not joined|calls fail|not respond/;

let releaseFolder: RunFolder | undefined;
let release: Promise<string> | undefined;
afterAll(() => releaseFolder?.remove());

describe.each(["1.7.3", "pinned"])("Consul %s", (version) => {
  let lab: Lab;
  let folder: string;
  let ca: TestCa;
  const host = (number: number): Host => lab.hosts[number - 1] as Host;
  const keyringOf = ({ agent }: Host): string => join(agent.dataFolder, "serf/local.keyring");
  const ip = ({ space }: Host, ...commands: string[]) =>
    space.exec("sh", "-ec", commands.map((one) => `ip ${one}`).join(";"));

  async function call(method: string, path: string, body?: object, on = host(1)): Promise<string> {
    const init = { method, headers: { "X-Consul-Token": ROOT_TOKEN }, ...(body && { body: JSON.stringify(body) }) };
    const response = await on.agent.request(`/v1/${path}`, init);
    const text = await response.text();
    if (!response.ok) throw new Error(`${path}: ${text}`);
    return text;
  }

  /** Each host has a bridge with the same address, as Docker makes it, and a token with only the sidecar's policy. */
  async function start(hosts: number, prepare?: () => Promise<void>): Promise<void> {
    folder = tempDir("consul-faults-");
    ca = new TestCa(folder, "ca");
    const { certFile, keyFile } = ca.issue("DNS:server.dc1.consul");
    const tls = {
      ca_file: ca.caFile,
      cert_file: certFile,
      key_file: keyFile,
      verify_incoming_rpc: true,
      verify_outgoing: true,
    };
    const acl = { enabled: true, default_policy: "deny", tokens: { master: ROOT_TOKEN, agent: ROOT_TOKEN } };
    const choice =
      version === "pinned"
        ? { IBRL_AGENTS_PINNED: "1" }
        : { IBRL_AGENTS: "conda", IBRL_AGENTS_PINNED: "", CONSUL_BIN: "" };
    lab = await Lab.start(0, {
      spare: hosts,
      servers: 3,
      agentsEnv: { ...process.env, ...choice },
      consul: {
        ...tls,
        acl,
        leave_on_terminate: false,
        performance: { raft_multiplier: 5 },
        ports: { serf_wan: 8302 },
      },
    });
    for (const one of lab.hosts) {
      await ip(one, "link add pods0 mtu 9000 type bridge", "addr add 172.29.0.1/16 dev pods0", "link set pods0 up");
      Object.assign(one.consul, { advertise_addr: one.address, bind_addr: "0.0.0.0" });
      one.launcher = [...WITH_OWN_SYSFS];
    }
    await prepare?.();
    await Promise.all(lab.hosts.map(({ agent }) => agent.start()));
    await Promise.all(
      lab.hosts.map(async (one) => {
        const { stdout: Rules } = await one.run("acl", "render", "--node", one.name, "--datacenter", "dc1");
        await eventually(() => call("PUT", "acl/policy", { Name: one.name, Rules }), { timeoutMs: 90_000 });
        const token = await call("PUT", "acl/token", { Policies: [{ Name: one.name }] });
        one.env["CONSUL_HTTP_TOKEN"] = (JSON.parse(token) as { SecretID: string }).SecretID;
        // On a busy machine, a client of Consul 1.7.3 can panic at its start, in monitorACLMode.
        if (!one.agent.running) await one.agent.start();
        await one.sidecar.start();
        await one.sidecar.waitReady({ timeoutMs: 120_000 });
      }),
    );
    expect(await call("GET", "agent/self")).toContain(version === "pinned" ? '"Version":"1.16.' : '"Version":"1.7.3');
    await sleep(15_000);
  }
  afterEach(async () => {
    await lab.end();
  }, 60_000);

  async function reconfigure(one: Host, settings: object): Promise<void> {
    await one.agent.stop();
    if ("encrypt" in settings) rmSync(keyringOf(one), { force: true });
    Object.assign(one.consul, settings);
    await one.agent.start();
  }

  function shown(title: string, text: string): string {
    process.stderr.write(`${title}:\n${text}\n\n`);
    return text;
  }

  /** Returns the findings and notes as lines, or else the error. */
  async function doctor(one: Host, ...flags: string[]): Promise<string> {
    type Result = ReturnType<typeof doctorDocument> | { error: { message: string } };
    const command = [process.execPath, join(one.project, "bin/run.js"), "doctor", "--json", ...flags];
    const { stdout } = await one.exec(...WITH_OWN_SYSFS, ...command, "--gossip-key-file", keyringOf(one));
    const result = JSON.parse(stdout) as Result;
    if ("error" in result) return shown(`doctor on ${one.name}`, result.error.message);
    const { level, findings, basis } = result.verdict;
    const lines = findings.map(({ text, advice }) => `${text} ${advice}`);
    return shown(
      `doctor on ${one.name}`,
      [`${level}, ${findings.length} findings`, ...lines, ...result.notes, basis].join("\n"),
    );
  }

  async function faultsOn(one: Host): Promise<string> {
    const { faults, error } = await one.json<{ faults: { text: string }[]; error?: object }>("cluster", "faults");
    expect(error).toBeUndefined();
    return faults.map(({ text }) => text).join("\n");
  }

  /** The page and the commands share one listing, and this is the sidecar's first. */
  async function pageAnswers({ name, sidecar }: Host): Promise<void> {
    const startMs = Date.now();
    const first = await sidecar
      .request("/page/live", { signal: AbortSignal.timeout(PAGE_TIMEOUT_MS) })
      .then(({ body }) => body?.pipeThrough(new TextDecoderStream()).getReader().read())
      .catch(() => undefined);
    shown(`page on ${name}`, `${Date.now() - startMs} ms`);
    expect(`${name} ${first?.value}`).toContain(`${name} data: {`);
  }

  async function sidecarNames(one: Host, ...texts: string[]): Promise<void> {
    const startMs = Date.now();
    await sleep(NAMED_WITHIN_MS / 3);
    await pageAnswers(one);
    await eventually(
      async () => {
        const faults = await faultsOn(one);
        for (const text of texts) expect(faults).toContain(text);
      },
      { timeoutMs: (2 * NAMED_WITHIN_MS) / 3, everyMs: 15_000 },
    );
    shown(`sidecar on ${one.name} after ${Date.now() - startMs} ms`, (await one.run("cluster", "faults")).stdout);
  }

  async function doctorNames(one: Host, ...texts: string[]): Promise<void> {
    await sleep(40_000);
    const said = await doctor(one);
    for (const text of texts) expect(said).toContain(text);
    expect(said).not.toContain("do not need to restart Consul");
  }

  /** Waits for all checks, so that one failure does not hide the others. */
  async function expectAll(...checks: Promise<void>[]): Promise<void> {
    const results = await Promise.allSettled(checks);
    expect(results.flatMap((one) => (one.status === "rejected" ? String(one.reason) : []))).toEqual([]);
  }

  test(
    "dead UDP gossip, another key, an expired certificate and a frozen agent are named",
    async () => {
      const old = await (release ??= builtRelease((releaseFolder = testRunFolder()), LAST_RELEASE));
      await start(7);
      // Another sidecar takes the lease for incidents meanwhile, so the old one reads what the new release stores.
      await host(3).sidecar.stop();
      host(3).project = old;
      const { certFile, keyFile } = ca.issueExpired("DNS:client.dc1.consul");
      await drop([[host(4)], lab.hosts], "udp sport 8301 udp dport 8301");
      await Promise.all([
        reconfigure(host(5), { encrypt: OTHER_KEY }),
        reconfigure(host(6), { cert_file: certFile, key_file: keyFile }),
      ]);
      host(7).agent.pause();
      const oldSidecarStarts = sleep(45_000).then(() => host(3).sidecar.start());
      const udp = "Consul's gossip over UDP fails at host-4.";
      const all = [
        udp,
        "host-5 has a different gossip key.",
        "reject the certificate of host-6.",
        "host-7 is running, but does not respond.",
      ];
      await expectAll(
        oldSidecarStarts,
        sidecarNames(host(2), ...all),
        doctorNames(host(1), ...all),
        ...[sidecarNames, doctorNames].flatMap((names) => [
          names(host(5), "has not joined"),
          names(host(6), "but its calls fail"),
        ]),
        sidecarNames(host(4), udp),
        doctorNames(host(4), udp),
        sidecarNames(host(7), "This node's Consul agent runs, but does not respond."),
        doctorNames(host(7), "CPU, memory and disk"),
      );
      expect(await call("GET", "catalog/node/host-4")).toContain('"network-good"');
      await eventually(
        async () => {
          const { faults } = await host(3).json<{ faults: { id: string | null; text: string }[] }>("cluster", "faults");
          const incidents = faults.flatMap(({ id, text }) => (id ? text : [])).join("\n");
          for (const number of [4, 5, 6, 7]) expect(incidents).toContain(host(number).name);
        },
        { timeoutMs: 90_000, everyMs: 10_000 },
      );
      const links = await host(3).run("cluster", "links");
      expect(shown("links in the last release", links.stdout + links.stderr)).toMatch(/^host-1 .*host-4 /m);
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "wrong addresses and a server outside Raft are named",
    async () => {
      await start(5);
      const address = await call("GET", "status/leader");
      const servers = lab.hosts.slice(0, 3);
      const leader = servers.find((one) => address.includes(`${one.address}:`)) as Host;
      const follower = servers.findLast((one) => one !== leader) as Host;
      for (const { address: from } of servers)
        await follower.space.exec("iptables", ...`-A INPUT -i eth0 -s ${from} -p tcp --dport 8300 -j DROP`.split(" "));
      // Consul accepts a new address only from a member that has left.
      await Promise.all(
        ["172.29.0.1", "10.77.0.231"].map(async (advertise_addr, i) => {
          await call("PUT", "agent/leave", undefined, host(4 + i));
          await reconfigure(host(4 + i), { advertise_addr });
        }),
      );
      const raft = `Raft replication to the Consul server ${follower.name} is failing.`;
      const [local, unreachable] = ["host-4 advertises 172.29.0.1", "host-5 advertises 10.77.0.231"];
      await expectAll(
        sidecarNames(leader, raft, local, unreachable),
        doctorNames(leader, raft, local, "advertise_addr 10.77.0.231"),
        ...[sidecarNames, doctorNames].flatMap((names) => [
          names(follower, "sees no leader"),
          names(host(4), local),
          names(host(5), unreachable),
        ]),
      );
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "two addresses, turning encryption on, a key rotation and a rolling restart are healthy, unlike a route, Nomad's address and the WAN",
    async () => {
      await start(5, async () => {
        // The kernel prefers the first address, which the servers do not accept.
        const { address } = host(4);
        await ip(host(4), "addr flush dev eth0", "addr add 10.77.0.144/24 dev eth0", `addr add ${address}/24 dev eth0`);
        host(4).consul["bind_addr"] = address;
        for (const one of lab.hosts) {
          await one.space.exec("iptables", ..."-A INPUT -s 10.77.0.144 -p tcp --dport 8300 -j DROP".split(" "));
          Object.assign(one.consul, { encrypt_verify_incoming: false, encrypt_verify_outgoing: false });
        }
        host(5).consul["encrypt"] = "";
      });
      const halfway = await doctor(host(4), "--for=25s");
      expect(halfway).toMatch(/0 findings[^]*host-5 use a different gossip key[^]*pods0 has an MTU of 9000/);
      await reconfigure(host(5), { encrypt: FIRST_KEY });
      // Each server restarts, so one of the restarts causes an election.
      for (const one of lab.hosts) {
        await reconfigure(one, { encrypt_verify_outgoing: true });
        await one.agent.waitReady();
        await sleep(5_000);
        expect(await faultsOn(host(4))).not.toMatch(AGENT_FAULT);
      }
      const rotating = doctor(host(4));
      for (const [method, Key] of [
        ["POST", OTHER_KEY],
        ["PUT", OTHER_KEY],
        ["DELETE", FIRST_KEY],
      ] as const) {
        await sleep(15_000);
        await eventually(() => call(method, "operator/keyring", { Key }), { timeoutMs: 30_000 });
      }
      expect(await rotating).toContain("0 findings");
      expect(shown("faults", await faultsOn(host(2)))).not.toMatch(AGENT_FAULT);

      await ip(host(4), `route add ${host(5).address}/32 dev pods0`);
      await drop([[host(3)], lab.hosts], "meta l4proto { tcp, udp } th dport 8302");
      // Nomad's server takes its address from this setting. The running Consul agent does not read it again.
      host(1).consul["advertise_addr"] = "172.29.0.1";
      const nomad = await findBinary("nomad", { env: process.env, progress: quiet });
      for (const one of [host(1), host(2)]) {
        one.placeWith(nomad.path);
        await one.nomad?.start();
      }
      const advertiser = "Nomad's server on host-1 answers at its node's address, but advertises a different one";
      const reportNames = async () => {
        const report = (await host(3).run("cluster", "report")).stdout.replace(/\s+/g, " ");
        expect(report).toContain("host-4 routes traffic for host-5 to its local bridge pods0.");
        expect(report).toContain(advertiser);
        expect(shown("report", report)).not.toContain("cables");
      };
      await expectAll(
        doctorNames(host(4), "routes host-5 to its bridge pods0"),
        sleep(40_000).then(() => doctorNames(host(2), advertiser, "WAN gossip reports host-3.dc1 as failed")),
        eventually(reportNames, { timeoutMs: NAMED_WITHIN_MS, everyMs: 20_000 }),
      );
    },
    TEST_TIMEOUT_MS,
  );
});
