/**
 * Steers jobs from a shell that has only an operator's tokens, on Nomad 1.11.3 with ACLs, where a controller leads. The
 * shell is on the first node, whose sidecar has another port, so Consul looks as it does through a tunnel. The sidecars
 * send no events, as after `hypercore install`. The tests continue from one another.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { LOAN_KEY } from "../../src/features/steering/ranks/loans/mark.js";
import { rankKey } from "../../src/features/steering/ranks/rank.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, failureDiagnostics, policyOf, SHIPPED_RULES } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { JobLab, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { environmentWithRules } from "../harness/secured.js";

const TIMEOUT_MS = 400_000;
const WAIT = { timeoutMs: 240_000, everyMs: 2_000 };
/** A missing reputation would last for five minutes beside nodes that were switched off. */
const NEW_CLIENT_WAIT = { ...WAIT, timeoutMs: 120_000 };
/** The last client joins late. An unset price counts as the highest. */
const CLIENTS = [
  { zone: "a", node_class: "storage" },
  { zone: "a", node_class: "storage", node_pool: "edge" },
  { zone: "b", node_class: "storage", price: 0.01 },
  { zone: "c", node_class: "compute", price: 0.03 },
  { zone: "c", node_class: "compute", price: 0.09 },
  { zone: "c", node_class: "compute", price: 0.002 },
];

const { step } = scenario(whyNoLab ?? whyNoNewerNomad ?? missing("jq", "curl"), TIMEOUT_MS);
const fromJobsPage = (text: string) => printedCommands("place-jobs.md", text);
const sidecars = new Map<number, ManagedProcess>();
let lab: JobLab;
/** Each line sets the Consul token of a role in the shell. */
let as: Record<"operator" | "reader", string>;

