/** Tests the kernel's timestamps between two network namespaces, on the kinds of links that hosts have. */
import { jest } from "@jest/globals";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { median, type ProbeSample } from "../../src/beacon/quality/statistics.js";
import { cleanupsAfterEach } from "../harness/cleanups.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { libfaketime } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { type Namespace, NamespaceNetwork, whyNoNamespaces } from "../harness/netns.js";

jest.setTimeout(90_000);

const PROGRAM = join(import.meta.dirname, "../harness/probe-end-worker.js");
const SENDER = join(import.meta.dirname, "../harness/departures-worker.js");
/** These links take some tens of microseconds. The limit is wide, but far below the waits that the tests cause. */
const MAX_MEDIAN_US = 2_000;

const whyNot = await whyNoNamespaces("tc");
const labTest = testUnless(whyNot);
const cleanups = cleanupsAfterEach();

async function hosts() {
  const folder = testRunFolder();
  const network = await NamespaceNetwork.create(2, folder);
  cleanups.push(() => network.remove());
  const [a, b] = network.nodes as [Namespace, Namespace];
  return { a, b, folder };
}

const sh = (host: Namespace, ...commands: string[]): Promise<string> => host.exec("sh", "-ec", commands.join("\n"));

/** Lets `a` probe `b`, and fails if a probe is lost. */
async function link(a: Namespace, b: Namespace, { from = a.address, to = b.address, env = [] as string[] } = {}) {
  const reflector = await b.start("reflector", "env", ...env, process.execPath, PROGRAM, "reflect", from);
  await eventually(() => expect(reflector.tail(1)).toContain("ready"), { timeoutMs: 30_000 });
  const sender = await a.start("sender", "env", ...env, process.execPath, PROGRAM, "probe", to);
  const samples = (): ProbeSample[] =>
    sender
      .tail(100_000)
      .split("\n")
      .filter((line) => line.startsWith("{") && line.endsWith("}"))
      .map((line) => JSON.parse(line) as ProbeSample);
  /** Waits for this many further exact times, and returns them. */
  const nextExactUs = async (count: number): Promise<number[]> => {
    const before = samples().length;
    const timesUs = (): number[] =>
      samples()
        .slice(before)
        .flatMap((sample) => (sample.outcome === "received" && sample.isExact ? [sample.rttUs] : []));
    await eventually(() => expect(timesUs().length).toBeGreaterThanOrEqual(count), { timeoutMs: 60_000 });
    expect(samples().filter(({ outcome }) => outcome === "lost")).toEqual([]);
    return timesUs();
  };
  return { reflector, sender, samples, nextExactUs };
}

