/**
 * Runs the code blocks of the how-to pages on a workstation without agents, against a cluster from `hypercore install`
 * with ACLs and mTLS. The pages for newcomers also run on one of three machines, without ACLs or variables. A new page
 * or block runs too, unless a table below excludes it. The tests on each cluster continue from one another.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { printedBlock, type ShellBlock, shellBlocks } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { Webhook } from "../harness/webhook.js";

const TIMEOUT_MS = 900_000;
/** The effect of one block can take some seconds to reach the next one. */
const RETRY = { timeoutMs: 30_000, everyMs: 5_000 };
const STATUS_WAIT = { ...WAIT, everyMs: 5_000 };
const ZONES = ["us-east-1a", "us-east-1b"];
const WORKSTATION = ZONES.length;

/** These pages are for readers who do not use `hypercore install`. Other suites follow them. */
const OTHER_PAGES = ["install.md", "run-the-doctor.md"];

/** docs/README.md sends a newcomer through these pages, in this order. */
const NEWCOMER_PAGES = ["install-as-nomad-job.md", "run-near-a-database.md", "follow-ranks.md", "get-notified.md"];

/** A block is left out if one of its commands matches. */
const LEFT_OUT = [
  { command: /\b(sudo|systemctl|nft list|ssh) /, reason: "administers a host" },
  {
    command: /hypercore sidecar |IBRL_API_TOKEN_FILE|^CONSUL_HTTP_ADDR=/m,
    reason: "is for a sidecar that the reader starts",
  },
  { command: /beacon serve|beacon-endpoint|dc1\.pem/, reason: "needs a second datacenter" },
  { command: /eligibility -enable/, reason: "needs a node that IBRL has made ineligible" },
  { command: /\baws (rds|ec2) |--subnets /, reason: "needs a managed database and its DNS server" },
  { command: /\bs3::/, reason: "needs a bucket on AWS" },
  { command: /seq 512/, reason: "takes minutes, and runs only Consul's own command" },
];

/** The blocks that match use the agents of a node, and not the workstation's variables. */
const ON_A_NODE = /dig @127\.0\.0\.1/;
/** Installs can close ports that the other blocks use, so they run later. One of their blocks creates both.pub. */
const RECONFIGURES = /hypercore install|both\.pub/;
/** These blocks remove what the others need, so they run last. */
const REMOVES = /hypercore uninstall|kv delete -recurse/;

/** Each entry replaces an example with what this cluster has, or does what the reader does at the keyboard. */
const ADAPTATIONS = [
  { example: /\b(web-17|wifi-1|node-3)\b/g, actual: "node-2" },
  { example: /10\.0\.0\.1\b/g, actual: "$$ADDRESS" },
  { example: /lifecycle=spot/g, actual: "zone=us-east-1b" },
  // Without a current fault, a silence needs a limit.
  { example: /--kind loss(?!.*--up-to)/g, actual: "$& --up-to 30%" },
  // The lab has its own ACL policies of these names.
  { example: /-name ibrl-/g, actual: "-name example-" },
  // An earlier page has turned on TLS for the HTTP port.
  { example: /tls-ports=grpc/g, actual: "tls-ports=both" },
  { example: /dc1,dc2/g, actual: "dc1" },
  { example: /\b(old|new)-ca\.pem/g, actual: "ca.pem" },
  { example: /\bops(?=(-key)?\.pem)/g, actual: "node-1" },
  { example: /(?<!\$)\b(KEY|WORKLOAD)\b(?!=)/g, actual: "$$$1" },
  { example: /nginx:1\.27/g, actual: "'exec:///usr/bin/sleep?arg=86400'" },
  { example: /hypercore (un)?install(?!.*--yes)/g, actual: "$& --yes" },
  // The uninstall asks the reader to stop the workloads that other pages have spawned.
  {
    example: /^hypercore uninstall/gm,
    actual:
      "nomad operator api '/v1/jobs?prefix=ibrl-' < /dev/null | jq -r '.[].ID' | xargs -r nomad job stop -yes\n$&",
  },
  { example: /^hypercore ui.*/gm, actual: "{ timeout --preserve-status -s INT 20 $&\n} | grep http://127.0.0.1" },
  { example: / \|\| mail .*/g, actual: "" },
];

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "openssl", "dig");
let lab: InstallLab;
let webhook: Webhook;

