/** Follows traffic reports from a node's disk through KV to the bill: monthly totals, holes, keys, budget and pruning. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import * as fc from "fast-check";
import type { CatalogNode, Member, ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { streamOverGrpc } from "../../../../../src/api/client/grpc-call.js";
import { BillsDefinition } from "../../../../../src/api/messages/service-definition.js";
import { GrpcApi } from "../../../../../src/api/server/grpc-server.js";
import { statementName, type UsageRow, type UsageStatement } from "../../../../../src/beacon/proofs/usage-record.js";
import { pinKey, rotationKey, usagePrefix } from "../../../../../src/beacon/records/consul-documents.js";
import { rotationDocument } from "../../../../../src/beacon/records/rotation.js";
import { DAY_MS, HOUR_MS } from "../../../../../src/base/text/time-text.js";
import { ALLOW_LIST, allowListDocument, AllowListStore } from "../../../../../src/beacon/trust/allow-list.js";
import { formatPin } from "../../../../../src/beacon/trust/pins.js";
import { readStatementsFromFile } from "../../../../../src/cli/usage/usage-statements.js";
import type { SourceFlags } from "../../../../../src/cli/command/flags/flags.js";
import { readStatementsFromCluster } from "../../../../../src/cli/usage/usage-source.js";
import { type Dimension, usageDocument } from "../../../../../src/cli/usage/usage.js";
import { usageCsv } from "../../../../../src/cli/usage/usage-csv.js";
import { usageTable } from "../../../../../src/cli/usage/usage-table.js";
import { billCalls } from "../../../../../src/features/traffic/bill/calls.js";
import { summarizeMonth } from "../../../../../src/features/traffic/bill/month-summary.js";
import { MonthlyTotals } from "../../../../../src/features/traffic/bill/monthly-totals.js";
import { removeExpiredUsage } from "../../../../../src/features/traffic/bill/prune.js";
import {
  type BillQuery,
  readStoredUsage,
  type UsageStore,
} from "../../../../../src/features/traffic/bill/stored-usage.js";
import { type NodeUsage, VerifiedUsage } from "../../../../../src/features/traffic/bill/verify.js";
import { signAndVerify } from "../../../../../src/features/signed-series.js";
import { InheritedReports } from "../../../../../src/features/traffic/reports/inherited-reports.js";
import { TrafficReportPublisher } from "../../../../../src/features/traffic/reports/traffic-report-publisher.js";
import { removeDeadPins } from "../../../../../src/sidecar/watch/records/dead-records.js";
import { grpcOptions } from "../../../../harness/api-options.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { pinWithTerms } from "../../../../harness/pins.js";
import { identity } from "../../../../harness/records.js";
import { keyHex, rotation } from "../../../../harness/rotations.js";
import { row, statement } from "../../../../harness/usage.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const GB = 1e9;
const MARCH = Date.UTC(2027, 2);
const FEBRUARY = Date.UTC(2027, 1);
const hour = (n: number) => MARCH + n * HOUR_MS;
const iso = (n: number) => new Date(hour(n)).toISOString();
const PIPE = { columns: Infinity, color: false };
const fail = (...reasons: unknown[]) => {
  throw reasons.at(-1);
};

/** The job uploads a GB for $0.09. */
const upload = (fields: Partial<UsageRow> = {}): UsageRow => {
  const bytes = { bytesIn: 0, bytesOut: GB };
  return row({ ...bytes, priceMicroUsdPerGb: 90_000, destinations: [{ to: "internet", ...bytes }], ...fields });
};

class Consul extends KvStore {
  readonly catalog = new Set<string>();
  readonly servers = new Set<string>();
  readonly external = new Set<string>();
  readonly nomadClients = new Set<string>();
  readonly running = new Set<string>();
  readonly readKeys: string[] = [];
  nowMs = 0;

  override kvGet(key: string) {
    this.readKeys.push(key);
    return super.kvGet(key);
  }
  nodes = async () => this.#list<CatalogNode>(this.catalog);
  members = async () =>
    [...this.catalog]
      .filter((name) => !this.external.has(name))
      .map((name) => ({ name, ...(this.servers.has(name) && { serverId: `id-${name}` }) }) as Member);
  serviceInstances = async (service: string) =>
    this.#list<ServiceInstance>(service === "nomad-client" ? this.nomadClients : this.running);
  #list<T>(names: Set<string>) {
    const value = [...names].map((node) => ({ node, nodeId: `id-${node}`, serviceId: "ibrl-beacon", checks: [] }) as T);
    return { value, index: "1", lastContactMs: 0, knownLeader: true };
  }
}

