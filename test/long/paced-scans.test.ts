/**
 * Tests paced scans on a real kernel: behind rate limits, beside the last release, and with the faults that take
 * too long for test/integration/lab-gray-faults.test.ts. bench/firewall-rates.ts has the rate limits with 13 nodes.
 */
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import { isBadFault } from "../../src/beacon/diagnosis/summary/faults.js";
import type { ScanDocument } from "../../src/cli/probe/scan-output.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import * as faults from "../harness/lab-faults.js";
import { limitRates, takeFirewallCounts } from "../harness/lab-firewall.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";

const test = testUnless(whyNoLab ?? missing("nft"));
const WITHIN = { timeoutMs: 360_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = 1_500_000;
const NO_DROPS = { udpRate: 0, flowRate: 0, ban: 0 };
const PORT = String(faults.PROBE_PORT);

const labs: Lab[] = [];
const folders: RunFolder[] = [];
afterEach(() => Promise.all(labs.splice(0).map((lab) => lab.end())), 60_000);
afterAll(() => Promise.all(folders.map((folder) => folder.remove())));

/** Runs `prepare` for each host between the start of the agents and that of the sidecars. */
async function startHosts(
  count: number,
  prepare: (host: Host) => unknown = () => {},
): Promise<[Host, Host, Host, Host]> {
  const lab = await Lab.start(0, { spare: count });
  labs.push(lab);
  await Promise.all(lab.hosts.map(({ agent }) => agent.start().then(() => agent.waitReady())));
  for (const host of lab.hosts) await prepare(host);
  await Promise.all(lab.hosts.map(({ sidecar }) => sidecar.start().then(() => sidecar.waitReady())));
  await expectMeasured(lab.hosts);
  return lab.hosts as [Host, Host, Host, Host];
}

function expectMeasured(hosts: readonly Host[]): Promise<void> {
  const measured = (hosts.length * (hosts.length - 1)) / 2;
  return eventually(async () => expect((await pageOf(hosts[0]!)).verdict).toMatchObject({ measured }), WITHIN);
}

/** Returns only the bad findings, because a busy machine can make a link degraded. */
async function badFindings(host: Host): Promise<Finding[]> {
  return (await pageOf(host)).verdict.findings.filter(({ level }) => level === "bad");
}

function expectFindings(host: Host, expected: readonly Partial<Finding>[], within = WITHIN): Promise<void> {
  return eventually(async () => expect(await badFindings(host)).toMatchObject(expected), within);
}

const failedTests = ({ checks }: ScanDocument) => checks.filter(({ status }) => status === "failed").map((c) => c.test);

test(
  "rate limits: drop nothing on a healthy node at the start, during `probe --scan`, or while another node has a fault",
  async () => {
    const [one, two, three, four] = await startHosts(4, limitRates);
    expect(await one.json("probe", two.name, "--scan")).toMatchObject({ result: "passed" });
    await faults.drop([[three], [one, two, four]], faults.roundTripLoss(10));
    await expectFindings(one, [{ kind: "loss", scope: "host", nodes: [three.name] }]);
    for (const host of [one, two, four]) expect((await takeFirewallCounts(host)).dropped).toEqual(NO_DROPS);
  },
  TEST_TIMEOUT_MS,
);

test(
  "large packets: names a loss of 30 % with its share, as does `probe --scan`",
  async () => {
    const [one, two, three] = await startHosts(3);
    await faults.drop([[two], [three]], `meta l4proto udp meta length > 1000 ${faults.roundTripLoss(30)}`);
    // At rest, each end sends one large probe in two minutes.
    await expectFindings(one, [{ kind: "large-packets", scope: "link" }], { ...WITHIN, timeoutMs: 1_200_000 });
    const scan = await two.json<ScanDocument>("probe", three.name, "--scan");
    expect(failedTests(scan)).toEqual(["large-packets"]);
    for (const share of [scan.largePacketLossRatio, (await badFindings(one))[0]?.worst?.shareRatio]) {
      expect(share).toBeGreaterThan(0.1);
      expect(share).toBeLessThan(0.6);
    }
  },
  TEST_TIMEOUT_MS,
);

test.each([
  ["the kernel's choice", []],
  ["--probe-source-ports", ["--probe-source-ports=40000-40039"]],
])(
  "regular probes: leave a flow that a firewall drops for another port of %s, and no link is bad",
  async (_, flags) => {
    const [one, two, three] = await startHosts(3, (host) => host.flags.push(...flags));
    await three.space.exec(
      "nft",
      "add table ip seen; add set ip seen ports { type inet_service; flags dynamic; }; " +
        "add chain ip seen in { type filter hook input priority 0; }; " +
        // Only regular probes have a session identifier, which is at byte 26 of the payload.
        `add rule ip seen in ip saddr ${two.address} udp dport ${PORT} @th,272,16 != 0 add @ports { udp sport }`,
    );
    const ports = async () =>
      (await three.space.exec("nft", "list set ip seen ports")).match(/\b\d{5}\b(?=,| })/g) ?? [];
    await eventually(async () => expect(await ports()).toHaveLength(1));
    const [stuck] = await ports();
    await faults.drop([[two], [three]], `ip saddr ${two.address} udp sport ${stuck}`);
    await eventually(async () => expect(await ports()).toHaveLength(2), WITHIN);
    if (flags.length > 0) expect((await ports()).join(" ")).toMatch(/^400[0-3]\d 400[0-3]\d$/);
    await sleep(30_000);
    const { findings, ended } = (await pageOf(one)).verdict;
    const past = ended.filter(isBadFault).map(({ finding }) => finding);
    expect([findings, past].flat().filter(({ kind }) => kind !== "host-stalled")).toEqual([]);
    expect(await ports()).toHaveLength(2);
  },
  TEST_TIMEOUT_MS,
);