describe("the prober between two hosts", () => {
  labTest("leaves out the waits of a reflector that runs a tenth of the time", async () => {
    const { a, b } = await hosts();
    const { reflector, nextExactUs } = await link(a, b);
    let isStarved = true;
    const starving = (async () => {
      while (isStarved) {
        reflector.kill("SIGSTOP");
        await sleep(45);
        reflector.kill("SIGCONT");
        await sleep(5);
      }
    })();
    const timesUs = await nextExactUs(20).finally(() => (isStarved = false));
    await starving;
    expect(median(timesUs)).toBeLessThan(MAX_MEDIAN_US);
  });

  labTest("counts the wait in the send queue of a bridge once, and finds none without it", async () => {
    const { a, b } = await hosts();
    for (const host of [a, b])
      await sh(
        host,
        "ip address flush dev eth0",
        "ip link add br0 up type bridge",
        "ip link set eth0 master br0",
        `ip address add ${host.address}/24 dev br0`,
      );
    const { nextExactUs } = await link(a, b);
    expect(median(await nextExactUs(20))).toBeLessThan(MAX_MEDIAN_US);
    // A probe leaves this queue every 120 ms. The bridge's port stamps it a second time, after that wait.
    await sh(a, "tc qdisc add dev br0 root tbf rate 10kbit burst 200 limit 10000");
    expect(median((await nextExactUs(10)).slice(3))).toBeGreaterThan(20_000);
  });

  labTest.each([
    ["global", "fd77::", ""],
    ["link-local", "fe80::77:", "%eth0"],
  ])("measures between %s IPv6 addresses", async (_kind, prefix, zone) => {
    const { a, b } = await hosts();
    for (const [at, host] of [a, b].entries()) await sh(host, `ip address add ${prefix}${at + 1}/64 dev eth0 nodad`);
    // The kernel could choose the automatic link-local address as the source.
    await sh(a, `ip route add ${prefix}2/128 dev eth0 src ${prefix}1`);
    const { nextExactUs } = await link(a, b, { from: `${prefix}1${zone}`, to: `${prefix}2${zone}` });
    expect(median(await nextExactUs(20))).toBeLessThan(MAX_MEDIAN_US);
  });

  labTest("survives the late timestamp of a probe that waits for ARP, and does not time that probe", async () => {
    const { a, b } = await hosts();
    await sh(a, "sysctl -qw net.ipv4.neigh.eth0.mcast_solicit=1000 net.ipv4.neigh.eth0.retrans_time_ms=100");
    await b.cut();
    const { samples, nextExactUs } = await link(a, b);
    await eventually(async () => expect(await sh(a, "ip neighbour")).toContain("INCOMPLETE"), { timeoutMs: 30_000 });
    await b.heal();
    expect(median(await nextExactUs(20))).toBeLessThan(MAX_MEDIAN_US);
    expect(samples().slice(0, 2)).toMatchObject([{ outcome: "discarded" }, { outcome: "discarded" }]);
  });

  testUnless(whyNot ?? missing("nft"))(
    "gives no packet the timestamp of an earlier one, after a refusal and a late ARP reply",
    async () => {
      const { a, b } = await hosts();
      await sh(
        a,
        "sysctl -qw net.ipv4.neigh.eth0.mcast_solicit=1000 net.ipv4.neigh.eth0.retrans_time_ms=100",
        "nft 'add table ip t; add chain ip t out { type filter hook output priority 0; }'",
        "nft add rule ip t out ip daddr 10.77.0.9 drop",
      );
      // A veth pair answers ARP within the send call, so the second address appears only after the packet to it.
      const answerLate = [...b.prefix, "ip address add 10.77.0.8/24 dev eth0"].join(" ");
      const awaitReply = "until ip neighbour show 10.77.0.8 | grep -q lladdr; do sleep 0.05; done";
      const steps = ["10.77.0.9", "10.77.0.8", `${answerLate}; ${awaitReply}`, "127.0.0.1", "127.0.0.1", "127.0.0.1"];
      const output = await a.exec(process.execPath, SENDER, ...steps);
      expect(output.trim().split("\n")).toEqual(["EPERM", "unknown", "within", "within", "within"]);
    },
  );

  labTest("keeps its timestamps after a flood of broadcasts to the probe port", async () => {
    const { a, b } = await hosts();
    const { nextExactUs } = await link(a, b);
    const flood = `const socket = require("node:dgram").createSocket("udp4").bind(async () => {
      socket.setBroadcast(true);
      for (let sent = 0; sent < 400; sent += 1) {
        socket.send(Buffer.alloc(1000), 8862, "10.77.0.255");
        await require("node:timers/promises").setTimeout(1);
      }
      socket.close();
    });`;
    await a.exec(process.execPath, "-e", flood);
    expect(median(await nextExactUs(20))).toBeLessThan(MAX_MEDIAN_US);
  });

  // No test may step the machine's own clock. kernel-clock.test.ts steps a model of it.
  testUnless(whyNot ?? missing("faketime"))("measures while the programs' wall clock is wrong and steps", async () => {
    const { a, b, folder } = await hosts();
    const file = join(folder.path, "clock");
    const setClock = (offset: string): void => {
      writeFileSync(`${file}.new`, offset);
      renameSync(`${file}.new`, file);
    };
    setClock("+1h");
    const env = [
      `LD_PRELOAD=${libfaketime()}`,
      `FAKETIME_TIMESTAMP_FILE=${file}`,
      "FAKETIME_NO_CACHE=1",
      "FAKETIME_DONT_FAKE_MONOTONIC=1",
    ];
    const { nextExactUs } = await link(a, b, { env });
    expect(median(await nextExactUs(20))).toBeLessThan(MAX_MEDIAN_US);
    setClock("-2h");
    expect(median(await nextExactUs(40))).toBeLessThan(MAX_MEDIAN_US);
  });
});
