/** Stores the pinned keys that this sidecar has seen, so that it notices a changed pin in KV even after a restart. */
import { join } from "node:path";
import * as json from "../../base/json/json-fields.js";
import { type Pin, pinFields } from "../../beacon/trust/pins.js";
import * as nodeFs from "node:fs";
import { type FileSystem, readDocument, writeDocument } from "./atomic-file.js";
import { stringEnum } from "../../base/fields.js";

export const PIN_FILE = "pins.json";

const pinRow = json.object({
  origin: stringEnum(["cluster", "first-use"]),
  formerKeys: json.optional(json.array(pinFields.publicKey)),
  ...pinFields,
});

/** Throws StateError if the file is invalid, because a sidecar that started without its pins would trust any key. */
export function readPins(stateDir: string, fs?: FileSystem): readonly Pin[] {
  const table = json.property("pins", json.array(json.versioned(pinRow)));
  const fix = "Restore it from a backup. If you delete it, the sidecar trusts the key that each node has now.";
  return readDocument(join(stateDir, PIN_FILE), table, ["is not a pin file", fix], fs) ?? [];
}

export function writePins(stateDir: string, pins: readonly Pin[], fs?: FileSystem): void {
  writeDocument(join(stateDir, PIN_FILE), { pins: pins.map((pin) => ({ v: 1, ...pin })) }, fs);
}

/**
 * Gives a running sidecar access to its pin file, and detects edits by `hypercore trust pin` and `unpin`. A pin that
 * the sidecar learns during an edit can be lost, and is then learned again.
 */
export class PinFile {
  #knownFileVersion: string | undefined;
  #hasLastWriteFailed = false;

  constructor(
    private readonly stateDir: string,
    private readonly fs: FileSystem = nodeFs,
  ) {}

  /** Throws StateError. */
  read(): readonly Pin[] {
    this.#knownFileVersion = this.#readFileVersion();
    return readPins(this.stateDir, this.fs);
  }

  /** Throws StateError. */
  write(pins: readonly Pin[]): void {
    this.#hasLastWriteFailed = true;
    writePins(this.stateDir, pins, this.fs);
    this.#hasLastWriteFailed = false;
    this.#knownFileVersion = this.#readFileVersion();
  }

  /** Returns true if the pins must be written again, because the last write failed or the file is gone. */
  get needsRewrite(): boolean {
    return this.#hasLastWriteFailed || this.#readFileVersion() === undefined;
  }

  /** Returns the pins if another process has changed the file, and otherwise undefined. Throws StateError. */
  readIfEdited(): readonly Pin[] | undefined {
    const version = this.#readFileVersion();
    return version === undefined || version === this.#knownFileVersion ? undefined : this.read();
  }

  /** Returns a string that changes with each write of the file, or undefined if the file is missing. */
  #readFileVersion(): string | undefined {
    try {
      const { ino, mtimeMs, size } = this.fs.lstatSync(join(this.stateDir, PIN_FILE));
      return `${ino} ${mtimeMs} ${size}`;
    } catch {
      return undefined;
    }
  }
}
