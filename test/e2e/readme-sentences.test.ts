/** Runs the commands that stand inside the sentences of README.md. manual.test.ts runs those in its code blocks. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { builtProject } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { notRoot, testUnless } from "../harness/needs.js";
import { RunningDev } from "../harness/running-dev.js";

const WAIT = { timeoutMs: 120_000, everyMs: 2_000 };
/** These need another kind of cluster, or run until Ctrl-C. Any other spelling of them runs here. */
const RUN_BY_OTHER_TESTS = new Set([
  "npm start", // e2e/manual
  "npm start -- --zones", // e2e/tour-failover
  "hypercore dev --failover", // e2e/tour-failover
  "hypercore install", // integration/journey
  "hypercore uninstall", // integration/journey
  "hypercore doctor", // e2e/dev
  "hypercore ui", // e2e/ui
]);

const sentences = readFileSync(join(builtProject(), "README.md"), "utf8").replaceAll(/```[^]*?```/g, "");
const spans = Array.from(sentences.matchAll(/`([^`]+)`/g), ([, span = ""]) =>
  span.replaceAll(/\s+/g, " ").replace("bin/hypercore", "hypercore"),
);
const commands = [...new Set(spans)].filter((span) => !RUN_BY_OTHER_TESTS.has(span));

let dev: RunningDev | undefined;
afterAll(async () => dev?.stop(), 60_000);

testUnless(notRoot)(
  "README's `npm start` with options runs a sidecar as a job, and each `hypercore` command succeeds there",
  async () => {
    const [start = "", ...untested] = commands.filter((command) => command.startsWith("npm start"));
    expect([start, untested]).toEqual([expect.stringContaining("--job"), []]);
    const cluster = (dev = new RunningDev(start.replace("npm start -- ", "").split(" ")));
    const run = (command: string) => cluster.run(command.replace("hypercore", "node bin/run.js"));
    await cluster.untilPrinted("Ctrl-C stops");
    await cluster.untilPrinted("Until then, it shows as no-sidecar");
    await cluster.untilPrinted("runs as a Nomad job");
    expect(cluster.output).not.toContain("simulated delay");
    expect((await cluster.run(cluster.suggested("job status"))).match(/ run +running /g)).toHaveLength(1);
    await eventually(async () => {
      expect(await run("hypercore cluster metrics --format=table")).toMatch(/^node-4 .*\$0\.0100 .* pinned /m);
    }, WAIT);

    const others = commands.filter((command) => command.startsWith("hypercore "));
    expect(others).not.toHaveLength(0);
    for (const command of others) await eventually(() => run(command), WAIT);
  },
  900_000,
);
