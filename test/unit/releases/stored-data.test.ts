/**
 * Opens every file and KV key that earlier releases have stored with today's readers. The known values are those that
 * test/harness/make-release-fixture.ts gave to the release. If a case fails, an update would lose users' data, so change
 * the product and never the fixture.
 */
import { readdirSync } from "node:fs";
import { basename, join } from "node:path";
import { gunzipSync } from "node:zlib";
import { jest } from "@jest/globals";
import { merkleRoot } from "../../../src/base/merkle.js";
import { verifyProofFileOrThrow } from "../../../src/beacon/proofs/proof-file.js";
import { PROOF, PROOF_AGGREGATE } from "../../../src/beacon/proofs/proof-record.js";
import { statementName, type UsageStatement } from "../../../src/beacon/proofs/usage-record.js";
import { parseExport, reputationHash, verifyExport } from "../../../src/beacon/quality/reputation-document.js";
import { reputationsFrom } from "../../../src/beacon/quality/reputation.js";
import * as kv from "../../../src/beacon/records/consul-documents.js";
import { type Signed, STATE, verifyRecord, verifyStatement } from "../../../src/beacon/records/envelope.js";
import { digestPrefix, hashPeerName, parseDigests } from "../../../src/beacon/records/record-digest.js";
import { DEFAULT_SKEW_MS } from "../../../src/beacon/records/record.js";
import type { Rejection } from "../../../src/beacon/records/rejection.js";
import { storedRotation, verifyRotation } from "../../../src/beacon/records/rotation.js";
import { decodeSilence, silencesPrefix } from "../../../src/beacon/silence-codec.js";
import { verifyAllowList } from "../../../src/beacon/trust/allow-list.js";
import { parsePin } from "../../../src/beacon/trust/pins.js";
import { readDecisionFile } from "../../../src/cli/placement/decisions/stored-decision.js";
import { readStatementsFromFile, readStatementsFromStateDir } from "../../../src/cli/usage/usage-statements.js";
import { EARLIER_DEFAULTS_FILE, withEarlierDefaults } from "../../../src/features/stored-defaults.js";
import { leaseKey, listPrefix, verifyIncident, verifyLease } from "../../../src/features/incidents/store/documents.js";
import { clientsKey } from "../../../src/features/incidents/store/roster-keeper.js";
import { ReservationStore } from "../../../src/features/pinned-workloads/choose/reservations.js";
import { StopClaims } from "../../../src/features/pinned-workloads/job/stop-claims.js";
import {
  LAST_POLICY_HASH_FILE,
  wasLastClusterPolicy,
} from "../../../src/features/placement/policies/last-policy-hash.js";
import { leaderLockKey, parseLeaderLock } from "../../../src/features/placement/leader/leader-lock.js";
import { ledgerKey } from "../../../src/features/placement/leader/ledger-key.js";
import { pauseKey, readPauseEnd } from "../../../src/features/placement/leader/pause.js";
import { pauseEventsIn, pauseHistoryKey } from "../../../src/features/placement/leader/pause-history.js";
import { DECISION_LIST_FILE, readDecisionList } from "../../../src/features/placement/policies/decision-list.js";
import {
  failoverLines,
  failoversKey,
  parseFailovers,
} from "../../../src/features/placement/targets/stored-failovers.js";
import { readRoot, RUN_LOGS, SeriesDirectory, TRAFFIC_REPORTS } from "../../../src/features/signed-series.js";
import { movesOf } from "../../../src/features/steering/api/placement/moves.js";
import { actionsOf, encodeLedger, type Ledger, parseLedger } from "../../../src/features/steering/ledger.js";
import { noticesKey, readNotices } from "../../../src/features/steering/notices/stored-notices.js";
import { readRebalancing, rebalancingKey } from "../../../src/features/steering/notices/stored-rebalancing.js";
import { goalNamed } from "../../../src/features/steering/planner/goals.js";
import { readWrittenPolicies } from "../../../src/features/steering/ranks/policies/written-policies.js";
import { TargetHistory, targetHistoryKey } from "../../../src/features/steering/ranks/target-history.js";
import { withArchive } from "../../../src/features/steering/round/history.js";
import { VerifiedUsage } from "../../../src/features/traffic/bill/verify.js";
import { verifyAndSummarizeDecision, verifyDecision } from "../../../src/policy/decision/decision-document.js";
import type { DecisionRecord } from "../../../src/policy/decision/decision-record.js";
import { replay } from "../../../src/policy/decision/replay.js";
import { readPolicy } from "../../../src/policy/file/policy-file.js";
import { policyBytesKey, policyHash, policyNameKey, verifyStoredPolicy } from "../../../src/policy/stored-policy.js";
import { EPOCH_FILE, readEpoch } from "../../../src/sidecar/disk/epoch.js";
import { OBSERVATION_FILE, readObservations } from "../../../src/sidecar/disk/observation-file.js";
import { PIN_FILE, readPins } from "../../../src/sidecar/disk/pin-file.js";
import { readOwnRotations, ROTATIONS_FILE } from "../../../src/sidecar/disk/rotation-files.js";
import { HISTORY_FILE, readHistory } from "../../../src/sidecar/probe/links/history-file.js";
import { HISTORY_STEP_MS, LinkHistory } from "../../../src/sidecar/probe/links/link-history.js";
import { readUptimeLog, UPTIME_FILE } from "../../../src/sidecar/probe/links/uptime-file.js";
import { readRoster, rosterKey } from "../../../src/sidecar/view/roster.js";
import { ALLOW_LIST_FILE } from "../../../src/sidecar/watch/trust/allow-list-watch.js";
import {
  KEY_NUMBERS,
  LEDGER_GOALS,
  movesIn,
  publicKeyOf,
  RELEASE_FIXTURES,
  type StoredLedger,
} from "../../harness/release-fixtures.js";
import { Fixture } from "./fixture.js";

