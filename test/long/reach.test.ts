/**
 * Tests the servers' ports, the TCP test, the traces and the report on a real kernel, with sidecars that run without
 * privileges. Each case has its own lab, and the cases run side by side.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import { leaseKey } from "../../src/features/incidents/store/documents.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, type LabOptions, whyNoLab } from "../harness/lab.js";
import * as faults from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";

const why = whyNoLab ?? missing("nft", "traceroute");
const sideBySide = why === null ? test.concurrent : testUnless(why);
const WITHIN = { timeoutMs: 300_000, everyMs: 3_000 };
const TEST_TIMEOUT_MS = 900_000;
/** Consul and Nomad log these lines for a connection that ends in any other way than with a FIN. */
const BAD_CONNECTION_LINE = /failed to receive|failed to read (first RPC )?byte|invalid msgType|unrecognized RPC byte/i;

type Hosts = [Host, Host, Host, ...Host[]];

/** Starts the first `count` hosts after `prepare`, and runs the case when their links are measured. */
async function inLab(
  count: number,
  { spare = 0, prepare, ...options }: LabOptions & { prepare?: (hosts: Hosts) => Promise<unknown> },
  run: (hosts: Hosts) => Promise<void>,
): Promise<void> {
  const lab = await Lab.start(0, { spare: count + spare, ...options });
  const hosts = lab.hosts as Hosts;
  try {
    await prepare?.(hosts);
    for (const host of hosts.slice(0, count)) {
      host.dropRoot();
      host.launcher.push("--no-new-privs");
      host.flags = [];
    }
    await Promise.all(hosts.slice(0, count).map((host) => host.start()));
    const measured = (count * (count - 1)) / 2;
    await eventually(async () => expect((await pageOf(hosts[0])).verdict).toMatchObject({ measured }), WITHIN);
    await run(hosts);
  } finally {
    await lab.end();
  }
}

async function statusOn(host: Host): Promise<string> {
  const { verdict, atMs } = await pageOf(host);
  const { suspect, proof, advice } = statusLineOf(verdict, atMs);
  return `${suspect} ${proof} ${advice}`;
}

function expectStatus(host: Host, ...parts: string[]): Promise<void> {
  return eventually(async () => {
    const status = await statusOn(host);
    for (const part of parts) expect(status).toContain(part);
  }, WITHIN);
}

async function findingOn(host: Host, kind: Finding["kind"]): Promise<Finding | undefined> {
  return (await pageOf(host)).verdict.findings.find((one) => one.kind === kind);
}

function addInputRule({ space }: Host, rule: string): Promise<string> {
  const chain = "add table inet faults; add chain inet faults in { type filter hook input priority -10; }";
  return space.exec("nft", `${chain}; add rule inet faults in iif eth0 ${rule}`);
}

async function makeWriter(writer: Host, others: readonly Host[]): Promise<void> {
  const restartOthers = async (flags: string[]) => {
    for (const host of others) {
      host.flags = flags;
      await host.sidecar.restart();
    }
  };
  await restartOthers(["--no-incidents"]);
  await eventually(async () => {
    const lease = await writer.agent.getJson(`/v1/kv/${leaseKey("dc1")}?raw`);
    expect(lease).toMatchObject({ writer: { node: writer.name } });
  }, WITHIN);
  await restartOthers([]);
}

const logOf = (program: { logFile: string } | undefined): string => readFileSync(program?.logFile ?? "", "utf8");

