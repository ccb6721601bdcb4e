/** Updates four hosts from the last release, and then starves one sidecar and lengthens another host's links. */
import { setTimeout as sleep } from "node:timers/promises";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { metricsDocument } from "../../src/cli/listings/documents.js";
import type { linksDocument } from "../../src/cli/listings/link-document.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { registerService } from "../harness/lab-figures.js";
import { pageOf } from "../harness/lab-outputs.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { metric } from "../harness/observe.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";

type Document<F extends (...args: never[]) => object> = ReturnType<F> & { verdict: VerdictJson };

const { step } = scenario(whyNoLab ?? whyNoRelease(LAST_RELEASE), 400_000);
const WITHIN = { timeoutMs: 180_000, everyMs: 3_000 };
let lab: Lab;
let hosts: [Host, Host, Host, Host];

const linksOn = (host: Host) => host.json<Document<typeof linksDocument>>("cluster", "links");

async function update(...some: Host[]): Promise<void> {
  for (const host of some) {
    host.project = builtProject();
    await host.sidecar.restart();
  }
}

/** Waits until all links are good, and have exact times. */
function expectExactLinks(): Promise<void> {
  return eventually(async () => {
    const { verdict, links } = await pageOf(hosts[0]);
    expect(verdict).toMatchObject({ level: "good", measured: 6 });
    expect(links.filter(({ isExact }) => isExact)).toHaveLength(6);
  }, WITHIN);
}

/** Lets the sidecar run for 40 of each 100 ms while `check` runs. */
async function whileStarved({ sidecar }: Host, check: () => Promise<void>): Promise<void> {
  const done = new AbortController();
  const starving = (async () => {
    while (!done.signal.aborted) {
      sidecar.pause();
      await sleep(60);
      sidecar.resume();
      await sleep(40);
    }
  })();
  try {
    await check();
  } finally {
    done.abort();
    await starving;
  }
}

async function tagsOf(host: Host): Promise<string[]> {
  const { stdout } = await host.exec("curl", "-sSf", "http://127.0.0.1:8500/v1/agent/service/ibrl-beacon");
  return (JSON.parse(stdout) as { Tags: string[] }).Tags;
}

afterAll(() => lab?.end(), 60_000);

step("both releases accept each other's records, and all links are exact", async () => {
  const folder = testRunFolder();
  const released = await builtRelease(folder, LAST_RELEASE);
  lab = await Lab.start(4, { folder, before: (host) => (host.project = released) });
  hosts = [...lab.hosts] as typeof hosts;
  await eventually(async () => expect((await pageOf(hosts[3])).verdict.measured).toBe(6), WITHIN);
  await update(hosts[0], hosts[1]);
  await expectExactLinks();
  await eventually(async () => {
    const { links, verdict } = await linksOn(hosts[3]);
    expect(verdict.level).toBe("good");
    expect(links.map(({ state }) => state)).toEqual(Array.from({ length: 6 }, () => "agreed"));
  }, WITHIN);
});

step("the rest of the update keeps all links exact, and has opened no delay", async () => {
  await update(hosts[2], hosts[3]);
  await expectExactLinks();
  const { ended } = (await pageOf(hosts[0])).verdict;
  expect(ended.filter(({ finding }) => finding.kind === "slow" || finding.kind === "late-tail")).toEqual([]);
});

step("a sidecar that runs 40 % of the time shows its true latency, one finding, and comes last", async () => {
  const [one, two, three] = hosts;
  await Promise.all([one, two, three].map(registerService));
  await whileStarved(two, async () => {
    await eventually(async () => expect((await pageOf(one)).verdict.findings).not.toEqual([]), WITHIN);
    await eventually(async () => expect(await tagsOf(two)).toContain("network-degraded"), WITHIN);
    const { verdict, nodes } = await one.json<Document<typeof metricsDocument>>("cluster", "metrics");
    expect(verdict).toMatchObject({
      level: "degraded",
      suspect: "host-2 is short of CPU.",
      findings: [{ kind: "too-busy", nodes: ["host-2"] }],
      links: { bad: 0, degraded: 0 },
    });
    const starved = nodes.find(({ node }) => node === two.name);
    expect(starved?.hostDelay?.p95Ms).toBeGreaterThan(20);
    expect(starved?.latency?.ms).toBeLessThan(0.2);
    expect(starved?.jitter?.ms).toBeLessThan(0.2);
    expect(starved?.signed?.latency?.us).toBeLessThan(200);
    expect(await metric(two.sidecar, "hypercore_ibrl_host_delay_seconds_sum")).toBeGreaterThan(0.2);
    expect(await tagsOf(three)).toContain("network-good");
    const { instances } = await one.json<{ instances: { node: string }[] }>("cluster", "route", "web");
    expect(instances.map(({ node }) => node === two.name)).toEqual([false, false, true]);
  });
  await eventually(async () => expect(await tagsOf(two)).toContain("network-good"), WITHIN);
  await expectExactLinks();
});

step("a rise of a millisecond is not called usual, and stays green", async () => {
  const [one, two, three, four] = hosts;
  await four.delay(1, one, two, three);
  await eventually(async () => expect((await pageOf(one)).verdict.rises).toMatchObject([{ node: "host-4" }]), WITHIN);
  const { verdict } = await linksOn(one);
  expect(verdict.level).toBe("good");
  expect(verdict.proof).toMatch(/The latency of host-4 is [\d.]+ ms, usually 0\.\d+\./);
});