test(
  "a node that leaves the cluster and is switched off has no outage",
  async () => {
    const [one, , three] = await startHosts(3);
    await three.agent.stop();
    await sleep(7_000);
    await three.cut();
    await sleep(60_000);
    expect(
      (await pageOf(one)).verdict.ended.filter(isBadFault).filter(({ finding }) => finding.kind !== "host-stalled"),
    ).toEqual([]);
    expect(await badFindings(one)).toEqual([]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "TCP: counts as blocked if a firewall rejects it on IPv6",
  async () => {
    const lab = await Lab.start(0, { spare: 2, consul: { retry_join: ["[fd77::1]"] } });
    labs.push(lab);
    const [one, two] = lab.hosts as [Host, Host];
    for (const host of lab.hosts) await host.moveTo(`fd77::${String(host.number)}`);
    await Promise.all(lab.hosts.map((host) => host.start()));
    await expectMeasured(lab.hosts);
    await two.space.exec(
      "nft",
      "add table inet fw; add chain inet fw in { type filter hook input priority 0; }; " +
        "add rule inet fw in iif eth0 tcp dport 8301 reject with icmpx admin-prohibited",
    );
    expect(failedTests(await one.json("probe", two.name, "--scan"))).toEqual(["tcp"]);
  },
  TEST_TIMEOUT_MS,
);

test(
  "a tight rate limit: is logged once by the peer whose scans hit it, and is not a finding",
  async () => {
    const [one, two] = await startHosts(2);
    await two.space.exec(
      "nft",
      "add table inet fw; add chain inet fw in { type filter hook input priority 0; }; " +
        `add rule inet fw in udp dport ${PORT} limit rate over 4/second burst 5 packets drop`,
    );
    const logLines = () =>
      [one, two].map(({ sidecar }) => readFileSync(sidecar.logFile, "utf8").match(/limits the rate/g)?.length ?? 0);
    // On a new link, it takes four lost regular probes to start an examination. These are too far apart for a burst,
    // and leave the link time to find that the slow pace loses nothing.
    const fourOf180 = "@th,272,16 != 0 numgen inc mod 180 { 0, 24, 48, 72 }";
    await faults.drop([[one], [two]], `ip saddr ${one.address} udp dport ${PORT} ${fourOf180}`);
    await eventually(() => expect(logLines()).toEqual([1, 0]), { ...WITHIN, timeoutMs: 600_000 });
    await faults.repair([one, two]);
    await sleep(60_000);
    expect(logLines()).toEqual([1, 0]);
    expect(await badFindings(one)).toEqual([]);
  },
  TEST_TIMEOUT_MS,
);

testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE))(
  "the last release: agrees on a fault, and scans or is scanned with either command",
  async () => {
    folders.push(testRunFolder());
    const [released, current] = [await builtRelease(folders.at(-1)!, LAST_RELEASE), builtProject()];
    const hosts = await startHosts(4, (host) => (host.project = released));
    // Consul's server is updated, one node is updated and rolled back, and one is updated last.
    const [first, rolledBack, old, last] = hosts;
    for (const [host, project] of [
      [first, current],
      [rolledBack, current],
      [rolledBack, released],
      [last, current],
    ] as const) {
      host.project = project;
      await host.sidecar.restart();
      await sleep(15_000);
    }
    await expectMeasured(hosts);
    for (const host of hosts) expect(await badFindings(host)).toEqual([]);

    // Each command asks the sidecar of the other release.
    [first.project, old.project] = [released, current];
    const scans = [first.json("probe", rolledBack.name, "--scan"), old.json("probe", last.name, "--scan")];
    expect(await Promise.all(scans)).toMatchObject([{ result: "passed" }, { result: "passed" }]);

    await faults.drop([[last], [first, rolledBack, old]], faults.roundTripLoss(15));
    for (const host of [first, old]) await expectFindings(host, [{ kind: "loss", scope: "host", nodes: [last.name] }]);
  },
  TEST_TIMEOUT_MS,
);
