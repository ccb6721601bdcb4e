/**
 * Follows an operator from `hypercore install` to `uninstall --purge`, on Nomad 1.11.3 with shipped settings. Consul and
 * Nomad have ACLs and mTLS. node-1 has both servers and takes no work. The tests continue from one another.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, fromInstallPage, InstallLab } from "../harness/install-lab.js";
import { FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { beaconIn, instances } from "../harness/observe.js";
import { Patroni, whyNoPatroni } from "../harness/patroni.js";
import { ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { Webhook } from "../harness/webhook.js";

const TIMEOUT_MS = 900_000;
const ZONES = ["b", "a", "b", "b", "a", "b"].map((letter) => `eu-west-1${letter}`);
const FLAGS = `${CERTIFICATE_FLAGS} --beacon-price-to same-zone=0,other-zone=0.02 --http-port 8011`;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoPatroni ?? missing("/usr/bin/python3", "jq", "curl", "openssl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: InstallLab;
let patroni: Patroni;
let before: string[];
let keys: string[];

beforeAll(async () => {
  // With the tests' usual single thread, no write can overtake a plan, and Nomad would never reject one.
  process.env["GOMAXPROCS"] = "2";
  const layout = {
    nodes: 6,
    spareClients: 3,
    servers: 1,
    rules: SHIPPED_RULES,
    nomadHasTls: true,
    zones: ZONES,
  } as const;
  lab = new InstallLab(await newerNomad(), true, layout);
  patroni = new Patroni(lab);
  await lab.start();
  await lab.run("nomad node eligibility -disable $ID1");
  await patroni.add(0);
  before = await lab.inventory();
}, TIMEOUT_MS);
afterAll(async () => {
  await patroni?.end();
  await lab?.end();
}, TIMEOUT_MS);

const expectPrints = (text: RegExp, command: string) =>
  eventually(async () => expect(await lab.run(`${command} 2>&1`)).toMatch(text), { ...WAIT, everyMs: 5_000 });
const nodesOf = async (group: string) => (await lab.running(group)).map(({ NodeName }) => NodeName);

step("install changes nothing if it refuses, is declined, or has --dry-run", async () => {
  expect(await lab.refusal("install")).toContain("--client-consul-cert");
  const weak = await lab.attempt(
    "nomad acl policy apply reader <(echo 'agent { policy = \"read\" }')",
    "token=$(nomad acl token create -policy reader -json)",
    "NOMAD_TOKEN=$(jq -r .SecretID <<< $token) hypercore install --yes || true",
    "nomad acl token delete $(jq -r .AccessorID <<< $token); nomad acl policy delete reader",
  );
  expect(weak.stderr).toContain("not a management token");
  expect(await lab.attempt(`hypercore install ${FLAGS} --yes --beacon-price cheap`)).toMatchObject({ code: 2 });
  expect(await lab.attempt(`echo n | hypercore install ${FLAGS}`)).toMatchObject({ code: 1 });
  expect(await lab.attempt(`hypercore install ${FLAGS}`)).toMatchObject({ code: 2 });

  expect(await lab.run(`hypercore install ${FLAGS} --dry-run --output git`)).toMatch(
    /Left out +node-1: is not eligible/,
  );
  const directory = join(lab.folder.path, "git");
  expect(
    readdirSync(directory)
      .map((name) => readFileSync(join(directory, name), "utf8"))
      .join(),
  ).not.toContain("-----BEGIN");
  await lab.run(
    "for job in sidecar controller; do nomad job validate -var-file git/$job.vars.hcl git/$job.nomad.hcl; done",
  );
  expect(await lab.inventory()).toEqual(before);
});

step("a run that was killed three times is finished by the next, with one token for each role", async () => {
  for (const line of ["Checking the tokens", "Submitting the sidecar", "Uploading"])
    await lab.interruptInstall(line, FLAGS);
  expect(await lab.install(FLAGS)).toContain("IBRL runs on 2 clients");
  const added = (await lab.inventory()).filter((line) => !before.includes(line));
  expect(added.filter((line) => line.startsWith("token "))).toHaveLength(2);
  expect(added.filter((line) => line.startsWith("acl/tokens "))).toHaveLength(1);
  keys = await lab.keysWith("exec", 2);
});

step("a sidecar cannot read the controllers' tokens, and neither can exec into a task", async () => {
  const [sidecar] = await lab.sidecarIds();
  const identity = await lab.run(`nomad alloc exec ${sidecar} /bin/sh -c 'printf %s $NOMAD_TOKEN'`);
  const path = "nomad/jobs/hypercore-ibrl-controller/controller/main";
  expect(await lab.attempt(`NOMAD_TOKEN=${identity} nomad var get ${path}`)).toMatchObject({ code: 1, stdout: "" });
  const token = await lab.run(`nomad var get -item nomad_token_1 ${path}`);
  for (const one of [identity, token.trim()])
    expect((await lab.attempt(`NOMAD_TOKEN=${one} nomad alloc exec ${sidecar} /usr/bin/ls`)).code).not.toBe(0);
});

step("from the same shell, a policy and a paste put a job beside Patroni's primary", async () => {
  await lab.run(...printedCommands("run-near-a-database.md", "primary.postgres"));
  await lab.runSteeredJob("api", "near-pg", 1);
  await lab.expectRunsOn("api", "node-3");
});

step("a rebooted client gets its sidecar back unattended, with its key", async () => {
  await lab.reboot(["node-2"], undefined, 8_011);
  expect(await lab.keysWith("exec", 2)).toEqual(keys);
});

step("a new client is served by a second run, which restarts no sidecar", async () => {
  const running = await lab.sidecarIds();
  await lab.startNomad(3);
  await lab.awaitClients(4);
  expect(await lab.install()).toContain("IBRL runs on 3 clients");
  expect((await lab.sidecarIds()).slice(0, 2)).toEqual(running);
});

step("a bad update stops at one client, which is named with the reason", async () => {
  const running = await lab.sidecarIds();
  const { code, stderr } = await lab.attempt(
    "hypercore install --yes --timeout 60 --client-consul-addr https://127.0.0.1:8599",
  );
  expect([code, stderr]).toEqual([1, expect.stringMatching(/^node-\d.*: .*8599.*--client-consul-addr/m)]);
  expect((await lab.sidecarIds()).filter((id) => running.includes(id))).toHaveLength(2);
  await lab.install("--client-consul-addr https://127.0.0.1:8500");
  expect((await lab.keysWith("exec", 3)).slice(0, 2)).toEqual(keys);
});

step("Nomad's server survives plans of the job that it rejects", async () => {
  const isRejected = () => readFileSync(lab.node(0).nomad?.logFile ?? "", "utf8").includes("plan for node rejected");
  const race = join(builtProject(), "build/test/harness/eligibility-race-worker.js");
  for (let round = 0; round < 10 && !isRejected(); round += 1) await lab.run(`'${process.execPath}' '${race}' $ID4`);
  expect([isRejected(), lab.node(0).nomad?.running]).toEqual([true, true]);
  await lab.run("nomad node eligibility -enable $ID4");
  await lab.keysWith("exec", 3);
});

step("one run adds a URL, a webhook and mTLS for the metrics", async () => {
  const webhook = new Webhook(lab.folder.path);
  const webhookUrl = await webhook.start(lab.space(6));
  lab.env["ADDRESS"] = lab.node(1).address;
  const [withTls = "", scrape = ""] = printedCommands("monitor.md", "tls-cert-file=");
  const [withUrl = ""] = printedCommands("use-an-autoscaler.md", "--url $URL");
  const output = await lab.run(
    `echo ${webhookUrl}secret-path > notify-url`,
    ...printedCommands("monitor.md", "openssl req"),
    `${withTls} ${withUrl.replace("hypercore install", "")} --create-volumes --notify-url-file notify-url 2>&1`,
  );
  expect(output).toContain("CVE-2026-7474");
  expect(output + (await lab.run("nomad job inspect hypercore-ibrl"))).not.toContain("secret-path");
  expect(await lab.run(scrape)).toContain("hypercore_ibrl_");
  await lab.run(`ALLOC=${(await lab.sidecarIds())[0]}`, ...printedCommands("get-notified.md", "$ALLOC"));
  expect(JSON.stringify(webhook.messages())).toContain("test");
});

step("every client is replaced unattended, and the job is beside its database again", async () => {
  await lab.startNomad(4);
  await lab.startNomad(5);
  await lab.awaitClients(6);
  await lab.run("timeout 120 nomad node drain -enable -yes $ID2");
  for (const name of ["node-2", "node-3", "node-4"]) killNode(join(lab.cluster.folder, name), FOLDER_PREFIX);
  await eventually(async () => expect(await nodesOf("sidecar")).toEqual(["node-5", "node-6"]), WAIT);
  await eventually(async () => expect(await nodesOf("controller")).toEqual(["node-5", "node-6"]), WAIT);
  await eventually(async () => expect(await lab.ranks("near-pg")).toMatch(ranksByHost("any", [2, 3, 4], 1)), WAIT);
  await lab.run("nomad job stop -purge api", "nomad job run -detach api.nomad.hcl");
  await lab.expectRunsOn("api", "node-6");
  await expectPrints(/1 of 1 allocation/, "hypercore cluster explain api");
});

step("uninstall keeps keys and policies, so that a new install continues with them", async () => {
  // The catalog still has the expired beacons of the replaced clients.
  const keysNow = async () => (await instances(lab.node(0).consul)).slice(-2).map((one) => beaconIn(one).key);
  const kept = await keysNow();
  const [uninstall = ""] = fromInstallPage("hypercore uninstall");
  expect(await lab.run(`echo y | ${uninstall}`)).toMatch(/use IBRL's ranks.*api[^]*nomad node meta apply/);
  await lab.expectRanks("near-pg", "---");
  await lab.expectRunsOn("hypercore-ibrl");
  await lab.install(FLAGS);
  expect([kept.length, await keysNow()]).toEqual([2, kept]);
  expect(await lab.run("hypercore policy list")).toContain("near-pg");
});

step("--no-placement takes away the controllers, their tokens and the ranks", async () => {
  await lab.install("--no-placement");
  expect(await nodesOf("controller")).toEqual([]);
  expect((await lab.inventory()).filter((line) => /-controller(\/controller.*)?$/.test(line))).toEqual([
    "jobs hypercore-ibrl-controller",
    "vars nomad/jobs/hypercore-ibrl-controller",
  ]);
  await lab.expectRanks("cost-optimized", "---");
});

step("uninstall --purge leaves tokens, policies, variables, volumes and the catalog as they were", async () => {
  await lab.run("nomad job stop -purge api", "hypercore uninstall --purge --yes");
  expect(await lab.inventory()).toEqual(before);
});
