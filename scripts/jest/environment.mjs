/**
 * Gives jest its Node environment with fast access to the built-in objects. In a VM context, each use of a global such
 * as `Math` calls an interceptor, which takes most of the time of a simulation. A context with an ordinary
 * global object has no interceptors.
 */
import { rmSync } from "node:fs";
import vm from "node:vm";
import { TestEnvironment } from "jest-environment-node";

export default class FastEnvironment extends TestEnvironment {
  #stdoutListeners = process.stdout.listeners("error");
  #isLong;

  /** Jest has no option for the kind of context, so `createContext` is replaced while its constructor runs. */
  constructor(config, context) {
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    super(config, context);
    vm.createContext = createContext;
    // test/harness/temp-dir.ts fills this list. Its own afterAll would run before the hooks that stop the processes.
    this.global.temporaryDirectories = [];
    this.#isLong = context.testPath.includes("/test/long/");
  }

  /** Jest reports only at the end of a file, which can be an hour after a long test has failed. */
  handleTestEvent({ name, test, error }) {
    if (!this.#isLong) return;
    if (name === "test_fn_success") console.error(`✓ ${test.name}`);
    if (name === "test_fn_failure" || name === "hook_failure")
      console.error(`✕ ${test?.name ?? "set-up or clean-up"}\n${error?.stack ?? error}`);
  }

  /** oclif adds a listener to the worker's stdout whenever a test file loads it, and never removes the listener. */
  async teardown() {
    for (const listener of process.stdout.listeners("error"))
      if (!this.#stdoutListeners.includes(listener)) process.stdout.off("error", listener);
    for (const path of this.global.temporaryDirectories) rmSync(path, { recursive: true, force: true, maxRetries: 3 });
    await super.teardown();
  }
}