/** Starts a receiver in the namespace that has no agents, and writes its URL to the file notify-url. */
async function startWebhook(): Promise<void> {
  webhook = new Webhook(lab.folder.path);
  await lab.run(`echo ${await webhook.start(lab.space(lab.cluster.nodes.length))} > notify-url`);
}

/** Creates the services, jobs and files that the pages assume the reader has. */
async function createExamples(): Promise<void> {
  const write = (name: string, text: string) => writeFileSync(join(lab.folder.path, name), text);
  write("example-policy.json", printedBlock("write-a-policy.md", "json", "scoring"));
  write(
    "cache.nomad.hcl",
    `job "cache" {
      task "cache" {
        driver = "exec"
        config {
          command = "/usr/bin/sleep"
          args    = ["86400"]
        }
        service {
          name     = "cache"
          provider = "nomad"
        }
      }
    }`,
  );
  await lab.run(
    "consul services register -name postgres -tag primary -port 5432",
    "consul services register -name redis-role -tag primary -port 6379",
    "consul services register -name web -port 8080",
    "nomad job run -detach cache.nomad.hcl",
  );
  await lab.runSteeredJob("api", "cost-optimized", 1);
}

/** Sets the pages' placeholders. An earlier block can have replaced allocations or keys. */
async function setPlaceholders(): Promise<void> {
  await eventually(async () => {
    const [sidecars, [controller], [api]] = await Promise.all([
      lab.running("sidecar"),
      lab.running("controller"),
      lab.running("api"),
    ]);
    const sidecar = sidecars.find(({ NodeID }) => NodeID === api?.NodeID);
    const values = {
      ALLOC: sidecar?.ID,
      ID: sidecar?.NodeID,
      CONTROLLER: controller?.ID,
      NODE: sidecars.find((other) => other !== sidecar)?.NodeName,
      KEY: (await lab.beacons())[1]?.key,
      ADDRESS: lab.node(1).address,
      WORKLOAD: api?.JobID,
    };
    expect(Object.entries(values).filter(([, value]) => value === undefined)).toEqual([]);
    Object.assign(lab.env, values);
  }, WAIT);
}

async function runBlock({ script }: ShellBlock): Promise<void> {
  const adapted = ADAPTATIONS.reduce((text, { example, actual }) => text.replace(example, actual), script);
  // The reader keeps one shell, so later blocks can use the variables of this one.
  for (const [, name = "", value] of script.matchAll(/^(\w+)="([^"$]*)"$/gm)) lab.env[name] = value;
  await eventually(async () => {
    if (!REMOVES.test(script)) await setPlaceholders();
    const output = await lab.run("exec 2>&1", "cp example-policy.json policy.json", adapted);
    expect(output).not.toMatch(/no sidecar (answers|runs at)/i);
  }, RETRY);
}

/** Returns the blocks that can run. Those that match one of the `phases` come last, in the order of the phases. */
function inPhases(blocks: readonly ShellBlock[], phases: readonly RegExp[]): ShellBlock[] {
  const phaseOf = ({ script }: ShellBlock) => phases.findIndex((phase) => phase.test(script));
  return blocks
    .filter(({ script }) => !LEFT_OUT.some(({ command }) => command.test(script)))
    .sort((a, b) => phaseOf(a) - phaseOf(b));
}

function testBlock(block: ShellBlock, shellIndex: number): void {
  testUnless(whyNot)(
    `${block.page}: ${block.script.split("\n", 1).join().slice(0, 100)}`,
    () => {
      lab.shellIndex = shellIndex;
      return runBlock(block);
    },
    TIMEOUT_MS,
  );
}

