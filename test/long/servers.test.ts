/**
 * Takes the usual cluster through the death of a Consul server, planned changes, a lost quorum and a power cut. The last
 * client runs the last release.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { doctorDocument } from "../../src/cli/doctor/output.js";
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";
import { metric } from "../harness/observe.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { UsualCluster } from "../harness/usual-cluster.js";

const test = testUnless(whyNoLab ?? whyNoRelease(LAST_RELEASE));
const TIMEOUT_MS = 840_000;
/** A message about a dead node is sent within this time. */
const QUIET_MS = 30_000;
/** A node that has not published for this long counts as cut off from the servers. */
const OVERDUE_MS = 160_000;
/** Consul's defaults, which the lab shortens. */
const DEFAULT_TIMINGS = { performance: { raft_multiplier: 5, leave_drain_time: "5s" } };
const AGENTS = {
  "1.7.3": { IBRL_AGENTS: "conda", IBRL_AGENTS_PINNED: "", CONSUL_BIN: "" },
  pinned: { IBRL_AGENTS_PINNED: "1" },
};

let cluster: UsualCluster;
let releaseFolder: RunFolder | undefined;
let release: Promise<string> | undefined;
afterEach(() => cluster?.end(), 60_000);
afterAll(() => releaseFolder?.remove());

const soon = <T>(attempt: () => T | Promise<T>) => eventually(attempt, { timeoutMs: 150_000, everyMs: 2_000 });
const reader = () => cluster.clients[0] as Host;
const texts = () => cluster.messages().map(({ text }) => text);
const expectMessage = (pattern: RegExp) => soon(() => expect(texts()).toContainEqual(expect.stringMatching(pattern)));
const kv = (key: string) => reader().agent.getText(`/v1/kv/ibrl/v1/${key}?raw`);
const faultsOn = async (host: Host) => (await host.json<{ faults: ListedFault[] }>("cluster", "faults")).faults;
const expectInHistory = (pattern: RegExp) =>
  soon(async () =>
    expect((await faultsOn(reader())).map(({ text }) => text)).toContainEqual(expect.stringMatching(pattern)),
  );

function expectStatusLine(pattern: RegExp): Promise<void> {
  return soon(async () => {
    const { suspect, proof, advice } = await cluster.statusLine(reader());
    expect(`${suspect} ${proof} ${advice}`).toMatch(pattern);
  });
}

const expectNoneDown = () => expectStatusLine(/^(?!.*( down|leader|Consul does not))/);

async function powerOff(...hosts: Host[]): Promise<void> {
  const running = hosts.flatMap(({ agent, sidecar }) => [agent, sidecar]).filter((program) => program.running);
  for (const program of running) program.kill("SIGKILL");
  await Promise.all(running.map(({ exited }) => exited));
}

async function leader(): Promise<Host> {
  const endpoint = await reader().agent.getJson<string>("/v1/status/leader");
  return cluster.lab.hosts.find(({ address }) => endpoint.startsWith(`${address}:`)) as Host;
}

/** Returns what the doctor says of Consul's servers, and of the nodes that have not returned. */
async function doctor(): Promise<string[]> {
  // An agent without a leader can hang for longer than the doctor waits.
  const { verdict } = await soon(async () => {
    const result = await reader().json<ReturnType<typeof doctorDocument>>("doctor", "--for=10s");
    expect(result).toHaveProperty("verdict");
    return result;
  });
  return verdict.findings.map(({ proof }) => proof).filter((proof) => /Consul server|quorum|returned/.test(proof));
}

