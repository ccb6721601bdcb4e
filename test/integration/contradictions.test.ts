/**
 * Tests contradictory records on a real cluster: one key in two processes, one key ID with two keys, and two records
 * with one sequence number. A contradiction is reported, with evidence that anybody can verify again. Also tests a
 * clock that is an hour off, and a process that was paused.
 */
import { copyFileSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { pinKey } from "../../src/beacon/records/consul-documents.js";
import { BEACON, verifyRecord, signRecord, type Verified } from "../../src/beacon/records/envelope.js";
import { formatPin } from "../../src/beacon/trust/pins.js";
import type { Beacon } from "../../src/beacon/records/record.js";
import { type LocalCluster, type LocalNode, withoutClusterVariables } from "../../src/dev/local-cluster.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { SidecarProcess } from "../../src/dev/agents/sidecar-process.js";
import { readIdentity } from "../../src/sidecar/disk/identity.js";
import { builtProject, runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster, testRunFolder } from "../harness/cluster.js";
import { missing, testUnless } from "../harness/needs.js";
import { listedNode, metric, sidecarCheck, sidecarOf } from "../harness/observe.js";
import { context } from "../harness/records.js";
import { copyStateDirectory } from "../harness/state-copy.js";
import { eventPayloads, fireByHand, putByHand } from "../harness/tampering.js";
import { freePort } from "../harness/free-port.js";
import { libfaketime } from "../harness/lab.js";

const WITHIN = { timeoutMs: 60_000 };
const ARGS = ["--measure-interval=1s", "--publish-interval-min=4s", "--validity-min=30s"];
const isEvidence = new Ajv2020({ strict: true, allowUnionTypes: true, formats: { "date-time": true } }).compile(
  JSON.parse(readFileSync(join(builtProject(), "schemas/trust-evidence.schema.json"), "utf8")) as object,
);
let cluster: LocalCluster;
let folder: RunFolder;
let reader: LocalNode;
let duplicatedNode: LocalNode;
let equivocator: LocalNode;

interface Evidence {
  kind: string;
  node: string;
  verified: boolean;
  records: { sealed: string; publicKey: string | null; epoch: number | null; sequence: number | null }[];
}

beforeAll(async () => {
  builtProject();
  folder = testRunFolder();
  cluster = await startTestCluster({ sidecarArgs: () => ARGS });
  [reader, duplicatedNode, equivocator] = cluster.nodes as [LocalNode, LocalNode, LocalNode];
  for (const node of cluster.nodes)
    await eventually(async () => expect((await listedNode(sidecarOf(reader), node.name)).trust).toBe("pinned"), WITHIN);
}, 240_000);
afterAll(async () => {
  await stopTestCluster(cluster);
  await folder?.remove();
}, 60_000);

async function evidence(stateDir: string, ...args: string[]): Promise<{ code: number | null; evidence: Evidence[] }> {
  const { code, stdout, stderr } = await runCli(
    ["trust", "evidence", ...args, "--json", `--state-dir=${stateDir}`],
    {},
  );
  if (stdout === "") throw new Error(stderr);
  expect(isEvidence(JSON.parse(stdout)) || isEvidence.errors).toBe(true);
  return { code, ...(JSON.parse(stdout) as { evidence: Evidence[] }) };
}

const listedBeacon = async (node: LocalNode): Promise<{ trust: string; verified: Verified<Beacon> | undefined }> => {
  const { trust, sealed_beacon: sealed = "" } = await listedNode(sidecarOf(reader), node.name);
  const opened = verifyRecord(BEACON, Buffer.from(sealed, "base64"), context({ nowMs: Date.now(), node: node.name }));
  return { trust, verified: opened.ok ? opened.verified : undefined };
};

/** Starts a second sidecar on the node's agent, with a copy of its state directory. */
async function startDuplicate(node: LocalNode): Promise<SidecarProcess> {
  const home = join(folder.path, "twin");
  mkdirSync(home, { recursive: true });
  copyStateDirectory(sidecarOf(node).stateFolder, join(home, "data"));
  const [sidecarGrpc, sidecarHttp, sidecarProbe] = await Promise.all([
    freePort(node.address),
    freePort(node.address),
    freePort(node.address),
  ]);
  const twin = new SidecarProcess({
    nodeName: node.name,
    address: node.address,
    ports: { sidecarGrpc, sidecarHttp, sidecarProbe },
    consulAddr: node.consul.httpAddr,
    nomadAddr: `${node.address}:${String(node.ports.nomadHttp)}`,
    folder: home,
    host: { run: folder, env: withoutClusterVariables(process.env) },
    args: ARGS,
    env: node.sidecarEnv,
  });
  await twin.start();
  await twin.waitReady();
  return twin;
}

/** Returns the Raft index at which the node's service was created. It changes if the service is ever deregistered. */
async function registrationIndex({ name }: LocalNode): Promise<number | undefined> {
  const listed = await reader.consul.getJson<{ Node: string; CreateIndex: number }[]>(
    "/v1/catalog/service/ibrl-beacon",
  );
  return listed.find(({ Node }) => Node === name)?.CreateIndex;
}

test("duplicate process: both processes detect the shared key, the older one stops publishing, and peers keep trusting the node", async () => {
  const twin = await startDuplicate(duplicatedNode);
  const gaps: string[] = [];
  const both = [sidecarOf(duplicatedNode), twin];
  await eventually(
    async () => {
      const { trust } = await listedBeacon(duplicatedNode);
      if (trust !== "pinned") gaps.push(trust);
      for (const process of both) expect(await metric(process, "hypercore_ibrl_duplicate_process")).toBe(1);
      expect(await metric(sidecarOf(duplicatedNode), "hypercore_ibrl_publishing_yielded")).toBe(1);
    },
    { ...WITHIN, everyMs: 100 },
  );
  expect(await metric(twin, "hypercore_ibrl_publishing_yielded")).toBe(0);

  const epoch = await metric(twin, "hypercore_ibrl_epoch");
  const yieldedAtSequence = await metric(sidecarOf(duplicatedNode), "hypercore_ibrl_sequence");
  const registeredAt = await registrationIndex(duplicatedNode);
  expect(registeredAt).toBeGreaterThan(0);
  await sidecarOf(duplicatedNode).stop(); // This must not deregister the other process's service.
  for (let last = 0, seen = 0; seen < 4;) {
    const { trust, verified } = await listedBeacon(duplicatedNode);
    if (trust !== "pinned") gaps.push(trust);
    if (verified !== undefined && verified.record.epoch === epoch && verified.record.sequence > last)
      [last, seen] = [verified.record.sequence, seen + 1];
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  expect({ gaps, registeredAt: await registrationIndex(duplicatedNode) }).toEqual({ gaps: [], registeredAt });
  // A stall of 3 s lets the check's TTL lapse. The next beacon can then reach the reader before the next pass does.
  await eventually(async () => expect(await sidecarCheck(reader.consul, duplicatedNode.name)).toBe("passing"));
  expect(yieldedAtSequence).toBeGreaterThan(0);
  // The proof is the older process's last beacon, which the twin can read up to 15 s after an earlier one warned it.
  await eventually(
    async () => expect(await metric(twin, "hypercore_ibrl_evidence_kept_total", { kind: "duplicate-process" })).toBe(1),
    WITHIN,
  );
  for (const process of both) {
    const found = await evidence(process.stateFolder, duplicatedNode.name);
    expect(found).toMatchObject({
      code: 0,
      evidence: [{ kind: "duplicate-process", node: duplicatedNode.name, verified: true }],
    });
    expect(new Set(found.evidence[0]?.records.map(({ epoch: said }) => said)).size).toBe(2);
    expect(statSync(join(process.stateFolder, "evidence.json")).mode & 0o777).toBe(0o600);
  }
  await twin.stop();
}, 180_000);

/**
 * Creates a sidecar on the node's ports whose wall clock the test sets. Its timers keep real time, as they do when a
 * clock is stepped.
 */
function withOwnClock(node: LocalNode): { sidecar: SidecarProcess; set: (offset: string) => void } {
  const clockFile = join(folder.path, "clock");
  writeFileSync(clockFile, "+0");
  const sidecar = new SidecarProcess({
    nodeName: node.name,
    address: node.address,
    ports: node.ports,
    consulAddr: node.consul.httpAddr,
    nomadAddr: `${node.address}:${String(node.ports.nomadHttp)}`,
    folder: join(folder.path, "twin"),
    host: { run: folder, env: withoutClusterVariables(process.env) },
    args: ARGS,
    env: {
      ...node.sidecarEnv,
      LD_PRELOAD: libfaketime(),
      FAKETIME_TIMESTAMP_FILE: clockFile,
      FAKETIME_NO_CACHE: "1",
      FAKETIME_DONT_FAKE_MONOTONIC: "1",
    },
  });
  return { sidecar, set: (offset) => writeFileSync(clockFile, offset) };
}

const clockFaults = (of: SidecarProcess, whose: string): Promise<number | undefined> =>
  metric(of, "hypercore_ibrl_clock_faults", { whose });
const rejectionCount = async (reason: string): Promise<number> =>
  (await metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", { reason })) ?? Number.NaN;

testUnless(missing("faketime"))(
  "clock that is an hour off: the sidecar keeps running, peers reject its records, both report the clock, and all recover",
  async () => {
    const { sidecar, set } = withOwnClock(duplicatedNode);
    duplicatedNode.sidecar = sidecar;
    await sidecar.start();
    await sidecar.waitReady();
    const healthy = () =>
      eventually(async () => {
        expect((await listedBeacon(duplicatedNode)).trust).toBe("pinned");
        expect([await clockFaults(sidecar, "own"), await clockFaults(sidecarOf(reader), "peer")]).toEqual([0, 0]);
        expect(Math.abs((await metric(sidecar, "hypercore_ibrl_clock_offset_seconds")) ?? Number.NaN)).toBeLessThan(60);
      }, WITHIN);
    await healthy();
    for (const [offset, reason] of [
      ["+3600", "issued-in-future"],
      ["-3600", "expired"],
    ] as const) {
      const before = await rejectionCount(reason);
      const sequence = (await metric(sidecar, "hypercore_ibrl_sequence")) ?? Number.NaN;
      set(offset);
      await eventually(async () => {
        expect(await rejectionCount(reason)).toBeGreaterThan(before);
        expect([
          await clockFaults(sidecar, "own"),
          await clockFaults(sidecar, "peer"),
          await clockFaults(sidecarOf(reader), "own"),
          await clockFaults(sidecarOf(reader), "peer"),
        ]).toEqual([1, 0, 0, 1]);
        expect(await metric(sidecar, "hypercore_ibrl_sequence")).toBeGreaterThan(sequence + 3);
      }, WITHIN);
      expect(await sidecarCheck(reader.consul, duplicatedNode.name)).toBe("passing");
      set("+0");
      await healthy();
    }
  },
  240_000,
);

test("paused sidecar: publishes one current record when it resumes, and not those that it missed", async () => {
  const stopped = sidecarOf(duplicatedNode);
  const [epoch, sequence] = [
    (await metric(stopped, "hypercore_ibrl_epoch")) ?? Number.NaN,
    (await metric(stopped, "hypercore_ibrl_sequence")) ?? Number.NaN,
  ];
  process.kill(stopped.pid ?? Number.NaN, "SIGSTOP");
  await new Promise((resolve) => setTimeout(resolve, 8_000)); // The sidecar misses eight ticks.
  // The check's TTL is three ticks.
  await eventually(async () => expect(await sidecarCheck(reader.consul, duplicatedNode.name)).toBe("critical"), WITHIN);
  const resumedAtMs = Date.now();
  const resumed = performance.now();
  process.kill(stopped.pid ?? Number.NaN, "SIGCONT");
  await eventually(async () => {
    expect((await listedBeacon(duplicatedNode)).verified?.record.issuedAtMs).toBeGreaterThan(resumedAtMs);
    expect(await sidecarCheck(reader.consul, duplicatedNode.name)).toBe("passing");
  }, WITHIN);
  const said = (await eventPayloads(reader.consul)).flatMap((payload) => {
    const opened = verifyRecord(BEACON, payload, context({ nowMs: Date.now(), node: duplicatedNode.name }));
    return opened.ok && opened.verified.record.epoch === epoch && opened.verified.record.sequence > sequence
      ? [opened.verified.record]
      : [];
  });
  const stale = said.filter(({ issuedAtMs }) => issuedAtMs < resumedAtMs - 3_000);
  expect(stale.length).toBeLessThanOrEqual(1); // One record can have been in flight.
  // The limit allows one tick per second, plus a few that were due at once.
  expect(said.filter(({ issuedAtMs }) => issuedAtMs >= resumedAtMs).length).toBeLessThanOrEqual(
    (performance.now() - resumed) / 1_000 + 4,
  );
}, 120_000);

test("key ID collision: an invented pinned key with a node's key ID does not affect trust in that node", async () => {
  const { verified: held } = await listedBeacon(duplicatedNode);
  if (held === undefined) throw new Error("the node is not shown");
  const collidingKey = `${held.key.hex.slice(0, 16)}${"ab".repeat(24)}`;
  await putByHand(
    reader.consul,
    pinKey("dc1", "a-node"),
    formatPin({ node: "a-node", datacenter: "dc1", publicKey: collidingKey, origin: "cluster" }),
  );
  await eventually(
    () => expect(readFileSync(join(sidecarOf(reader).stateFolder, "pins.json"), "utf8")).toContain(collidingKey),
    WITHIN,
  );
  await sidecarOf(reader).restart(); // The reader starts with the invented key on its disk.
  await eventually(async () => expect((await listedBeacon(duplicatedNode)).trust).toBe("pinned"), WITHIN);
  const { code } = await runCli(["cluster", "metrics", "--strict", "--consul"], cluster.environment());
  expect(code).toBe(0);
  expect(await metric(sidecarOf(reader), "hypercore_ibrl_records_rejected_total", { reason: "id-collision" })).toBe(0);
}, 120_000);

test("equivocation: two records with one sequence number flag the node and are stored as evidence, and a restart clears the flag", async () => {
  const { verified: held } = await listedBeacon(equivocator);
  const key = readIdentity(sidecarOf(equivocator).stateFolder);
  if (held === undefined || key === null) throw new Error("the liar is not shown");
  sidecarOf(equivocator).kill(); // From here on the test signs with this node's key.
  const lies = [1, 2].map((queueDepth) =>
    signRecord(
      BEACON,
      { ...held.record, issuedAtMs: Date.now(), sequence: held.record.sequence + 1_000, queueDepth },
      key,
    ),
  );
  const [first, second] = lies as [Uint8Array, Uint8Array];
  const base64 = lies.map((lie) => Buffer.from(lie).toString("base64"));
  await fireByHand(reader.consul, first);
  await eventually(
    async () => expect((await listedBeacon(equivocator)).verified?.record.sequence).toBe(held.record.sequence + 1_000),
    WITHIN,
  );
  await fireByHand(reader.consul, second);
  await eventually(
    async () => expect(await listedNode(sidecarOf(reader), equivocator.name)).toMatchObject({ trust: "equivocation" }),
    WITHIN,
  );
  expect(await listedNode(sidecarOf(reader), equivocator.name)).not.toHaveProperty("beacon");
  await eventually(
    async () =>
      expect(await metric(sidecarOf(reader), "hypercore_ibrl_evidence_kept_total", { kind: "equivocation" })).toBe(1),
    WITHIN,
  );

  const stateDir = sidecarOf(reader).stateFolder;
  const found = await evidence(stateDir, equivocator.name);
  expect(found).toMatchObject({
    code: 0,
    evidence: [
      {
        kind: "equivocation",
        verified: true,
        records: [
          { sealed: base64[0], epoch: held.record.epoch },
          { sealed: base64[1], epoch: held.record.epoch },
        ],
      },
    ],
  });
  const text = await runCli(["trust", "evidence", equivocator.name, `--state-dir=${stateDir}`], {});
  expect(text.stdout).toMatch(
    new RegExp(`^equivocation  ${equivocator.name} in dc1, seen .*: verified\n  beacon  .*\n  beacon  .*\n$`),
  );

  // Another machine can verify the evidence. Verification fails if one of the two records is replaced.
  const elsewhere = join(folder.path, "elsewhere");
  mkdirSync(elsewhere);
  copyFileSync(join(stateDir, "evidence.json"), join(elsewhere, "evidence.json"));
  expect((await evidence(elsewhere, equivocator.name)).code).toBe(0);
  writeFileSync(
    join(elsewhere, "evidence.json"),
    readFileSync(join(elsewhere, "evidence.json"), "utf8").replace(base64[1] ?? "", base64[0] ?? ""),
  );
  expect(await evidence(elsewhere, equivocator.name)).toMatchObject({ code: 3, evidence: [{ verified: false }] });

  await sidecarOf(equivocator).restart();
  await eventually(async () => expect((await listedBeacon(equivocator)).trust).toBe("pinned"), WITHIN);
  expect((await evidence(stateDir, equivocator.name)).evidence).toHaveLength(1);
}, 180_000);