/** A name that ends in a slash claims everything below it. The check gets the name of one file or key. */
type Reader = [claims: string, check: (fixture: Fixture, name: string) => void | Promise<void>];

const DC = "dc1";
const KEYS = { "node-1": publicKeyOf(KEY_NUMBERS.rotated), "node-2": publicKeyOf(2), "node-3": publicKeyOf(3) };
const NODES = Object.keys(KEYS) as (keyof typeof KEYS)[];
const TRUSTED = new Set([KEYS["node-1"]]);
const ROTATION = { node: "node-1", oldKey: publicKeyOf(1), newKey: KEYS["node-1"], epoch: 2 };
const ALL_TIME = { fromMs: 0, toMs: 0 };
const signal = new AbortController().signal;

const STATE_FILES: Reader[] = [
  [EPOCH_FILE, ({ stateDir }) => expect(readEpoch(stateDir)).toBe(2)],
  [ROTATIONS_FILE, ({ stateDir }) => expect(readOwnRotations(stateDir)).toMatchObject([ROTATION])],
  [PIN_FILE, ({ stateDir }) => expect(keysByNode(readPins(stateDir))).toEqual(KEYS)],
  [ALLOW_LIST_FILE, (fixture, name) => expectAllowList(fixture.file(name))],
  [
    OBSERVATION_FILE,
    ({ stateDir }) => expect(readObservations(stateDir).observations.map(({ peer }) => peer)).toContain("node-2"),
  ],
  [HISTORY_FILE, expectLinkHistories],
  [
    UPTIME_FILE,
    ({ stateDir, capturedAtMs }) => {
      const history = readUptimeLog(stateDir).byNode.get("node-2");
      expect(history?.keyId).toBe(KEYS["node-2"].slice(0, 16));
      expect(history?.days.map(([day]) => day)).toContain(Math.floor(capturedAtMs / 86_400_000));
    },
  ],
  [
    EARLIER_DEFAULTS_FILE,
    ({ stateDir }) => {
      // Without the file, the traffic reports would count as a sign that the host relies on the default of 0.1.
      const settings = { stateDir, defaults: new Set(["traffic-meter"]), bandwidthTestMb: 0, countTraffic: false };
      expect(withEarlierDefaults(settings, { info: () => {} }).countTraffic).toBe(false);
    },
  ],
  [
    LAST_POLICY_HASH_FILE,
    (fixture) => {
      const hashes = [storedPolicy(fixture, "stored").hash, "another"];
      expect(hashes.map((hash) => wasLastClusterPolicy(fixture.stateDir, hash))).toEqual([true, false]);
    },
  ],
  // This cache of release 0.1 holds nothing of the user's, and has no reader.
  ["checked-keys", () => {}],
  [DECISION_LIST_FILE, ({ stateDir, job }) => expect(readDecisionList(stateDir)).toMatchObject([{ job }])],
  [
    `${RUN_LOGS.directory}/root.json`,
    ({ stateDir }) => {
      const { sealed, leaves } = present(readRoot(stateDir));
      const root = Buffer.from(merkleRoot(leaves.map((leaf) => Buffer.from(leaf, "hex")))).toString("hex");
      expect(accepted(verifyStatement(PROOF_AGGREGATE, sealed)).signed.record).toMatchObject({ count: 1, root });
    },
  ],
  [
    `${RUN_LOGS.directory}/`,
    ({ stateDir, job }, name) => {
      const allocation = basename(name, RUN_LOGS.extension);
      const { segments } = present(new SeriesDirectory(stateDir, RUN_LOGS).read(allocation));
      expect(segments).not.toEqual([]);
      for (const sealed of segments)
        expect(accepted(verifyStatement(PROOF, sealed)).signed.record).toMatchObject({ allocation, job });
    },
  ],
  [
    `${TRAFFIC_REPORTS.directory}/`,
    (fixture, name) => {
      const { statements, rejected } = readStatementsFromStateDir(fixture.stateDir, ALL_TIME);
      expect(rejected).toEqual([]);
      expect(statements.map(({ record }) => statementName(record))).toContain(basename(name));
      expectWorkloadBilled(fixture, statements);
    },
  ],
];

