/**
 * Measures the CPU time to make and to verify run records, for one allocation and for 1,000. The baseline is the same
 * number of bare signatures over the same number of bytes. It also times Merkle inclusion proofs: a chain under a
 * node's root of 1,000, and one file among 10, 1,000 and 100,000 merged ones (the path alone, and the whole extracted
 * file). Disk access is not included.
 */
import { createHash, createPublicKey, sign, verify } from "node:crypto";
import { inclusionProof, verifyInclusion, merkleRoot } from "../src/beacon/merkle.js";
import { type ProofFile, serializeProofFile, verifyProofFile } from "../src/beacon/proofs/proof-file.js";
import { hashMerkleLeaf, serializeMergedProofs, verifyMergedProofs } from "../src/beacon/proofs/proof-merge.js";
import { verifyAndSummarizeDecision } from "../src/policy/decision/decision-document.js";
import type { RunLog } from "../src/features/run-records/signed-series.js";
import type { AllocationRun } from "../src/features/run-records/allocation-run.js";
import { AllocationChain, type SignerWithBeacon } from "../src/features/run-records/allocation-chain.js";
import { identity, NOW_MS } from "../test/harness/records.js";
import { median, range, type Report, runBench } from "./report.js";

const SAMPLE_INTERVAL_MS = 30_000;
const ALLOCATIONS = 1_000;
const MERGED_COUNTS = [10, 1_000, 100_000];
const me = identity(1);
const [hex, verifier] = [Buffer.from(me.publicKey).toString("hex"), createPublicKey(me.privateKey)];
const signing: SignerWithBeacon = {
  node: "node-1",
  datacenter: "dc1",
  epoch: 1,
  beacon: { hash: "22".repeat(32), sealed: Buffer.alloc(171) },
  identity: me,
};

await runBench({ rounds: 9 }, measure);

function idOf(i: number): string {
  return `${i.toString(16).padStart(8, "0")}-0000-4000-8000-112233445566`;
}

/**
 * Returns the segments of 40 samples (20 minutes): one for the start, one for every ten samples, and one for the end.
 */
function chainOf(i: number): readonly Uint8Array[] {
  const id = idOf(i);
  let kept: RunLog = { segments: [], beacons: [], eventsUntilNs: {} };
  const chain = new AllocationChain(SAMPLE_INTERVAL_MS, null, { isOwnKey: () => true }, (now) => (kept = now));
  const started = { type: "Started", atNs: NOW_MS * 1e6 };
  const run: AllocationRun = {
    allocation: id,
    job: "web",
    namespace: "default",
    taskGroup: "app",
    jobVersion: 0,
    jobHash: "11".repeat(32),
    driver: "docker",
    clientStatus: "running",
    tasks: [{ name: "web", startedAtMs: NOW_MS, restarts: 0, events: [started] }],
  };
  for (let look = 1; look <= 40; look++)
    chain.addSample(
      run,
      { cpuPpm: 125_000, memoryBytes: 67_108_864 + look },
      NOW_MS + look * SAMPLE_INTERVAL_MS,
      signing,
    );
  const endMs = NOW_MS + 40 * SAMPLE_INTERVAL_MS + 1;
  const ended = { type: "Terminated", atNs: endMs * 1e6, exitCode: 0 };
  chain.addSample(
    {
      ...run,
      clientStatus: "complete",
      tasks: [{ name: "web", startedAtMs: NOW_MS, finishedAtMs: endMs, restarts: 0, events: [started, ended] }],
    },
    undefined,
    endMs,
    signing,
  );
  return kept.segments;
}

function fileOf(chains: readonly (readonly Uint8Array[])[]): string {
  return serializeProofFile({
    v: 1,
    chains: chains.map((segments) => ({ segments: segments.map((sealed) => Buffer.from(sealed).toString("base64")) })),
    rotations: [],
  });
}

/** Puts `file` in the middle of a Merkle tree of `count` leaves, and returns it extracted, with its inclusion proof. */
function extractedFrom(
  count: number,
  file: ProofFile,
): { leaf: Uint8Array; index: number; path: Uint8Array[]; root: Uint8Array; text: string } {
  const index = count / 2;
  const leaf = hashMerkleLeaf(file, index, count);
  const leaves = Array.from({ length: count }, (_, i) =>
    i === index ? leaf : createHash("sha256").update(String(i)).digest(),
  );
  const [root, path] = [merkleRoot(leaves), inclusionProof(leaves, index)];
  const hex = (hash: Uint8Array): string => Buffer.from(hash).toString("hex");
  return {
    leaf,
    index,
    path,
    root,
    text: serializeMergedProofs({
      v: 1,
      aggregate: { count, root: hex(root) },
      proofs: [{ allocation: idOf(0), index, path: path.map(hex), file }],
    }),
  };
}

