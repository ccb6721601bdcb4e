import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PIN_FILE, PinFile, readPins, writePins } from "../../../../../src/sidecar/disk/pin-file.js";
import { SavedPins } from "../../../../../src/sidecar/watch/trust/saved-pins.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { clusterPin } from "../../../../harness/pins.js";

let stateDir: string;
beforeEach(() => (stateDir = tempDir("ibrl-pins-")));

const pin = (seed: number) => clusterPin(`n${String(seed)}`, seed);

/** Loads a pin file that has the pin of n1. */
function fixture() {
  writePins(stateDir, [pin(1)]);
  const errors: string[] = [];
  const logger = { info: () => {}, error: (_: object, message: string) => void errors.push(message) };
  return { saved: new SavedPins(new PinFile(stateDir), logger as never), errors };
}

describe("SavedPins", () => {
  test("saves a pin that it learns, and does not take that write for an edit", () => {
    const { saved } = fixture();
    saved.store.addMissingPins([pin(2)]);
    expect([readPins(stateDir), saved.reloadIfEdited()]).toEqual([[pin(1), pin(2)], false]);
  });

  test("replaces its pins with those of an edited file", () => {
    const { saved } = fixture();
    writePins(stateDir, [pin(2), pin(3)]);
    saved.reconcile();
    expect([saved.reloadIfEdited(), saved.store.all()]).toEqual([true, [pin(2), pin(3)]]);
  });

  test("keeps its pins if the file is damaged", () => {
    const { saved, errors } = fixture();
    writeFileSync(join(stateDir, PIN_FILE), "{");
    expect([saved.reloadIfEdited(), saved.store.all()]).toEqual([false, [pin(1)]]);
    expect(errors).toEqual([expect.stringContaining("could not read the changed pins")]);
  });

  test("keeps a pin that it could not save, and saves it when the disk is back", () => {
    const { saved, errors } = fixture();
    rmSync(stateDir, { recursive: true });
    saved.store.addMissingPins([pin(2)]);
    expect(errors).toEqual([expect.stringContaining("could not write the pinned keys")]);
    mkdirSync(stateDir);
    saved.reconcile();
    expect(readPins(stateDir)).toEqual([pin(1), pin(2)]);
  });
});
