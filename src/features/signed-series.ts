/**
 * Stores the two series of records that this node signs about its workloads, RUN_LOGS and TRAFFIC_REPORTS, with the
 * same code to write, list, verify and prune them. Files are replaced atomically, so a series always continues from a
 * complete record.
 */
import type { KeyObject } from "node:crypto";
import { lstatSync, rmSync } from "node:fs";
import { join } from "node:path";
import { PROOF, type ProofSegment } from "../beacon/proofs/proof-record.js";
import { USAGE, type UsageStatement } from "../beacon/proofs/usage-record.js";
import { type Purpose, type Signed, signRecord, verifyStatement } from "../beacon/records/envelope.js";
import {
  makeStateDir,
  listDirectory,
  readDocument,
  readPrivateFile,
  StateError,
  writeAtomically,
} from "../sidecar/disk/atomic-file.js";
import { toBase64, type Field } from "../base/fields.js";
import { compareNames } from "../base/text/natural-order.js";
import * as json from "../base/json/json-fields.js";

/** Describes one series of files. `R` is the type of the signed record, and `F` that of a file's content. */
interface RecordSeries<R, F> {
  /** Error messages call a record of the series by this name. */
  title: string;
  purpose: Purpose<R>;
  /** The files are in this subdirectory of the state directory. */
  directory: string;
  /** A file's name without its extension must match this pattern. */
  namePattern: RegExp;
  extension: string;
  /** Sorts the names, oldest first. */
  sort: (names: string[], mtimeMs: (name: string) => number) => string[];
  maxFiles: number;
  /** Returns the content without verifying signatures, or null if the file does not exist. Throws StateError. */
  read: (path: string) => F | null;
  serialize: (content: F) => string;
}

/** A run log holds the signed run records of one allocation, and the records that they reference. */
export type RunLog = ReturnType<typeof runLog.read>;
const runLog = json.object({
  /** Each segment is one signed run record in its wire encoding. The oldest comes first. */
  segments: json.array(json.bytes),
  /** The signed beacons that the run records reference, in order of first use. */
  beacons: json.array(json.bytes),
  /** The signed decision that placed the job. Absent if there is none, or if it could not be read yet. */
  decision: json.lenient(json.bytes),
  /** For each task name, this gives the Unix time of the newest Nomad event in the log. */
  eventsUntilNs: json.anyObject as Field<Readonly<Record<string, number>>>,
});

/** Each allocation's run log is one file, named after the allocation ID. */
export const RUN_LOGS: RecordSeries<ProofSegment, RunLog> = {
  title: "run record",
  purpose: PROOF,
  directory: "proofs",
  namePattern: /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/,
  extension: ".json",
  sort: (names, mtimeMs) => {
    const changed = new Map(names.map((name) => [name, mtimeMs(name)]));
    return names.sort((a, b) => (changed.get(a) ?? 0) - (changed.get(b) ?? 0));
  },
  maxFiles: 500,
  read: (path) =>
    readDocument(path, runLog, [
      "is not a run record",
      "Move it to another place. The run record of this allocation then begins again.",
    ]),
  serialize: ({ segments, beacons, decision, eventsUntilNs }) =>
    documentText({
      segments: segments.map(toBase64),
      beacons: beacons.map(toBase64),
      ...(decision === undefined ? {} : { decision: toBase64(decision) }),
      eventsUntilNs,
    }),
};

/** Each traffic report is one file, named after its period's start. A large report is split into numbered parts. */
export const TRAFFIC_REPORTS: RecordSeries<UsageStatement, Uint8Array> = {
  title: "traffic report",
  purpose: USAGE,
  directory: "usage",
  namePattern: /^\d{1,16}-\d{1,6}$/,
  extension: "",
  sort: (names) => names.sort(compareNames),
  /** With hourly reports, this many files cover 31 days. */
  maxFiles: 744,
  read: (path) => {
    const content = readPrivateFile(path);
    return content === null ? null : json.bytes.read(content);
  },
  serialize: toBase64,
};

/** Lists, reads, writes and prunes the files of one series in the state directory. */
export class SeriesDirectory<F> {
  readonly #path: string;

