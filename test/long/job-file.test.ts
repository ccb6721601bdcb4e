/**
 * Follows an operator of nomad/sidecar.nomad.hcl from the install to the uninstall, on Nomad 1.11.3. Consul and Nomad have ACLs and mTLS. Every
 * token and setting comes from the manual, except for shorter waits. The tests continue from one another.
 */
import { writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { killNode } from "../../src/dev/faults/disturb-node.js";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { type Allocation, FOLDER_PREFIX, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { fromJobPage, Journey, WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { scenario } from "../harness/scenario.js";
import { Webhook } from "../harness/webhook.js";
import { valueIn } from "../harness/soak/resource-usage.js";

const TIMEOUT_MS = 900_000;
const RUN_JOB = fromJobPage("--role shared").at(-1) ?? "";
const READER = "curl -fsS --cacert ibrl-ca.pem --cert reader.pem --key reader-key.pem";
/** report-traffic.md asks for Nomad's default capabilities and net_admin. */
const CAPABILITIES =
  "audit_write chown dac_override fowner fsetid kill mknod net_bind_service setfcap setgid setpcap setuid sys_chroot net_admin";
const ORDINARY_GROUP = `
group "api" {
  task "main" {
    driver = "exec"
    config {
      command = "/usr/bin/sleep"
      args    = ["86400"]
    }
  }
}
`;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "nft", "openssl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: Journey;
let keys: string[];

beforeAll(async () => {
  const nomadConfig = { plugin: [{ exec: [{ config: [{ allow_caps: CAPABILITIES.split(" ") }] }] }] };
  const layout = { nodes: 3, servers: 1, rules: SHIPPED_RULES, nomadHasTls: true, nomadConfig } as const;
  lab = new Journey(await newerNomad(), true, layout);
  await lab.start();
  lab.env["ADDRESS"] = lab.node(0).address;
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const sidecars = async () =>
  (await lab.running("")).filter(({ JobID, TaskGroup }) => JobID === "hypercore-ibrl" && TaskGroup !== "volumes");
const expectPrints = (text: string | RegExp, ...commands: string[]) =>
  eventually(async () => expect(await lab.run(...commands)).toMatch(text), { ...WAIT, everyMs: 5_000 });

/** Scrapes each node as Prometheus does with the `server_name` of monitor.md. */
function scrape(metric: string) {
  const host = "ibrl-beacon.service.consul:8001";
  const read = (address: string) => lab.run(`${READER} --resolve ${host}:${address} https://${host}/metrics`);
  return Promise.all(lab.cluster.nodes.map(async ({ address }) => valueIn(await read(address), metric)));
}

step("the install places every sidecar at once", async () => {
  await lab.run(...printedCommands("secure-consul.md", "ca/roots"));
  const output = await lab.run(...fromJobPage("--new-key"), ...fromJobPage("--role shared"));
  expect(output).toContain("Created 3 volumes");
  expect(output).not.toContain("failed to place");
  expect(await sidecars()).toHaveLength(3);
  keys = await lab.keysWith("exec", 3);
});

step("the status line has the command for a rebooted node that gets no sidecar", async () => {
  await lab.reboot(["node-2"], async () => {
    await expectPrints(/sidecar on node-2 is down[^]*`nomad\s+job\s+eval\s+hypercore-ibrl`/, "hypercore cluster top");
    await eventually(
      async () =>
        (await lab.readNomad<{ State: string }[]>("/v1/volumes?type=host")).every(({ State }) => State === "ready"),
      WAIT,
    );
    await lab.run("nomad job eval -detach hypercore-ibrl");
  });
});

step("a rebooted node gets its sidecar back, through a permission that no sidecar has", async () => {
  await lab.run(...fromJobPage("nomad-restore.hcl"));
  await lab.reboot(["node-3"]);
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  const [{ ID }] = (await sidecars()) as [Allocation];
  const identity = await lab.run(`nomad alloc exec ${ID} /bin/sh -c 'printf %s $NOMAD_TOKEN'`);
  expect((await lab.attempt(`NOMAD_TOKEN=${identity} nomad job eval -detach hypercore-ibrl`)).stderr).toContain("403");
});

step("an update without Consul's address waits at the first node, until the next run repairs it", async () => {
  const before = (await sidecars()).map(({ ID }) => ID);
  await lab.run(
    "grep -v consul_http_addr ibrl.vars.hcl > bad.vars.hcl",
    RUN_JOB.replace("-var-file=ibrl", "-detach -var-file=bad"),
  );
  await eventually(async () => {
    const updated = (await sidecars()).find(({ ID }) => !before.includes(ID));
    const checks = await lab.readNomad<Record<string, { Check: string; Status: string }>>(
      `/v1/client/allocation/${updated?.ID}/checks`,
    );
    expect(Object.values(checks).filter(({ Status }) => Status !== "success")).toMatchObject([{ Check: "joined" }]);
  }, WAIT);
  // Neither an evaluation nor many times `stagger` lets Nomad go on.
  await lab.run("nomad job eval -detach hypercore-ibrl");
  await sleep(20_000);
  await lab.run(RUN_JOB);
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  expect((await sidecars()).filter(({ ID }) => before.includes(ID))).toHaveLength(2);
});

step("placers keep their keys, and only they can read their tokens", async () => {
  await lab.run(...fromJobPage("--role placer"));
  await lab.turnOnPlacement();
  const [{ ID }] = (await lab.running("sidecar")) as [Allocation];
  const identity = await lab.run(`nomad alloc exec ${ID} /bin/sh -c 'printf %s $NOMAD_TOKEN'`);
  const read = (path: string) => lab.attempt(`NOMAD_TOKEN=${identity} nomad var get nomad/jobs/hypercore-ibrl${path}`);
  expect((await read("")).stdout).toContain("consul_token");
  expect(await read("/placer")).toMatchObject({ code: 1, stdout: "" });
  for (const index of [0, 1]) expect(await lab.get(index, "/readyz")).not.toContain("This host cannot");
});

step("changed settings count traffic, and serve the web UI and the metrics only with mTLS", async () => {
  await lab.run(
    "echo 'count_traffic = true' >> ibrl.vars.hcl",
    `sed -i 's/IBRL_BEACON_PRICE/IBRL_USAGE_PERIOD = "60s", &/' ibrl.vars.hcl`,
    ...printedCommands("monitor.md", "openssl req"),
    ...fromJobPage("https_address"),
  );
  expect(await lab.run(`${READER} https://$ADDRESS:8001/`)).toContain("<html");
  expect((await lab.attempt("curl -fsS --cacert ibrl-ca.pem https://$ADDRESS:8001/metrics")).stdout).toBe("");
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  await eventually(async () => expect(await scrape("hypercore_ibrl_traffic_metered")).toEqual([1, 1, 1]), WAIT);
  expect(await lab.run(...printedCommands("monitor.md", "ibrl.json"), "jq length ibrl.json")).toBe("3\n");
});

step("the webhook's URL is added beside the credentials, and gets a test message", async () => {
  const webhook = new Webhook(lab.folder.path);
  const webhookUrl = await webhook.start(lab.space(3));
  const before = await scrape("process_start_time_seconds");
  await lab.run(`echo ${webhookUrl} > notify-url`, ...fromJobPage("notify_url="));
  await eventually(async () => (await scrape("process_start_time_seconds")).every((at) => !before.includes(at)), WAIT);
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  await lab.run(`ALLOC=${(await sidecars())[0]?.ID}`, ...printedCommands("get-notified.md", "$ALLOC"));
  expect(JSON.stringify(webhook.messages())).toContain("test");
});

step("neither new certificates nor an outage of Consul restart a sidecar", async () => {
  const before = await scrape("process_start_time_seconds");
  const authority = join(dirname(lab.env["CONSUL_CACERT"] ?? ""), "consul-agent-ca");
  await lab.run(
    `consul tls cert create -cli -ca ${authority}.pem -key ${authority}-key.pem`,
    "mv dc1-cli-consul-0.pem client.pem; mv dc1-cli-consul-0-key.pem client-key.pem; rm ibrl-ca.pem",
    ...fromJobPage("- consul_cert="),
    ...printedCommands("monitor.md", "openssl req"),
    ...fromJobPage("https_address").slice(0, 1),
  );
  const { consul } = lab.node(2);
  await consul.stop();
  // The outage lasts for several of Nomad's checks, and until each sidecar has looked at its certificates.
  await sleep(65_000);
  await lab.space(2).exec("curl", "-fsS", "http://127.0.0.1:8002/readyz?joined");
  await consul.start();
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  expect(await scrape("process_start_time_seconds")).toEqual(before);
});

step("a placer whose tokens lose permissions names them, and recovers", async () => {
  const [{ ID }] = (await lab.running("placer")) as [Allocation];
  const inPlacer = `nomad alloc exec ${ID} /local/hypercore cluster`;
  await lab.run(
    "nomad acl policy delete ibrl-placer; nomad acl policy delete ibrl-eligibility",
    "hypercore acl render --role shared | consul acl policy update -name ibrl-placer -rules -",
  );
  // A spawn makes the placer repeat its tests.
  await lab.attempt(`${inPlacer} spawn --dry-run --cpu 1 --mem 32 --image-ref exec:///usr/bin/date`);
  const readiness = "curl -fsS http://127.0.0.1:8002/readyz";
  await expectPrints(/session:write.*submit-job.*node:write/, readiness);
  await expectPrints("This host cannot move workloads", `${inPlacer} metrics --format=table 2>&1`);

  await lab.run(fromJobPage("--role placer").slice(0, 3).join("\n").replace("policy create", "policy update"));
  await eventually(async () => expect(await lab.run(readiness)).not.toContain("This host cannot"), WAIT);
  await lab.keysWith("placer", 2);
});

step("a policy is stored through a placer", async () => {
  await lab.run(`hypercore policy get near-db | sed 's/db"/postgres"/' > policy.json`, ...fromJobPage("policy put"));
  expect(await lab.run("hypercore policy list")).toContain("near-postgres");
});

step("an ordinary job with the pasted blocks runs on the cheapest node", async () => {
  const blocks = await lab.run(...printedCommands("place-jobs.md", "policy render cost-optimized"));
  writeFileSync(join(lab.folder.path, "api.nomad.hcl"), `job "api" {\n${blocks}${ORDINARY_GROUP}}\n`);
  const isBest = async (id: string) => {
    const { Meta } = await lab.readNomad<{ Meta: Record<string, string> }>(`/v1/node/${id}`);
    return Meta["unique.ibrl.rank.cost-optimized"] === "1";
  };
  await eventually(
    async () => expect(await Promise.all(["$ID1", "$ID2", "$ID3"].map(isBest))).toEqual([false, false, true]),
    WAIT,
  );
  await lab.run("nomad job run -detach api.nomad.hcl");
  await lab.expectRunsOn("api", "node-3");
  await lab.run("nomad job stop -detach api");
});

step("this month's bill has a job's traffic and the remainder, and every node stores its totals", async () => {
  const [lastMonth = ""] = printedCommands("report-traffic.md", "--by job");
  const thisMonth = lastMonth.replace("last-month --until ", "");
  await expectPrints(/^hypercore-ibrl .* [kM]B +\$\d/m, thisMonth);
  await expectPrints("true", `${thisMonth} --json | jq '.remainder.bytesOut | tonumber > 0'`);
  for (const { name } of lab.cluster.nodes)
    await expectPrints("/month.", `consul kv get -keys ibrl/v1/usage/dc1/${name}/`);
});

step("a workload is placed by policy, and survives a drain and then a death", async () => {
  const [spawn = ""] = fromJobPage("cluster spawn");
  await expectPrints(/^Node: +node-3/m, `${spawn} --dry-run`);
  expect(await lab.run(spawn)).toContain("if node-3 fails, it restarts on another node");
  await lab.run("nomad node drain -enable -yes $ID3");
  await lab.expectRunsOn("ibrl-", "node-2");
  await lab.run("nomad system gc", "nomad node eligibility -enable $ID3");
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  killNode(join(lab.cluster.folder, "node-2"), FOLDER_PREFIX);
  await lab.expectRunsOn("ibrl-", "node-3");
});

step("a workload without any node is reported with the reason, and runs again when a node returns", async () => {
  await lab.run("nomad node eligibility -disable $ID1", "nomad node drain -enable -yes -ignore-system $ID3");
  await expectPrints(/1 workload is not running[^]*reports web down.*not eligible/, "hypercore cluster top --consul");
  const metrics = `${READER} https://$ADDRESS:8001/metrics`;
  await expectPrints(/^hypercore_ibrl_workload_down_seconds\{.*"web"/m, metrics);
  await lab.run("nomad node eligibility -enable $ID3");
  await lab.expectRunsOn("ibrl-", "node-3");
  await lab.run("nomad node eligibility -enable $ID1");
});

step("removing one node leaves the other sidecars, and every volume", async () => {
  const [kept] = await sidecars();
  await lab.run("ID=$ID3", ...fromJobPage("excluded_nodes"));
  await eventually(async () => expect(await sidecars()).toMatchObject([{ ID: kept?.ID, NodeName: "node-1" }]), WAIT);
  expect(await lab.readNomad("/v1/volumes?type=host")).toHaveLength(3);
});

step("the uninstall leaves no allocation, volume or data", async () => {
  const spawned = await lab.run(...printedCommands("upgrade.md", "prefix=ibrl-"));
  // The flag is for the volume of the dead client.
  await lab.run(`nomad job stop -detach ${spawned}`, `${fromJobPage("volume delete").join("\n")} --force`);
  await lab.expectRunsOn("");
  expect(await lab.run(...printedCommands("upgrade.md", "kv delete"), "consul kv get -keys ibrl/")).not.toContain("v1");
  expect((await lab.readNomad("/v1/volumes?type=host")) ?? []).toEqual([]);
});