beforeAll(async () => {
  const zones = CLIENTS.map(({ zone }) => zone);
  lab = new JobLab(await newerNomad(), true, { nodes: zones.length, servers: 1, rules: SHIPPED_RULES, zones });
  for (const [index, { zone: _, price: __, ...client }] of CLIENTS.entries()) lab.clients[index] = client;
  await lab.start();
  const exportOf = async (role: keyof typeof as) => `export CONSUL_HTTP_TOKEN=${await tokenOf(role)}`;
  as = { operator: await exportOf("operator"), reader: await exportOf("reader") };
  const settings = ["--nomad-policies=cost-optimized,*", "--nomad-follow-after=10s"];
  const ports = ["--grpc-bind-addr=127.0.0.1:8200", "--http-bind-addr=127.0.0.1:8201"];
  await start("controller", 0, [...settings, ...ports], { CONSUL_HTTP_TOKEN: await tokenOf("controller") });
  failureDiagnostics.add(() => lab.run("tail -n 12 controller-0.log"));
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

async function tokenOf(role: Parameters<typeof policyOf>[0]): Promise<string> {
  return (await environmentWithRules(lab.cluster, `role-${role}`, policyOf(role)))["CONSUL_HTTP_TOKEN"] ?? "";
}

async function start(program: string, index: number, flags: string[], variables: NodeJS.ProcessEnv) {
  const { folder } = lab;
  const name = `${program}-${index}`;
  const hypercore = [process.execPath, join(builtProject(), "bin/run.js"), program, ...flags];
  const [command = "", ...args] = [...lab.space(index).prefix, ...hypercore, `--state-dir=${join(folder.path, name)}`];
  const env = { ...lab.env, NOMAD_ADDR: lab.node(index).nomad?.httpUrl, ...variables };
  const logFile = join(folder.path, `${name}.log`);
  const started = new ManagedProcess({ name, command, args, env, cwd: folder.path, logFile, run: folder });
  await started.start();
  return started;
}

async function startSidecar(index: number): Promise<void> {
  const { price } = CLIENTS[index] ?? {};
  const flags = [
    "--beacon-events=off",
    ...(price ? [`--beacon-price=${price}`, "--beacon-price-to=same-zone=0,other-zone=0.01"] : []),
    ...(index === 0 ? ["--grpc-bind-addr=127.0.0.1:8100"] : []),
  ];
  sidecars.set(
    index,
    await start("sidecar", index, flags, { CONSUL_HTTP_TOKEN: undefined, ...lab.node(index).sidecarEnv }),
  );
}

const listedClients = () => lab.readNomad<{ ID: string; Name: string }[]>("/v1/nodes");

/** A borrowed rank is followed by an asterisk. */
async function shownRanks(policy: string): Promise<string> {
  const clients = (await listedClients()).sort((a, b) => a.Name.localeCompare(b.Name));
  const nodes = clients.map(({ ID }) => lab.readNomad<{ Meta: Record<string, string> }>(`/v1/node/${ID}`));
  return (await Promise.all(nodes))
    .map(({ Meta }) => (Meta[rankKey(policy)] ?? "-") + (LOAN_KEY in Meta ? "*" : ""))
    .join("");
}

const waitForRanks = (policy: string, expected: RegExp, wait = WAIT) =>
  eventually(async () => expect(await shownRanks(policy)).toMatch(expected), wait);

/** Returns both outputs, without the line breaks of an error message. */
async function outputOf(exitCode: number, ...commands: string[]): Promise<string> {
  const { code, stdout, stderr } = await lab.attempt(as.operator, ...commands);
  const output = (stdout + stderr).replace(/[\s›]+/g, " ");
  expect({ code, output }).toMatchObject({ code: exitCode });
  return output;
}

async function runJob(name: string, policy: string, count: number, inJob: string): Promise<void> {
  const file = `job "${name}" {
    ${await lab.run(as.operator, `hypercore policy render ${policy} --no-spread`)}
    ${inJob}
    update { min_healthy_time = "1s" }
    group "${name}" {
      count = ${count}
      task "main" {
        driver = "raw_exec"
        config {
          command = "/usr/bin/sleep"
          args    = ["86400"]
        }
      }
    }
  }`;
  writeFileSync(join(lab.folder.path, `${name}.nomad.hcl`), file);
  await lab.run(`nomad job run ${name}.nomad.hcl`);
}

const nodesOf = async (job: string) => (await lab.running(job)).map(({ NodeName }) => NodeName.at(-1)).join("");

/** Registers a database without an agent, whose own check and whose node's check have these statuses. */
async function registerDatabase(Zone: string, own: string, ofNode: string): Promise<void> {
  const Checks = [
    { CheckID: "role", Name: "role", ServiceID: "orders-db", Status: own },
    { CheckID: "disk", Name: "disk", Status: ofNode },
  ];
  const Service = { ID: "orders-db", Service: "orders-db", Locality: { Region: "eu", Zone } };
  const body = JSON.stringify({ Node: `db-${Zone}`, Address: "db.invalid", Service, Checks });
  expect((await lab.node(0).consul.request("/v1/catalog/register", { method: "PUT", body })).status).toBe(200);
}

step("without any price, the only sidecar gets a real rank", async () => {
  await startSidecar(0);
  await waitForRanks("cost-optimized", ranksByHost(1, 5, 5, 5, 5), NEW_CLIENT_WAIT);
});

step("sidecars that start together get real ranks", async () => {
  await Promise.all([1, 2, 3, 4].map(startSidecar));
  await waitForRanks(
    "cost-optimized",
    ranksByHost([1, 2, 3, 4], [1, 2, 3, 4], [1, 2, 3, 4], [1, 2, 3, 4], [1, 2, 3, 4]),
    NEW_CLIENT_WAIT,
  );
});

step("a token without the rule is told which role it needs", async () => {
  const output = await outputOf(1, as.reader, "hypercore policy put cheap --like cost-optimized");
  expect(output).toMatch(/key:write.*acl render --role operator/);
});

step("the database is the instance that passes its own check, and a scope of Patroni is corrected", async () => {
  await registerDatabase("b", "passing", "warning");
  await registerDatabase("c", "warning", "passing");
  expect(await outputOf(1, "hypercore policy put near-pg --near orders_db")).toContain("mean --near orders-db?");
  expect(await outputOf(0, "hypercore policy list")).toContain("No policies are stored");
  expect(await outputOf(0, "hypercore policy put near-pg --near orders-db")).toContain("Nomad shows the ranks");
  expect(await shownRanks("near-pg")).toMatch(ranksByHost([2, 3, 4], 1, 1, [2, 3, 4], [2, 3, 4]));
  expect(await outputOf(0, "hypercore policy list")).toMatch(/near-pg .* a command/);
  expect(await outputOf(0, "hypercore policy get near-pg")).toContain('"service": "orders-db"');
  expect(await outputOf(0, "hypercore policy rank near-pg")).toContain("node-3");
  expect(await outputOf(1, "hypercore policy put near-pg --near orders-db --among node.class=compute")).toContain(
    "--force",
  );
  await registerDatabase("b", "warning", "passing");
  await registerDatabase("c", "passing", "passing");
});

step("a job with a class goes to the cheapest node of that class", async () => {
  const [, , typo] = await Promise.all([
    outputOf(0, ...fromJobsPage("--among node.class=compute")),
    outputOf(0, ...fromJobsPage("--among node.pool=all")),
    outputOf(1, "hypercore policy put typo --like cost-optimized --among node.class=compte"),
  ]);
  expect(typo).toContain("compute, storage");
  expect(await shownRanks("cheap-compute")).toBe("55512");
  await runJob("batch", "cheap-compute", 1, 'constraint {\n attribute = "${node.class}"\n value = "compute"\n }');
  expect(await nodesOf("batch")).toBe("4");
  expect(await outputOf(0, "hypercore cluster explain batch --consul")).toContain("1 of 1");
  expect(await outputOf(0, "hypercore policy rank cheap-compute")).toContain("applies only to the ranks in Nomad");
});

step("only a job in the pool `all` follows the ranks into another pool", async () => {
  await waitForRanks("cheap-anywhere", ranksByHost([3, 4], [3, 4], 1, 2, [3, 4]));
  const others = (await listedClients()).filter(({ Name }) => Name !== "node-2");
  const setEligibility = (flag: string) => lab.run(...others.map(({ ID }) => `nomad node eligibility ${flag} ${ID}`));
  const follows = 'meta {\n ibrl_follow_ranks = "true"\n ibrl_cross_datacenters = "true"\n }';
  await setEligibility("-disable");
  await Promise.all(
    ["all", "edge"].map((pool) => runJob(pool, "cheap-anywhere", 3, `node_pool = "${pool}"\n${follows}`)),
  );
  expect([await nodesOf("all"), await nodesOf("edge")]).toEqual(["222", "222"]);
  await setEligibility("-enable");
  await eventually(async () => expect(await nodesOf("all")).toMatch(/^[34]{3}$/), WAIT);
  expect(await lab.readNomad("/v1/job/edge/allocations")).toHaveLength(3);
});

step("a policy is removed only if no job can be using it, also on a client whose sidecar may not", async () => {
  await waitForRanks("near-pg", ranksByHost([2, 3, 4], 1, [2, 3, 4], 1, 1));
  await lab.run("nomad job scale -detach batch 0");
  await eventually(async () => expect(await nodesOf("batch")).toBe(""), WAIT);
  expect(await outputOf(1, "hypercore policy remove cheap-compute")).toContain("used by batch");
  const narrowToken = [
    `echo 'namespace "default" { policy = "read" }' | nomad acl policy apply narrow -`,
    "NOMAD_TOKEN=$(nomad acl token create -policy narrow -json | jq -r .SecretID)",
  ];
  expect(await outputOf(1, ...narrowToken, "hypercore policy remove near-pg")).toContain('namespace "*"');
  expect(await outputOf(0, "hypercore policy remove near-pg")).toContain("Removed near-pg");
  // With another host's Consul, the command would take the client for a workstation, and not try its sidecar.
  const onClient = `CONSUL_HTTP_ADDR=${lab.node(1).consul.httpUrl} ${lab.space(1).prefix.join(" ")}`;
  expect(await outputOf(0, `${onClient} hypercore policy remove typo`)).toMatch(/Removed typo.*Using Consul instead/);
  await waitForRanks("near-pg", /^-+$/);
});

step("a new client gets its rank beside two that were just switched off", async () => {
  await lab.startNomad(5);
  for (const index of [1, 4]) {
    const { consul, nomad } = lab.node(index);
    for (const program of [sidecars.get(index), consul, nomad]) program?.kill("SIGKILL");
  }
  await startSidecar(5);
  await waitForRanks("cost-optimized", /1$/, NEW_CLIENT_WAIT);
  await waitForRanks("cheap-compute", /1$/, NEW_CLIENT_WAIT);
});
