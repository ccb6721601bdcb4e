/**
 * What this node signs about its workloads, on its disk. There are two series, RUN_LOGS and TRAFFIC_REPORTS, and one code
 * that writes, lists, verifies and prunes them. Files are replaced as a whole, so that a series continues from its last
 * complete record.
 */
import type { KeyObject } from "node:crypto";
import { lstatSync, rmSync } from "node:fs";
import { join } from "node:path";
import { PROOF, type ProofSegment } from "../../beacon/proofs/proof-record.js";
import { USAGE, type UsageStatement } from "../../beacon/proofs/usage-record.js";
import { type Purpose, type Signed, signRecord, verifyStatement } from "../../beacon/records/envelope.js";
import {
  makeStateFolder,
  namesIn,
  readDocument,
  readPrivate,
  StateError,
  writeAtomically,
} from "../../sidecar/disk/atomic-file.js";

/** `R`: what is signed. `F`: what a file has. */
interface Series<R, F> {
  /** What people call one of its records. */
  title: string;
  purpose: Purpose<R>;
  folder: string;
  /** Of a file, without its ending. */
  name: RegExp;
  ending: string;
  /** Oldest first. */
  inOrder: (names: string[], mtimeMs: (name: string) => number) => string[];
  /** How many files to keep. */
  keep: number;
  /** Null if there is no file. Not verified. Throws StateError. */
  read: (path: string) => F | null;
  text: (content: F) => string;
}

/** The log of one allocation. */
export interface RunLog {
  /** As they were signed, oldest first. */
  segments: readonly Uint8Array[];
  /** The signed beacons that they name, in that order. */
  beacons: readonly Uint8Array[];
  /** The signed decision that placed the job. Absent if there is none, or if it could not be read yet. */
  decision?: Uint8Array;
  /** By task: the last event of Nomad's that is in the log. */
  eventsUntilNs: Readonly<Record<string, number>>;
}

/** Run records: a file for the log of each allocation, by its ID. */
export const RUN_LOGS: Series<ProofSegment, RunLog> = {
  title: "run record",
  purpose: PROOF,
  folder: "proofs",
  name: /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/,
  ending: ".json",
  inOrder: (names, mtimeMs) => {
    const changed = new Map(names.map((name) => [name, mtimeMs(name)]));
    return names.sort((a, b) => (changed.get(a) ?? 0) - (changed.get(b) ?? 0));
  },
  keep: 500,
  read: (path) =>
    readDocument(
      path,
      ({ segments, beacons, decision, eventsUntilNs }) =>
        typeof eventsUntilNs === "object" && eventsUntilNs !== null
          ? {
              segments: (segments as string[]).map(bytesOf),
              beacons: (beacons as string[]).map(bytesOf),
              ...(typeof decision === "string" ? { decision: bytesOf(decision) } : {}),
              eventsUntilNs: eventsUntilNs as RunLog["eventsUntilNs"],
            }
          : undefined,
      ["is not a run record", "Move it to another place. The run record of this allocation then begins again."],
    ),
  text: ({ segments, beacons, decision, eventsUntilNs }) =>
    documentText({
      segments: segments.map(base64),
      beacons: beacons.map(base64),
      ...(decision === undefined ? {} : { decision: base64(decision) }),
      eventsUntilNs,
    }),
};

/** A file for each part of a period, by statementName(). */
export const TRAFFIC_REPORTS: Series<UsageStatement, Uint8Array> = {
  title: "traffic report",
  purpose: USAGE,
  folder: "usage",
  name: /^\d{1,16}-\d{1,6}$/,
  ending: "",
  inOrder: (names) => names.sort(new Intl.Collator("en", { numeric: true }).compare),
  /** A month of hours. */
  keep: 744,
  read: (path) => {
    const content = readPrivate(path);
    return content === null ? null : bytesOf(content);
  },
  text: base64,
};

/** The files of a series. */
export class SeriesFolder<F> {
  readonly #path: string;

  constructor(
    stateDir: string,
    private readonly series: Omit<Series<never, F>, "purpose">,
  ) {
    this.#path = join(stateDir, series.folder);
  }

