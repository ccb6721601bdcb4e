/**
 * The file of `proof export`: chains of run records as they were signed, the beacons and the decision that they name, the
 * rotations of the node's key, and where a chain stands under the node's published root. All that it says is covered: by
 * a signature, by the order of the chain, or by the root. How it was saved does not matter. Verifying takes the file and
 * pinned keys, and nothing else.
 */
import { isDeepStrictEqual } from "node:util";
import { omitUndefined } from "../omit-undefined.js";
import { BEACON, keyIn, type Purpose, verifyStatement, type Signed } from "../records/envelope.js";
import { type Field, int, list, matching, message, type Of, optional, RecordError } from "../records/fields.js";
import { isIncluded } from "../merkle.js";
import { checkChain } from "./proof-chain.js";
import { PROOF, PROOF_AGGREGATE, type ProofAggregate, type ProofSegment } from "./proof-record.js";
import type { Beacon } from "../records/record.js";
import { verifyRotation, ROTATION, type Rotation } from "../records/rotation.js";
import { chainFrom, keysBefore } from "../trust/rotation-chain.js";

/** In its one spelling. */
const base64: Field<string> = {
  read(value) {
    if (typeof value === "string" && Buffer.from(value, "base64").toString("base64") === value) return value;
    throw new RecordError("", "is not base64");
  },
  write: (value) => value,
};
/** In hex. */
export const hash = matching(/^[0-9a-f]{64}$/);
export const version = int(1, 1);

const rootPlace = {
  /** A sealed ProofAggregate. */
  sealed: base64,
  index: int(),
  /** Beside the way to the root. */
  path: list(hash),
};
export interface RootPlace extends Of<typeof rootPlace> {}

const chain = {
  segments: list(base64),
  /** The sealed beacons that the segments name, in the order of their first naming; all of them or none. */
  beacons: optional(list(base64)),
  /** The sealed decision that placed the job. */
  decision: optional(base64),
  root: optional(message(rootPlace)),
};
const fields = {
  v: version,
  /** In the order of their allocations. */
  chains: list(message(chain)),
  /** Sealed by the old key and by the new one. */
  rotations: list(list(base64, 2)),
};
export interface ProofFile extends Of<typeof fields> {}
export const PROOF_FILE = message(fields);

/** With its fields in their order, which other programs can change; undefined if it has others, or other values. */
export function exactly<T>(field: Field<T>, content: unknown): T | undefined {
  try {
    const read = field.read(content);
    return isDeepStrictEqual(read, content) ? read : undefined;
  } catch {
    return undefined;
  }
}

export type VerifiedChain = ReturnType<typeof verifyChain>;

/** Why the job was placed here, by whoever's key signed it. */
export interface ProvedDecision {
  id: string;
  /** Hex. Whether it is to be believed is for who reads: it may be another node's. */
  deciderKey: string;
  decider: { node: string; datacenter: string };
  decidedAtMs: number;
  /** From 1, of `candidates`: the placer takes the next one where a better one refuses. */
  place: number;
  candidates: number;
  policies: readonly { role: string; name: string; sha256: string }[];
}

/** A sealed decision opened (src/policy): how it stands to a node, or what is wrong. */
export type DecisionOpener = (
  sealed: Uint8Array,
  node: string,
) => { ok: true; decision: ProvedDecision } | { ok: false; detail: string };

export type ProofFileVerdict = { ok: true; chains: VerifiedChain[] } | Broken;

/** The first thing that is wrong. `chain` and `position` count from 1. */
export interface Broken {
  ok: false;
  step: "file" | "rotations" | "signature" | "key" | "chain" | "beacon" | "decision" | "root" | "aggregate";
  chain?: number;
  position?: number;
  detail: string;
}

/** Ends the verification of a file. */
export class Fault extends Error {
  chain: number | undefined;

  constructor(
    readonly step: Broken["step"],
    detail: string,
    readonly position?: number,
  ) {
    super(detail);
  }
}

/** What `verify` returns, or the Fault that it throws. */
export function verdictOf<T extends object>(verify: () => T): ({ ok: true } & T) | Broken {
  try {
    return { ok: true, ...verify() };
  } catch (error) {
    if (!(error instanceof Fault)) throw error;
    const { step, chain, position, message: detail } = error;
    return omitUndefined({ ok: false as const, step, chain, position, detail });
  }
}

/** A Fault gets the number of the chain. */
export function eachChain<C, V>(chains: readonly C[], verify: (chain: C, i: number) => V): V[] {
  return chains.map((chain, i) => {
    try {
      return verify(chain, i);
    } catch (error) {
      if (error instanceof Fault) error.chain = i + 1;
      throw error;
    }
  });
}

