/**
 * Follows the reputations of five nodes through deaths, stops, outages and new keys. host-2 runs release 0.5. The
 * tests are one story, and the later hosts are the cheaper ones.
 */
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { Reputation, Uptime } from "../../src/beacon/trust/node-view.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { loadOrCreateIdentity } from "../../src/sidecar/disk/identity.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { pageOf } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";
import { builtRelease, RELEASE_0_5, whyNoRelease } from "../harness/released.js";

const whyNot = whyNoLab ?? whyNoRelease(RELEASE_0_5);
const test = testUnless(whyNot);
const WITHIN = { timeoutMs: 240_000, everyMs: 3_000 };
const TIMEOUT_MS = 900_000;
let folder: RunFolder;
let lab: Lab;
let reader: Host;
let old: Host;
let far: Host;
let flaky: Host;
let newcomer: Host;

beforeAll(async () => {
  if (whyNot !== null) return;
  folder = testRunFolder();
  const released = await builtRelease(folder, RELEASE_0_5);
  lab = await Lab.start(4, {
    spare: 1,
    before: (host) => {
      const price = (0.1 - 0.01 * host.number).toFixed(2);
      host.flags.push(`--beacon-price=${price}`, "--publish-interval-min=15s", "--validity-min=120s");
      if (host.number === 2) host.project = released;
    },
  });
  [reader, old, far, flaky, newcomer] = lab.hosts as [Host, Host, Host, Host, Host];
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, 60_000);

/** An unknown value is NaN, which fails every comparison. */
async function shown({ name }: Host) {
  const node = (await pageOf(reader)).nodes.find((one) => one.name === name);
  const { ratio = NaN, observedMs = NaN } = node?.uptime ?? {};
  const observedS = observedMs / 1_000;
  return { ...node, score: node?.reputation?.score ?? NaN, ratio, observedS, downS: (1 - ratio) * observedS };
}

/** Waits until the host's observers have signed another half minute. */
async function afterMoreObservation(host: Host): ReturnType<typeof shown> {
  let firstS = NaN;
  await eventually(async () => {
    const { observedS } = await shown(host);
    if (Number.isNaN(firstS)) firstS = observedS;
    expect(observedS).toBeGreaterThan(firstS + 30);
  }, WITHIN);
  return shown(host);
}

async function kill({ agent, sidecar }: Host): Promise<void> {
  for (const program of [sidecar, agent]) program.kill();
  await Promise.all([sidecar.exited, agent.exited]);
}

/** Asserts that high-trust admits the host, but only after the dearer host-2. */
function expectEligibleButLater(host: Host): Promise<void> {
  return eventually(
    async () => {
      const { nodes } = await reader.json<{ nodes: { node: string; status: string }[] }>(
        "policy",
        "rank",
        "high-trust",
      );
      const eligible = nodes.filter(({ status }) => status === "eligible").map(({ node }) => node);
      expect(eligible.filter((node) => [old.name, host.name].includes(node))).toEqual([old.name, host.name]);
    },
    { timeoutMs: 480_000, everyMs: 15_000 },
  );
}

async function expectBothReleasesToRecompute(): Promise<void> {
  for (const [from, by] of [
    [old, reader],
    [reader, old],
  ] as const) {
    const file = join(folder.path, `export-${Date.now()}.json`);
    expect(await from.run("trust", "export", "-o", file)).toMatchObject({ code: 0 });
    expect(await by.json("trust", "recompute", file)).toMatchObject({ sameAsServed: true });
  }
}

test(
  "uptime: honest nodes of both releases have all of it, also 41 ms away",
  async () => {
    await far.delay(41, reader, old, flaky);
    await afterMoreObservation(far);
    await eventually(async () => {
      const { nodes } = await reader.json<{ nodes: { uptime?: Uptime; reputation?: Reputation }[] }>(
        "cluster",
        "metrics",
      );
      expect(nodes.map(({ uptime, reputation }) => [uptime?.ratio, reputation?.observers])).toEqual(
        Array(4).fill([1, 3]),
      );
    }, WITHIN);
    await far.delay(0);
    expect((await reader.run("cluster", "metrics", "--format=wide")).stdout).toMatch(
      /UPTIME +OBSERVED\n.* 100% +\d+ (s|min)\n/,
    );
    await expectBothReleasesToRecompute();
    const policy = join(reader.project, "nomad/policies/high-trust.json");
    expect(await old.run("policy", "check", policy)).toMatchObject({ code: 0 });
  },
  TIMEOUT_MS,
);

test(
  "uptime: six dead minutes count, erase no other score, and ban no node",
  async () => {
    await kill(flaky);
    const back = sleep(360_000);
    await eventually(async () => expect(await shown(flaky)).toMatchObject({ trust: "pinned", score: NaN }), WITHIN);
    await eventually(async () => expect((await shown(flaky)).trust).toBe("expired"), WITHIN);
    await eventually(async () => {
      for (const host of [reader, old, far]) expect((await shown(host)).score).toBeGreaterThan(0.9);
    }, WITHIN);
    await expectBothReleasesToRecompute();
    await back;
    await Promise.all([flaky.start(), newcomer.start()]);
    const { downS } = await afterMoreObservation(flaky);
    expect(Math.abs(downS - 360)).toBeLessThan(60);
    await expectEligibleButLater(flaky);
  },
  TIMEOUT_MS,
);

test(
  "uptime: a new node is eligible, but not first",
  async () => {
    await expectEligibleButLater(newcomer);
    expect((await shown(newcomer)).ratio).toBe(1);
  },
  TIMEOUT_MS,
);

test(
  "uptime: short deaths add up",
  async () => {
    for (let i = 0; i < 2; i += 1) {
      await kill(old);
      await sleep(40_000);
      await old.start();
      await afterMoreObservation(old);
    }
    const { downS } = await shown(old);
    expect(downS).toBeGreaterThan(60);
    expect(downS).toBeLessThan(160);
  },
  TIMEOUT_MS,
);

test(
  "uptime: loss, a graceful stop, an outage of Consul and an observer's isolation cost none",
  async () => {
    await far.lose(0.1);
    await newcomer.sidecar.stop();
    await flaky.cut();
    await sleep(60_000);
    await Promise.all([far.lose(0), flaky.heal(), newcomer.sidecar.restart()]);
    reader.agent.kill();
    await sleep(45_000);
    await reader.agent.restart();
    await afterMoreObservation(newcomer);
    await eventually(async () => {
      for (const host of [reader, far, newcomer])
        expect(await shown(host)).toMatchObject({ name: host.name, ratio: 1 });
    }, WITHIN);
  },
  TIMEOUT_MS,
);

test(
  "uptime: a history outlasts a key rotation and a restart of all sidecars",
  async () => {
    const before = await afterMoreObservation(flaky);
    expect(await flaky.run("identity", "rotate", `--state-dir=${flaky.sidecar.stateFolder}`)).toMatchObject({
      code: 0,
    });
    await eventually(
      async () => expect([undefined, before.publicKey]).not.toContain((await shown(flaky)).publicKey),
      WITHIN,
    );
    await Promise.all(lab.hosts.map(({ sidecar }) => sidecar.restart()));
    const after = await afterMoreObservation(flaky);
    expect(after.observedS).toBeGreaterThan(before.observedS);
    expect(Math.abs(after.downS - before.downS)).toBeLessThan(30);
  },
  TIMEOUT_MS,
);

test(
  "uptime: a reinstalled node inherits none",
  async () => {
    const startMs = Date.now();
    await flaky.sidecar.stop();
    await rm(flaky.sidecar.stateFolder, { recursive: true });
    await flaky.sidecar.start();
    await eventually(async () => expect((await shown(flaky)).trust).toBe("pin-conflict"), WITHIN);
    const key = Buffer.from(loadOrCreateIdentity(flaky.sidecar.stateFolder).publicKey).toString("hex");
    for (const host of lab.hosts) {
      const pinned = await host.run(
        "trust",
        "pin",
        flaky.name,
        key,
        "--replace",
        `--state-dir=${host.sidecar.stateFolder}`,
      );
      expect(pinned).toMatchObject({ code: 0 });
    }
    expect((await afterMoreObservation(flaky)).observedS).toBeLessThan((Date.now() - startMs) / 1_000);
  },
  TIMEOUT_MS,
);
