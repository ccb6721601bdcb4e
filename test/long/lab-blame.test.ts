/** Checks whom a sidecar blames while it cannot use Consul's servers. */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { drop, PROBE_PORT, repair } from "../harness/lab-faults.js";
import { faultCountsInMetrics, pageOf, suspectOnPage } from "../harness/lab-outputs.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 120_000, everyMs: 1_000 };
let lab: Lab;
let hosts: [Host, Host, Host, Host, Host];

const expectStatusLine = (line: string) =>
  eventually(async () => expect(await suspectOnPage(hosts[4])).toBe(line), WITHIN);

beforeAll(async () => {
  lab = await Lab.start(5, { servers: 3 });
  hosts = [...lab.hosts] as typeof hosts;
  await expectStatusLine("All 10 links are good.");
}, 240_000);
afterAll(() => lab?.end(), 60_000);

test("a node that loses its flows to the servers and to two healthy peers counts no node as down", async () => {
  const [one, two, three, four, five] = hosts;
  await drop([[five], [one, two, three]], "tcp dport 8300");
  await drop([[five], [two, four]], `udp dport ${PROBE_PORT}`);
  try {
    await expectStatusLine("Two nodes and Consul do not answer.");
    expect(await faultCountsInMetrics(five)).toMatchObject({ "hosts-down": 0, "hosts-bad": 0 });
  } finally {
    await repair(hosts);
  }
}, 180_000);

test("two dead servers count as down, although Consul has lost its quorum with them", async () => {
  const [one, two, , , five] = hosts;
  await eventually(async () => expect(await suspectOnPage(five)).not.toContain("Consul"), WITHIN);
  await Promise.all([one.cut(), two.cut()]);
  await expectStatusLine("Two nodes and Consul do not answer.");
  await eventually(async () => expect(await faultCountsInMetrics(five)).toMatchObject({ "hosts-down": 2 }), WITHIN);
}, 400_000);

test("a node without a carrier keeps its probe port, and the times at which its peers fell silent", async () => {
  const five = hosts[4];
  const silentSince = async () => (await pageOf(five)).verdict.missed.map(({ node, sinceMs }) => [node, sinceMs]);
  await five.cut();
  await expectStatusLine("Four nodes and Consul do not answer.");
  const before = await silentSince();
  // The sidecar checks its address once a minute.
  await sleep(80_000);
  expect(await silentSince()).toEqual(before);
  expect((await five.exec("ss", "-uln")).stdout).toContain(`${five.address}:${PROBE_PORT}`);
}, 240_000);