const EXPORTS: Reader[] = [
  ["operator.pem.list", (fixture, name) => expectAllowList(fixture.file(name))],
  [
    "records.json",
    (fixture, name) => {
      const exported = parseExport(fixture.json(name));
      const records = verifyExport(exported, DEFAULT_SKEW_MS);
      expect(Object.fromEntries(records.states.map(({ record, key }) => [record.node, key.hex]))).toEqual(KEYS);
      expect(reputationHash(reputationsFrom(records))).toBe(exported.servedSha256);
    },
  ],
  [
    "usage.json",
    async (fixture, name) => {
      const { statements, rejected } = await readStatementsFromFile(join(fixture.directory, name), TRUSTED, ALL_TIME);
      expect(rejected).toEqual([]);
      expectWorkloadBilled(fixture, statements);
    },
  ],
  [
    "decision.json",
    async (fixture, name) => expectDecision(fixture, (await readDecisionFile(join(fixture.directory, name))).signed),
  ],
  [
    "run-record.json",
    (fixture, name) => {
      const chains = verifyProofFileOrThrow(fixture.json(name), TRUSTED, verifyAndSummarizeDecision);
      expect(chains).toMatchObject([{ last: { record: { job: fixture.job } }, decision: { place: 1 } }]);
    },
  ],
];

const NODE_KEYS = NODES.flatMap((node): Reader[] => [
  [
    kv.pinKey(DC, node),
    (fixture, key) =>
      expect(parsePin(fixture.value(key).toString(), { node, datacenter: DC })?.publicKey).toBe(KEYS[node]),
  ],
  [
    kv.stateKey(node),
    (fixture, key) => {
      const document = present(kv.parseSignedDocument(fixture.value(key)));
      const context = { node, datacenter: DC, nowMs: fixture.capturedAtMs };
      const { verified } = accepted(verifyRecord(STATE, document.sealed, context));
      expect(verified.key.hex).toBe(KEYS[node]);
      expect(verified.record.workloads?.map(({ job }) => job) ?? []).toEqual(node === "node-1" ? [fixture.job] : []);
      expect(kv.stateMatchesReadableCopy(document, verified)).toBe(true);
    },
  ],
  [
    digestPrefix(node),
    ({ keys }, key) => {
      const digest = parseDigests(keys).get(node);
      expect(digest?.keyId).toBe(KEYS[node].slice(0, 16));
      if (key.includes("faults")) expect(digest?.faults).toContain(hashPeerName("node-3"));
    },
  ],
]);