  constructor(
    stateDir: string,
    private readonly series: Omit<RecordSeries<never, F>, "purpose">,
  ) {
    this.#path = join(stateDir, series.directory);
  }

  /** Returns the names without their extension, oldest first. Throws StateError. */
  list(): string[] {
    const { namePattern, extension, sort } = this.series;
    const names = listDirectory(this.#path)
      .filter((file) => file.endsWith(extension))
      .map((file) => file.slice(0, file.length - extension.length));
    return sort(
      names.filter((name) => namePattern.test(name)),
      (name) => lstatSync(this.#filePath(name), { throwIfNoEntry: false })?.mtimeMs ?? 0,
    );
  }

  /** Returns the content without verifying signatures, or null if the file does not exist. Throws StateError. */
  read(name: string): F | null {
    return this.series.read(this.#filePath(name));
  }

  /** Returns when the file is on disk. Throws StateError. */
  write(name: string, content: F): void {
    makeStateDir(this.#path);
    writeAtomically(this.#filePath(name), this.series.serialize(content));
  }

  /** Deletes the oldest files if there are too many, but none that is still needed. Returns their names. */
  prune(isNeeded: (name: string) => boolean = () => false): string[] {
    const all = this.list();
    const surplus = Math.max(0, all.length - this.series.maxFiles);
    const old = all.filter((name) => !isNeeded(name)).slice(0, surplus);
    for (const name of old) rmSync(this.#filePath(name), { force: true });
    return old;
  }

  #filePath(name: string): string {
    if (this.series.namePattern.test(name)) return join(this.#path, `${name}${this.series.extension}`);
    const what = `${JSON.stringify(name)} is not a name of ${this.series.title}s`;
    throw new StateError("content", this.#path, what, `It must match ${this.series.namePattern}.`);
  }
}

/** The identity under which the node signs while it is allowed to publish. */
export interface Signer {
  node: string;
  datacenter: string;
  epoch: number;
  identity: { publicKey: Uint8Array; privateKey: KeyObject };
}

/** Signs a record and verifies the result, so that the node never stores a record that others would reject. */
export function signAndVerify<R>(
  { title, purpose }: Pick<RecordSeries<R, never>, "title" | "purpose">,
  record: R,
  { identity }: Signer,
): Signed<R> {
  const checked = verifyStatement(purpose, signRecord(purpose, record, identity));
  if (checked.ok) return checked.signed;
  throw new Error(`this node's own ${title} fails verification: ${checked.reason}: ${checked.detail}`);
}

/** Verifies a stored record. Throws unless this node signed it, because no new record may then be chained to it. */
export function verifyOwnRecord<R>(
  { purpose }: Pick<RecordSeries<R, never>, "purpose">,
  sealed: Uint8Array,
  self: { isOwnKey(hex: string): boolean },
): Signed<R> {
  const one = verifyStatement(purpose, sealed);
  if (!one.ok) throw new Error(`${one.reason}: ${one.detail}`);
  if (self.isOwnKey(one.signed.key.hex)) return one.signed;
  throw new Error(`signed by key ${one.signed.key.hex}, which is not this node's`);
}

/** The last published Merkle root over the newest run records, as stored on disk. */
export type StoredRoot = ReturnType<typeof storedRoot.read>;
const storedRoot = json.object({
  sealed: json.bytes,
  /** The Merkle leaves are the hex hashes of the allocations' newest run records, in tree order. */
  leaves: json.array(json.string),
});
const ROOT_FILE = join(RUN_LOGS.directory, "root.json");

/** Returns null if no root was published or the file is invalid. Throws StateError if it cannot be read. */
export function readRoot(stateDir: string): StoredRoot | null {
  return readDocument(join(stateDir, ROOT_FILE), storedRoot);
}

/** Throws StateError if the file cannot be written. */
export function writeRoot(stateDir: string, { sealed, leaves }: StoredRoot): void {
  makeStateDir(join(stateDir, RUN_LOGS.directory));
  writeAtomically(join(stateDir, ROOT_FILE), documentText({ sealed: toBase64(sealed), leaves }));
}

/** The JSON is not indented, because these files are many and long. */
function documentText(fields: object): string {
  return `${JSON.stringify({ v: 1, ...fields })}\n`;
}