/** A node gives up a key some times a year. */
const MAX_ROTATIONS = 256;

export function proofFileText(file: ProofFile): string {
  return `${JSON.stringify(file, undefined, 1)}\n`;
}

/** `content`: the JSON of the file. `trusted`: hex of whole keys. Never throws. */
export function verifyProofFile(
  content: unknown,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionOpener,
): ProofFileVerdict {
  return verdictOf(() => ({ chains: chainsIn(content, trusted, verifyDecision) }));
}

/** The same. Throws Fault. */
export function chainsIn(
  content: unknown,
  trusted: ReadonlySet<string>,
  verifyDecision: DecisionOpener,
): VerifiedChain[] {
  const file = exactly(PROOF_FILE, content);
  if (file === undefined) throw new Fault("file", "is not a proof file");
  if (file.chains.length === 0) throw new Fault("file", "holds no chain");
  const { rotations, unreached } = verifyRotations(file.rotations, trusted);
  let before: string | undefined;
  const chains = eachChain(file.chains, (one) => {
    const verified = verifyChain(one, { trusted, rotations, verifyDecision });
    const { allocation } = verified.last.record;
    if (before !== undefined && before >= allocation)
      throw new Fault("file", `allocation ${allocation} stands after ${before}`);
    before = allocation;
    return verified;
  });
  if (unreached !== undefined) throw new Fault("rotations", "it leads to none of the given keys", unreached);
  return chains;
}

/**
 * Only those are verified that a given key leads to, step by step: whoever has none of those keys costs nothing.
 * `unreached`: the first of the others, from 1.
 */
function verifyRotations(
  sealed: ProofFile["rotations"],
  trusted: ReadonlySet<string>,
): { rotations: Rotation[]; unreached: number | undefined } {
  if (sealed.length > MAX_ROTATIONS)
    throw new Fault("file", `holds ${sealed.length} rotations; at most ${MAX_ROTATIONS}`);
  const reached = new Set(trusted);
  const rotations: Rotation[] = [];
  const waiting = new Map<number, { byOld: Buffer; byNew: Buffer; ends: string[] }>();
  for (const [i, [old = "", next = ""]] of sealed.entries()) {
    const [byOld, byNew] = [Buffer.from(old, "base64"), Buffer.from(next, "base64")];
    const ends = [byOld, byNew].map((seal) => Buffer.from(keyIn(ROTATION, seal) ?? "").toString("hex"));
    if (ends.includes("") || ends[0] === ends[1])
      throw new Fault("rotations", "it is not sealed by an old and a new key", i + 1);
    waiting.set(i + 1, { byOld, byNew, ends });
  }
  for (;;) {
    const next = [...waiting].find(([, { ends }]) => ends.some((key) => reached.has(key)));
    if (next === undefined) return { rotations, unreached: waiting.keys().next().value };
    const [position, { ends, ...seals }] = next;
    const opened = verifyRotation(seals);
    if (!opened.ok) throw new Fault("rotations", `${opened.reason}: ${opened.detail}`, position);
    rotations.push(opened.rotation);
    waiting.delete(position);
    for (const key of ends) reached.add(key);
  }
}

export interface KeyTrust {
  /** Hex of whole keys. */
  trusted: ReadonlySet<string>;
  rotations: readonly Rotation[];
}

interface Trust extends KeyTrust {
  verifyDecision: DecisionOpener;
}

/** For which node, and after which of its starts. */
type SignedFor = Pick<ProofSegment, "node" | "datacenter" | "epoch">;

/** A record of the chain's node, in base64. `steps`: of a wrong signature, and of a wrong key. */
function open<R extends SignedFor>(
  purpose: Purpose<R>,
  sealed: string,
  trust: KeyTrust,
  steps: readonly [Broken["step"], Broken["step"]],
  position?: number,
): Signed<R> {
  const one = verifyStatement(purpose, Buffer.from(sealed, "base64"));
  if (!one.ok) throw new Fault(steps[0], `${one.reason}: ${one.detail}`, position);
  const fault = keyFaultOf(one.signed, trust);
  if (fault !== undefined) throw new Fault(steps[1], fault, position);
  return one.signed;
}

