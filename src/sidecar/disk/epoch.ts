/**
 * Stores the epoch, a counter that each start raises and saves before it signs a record. Peers order records by (epoch,
 * sequence), so an epoch must never be reused.
 */
import { join } from "node:path";
import * as json from "../../base/json/json-fields.js";
import { type FileSystem, readDocument, writeDocument } from "./atomic-file.js";

export const EPOCH_FILE = "epoch.json";

export class EpochCounter {
  #epoch: number;
  #sequence = 0;

  /**
   * Raises and saves the epoch, or throws StateError. `onSaveError` is called if `raiseAbove` later fails to save the
   * epoch.
   */
  constructor(
    private readonly stateDir: string,
    private readonly onSaveError: (error: unknown) => void,
    private readonly fs?: FileSystem,
  ) {
    this.#epoch = readEpoch(stateDir, fs) + 1;
    this.#saveEpochToDisk();
  }

  get epoch(): number {
    return this.#epoch;
  }

  next(): { epoch: number; sequence: number } {
    this.#sequence += 1;
    return { epoch: this.#epoch, sequence: this.#sequence };
  }

  /**
   * Makes this node's epoch greater than the given one, and returns true if it had to change. A failure to save the
   * epoch is not fatal, because the next start reads it from the node's record in Consul.
   */
  raiseAbove(epoch: number): boolean {
    if (epoch < this.#epoch) return false;
    this.#epoch = epoch + 1;
    this.#sequence = 0;
    try {
      this.#saveEpochToDisk();
    } catch (error) {
      this.onSaveError(error);
    }
    return true;
  }

  #saveEpochToDisk(): void {
    writeDocument(join(this.stateDir, EPOCH_FILE), { epoch: this.#epoch }, this.fs);
  }
}

/** Returns the epoch of the last start, or 0 if there was none. Throws StateError. */
export function readEpoch(stateDir: string, fs?: FileSystem): number {
  const fix = "Delete it: the sidecar then uses the counter of its last record in Consul.";
  const table = json.property("epoch", json.count);
  return readDocument(join(stateDir, EPOCH_FILE), table, ["is not an epoch file", fix], fs) ?? 0;
}
