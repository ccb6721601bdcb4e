/**
 * Provokes the four notices side by side after `hypercore install`, changes the leader, and repairs their causes. All waits
 * are the shipped ones. node-5 has only a Consul agent at first, like a database host. The tests continue from one another.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { NOTICE_KINDS } from "../../src/beacon/records/codecs/watchdog-codec.js";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { FOLLOW_ANYWHERE } from "../harness/zoned-lab.js";

const PROVOKED = ["replacement-failed", "move-blocked", "ranks-frozen", "clients-waiting"];
const TIMEOUT_MS = 2_400_000;
const PATIENTLY = { ...MINUTES, timeoutMs: 1_800_000 };
/** A notice that had vanished would have sent its resolution within this time. */
const QUIET_MS = 180_000;
const FOLLOWS = "Running allocations are moved to better-ranked nodes";
const PUT_SECRET = "nomad var put nomad/jobs/api secret=1";

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "prometheus");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: OperatedLab;

beforeAll(async () => {
  lab = new OperatedLab(await newerNomad(), { spareClients: 1 });
  await lab.start();
  for (const name of ["orders", "stock"]) await lab.putDatabase(name, "a");
  await Promise.all(["orders", "stock"].map((name) => lab.run(`hypercore policy put near-${name} --near ${name}`)));
  await eventually(
    async () => expect(await lab.ranks("near-orders")).toMatch(ranksByHost("any", 1, [2, 3, 4], [2, 3, 4])),
    MINUTES,
  );
  await lab.run("nomad namespace apply prod", PUT_SECRET);
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const explain = (args = "") => lab.run(`hypercore cluster explain ${args} 2>&1`);
const report = (text: string) => process.stderr.write(`${new Date().toISOString()} ${text}\n`);
const notices = (status: string) =>
  NOTICE_KINDS.flatMap((kind) => lab.messages().flatMap((one) => (one.startsWith(`${status} ${kind}:`) ? kind : [])));
const template = (data: string, more = "") =>
  `template {\ndata = ${JSON.stringify(data)}\ndestination = "local/file"\n${more}\n}`;

async function runJob(name: string, { job = "", task = "" }): Promise<void> {
  await lab.run(`nomad job run -detach - <<'END'
    job "${name}" {
      ${job}
      group "${name}" {
        count          = 3
        shutdown_delay = "5s"
        task "main" {
          driver = "exec"
          config {
            command = "/usr/bin/sleep"
            args    = ["86400"]
          }
          resources { memory = 32 }
          ${task}
        }
      }
    }\nEND`);
}

async function expectNotice(kind: string, words: string): Promise<void> {
  await eventually(() => expect(notices("firing")).toContain(kind), PATIENTLY);
  report(lab.messages().find((one) => one.startsWith(`firing ${kind}`)) ?? "");
  await lab.expectMessage(new RegExp(`^firing ${kind}: .*${words}`));
  await lab.expectStatus(new RegExp(`^degraded: .*${words}`));
}

async function changeLeader(): Promise<void> {
  const { leader: first } = await lab.leader();
  await lab.run(`nomad alloc stop -detach ${first?.allocationId}`);
  await eventually(async () => {
    expect([undefined, first?.allocationId]).not.toContain((await lab.leader()).leader?.allocationId);
  }, MINUTES);
}

step(
  "cluster explain names a missing check and delay, a restarting template and a namespace before any move",
  async () => {
    const job = `${await lab.run("hypercore policy render near-orders --no-spread")}\n${FOLLOW_ANYWHERE}`;
    const secret = template('{{ with nomadVar "nomad/jobs/api" }}{{ .secret }}{{ end }}', 'change_mode = "noop"');
    const upstreams = '{{ range nomadService "api" }}{{ .ID }}{{ end }}';
    await runJob("api", { job, task: `service {\nname = "api"\nprovider = "nomad"\n}\n${secret}` });
    await runJob("shop", { job: `namespace = "prod"\n${job}` });
    await runJob("front", { task: template(upstreams) });
    expect(await explain("shop --namespace prod")).not.toContain(FOLLOWS);
    await eventually(
      async () => expect(await explain()).toMatch(/no permission: prod\/shop\n.*--follow-namespace prod/),
      MINUTES,
    );
    await eventually(async () => expect(await explain("api")).toContain("restart the job front"), MINUTES);

    const [all, api, shop] = [await explain(), await explain("api"), await explain("shop --namespace prod")];
    report([all, api, shop].join("\n"));
    expect(all).toMatch(/^api .* blocked: no health check$[^]*Add a check/m);
    expect(api).toMatch(/Running allocations are not moved\. .*Add a check/);
    expect(api).toContain('Add shutdown_delay = "20s" to the task "main"');
    expect(api).toMatch(/restart the job front, .*change_mode = "signal"/);
    expect(shop).toContain("hypercore install --follow-namespace prod");
    expect(shop).not.toContain(FOLLOWS);
    await runJob("front", { task: template(upstreams, 'change_mode = "signal"\nchange_signal = "SIGCONT"') });
    await eventually(async () => expect(await explain("api")).not.toContain("front"), MINUTES);
    await lab.run("nomad job stop -detach -purge front");
    // A group without a service needs neither a check nor a delay.
    await runJob("api", { job, task: secret });
    await eventually(async () => expect(await explain("api")).toContain(`${FOLLOWS}.`), MINUTES);
  },
);

step("a failed replacement, frozen ranks and a new client each send one message with the fix", async () => {
  expect(await lab.statusLine()).not.toContain("node-5");
  // Without its secret, a running allocation keeps serving, and a new one never starts.
  await lab.run("nomad var purge nomad/jobs/api");
  await lab.putDatabase("orders", "b");
  await lab.removeDatabase("stock");
  await lab.startNomad(4);
  report("the faults have begun");
  // This policy never finds its target, and must cause no notice.
  await lab.attempt("hypercore policy put near-typo --near typo");
  await expectNotice("replacement-failed", "failed in 1 job: api\\..*nomad alloc status");
  await expectNotice("ranks-frozen", "1 policy are frozen: near-stock\\..*policy remove");
  expect(await lab.run("hypercore policy list 2>&1")).toMatch(/^warning: near-stock: .*"stock"/m);
  await expectNotice("clients-waiting", "1 new Nomad client has no sidecar: node-5\\..*hypercore install");
});

independentCase("Prometheus has the staying allocations, although it scrapes no controller", async () => {
  const query = 'max by (reason) (hypercore_ibrl_allocations_staying{reason="call-failed"})';
  await eventually(async () => expect(await lab.query(query)).toContain('"reason":"call-failed"'), MINUTES);
});

step("a refused move sends its message after half an hour, although the leader has changed meanwhile", async () => {
  await changeLeader();
  await expectNotice("move-blocked", "cannot move 1 job: `?prod/shop`?\\..*--follow-namespace prod");
});

step("a pause and a new leader resolve nothing", async () => {
  await lab.run("hypercore cluster pause --for 1h");
  await changeLeader();
  await sleep(QUIET_MS);
  report(await lab.statusLine());
  await lab.run("hypercore cluster resume");
  expect([notices("firing"), notices("resolved")]).toEqual([PROVOKED, []]);
});

step("each fix resolves its notice", async () => {
  await lab.run(PUT_SECRET);
  await lab.putDatabase("stock", "a");
  await lab.install("--follow-namespace prod");
  await eventually(() => expect(notices("resolved")).toEqual(PROVOKED), PATIENTLY);
  report(lab.messages().join("\n"));
  expect(await lab.statusLine()).not.toMatch(/replacement|cannot move|frozen|no sidecar/);
  expect(await explain("shop --namespace prod")).toContain(`${FOLLOWS}.`);
});

// This test comes last, because a missing agent changes the ranks, and with them the reason of a blocked move.
step("a Consul agent may restart for 35 s without a message, but not stay away", async () => {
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
  report("the agent has stopped");
  try {
    await eventually(() => expect(aboutAgent()).toHaveLength(1), MINUTES);
    report(aboutAgent().join());
  } finally {
    await consul.start();
  }
});
