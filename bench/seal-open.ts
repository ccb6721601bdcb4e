/**
 * Measures the cost of signing and verifying a record. The baseline is node:crypto's bare `sign` or `verify` over the
 * same number of bytes.
 */
import { createPublicKey, sign, verify } from "node:crypto";
import { BEACON, verifyRecord, type Purpose, signRecord, STATE } from "../src/beacon/records/envelope.js";
import { KEY_BYTES } from "../src/beacon/records/keys.js";
import type { RecordHeader } from "../src/beacon/records/record.js";
import { beacon, context, identity, state, workload } from "../test/harness/records.js";
import { median, range, type Report, runBench } from "./report.js";

interface Pair {
  what: string;
  against: string;
  signedBytes: number;
  /**
   * One batch calls `ours` this many times. That takes about 30 ms, so that few batches are disturbed by other
   * processes.
   */
  times: number;
  ours: (i: number) => unknown;
  bare: (i: number) => unknown;
}

/** One batch makes this many bare calls, which takes 8 to 25 ms. */
const BARE_CALLS = 200;

const me = identity(1);
const at = context();

await runBench({ rounds: 25 }, measure);

function measure({ rounds }: { rounds: number }): Report {
  const pairs = allPairs();
  for (const pair of pairs) round(pair, 0); // This JIT warm-up is not counted.
  const timings = Array.from({ length: rounds }, (_, index) => pairs.map((pair) => round(pair, index)));
  return {
    title: "Seal and open",
    method:
      `Method: ${String(rounds)} rounds; in each, a batch of ours and a batch of the bare call right after one another, in alternating order.\n` +
      "Processor time, not wall time; figures are medians of the rounds, and the ratio (cost of ours over cost of the bare call) is\n" +
      "taken within each round. Every result is checked.",
    columns: [
      { key: "what", heading: "What" },
      { key: "signedBytes", heading: "Signed bytes" },
      { key: "perSecond", heading: "Per second" },
      { key: "oursUs", heading: "µs each", digits: 1 },
      { key: "against", heading: "Bare" },
      { key: "barePerSecond", heading: "Per second" },
      { key: "ratio", heading: "Ratio", digits: 2 },
      { key: "ratioRange", heading: "Min–max" },
    ],
    rows: pairs.map(({ what, against, signedBytes }, index) => {
      const measured = timings.map((perPair) => perPair[index] as Timing);
      const [oursUs, bareUs] = [median(measured.map(({ ours }) => ours)), median(measured.map(({ bare }) => bare))];
      const ratios = measured.map(({ ours, bare }) => ours / bare);
      return {
        what,
        signedBytes,
        perSecond: 1e6 / oursUs,
        oursUs,
        against,
        barePerSecond: 1e6 / bareUs,
        ratio: median(ratios),
        ratioRange: range(ratios, 2),
      };
    }),
  };
}

function allPairs(): Pair[] {
  const oneBeacon = beacon();
  const oneState = state({ workloads: Array.from({ length: 10 }, (_, i) => workload(i)) });
  const [sealedBeacon, sealedState] = [signRecord(BEACON, oneBeacon, me), signRecord(STATE, oneState, me)];
  const beaconBytes = signedLength(BEACON, oneBeacon);
  const stateBytes = signedLength(STATE, oneState);
  const [bareBeacon, bareState] = [bareCalls(beaconBytes), bareCalls(stateBytes)];
  const opens = (opened: { ok: boolean }) => opened.ok;
  return [
    {
      what: "seal a beacon",
      against: "sign",
      signedBytes: beaconBytes,
      times: 400,
      ours: () => signRecord(BEACON, oneBeacon, me).length,
      bare: bareBeacon.sign,
    },
    {
      what: "open a beacon",
      against: "verify",
      signedBytes: beaconBytes,
      times: 200,
      ours: () => opens(verifyRecord(BEACON, sealedBeacon, at)),
      bare: bareBeacon.verify,
    },
    {
      what: "open a state, 10 workloads",
      against: "verify",
      signedBytes: stateBytes,
      times: 200,
      ours: () => opens(verifyRecord(STATE, sealedState, at)),
      bare: bareState.verify,
    },
  ];
}

/**
 * Returns how many bytes the signature covers (envelope.ts): domain, type, key and payload, each with a 4-byte length.
 */
function signedLength<R extends RecordHeader>(purpose: Purpose<R>, record: R): number {
  return [purpose.domain.length, 4, KEY_BYTES, purpose.encode(record).length].reduce(
    (sum, length) => sum + 4 + length,
    0,
  );
}

function bareCalls(length: number) {
  const message = Buffer.alloc(length, 7);
  const verifier = createPublicKey(me.privateKey);
  const signature = sign(null, message, me.privateKey);
  return {
    sign: () => sign(null, message, me.privateKey).length,
    verify: () => verify(null, message, verifier, signature),
  };
}

interface Timing {
  /** Both values are microseconds of CPU time per call. */
  ours: number;
  bare: number;
}

function round({ times, ours, bare }: Pair, index: number): Timing {
  if (index % 2 === 0) return { ours: batch(ours, times), bare: batch(bare, BARE_CALLS) };
  const bareUs = batch(bare, BARE_CALLS);
  return { ours: batch(ours, times), bare: bareUs };
}

function batch(call: (i: number) => unknown, times: number): number {
  // CPU time, unlike wall time, leaves out the other processes on the machine.
  const from = process.cpuUsage();
  for (let i = 0; i < times; i++) if (!call(i)) throw new Error("a call failed, so its time means nothing");
  const { user, system } = process.cpuUsage(from);
  return (user + system) / times;
}
