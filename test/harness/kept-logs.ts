/**
 * Saves the logs of each run directory before its removal, for scripts/jest/kept-logs.mjs. Jest loads this file before
 * each test file on real agents.
 */
import { RunFolder } from "../../src/dev/run-folder.js";

declare const keptLogs: { read(runDirectory?: string): Promise<void> };

/** Call it before you stop `hypercore dev` in a `finally`, because that process deletes its logs itself. */
export const saveLogs = (): Promise<void> => keptLogs.read();

const { remove } = RunFolder.prototype;
RunFolder.prototype.remove = async function (this: RunFolder) {
  await keptLogs.read(this.path);
  await remove.call(this);
};
