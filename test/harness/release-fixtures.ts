/** What make-release-fixture.ts and the test of its fixtures share. */
import { mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { identity } from "./records.js";

export const RELEASE_FIXTURES = join(projectRoot(), "test/vectors/releases");

/** Each node-N starts with the key `identity(N)`. Then node-1 rotates its key. */
export const KEY_NUMBERS = { rotated: 11, operator: 9 };

/** From release 0.14, a fixture has the file `ledgers/GOAL.json` for each of these. */
export const LEDGER_GOALS = ["faulty", "near", "far", "rank", "spread", "crowding"];

/** A ledger as JSON, with the fields that tell one file of `ledgers/` from another. */
export interface StoredLedger {
  marked?: StoredMove[];
  move?: StoredMove;
  replacing?: StoredMove[];
}
type StoredMove = { goal?: string; rankReason?: string };

/** Returns the open moves, the oldest first. */
export function movesIn({ replacing = [], move, marked = [] }: StoredLedger): StoredMove[] {
  return [replacing, move ?? [], marked].flat();
}

export function publicKeyOf(number: number): string {
  return Buffer.from(identity(number).publicKey).toString("hex");
}

/** Returns the relative paths of all files, also in subdirectories. */
export function filesBelow(directory: string): string[] {
  const names = readdirSync(directory, { recursive: true, encoding: "utf8" });
  return names.filter((name) => statSync(join(directory, name)).isFile()).sort();
}

/** Writes the private key `identity(number)` as the product stores keys, and returns the file's path. */
export function writeKey(directory: string, name: string, number: number): string {
  const path = join(directory, name);
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  writeFileSync(path, identity(number).privateKey.export({ format: "pem", type: "pkcs8" }), { mode: 0o600 });
  return path;
}
