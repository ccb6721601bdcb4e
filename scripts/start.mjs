// `npm start` installs and builds what is missing, and then runs `hypercore dev` with the given arguments.
// Without arguments, it starts the small market of README.md.
import "./node-version.mjs";
import { join } from "node:path";
import { passThrough, root } from "./children.mjs";
import { setup } from "./setup.mjs";

const PARENT_POLL_INTERVAL_MS = 500;

exitWithNpm();
if (!(await setup())) process.exit(1);
const args = process.argv.length > 2 ? process.argv.slice(2) : ["--market"];
process.exitCode = await passThrough([process.execPath, join(root, "bin", "run.js"), "dev", ...args]);

/** Stops the cluster when npm exits. A SIGTERM for npm ends only npm and its shell, and never reaches this process. */
function exitWithNpm() {
  if (process.env.npm_lifecycle_event !== "start") return;
  const parent = process.ppid;
  const watch = setInterval(() => {
    if (process.ppid === parent) return;
    clearInterval(watch);
    process.kill(process.pid, "SIGTERM");
  }, PARENT_POLL_INTERVAL_MS);
  watch.unref();
}
