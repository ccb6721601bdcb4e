/** Runs the commands that `hypercore dev --zones` suggests. The tests continue from one another. */
import { runCli } from "../harness/built-cli.js";
import { eventually } from "../harness/cluster.js";
import { passingNodes } from "../harness/readers.js";
import { RunningDev } from "../harness/running-dev.js";

const TIMEOUT_MS = 600_000;
const FOLLOWING = { timeoutMs: 180_000, everyMs: 2_000 };
const ZONE_NODES = { "zone-a": /^node-[12]$/, "zone-b": /^node-[34]$/ };
let dev: RunningDev;

beforeAll(async () => {
  dev = new RunningDev(["--zones"]);
  await dev.untilPrinted("Ctrl-C stops");
}, TIMEOUT_MS);
afterAll(() => dev.stop(), 60_000);

const consul = { getJson: async <T>(path: string) => (await (await fetch(dev.consulUrl + path)).json()) as T };

/** Waits until two of the three allocations serve in the zone. Returns the lowest number of allocations that have served meanwhile. */
async function untilJobRunsIn(zone: keyof typeof ZONE_NODES): Promise<number> {
  let fewest = Infinity;
  await eventually(async () => {
    const nodes = await passingNodes(consul, "api");
    fewest = Math.min(fewest, nodes.length);
    expect([nodes.length, nodes.filter((node) => ZONE_NODES[zone].test(node)).length]).toEqual([3, 2]);
  }, FOLLOWING);
  return fewest;
}

const failOver = () => runCli(["dev", "--failover", dev.directory]);

test(
  "the shipped job starts beside the database",
  async () => {
    expect(dev.output).toContain("nomad-follow-after is 10s");
    await dev.run(dev.suggested("job run"));
    await untilJobRunsIn("zone-a");
    expect(await dev.run(dev.suggested("cluster explain"))).toContain("2 of 3");
  },
  TIMEOUT_MS,
);

// From the third failover on, the database counts as flapping.
test.each(["zone-b", "zone-a", "zone-b"] as const)(
  "failover %#: the job follows to %s, and two allocations keep serving",
  async (zone) => {
    expect((await failOver()).stdout).toContain(`(${zone}).`);
    expect(await untilJobRunsIn(zone)).toBeGreaterThanOrEqual(2);
  },
  TIMEOUT_MS,
);

test(
  "a killed primary can be replaced, cannot be promoted, and returns as the replica",
  async () => {
    await runCli(["dev", "--kill", `${dev.directory}/node-4`]);
    expect((await failOver()).stdout).toContain("to node-2");
    expect(await failOver()).toMatchObject({ code: 1, stderr: expect.stringContaining("node-4 cannot") as unknown });
    await runCli(["dev", "--start", `${dev.directory}/node-4`]);
    await eventually(
      async () => expect(await passingNodes(consul, "postgres", "replica")).toEqual(["node-4"]),
      FOLLOWING,
    );
    expect(await passingNodes(consul, "postgres", "primary")).toEqual(["node-2"]);
  },
  TIMEOUT_MS,
);
