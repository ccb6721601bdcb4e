/**
 * Takes one cluster through all states, with real loss and delay in its network. Every node and every output must show
 * the same status line and the same, correct values.
 */
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { IncidentListing } from "../../src/features/incidents/listing.js";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import {
  type Figures,
  type OutputSnapshot,
  readAllOutputs,
  putToConsul,
  registerService,
} from "../harness/lab-figures.js";
import { faultCountsInMetrics, pageOf, suspectOnPage, suspectByOutput } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
let lab: Lab;
let hosts: [Host, Host, Host, Host, Host];
/** The set collects the status lines of host-1's web UI before any fault. */
const earlyStatusLines = new Set<string>();
/** host-1 listed these faults of the slow and the lossy node after both were repaired. */
let repairedFaults: ListedFault[] = [];
/** host-4 was killed at `fromMs`. Its observers had Consul until `observedUntilMs`, and it was back at `untilMs`. */
const outage = { fromMs: 0, observedUntilMs: 0, untilMs: 0 };

beforeAll(async () => {
  lab = await Lab.start(5, { servers: 3 });
  hosts = [...lab.hosts] as typeof hosts;
  await Promise.all(hosts.map(registerService));
}, 120_000);
afterAll(() => lab?.end(), 60_000);

const WITHIN = { timeoutMs: 120_000, everyMs: 1_000 };
/** An observer can miss this much of an outage. */
const UNCOUNTED_S = 30;

/** Waits until every output on the given nodes shows this status line. */
async function expectStatusLine(suspect: string, askedAt = [hosts[0], hosts[1]]): Promise<void> {
  for (const host of askedAt) {
    await eventually(async () => expect(await suspectOnPage(host)).toBe(suspect), WITHIN);
    await eventually(
      async () => expect(new Set(Object.values(await suspectByOutput(host)))).toEqual(new Set([suspect])),
      WITHIN,
    );
  }
}

/**
 * Waits until all outputs of host-1 show the same values, and these pass `check`. The timeout is shorter than the
 * publish interval, so a change must be published without waiting for it.
 */
function expectValues(filter: string, check: (look: OutputSnapshot) => void): Promise<void> {
  return eventually(async () => check(await readAllOutputs(hosts[0], filter)), { timeoutMs: 80_000, everyMs: 3_000 });
}

const linksOf = ({ links }: OutputSnapshot, host: string) =>
  Object.entries(links).flatMap(([pair, figures]) => (pair.includes(host) ? [figures] : []));

function expectBetween(value: number | null | undefined, min: number, max: number): void {
  expect(value).toBeGreaterThanOrEqual(min);
  expect(value).toBeLessThan(max);
}

/** The bounds allow for a busy machine, and are far below the delay and loss that the tests inject. */
function expectHealthy(look: OutputSnapshot, host: string): void {
  for (const { latencyMs, lossRatio } of [look.hosts[host] ?? {}, ...linksOf(look, host)] as Partial<Figures>[]) {
    expectBetween(latencyMs, 0, 10);
    expectBetween(lossRatio, 0, 0.02);
  }
  expect(look.hosts[host]?.state).toBe("good");
}

async function endedFaultsOfHosts(): Promise<ListedFault[]> {
  const { faults } = await hosts[0].json<{ faults: ListedFault[] }>("cluster", "faults");
  return faults.filter(({ scope, level, untilMs }) => scope === "host" && level === "bad" && untilMs !== null);
}

async function faultStartMs(host: Host, what: string): Promise<number> {
  const { verdict } = await pageOf(host);
  return [...verdict.suspects, ...verdict.missed].find(({ node }) => node === what)?.sinceMs ?? Number.NaN;
}

test("status line: goes from measuring to good after the start, and is never bad", async () => {
  await eventually(async () => {
    earlyStatusLines.add((await suspectOnPage(hosts[0])).replace(/\d+/g, "N"));
    return earlyStatusLines.has("All N links are good.");
  }, WITHIN);
  expect(
    [...earlyStatusLines].filter(
      (said) =>
        !/^(Still measuring: |Checking N of |No link is measured yet)|too busy to measure|short of CPU/.test(said),
    ),
  ).toEqual(["All N links are good."]);
  await expectStatusLine("All 10 links are good.");
  expect(await faultCountsInMetrics(hosts[0])).toEqual({ "hosts-down": 0, "hosts-bad": 0, "links-bad": 0 });
}, 300_000);

