/**
 * Restores both agents, and replaces a CA, the tokens and the operator key, under `hypercore install` with auto_encrypt.
 * Each repair is what the message or the manual says. All waits are the shipped ones.
 */
import { X509Certificate } from "node:crypto";
import { eventually } from "../harness/cluster.js";
import { printedBlock, printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES, OperatedLab } from "../harness/operated-lab.js";
import { passingNodes, ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { runWebJob } from "../harness/service-caller.js";

const TIMEOUT_MS = 1_800_000;
/** Beside a lone best client, a group of three could stay with one allocation on each client. */
const ZONES = ["a", "a", "b", "b", "a"];
const NODES_OF_ZONE = { a: /^node-[25]$/, b: /^node-[34]$/ };
const RANKS_FOR_ZONE = {
  a: ranksByHost("any", 1, [2, 3, 4], [2, 3, 4], 1),
  b: ranksByHost("any", [2, 3, 4], 1, 1, [2, 3, 4]),
};
const KEY_FILE = "$HOME/.config/hypercore-ibrl/operator.pem";
const PUT_POLICY = "hypercore policy put near-orders --near orders";

class RecoveryLab extends OperatedLab {
  /** A node can delay its packets to only one other, so the delays form a ring. */
  protected override async separateZones(): Promise<void> {
    await this.space(1).delay(this.space(2), 20);
    await this.space(2).delay(this.space(4), 20);
    await this.space(4).delay(this.space(3), 20);
    await this.space(3).delay(this.space(1), 20);
  }

  protected override async deploy(): Promise<void> {
    await this.install(`${CERTIFICATE_FLAGS} --notify-url-file url`);
  }
}

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl", "openssl");
const { step } = scenario(whyNot, TIMEOUT_MS);
let lab: RecoveryLab;

beforeAll(async () => {
  lab = new RecoveryLab(await newerNomad(), {
    nodes: ZONES.length,
    zones: ZONES,
    lacksPrices: true,
    usesAutoEncrypt: true,
  });
  await lab.start();
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
}, TIMEOUT_MS);

const follow = (script: string) => lab.run("exec 2>&1", script.replaceAll("hypercore install", "$& --yes"));
const recover = () => follow(printedCommands("troubleshoot.md", "cluster explain").join("\n"));
const expectGood = () => lab.expectStatus(/^good: /);
const webIds = async () => (await lab.running("web")).map(({ ID }) => ID).sort();

async function putDatabase(zone: "a" | "b"): Promise<void> {
  await lab.putDatabase("orders", zone);
  await eventually(async () => expect(await lab.ranks("near-orders")).toMatch(RANKS_FOR_ZONE[zone]), MINUTES);
}

/** A zone has fewer clients than the job has allocations, so one allocation can stay outside. */
function expectJobIn(zone: "a" | "b"): Promise<void> {
  return eventually(
    async () => {
      const nodes = await passingNodes(lab.node(0).consul, "web");
      expect(nodes).toHaveLength(3);
      expect(nodes.filter((node) => NODES_OF_ZONE[zone].test(node)).length).toBeGreaterThanOrEqual(2);
    },
    { ...MINUTES, timeoutMs: 900_000 },
  );
}

async function activeRoot() {
  type Root = { Active: boolean; RootCert: string; IntermediateCerts: string[] };
  const { Roots } = await lab.node(0).consul.getJson<{ Roots: Root[] }>("/v1/connect/ca/roots");
  return Roots.find(({ Active }) => Active) as Root;
}

async function rotateConnectCa(): Promise<void> {
  await lab.run(
    "openssl ecparam -name prime256v1 -genkey -noout > connect-key.pem",
    "consul connect ca get-config | jq --rawfile key connect-key.pem '{Provider, Config: (.Config + {PrivateKey: $key})}' > ca.json",
    "consul connect ca set-config -config-file ca.json",
  );
}

step("a job runs near its database", async () => {
  await lab.putDatabase("orders", "a");
  await lab.run("consul snapshot save consul.snap", PUT_POLICY, "hypercore policy put unused --near orders");
  await putDatabase("a");
  await runWebJob(lab, "near-orders", { name: "web", count: 3, provider: "consul" });
  await expectJobIn("a");
});

step("a restore of Consul to before `policy put` raises ranks-frozen for the policy that the job uses", async () => {
  const before = await webIds();
  await lab.run("consul snapshot restore consul.snap");
  await lab.expectMessage(/^firing ranks-frozen: .*1 policy are frozen: near-orders\..*hypercore policy put/);
  expect(await lab.statusLine()).toMatch(/near-orders.*hypercore policy put/);
  expect(await recover()).toContain("policy put");
  expect(await lab.ranks("near-orders")).toMatch(RANKS_FOR_ZONE.a);
  await lab.run(PUT_POLICY);
  await expectGood();
  expect(await webIds()).toEqual(before);
});

step("the install replaces deleted tokens, and no link is blamed", async () => {
  await lab.run(
    "nomad operator snapshot save nomad.snap",
    `consul acl token list -format json | jq -r '.[] | select(.Description | startswith("hypercore-ibrl")) | .AccessorID' |`,
    "  xargs -n 1 consul acl token delete -accessor-id",
    `nomad acl token list -json | jq -r '.[] | select(.Name | startswith("hypercore-ibrl")) | .AccessorID' |`,
    "  xargs -n 1 nomad acl token delete",
  );
  await lab.expectMessage(/^firing token-revoked: .*hypercore install/);
  await lab.install();
  await expectGood();
  // The sidecars without a token could not see their peers stop for the update.
  expect(lab.messages().filter((message) => message.startsWith("firing no-answer"))).toEqual([]);
});

step("after a restore of Nomad to older tokens and allocations, the job follows a failover", async () => {
  const [ended = ""] = await webIds();
  await lab.run(`nomad alloc stop -detach ${ended}`);
  await eventually(async () => expect(await webIds()).not.toContain(ended), MINUTES);
  await expectJobIn("a");
  await lab.run("nomad operator snapshot restore nomad.snap");
  await lab.expectStatus(/hypercore install/);
  const { stderr } = await lab.attempt("hypercore install --yes");
  expect(stderr).toMatch(
    /Nothing was changed.*has stopped on node-2, node-3, node-4 and node-5.*restart the Nomad agent/s,
  );
  await lab.run(/^ +(nomad node status .*)$/m.exec(stderr)?.[1] ?? "false");
  for (const node of lab.cluster.nodes.slice(1)) {
    await node.nomad?.stop();
    await lab.cluster.startNode(node);
  }
  await recover();
  // The client deletes files in the background, so its restart can come too soon for an allocation.
  await lab.run(`nomad alloc stop -detach ${ended}`);
  await expectJobIn("a");
  await expectGood();
  await putDatabase("b");
  await expectJobIn("b");
});

step(
  "a rotation of the Connect CA raises certificate-expiring, with the cross-signed certificate's expiry",
  async () => {
    await rotateConnectCa();
    const [crossSigned = ""] = (await activeRoot()).IntermediateCerts;
    const expiry = new Date(new X509Certificate(crossSigned).validTo).toISOString().slice(0, 16).replace("T", " ");
    await lab.expectMessage(
      new RegExp(`^firing certificate-expiring: .*Connect CA.*${expiry} UTC.*Run .?hypercore install.?\\.`),
    );
    expect(await recover()).toMatch(/consul-ca-file is replaced[^]*Added/);
    await expectGood();
  },
);

step("a colleague's `trust allow` creates no operator key, and works with the install's key", async () => {
  const token = await lab.consulToken("reader", "operator");
  const allow = `XDG_CONFIG_HOME=$PWD/colleague NOMAD_TOKEN= CONSUL_HTTP_TOKEN=${token} hypercore trust allow --pinned`;
  expect(await lab.attempt(allow)).toMatchObject({ code: 1, stderr: expect.stringMatching(/--key-file[^]*--new-key/) });
  await lab.run("test ! -e colleague");
  expect(await lab.run(`${allow} --key-file ${KEY_FILE}`)).toMatch(/serial 1,[^]*The list has 4 nodes/);
});

step("the operator key is replaced in the trust mode allow-list", async () => {
  await lab.install(`--set trust-mode=allow-list --set allow-list=${KEY_FILE}.list`);
  await follow(printedBlock("manage-keys.md", "sh", "--new-key"));
  await follow(printedBlock("manage-keys.md", "sh", "--operator-key both.pub"));
  await follow(printedBlock("manage-keys.md", "sh", "allow-list=new.pem.list"));
  const [oldKey = "", newKey = ""] = (await lab.run("cat both.pub")).split("\n");
  expect(await lab.run("nomad job inspect hypercore-ibrl")).not.toContain(oldKey);
  expect(await lab.run("hypercore trust allow --expires-days 30")).toContain(`signed by ${newKey}`);
  for (const index of [1, 2, 3, 4])
    await eventually(async () => expect(await lab.get(index, "/metrics")).toMatch(/allow_?list_serial 3$/m), MINUTES);
  await expectGood();
});

step("the job follows a failover, and each repaired failure has sent one message and its resolution", async () => {
  await putDatabase("a");
  await expectJobIn("a");
  await expectGood();
  for (const kind of ["ranks-frozen", "certificate-expiring"]) {
    const statuses = lab.messages().flatMap((message) => new RegExp(`^(\\w+) ${kind}:`).exec(message)?.[1] ?? []);
    expect([kind, ...statuses]).toEqual([kind, "firing", "resolved"]);
  }
});

// This step comes last, because Nomad's own copy of the first root does not survive a second rotation.
step("a plain install also repairs a rotation after --client-consul-ca", async () => {
  await lab.run(`{ cat ca.pem; echo '${(await activeRoot()).RootCert}'; } > given.pem`);
  await lab.install("--client-consul-ca given.pem");
  await rotateConnectCa();
  await lab.expectStatus(/Connect CA.*Run `hypercore install`\./);
  expect(await lab.install()).toMatch(/consul-ca-file is replaced[^]*Added/);
  await expectGood();
});