  /** The names, oldest first. Throws StateError. */
  list(): string[] {
    const { name: rule, ending, inOrder } = this.series;
    const names = namesIn(this.#path)
      .filter((file) => file.endsWith(ending))
      .map((file) => file.slice(0, file.length - ending.length));
    return inOrder(
      names.filter((name) => rule.test(name)),
      (name) => lstatSync(this.#file(name), { throwIfNoEntry: false })?.mtimeMs ?? 0,
    );
  }

  /** Null if there is none. Not verified. Throws StateError. */
  read(name: string): F | null {
    return this.series.read(this.#file(name));
  }

  /** On the disk when it returns. Throws StateError. */
  write(name: string, content: F): void {
    makeStateFolder(this.#path);
    writeAtomically(this.#file(name), this.series.text(content));
  }

  /** Deletes the oldest files if there are too many, but none that is still needed. Returns their names. */
  prune(isNeeded: (name: string) => boolean = () => false): string[] {
    const all = this.list();
    const surplus = Math.max(0, all.length - this.series.keep);
    const old = all.filter((name) => !isNeeded(name)).slice(0, surplus);
    for (const name of old) rmSync(this.#file(name), { force: true });
    return old;
  }

  #file(name: string): string {
    if (this.series.name.test(name)) return join(this.#path, `${name}${this.series.ending}`);
    const [what, rule] = [`${JSON.stringify(name)} is not a name of ${this.series.title}s`, String(this.series.name)];
    throw new StateError("content", this.#path, what, `It must match ${rule}.`);
  }
}

/** This node, while it may sign. */
export interface Signer {
  node: string;
  datacenter: string;
  epoch: number;
  identity: { publicKey: Uint8Array; privateKey: KeyObject };
}

/** Signs this node's next record. */
export function signNext<R>(
  { title, purpose }: Pick<Series<R, never>, "title" | "purpose">,
  record: R,
  { identity }: Signer,
): Signed<R> {
  const checked = verifyStatement(purpose, signRecord(purpose, record, identity));
  if (checked.ok) return checked.signed;
  throw new Error(`this node's own ${title} fails verification: ${checked.reason}: ${checked.detail}`);
}

/** Verifies a record that this node signed before. Throws if it did not, because no next one can then name it. */
export function openOwn<R>(
  { purpose }: Pick<Series<R, never>, "purpose">,
  sealed: Uint8Array,
  self: { isOwnKey(hex: string): boolean },
): Signed<R> {
  const one = verifyStatement(purpose, sealed);
  if (!one.ok) throw new Error(`${one.reason}: ${one.detail}`);
  if (self.isOwnKey(one.signed.key.hex)) return one.signed;
  throw new Error(`signed by key ${one.signed.key.hex}, which is not this node's`);
}

/** The last published root over the newest run records. */
export interface KeptRoot {
  sealed: Uint8Array;
  /** Hex hashes of segments, in their order. */
  leaves: readonly string[];
}
const ROOT_FILE = join(RUN_LOGS.folder, "root.json");

/** Null if none was published, or if the file is not valid. Throws StateError if it cannot be read. */
export function readRoot(stateDir: string): KeptRoot | null {
  return readDocument(join(stateDir, ROOT_FILE), ({ sealed, leaves }) =>
    typeof sealed === "string" && Array.isArray(leaves)
      ? { sealed: bytesOf(sealed), leaves: leaves as string[] }
      : undefined,
  );
}

/** Throws StateError. */
export function writeRoot(stateDir: string, { sealed, leaves }: KeptRoot): void {
  makeStateFolder(join(stateDir, RUN_LOGS.folder));
  writeAtomically(join(stateDir, ROOT_FILE), documentText({ sealed: base64(sealed), leaves }));
}

/** On one line, because there are many and they are long. */
function documentText(fields: object): string {
  return `${JSON.stringify({ v: 1, ...fields })}\n`;
}

function base64(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("base64");
}

function bytesOf(text: string): Uint8Array {
  return Buffer.from(text, "base64");
}