test("status line: names a link with one-way loss and its direction, and blames neither node", async () => {
  const [one, two, three] = hosts;
  await three.lose(0.15, two);
  await expectStatusLine("host-2 → host-3 loses packets.");
  expect(await faultCountsInMetrics(one)).toEqual({ "hosts-down": 0, "hosts-bad": 0, "links-bad": 1 });
  await three.lose(0);
}, 300_000);

test("status line: names only the slow node and then only the lossy node, with start times and matching values", async () => {
  const [, , , lossy, slow] = hosts;
  const slowFrom = Date.now();
  await slow.delay(30, ...hosts.slice(0, 4));
  await expectStatusLine("host-5 is slow.");
  expect(await faultStartMs(hosts[0], "host-5")).toBeGreaterThan(slowFrom - 1_000);
  await expectValues("latency>20", (look) => {
    const ofLinks = linksOf(look, "host-5").map(({ latencyMs }) => latencyMs ?? 0);
    for (const ms of [look.hosts["host-5"]?.latencyMs, ...ofLinks]) expectBetween(ms, 30, 60);
    expect(ofLinks).toContain(look.verdict.findings[0]?.figures.latencyMs);
    expect(look.hosts["host-5"]?.state).toMatch(/^slow/);
    expect(look.filtered).toEqual(["host-5"]);
    expect(look.routed).toEqual(expect.arrayContaining(["host-1"]));
    expect(look.routed).not.toContain("host-5");
  });
  const lossyFrom = Date.now();
  await Promise.all([slow.delay(0), lossy.lose(0.15)]);
  await expectStatusLine("host-4 loses packets.");
  expect(await faultStartMs(hosts[1], "host-4")).toBeGreaterThan(lossyFrom - 1_000);
  await expectValues("loss>5%", (look) => {
    const ofLinks = linksOf(look, "host-4").map(({ lossRatio }) => lossRatio ?? 0);
    for (const ratio of [look.hosts["host-4"]?.lossRatio, ...ofLinks]) expectBetween(ratio, 0.08, 0.3);
    expect(look.verdict.findings[0]?.figures.lossPercent).toBeCloseTo(100 * Math.max(...ofLinks), 3);
    expectBetween(look.hosts["host-5"]?.latencyMs, 0, 10);
    expect(look.filtered).toEqual(["host-4"]);
    expect(look.routed).toEqual(expect.arrayContaining(["host-1"]));
    expect(look.routed).not.toContain("host-4");
  });
}, 480_000);

test("listings: show good values as soon as the status line reports the repair", async () => {
  await hosts[3].lose(0);
  await eventually(async () => expect((await pageOf(hosts[0])).verdict.state).toBe("over"), WITHIN);
  await expectValues("loss>2%", (look) => {
    for (const { name } of hosts) expectHealthy(look, name);
    expect(look).toMatchObject({ filtered: [], verdict: { bad: false } });
  });
  // The list shows an end at once, and the writer stores it with the final figures some seconds later.
  await eventually(async () => {
    const { incidents } = await hosts[0].sidecar.getJson<IncidentListing>("/incidents");
    expect(incidents.filter(({ level, untilMs }) => level === "bad" && untilMs === undefined)).toEqual([]);
  }, WITHIN);
  repairedFaults = await endedFaultsOfHosts();
  expect(repairedFaults).toMatchObject([
    { kind: "loss", nodes: ["host-4"] },
    { kind: "slow", nodes: ["host-5"] },
  ]);
}, 300_000);

test("status line: names one dead node, then two, and then the loss of Consul's leader", async () => {
  const [one, two, three, four, five] = hosts;
  four.sidecar.kill();
  four.agent.kill();
  outage.fromMs = Date.now();
  await expectStatusLine("host-4 is down.");
  await expectValues("loss>2%", (look) => {
    expect(linksOf(look, "host-4")).toEqual(Array(4).fill({ latencyMs: undefined, lossRatio: 1 }));
    expect(look.hosts["host-4"]?.state).toMatch(/^down/);
    expectBetween(look.hosts["host-1"]?.lossRatio, 0, 0.02);
    expect(look.verdict.advice).toMatch(/^Start host-4\./);
    expect(look.routed).not.toContain("host-4");
  });
  five.sidecar.kill();
  five.agent.kill();
  await expectStatusLine("host-4 and host-5 are down.");
  expect(await faultCountsInMetrics(one)).toMatchObject({ "hosts-down": 2 });
  await expectValues("loss>2%", ({ links }) => {
    expect(links["host-1 host-5"] ?? links["host-5 host-1"]).toMatchObject({ lossRatio: 1 });
    expect((links["host-4 host-5"] ?? links["host-5 host-4"])?.lossRatio).toBeUndefined();
  });
  outage.observedUntilMs = Date.now();
  two.agent.kill();
  three.agent.kill();
  await expectStatusLine("Two nodes and Consul do not answer.", [one]);
}, 480_000);