let consul: Consul;
beforeEach(() => (consul = new Consul()));

/** The node keeps four periods in KV. */
class Node {
  readonly disk = new Map<string, Uint8Array>();
  publisher!: TrafficReportPublisher;
  bytesInKv = Infinity;
  epoch = 0;
  readonly #keys = new Set<string>();
  #previousHash: string | undefined;

  constructor(
    readonly name: string,
    public seed: number,
    public isOld = false,
  ) {
    consul.catalog.add(name);
    consul.running.add(name);
    this.restart();
  }

  get signing() {
    return { node: this.name, datacenter: "dc1", epoch: this.epoch, identity: identity(this.seed) };
  }

  isOwnKey(hex: string): boolean {
    return this.#keys.has(hex);
  }

  restart(): void {
    this.epoch += 1;
    const publicKey = keyHex(this.seed);
    this.#keys.add(publicKey);
    void consul.kvPut(pinKey("dc1", this.name), formatPin({ ...this.signing, publicKey, origin: "cluster" }));
    const clock = { nowMs: () => consul.nowMs, monoMs: () => consul.nowMs };
    const directory = { list: () => [...this.disk.keys()], read: (name: string) => this.disk.get(name) ?? null };
    this.publisher = new TrafficReportPublisher({
      consul,
      clock,
      publishIntervalMs: () => HOUR_MS,
      mayWrite: () => true,
      periodsInKv: () => 4,
      bytesInKv: () => this.bytesInKv,
      health: { up: () => {}, down: fail },
      inherited: new InheritedReports({ consul, clock, self: this, isClockWrong: () => false }),
      ...(!this.isOld && {
        months: new MonthlyTotals({ directory, self: this, clock, isClockWrong: () => false, onLeftOut: fail }),
      }),
    });
  }

