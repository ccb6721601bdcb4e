/** Tests that commands take a client's Nomad name, on a cluster whose nodes have other names in Consul. */
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { operatorEnvironment } from "../harness/secured.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
/** The first client has the Consul name of the second node. */
const NOMAD_NAMES = ["node-2", "i-0ab2"];

let cluster: LocalCluster;
let env: Record<string, string>;
const hypercore = (line: string, more = {}) => runCli(line.split(" "), { ...env, ...more });

beforeAll(async () => {
  cluster = await startTestCluster({ nodes: 2, nomad: true, nomadConfig: (index) => ({ name: NOMAD_NAMES[index] }) });
  env = await operatorEnvironment(cluster);
  await eventually(async () => expect((await hypercore("cluster links i-0ab2")).code).toBe(0), { timeoutMs: 90_000 });
}, START_TIMEOUT_MS);
afterAll(() => stopTestCluster(cluster));

test.each([
  "cluster faults i-0ab2",
  "cluster why-not i-0ab2 --policy cost-optimized",
  "trust show I-0AB2",
  "silence add i-0ab2 --for 1h --kind loss --up-to 5% --reason cabling",
])("%s finds the node", async (line) => {
  expect(await hypercore(line)).toMatchObject({ code: 0, stdout: expect.stringContaining("node-2") });
});

test.each(NOMAD_NAMES)("cluster metrics --node %s lists only the Consul node node-2", async (name) => {
  const { stdout } = await hypercore(`cluster metrics --node ${name} --format=table`);
  expect(stdout.match(/^node-\d/gm)).toEqual(["node-2"]);
});

test.each([
  ["i-0ab3", {}],
  ["i-0ab2", { NOMAD_ADDR: "http://127.0.0.1:1" }],
])("cluster links %s lists the known nodes if Nomad does not name one (%j)", async (name, more) => {
  const { stderr } = await hypercore(`cluster links ${name}`, more);
  expect(stderr).toContain(`There is no node "${name}". Known: node-1, node-2.`);
});
