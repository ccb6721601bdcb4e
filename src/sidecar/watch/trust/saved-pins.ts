/** Keeps the PinStore in memory and the pin file in the state directory consistent with each other. */
import type { Logger } from "pino";
import { type Pin, PinStore } from "../../../beacon/trust/pins.js";
import type { PinFile } from "../../disk/pin-file.js";

export class SavedPins {
  /** Each change of this store is saved to the file. */
  readonly store: PinStore;

  /** Loads the pins. Throws StateError. */
  constructor(
    private readonly file: PinFile,
    private readonly logger: Pick<Logger, "info" | "error">,
  ) {
    this.store = new PinStore(file.read(), (pins) => this.#save(pins));
  }

  /** Loads the file again if an operator has edited it, and returns true if the pins were replaced. */
  reloadIfEdited(): boolean {
    try {
      const edited = this.file.readIfEdited();
      if (edited === undefined) return false;
      this.store.replace(edited);
      this.logger.info({ pins: edited.length }, "pins were changed on disk: using them");
      return true;
    } catch (error) {
      this.logger.error({ err: error }, "could not read the changed pins: still using the old ones");
      return false;
    }
  }

  /** Writes the file again if the last write failed or the file is gone. Throws StateError. */
  reconcile(): void {
    if (this.file.needsRewrite) this.file.write(this.store.all());
  }

  #save(pins: readonly Pin[]): void {
    try {
      this.file.write(pins);
    } catch (error) {
      this.logger.error(
        { err: error },
        "could not write the pinned keys to disk: trying again each minute, until then, a restart forgets the new ones",
      );
    }
  }
}
