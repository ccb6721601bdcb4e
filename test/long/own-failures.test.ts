/**
 * Breaks IBRL itself after `hypercore install`, and checks the status line, the webhook and Prometheus. All waits are the
 * shipped ones. Each test leaves the cluster healthy, so that any of them can run alone.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 1_500_000;
/** A failure would have sent its message within this time. */
const QUIET_MS = 180_000;
const OWN_FAILURE = /placement leader|evicted|revoked/;
const sleepingTask = (memoryMb: string) => `task "main" {
  driver = "exec"
  config {
    command = "/usr/bin/sleep"
    args    = ["86400"]
  }
  resources {
    memory = ${memoryMb}
  }
}`;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "prometheus");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: OperatedLab;

beforeAll(async () => {
  lab = new OperatedLab(await newerNomad());
  await lab.start();
  await lab.putDatabase("orders", "b");
  await lab.run("hypercore policy put near-orders --near orders");
}, TIMEOUT_MS);
beforeEach(() => lab.forgetMessages());
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const expectRanks = (ranks: RegExp) =>
  eventually(async () => expect(await lab.ranks("near-orders")).toMatch(ranks), MINUTES);
const revokeConsulToken = (role: string) =>
  `consul acl token delete -accessor-id $(consul acl token list -format json | jq -r '.[] | select(.Description | test("^hypercore.*-${role}$")) | .AccessorID')`;

/** The job needs nearly all the memory of node-2. */
const RUN_GREEDY_JOB = `
memory=$(nomad operator api /v1/node/$ID2 < /dev/null | jq '.NodeResources.Memory.MemoryMB - .ReservedResources.Memory.MemoryMB - 50')
nomad job run -detach - <<END
job "proxy" {
  type        = "system"
  datacenters = ["a"]
  group "proxy" {
    ${sleepingTask("$memory")}
  }
}
END`;

const FAILURES = [
  {
    title: "a revoked Consul token of the sidecars",
    cause: revokeConsulToken("sidecar"),
    kind: "token-revoked",
    words: "Consul token .*revoked.*hypercore install",
  },
  {
    title: "a sidecar that a system job evicts",
    cause: RUN_GREEDY_JOB,
    repair: "nomad job stop -purge proxy",
    kind: "sidecar-evicted",
    words: "evicted the sidecar on node-2 to make room for the job proxy.*hypercore install",
  },
  {
    title: "a revoked Nomad token of the controllers",
    cause: `nomad acl token delete $(nomad acl token list -json | jq -r '.[] | select(.Name | endswith("-controller")) | .AccessorID')`,
    kind: "no-placement-leader",
    words: "no placement leader.*Nomad token of the controller on node-\\d was revoked.*hypercore install",
  },
  {
    title: "a revoked Consul token of the controllers",
    cause: revokeConsulToken("controller"),
    kind: "no-placement-leader",
    words: "no placement leader.*hypercore install.*revoked Consul token",
  },
  {
    title: "a stopped controller job",
    cause: "nomad job stop -detach hypercore-ibrl-controller",
    kind: "no-placement-leader",
    words: "no placement leader.*hypercore install.*stopped controllers",
  },
];

for (const { title, cause, repair, kind, words } of FAILURES)
  independentCase(`${title} is reported, and the named fix resolves it`, async () => {
    await lab.run(cause);
    try {
      await lab.expectStatus(new RegExp(`^(bad|degraded): .*${words}`));
      await lab.expectMessage(new RegExp(`^firing ${kind}: .*${words}`));
    } finally {
      if (repair !== undefined) await lab.run(repair);
      await lab.install();
    }
    await lab.expectMessage(new RegExp(`^resolved ${kind}:`));
    expect(await lab.statusLine()).not.toMatch(OWN_FAILURE);
    expect(lab.messages().filter((message) => !message.includes(` ${kind}: `))).toEqual([]);
    expect(await lab.run("hypercore cluster faults --consul --json")).not.toContain("Consul was unavailable");
  });

independentCase("a Consul agent may restart for 35 s without a message, but not stay away", async () => {
  const { writer } = JSON.parse(await lab.run(`curl -fsS http://${lab.space(1).address}:8001/incidents`)) as {
    writer: string;
  };
  const { consul, name } = lab.node(writer === "node-3" ? 3 : 2);
  const aboutAgent = () => lab.messages().filter((one) => one.startsWith("firing agent-down") && one.includes(name));
  // An agent that leaves is a planned departure. This one stops without leaving, as a server does by default.
  consul.kill();
  await sleep(35_000);
  await consul.start();
  await sleep(90_000);
  expect(aboutAgent()).toEqual([]);
  consul.kill();
  try {
    await eventually(() => expect(aboutAgent()).toHaveLength(1), MINUTES);
  } finally {
    await consul.start();
  }
  await lab.expectMessage(/^resolved agent-down:/);
  await lab.expectStatus(/^good: /);
});

