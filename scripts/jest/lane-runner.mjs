// Runs test files in the lanes of lanes.mjs. Jest's own workers take the files from one queue, whatever they cost.
import TestRunner from "jest-runner";
import { compareFiles, kindOf, LANES } from "./lanes.mjs";

export default class LaneRunner extends TestRunner {
  /** Each file gets a worker process of its own, which ends with it. */
  constructor(config, context) {
    super({ ...config, maxWorkers: 1, workerIdleMemoryLimit: undefined }, context);
  }

  async runTests(tests, watcher) {
    const left = tests.toSorted((a, b) => compareFiles(a.path, b.path));
    const runLane = async (kinds) => {
      while (!watcher.isInterrupted()) {
        const [next] = kinds.flatMap((kind) => left.filter(({ path }) => kindOf(path) === kind));
        if (next === undefined) return;
        left.splice(left.indexOf(next), 1);
        await super.runTests([next], watcher, { serial: false });
      }
    };
    await Promise.all(LANES.map(runLane));
  }
}
