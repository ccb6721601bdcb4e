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
  override async setup(): Promise<void> {
    await super.setup();
    if (this.context !== null) runInContext(`const { ${BUILT_INS} } = globalThis;`, this.context);
  }
}