step("a pause holds a job through a failover and a change of leader, while the ranks follow", async () => {
  await lab.putDatabase("orders", "a");
  await expectRanks(ranksByHost("any", 1, [2, 3, 4], [2, 3, 4]));
  const meta = 'meta {\nibrl_follow_ranks = "true"\nibrl_cross_datacenters = "true"\n}';
  const blocks = await lab.run("hypercore policy render near-orders --no-spread");
  await lab.run(
    `nomad job run - <<'END'\njob "api" {\n${blocks}${meta}\ngroup "api" {\ncount = 3\n${sleepingTask("32")}\n}\n}\nEND`,
  );
  const allocations = async () => (await lab.running("api")).map(({ ID, NodeName }) => `${NodeName} ${ID}`).sort();
  const before = await allocations();
  expect(before.join()).toContain("node-2");
  const asReader = `CONSUL_HTTP_TOKEN=${await lab.consulToken("reader")} hypercore`;
  const asOperator = `CONSUL_HTTP_TOKEN=${await lab.consulToken("reader", "operator")} hypercore`;
  expect(await lab.attempt(`${asReader} cluster pause --for 1h`)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("operator"),
  });
  for (const duration of ["0s", "8d", "soon"])
    expect(await lab.attempt(`${asOperator} cluster pause --for ${duration}`)).toMatchObject({ code: 2 });

  await lab.putDatabase("orders", "b");
  expect(await lab.run(`${asOperator} cluster pause --for 1h`)).toContain("Moves are paused until");
  await lab.expectStatus(/Moves are paused until/);
  await expectRanks(ranksByHost("any", [3, 4], [1, 2], [1, 2]));
  await sleep(100_000);
  expect(await allocations()).toEqual(before);
  expect(await lab.run("hypercore cluster explain api 2>&1")).toContain("Moves are paused until");

  const { leader: first } = await lab.leader();
  expect(await lab.run(`${asReader} cluster leader`)).toContain(
    `The placement leader is the controller on ${first?.node}.`,
  );
  await lab.run(`nomad alloc signal -s SIGKILL ${first?.allocationId}`);
  await eventually(async () => {
    const { leader, pause } = await lab.leader();
    expect(leader?.allocationId).not.toBe(first?.allocationId);
    expect(pause).toMatchObject({ isConfirmed: true });
  }, MINUTES);
  // The new leader has not seen the failover, so its moves are due after five minutes.
  await sleep(360_000);
  expect(await allocations()).toEqual(before);

  expect(await lab.run(`${asOperator} cluster resume`)).toContain("The pause has ended");
  await eventually(async () => expect((await allocations()).join()).not.toContain("node-2"), MINUTES);
  await eventually(async () => expect(await lab.statusLine()).not.toContain("pause"), MINUTES);
  expect(lab.messages()).toEqual([]);
  await lab.run("nomad job stop -purge api");
});

step("the alerts for workloads and ranks fire once each, although Prometheus scrapes no controller", async () => {
  const alerts = ["IbrlRanksFrozen", "IbrlWorkloadDown", "IbrlWorkloadStuck"];
  const firing = async () => (await lab.firingAlerts()).filter((name) => alerts.includes(name));
  expect(await firing()).toEqual([]);
  await lab.putDatabase("stock", "b");
  await lab.run("hypercore policy put near-stock --near stock");
  await lab.removeDatabase("stock");
  const program = `exec:///bin/sh?arg=-c&arg=${encodeURIComponent("/usr/bin/sleep 10; exit 1")}`;
  await lab.run(
    "nomad alloc exec -group controller -job hypercore-ibrl-controller /local/hypercore " +
      `cluster spawn --name crashing --cpu 1 --mem 32 --image-ref '${program}'`,
  );
  await eventually(async () => expect(await firing()).toContain("IbrlWorkloadDown"), MINUTES);
  // A workload is stuck after five moves, which would need six clients. The test raises the count in the job's meta.
  await lab.run(
    "nomad job inspect ibrl- | jq '.Job.Meta.ibrl_placed |= (fromjson | .moves = 5 | tojson)' | nomad job run -detach -json -",
  );
  await eventually(async () => expect(await firing()).toEqual(alerts), { ...MINUTES, timeoutMs: 900_000 });
  await lab.expectMessage(/^firing ranks-frozen:/);

  await lab.putDatabase("stock", "b");
  await lab.run("nomad job stop -purge $(nomad operator api '/v1/jobs?prefix=ibrl-' < /dev/null | jq -r '.[].ID')");
  await eventually(async () => expect(await firing()).toEqual([]), MINUTES);
  await lab.expectMessage(/^resolved ranks-frozen:/);
});

step("an update, a drain, --exclude and the uninstall stay quiet", async () => {
  const before = await lab.sidecarIds();
  await lab.install("--set capability=updated");
  expect((await lab.sidecarIds()).filter((id) => before.includes(id))).toEqual([]);
  const expectQuietWithout = async (node: string) => {
    for (const endMs = Date.now() + QUIET_MS; Date.now() < endMs; await sleep(15_000))
      expect(await lab.statusLine()).not.toMatch(OWN_FAILURE);
    expect((await lab.running()).map(({ NodeName }) => NodeName)).not.toContain(node);
    expect(lab.messages()).toEqual([]);
  };
  await lab.run("nomad node drain -enable -yes $ID4");
  await expectQuietWithout("node-4");
  await lab.run("nomad node drain -disable -yes $ID4");
  await lab.install("--exclude node-3");
  await expectQuietWithout("node-3");
  await lab.run("hypercore uninstall --yes");
  expect(await lab.statusLine()).not.toMatch(OWN_FAILURE);
  expect(lab.messages()).toEqual([]);
});
