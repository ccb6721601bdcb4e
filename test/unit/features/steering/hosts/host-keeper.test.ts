import { jest } from "@jest/globals";
import type { MemberStatus } from "../../../../../src/agents/consul/api.js";
import type { NodeView } from "../../../../../src/beacon/trust/node-view.js";
import { awaitRanks } from "../../../../../src/cli/placement/policies/await-ranks.js";
import { nearPolicy, withHostChoice } from "../../../../../src/cli/placement/policies/derived-policy.js";
import type { RankKeeper } from "../../../../../src/features/steering/ranks/rank-keeper.js";
import { MissingReader } from "../../../../../src/sidecar/view/missing-reader.js";
import { consulRead } from "../../../../harness/consul-reads.js";
import { type HostList, readTargetHosts } from "../../../../../src/sidecar/view/target-hosts.js";
import { HostKeeper } from "../../../../../src/features/steering/hosts/host-keeper.js";
import { sitesOf } from "../../../../../src/features/steering/ranks/standings.js";
import type { Instance } from "../../../../../src/features/placement/targets/instance.js";
import { bareView } from "../../../../harness/node-views.js";
import { type HostSpec, RankedCluster } from "../../../../harness/ranked-cluster.js";
import { ranksByHost } from "../../../../harness/readers.js";
import { NOW_MS } from "../../../../harness/records.js";

interface DatabaseHost {
  /** The minimum round trip from each zone. A zone without one is behind a firewall. */
  rttUs: Record<string, number>;
  tag?: string;
  label?: string;
  id?: string;
  status?: MemberStatus;
  isSilent?: boolean;
}

const IN_A = { a: 300, b: 750 };
const IN_B = { a: 750, b: 300 };
/** The ranks of the usual four clients, two in each zone. */
const [A_IS_BEST, B_IS_BEST, ZONES_TIE] = ["1133", "3311", "1111"];

/** Takes the number of clients in each zone. */
const labelled = (counts: Record<string, number>): HostSpec[] =>
  Object.entries(counts).flatMap(([zone, length]) => Array.from({ length }, () => ({ zone, label: zone })));

/** Adds the hosts db-0, db-1 and so on, and lets the listed measurers report on them in each following round. */
class WithDatabaseHosts extends RankedCluster {
  list: HostList | undefined;
  keeper!: RankKeeper;
  sent = 100;
  oldSidecars: string[] = [];
  override rttOf = (a: HostSpec, b: HostSpec) =>
    a.zone === b.zone ? { minUs: 100, p50Us: 150 } : { minUs: 500, p50Us: 550 };

  constructor(
    readonly databases: [DatabaseHost, ...DatabaseHost[]],
    clients = labelled({ a: 2, b: 2 }),
  ) {
    super(clients);
  }

  readonly members = async () =>
    this.databases.map(({ status = "alive" }, i) => ({ name: `db-${i}`, address: "", status }));

  async start(seconds = 60): Promise<this> {
    const policy = withHostChoice("near-pg", nearPolicy("near-pg", { service: "pg", tag: "primary" }), true);
    await this.store("near-pg", JSON.parse(Buffer.from(policy).toString()) as object);
    this.keeper = this.lead("near-pg");
    Object.assign(this.kv, { members: this.members });
    await this.passSeconds(seconds);
    return this;
  }

  /** Returns the ranks at the end. */
  async passSeconds(seconds: number): Promise<string> {
    for (let left = seconds; left > 0; left -= 10) {
      this.resample(0);
      await this.time.pass(Math.min(left, 10) * 1_000);
      this.list = await readTargetHosts(this.kv, "dc1", NOW_MS);
    }
    return this.ranks("near-pg");
  }

  get status() {
    return this.keeper.status()[0]!;
  }

