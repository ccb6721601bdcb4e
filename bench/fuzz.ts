/**
 * Feeds millions of mutated records to the decoders and to `verifyRecord()`, and reports the heap size before and
 * after. A finding is an unexpected exception, or a record that verifies although it was never signed. The exit code is
 * 1 if there is a finding.
 *
 * A thorough run takes about ten minutes: `--decoders 10000000 --opens 1000000`.
 */
import { createPublicKey, verify } from "node:crypto";
import { fuzzDecoders, fuzzVerify, type FuzzResult } from "../test/harness/fuzzing.js";
import { retainedHeapBytes } from "../test/harness/heap.js";
import { identity } from "../test/harness/records.js";
import { type Report, runBench } from "./report.js";

await runBench({ decoders: 1_000_000, opens: 100_000, seed: 1 }, ({ decoders, opens, seed }) => {
  const verifyUs = bareVerifyUs();
  const rows = [
    row("decoders (envelope, beacon, state)", fuzzDecoders, decoders, seed, verifyUs),
    row("verifyRecord()", fuzzVerify, opens, seed, verifyUs),
  ];
  const report: Report = {
    title: "Mutated records",
    method:
      `Method: one to three mutations of sealed records and payloads, seed ${String(seed)}; a tenth of the inputs first, uncounted. Held: the heap after\n` +
      `a collection. One bare verify took ${verifyUs.toFixed(0)} µs here: the ratio is to it.`,
    columns: [
      { key: "what", heading: "What" },
      { key: "inputs", heading: "Inputs" },
      { key: "findings", heading: "Findings" },
      { key: "perSecond", heading: "Per second" },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "heldBeforeMb", heading: "Held MB before", digits: 2 },
      { key: "heldAfterMb", heading: "after", digits: 2 },
      { key: "outcomes", heading: "Outcomes" },
    ],
    rows,
  };
  return report;
});

function row(
  what: string,
  fuzz: (count: number, seed: number) => FuzzResult,
  inputs: number,
  seed: number,
  verifyUs: number,
) {
  fuzz(Math.ceil(inputs / 10), seed + 1);
  const before = retainedHeapBytes();
  const from = performance.now();
  const { outcomes, findings } = fuzz(inputs, seed);
  const elapsedMs = performance.now() - from;
  const after = retainedHeapBytes();
  for (const finding of findings.slice(0, 20)) console.error(finding);
  if (findings.length > 0) throw new Error(`findings in ${what}`);
  return {
    what,
    inputs,
    findings: findings.length,
    perSecond: (inputs / elapsedMs) * 1_000,
    ratio: (elapsedMs * 1_000) / inputs / verifyUs,
    heldBeforeMb: before / 1e6,
    heldAfterMb: after / 1e6,
    outcomes: Object.entries(outcomes)
      .sort(([, a], [, b]) => b - a)
      .map(([name, count]) => `${name} ${String(count)}`)
      .join(", "),
  };
}

/** Returns the wall time of one verification. The signature is wrong, like that of a mutated record. */
function bareVerifyUs(): number {
  const verifier = createPublicKey(identity(1).privateKey);
  const [message, signature] = [Buffer.alloc(133, 7), Buffer.alloc(64, 1)];
  const from = performance.now();
  for (let i = 0; i < 2_000; i++) verify(null, message, verifier, signature);
  return ((performance.now() - from) * 1_000) / 2_000;
}