describe("on a workstation, with ACLs and mTLS", () => {
  beforeAll(async () => {
    const layout = { nodes: ZONES.length, servers: 1, rules: SHIPPED_RULES, nomadHasTls: true, zones: ZONES } as const;
    lab = new InstallLab(await newerNomad(), true, layout);
    lab.clients[1] = { node_class: "compute" };
    await lab.start();
    lab.shellIndex = WORKSTATION;
    await startWebhook();
    await lab.install(`${CERTIFICATE_FLAGS} --beacon-price 0.09 --notify-url-file notify-url`);
    await createExamples();
  }, TIMEOUT_MS);
  afterAll(() => lab?.end(), TIMEOUT_MS);

  testUnless(whyNot).each([
    ["policy put near-web --near web", "CONSUL_HTTP_TOKEN"],
    ["cluster leader", "CONSUL_HTTP_TOKEN"],
    ["cluster pause --for 1h", "CONSUL_HTTP_TOKEN"],
    ["silence add node-2 --kind loss --up-to 30% --for 1h", "CONSUL_HTTP_TOKEN"],
    ["cluster explain", "NOMAD_TOKEN"],
    ["policy remove cost-optimized", "TOKEN"],
  ])(
    "on a node without tokens, `hypercore %s` is refused, and names the %s",
    async (command, token) => {
      lab.shellIndex = 0;
      const { code, stderr } = await lab.attempt("unset CONSUL_HTTP_TOKEN NOMAD_TOKEN", `hypercore ${command}`);
      expect({ code, stderr }).toEqual({ code: 1, stderr: expect.stringContaining(token) });
    },
    TIMEOUT_MS,
  );

  testUnless(whyNot)(
    "trust allow: warns of an operator key that the install has not given to the sidecars",
    async () => {
      lab.shellIndex = WORKSTATION;
      const allow = (flags: string) => lab.run(`hypercore trust allow node-2 --dry-run ${flags} 2>&1`);
      await lab.run("hypercore trust allow --new-key --key-file unrelated.pem");
      expect(await allow("--key-file unrelated.pem")).toContain("ignore a list that is signed with unrelated.pem");
      expect(await allow("")).not.toContain("warning");
    },
    TIMEOUT_MS,
  );

  const blocks = shellBlocks().filter(({ page }) => !OTHER_PAGES.includes(page));
  for (const block of inPhases(blocks, [RECONFIGURES, REMOVES]))
    testBlock(block, ON_A_NODE.test(block.script) ? 0 : WORKSTATION);
});

describe("on one of three machines that are servers and clients, without ACLs or variables", () => {
  beforeAll(async () => {
    lab = new InstallLab(await newerNomad(), false, {
      nodes: 3,
      servers: 3,
      spareClients: 0,
      rules: SHIPPED_RULES,
      zones: [...ZONES, ...ZONES],
      lacksPrices: true,
      nomadConfig: { addresses: { http: "0.0.0.0" } },
    });
    await lab.start();
    for (const name of Object.keys(lab.env)) if (/^(CONSUL|NOMAD)_/.test(name)) delete lab.env[name];
    expect(await lab.run("env")).not.toMatch(/^(CONSUL_|NOMAD_|IBRL_(GRPC|API))/m);
    await startWebhook();
    await lab.install();
    await createExamples();
  }, TIMEOUT_MS);
  afterAll(() => lab?.end(), TIMEOUT_MS);

  const pages = NEWCOMER_PAGES.flatMap((name) => shellBlocks().filter(({ page }) => page === name));
  const blocks = inPhases(pages, [REMOVES]);
  for (const block of blocks.filter(({ script }) => !REMOVES.test(script))) testBlock(block, 0);

  testUnless(whyNot)(
    "a client that stays ineligible after a drain is named without an alarm, and the printed command restores its sidecar",
    async () => {
      const status = async () =>
        (JSON.parse(await lab.run("hypercore cluster top --json")) as { verdict: VerdictJson }).verdict;
      await lab.run("nomad node drain -enable -yes -force $ID3");
      const command = `nomad node eligibility -enable ${lab.env["ID3"]?.slice(0, 8)}`;
      await eventually(async () => {
        const { proof, bad } = await status();
        expect(proof).toContain(
          `node-3 has no sidecar, because it is drained and ineligible in Nomad. If that is not intended, run \`${command}\`.`,
        );
        expect(bad).toBe(false);
      }, STATUS_WAIT);

      await lab.run(command);
      await eventually(async () => {
        expect(await lab.running("sidecar")).toHaveLength(3);
        expect((await status()).proof).not.toContain("node-3 has no sidecar");
      }, STATUS_WAIT);
      expect(JSON.stringify(webhook.posts())).not.toMatch(/ineligible|sidecar-missing|clients-waiting/);
    },
    TIMEOUT_MS,
  );

  for (const block of blocks.filter(({ script }) => REMOVES.test(script))) testBlock(block, 0);
});