function measure({ rounds }: { rounds: number }): Report {
  const all = Array.from({ length: ALLOCATIONS }, (_, i) => chainOf(i));
  const perChain = all[0]?.length ?? 0;
  const bytes = Math.round((all[0] ?? []).reduce((sum, { length }) => sum + length, 0) / perChain);
  const message = Buffer.alloc(bytes, 7);
  const signature = sign(null, message, me.privateKey);
  const [one, thousand] = [fileOf(all.slice(0, 1)), fileOf(all)];
  const verified = (text: string) => () =>
    verifyProofFile(JSON.parse(text), new Set([hex]), verifyAndSummarizeDecision).ok;
  const leaves = all.map((_, i) => Buffer.from(i.toString(16).padStart(64, "0"), "hex"));
  const [root, path] = [merkleRoot(leaves), inclusionProof(leaves, 700)];
  const bareSign = () => sign(null, message, me.privateKey).length > 0;
  const bareVerify = () => verify(null, message, verifier, signature);
  const block = Buffer.alloc(65, 7); // An inner node of the tree hashes a prefix byte and two hashes.
  const bareHash = () => createHash("sha256").update(block).digest().length > 0;
  const file = JSON.parse(one) as ProofFile;
  const merged = MERGED_COUNTS.map((count) => ({ count, ...extractedFrom(count, file) }));
  const works = [
    {
      what: "make, one allocation",
      against: "sign",
      bareCalls: perChain,
      times: 20,
      ours: () => chainOf(1).length === perChain,
      bare: bareSign,
    },
    {
      what: "make, 1,000 allocations",
      against: "sign",
      bareCalls: perChain * ALLOCATIONS,
      times: 1,
      ours: () => all.every((_, i) => chainOf(i).length === perChain),
      bare: bareSign,
    },
    {
      what: "verify a file of one",
      against: "verify",
      bareCalls: perChain,
      times: 20,
      ours: verified(one),
      bare: bareVerify,
    },
    {
      what: "verify a file of 1,000",
      against: "verify",
      bareCalls: perChain * ALLOCATIONS,
      times: 1,
      ours: verified(thousand),
      bare: bareVerify,
    },
    {
      what: `place under a root of 1,000 (${String(path.length)} hashes)`,
      against: "verify",
      bareCalls: 1,
      times: 200,
      ours: () => verifyInclusion(leaves[700] as Buffer, 700, ALLOCATIONS, path, root),
      bare: bareVerify,
    },
    ...merged.map(({ count, leaf, index, path: way, root: over }) => ({
      what: `way to a root of ${count.toLocaleString("en")} merged (${String(way.length)} hashes)`,
      against: "hash",
      bareCalls: way.length + 1,
      times: 20_000,
      ours: () => verifyInclusion(leaf, index, count, way, over),
      bare: bareHash,
    })),
    ...merged.map(({ count, text, path: way }) => ({
      what: `verify one extracted of ${count.toLocaleString("en")} (${String(way.length)} hashes)`,
      against: "verify",
      bareCalls: perChain,
      times: 100,
      ours: () => verifyMergedProofs(JSON.parse(text), undefined, new Set([hex]), verifyAndSummarizeDecision).ok,
      bare: bareVerify,
    })),
  ];
  for (const { ours, bare } of works)
    if (!ours() || !bare()) throw new Error("it does not verify, so its time means nothing");
  const rows = works.map(({ what, against, bareCalls, times, ours, bare }) => {
    const timings = Array.from({ length: rounds }, () => {
      const bareUs = cpuUsPerCall(bare, bareCalls * times) * bareCalls;
      return { oursUs: cpuUsPerCall(ours, times), bareUs };
    });
    const ratios = timings.map(({ oursUs, bareUs }) => oursUs / bareUs);
    return {
      what,
      bareCalls,
      oursMs: median(timings.map(({ oursUs }) => oursUs)) / 1_000,
      against,
      bareMs: median(timings.map(({ bareUs }) => bareUs)) / 1_000,
      ratio: median(ratios),
      ratioRange: range(ratios, 2),
    };
  });
  return {
    title: "Proofs",
    method:
      `Method: ${String(rounds)} rounds; an allocation has 40 looks in ${String(perChain)} segments of ${String(bytes)} bytes, sealed. In each round as many bare calls over as\n` +
      "many bytes, then ours. Processor time, medians; the ratio is taken within each round. Every result is checked. Making includes\n" +
      "opening each segment again; neither the disk nor Nomad is in it.",
    columns: [
      { key: "what", heading: "What" },
      { key: "bareCalls", heading: "Bare calls" },
      { key: "oursMs", heading: "ms", digits: 3 },
      { key: "against", heading: "Bare" },
      { key: "bareMs", heading: "ms", digits: 3 },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "ratioRange", heading: "Min–max" },
    ],
    rows,
  };
}

/** Returns the CPU time of one call, in microseconds. */
function cpuUsPerCall(call: () => boolean, times: number): number {
  const from = process.cpuUsage();
  for (let i = 0; i < times; i++) if (!call()) throw new Error("a call failed, so its time means nothing");
  const { user, system } = process.cpuUsage(from);
  return (user + system) / times;
}
