/**
 * Gives jest its Node environment with fast access to the built-in objects. In a VM context, each use of a global such
 * as `Math` calls an interceptor, which takes most of the time of a simulation. A constant of the same name does not.
 */
import { runInContext } from "node:vm";
import { TestEnvironment } from "jest-environment-node";

/** The list must not have a global that a test replaces, such as `Date`. */
const BUILT_INS =
  "Array, BigInt, DataView, Float64Array, JSON, Map, Math, Number, Object, Promise, Set, String, Symbol, Uint8Array";

export default class FastEnvironment extends TestEnvironment {
  readonly #stdoutListeners = process.stdout.listeners("error");

  override async setup(): Promise<void> {
    await super.setup();
    if (this.context !== null) runInContext(`const { ${BUILT_INS} } = globalThis;`, this.context);
  }

  /** oclif adds a listener to the worker's stdout whenever a test file loads it, and never removes the listener. */
  override async teardown(): Promise<void> {
    for (const listener of process.stdout.listeners("error"))
      if (!this.#stdoutListeners.includes(listener)) process.stdout.off("error", listener as () => void);
    await super.teardown();
  }
}