sideBySide(
  "RPC ports: names the port and the server that a node cannot reach, for Consul and for Nomad",
  () =>
    inLab(3, { nomad: 2 }, async ([one, two, three]) => {
      const script = `import { testTcpPort } from ${JSON.stringify(join(process.cwd(), "build/src/sidecar/self/tcp-test.js"))};
        for (const port of [8300, 8301, 4647]) console.log((await testTcpPort({ address: "${one.address}", port })).result);`;
      const { stdout } = await two.exec(process.execPath, "--input-type=module", "-e", script);
      expect(stdout).toBe("connected\n".repeat(3));
      expect(logOf(one.agent) + logOf(one.nomad)).not.toMatch(BAD_CONNECTION_LINE);

      await addInputRule(one, `ip saddr ${three.address} tcp dport 8300 drop`);
      await addInputRule(one, `ip saddr ${two.address} tcp dport 4647 reject with icmpx admin-prohibited`);
      const blockedAtMs = Date.now();
      const consul = `A connection to Consul's server host-1 at ${one.address}:8300 gets no reply.`;
      await expectStatus(three, consul);
      expect((await three.json<{ verdict: VerdictJson }>("cluster", "list")).verdict.advice).toContain(consul);
      const { verdict } = await pageOf(three);
      expect(verdict.silent[0]?.sinceMs).toBeLessThanOrEqual(blockedAtMs + 5_000);
      expect(logOf(three.sidecar)).toMatch(/host-1.*:8300/);
      const nomad = `A connection to Nomad's server host-1 at ${one.address}:4647 has no route or is rejected by a firewall.`;
      for (const host of [one, two]) await expectStatus(host, "host-2 is up, but cut off from Nomad's servers.", nomad);
      expect(logOf(two.sidecar)).toMatch(/:4647/);
      await expectStatus(one, "host-3 is up, but cut off from Consul's servers.");

      await faults.repair([one]);
      for (const host of [one, three])
        await eventually(async () => expect(await statusOn(host)).not.toMatch(/cut off|A connection/), WITHIN);
    }),
  TEST_TIMEOUT_MS,
);

sideBySide(
  "TCP: finds a connection that stalls, and does not call an agent down whose gossip port answers",
  () =>
    inLab(3, {}, async ([one, two, three]) => {
      // A writer cannot see that Consul reports its own node as failed, so host-3 must hand over.
      await makeWriter(three, [one, two]);
      await faults.drop([[two], [three]], "meta l4proto tcp tcp flags & (syn|rst) == 0");
      await expectStatus(one, "host-2 ↔ host-3 drops TCP.", "TCP connects, but then hangs");
      expect(logOf(one.agent)).not.toMatch(BAD_CONNECTION_LINE);

      // Gossip to host-3 fails over UDP and over its fallback TCP, while a connection without data still passes.
      await addInputRule(three, "udp dport 8301 drop");
      await addInputRule(three, "tcp dport 8301 tcp flags & psh == psh drop");
      await addInputRule(one, `ip saddr ${three.address} udp dport 8301 drop`);
      await addInputRule(two, `ip saddr ${three.address} udp dport 8301 drop`);
      const statuses: string[] = [];
      await eventually(async () => {
        statuses.push(await statusOn(one));
        const { faults: listed } = await one.json<{ faults: ListedFault[] }>("cluster", "faults");
        expect(
          listed.find(({ id, text }) => id !== null && /Consul report.* host-3 as failed/.test(text)),
        ).toBeDefined();
      }, WITHIN);
      expect(statuses.filter((status) => status.includes("is down"))).toEqual([]);
      await faults.repair([one, two, three]);
      await eventually(async () => {
        const { stdout } = await one.run("cluster", "faults");
        expect(stdout).toContain("Consul reported the running agent on host-3 as failed");
      }, WITHIN);
    }),
  TEST_TIMEOUT_MS,
);

sideBySide(
  "TCP: names a firewall that rejects it on IPv6",
  () => {
    const prepare = async (hosts: Hosts): Promise<void> => {
      for (const host of hosts) await host.moveTo(`fd77::${host.number}`);
      for (const host of hosts) host.consul["retry_join"] = ["[fd77::1]:8301"];
    };
    return inLab(2, { prepare }, async ([one, two]) => {
      await addInputRule(two, "tcp dport 8301 reject with icmpx admin-prohibited");
      await expectStatus(one, "drops TCP.", "a firewall rejects TCP");
    });
  },
  TEST_TIMEOUT_MS,
);