describe.each(Object.entries(AGENTS))("Consul %s", (_, choice) => {
  async function start(servers: number, clients: number, oldHost = servers + clients): Promise<void> {
    const old = await (release ??= builtRelease((releaseFolder = testRunFolder()), LAST_RELEASE));
    const before = (host: Host): void => {
      if (host.number === oldHost) host.project = old;
    };
    const agentsEnv = { ...process.env, ...choice };
    cluster = await UsualCluster.start({ servers, clients, spare: 1, consul: DEFAULT_TIMINGS, agentsEnv, before });
    await soon(async () => {
      expect((await kv("incidents/dc1/roster-clients")).split("\n")).toHaveLength(clients);
      expect(JSON.parse(await kv("incidents/dc1/roster"))).toMatchObject({ voters: servers });
    });
  }

  test(
    "a dead server is named until it is replaced or retired, and one that leaves is not",
    async () => {
      await start(5, 2);
      const dead = await leader();
      await dead.cut();
      await powerOff(dead);
      const tolerance = `${dead.name} is a Consul server: Consul survives 1 more failure.`;
      await soon(async () => expect(await reader().agent.getText("/v1/catalog/nodes")).not.toContain(dead.name));
      await expectStatusLine(new RegExp(`^${dead.name} is down\\..*${tolerance}.*cluster retire ${dead.name}`));
      await expectMessage(new RegExp(`^FIRING.*${dead.name} is down[^]*${tolerance}`));
      for (const source of [[], ["--consul"]]) {
        const { code, stdout } = await reader().run("cluster", "top", "--fail-on=bad", "--json", ...source);
        expect([code, (JSON.parse(stdout) as { verdict: VerdictJson }).verdict.proof]).toEqual([
          3,
          expect.stringContaining(tolerance),
        ]);
      }
      expect(await doctor()).toEqual([tolerance]);
      expect(await metric(reader().sidecar, "hypercore_ibrl_member_up", { node: dead.name })).toBe(0);

      const replacement = cluster.host(8);
      replacement.hasSidecar = false;
      Object.assign(replacement.consul, { server: true, bootstrap_expect: 5 });
      await replacement.start();
      await expectMessage(new RegExp(`^RESOLVED.*${dead.name} was down`));
      await expectNoneDown();

      const leaving = await leader();
      await leaving.exec("curl", "-s", "-X", "PUT", "http://127.0.0.1:8500/v1/agent/leave");
      await sleep(QUIET_MS);
      await expectNoneDown();
      expect(await doctor()).toEqual([]);
      expect(texts().join()).not.toContain(leaving.name);
      expect(await metric(reader().sidecar, "hypercore_ibrl_member_up", { node: leaving.name })).toBeUndefined();

      const second = cluster.servers.find((host) => host !== dead && host !== leaving) as Host;
      expect(await reader().run("cluster", "retire", second.name)).toMatchObject({
        code: 2,
        stderr: expect.stringContaining("is alive"),
      });
      await powerOff(second);
      await expectMessage(new RegExp(`^FIRING.*${second.name} is down`));
      await second.start();
      await expectMessage(new RegExp(`^RESOLVED.*${second.name} was down for \\d`));
      await powerOff(second);
      await expectStatusLine(new RegExp(`^${second.name} is down\\.`));
      await soon(async () => expect(await reader().run("cluster", "retire", second.name)).toMatchObject({ code: 0 }));
      await expectNoneDown();
      await soon(async () => expect(await reader().agent.getText("/v1/agent/members")).not.toContain(second.name));
    },
    TIMEOUT_MS,
  );

  test(
    "a dead server that autopilot keeps stays reported when the writer's agent restarts",
    async () => {
      await start(3, 2, 0);
      const autopilot = "/v1/operator/autopilot/configuration";
      const body = JSON.stringify({ ...(await reader().agent.getJson<object>(autopilot)), MinQuorum: 3 });
      await reader().space.exec("curl", "-fsS", "-XPUT", "-d", body, `127.0.0.1:8500${autopilot}`);
      const dead = cluster.host(3);
      await powerOff(dead);
      await expectMessage(/^FIRING.*host-3 is down/);
      for (const { agent } of cluster.clients) {
        agent.kill("SIGKILL");
        await agent.exited;
        await agent.start();
        await agent.waitReady();
        await sleep(2 * QUIET_MS);
        expect(await agent.getText("/v1/agent/members")).not.toContain(dead.name);
      }
      expect(await reader().agent.getText("/v1/catalog/nodes")).toContain(dead.name);
      expect(texts()).toEqual([expect.stringMatching(/^FIRING/)]);
      await expectStatusLine(/^host-3 is down\..*one more failure stops Consul/);
      expect(await reader().run("cluster", "top", "--consul", "--fail-on=bad")).toMatchObject({
        code: 3,
        stdout: expect.stringMatching(/^host-3 is down/),
      });
      await dead.start();
      await expectMessage(/^RESOLVED.*host-3 was down for \d/);
      await expectNoneDown();
    },
    TIMEOUT_MS,
  );

  test(
    "after minutes without a quorum, no client is blamed while it retries its writes",
    async () => {
      await start(3, 4, 0);
      await expectStatusLine(/^All 6 links are good/);
      const lost = cluster.servers.slice(1);
      await powerOff(...lost);
      await sleep(OVERDUE_MS);
      await Promise.all(lost.map((host) => host.start()));
      const headlines = new Set<string>();
      for (const endMs = performance.now() + 60_000; performance.now() < endMs; await sleep(500))
        for (const client of cluster.clients) headlines.add((await cluster.statusLine(client)).suspect);
      expect([...headlines].filter((headline) => /host-[4-7]/.test(headline))).toEqual([]);
      await expectStatusLine(/^All 6 links are good/);
    },
    TIMEOUT_MS,
  );

  test(
    "a lost quorum and a power cut name their nodes, and stay in the history",
    async () => {
      await start(3, 3);
      const [one, two, three, four, five, old] = [...cluster.servers, ...cluster.clients] as [
        Host,
        Host,
        Host,
        Host,
        Host,
        Host,
      ];
      await powerOff(one, three);
      await expectStatusLine(/^Consul has no leader: the servers host-1 and host-3 are down/);
      await expectMessage(/^FIRING.*the servers host-1 and host-3 are down/);
      expect((await four.run("cluster", "top")).stdout).toContain("the servers host-1 and host-3");
      expect(await doctor()).toEqual([expect.stringContaining("Without host-1 and host-3, too few servers are left")]);
      expect((await four.run("cluster", "top", "--consul")).stderr).toContain("the servers host-1 and host-3");
      await Promise.all([one.start(), three.start()]);
      await expectMessage(/^RESOLVED.*can reach Consul again/);
      await expectInHistory(/^Consul had no quorum without host-1 and host-3 for /);
      await expectNoneDown();
      expect(texts().filter((text) => /host-[123]/.test(text))).toHaveLength(1);

      await powerOff(...cluster.lab.hosts);
      await sleep(40_000);
      await Promise.all([one, three, four, old].map((host) => host.start()));
      await expectStatusLine(
        /^host-2 and host-5 are down\. They have not returned since .* one more failure stops Consul/,
      );
      await expectInHistory(/^The cluster was not monitored for /);
      for (const { name } of [two, five]) await expectMessage(new RegExp(`FIRING.*${name} is down`));
      expect((await four.run("cluster", "top", "--consul")).stdout).toMatch(/^host-2 and host-5 are down/);
      expect(await doctor()).toEqual([
        "host-2 is a Consul server: one more failure stops Consul.",
        "It has not returned since an outage of the cluster.",
      ]);
      const idsOn = async (host: Host) => new Set((await faultsOn(host)).flatMap(({ id }) => id ?? []));
      await soon(async () => expect(await idsOn(old)).toEqual(await idsOn(four)));

      expect(await four.run("cluster", "retire", "host-5")).toMatchObject({
        code: 0,
        stdout: expect.stringContaining("Consul has only two servers"),
      });
      await expectStatusLine(/^host-2 is down\./);
      await expectMessage(/RESOLVED.*host-5 was down/);
      expect(await kv("pins/dc1/host-5")).toContain("host-5");

      // The last release takes over, and ends the incident that this release has opened.
      four.flags.push("--no-incidents");
      await four.sidecar.restart();
      await two.start();
      await expectMessage(/RESOLVED.*host-2 was down/);
      expect(cluster.messages().at(-1)?.sender).toBe(old.name);
      // Both releases are equally good writers, so the lease returns only if its holder gives it up.
      four.flags.pop();
      await four.sidecar.restart();
      old.flags.push("--no-incidents");
      await old.sidecar.restart();
      await soon(async () =>
        expect(JSON.parse(await kv("incidents/dc1/writer"))).toMatchObject({ writer: { node: four.name } }),
      );
      await expectNoneDown();
    },
    TIMEOUT_MS,
  );
});