  override resample(epoch: number): NodeView[] {
    const views = super.resample(epoch);
    const hosts = this.databases.map((host, i) => ({ node: `db-${i}`, nodeId: host.id ?? `id-${i}`, ...host }));
    this.external = hosts.map(({ node, tag = "primary", label }) => ({
      node,
      tags: [tag],
      ...(label && { nodeZone: label }),
    }));
    for (const [index, view] of views.entries()) {
      if (view.state === undefined || this.oldSidecars.includes(view.name)) continue;
      const assigned = this.list?.measurers.includes(view.name) ? this.list.hosts : [];
      const handshakes = hosts
        .filter(({ nodeId }) => assigned.some((one) => one.nodeId === nodeId))
        .map(({ node, nodeId, rttUs, isSilent }) => {
          const minRttUs = rttUs[this.hosts[index]?.zone ?? ""];
          const fault = isSilent && { fault: { sinceMs: NOW_MS, lossRatio: 1 } };
          return {
            node,
            nodeId,
            service: "pg",
            lost: 0,
            ...fault,
            ...(minRttUs ? { sent: this.sent, minRttUs } : { sent: 0 }),
          };
        });
      view.state = { ...view.state, record: { ...view.state.record, offersHandshakes: true, handshakes } };
    }
    views.push(...hosts.map(({ node, nodeId }) => bareView(node, { id: nodeId })));
    return views;
  }
}

const started = (...args: ConstructorParameters<typeof WithDatabaseHosts>) => new WithDatabaseHosts(...args).start();

