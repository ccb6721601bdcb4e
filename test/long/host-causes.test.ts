/**
 * Tests on a real kernel that a node's own knowledge reaches the advice: the errors of its sends and sockets, a share of
 * new flows that it drops, and its traffic behind a delay between zones. Each case has a lab of its own.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, type LabOptions, whyNoLab } from "../harness/lab.js";
import { refuseNewFlows } from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";
import { networkOf } from "../harness/network-check.js";

const whyNot = whyNoLab ?? missing("tc", "nft");
const test = whyNot === null ? it.concurrent : testUnless(whyNot);
const WITHIN = { timeoutMs: 180_000, everyMs: 3_000 };
const TEST_TIMEOUT_MS = 900_000;
/** This outlasts the sidecar's tasks of each minute, and its connections to Consul if each read of the agent's log cost one. */
const SHORTAGE_MS = 200_000;
const SINCE = String.raw`since \d\d:\d\d:\d\d UTC\.`;

/** A lab of three has no fourth host. The first one is the reader. */
type Hosts = [Host, Host, Host, Host];

async function inLab(size: 3 | 4, options: LabOptions, run: (hosts: Hosts) => Promise<void>): Promise<void> {
  const lab = await Lab.start(size, options);
  try {
    const hosts = lab.hosts as Hosts;
    await eventually(
      async () => expect((await pageOf(hosts[0])).verdict.measured).toBe((size * (size - 1)) / 2),
      WITHIN,
    );
    await run(hosts);
  } finally {
    await lab.end();
  }
}

async function statusOf(reader: Host): Promise<string> {
  const { verdict, atMs } = await pageOf(reader);
  const { look, suspect, proof, advice } = statusLineOf(verdict, atMs);
  return `${look}: ${suspect} ${proof} ${advice}`;
}

async function expectLastingStatus(reader: Host, pattern: RegExp): Promise<void> {
  for (const endMs = Date.now() + SHORTAGE_MS; Date.now() < endMs; await sleep(WITHIN.everyMs))
    expect(await statusOf(reader)).toMatch(pattern);
}

/** Waits until the whole status line matches, and returns it. */
async function expectStatus(reader: Host, pattern: RegExp): Promise<string> {
  const startMs = Date.now();
  const line = await eventually(async () => {
    const text = await statusOf(reader);
    expect(text).toMatch(pattern);
    return text;
  }, WITHIN);
  console.log(`After ${Math.round((Date.now() - startMs) / 1_000)} s, ${line}`);
  return line;
}

test(
  "a rule in the OUTPUT chain is named as the node's own firewall, and a blackhole route as its missing route",
  () =>
    inLab(3, {}, async ([reader, two, three]) => {
      const rule = ["OUTPUT", "-d", two.address, "-j", "DROP"];
      await three.space.exec("iptables", "-A", ...rule);
      const firewall = new RegExp(
        String.raw`The firewall of host-3 has refused to send \d+ packets to host-2 ${SINCE}`,
      );
      expect(await expectStatus(reader, firewall)).not.toContain("cables");
      await eventually(
        async () => expect((await networkOf(reader.agent, three.name)).output).toMatch(firewall),
        WITHIN,
      );

      await two.space.exec("ip", "route", "add", "blackhole", three.address);
      await three.space.exec("iptables", "-D", ...rule);
      const route = new RegExp(String.raw`host-2 has had no route for \d+ packets to host-3 ${SINCE}`);
      expect(await expectStatus(reader, route)).not.toContain("cables");
    }),
  TEST_TIMEOUT_MS,
);

test(
  "a node without free ports is not green, and a command on it names the ports",
  () =>
    inLab(3, {}, async ([reader, two]) => {
      await two.space.exec("sysctl", "-qw", "net.ipv4.ip_local_port_range=50000 50063");
      const hog = `setInterval(() => {
        for (let port = 50000; port <= 50063; port++) require("net").createServer().on("error", () => {}).listen(port, "0.0.0.0");
      }, 1000)`;
      await two.space.start("hog", process.execPath, "-e", hog);
      const ports = /^degraded: .*host-2 has no free ephemeral ports\..*ip_local_port_range/;
      await expectStatus(reader, ports);
      const { stderr } = await two.run("cluster", "metrics");
      console.log(stderr);
      expect(stderr).toContain("This host has no free ephemeral ports.");
      expect(stderr).not.toContain("hypercore sidecar");
      await eventually(
        async () => expect((await networkOf(reader.agent, two.name)).output).toContain("no free ephemeral"),
        WITHIN,
      );
      await expectLastingStatus(reader, ports);
    }),
  TEST_TIMEOUT_MS,
);

test(
  "a sidecar without free file descriptors keeps running, is named for that, and recovers",
  () =>
    inLab(3, {}, async ([reader, two]) => {
      const { pid } = two.sidecar;
      const prlimit = (...flags: string[]) => two.space.exec("prlimit", `--pid=${pid}`, ...flags);
      const usual = (await prlimit("--nofile", "--output=SOFT", "--noheadings")).trim();
      // Node.js keeps the descriptors below this limit for itself, so none of them comes free.
      await prlimit("--nofile=8:");
      const descriptors = /^degraded: .*host-2 has no free file descriptors for IBRL\..*ulimit -n/;
      await expectStatus(reader, descriptors);
      await expectLastingStatus(reader, descriptors);

      await prlimit(`--nofile=${usual}:`);
      await expectStatus(reader, /^(good|over): /);
      expect([(await two.run("cluster", "metrics")).code, two.sidecar.pid]).toEqual([0, pid]);
    }),
  TEST_TIMEOUT_MS,
);

test(
  "a node that drops 40 % of its new flows is named for that",
  () =>
    inLab(4, {}, async ([reader, two]) => {
      await refuseNewFlows(two, 0.4);
      const line = await expectStatus(reader, /^bad: host-2 drops new connections\..* \d\d % of the new ones fail/);
      expect(line).not.toContain("open the probe port");
    }),
  TEST_TIMEOUT_MS,
);

const inTwoZones = (host: Host): void => void (host.consul["node_meta"] = { zone: host.number <= 2 ? "a" : "b" });

test(
  "a delay between two zones names the node whose download fills their link",
  () =>
    inLab(4, { before: inTwoZones }, async ([reader, two, three, four]) => {
      await three.space.formZone([four.space], 100);
      await three.space.limitZoneIncoming(8_000_000, 90);
      // CUBIC fills the queue, whichever algorithm the machine uses by default.
      await two.router.exec("ip", "route", "replace", four.address, "dev", "eth0", "congctl", "cubic");
      const sink = `require("net").createServer((socket) => socket.on("error", () => {}).resume()).listen(5201)`;
      await four.space.start("sink", process.execPath, "-e", sink);
      await eventually(async () => expect(await four.space.exec("ss", "-ltn")).toContain(":5201"), WITHIN);
      // The links need a usual round-trip time, and the node a usual rate of traffic.
      await sleep(30_000);
      const source = `for (let i = 0; i < 3; i++)
        require("fs").createReadStream("/dev/zero").pipe(require("net").connect(5201, "${four.address}"));`;
      await two.router.start("source", process.execPath, "-e", source);
      const line = await expectStatus(
        reader,
        /between zone a and zone b is slow\..*host-4 is busy: it receives [5-8](\.\d)? Mbit/,
      );
      expect(line).not.toContain("nodes themselves are fine");
    }),
  TEST_TIMEOUT_MS,
);