const RECORD_KEYS: Reader[] = [
  [kv.allowListKey(DC), (fixture, key) => expectAllowList(fixture.value(key))],
  [
    kv.rotationsPrefix(DC),
    (fixture, key) => {
      const { rotation } = accepted(verifyRotation(storedRotation.read(JSON.parse(fixture.value(key).toString()))));
      expect(rotation).toMatchObject(ROTATION);
      expect(kv.rotationKey(rotation)).toBe(key);
    },
  ],
  [
    kv.proofRootKey("node-1"),
    (fixture, key) => {
      const { sealed } = present(kv.parseSignedDocument(fixture.value(key)));
      expect(accepted(verifyStatement(PROOF_AGGREGATE, sealed)).signed.record).toMatchObject({ count: 1 });
    },
  ],
  [
    kv.usagePrefix(DC, "node-1"),
    (fixture, key) => {
      const { statements, months, rejected } = new VerifiedUsage().addNode({
        node: "node-1",
        datacenter: DC,
        state: "running",
        trustedKey: KEYS["node-1"],
        rotations: readOwnRotations(fixture.stateDir),
        documents: [{ name: key, value: fixture.value(key) }],
      });
      expect(rejected).toEqual([]);
      if (months.length === 0) return expect(statements).toMatchObject([{ record: { periodMs: 30_000 } }]);
      const rows = months.flatMap(({ record }) => record.rows);
      expect(rows.map(({ job }) => job)).toContain(fixture.job);
      // The node's price is 0.05 USD per GB.
      const charge = present(rows.flatMap(({ charges }) => charges).find(({ bytesOut }) => bytesOut >= 100_000));
      expect(charge.amountFemtoUsd).toBe(BigInt(charge.bytesOut) * 50_000n);
    },
  ],
  [
    silencesPrefix(DC),
    (fixture, key) => {
      const text = fixture.value(key).toString();
      expect(decodeSilence(text)).toMatchObject(
        text.includes("ulimit")
          ? { kind: "too-busy", reason: "low ulimit" }
          : { kind: "slow", upTo: 200_000, reason: "new cable" },
      );
    },
  ],
  [
    listPrefix(DC),
    (fixture, key) => {
      const { finding } = present(verifyIncident(key, fixture.value(key))).record.incident;
      // Release 0.16 stores a lack of sockets with the kind `too-busy`.
      const [kind, node] = fixture.value(key).includes("descriptors") ? ["no-sockets", "node-2"] : ["loss", "node-3"];
      expect(finding).toMatchObject({ kind, nodes: expect.arrayContaining([node]) });
    },
  ],
  [leaseKey(DC), (fixture, key) => expect(NODES).toContain(verifyLease(key, fixture.value(key))?.record.node)],
  [
    rosterKey(DC),
    async (fixture) =>
      expect(await readRoster(await fixture.consul(), DC)).toMatchObject({ voters: 1, servers: [{ node: "node-1" }] }),
  ],
  // The writer of incidents splits this value into lines, and has no other reader for it.
  [clientsKey(DC), (fixture, key) => expect(fixture.value(key).toString()).toBe("node-2\nnode-3")],
];