describe("the measured location of a host", () => {
  test("gives its zone the best rank, and is ready for a failover", async () => {
    const cluster = await started([{ rttUs: IN_B }, { rttUs: IN_A, tag: "replica" }]);
    expect(await cluster.passSeconds(0)).toBe(B_IS_BEST);
    expect(cluster.status).toMatchObject({
      warnings: [],
      targets: [{ places: [{ node: "db-0", how: "measured", zone: "b" }] }],
    });
    cluster.databases.forEach((host, i) => (host.tag = i === 1 ? "primary" : "replica"));
    expect(await cluster.passSeconds(20)).toBe(A_IS_BEST);
  });

  test("gives way to a label", async () => {
    const cluster = await started([{ rttUs: IN_B, label: "a" }]);
    expect([await cluster.passSeconds(0), cluster.list?.hosts.length]).toEqual([A_IS_BEST, 1]);
  });

  test("lets no zone win by less than 0.2 ms", async () => {
    const cluster = await started([{ rttUs: { a: 480, b: 300 } }]);
    expect(await cluster.passSeconds(0)).toBe(ZONES_TIE);
    expect(cluster.status.warnings.join()).toContain("No zone is clearly the nearest to db-0");
    cluster.databases[0].rttUs = IN_A;
    expect(await cluster.passSeconds(90)).toBe(A_IS_BEST);
  });

  test("is the smaller of two distant sites in one Nomad datacenter, which is no valid label", async () => {
    const cluster = new WithDatabaseHosts(
      [{ rttUs: { a: 20_000, b: 300 } }, { rttUs: {}, tag: "replica" }],
      ["a", "a", "a", "b", "b"].map((zone) => ({ zone })),
    );
    cluster.rttOf = (a, b) => (a.zone === b.zone ? { minUs: 100, p50Us: 150 } : { minUs: 20_000, p50Us: 20_000 });
    await cluster.start();
    expect(await cluster.passSeconds(0)).toMatch(ranksByHost(3, 3, 3, 1, 1));
    expect(cluster.status.warnings.join()).toMatch(/Cannot locate db-1.* there\. The clients in dc1 are far apart/);
  });

  test("changes only after ten minutes of full windows, and not as a failover", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    const target = cluster.keeper.targetOf("near-pg");
    cluster.databases[0].rttUs = IN_B;
    cluster.sent = 50;
    expect(await cluster.passSeconds(700)).toBe(A_IS_BEST);
    cluster.sent = 100;
    expect(await cluster.passSeconds(590)).toBe(A_IS_BEST);
    expect(await cluster.passSeconds(110)).toBe(B_IS_BEST);
    expect(cluster.keeper.targetOf("near-pg")).toEqual({
      ...target,
      targets: expect.any(Array),
      sides: new Map([
        ["node-1", "far"],
        ["node-2", "far"],
        ["node-3", "near"],
        ["node-4", "near"],
      ]),
    });
  });

  test("starts afresh with a new node ID", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    cluster.databases[0] = { rttUs: IN_B, id: "rebuilt" };
    expect(await cluster.passSeconds(110)).toBe(B_IS_BEST);
    expect(cluster.list?.hosts).toHaveLength(1);
  });

  test("outlasts noise, missing data and a new leader without a write", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    const put = jest.spyOn(cluster.kv, "kvPut");
    for (const rttUs of [{ a: 420, b: 400 }, { b: 750 }]) {
      cluster.databases[0].rttUs = rttUs;
      await cluster.start(700);
      expect([await cluster.passSeconds(0), cluster.status.problem]).toEqual([A_IS_BEST, undefined]);
    }
    expect(put.mock.calls.filter(([key]) => key.endsWith("target-hosts"))).toEqual([]);
  });

  test("keeps both nodes of its zone best while busy CPUs delay most of their probes", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    cluster.rttOf = (a, b) => (a.zone === b.zone ? { minUs: 100, p50Us: 4_000 } : { minUs: 500, p50Us: 4_400 });
    expect(await cluster.passSeconds(300)).toBe(A_IS_BEST);
  });

  test("stays while all sidecars of its site restart", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    for (const lacksSidecar of [true, false]) {
      for (const index of [0, 1]) cluster.change(index, { lacksSidecar });
      expect(await cluster.passSeconds(200)).toBe(A_IS_BEST);
    }
  });

  test.each([
    [{ a: 2, b: 2 }, IN_B, [2, 3]],
    [{ a: 2, b: 2, c: 2 }, { ...IN_A, c: 900 }, [0, 1]],
  ])("asks for no label in the zones %j while the clients of its own are down", async (zones, rttUs, lost) => {
    const cluster = await started([{ rttUs }], labelled(zones));
    for (const index of lost) cluster.change(index, { lacksSidecar: true, isDown: true });
    await cluster.passSeconds(60);
    expect(JSON.stringify(cluster.status)).toContain("while the nearest sidecars are down.");
    expect(JSON.stringify(cluster.status)).not.toMatch(/node_meta|Valid zones/);
  });

  test("passes to the successors of measurers that are gone", async () => {
    const cluster = await started([{ rttUs: IN_A }], labelled({ a: 4, b: 2 }));
    for (const index of [0, 1]) cluster.change(index, { lacksSidecar: true });
    await cluster.passSeconds(40);
    expect(cluster.list?.hosts[0]?.location).toMatchObject({ near: ["node-3", "node-4"], isClear: true });
  });

  test("comes with a warning if no site is near", async () => {
    expect((await started([{ rttUs: { a: 5_000, b: 5_500 } }])).status.warnings.join()).toContain(
      "in a zone without clients",
    );
  });

  test("is not guessed while a site has only old sidecars", async () => {
    const cluster = Object.assign(new WithDatabaseHosts([{ rttUs: IN_B }]), { oldSidecars: ["node-3", "node-4"] });
    expect((await cluster.start()).status.problem).toContain("no sidecar in b measures the distance");
  });

  test("is not taken from a sample of many hosts", async () => {
    const cluster = await started([{ rttUs: IN_A }, ...Array.from({ length: 11 }, () => ({ rttUs: IN_B }))]);
    expect([cluster.status.problem, cluster.list?.hosts.length]).toEqual([
      expect.stringContaining("too many hosts"),
      8,
    ]);
  });
});

describe("the first `policy put`", () => {
  async function put(host: DatabaseHost) {
    const cluster = await new WithDatabaseHosts([host]).start(1);
    const eligibility = async () => [
      { name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify({ ranks: [cluster.status] })) },
    ];
    const monoMs = () => cluster.time.monoMs();
    // The measurers take longer than the command waits for a problem to end.
    const sleep = async (ms: number) => {
      await (monoMs() < 100_000 ? cluster.time.pass(ms) : cluster.passSeconds(ms / 1_000));
    };
    await awaitRanks(
      { stored: { eligibility }, clock: { monoMs, sleep }, onProgress: () => {} },
      { name: "near-pg", hash: cluster.status.hash! },
    );
    return cluster.passSeconds(0);
  }

  test("waits for the location", async () => expect(await put({ rttUs: IN_B })).toBe(B_IS_BEST));

  test("names a host that one zone cannot reach, the line to add and the valid zones", () =>
    expect(put({ rttUs: { a: 750 } })).rejects.toThrow(
      /Cannot locate db-0 .* in b get no answer.*node_meta \{ zone = "ZONE" \}.*Valid zones: a, b\./,
    ));
});