function verifyChain({ segments, beacons, decision, root }: Of<typeof chain>, trust: Trust) {
  const opened = segments.map((sealed, i) => open(PROOF, sealed, trust, ["signature", "key"], i + 1));
  const verdict = checkChain(opened);
  if (!verdict.ok) throw new Fault("chain", verdict.detail, verdict.position);
  const last = opened.at(-1) as Signed<ProofSegment>;
  return omitUndefined({
    last,
    segments: opened.length,
    /** Hex, each in the order of its first segment. */
    signers: [...new Set(opened.map(({ key }) => key.hex))],
    verdict,
    events: opened.flatMap(({ record }) => record.events),
    spans: opened.flatMap(({ record }) => record.spans),
    /** What the node said of itself while it ran; absent where the file has them not. */
    beacons: beacons && verifyBeacons(beacons, opened, trust),
    decision: decision === undefined ? undefined : verifyChoice(decision, last.record, trust),
    /** Absent where the node had published no root with it yet; `position` of the segment that the root holds, from 1. */
    root: root && verifyRoot(root, opened, trust),
  });
}

function verifyChoice(sealed: string, { decisionId, node }: ProofSegment, { verifyDecision }: Trust): ProvedDecision {
  const found = verifyDecision(Buffer.from(sealed, "base64"), node);
  if (!found.ok) throw new Fault("decision", found.detail);
  if (found.decision.id === decisionId) return found.decision;
  throw new Fault("decision", `decision ${found.decision.id}; the chain names ${decisionId ?? "none"}`);
}

/** Each is the one that the segments name, by its hash, and the node's own word. */
function verifyBeacons(beacons: readonly string[], opened: readonly Signed<ProofSegment>[], trust: KeyTrust): Beacon[] {
  const named = [...new Map(opened.map(({ record }) => [record.beaconHash, record] as const))];
  const said = beacons.map((sealed, i) => {
    const { record, hash } = open(BEACON, sealed, trust, ["beacon", "beacon"], i + 1);
    const [expected, segment] = named[i] ?? [];
    if (hash !== expected) throw new Fault("beacon", `sha256 ${hash}; the chain names ${expected ?? "no more"}`, i + 1);
    if (!isSameNode(record, segment))
      throw new Fault("beacon", `a beacon of ${record.datacenter}/${record.node}`, i + 1);
    return record;
  });
  if (said.length === named.length) return said;
  throw new Fault("beacon", `the chain names ${named.length} beacons`, said.length + 1);
}

/** The root holds one of the segments; it was the newest when the root was signed. */
function verifyRoot(
  { sealed, index, path: hashes }: RootPlace,
  opened: readonly Signed<ProofSegment>[],
  trust: KeyTrust,
): { aggregate: ProofAggregate; position: number } {
  const { record } = open(PROOF_AGGREGATE, sealed, trust, ["root", "root"]);
  if (!isSameNode(record, opened[0]?.record)) throw new Fault("root", `a root of ${record.datacenter}/${record.node}`);
  const path = hashes.map((hash) => Buffer.from(hash, "hex"));
  const at = opened.findLastIndex(({ hash }) =>
    isIncluded(Buffer.from(hash, "hex"), index, record.count, path, Buffer.from(record.root, "hex")),
  );
  if (at === -1) throw new Fault("root", "it holds none of the chain's segments");
  return { aggregate: record, position: at + 1 };
}

function isSameNode(a: SignedFor, b: SignedFor | undefined): boolean {
  return a.node === b?.node && a.datacenter === b.datacenter;
}

/** A key speaks in its own epochs only: who holds a key that was given up cannot add to what came after it. */
export function keyFaultOf({ record, key }: Signed<SignedFor>, { trusted, rotations }: KeyTrust): string | undefined {
  const own = rotations.filter(({ node, datacenter }) => node === record.node && datacenter === record.datacenter);
  for (const start of trusted) {
    const before = keysBefore(start, own);
    const line = [...before, start, ...chainFrom(start, own, before).steps.map(({ newKey }) => newKey)];
    const at = line.indexOf(key.hex);
    if (at === -1) continue;
    const step = (from: number) => own.find(({ oldKey, newKey }) => oldKey === line[from] && newKey === line[from + 1]);
    const [into, out] = [step(at - 1), step(at)];
    if (into !== undefined && record.epoch < into.epoch)
      return `key ${key.hex} spoke from epoch ${into.epoch} on; this is ${record.epoch}`;
    if (out !== undefined && record.epoch >= out.epoch)
      return `key ${key.hex} was given up at epoch ${out.epoch}; this is ${record.epoch}`;
    return undefined;
  }
  return `signed by key ${key.hex}, which is none of the given keys, nor one before or after them`;
}
