/**
 * Tests the causes of faults on a real kernel, with default settings and unprivileged sidecars. Each case has a lab of
 * its own, and they run side by side. A veth counts no CRC errors and has one speed, so files stand in for those.
 */
import { chmodSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { statusLineOf } from "../../src/cli/faults/status-line.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";
import { networkOf } from "../harness/network-check.js";

const whyNot = whyNoLab ?? missing("tc");
const test = whyNot === null ? it.concurrent : testUnless(whyNot);
const WITHIN = { timeoutMs: 200_000, everyMs: 3_000 };
const TEST_TIMEOUT_MS = 900_000;
/** A sidecar knows the usual rates of its counters after this time. */
const BASELINE_MS = 45_000;
const SINCE = String.raw`since \d\d:\d\d:\d\d UTC\.`;

interface Hosts {
  reader: Host;
  faulty: Host;
  /** Changes one of the files that stand in for those in /sys/class/net/eth0. */
  write: (file: string, value: number) => void;
}

async function inLab(files: Record<string, number>, run: (hosts: Hosts) => Promise<void>): Promise<void> {
  const pathOf = (host: Host, file: string): string => join(dirname(host.sidecar.stateFolder), file.replace("/", "-"));
  const write = (host: Host, file: string, value: number): void => {
    // Numbers of one length are written in place, so a reader never finds the file empty.
    writeFileSync(pathOf(host, file), `${String(value).padStart(9, "0")}\n`, { flag: "r+" });
  };
  const lab = await Lab.start(3, {
    before: (host) => {
      host.dropRoot();
      const binds = Object.entries(host.number === 3 ? files : {}).map(([file, value]) => {
        writeFileSync(pathOf(host, file), "");
        chmodSync(pathOf(host, file), 0o644);
        write(host, file, value);
        return `mount --bind '${pathOf(host, file)}' /sys/class/net/eth0/${file}`;
      });
      // These mounts are those of ProtectKernelTunables and ProtectProc in the systemd unit.
      const mounts = ["mount -t sysfs -o ro sysfs /sys", "mount -t proc -o hidepid=invisible proc /proc", ...binds];
      const script = [...mounts, 'exec setpriv --no-new-privs "$@"'].join(" && ");
      host.launcher = ["unshare", "--mount", "sh", "-c", script, "sh", ...host.launcher];
    },
  });
  try {
    const [reader, , faulty] = lab.hosts as [Host, Host, Host];
    await sleep(BASELINE_MS);
    await eventually(async () => expect((await pageOf(reader)).verdict.measured).toBe(3), WITHIN);
    await run({ reader, faulty, write: (file, value) => write(faulty, file, value) });
  } finally {
    await lab.end();
  }
}

async function statusOf(host: Host) {
  const { verdict, atMs } = await pageOf(host);
  return statusLineOf(verdict, atMs);
}

/** Waits until the status line, the check, the node's log and the incident all have the advice. */
async function expectAdvice({ reader, faulty }: Hosts, advice: string): Promise<void> {
  const pattern = new RegExp(advice);
  await eventually(async () => expect((await statusOf(reader)).advice).toMatch(pattern), WITHIN);
  await eventually(async () => expect((await networkOf(reader.agent, faulty.name)).output).toMatch(pattern), WITHIN);
  expect(readFileSync(faulty.sidecar.logFile, "utf8")).toMatch(pattern);
  await eventually(async () => {
    const { faults } = await reader.json<{ faults: { id: string | null }[] }>("cluster", "faults", faulty.name);
    const { stdout } = await reader.run("cluster", "faults", "--id", faults[0]?.id ?? "");
    expect(stdout).toMatch(pattern);
    console.log(stdout);
  }, WITHIN);
}

test(
  "a flapping carrier is named with its interface and its count",
  () =>
    inLab({}, async (hosts) => {
      const { faulty } = hosts;
      for (let flap = 0; flap < 5; flap++) {
        await faulty.cut();
        await sleep(5_000);
        await faulty.heal();
        await sleep(15_000);
      }
      const advice = `eth0 of host-3 has lost its carrier 5 times ${SINCE} Reseat`;
      await eventually(async () => expect((await statusOf(hosts.reader)).advice).toMatch(new RegExp(advice)), WITHIN);
      await expectAdvice(hosts, advice.replace("5 times", String.raw`(once|\d times)`));
    }),
  TEST_TIMEOUT_MS,
);

test(
  "a full send queue is named, and its loss is bad although the node is busy",
  () =>
    inLab({}, async (hosts) => {
      const { space, router } = hosts.faulty;
      await space.exec("tc", ..."qdisc add dev eth0 root handle 1: tbf rate 2mbit burst 4kb latency 1s".split(" "));
      await space.exec("tc", ..."qdisc add dev eth0 parent 1:1 pfifo limit 8".split(" "));
      const flood = `const socket = require("dgram").createSocket("udp4");
        setInterval(() => {
          for (let i = 0; i < 4 && Date.now() % 700 < 250; i++) socket.send(Buffer.alloc(1400), 9, "${router.address}");
        }, 4);`;
      await space.start("flood", process.execPath, "-e", flood);
      await expectAdvice(hosts, String.raw`eth0 of host-3 has dropped [\d,]+ UDP packets in its send queue ${SINCE}`);
      await eventually(async () => expect((await statusOf(hosts.reader)).look).toBe("bad"), WITHIN);
    }),
  TEST_TIMEOUT_MS,
);

test(
  "a download of 150 s makes its node busy, and never bad",
  () =>
    inLab({}, async ({ reader, faulty }) => {
      const { space, router, address } = faulty;
      await space.limitIncoming(20_000_000, 60);
      // CUBIC fills the queue, whichever algorithm the machine uses by default.
      await router.exec("ip", "route", "replace", address, "dev", "eth0", "congctl", "cubic");
      const sink = `require("net").createServer((socket) => socket.on("error", () => {}).resume()).listen(5201)`;
      await space.start("sink", process.execPath, "-e", sink);
      await eventually(async () => expect(await space.exec("ss", "-ltn")).toContain(":5201"), WITHIN);
      const source = `for (let i = 0; i < 3; i++)
        require("fs").createReadStream("/dev/zero").pipe(require("net").connect(5201, "${address}"));`;
      const download = await router.start("source", process.execPath, "-e", source);
      const seen = new Set<string>();
      const watch = async (forMs: number): Promise<void> => {
        for (const endMs = Date.now() + forMs; Date.now() < endMs; await sleep(2_000)) {
          const [{ look, suspect }, check] = await Promise.all([
            statusOf(reader),
            networkOf(reader.agent, faulty.name),
          ]);
          seen.add(`${look}: ${suspect}`).add(`${check.status} ${check.state}: ${check.output?.split(" Worst")[0]}`);
        }
      };
      await watch(150_000);
      await download.stop();
      await watch(60_000);
      console.log([...seen].join("\n"));
      const busy = String.raw`degraded: host-3 is busy: it receives (1[5-9]|20) Mbit/s\.$`;
      expect([...seen]).toEqual(
        expect.arrayContaining([`^${busy}`, `^passing ${busy}`].map((text) => expect.stringMatching(new RegExp(text)))),
      );
      expect([...seen].filter((line) => /^(bad|over|warning)/.test(line))).toEqual([]);
      expect((await reader.run("cluster", "faults")).stdout).toMatch(/degraded +host-3 (is|was) busy/);
    }),
  TEST_TIMEOUT_MS,
);

const [CRC, RING] = ["statistics/rx_crc_errors", "statistics/rx_missed_errors"];

test(
  "a slow port is mentioned while all is green, a counter that always rises explains nothing, and CRC errors do",
  () =>
    inLab({ [CRC]: 12, [RING]: 0, speed: 1_000 }, async (hosts) => {
      const { reader, faulty, write } = hosts;
      const startMs = Date.now();
      const rising = setInterval(() => write(RING, Math.round((Date.now() - startMs) / 20)), 500);
      try {
        write("speed", 100);
        const port = "eth0 of host-3 runs at 100 Mbit/s instead of 1 Gbit/s";
        await eventually(async () => expect((await statusOf(reader)).proof).toContain(port), WITHIN);
        await sleep(startMs + 75_000 - Date.now());
        expect((await statusOf(reader)).look).not.toBe("bad");
        expect(await networkOf(reader.agent, faulty.name)).toMatchObject({
          status: "passing",
          output: expect.stringContaining(port),
        });

        await faulty.lose(0.15);
        const none =
          /^Check host-3 first\. No error counter on host-3 rose during the fault \(checked: carrier, CRC, ring, send queue, /;
        await eventually(async () => expect((await statusOf(reader)).advice).toMatch(none), WITHIN);
        write(CRC, 4_112);
        await expectAdvice(hosts, `eth0 of host-3 has counted 4,100 CRC errors ${SINCE} Replace its cable`);
        expect((await statusOf(reader)).advice).not.toContain("ring");
      } finally {
        clearInterval(rising);
      }
    }),
  TEST_TIMEOUT_MS,
);