describe("the list of hosts", () => {
  test.each<[Record<string, number>, number]>([
    [{ a: 6 }, 4],
    [{ a: 4, b: 1 }, 4],
    [{ a: 3, b: 3, c: 3 }, 6],
    [{ a: 2, b: 2, c: 2, d: 2, e: 2, f: 2, g: 2 }, 12],
  ])("has, for the zones %j, %d measurers", async (zones, count) => {
    const cluster = await new WithDatabaseHosts([{ rttUs: IN_A }], labelled(zones)).start(10);
    expect(cluster.list?.measurers).toHaveLength(count);
  });

  test("replaces a faulty measurer for good", async () => {
    const cluster = await started([{ rttUs: IN_A }], labelled({ a: 3, b: 2 }));
    for (const isLossy of [true, false]) {
      cluster.change(0, { isLossy });
      await cluster.passSeconds(30);
      expect(cluster.list?.measurers).toEqual(["node-2", "node-3", "node-4", "node-5"]);
    }
  });

  test("prefers the primary, and counts the replicas that it leaves out", async () => {
    const replica = { rttUs: IN_A, tag: "replica" };
    const cluster = await started([replica, ...Array.from({ length: 9 }, () => replica), { rttUs: IN_B }]);
    expect([await cluster.passSeconds(0), cluster.status.warnings]).toEqual([
      B_IS_BEST,
      [expect.stringContaining("does not monitor 3 of them.")],
    ]);
  });

  test("is deleted ten minutes after the last instance", async () => {
    const cluster = await started([{ rttUs: IN_A }]);
    cluster.databases.pop();
    await cluster.passSeconds(60);
    expect(cluster.list?.hosts).toMatchObject([{ isPaused: true, location: { isClear: true } }]);
    await cluster.passSeconds(600);
    expect(cluster.list).toBeUndefined();
  });

  test.each<[string, Partial<DatabaseHost>, Instance["unusable"], string[]]>([
    ["is silent", { isSilent: true }, "critical", ["node-down"]],
    ["is behind a firewall", { rttUs: {} }, "critical", ["node-down"]],
    ["still answers", {}, "critical", ["agent-down"]],
    ["is in maintenance", { isSilent: true }, "maintenance", []],
  ])("tells readers after 30 s of a failed host that %s", async (_, host, unusable, faults) => {
    const cluster = new WithDatabaseHosts([{ rttUs: IN_A, status: "failed", ...host }]);
    const consul = Object.assign(cluster.kv, { members: cluster.members, failedNodes: async () => consulRead([]) });
    const keeper = new HostKeeper(consul, async () => true);
    const read = async () => {
      const reader = new MissingReader({
        consul,
        clock: cluster.time,
        peerRecords: { members: await cluster.members() },
      });
      const missing = await reader.read([{ node: "db-0", nodeId: "id-0", address: "", datacenter: "dc1" }], "dc1", {});
      return missing.map(({ fault }) => fault.what);
    };
    for (const atMs of [0, 10_000, 20_000, 30_000]) {
      expect(await read()).toEqual([]);
      const nodes = cluster.resample(0);
      const view = { nodes, warned: new Map(), sites: sitesOf({ nodes, nowMs: NOW_MS }), atMs, nowMs: NOW_MS + atMs };
      const round = await keeper.beginRound("dc1", view, new AbortController().signal);
      await round.measure(new Map([["pg", [{ node: "db-0", unusable }]]]));
      await round.store();
      await cluster.passSeconds(10);
    }
    expect(await read()).toEqual(faults);
    // The host's return shows even if no leader updates the list.
    cluster.databases[0].status = "alive";
    expect(await read()).toEqual([]);
  });
});