test("status line: is good again after all nodes have restarted", async () => {
  const [one, two, three, four, five] = hosts;
  await Promise.all([two, three, four, five].map((host) => host.agent.start()));
  await Promise.all([four, five].map((host) => host.sidecar.start()));
  await eventually(
    async () => expect((await pageOf(one)).verdict).toMatchObject({ isBad: false, waiting: 0, measured: 10 }),
    WITHIN,
  );
  outage.untilMs = Date.now();
}, 300_000);

test("uptime: counts the dead node's outage, but neither loss nor Consul's outage", async () => {
  const downS = async (host: Host) => {
    const { uptime } = (await pageOf(hosts[0])).nodes.find(({ name }) => name === host.name) ?? {};
    return uptime ? ((1 - uptime.ratio) * uptime.observedMs) / 1_000 : Number.NaN;
  };
  const [minS, maxS] = [outage.observedUntilMs, outage.untilMs].map((atMs) => (atMs - outage.fromMs) / 1_000);
  await eventually(
    async () => {
      expectBetween(await downS(hosts[3]), Math.max(1, minS! - UNCOUNTED_S), maxS!);
      for (const host of hosts.slice(0, 3)) expect(await downS(host)).toBe(0);
    },
    { timeoutMs: 240_000, everyMs: 3_000 },
  );
}, 300_000);

test("status line: a cut-off node reports that nobody responds, and the others report it as down", async () => {
  const [one, two, , , five] = hosts;
  await five.cut();
  await expectStatusLine("host-5 is down.", [one, two]);
  await expectStatusLine("Four nodes and Consul do not answer.", [five]);
  const top = await five.json<{ verdict: OutputSnapshot["verdict"] }>("cluster", "top");
  expect(top).toHaveProperty("verdict");
  expect(top.verdict.proof).toMatch(/^The nodes disappeared together at .*, which suggests a network partition\./);
  expect(top.verdict.advice).toBe("No other node answers: check host-5's own network first.");
}, 300_000);

test("force-leave: the node is not reported as down, counted or routed to", async () => {
  await putToConsul(hosts[0], "agent/force-leave/host-5");
  await expectValues("loss>2%", (look) => {
    expect(look.verdict).toMatchObject({ bad: false, links: { measured: 6 } });
    expect(Object.keys(look.links)).toHaveLength(6);
    for (const { name } of hosts.slice(0, 4)) expectHealthy(look, name);
    expect(look.routed).not.toContain("host-5");
  });
}, 300_000);

test("cluster faults: still lists both ended faults after the nodes' deaths, a restart and the force-leave", async () => {
  const listed = (await endedFaultsOfHosts()).filter(({ kind }) => kind === "loss" || kind === "slow");
  const stableFields = ({ kind, nodes, sinceMs, untilMs, worst }: ListedFault) => ({
    kind,
    nodes,
    sinceMs,
    untilMs,
    worst,
  });
  expect(listed.map(stableFields)).toEqual(repairedFaults.map(stableFields));
});

test("cluster faults: a restarted node and --consul list the same incidents, and --id shows one", async () => {
  const read = async (host: Host, ...flags: string[]) =>
    (await host.json<{ faults: ListedFault[] }>("cluster", "faults", ...flags)).faults;
  const [loss] = repairedFaults;
  expect(loss?.id).toMatch(/^[0-9a-f]{8}$/);
  expect(await read(hosts[3], "--since", "30d")).toEqual(expect.arrayContaining(repairedFaults));
  expect(await read(hosts[1], "--consul", "--id", loss?.id ?? "")).toEqual([loss]);
  expect((await hosts[1].run("cluster", "top")).stdout).toContain(`${loss?.id}  ${loss?.text}`);
}, 60_000);
