/**
 * Tests the gray faults that need a real kernel, with default settings and unprivileged sidecars. The unit tests cover
 * all kinds in virtual time. Most faults are set up before the sidecars start, because the first scan runs at once.
 */
import { readFileSync } from "node:fs";
import type { Finding } from "../../src/beacon/diagnosis/findings.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, NOBODY, whyNoLab } from "../harness/lab.js";
import * as faults from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";
import { metric } from "../harness/observe.js";

const test = testUnless(whyNoLab ?? missing("nft"));
const WITHIN = { timeoutMs: 240_000, everyMs: 2_000 };
const TEST_TIMEOUT_MS = WITHIN.timeoutMs + 30_000;

/** In this lab each faulty link has its own two nodes, so that no node is blamed. */
let linkLab: Lab;
/** Only a routine scan finds that a node accepts no new flows. This lab waits for it while the other tests run. */
let flowLab: Lab;

const host = (number: number, lab = linkLab): Host => lab.hosts[number - 1] as Host;
const link = (a: number, b: number): faults.Crossing => [[host(a)], [host(b)]];

async function startLinks(): Promise<void> {
  linkLab = await Lab.start(0, { spare: 7, before: (each) => each.dropRoot() });
  await faults.routeWithMtu(link(1, 2), 1_400);
  await faults.dropAbove(link(2, 3), 1_372);
  await faults.dropTcp(link(4, 5));
  await faults.breakOnePath(link(6, 7), 8, 100);
  await Promise.all(linkLab.hosts.map((each) => each.start()));
}

async function startFlows(): Promise<void> {
  flowLab = await Lab.start(3, { before: (each) => each.dropRoot() });
  await eventually(async () => {
    for (const { sidecar } of flowLab.hosts)
      expect(await metric(sidecar, "hypercore_ibrl_probe_peers_answering")).toBe(2);
  }, WITHIN);
  await faults.refuseNewFlows(host(3, flowLab));
}

beforeAll(async () => {
  // Both labs must exist when `afterAll` ends them.
  for (const result of await Promise.allSettled([startLinks(), startFlows()]))
    if (result.status === "rejected") throw result.reason;
}, TEST_TIMEOUT_MS);
afterAll(() => Promise.all([linkLab?.end(), flowLab?.end()]), 60_000);

/** Returns only the bad findings, because a busy machine can make a link degraded. */
async function badFindings(lab = linkLab): Promise<Finding[]> {
  const { verdict } = await pageOf(host(1, lab));
  return verdict.findings
    .filter(({ level }) => level === "bad")
    .map((finding) => ({ ...finding, nodes: finding.nodes.toSorted() }));
}

function expectFinding(expected: Pick<Finding, "kind" | "scope" | "nodes">, lab = linkLab): Promise<Finding> {
  return eventually(async () => {
    const found = (await badFindings(lab)).filter(({ nodes }) => nodes.some((node) => expected.nodes.includes(node)));
    expect(found).toMatchObject([expected]);
    return found[0] as Finding;
  }, WITHIN);
}

test(
  "scan: reports a link that drops large packets, with the largest size that passes",
  async () => {
    const { worst } = await expectFinding({ kind: "large-packets", scope: "link", nodes: ["host-2", "host-3"] });
    expect(worst?.packetBytes).toBe(1_372);
  },
  TEST_TIMEOUT_MS,
);

test(
  "scan: reports a link that drops TCP",
  async () => {
    const { worst } = await expectFinding({ kind: "tcp", scope: "link", nodes: ["host-4", "host-5"] });
    expect(worst?.level).toBe("bad");
  },
  TEST_TIMEOUT_MS,
);

test(
  "scan: reports a link with one dead path of eight, with the share of affected flows",
  async () => {
    const { shareRatio } = await expectFinding({ kind: "some-paths", scope: "link", nodes: ["host-6", "host-7"] });
    // A flow can hit the dead path in either direction, so 23% are affected on average.
    expect(shareRatio).toBeGreaterThan(0);
    expect(shareRatio).toBeLessThan(0.6);
  },
  TEST_TIMEOUT_MS,
);

test(
  "scan: does not report a smaller MTU that ICMP announces",
  async () => {
    await eventually(async () => {
      const { verdict } = await pageOf(host(1));
      expect(verdict).toMatchObject({ measured: 21, tested: { unscanned: 0 } });
      expect((await badFindings()).map(({ kind }) => kind).sort()).toEqual(["large-packets", "some-paths", "tcp"]);
    }, WITHIN);
    expect(await host(2).space.exec("ip", "route", "get", host(1).address)).toContain("mtu 1400");
  },
  TEST_TIMEOUT_MS,
);

test("scan: needs no root, and its TCP handshakes add nothing to Consul's log", () => {
  const status = readFileSync(`/proc/${String(host(2).sidecar.pid)}/status`, "utf8");
  expect(status).toMatch(new RegExp(`^Uid:\\s+${String(NOBODY)}\\s+${String(NOBODY)}\\s`, "m"));
  // No node is cut off from this agent, and Consul logs the sender of any stream that it cannot read.
  expect(readFileSync(host(1).agent.logFile, "utf8").match(/^.*memberlist.*from=.*$/gm)).toBeNull();
});

test(
  "scan: reports a node whose gossip port is blocked, although Consul calls it failed",
  async () => {
    await faults.blockGossip([[host(5)], linkLab.hosts.filter((other) => other !== host(5))]);
    await expectFinding({ kind: "consul-port", scope: "host", nodes: ["host-5"] });
    expect(host(5).agent.running).toBe(true);
  },
  TEST_TIMEOUT_MS,
);

test(
  "scan: reports a node that accepts no new flows",
  async () => {
    await expectFinding({ kind: "new-flows", scope: "host", nodes: ["host-3"] }, flowLab);
    expect(await badFindings(flowLab)).toHaveLength(1);
  },
  TEST_TIMEOUT_MS,
);
