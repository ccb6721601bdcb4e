/**
 * Follows docs/how-to/run-near-a-database.md on Nomad 1.11.3 with ACLs, with a real Patroni. Three zones are Nomad
 * datacenters, and traffic between them has a delay and a price. The tests continue from one another.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { printedBlock, printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { type Allocation, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { Patroni, whyNoPatroni } from "../harness/patroni.js";
import { ranksByHost, ranksOf } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const ZONES = ["a", "a", "b", "b", "c"].map((letter) => `us-east-1${letter}`);
const BETWEEN_ZONES_MS = 30;
const fromPage = (text: string) => printedCommands("run-near-a-database.md", text);

const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoPatroni ?? missing("/usr/bin/python3", "jq", "curl", "cc");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: InstallLab;
let patroni: Patroni;
let sidecarsBefore: string[];

beforeAll(async () => {
  lab = new InstallLab(await newerNomad(), true, { nodes: 5, servers: 1, rules: SHIPPED_RULES, zones: ZONES });
  patroni = new Patroni(lab);
  await lab.start();
  await delayBetweenZones();
  await lab.install(
    `${CERTIFICATE_FLAGS} --url $URL --beacon-price 0.02 --beacon-price-to same-zone=0,other-zone=0.01 ` +
      "--set nomad-follow-after=10s",
  );
  await lab.run("printf 'cacert ca.pem\\ncert client.pem\\nkey client-key.pem\\n' > .curlrc");
  for (const index of [0, 2]) await patroni.add(index);
  await lab.keysWith("exec", ZONES.length);
  sidecarsBefore = await lab.sidecarIds();
}, TIMEOUT_MS);
afterAll(async () => {
  await patroni?.end();
  await lab?.end();
}, TIMEOUT_MS);

/** Packets to an earlier zone take a slow detour through the lab's spare namespace. */
async function delayBetweenZones(): Promise<void> {
  const router = lab.space(ZONES.length);
  await router.exec("sysctl", "-qw", "net.ipv4.ip_forward=1");
  for (const [index, zone] of ZONES.entries()) {
    const from = lab.space(index);
    const earlier = ZONES.flatMap((other, i) => (other < zone ? lab.space(i).address : []));
    if (earlier.length > 0) await from.delay(router, BETWEEN_ZONES_MS);
    for (const to of earlier) await from.exec("ip", "route", "add", to, "dev", from.lateDevice, "src", from.address);
  }
}

const zoneOf = ({ NodeName }: Allocation) => ZONES[Number(NodeName.at(-1)) - 1]?.at(-1);

async function shownRanks(policy: string): Promise<string> {
  const clients = ZONES.map((_, i) => lab.readNomad<{ Meta: Record<string, string> }>(`/v1/node/$ID${i + 1}`));
  return ranksOf(await Promise.all(clients), policy);
}

async function failureOf(...commands: string[]): Promise<string> {
  const { code, stderr } = await lab.attempt(...commands);
  expect(code).toBe(1);
  return stderr.replace(/[\s›]+/g, " ");
}

async function runJob(name: string, inJob: string, inGroup: string): Promise<void> {
  const file = `job "${name}" {
    ${inJob}
    group "${name}" {
      ${inGroup}
      task "main" {
        driver = "raw_exec"
        config {
          command = "/usr/bin/sleep"
          args    = ["86400"]
        }
      }
    }
  }`;
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), file);
  await lab.run("nomad job run job.nomad.hcl");
}

/** Returns the zone of each healthy copy of the API. */
async function healthyCopies(): Promise<string> {
  type Copy = Allocation & { DesiredStatus: string; DeploymentStatus: { Healthy: boolean } | null };
  const copies = (await lab.running("api")) as Copy[];
  return copies
    .filter((one) => one.DesiredStatus === "run" && one.DeploymentStatus?.Healthy)
    .map(zoneOf)
    .join("");
}

step("without the ACL rule the command names it, and with it Nomad prefers the primary's zone", async () => {
  await lab.run(
    "name=$(consul acl policy list -format json | jq -r '.[].Name | select(test(\"^hypercore-ibrl-.*-controller$\"))')",
    `hypercore acl render --role controller | sed 's/service_prefix ""/service "ibrl-beacon"/' |`,
    "consul acl policy update -name $name -rules -",
  );
  expect(await failureOf(...fromPage("put near-pg"))).toMatch(/is stored, but .*service:read/);
  await lab.install();
  expect(await lab.run(...fromPage("put near-pg"))).toContain("Nomad shows the ranks");
  expect(await shownRanks("near-pg")).toMatch(ranksByHost(1, 1, [2, 3, 4], [2, 3, 4], [2, 3, 4]));
});

step("three copies start beside the primary and follow a switchover, with two healthy throughout", async () => {
  const meta = printedBlock("run-near-a-database.md", "hcl", "ibrl_follow_ranks");
  const gathering = fromPage("policy render").map((command) => `${command} --no-spread`);
  await runJob("api", (await lab.run(...gathering)) + meta, "count = 3");
  expect(await healthyCopies()).toBe("aaa");
  await patroni.switchOver(0, 2);
  const seen = new Set<string>();
  await eventually(async () => expect(seen.add(await healthyCopies())).toContain("bbb"), WAIT);
  expect([...seen].filter(({ length }) => length < 2)).toEqual([]);
  // The ranks within the new zone can still be settling.
  await eventually(
    async () =>
      expect(await lab.run("hypercore cluster explain api")).toContain("3 of 3 allocations on the best nodes"),
    { ...WAIT, everyMs: 5_000 },
  );
});

step("a managed database and a Nomad service are added without touching the sidecars", async () => {
  await runJob("cache", `datacenters = ["${ZONES[4]}"]`, 'service {\n name = "cache"\n provider = "nomad"\n }');
  await Promise.all([lab.run(...fromPage("catalog/register")), lab.run(...fromPage("--provider nomad"))]);
  expect(await shownRanks("near-orders")).toMatch(ranksByHost([2, 3, 4], [2, 3, 4], 1, 1, [2, 3, 4]));
  expect(await shownRanks("near-cache")).toMatch(ranksByHost([2, 3, 4], [2, 3, 4], [2, 3, 4], [2, 3, 4], 1));
  expect(await lab.sidecarIds()).toEqual(sidecarsBefore);
});

step("a policy in use is neither replaced nor removed, and an unused one goes with its keys", async () => {
  expect(await failureOf("hypercore policy put near-pg --near replica.postgres")).toContain("--force");
  expect(await failureOf("hypercore policy remove near-pg")).toContain("used by api");
  await lab.run(...fromPage("policy remove"));
  await eventually(async () => expect(await shownRanks("near-orders")).toBe("-----"), WAIT);
});

step("the manual's commands change one node's price", async () => {
  await lab.run("ID=$ID4", `ALLOC=${sidecarsBefore[3]}`, ...printedCommands("price-traffic.md", "ibrl_price="));
  const price = `curl -fsS -H "X-Nomad-Token: $NOMAD_TOKEN" http://127.0.0.1:8001/list | jq -c '[.response.states[].beacon.price_per_gb | numbers]'`;
  await eventually(async () => expect(await lab.run(price)).toBe("[0.09,0.05,0.01,0.04,0.02]\n"), WAIT);
  expect((await lab.sidecarIds()).filter((id) => !sidecarsBefore.includes(id))).toHaveLength(1);
});