  /** Reports each hour from `from` until before `to`, by default with one upload and a remainder of $0.02. */
  async report(from: number, to: number, fields: Partial<UsageStatement> = {}): Promise<this> {
    const remainder = [{ to: "other-zone" as const, bytesIn: GB, bytesOut: GB, priceMicroUsdPerGb: 10_000 }];
    for (let n = from; n < to; n++) {
      const report = statement(
        {
          node: this.name,
          epoch: this.epoch,
          periodStartMs: hour(n),
          periodMs: HOUR_MS,
          untilMs: hour(n + 1),
          rows: [upload()],
          ...(this.#previousHash !== undefined && { previousHash: this.#previousHash }),
          ...(!this.isOld && { remainder, uplinkMeteredMs: HOUR_MS }),
          ...fields,
        },
        identity(this.seed),
      );
      consul.nowMs = report.record.untilMs;
      this.#previousHash = report.hash;
      this.disk.set(statementName(report.record), report.sealed);
      this.publisher.enqueue(report);
      await this.publisher.publishDue(this.signing, new AbortController().signal);
    }
    return this;
  }

  leave(): void {
    consul.catalog.delete(this.name);
    consul.running.delete(this.name);
  }

  get stored() {
    return [...consul.entries.values()].filter(({ key }) => key.startsWith(usagePrefix("dc1", this.name)));
  }
}

function store(): UsageStore {
  const trust = { mode: "first-use" as const, lists: new AllowListStore(new Set()) };
  return { consul, datacenter: "dc1", trust, pins: [], nowMs: consul.nowMs };
}

async function read(range: Partial<BillQuery> = {}, reader: Partial<UsageStore> = {}) {
  const query: BillQuery = { fromMs: MARCH, toMs: 0, monthlyTotals: "if-needed", ...range };
  const all: NodeUsage[] = [];
  for await (const node of readStoredUsage({ ...store(), ...reader }, query)) all.push(node);
  const { statements, months, rejected } = all.reduce((verified, node) => verified.addNode(node), new VerifiedUsage());
  const assumedJobless = all.filter(({ isAssumedJobless }) => isAssumedJobless).map(({ node }) => node);
  const nodes = all
    .filter(({ isAssumedJobless }) => !isAssumedJobless)
    .map(({ node, datacenter, state }) => ({ node, datacenter, state }));
  const scope = { fromMs: query.fromMs, toMs: query.toMs, readAtMs: consul.nowMs, nodes, assumedJobless };
  return { statements, months, rejected, scope, rotations: all.flatMap(({ rotations }) => rotations) };
}

const bill = async (by: Dimension[], range: Partial<BillQuery> = {}, withRemainder = false) =>
  usageDocument(await read(range), by, [], consul.nowMs, { withRemainder });

describe("monthly totals", () => {
  test("have each hour once, in its own month, and every other hour is missing, whenever the sidecar restarts", async () => {
    const hours = fc.array(fc.constantFrom("runs", "runs", "restarts", "is down"), { minLength: 16, maxLength: 16 });
    const property = fc.property(hours, async (plan) => {
      consul = new Consul();
      const node = await new Node("a", 1).report(-9, -8);
      for (const [i, step] of plan.entries()) {
        if (step !== "runs") node.restart();
        if (step !== "is down") await node.report(i - 8, i - 7);
      }
      await node.report(8, 9);
      for (const [fromMs, toMs, steps] of [
        [FEBRUARY, MARCH, plan.slice(0, 8)],
        [MARCH, hour(9), plan.slice(8)],
      ] as const) {
        const counted = 1 + steps.filter((step) => step !== "is down").length;
        const { total, missing } = await bill(["job"], { fromMs, toMs }, true);
        expect(Number(total.amountUsd)).toBeCloseTo(counted * 0.11, 10);
        expect(missing.reduce((ms, { missingMs }) => ms + missingMs, 0)).toBe(toMs - fromMs - counted * HOUR_MS);
      }
    });
    await fc.assert(property, { seed: 1, numRuns: 12 });
  });

  test("are used only if the reports do not reach, and then replace their reads", async () => {
    const node = await new Node("a", 1).report(0, 4);
    expect(await bill(["period"])).toMatchObject({ months: [], rows: { length: 4 }, missing: [] });
    await node.report(4, 10);
    consul.readKeys.length = 0;
    expect((await bill(["period"])).rows).toMatchObject([
      { monthly: true, amountUsd: "0.81" },
      { period: iso(9), amountUsd: "0.09" },
    ]);
    expect(consul.readKeys.filter((key) => key.includes("/usage/"))).toHaveLength(2);
  });

  test("are filled from disk after an update, before which the node's hours are marked", async () => {
    const node = await new Node("a", 1, true).report(0, 10, { rows: [upload({ job: "backup/periodic-1803859200" })] });
    expect(await bill(["job"])).toMatchObject({
      rows: [{ job: "backup", amountUsd: "0.36", incomplete: true, earlierRelease: true }],
      missing: [{ nodes: ["a"], from: iso(0), until: iso(6), reason: "hours-only" }],
    });
    node.isOld = false;
    node.restart();
    await node.report(10, 11);
    expect(await bill(["node"])).toMatchObject({ total: { amountUsd: "0.99", incomplete: false }, missing: [] });
  });

  test("outlive the reports on disk, and expire after the next month", async () => {
    const node = await new Node("a", 1).report(-6, 6);
    node.disk.clear();
    node.restart();
    await node.report(6, 12);
    expect((await bill(["job"], { fromMs: FEBRUARY, toMs: MARCH })).total.amountUsd).toBe("0.54");
    await node.report(31 * 24, 31 * 24 + 2);
    expect(node.stored.flatMap(({ key }) => /month\.(\d+)/.exec(key)?.[1] ?? [])).toEqual(["202703", "202704"]);
  });

  test("keep the dollars of the other bytes if some had no price, in a field that release 0.6 does not read", async () => {
    const few = { bytesIn: 0, bytesOut: 700 };
    const { priceMicroUsdPerGb: _, ...unpriced } = upload({ ...few, destinations: [{ to: "internet", ...few }] });
    const node = await new Node("a", 1).report(0, 3, { rows: [unpriced, upload()] });
    node.restart();
    await node.report(3, 20);
    const document = await bill(["job"]);
    const expected = { amountUsd: null, pricedAmountUsd: "1.8", unpricedBytes: 2_100, incomplete: true };
    expect(document).toMatchObject({ rows: [expected], total: { monthly: true, ...expected } });
    expect(usageTable(document, PIPE)).toMatch(/\$1\.80\+ +2\.10 kB unpriced/);
    expect(usageCsv(document)).toMatch(/,1\.8,2100$/);
    expect((await summarizeMonth(store())).jobs).toMatchObject([{ usd: 1.8, incomplete: true }]);
  });

  test("are written again within an hour after Consul was restored from a snapshot", async () => {
    const node = await new Node("a", 1).report(-20, -12);
    const snapshot = node.stored;
    await node.report(-12, 8);
    for (const { key } of node.stored) await consul.kvDelete(key);
    for (const { key, value } of snapshot) await consul.kvPut(key, Buffer.from(value).toString());
    await node.report(8, 9);
    expect((await bill(["job"], { fromMs: FEBRUARY, toMs: MARCH })).total.amountUsd).toBe("1.8");
  });

  test("sum the cheapest jobs by namespace if there are too many, and say so if a job is selected", async () => {
    const rows = Array.from({ length: 60 }, (_, i) =>
      upload({ allocation: `${100 + i}`, job: `${i}`.padEnd(900, "x"), priceMicroUsdPerGb: 1_000 * (i + 1) }),
    );
    const node = await new Node("a", 1).report(0, 5, { rows });
    expect(node.stored.find(({ key }) => key.includes("month"))?.value.length).toBeLessThan(50_000);
    expect((await bill(["namespace"])).rows).toMatchObject([{ namespace: "default", amountUsd: "9.15" }]);
    expect((await bill(["job"])).rows.slice(0, 2)).toMatchObject([{ kind: "other-jobs" }, { amountUsd: "0.3" }]);
    expect(usageDocument(await read(), ["job"], [rows[0]!.job]).missing).toMatchObject([{ reason: "other-jobs" }]);
  });
});

describe("usageDocument", () => {
  const rows = [
    upload({ allocation: "1", job: "etl/dispatch-1-0a0a0a0a", parentJob: "etl", namespace: "data" }),
    upload({ allocation: "2", job: "etl/dispatch-2-0b0b0b0b", parentJob: "etl", namespace: "data" }),
    upload({
      allocation: "3",
      job: "etl",
      priceMicroUsdPerGb: 10_000,
      destinations: [{ to: "range", range: "db", bytesIn: 0, bytesOut: GB, isDefaultPrice: true }],
    }),
  ];

  test("groups by job, namespace and destination, and adds the remainder only if asked", async () => {
    await new Node("a", 1).report(0, 10, { rows });
    expect(usageTable(await bill(["job"], {}, true), PIPE).split("\n")).toEqual([
      "NAMESPACE  JOB               IN      OUT  AMOUNT  NOTE",
      "data       etl              0 B  20.0 GB   $1.80  -",
      "           (remainder)  10.0 GB  10.0 GB  $0.200  -",
      "default    etl              0 B  10.0 GB       -  price unset",
      "           total        10.0 GB  40.0 GB  $2.10*  price unset",
      expect.stringMatching(/^price unset: /),
      "The total includes a remainder of 20.0 GB ($0.200) that was counted for no job.",
      "Downloads were charged from: other-zone.",
    ]);
    expect(await bill(["destination"])).toMatchObject({
      rows: [
        { destination: "internet", pricePerGb: 0.09 },
        { destination: "db", amountUsd: "0.1", unsetPriceBytes: 10 * GB },
      ],
      total: { amountUsd: "1.9" },
      remainder: { isInTotal: false, amountUsd: "0.2" },
    });
    expect(await summarizeMonth(store())).toMatchObject({
      jobs: [{ usd: 1.8 }, { usd: null }],
      others: [{ isRemainder: true, usd: 0.2 }],
      total: { usd: 2.1, hasUnsetPrice: true },
    });
  });

  test("marks a job that was counted at its ports, but not a total whose remainder has the rest", async () => {
    await new Node("a", 1).report(0, 6, { rows: [upload({ portsOnly: true })] });
    const { rows: billed, total } = await bill(["job"], {}, true);
    expect([...billed, total].map(({ incomplete }) => incomplete)).toEqual([true, false, false]);
  });

  test("names each missing time and node in JSON, the table and CSV", async () => {
    (await new Node("gone", 2).report(0, 3)).leave();
    await new Node("stopped", 3).report(7, 9);
    consul.running.delete("stopped");
    consul.catalog.add("uncounted");
    const node = await new Node("a", 1).report(0, 9);
    await node.report(9, 10, { uplinkMeteredMs: HOUR_MS - 40_000 });
    const document = await bill(["node"], { fromMs: hour(2) });
    expect(document.missing).toMatchObject([
      { nodes: ["uncounted"], from: iso(2), until: iso(10), reason: "no-reports" },
      { nodes: ["a"], from: iso(2), until: iso(6), reason: "not-stored" },
      { nodes: ["stopped"], from: iso(9), until: iso(10), reason: "stopped" },
      { nodes: ["a"], from: iso(9), missingMs: 40_000, reason: "gap" },
      { nodes: ["gone"], from: iso(3), reason: "left" },
      { nodes: ["stopped"], until: iso(7), reason: "not-started" },
    ]);
    expect(document.rows.map(({ incomplete }) => incomplete)).toEqual([false, true, true]);
    expect(document.remainder?.incomplete).toBe(true);
    expect(usageTable(document, PIPE)).toMatch(/An amount with \+ .*a: 40 s between \S+ 09:00:00 and \S+ 10:00:00/s);
    for (const text of [usageTable(document, PIPE), usageCsv(document)])
      expect(text).toContain("a: 2027-03-01 02:00:00 to 2027-03-01 06:00:00");
    // The total reaches beyond this range, so it cannot stand in for the expired reports.
    expect(usageCsv(await bill(["job"], { node: "a", toMs: hour(5) }))).toMatch(
      /,missing,priced_amount_usd,unpriced_bytes\r\n,+a: .* 05:00:00/,
    );
  });

  test.each([DAY_MS, 1_000, 9 * DAY_MS])(
    "advises a range that works if one ends %d ms before the month does",
    async (earlyMs) => {
      await new Node("a", 1).report(-26, 6);
      const text = usageTable(await bill(["job"], { fromMs: FEBRUARY + HOUR_MS, toMs: MARCH - earlyMs }), PIPE);
      expect(text).not.toContain("No traffic");
      const [, since = "", until = ""] = /Try --since (\S+) --until (\S+)\./.exec(text) ?? [];
      expect((await bill(["job"], { fromMs: Date.parse(since), toMs: Date.parse(until) })).total.amountUsd).toBe(
        "2.34",
      );
    },
  );

  test.each<[string, (node: Node) => unknown, boolean[]]>([
    ["a node that has left", (node) => node.leave(), [false, false, false, false]],
    ["a member without a sidecar", () => consul.catalog.add("c"), [false, false, false, true]],
    ["a gap", (node) => node.report(6, 7, { uplinkMeteredMs: 1 }), [false, true, true, true]],
    ["a reinstalled node", () => new Node("a", 3).report(6, 7), [false, true, true, true]],
  ])("marks the same amounts as the web UI after %s", async (_, happen, expected) => {
    await new Node("b", 2).report(0, 7, { rows: [upload({ job: "dear", priceMicroUsdPerGb: 900_000 })] });
    await happen(await new Node("a", 1).report(0, 6));
    const table = await bill(["job"], {}, true);
    const page = await summarizeMonth(store());
    for (const amounts of [
      [...table.rows, table.total],
      [...page.jobs, ...page.others, page.total],
    ])
      expect(amounts.map(({ incomplete }) => incomplete)).toEqual(expected);
  });

  test("says that a range of ten minutes is too short for a report", async () => {
    await new Node("a", 1).report(0, 10);
    expect(usageTable(await bill(["job"], { fromMs: hour(10) - 600_000 }), PIPE)).toContain("Try --since 1h");
  });

  test("matches its schema, and gives the same bill from a file, even if the file repeats a total", async () => {
    consul.catalog.add("uncounted");
    await new Node("a", 1).report(1, 10, { rows });
    const document = await bill(["job"]);
    const ajv = new Ajv2020({ strict: true, allowUnionTypes: true, formats: { "date-time": true } });
    const validate = ajv.compile(JSON.parse(readFileSync("schemas/cluster-usage.schema.json", "utf8")) as object);
    expect([validate(document), validate.errors]).toEqual([true, null]);
    const directory = tempDir("bill-");
    const path = join(directory, "bill.json");
    writeFileSync(path, JSON.stringify({ ...document, months: [...document.months, ...document.months] }));
    const saved = async (seed: number) =>
      usageDocument(await readStatementsFromFile(path, new Set([keyHex(seed)]), { fromMs: 0, toMs: 0 }), ["job"], []);
    expect(await saved(1)).toMatchObject({ rows: document.rows, missing: document.missing });
    expect(await saved(2)).toMatchObject({ rows: [], rejected: { length: 3 } });
  });
});

describe("billCalls", () => {
  test("sends a node that is assumed to run no jobs to this command, but not to that of release 0.8", async () => {
    await new Node("a", 1).report(0, 3);
    consul.catalog.add("server");
    consul.servers.add("server");
    const api = new GrpcApi(grpcOptions({ calls: [billCalls(store)] }));
    const address = `127.0.0.1:${(await api.start()).port}`;
    try {
      const flags = { "grpc-addr": address } as SourceFlags;
      const { scope } = await readStatementsFromCluster(flags, { fromMs: MARCH, toMs: 0, monthlyTotals: "never" });
      expect(scope).toMatchObject({ nodes: [{ node: "a" }], assumedJobless: ["server"] });

      const limits = { maxBytes: 1_000_000, firstMs: 30_000 };
      const sentToEarlierCommand: unknown[] = [];
      for await (const { node } of streamOverGrpc(BillsDefinition.Read, {}, { address }, limits))
        sentToEarlierCommand.push(node);
      expect(sentToEarlierCommand).toEqual(["a"]);
    } finally {
      await api.close(0);
    }
  });
});

describe("readStoredUsage", () => {
  const pinServer = () =>
    consul.kvPut(
      pinKey("dc1", "server"),
      formatPin({ node: "server", datacenter: "dc1", publicKey: keyHex(5), origin: "cluster" }),
    );

  test.each<[string, string[], () => unknown, string[]]>([
    ["no node without jobs", ["a"], () => {}, []],
    ["a Nomad client without a sidecar, also on a server", ["a", "server"], () => {}, ["server"]],
    ["each of Consul's clients if Nomad's are not visible", [], () => {}, ["database"]],
    ["a server whose sidecar does not count", ["a"], () => consul.running.add("server"), ["server"]],
    ["a server that once had a sidecar", ["a"], pinServer, ["server"]],
    ["each node with an ID in another datacenter", [], () => consul.servers.clear(), ["database", "rds", "server"]],
  ])("expects reports from %s", async (_, nomadClients, happen, expected) => {
    await new Node("a", 1).report(0, 3);
    for (const node of ["server", "database", "rds"]) consul.catalog.add(node);
    consul.servers.add("server");
    consul.external.add("rds");
    for (const node of nomadClients) consul.nomadClients.add(node);
    await happen();
    const { missing, total } = await bill(["job"]);
    expect(missing.flatMap(({ nodes }) => nodes)).toEqual(expected);
    for (const { incomplete } of [total, (await summarizeMonth(store())).total])
      expect(incomplete).toBe(expected.length > 0);
  });

  test.each([
    { nomadClients: ["a"], leftOut: [], note: "The total is complete." },
    { nomadClients: [], leftOut: ["server"], note: "left out: server." },
  ])("says $note if Consul shows the Nomad clients $nomadClients", async ({ nomadClients, leftOut, note }) => {
    await new Node("a", 1).report(0, 3);
    consul.catalog.add("server").add("rds");
    consul.servers.add("server");
    consul.external.add("rds");
    for (const node of nomadClients) consul.nomadClients.add(node);
    const document = await bill(["job"]);
    const path = join(tempDir("ibrl-bill-"), "export.json");
    writeFileSync(path, JSON.stringify(document));
    const exported = await readStatementsFromFile(path, new Set([keyHex(1)]), { fromMs: 0, toMs: 0 });
    for (const each of [document, usageDocument(exported, ["job"], [])])
      expect(usageTable(each, PIPE).match(/The total is complete\.|left out: .*?\./g)).toEqual([note]);
    expect(await summarizeMonth(store())).toMatchObject({ assumedJobless: leftOut, missing: [] });
  });

  test("verifies a departed node's earlier key by its rotation, and only by a key that the reader trusts", async () => {
    const node = await new Node("a", 1).report(-6, 3);
    const step = rotation(1, 2, 2, "a");
    await consul.kvPut(rotationKey(step), JSON.stringify(rotationDocument(step)));
    node.seed = 2;
    node.restart();
    (await node.report(3, 9)).leave();
    consul.catalog.add("server");
    const amount = async (reader: Partial<UsageStore>) =>
      usageDocument(await read({ fromMs: FEBRUARY }, reader), [], []).total.amountUsd;
    const allowing = (name: string, seed: number) => {
      const lists = new AllowListStore(new Set([keyHex(9)]));
      const list = { datacenter: "dc1", serial: 1, issuedAtMs: 0, nodes: [{ node: name, publicKey: keyHex(seed) }] };
      const signed = signAndVerify({ title: "list", purpose: ALLOW_LIST }, list, {
        ...node.signing,
        identity: identity(9),
      });
      lists.offer(Buffer.from(allowListDocument(signed)), "dc1");
      return { trust: { mode: "allow-list" as const, lists } };
    };
    for (const reader of [{}, allowing("a", 1), allowing("a", 2)]) expect(await amount(reader)).toBe("1.35");
    const pins = [{ node: "a", datacenter: "dc1", publicKey: keyHex(3), origin: "cluster" as const }];
    for (const reader of [{ pins }, allowing("a", 3), allowing("b", 2)]) expect(await amount(reader)).toBe("0");
  });

  test("names the total of a reinstalled node's former key, and still reads the new key's reports", async () => {
    await new Node("a", 1).report(0, 6);
    await new Node("a", 2).report(6, 8);
    expect(await bill(["job"])).toMatchObject({
      rows: [{ incomplete: true }],
      total: { amountUsd: "0.18", incomplete: true },
      rejected: [{ name: expect.stringContaining("month.202703") as string }],
    });
  });
});

describe("a bill with a reused name", () => {
  /** Starts the machine with this seed as node a. Each predecessor is a seed and the hour of its replacement. */
  async function takeName(seed: number, ...earlier: [seed: number, hour: number][]): Promise<Node> {
    const node = new Node("a", seed);
    const predecessors = earlier.map(([one, n]) => ({ publicKey: keyHex(one), untilMs: hour(n) }));
    await consul.kvPut(pinKey("dc1", "a"), formatPin(pinWithTerms("a", seed, { nodeId: `id-${seed}`, predecessors })));
    return node;
  }

  /** The first machine uploads in 7 hours and the second in 8. They share the hour 6. */
  async function replaceWithinAnHour(): Promise<Node> {
    const first = await (await takeName(1)).report(0, 6);
    await first.report(6, 7, { untilMs: hour(6.25), uplinkMeteredMs: HOUR_MS / 4 });
    await first.publisher.flush(first.signing);
    const second = await takeName(2, [1, 6.5]);
    await second.report(6, 7, { uplinkSinceMs: hour(6.5), uplinkMeteredMs: HOUR_MS / 2 });
    return second.report(7, 14);
  }
  const BOTH = { total: { bytesOut: 15 * GB }, rejected: [], broken: [] };

  test("adds up both machines, also in the hour that they share", async () => {
    await replaceWithinAnHour();
    const missing = [{ nodes: ["a"], from: iso(6.25), until: iso(6.5), reason: "left" }];
    expect(await bill(["node"])).toMatchObject({ ...BOTH, missing });
    expect((await summarizeMonth(store())).jobs).toMatchObject([{ bytes: 15 * GB }]);
  });

  test("adds up three machines within one hour", async () => {
    await (await takeName(1)).report(0, 1);
    await (await takeName(2, [1, 0.3])).report(0, 1);
    await (await takeName(3, [1, 0.3], [2, 0.6])).report(0, 1);
    expect(await bill(["period"])).toMatchObject({ rows: [{ bytesOut: 3 * GB }], rejected: [], broken: [] });
  });

  test("is the same through a sidecar, and from a file with the present owner's key", async () => {
    await replaceWithinAnHour();
    const api = new GrpcApi(grpcOptions({ calls: [billCalls(store)] }));
    const flags = { "grpc-addr": `127.0.0.1:${(await api.start()).port}` } as SourceFlags;
    const query: BillQuery = { fromMs: MARCH, toMs: 0, monthlyTotals: "if-needed" };
    const document = usageDocument(await readStatementsFromCluster(flags, query), [], []);
    await api.close(0);
    const path = join(tempDir("bill-"), "bill.json");
    writeFileSync(path, JSON.stringify(document));
    const saved = async (...seeds: number[]) =>
      usageDocument(await readStatementsFromFile(path, new Set(seeds.map((seed) => keyHex(seed))), query), [], []);
    expect([document, await saved(2), await saved(1, 2)]).toMatchObject([BOTH, BOTH, BOTH]);
    expect((await saved(3)).rows).toEqual([]);
  });

  test("counts a predecessor that rotated its key, and keeps last month complete", async () => {
    const first = await (await takeName(1)).report(-9, -5);
    const step = rotation(1, 2, 2, "a");
    await consul.kvPut(rotationKey(step), JSON.stringify(rotationDocument(step)));
    first.seed = 2;
    first.restart();
    await first.report(-5, -3);
    await (await takeName(3, [2, 50])).report(50, 56);
    expect(await bill(["job"], { fromMs: FEBRUARY, toMs: MARCH })).toMatchObject({
      total: { bytesOut: 6 * GB, incomplete: false },
      rejected: [],
    });
  });

  test("rejects a key that the owner does not name, and a predecessor's later periods", async () => {
    await (await takeName(1)).report(0, 1);
    await (await takeName(2)).report(3, 4);
    await (await takeName(3, [2, 2])).report(4, 5);
    expect(await bill(["job"])).toMatchObject({ total: { bytesOut: GB, incomplete: true }, rejected: { length: 2 } });
  });

  test("stays whole while the successor expires the inherited reports", async () => {
    const second = await replaceWithinAnHour();
    const inheritedAfter = async (days: number) => {
      await second.report(days * 24, days * 24 + 1, { rows: [] });
      return second.stored.filter(({ key }) => key.includes("-0.")).length;
    };
    expect([await inheritedAfter(6), await inheritedAfter(8)]).toEqual([4, 1]);
    expect(await bill(["job"])).toMatchObject(BOTH);
    expect(await inheritedAfter(61)).toBe(0);
  });

  test("stays whole when both machines have left and are pruned", async () => {
    const second = await replaceWithinAnHour();
    second.leave();
    consul.catalog.add("server");
    await removeExpiredUsage(consul, { datacenter: "dc1", nowMs: MARCH + 9 * DAY_MS });
    expect(second.stored).toHaveLength(4);
    expect(await bill(["job"])).toMatchObject(BOTH);
  });
});

describe("TrafficReportPublisher", () => {
  test.each([
    [1_900, 2],
    [2_500, 3],
    [9_000, 4],
  ])("keeps within %d bytes with %d periods, and the month stays whole", async (bytes, periods) => {
    const node = new Node("a", 1);
    node.bytesInKv = bytes;
    await node.report(0, 10);
    expect(node.stored.reduce((sum, { value }) => sum + value.length, 0)).toBeLessThanOrEqual(bytes);
    expect(node.stored).toHaveLength(periods + 1);
    expect((await bill(["job"])).total.amountUsd).toBe("0.9");
  });

  test("writes the last counts at shutdown, although they are not due", async () => {
    const node = await new Node("a", 1).report(0, 1, { untilMs: hour(0.1) });
    await node.report(0, 1, { untilMs: hour(0.2), rows: [upload({ priceMicroUsdPerGb: 500_000 })] });
    expect((await bill(["job"])).total.amountUsd).toBe("0.09");
    await node.publisher.flush(node.signing);
    expect((await bill(["job"])).total.amountUsd).toBe("0.5");
  });
});

describe("removeExpiredUsage", () => {
  test("keeps a departed node's bill and pin until the next month has ended", async () => {
    const gone = await new Node("gone", 1).report(0, 10);
    const old = await new Node("old", 2, true).report(0, 10);
    const member = await new Node("member", 3).report(0, 10);
    for (const node of [gone, old]) node.leave();
    const prune = async (days: number, dryRun = false) => {
      await removeExpiredUsage(consul, { datacenter: "dc1", nowMs: MARCH + days * DAY_MS, dryRun });
      const { removed } = await removeDeadPins(consul, { datacenter: "dc1" });
      return [...[gone, old, member].map(({ stored }) => stored.length), ...removed];
    };
    expect(await prune(6)).toEqual([5, 4, 5]);
    expect(await prune(99, true)).toEqual([5, 4, 5]);
    expect(await prune(60.9)).toEqual([2, 4, 5]);
    expect((await bill(["job"])).total.amountUsd).toBe("2.16");
    expect(await prune(61)).toEqual([0, 0, 5, "gone", "old"]);
  });
});