sideBySide(
  "hops: traces a dead route from both sides, and reports it",
  () => {
    //                  ┌─ host-6 ─── host-7 ─┐
    // host-2 ─ host-4 ─┤                     ├─ host-5 ─ host-3
    //                  └─ host-8 ─╳─ host-9 ─┘
    const ROUTES = {
      3: { 2: [4], 4: [6, 8], 6: [7], 7: [5], 8: [9], 9: [5] },
      2: { 3: [5], 5: [7, 9], 7: [6], 6: [4], 9: [8], 8: [4] },
    };
    const prepare = async (hosts: Hosts): Promise<void> => {
      const settings = [
        "ip_forward=1",
        // These hash addresses, protocol and ports. Policy 1 would use the sending socket's hash, which a veth passes on.
        "fib_multipath_hash_policy=3",
        "fib_multipath_hash_fields=0x37",
        "conf.all.send_redirects=0",
        "conf.eth0.send_redirects=0",
      ];
      for (const { space } of hosts.slice(3))
        await space.exec("sysctl", "-qw", ...settings.map((one) => `net.ipv4.${one}`));
      for (const [to, routes] of Object.entries(ROUTES))
        for (const [at, nextHops] of Object.entries<number[]>(routes)) {
          const via = nextHops.flatMap((hop) => ["nexthop", "via", `10.77.0.${hop}`]);
          await hosts[Number(at) - 1]?.space.exec("ip", "route", "add", `10.77.0.${to}`, ...via);
        }
    };
    return inLab(3, { spare: 6, prepare }, async (hosts) => {
      const [one, two, three] = hosts;
      const chain = "add table ip cut; add chain ip cut in { type filter hook prerouting priority 0; }";
      await hosts[8]?.space.exec("nft", `${chain}; add rule ip cut in ip daddr ${three.address} drop`);
      await hosts[7]?.space.exec("nft", `${chain}; add rule ip cut in ip daddr ${two.address} drop`);
      const traces = [
        { node: "host-2", failing: { hops: ["10.77.0.4", "10.77.0.8"] } },
        { node: "host-3", failing: { hops: ["10.77.0.5", "10.77.0.9"] } },
      ];
      await eventually(async () => expect(await findingOn(one, "some-paths")).toMatchObject({ traces }), WITHIN);
      await expectStatus(one, "From host-2, the last hop that answers on a failing flow is 10.77.0.8 (hop 2).");

      const { stdout: scan } = await two.run("probe", three.name, "--scan");
      expect(scan).toMatch(
        /Flows from 10.77.0.2 to 10.77.0.3 at \d{4}-.*\n +Failing UDP source ports, to port 8862: \d/,
      );
      expect(scan).toContain(": 10.77.0.4 > 10.77.0.8\n");
      expect(logOf(two.sidecar).match(/traced a failing flow/g)).toHaveLength(1);

      // Where the report's lines break depends on its figures.
      const report = async (...args: string[]) =>
        (await one.run("cluster", "report", ...args)).stdout.replace(/\s+/g, " ");
      const present = await report();
      // The fault has no ID until the writer has stored its incident.
      const id = await eventually(async () => {
        const { faults: listed } = await one.json<{ faults: ListedFault[] }>("cluster", "faults");
        const stored = listed.find(({ kind }) => kind === "some-paths")?.id ?? "";
        expect(stored).not.toBe("");
        return stored;
      }, WITHIN);
      for (const router of hosts.slice(7)) await router.space.exec("nft", "delete table ip cut");
      const ended = await eventually(async () => {
        const text = await report(id);
        expect(text).toContain("The fault has ended");
        return text;
      }, WITHIN);
      for (const part of ["10.77.0.2", "10.77.0.3", "10.77.0.8 (hop 2)", "10.77.0.9 (hop 2)"])
        for (const text of [present, ended]) expect(text).toContain(part);
    });
  },
  TEST_TIMEOUT_MS,
);