const PLACEMENT_KEYS: Reader[] = [
  [
    kv.POLICY_NAMES_PREFIX,
    (fixture, key) => expect(fixture.keys).toContain(policyBytesKey(storedPolicy(fixture, basename(key)).hash)),
  ],
  [
    kv.POLICY_BYTES_PREFIX,
    (fixture, key) => {
      expect(policyBytesKey(policyHash(fixture.value(key)))).toBe(key);
      const name = expect.stringMatching(/^(permissive|by-db)$/) as string;
      expect(readPolicy(fixture.value(key))).toMatchObject({ ok: true, file: { policy: { name } } });
    },
  ],
  [
    kv.DECISIONS_PREFIX,
    (fixture, key) => expectDecision(fixture, accepted(verifyDecision(basename(key), fixture.value(key))).signed),
  ],
  [leaderLockKey(DC), (fixture, key) => expect(parseLeaderLock(fixture.value(key))?.node).toBe("node-1")],
  [
    ledgerKey(DC),
    (fixture, key) => expect(parseLedger(key, fixture.value(key)).notes).toMatchObject([{ node: "node-3" }]),
  ],
  [
    noticesKey(DC),
    async (fixture) =>
      expect((await readNotices(await fixture.consul(), DC)).notices.provenPolicies).toEqual(["by-db"]),
  ],
  [
    `${kv.placementPrefix(DC)}ranks`,
    async (fixture) => expect((await readWrittenPolicies(await fixture.consul(), DC, signal)).names).toEqual(["by-db"]),
  ],
  [
    targetHistoryKey(DC),
    async (fixture) => {
      const resumeFrom = jest.fn();
      const history = new TargetHistory({
        consul: await fixture.consul(),
        dns: { resumeFrom },
        stillLeads: async () => true,
        clock: { nowMs: () => fixture.capturedAtMs, monoMs: () => 0 },
        logger: { warn: () => {} },
      });
      await history.load(DC, signal);
      // The primary had just moved from node-2 to node-1.
      const moves = history.of("by-db");
      expect(resumeFrom.mock.calls).toMatchObject([["db[tag=primary]", [{ node: "node-1" }]]]);
      expect(moves.state(0)).toMatchObject({ isFollowedQuickly: true });
      expect(moves.nodesOf("db[tag=primary]")).toEqual(["node-1"]);
    },
  ],
  [
    failoversKey(DC),
    (fixture, key) => {
      const failovers = parseFailovers(fixture.value(key));
      expect(failovers).toMatchObject([{ policies: ["by-db"], node: "node-1", count: 1, outcome: { lines: [] } }]);
      expect(failovers.flatMap(failoverLines)).toEqual([expect.stringMatching(/^primary\.db has moved.* on node-1/)]);
    },
  ],
  [
    pauseKey(DC),
    async (fixture) => {
      const leftMs = present(await readPauseEnd(await fixture.consul(), DC)) - fixture.capturedAtMs;
      expect(Math.round(leftMs / 3_600_000)).toBe(1);
    },
  ],
  [
    pauseHistoryKey(DC),
    (fixture, name) =>
      expect(pauseEventsIn([{ name, value: fixture.value(name) }])).toMatchObject([{ what: "paused" }]),
  ],
  [
    `${kv.placementPrefix(DC)}reservations`,
    async (fixture, key) => {
      const { deps } = await atTimeOfFirstRow(fixture, key);
      const { all } = await new ReservationStore({ ...deps, health: { up() {}, down() {} } }).read(signal);
      expect(all).toMatchObject([{ job: fixture.job, node: "node-1", memoryMb: 32 }]);
    },
  ],
  [
    `${kv.placementPrefix(DC)}stop-timeouts`,
    async (fixture, key) => {
      const { deps, row } = await atTimeOfFirstRow(fixture, key);
      const other = { job: "other", nomadNodeId: row.nomadNodeId };
      // The workload has claimed 30 s, so another job on its client must get more.
      expect(await new StopClaims(deps).claim(other, 30_000, [], signal)).toBeGreaterThan(30_000);
    },
  ],
];

const EVACUATION = { goal: "faulty", isOffFaultyNode: true };

