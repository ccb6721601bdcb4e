/** Runs the short form of test/long/journey.test.ts, on two nodes with ACLs. The tests continue from one another. */
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { HiddenJobs } from "../harness/hidden-jobs.js";
import { CERTIFICATE_FLAGS, fromInstallPage, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { instances } from "../harness/observe.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 600_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: InstallLab;
let before: string[];

beforeAll(async () => {
  lab = new InstallLab(await newerNomad(), true, { nodes: 2, servers: 1, rules: SHIPPED_RULES, lacksLibatomic: true });
  await lab.start();
  before = await lab.inventory();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

async function storedRecord() {
  const { Items } = await lab.readNomad<{ Items: { record: string } }>("/v1/var/hypercore-ibrl/install");
  const { choices, fallback } = JSON.parse(Items.record) as { choices: { settings: object }; fallback?: object };
  return { choices, hasFallback: fallback !== undefined };
}

/** Nomad's deployment ends about ten seconds after the command. */
function awaitDeployment(): Promise<void> {
  return eventually(async () => {
    const deployment = await lab.readNomad<{ Status: string } | null>("/v1/job/hypercore-ibrl/deployment");
    expect(deployment?.Status).not.toBe("running");
  }, WAIT);
}

step("install: asks once, uploads the program, and ends with ranks and the listing", async () => {
  const [command = ""] = fromInstallPage("install --beacon-price");
  const output = await lab.run(`echo y | ${command} ${CERTIFICATE_FLAGS} 2>&1`);
  expect(output).toMatch(/share one Consul token[^]*Go ahead\?[^]*^node-1 .* pinned [^]*^node-2 .* pinned /m);
  const tokens = await lab.run(
    "nomad var get -out=json nomad/jobs/hypercore-ibrl-controller/controller/main | jq -r '.Items | .consul_token_1, .nomad_token_1'",
  );
  const shown = output + (await lab.run("nomad job inspect hypercore-ibrl-controller"));
  expect(
    tokens
      .trim()
      .split("\n")
      .filter((token) => token.length === 36 && !shown.includes(token)),
  ).toHaveLength(2);
  await lab.expectRanks("cost-optimized", "21");
});

step("install: has a valid port and address in the catalog", async () => {
  const { consul } = lab.node(0);
  expect((await instances(consul)).map(({ Service }) => Service.Port)).toEqual([9, 9]);
  expect(await consul.getJson("/v1/catalog/node/hypercore-ibrl-controller")).toMatchObject({
    Node: { Address: "192.0.2.254" },
  });
});

step("install: a second run changes nothing", async () => {
  const [inventory, sidecars] = [await lab.inventory(), await lab.sidecarIds()];
  expect(JSON.parse(await lab.run("hypercore install --yes --json"))).toMatchObject({ changed: false });
  expect([await lab.inventory(), await lab.sidecarIds()]).toEqual([inventory, sidecars]);
});

step("install: shows a tenant's job and service only to a caller with a credential", async () => {
  const hidden = new HiddenJobs(lab);
  await hidden.start();
  await hidden.expectPathsHideJobs();
  await hidden.expectCommandsNeedCredential();
  await hidden.expectRoutingWorks();
  await hidden.expectNoArguments();
  await hidden.end();
});

step("install: the sidecars' tasks get the kernel's timestamps, so their link is exact", async () => {
  await eventually(async () => {
    const { links } = JSON.parse(await lab.run("hypercore cluster links --json")) as { links: unknown[] };
    expect(links).toMatchObject([{ present: { latency: { exact: true } } }]);
  }, WAIT);
});

step("install: an update replaces each sidecar, and keeps the keys and the other choices", async () => {
  const [keys, { choices }] = [await lab.keysWith("exec", 2), await storedRecord()];
  await awaitDeployment();
  expect(await lab.install("--set capability=updated --sidecar-memory 256")).toContain("IBRL runs on 2 clients");
  expect(await lab.keysWith("updated", 2)).toEqual(keys);
  const settings = { ...choices.settings, IBRL_CAPABILITIES: "updated" };
  expect(await storedRecord()).toEqual({ choices: { ...choices, settings, sidecarMemoryMb: 256 }, hasFallback: false });
});

step("install: an update that crashes reaches one client, and is reverted with its choices", async () => {
  const [keys, sidecars, { choices }] = [
    await lab.keysWith("updated", 2),
    await lab.sidecarIds(),
    await storedRecord(),
  ];
  await awaitDeployment();
  // Consul has this port, which Nomad does not know. The command gives up on a crash sooner than on a slow start.
  const { code, stdout } = await lab.attempt("hypercore install --yes --http-port 8500 2>&1");
  expect(stdout).toMatch(
    /is not complete[^]*The jobs and your saved install options were reverted.*\nThe sidecars are healthy again.\nFix the cause/,
  );
  expect(code).toBe(1);
  expect((await lab.sidecarIds()).filter((id) => sidecars.includes(id))).toHaveLength(1);
  expect([await lab.keysWith("updated", 2), (await storedRecord()).choices]).toEqual([keys, choices]);
});

step("uninstall: removes the ranks, and keeps the keys and their pins", async () => {
  await lab.run("hypercore uninstall --yes");
  const kept = (await lab.inventory()).filter((line) => !before.includes(line) && !line.startsWith("ibrl/"));
  expect(kept).toEqual(["vars hypercore-ibrl/install", ...Array(2).fill("volumes?type=host hypercore-ibrl-state")]);
  expect(await lab.run("consul kv get -keys ibrl/v1/pins/dc1/")).toMatch(/node-1[^]*node-2/);
  await lab.expectRanks("cost-optimized", "--");
});

step("uninstall --purge: leaves both agents as they were", async () => {
  await lab.run("hypercore uninstall --purge --yes");
  expect(await lab.inventory()).toEqual(before);
});
