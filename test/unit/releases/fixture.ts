/** Opens one directory of test/vectors/releases/. */
import { chmodSync, cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { KvStore } from "../../harness/kv-store.js";
import { filesBelow, KEY_NUMBERS, RELEASE_FIXTURES, writeKey } from "../../harness/release-fixtures.js";
import { tempDir } from "../../harness/temp-dir.js";

export class Fixture {
  readonly directory: string;
  /** Consul's KV was saved at this time, which the readers get as the present one. */
  readonly capturedAtMs: number;
  /** The Nomad job of the spawned workload. */
  readonly job: string;
  readonly #kv: Record<string, string>;
  #stateDir: string | undefined;

  constructor(readonly release: string) {
    this.directory = join(RELEASE_FIXTURES, release);
    const capture = this.json("capture.json") as { capturedAtMs: number; job: string };
    this.capturedAtMs = capture.capturedAtMs;
    this.job = capture.job;
    this.#kv = this.json("kv.json") as Record<string, string>;
  }

  get keys(): string[] {
    return Object.keys(this.#kv);
  }

  /** The paths of all files that the release wrote, such as "state/pins.json". */
  get files(): string[] {
    return filesBelow(this.directory).filter((name) => name !== "capture.json" && name !== "kv.json");
  }

  /** A copy of node-1's state directory with what Git does not keep: its private key, and the modes of its files. */
  get stateDir(): string {
    if (this.#stateDir !== undefined) return this.#stateDir;
    const copy = tempDir("release-state-");
    cpSync(join(this.directory, "state"), copy, { recursive: true });
    for (const name of filesBelow(copy)) chmodSync(join(copy, name), 0o600);
    writeKey(copy, "identity.pem", KEY_NUMBERS.rotated);
    return (this.#stateDir = copy);
  }

  json(file: string): unknown {
    return JSON.parse(this.file(file).toString());
  }

  file(name: string): Buffer {
    return readFileSync(join(this.directory, name));
  }

  value(key: string): Buffer {
    const text = this.#kv[key];
    if (text === undefined) throw new Error(`Release ${this.release} has no key ${key}`);
    return Buffer.from(text);
  }

  /** Returns a new copy of KV, which the caller may change. */
  async consul(): Promise<KvStore> {
    const store = new KvStore();
    for (const [key, text] of Object.entries(this.#kv)) await store.kvPut(key, text);
    return store;
  }
}