/** Each ledger has open moves with these values, among others. */
const OPEN_MOVES: Record<string, object[]> = {
  ...Object.fromEntries(LEDGER_GOALS.map((goal) => [goal, [{ goal }]])),
  phases: [{ phase: "replacing" }, { phase: "stopping" }, { phase: "marked", isStopped: false }],
  evacuation: [{ ...EVACUATION, phase: "stopping" }],
  "marked-evacuation": [{ ...EVACUATION, phase: "marked", isStopped: false }],
};

const LEDGERS: Reader[] = [
  ...Object.entries(OPEN_MOVES).map(([file, moves]): Reader => [
    `ledgers/${file}.json`,
    (fixture, name) => {
      const ledger = parseLedger(name, fixture.file(name));
      expectWholeLedger(ledger, fixture.file(name));
      expect(ledger.moves).toEqual(expect.arrayContaining(moves.map((move) => expect.objectContaining(move))));
      expect(ledger.moves.filter(({ goal }) => goalNamed(goal) === undefined)).toEqual([]);
      expect(parseLedger(name, Buffer.from(encodeLedger(ledger)))).toEqual(ledger);
      const rows = movesOf([], ledger, new Map());
      expect(rows).toHaveLength(ledger.actions.filter(({ allocationId }) => allocationId !== undefined).length);
      // Release 0.14 stored the job, the reason and the destination of a move only in its sentences.
      const expected =
        fixture.release === "0.14" ? /^(shop\/)?job-\d to node-\d: (Its|Too) / : /^(shop\/)?job-\d to \S+: (?!unknown)/;
      for (const { label, reason, to } of rows) expect(`${label} to ${to}: ${reason}`).toMatch(expected);
    },
  ]),
  [
    "ledgers/archive.gz",
    (fixture, name) => {
      const { actions } = JSON.parse(gunzipSync(fixture.file(name)).toString()) as { actions: object[] };
      expect(actions.length).toBeGreaterThanOrEqual(50);
      expect(actionsOf({ notes: [], moves: [], actions: withArchive(fixture.file(name), []) })).toEqual(actions);
    },
  ],
  [
    "ledgers/rebalancing.json",
    async (fixture, name) => {
      const consul = await fixture.consul();
      await consul.kvPut(rebalancingKey(DC), fixture.file(name));
      const { rebalancing } = await readRebalancing(consul, DC);
      expect(rebalancing).toEqual(fixture.json(name));
      expect(rebalancing.report?.lines[0]).toMatch(/^IBRL has moved/);
    },
  ],
];

const READERS: Reader[] = [
  ...STATE_FILES.map(([name, check]): Reader => [`state/${name}`, check]),
  ...EXPORTS.map(([name, check]): Reader => [`exports/${name}`, check]),
  ...NODE_KEYS,
  ...RECORD_KEYS,
  ...PLACEMENT_KEYS,
  ...LEDGERS,
];
const FIXTURES = readdirSync(RELEASE_FIXTURES).map((release) => new Fixture(release));

function readerOf(name: string): Reader | undefined {
  return READERS.find(([claims]) => (claims.endsWith("/") ? name.startsWith(claims) : name === claims));
}

describe.each(FIXTURES)("the data of release $release", (fixture) => {
  test.each([...fixture.files, ...fixture.keys])("%s has its known values", async (name) => {
    const [, check] = readerOf(name) ?? [];
    if (check === undefined) throw new Error(`No reader claims ${name}. Restore its name, or add its reader here.`);
    await check(fixture, name);
  });
});

test("each reader has data of some release", () => {
  const used = new Set(FIXTURES.flatMap(({ files, keys }) => [...files, ...keys]).map(readerOf));
  expect(READERS.filter((reader) => !used.has(reader)).map(([claims]) => claims)).toEqual([]);
});

