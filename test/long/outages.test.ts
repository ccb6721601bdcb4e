/**
 * Takes the usual cluster, with events off, through what its second month brings: full disks, a rebuilt node, a firewall
 * that was reloaded, a dead Nomad client, and clients that are drained, forgotten or pruned.
 */
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { eventually, quiet, SHIPPED_RULES } from "../harness/cluster.js";
import { InstallLab } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { type Host, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { UsualCluster, type UsualClusterOptions } from "../harness/usual-cluster.js";

const test = testUnless(whyNoLab ?? missing("nft"));
const TIMEOUT_MS = 870_000;
/** A record expires after five minutes, and a fault of the signed history causes a message a minute after that. */
const EXPIRY_AND_HISTORY_MS = 390_000;
/** A client that had been dead for a day would be signed off within this time of its purge. */
const PURGE_CONFIRMED_MS = 390_000;
/** A probe waits this long for a reply to ARP, so one that was sent before a repair can be the first to arrive. */
const ARP_QUEUE_MS = 3_000;

let cluster: UsualCluster;
const mounts: string[] = [];
afterEach(async () => {
  for (const path of mounts.splice(0)) execFileSync("umount", ["--lazy", path]);
  await cluster?.end();
}, 60_000);

const soon = <T>(attempt: () => T | Promise<T>) => eventually(attempt, { timeoutMs: 270_000, everyMs: 3_000 });
const texts = () => cluster.messages().map(({ text }) => text.replaceAll("`", ""));
const expectMessage = (pattern: RegExp) => soon(() => expect(texts()).toContainEqual(expect.stringMatching(pattern)));

/** A busy machine makes sidecars stall, which these tests are not about. */
async function faultsOn(host: Host): Promise<ListedFault[]> {
  const { faults } = await host.json<{ faults: ListedFault[] }>("cluster", "faults");
  return faults.filter(({ kind }) => kind !== "host-stalled" && kind !== "too-busy");
}

async function lineOn(host: Host): Promise<string> {
  const { look, suspect, proof, advice } = await cluster.statusLine(host);
  return `${look}: ${suspect} ${proof} ${advice}`;
}

async function lineFromConsul(host: Host): Promise<string> {
  const { verdict } = await host.json<{ verdict: VerdictJson }>("cluster", "top", "--consul");
  return `${verdict.level}: ${verdict.suspect} ${verdict.proof}`;
}

const expectLine = (host: Host, pattern: RegExp) => soon(async () => expect(await lineOn(host)).toMatch(pattern));

/** Reads the hosts' lines until `isOver` accepts them, and returns each line that was seen. */
async function linesUntil(hosts: readonly Host[], isOver: (lines: string[]) => boolean): Promise<string[]> {
  const seen = new Set<string>();
  const watch = async () => {
    const lines = await Promise.all(hosts.map(lineOn));
    for (const line of lines) seen.add(line);
    if (!isOver(lines)) throw new Error(lines.join("\n"));
  };
  await eventually(watch, { timeoutMs: EXPIRY_AND_HISTORY_MS + 30_000, everyMs: 4_000 });
  return [...seen];
}

async function start({ before, ...options }: UsualClusterOptions): Promise<void> {
  cluster = await UsualCluster.start({
    ...options,
    before: (host) => {
      before?.(host);
      host.flags = ["--beacon-events=off"];
    },
  });
  await expectLine(cluster.clients[0] as Host, /^good/);
}

async function powerOff(host: Host): Promise<void> {
  await host.cut();
  const running = [host.agent, host.sidecar, host.nomad].flatMap((one) => (one?.running ? one : []));
  for (const program of running) program.kill("SIGKILL");
  await Promise.all(running.map(({ exited }) => exited));
}

/** Raft's database grows in steps, so the disk is only missed when a large value needs the next one. */
async function fillDisk(server: Host): Promise<void> {
  try {
    writeFileSync(join(server.agent.dataFolder, "filler"), Buffer.alloc(160_000_000));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOSPC") throw error;
  }
  const put = `head -c 300000 /dev/urandom | curl -s -m 3 -X PUT --data-binary @- 127.0.0.1:8500/v1/kv/large`;
  for (let i = 0; i < 3; i += 1) await cluster.clients[0]?.exec("sh", "-c", put);
}

test(
  "full disks are named, send one notice, and blame no client",
  async () => {
    await start({
      servers: 3,
      clients: 2,
      before: (host) => {
        if (host.number > 3) return;
        mkdirSync(host.agent.dataFolder, { recursive: true });
        execFileSync("mount", ["-t", "tmpfs", "-o", "size=150m", "disk", host.agent.dataFolder]);
        mounts.push(host.agent.dataFolder);
      },
    });
    const reader = cluster.clients[0] as Host;
    const leader = await reader.agent.getJson<string>("/v1/status/leader");
    const [watched, dedicated] = cluster.servers.filter(({ address }) => !leader.startsWith(`${address}:`)) as [
      Host,
      Host,
    ];
    await watched.sidecar.start();
    await expectLine(reader, /^good: All 3 links/);

    await fillDisk(watched);
    await expectLine(reader, new RegExp(`^degraded: The disk of the Consul server ${watched.name} is full`));

    await fillDisk(dedicated);
    const lines = await linesUntil(cluster.clients, (all) =>
      all.every((line) => /^bad: Consul is not accepting writes\. Its leader is [a-z][\w-]*\. /.test(line)),
    );
    expect(lines.filter((line) => /cut off|TCP 8300/.test(line))).toEqual([]);
    await soon(async () =>
      expect(await lineFromConsul(reader)).toMatch(/^bad: All nodes have stopped publishing measurements/),
    );
    await expectMessage(/^FIRING.*Consul has not accepted any writes[^]*disks/);

    for (const server of [watched, dedicated]) rmSync(join(server.agent.dataFolder, "filler"));
    const later = await linesUntil(cluster.clients, (all) => all.every((line) => line.startsWith("good")));
    expect(later.filter((line) => /cut off|TCP 8300/.test(line))).toEqual([]);
    await expectMessage(/^RESOLVED.*Consul accepts writes again/);
    expect(texts()).toHaveLength(2);
  },
  TIMEOUT_MS,
);

test(
  "a rebuilt node asks for a comparison of its key, and causes no fault of the network",
  async () => {
    await start({ servers: 1, clients: 3 });
    const [reader, other, rebuilt] = cluster.clients as [Host, Host, Host];
    await powerOff(rebuilt);
    await expectMessage(/^FIRING.*host-4 is down/);
    rmSync(rebuilt.sidecar.stateFolder, { recursive: true });
    await rebuilt.heal();
    await rebuilt.start();
    await expectMessage(
      /^FIRING.*host-4 is back with a new signing key[^]*First compare the key.*trust allow host-4=KEY/,
    );
    await sleep(45_000);

    const { publicKey } = await rebuilt.json<{ publicKey: string }>(
      "identity",
      "show",
      `--state-dir=${rebuilt.sidecar.stateFolder}`,
    );
    expect((await reader.run("trust", "list")).stdout).toContain(publicKey);
    for (const host of [rebuilt, reader, other]) {
      const pin = ["trust", "pin", rebuilt.name, publicKey, "--replace", `--state-dir=${host.sidecar.stateFolder}`];
      expect(await host.run(...pin)).toMatchObject({ code: 0 });
      await sleep(25_000);
    }
    await expectMessage(/^RESOLVED.*The new key of host-4 was refused/);
    await sleep(90_000);
    expect((await faultsOn(reader)).map(({ text }) => text)).toEqual([
      expect.stringContaining("The new key of host-4"),
      expect.stringContaining("host-4 was down"),
    ]);
    expect(texts()).toHaveLength(4);
    expect(rebuilt.sidecar.tail(200)).not.toContain("8862)");
  },
  TIMEOUT_MS,
);

test(
  "a reloaded firewall that lacks the probe port is not taken for a full connection table",
  async () => {
    await start({ servers: 1, clients: 3 });
    const [reader, other] = cluster.clients as [Host, Host];
    const rules = (ports: string) =>
      "flush ruleset; add table inet wall; add chain inet wall in { type filter hook input priority 0; policy drop; }; " +
      "add rule inet wall in iif lo accept; add rule inet wall in ct state established,related accept; " +
      `add rule inet wall in tcp dport 8301 accept; add rule inet wall in udp dport { ${ports} } accept`;
    await other.space.exec("nft", rules("8301, 8862"));
    await sleep(10_000);
    await other.space.exec("nft", rules("8301"));
    await expectLine(reader, /drops? new connections.*New TCP connections work: open the probe port/);
    expect(await lineOn(reader)).not.toContain("nf_conntrack_max");
  },
  TIMEOUT_MS,
);

describe("with Nomad as a service on each host", () => {
  async function startWithNomad(
    clients: number,
    before?: (host: Host) => void,
  ): Promise<(...args: string[]) => Promise<void>> {
    const { path } = await findBinary("nomad", { env: process.env, progress: quiet });
    await start({
      servers: 1,
      clients,
      spare: 2,
      before: (host) => {
        host.placeWith(path);
        before?.(host);
      },
    });
    return async (host, ...args) => {
      const { code, stderr } = await (cluster.lab.hosts.find(({ name }) => name === host) as Host).exec(path, ...args);
      if (code !== 0) throw new Error(stderr);
    };
  }

  async function drain(host: Host, nomad: (...args: string[]) => Promise<void>): Promise<void> {
    await nomad(host.name, "node", "drain", "-self", "-enable", "-yes");
    await sleep(12_000);
  }

  async function clientsWithWriterLast(): Promise<[Host, Host, Host]> {
    const { writer } = await soon(() =>
      cluster.host(1).agent.getJson<{ writer: { node: string } }>("/v1/kv/ibrl/v1/incidents/dc1/writer?raw"),
    );
    const isWriter = ({ name }: Host) => Number(name === writer.node);
    return cluster.clients.toSorted((a, b) => isWriter(a) - isWriter(b)) as [Host, Host, Host];
  }

  /** Runs `nomad system gc` until Nomad has missed the clients, and has forgotten them. */
  function collect(hosts: readonly Host[], nomad: (...args: string[]) => Promise<void>): Promise<void> {
    return soon(async () => {
      await nomad("host-1", "system", "gc");
      const listed = await cluster.host(1).space.exec("curl", "-fsS", "127.0.0.1:4646/v1/nodes");
      for (const { name } of hosts) expect(listed).not.toContain(name);
    });
  }

  test(
    "a lost zone that Nomad has forgotten stays reported until it recovers",
    async () => {
      const nomad = await startWithNomad(4);
      const [reader, zone] = [cluster.host(2), [cluster.host(3), cluster.host(5)]];
      await Promise.all(zone.map((host) => host.cut()));
      await expectMessage(/^FIRING.*Zone west is down or cut off/);
      await collect(zone, nomad);
      await sleep(PURGE_CONFIRMED_MS);
      expect(texts().join()).not.toContain("RESOLVED");
      for (const source of [[], ["--consul"]])
        expect(await reader.run("cluster", "metrics", "--fail-on=bad", ...source)).toMatchObject({ code: 3 });

      const healedAtMs = Date.now();
      await Promise.all(zone.map((host) => host.heal()));
      for (const { name } of zone) await expectMessage(new RegExp(`RESOLVED[^]*${name} was (down|cut off)`));
      await expectMessage(/^RESOLVED.*Zone west was down or cut off/);
      expect(texts().join()).not.toContain("No recovery was seen");
      const outages = (await faultsOn(reader)).filter(({ kind, scope }) => kind === "no-answer" && scope === "host");
      expect(outages).toHaveLength(2);
      for (const { untilMs } of outages) expect(untilMs).toBeGreaterThanOrEqual(healedAtMs - ARP_QUEUE_MS);
    },
    TIMEOUT_MS + PURGE_CONFIRMED_MS,
  );

  test(
    "a drained client that Nomad has forgotten is reported again once it has returned",
    async () => {
      const nomad = await startWithNomad(3);
      // The writer would not learn of its own purge, because its Nomad agent is stopped.
      const [server, [serviced]] = [cluster.host(1), await clientsWithWriterLast()];
      const roster = () => server.agent.getJson("/v1/kv/ibrl/v1/incidents/dc1/roster?raw");
      await drain(serviced, nomad);
      await serviced.nomad?.stop();
      await collect([serviced], nomad);
      await soon(async () => expect(await roster()).toMatchObject({ drains: [{ isFinal: true }] }));
      await sleep(60_000);
      await serviced.nomad?.start();
      await serviced.nomad?.waitReady();
      await sleep(30_000);
      expect(texts()).toEqual([]);
      await powerOff(serviced);
      await expectMessage(new RegExp(`^FIRING.*${serviced.name} is down`));
    },
    TIMEOUT_MS,
  );

  test(
    "a drained client leaves quietly, and a dead Nomad client and the death of an ineligible node are named",
    async () => {
      const nomad = await startWithNomad(4);
      const [reader, crashed, drained, ineligible] = cluster.clients as [Host, Host, Host, Host];
      await Promise.all([drain(drained, nomad), drain(ineligible, nomad)]);
      await nomad(ineligible.name, "node", "eligibility", "-self", "-enable");
      await powerOff(drained);
      crashed.nomad?.kill("SIGKILL");
      const untilMs = Date.now() + EXPIRY_AND_HISTORY_MS;
      const lines = await linesUntil([reader, crashed], () => Date.now() > untilMs);
      expect(lines.filter((line) => line.startsWith("bad"))).toEqual([]);
      const deadClient = /^degraded: The Nomad client on host-3 is down.*not a network problem/;
      for (const line of [await lineOn(reader), await lineOn(crashed), await lineFromConsul(reader)])
        expect(line).toMatch(deadClient);
      expect((await reader.run("cluster", "top")).stdout).toContain("host-4: drained and offline");
      expect((await faultsOn(reader)).map(({ text }) => text)).toEqual(["The Nomad client on host-3 is down."]);
      expect(texts()).toEqual([]);

      await crashed.nomad?.start();
      await nomad(ineligible.name, "node", "eligibility", "-self", "-disable");
      await expectLine(reader, /^good/);
      await sleep(12_000);
      await powerOff(ineligible);
      await expectMessage(/^FIRING.*host-5 is down/);
    },
    TIMEOUT_MS,
  );

  test(
    "a client that Nomad has forgotten is signed off by a writer that joins a day after its death",
    async () => {
      await startWithNomad(3, (host) => {
        if (host.number <= 4) host.setClock("-25h");
      });
      const [server, [dead, ...others]] = [cluster.host(1), cluster.clients as [Host, Host, Host]];
      const self = await dead.space.exec("curl", "-fsS", "127.0.0.1:4646/v1/agent/self");
      const { stats } = JSON.parse(self) as { stats: { client: { node_id: string } } };
      await powerOff(dead);
      await expectMessage(/^FIRING.*host-2 is down/);
      await Promise.all(others.map(({ sidecar }) => sidecar.stop()));
      const newcomers = cluster.lab.hosts.slice(4);
      await Promise.all(newcomers.map((host) => host.start()));
      for (const { agent } of newcomers) expect(await agent.getText("/v1/agent/members")).not.toContain(dead.name);
      await server.space.exec("curl", "-fsS", "-XPOST", `127.0.0.1:4646/v1/node/${stats.client.node_id}/purge`);
      await sleep(300_000);
      await expectMessage(/^RESOLVED.*host-2 was down[^]*No recovery was seen/);
      expect(await server.agent.getText(`/v1/catalog/node/${dead.name}`)).not.toContain("ibrl-beacon");
      expect(texts()).toHaveLength(2);
    },
    TIMEOUT_MS,
  );

  test(
    "a pruned client, and a cluster that was drained to zero, are not missed",
    async () => {
      const nomad = await startWithNomad(3);
      const server = cluster.host(1);
      const kv = (key: string) => server.agent.getText(`/v1/kv/ibrl/v1/incidents/dc1/${key}?raw`);
      const prune = async (host: Host) => {
        await powerOff(host);
        await server.agent.request(`/v1/agent/force-leave/${host.name}?prune`, { method: "PUT" });
      };
      await soon(async () => expect((await kv("roster-clients")).split("\n")).toHaveLength(3));
      const [pruned, ...others] = await clientsWithWriterLast();
      await prune(pruned);
      await soon(async () => expect(await server.agent.getText("/v1/catalog/nodes")).not.toContain(pruned.name));
      await soon(async () => expect(await kv("roster-clients")).not.toContain(pruned.name));
      expect(JSON.parse(await kv("roster"))).toMatchObject({ missingClients: [] });

      await Promise.all(others.map((host) => drain(host, nomad)));
      await Promise.all([prune(others[0]), powerOff(others[1])]);
      await sleep(60_000);
      const morning = cluster.lab.hosts.slice(4);
      await Promise.all(morning.map((host) => host.start()));
      await soon(async () => expect((await kv("roster-clients")).split("\n")).toEqual(morning.map(({ name }) => name)));
      await expectLine(morning[0] as Host, /^good: The only link is good/);
      await sleep(30_000);
      expect(JSON.parse(await kv("roster"))).toMatchObject({ missingClients: [] });
      expect(texts()).toEqual([]);
    },
    TIMEOUT_MS,
  );
});

testUnless(whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl"))(
  "after hypercore install, a drained client leaves quietly, and a dead Nomad client is named",
  async () => {
    const lab = new InstallLab(await newerNomad(), false, { nodes: 3, servers: 1, rules: SHIPPED_RULES });
    const top = async () => (await lab.attempt("hypercore cluster top")).stdout.replaceAll("\n", " ");
    try {
      await lab.start();
      await lab.install();
      await lab.run("nomad node drain -enable -yes -ignore-system $ID3");
      lab.node(1).nomad?.kill("SIGKILL");
      await sleep(12_000);
      killNode(join(lab.cluster.folder, "node-3"), FOLDER_PREFIX);
      await soon(async () =>
        expect(await top()).toMatch(/^The Nomad client on node-2 is down.*node-3: drained and offline/),
      );
      const { faults } = JSON.parse(await lab.run("hypercore cluster faults --json")) as { faults: ListedFault[] };
      expect(faults.filter(({ nodes }) => nodes.includes("node-3") && nodes.length === 1)).toEqual([]);
    } finally {
      await lab.end();
    }
  },
  TIMEOUT_MS,
);
