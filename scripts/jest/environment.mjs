/**
 * Gives jest its Node environment with fast access to the built-in objects. In a VM context, each use of a global such
 * as `Math` calls an interceptor, which takes most of the time of a simulation. A context with an ordinary
 * global object has no interceptors. The environment also keeps the logs of a failed file on real agents.
 */
import { rmSync } from "node:fs";
import vm from "node:vm";
import { TestEnvironment } from "jest-environment-node";
import { KeptLogs } from "./kept-logs.mjs";

const FAILURE_EVENTS = ["test_fn_failure", "hook_failure", "error"];

export default class FastEnvironment extends TestEnvironment {
  #stdoutListeners = process.stdout.listeners("error");
  #isLong;
  #logs;
  #hasFailed = false;

  /** Jest has no option for the kind of context, so `createContext` is replaced while its constructor runs. */
  constructor(config, context) {
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    super(config, context);
    vm.createContext = createContext;
    // test/harness/temp-dir.ts fills this list. Its own afterAll would run before the hooks that stop the processes.
    this.global.temporaryDirectories = [];
    this.#isLong = context.testPath.includes("/test/long/");
    if (config.projectConfig.displayName.name === "agents") this.#logs = new KeptLogs(context.testPath);
    this.global.keptLogs = this.#logs;
  }

  async handleTestEvent({ name, mode, test, error }) {
    // The summary recognizes a focus by its skipped tests, and a file may have no other test to skip.
    if (mode === "only" && name !== "finish_describe_definition") this.global.test.todo("remove `.only`");
    // Jest reports only at the end of a file, which can be an hour after a long test has failed.
    if (this.#isLong && name === "test_fn_success") console.error(`✓ ${test.name}`);
    if (!FAILURE_EVENTS.includes(name)) return;
    if (this.#isLong) {
      console.error(`✕ ${test?.name ?? "set-up or clean-up"}\n${error?.stack ?? error}`);
      if (error?.cause?.stack) console.error(`Cause: ${error.cause.stack}`);
    }
    this.#hasFailed = true;
    // A later test can delete an allocation with its logs, and an interrupted run has no teardown.
    await this.#logs?.read();
    this.#logs?.write();
  }

  /** oclif adds a listener to the worker's stdout whenever a test file loads it, and never removes the listener. */
  async teardown() {
    for (const listener of process.stdout.listeners("error"))
      if (!this.#stdoutListeners.includes(listener)) process.stdout.off("error", listener);
    for (const path of this.global.temporaryDirectories) rmSync(path, { recursive: true, force: true, maxRetries: 3 });
    const directory = this.#hasFailed && this.#logs?.write();
    if (directory) console.error(`The logs of the failed file are in ${directory}`);
    await super.teardown();
  }
}