/** Expects everything that was stored, except a move's `kind` and the counts of attempts of release 0.14. */
function expectWholeLedger(ledger: Ledger, value: Buffer): void {
  const ignored = ["version", "kind", "attempts", "rebalancing"];
  const stored = JSON.parse(value.toString(), (key, field: unknown) =>
    ignored.includes(key) ? undefined : field,
  ) as StoredLedger & { following?: { stays: { allocationId: string; others?: string[] }[] } };
  const { marked: _marked, move: _move, replacing: _replacing, following, ...rest } = stored;
  const stays = following?.stays.flatMap(({ others = [], ...stay }) =>
    [stay.allocationId, ...others].map((allocationId) => ({ ...stay, allocationId })),
  );
  expect(ledger).toMatchObject({
    ...rest,
    moves: movesIn(stored),
    ...(following && { following: { ...following, stays } }),
  });
}

/**
 * Each step has four bytes, and its first is the median in steps of 6 %. The scale begins at 10 µs, or at 1 µs for the
 * exact times of releases from 0.16.
 */
function expectLinkHistories(fixture: Fixture, name: string): void {
  const saved = readHistory(fixture.stateDir);
  const history = new LinkHistory(saved);
  const { links } = fixture.json(name) as { links: object };
  expect([...history.all().links.keys()]).toEqual(Object.keys(links));
  const hasExactTimes = Number(fixture.release.split(".")[1]) >= 16;
  expect(Object.keys(links)).toContain(hasExactTimes ? "node-1 node-2 =" : "node-1 node-2");
  for (const [key, bytes] of saved.links) {
    const [a = "", b = "", exact] = key.split(" ");
    const medians = [...bytes].filter((byte, i) => i % 4 === 0 && byte !== 0);
    const stored = medians.map((byte) => (exact ? 1 : 10) * 1.06 ** (byte - 1));
    const day = history.daySeries(a, b, fixture.capturedAtMs + HISTORY_STEP_MS);
    expect(stored).not.toEqual([]);
    expect(day.flatMap((step) => step?.p50Us ?? [])).toEqual(stored);
  }
}

function expectAllowList(value: Uint8Array): void {
  const { record, key } = accepted(verifyAllowList(value, DC)).signed;
  expect(key.hex).toBe(publicKeyOf(KEY_NUMBERS.operator));
  expect(keysByNode(record.nodes)).toEqual(KEYS);
}

async function expectDecision({ job }: Fixture, { record, key }: Signed<DecisionRecord>): Promise<void> {
  expect([key.hex, record.job]).toEqual([KEYS["node-1"], job]);
  expect(await replay(record)).toMatchObject({ ok: true, differences: [] });
}

function expectWorkloadBilled({ job }: Fixture, reports: readonly Signed<UsageStatement>[]): void {
  const rows = reports.flatMap(({ record }) => record.rows);
  expect(rows).toContainEqual(expect.objectContaining({ job, priceMicroUsdPerGb: 50_000 }));
  // The node sent 100 kB, and its kernel a few packets of its own.
  const traffic = [...rows, ...reports.flatMap(({ record }) => record.remainder ?? [])];
  expect(Math.floor(traffic.reduce((sum, { bytesOut }) => sum + bytesOut, 0) / 10_000)).toBe(10);
}

function storedPolicy(fixture: Fixture, name: string) {
  return accepted(verifyStoredPolicy(name, fixture.value(policyNameKey(name)))).signed.record;
}

/** Reservations and claims expire within a minute, so their readers get the time at which the row was written. */
async function atTimeOfFirstRow(fixture: Fixture, key: string) {
  const [row] = JSON.parse(fixture.value(key).toString()) as [{ atMs: number; nomadNodeId: string }];
  const self = { nodeRef: { node: "node-1", datacenter: DC } };
  return { row, deps: { consul: await fixture.consul(), clock: { nowMs: () => row.atMs }, self } };
}

function keysByNode(entries: readonly { node: string; publicKey: string }[]): Record<string, string> {
  return Object.fromEntries(entries.map(({ node, publicKey }) => [node, publicKey]));
}

function accepted<T extends { ok: true }>(result: T | Rejection): T {
  if (!result.ok) throw new Error(`The reader rejects it: ${result.reason}: ${result.detail}`);
  return result;
}

function present<T>(value: T | null | undefined): T {
  if (value === null || value === undefined) throw new Error("The reader finds nothing valid");
  return value;
}
