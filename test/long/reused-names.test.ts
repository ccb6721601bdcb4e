/**
 * Passes the name host-3 from machine to machine, on a Consul with ACLs and the shipped policies. host-1 reads with the
 * current code and records the incidents. host-2 runs the last release until the first succession.
 */
import { randomUUID } from "node:crypto";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { extractSignedUsageBytes, usageDocument, usageKey } from "../../src/beacon/proofs/usage-record.js";
import { pinKey, stateDocument, stateKey } from "../../src/beacon/records/consul-documents.js";
import { toBase64, toHex } from "../../src/base/fields.js";
import { DAY_MS, HOUR_MS, startOfMonth } from "../../src/base/text/time-text.js";
import { boundNodeIdOf } from "../../src/beacon/trust/pin-terms.js";
import { formatPin, type Pin } from "../../src/beacon/trust/pins.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import { readIdentity } from "../../src/sidecar/disk/identity.js";
import { readPins } from "../../src/sidecar/disk/pin-file.js";
import { builtProject, runCli } from "../harness/built-cli.js";
import { eventually, policyOf, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import type { ListedState } from "../harness/observe.js";
import { clusterPin, pinWithTerms } from "../harness/pins.js";
import { verifiedState } from "../harness/records.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { statement } from "../harness/usage.js";

const WAIT = { timeoutMs: 180_000, everyMs: 1_000 };
const MANAGEMENT = randomUUID();
const SHARED = randomUUID();
const OF_ONE_NODE = randomUUID();
const PIN = pinKey("dc1", "host-3");
const REUSE = "--allow-name-reuse";

const labTest = testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(LAST_RELEASE));
const test = (title: string, run: () => Promise<void>) => labTest(title, run, 600_000);
let lab: Lab;
let reader: Host;
let other: Host;
let reused: Host;
let consulAddress: string;
let released: string;
let operatorKeyFile: string;
/** The signed reports that each departed machine left in KV, in base64. */
const published = new Set<string>();

async function consul(path: string, { token = SHARED, body = "" } = {}): Promise<string> {
  const headers = { "X-Consul-Token": token };
  const response = await fetch(`http://${consulAddress}/v1/${path}`, { headers, ...(body && { method: "PUT", body }) });
  const text = await response.text();
  if (!response.ok && response.status !== 404) throw new Error(`${path}: ${response.status} ${text}`);
  return text;
}

async function createToken(SecretID: string, Name: string, Rules: string): Promise<void> {
  await consul("acl/policy", { token: MANAGEMENT, body: JSON.stringify({ Name, Rules }) });
  await consul("acl/token", { token: MANAGEMENT, body: JSON.stringify({ SecretID, Policies: [{ Name }] }) });
}

const kvGet = (key: string) => consul(`kv/${key}?raw`);
const kvPut = (key: string, body: string) => consul(`kv/${key}`, { body });
const kvKeys = async (prefix: string) => JSON.parse((await consul(`kv/${prefix}?keys`)) || "[]") as string[];
const ownKey = () => toHex(readIdentity(reused.sidecar.stateFolder)!.publicKey);
const ownNodeId = () => readFileSync(join(reused.agent.dataFolder, "node-id"), "utf8");
const pinAt = (host: Host) => readPins(host.sidecar.stateFolder).find(({ node }) => node === reused.name);
const logOf = (host: Host) => readFileSync(host.sidecar.logFile, "utf8");
const successionsAt = (host: Host) => logOf(host).split("a new machine has taken").length - 1;
const bill = (host: Host, ...flags: string[]) => host.json<UsageDocument>("cluster", "usage", "--remainder", ...flags);

function untilListed(host: Host, trust: string, publicKey: string): Promise<void> {
  return eventually(async () => {
    const { response } = await host.sidecar.getJson<{ response: { states: ListedState[] } }>("/list");
    const listed = response.states.find(({ node }) => node.name === reused.name);
    expect([listed?.trust, pinAt(host)?.publicKey]).toEqual([trust, publicKey]);
  }, WAIT);
}

/** Waits until the hosts trust the present machine, and have stored its present terms. */
async function untilBound(...hosts: Host[]): Promise<void> {
  for (const host of hosts) {
    await untilListed(host, "pinned", ownKey());
    await eventually(async () => {
      await host.sidecar.getJson("/list");
      expect(boundNodeIdOf({ ...pinAt(host)!, formerKeys: [] })).toBe(ownNodeId());
    }, WAIT);
  }
}

async function restart(host: Host, project = builtProject()): Promise<void> {
  host.project = project;
  await host.sidecar.restart();
}

/** Removes the machine once it has published traffic, and starts a new one with its name and address. */
async function replaceMachine(how: "leave" | "vanish"): Promise<void> {
  await untilBilled();
  for (const program of [reused.sidecar, reused.agent]) {
    if (how === "vanish") program.kill();
    await program.stop();
  }
  await eventually(async () => expect(await consul("health/node/host-3")).not.toContain("Agent alive"), WAIT);
  for (const key of await kvKeys("ibrl/v1/usage/dc1/host-3/"))
    if (!key.includes("month")) published.add(toBase64(extractSignedUsageBytes(Buffer.from(await kvGet(key)))!));
  for (const { dataFolder } of [reused.sidecar, reused.agent]) rmSync(dataFolder, { recursive: true });
  await reused.start();
}

function untilBilled(): Promise<void> {
  const signers = async () => (await bill(reader)).statements.map(({ publicKey }) => publicKey);
  return eventually(async () => expect(await signers()).toContain(ownKey()), { ...WAIT, everyMs: 5_000 });
}

async function asOperator(...args: string[]): Promise<void> {
  const command = [process.execPath, join(builtProject(), "bin/run.js"), ...args, `--key-file=${operatorKeyFile}`];
  expect(await reader.exec("env", `CONSUL_HTTP_TOKEN=${MANAGEMENT}`, ...command)).toMatchObject({ code: 0 });
}

beforeAll(async () => {
  const folder = testRunFolder();
  released = await builtRelease(folder, LAST_RELEASE);
  operatorKeyFile = join(folder.path, "operator.pem");
  const created = await runCli(["trust", "allow", "--new-key", "--key-file", operatorKeyFile, "--json"]);
  const { operatorKey } = JSON.parse(created.stdout) as { operatorKey: string };
  const tokens = { initial_management: MANAGEMENT, agent: MANAGEMENT };
  lab = await Lab.start(0, { folder, spare: 3, consul: { acl: { enabled: true, default_policy: "deny", tokens } } });
  [reader, other, reused] = lab.hosts as [Host, Host, Host];
  for (const host of lab.hosts) await host.agent.start();
  consulAddress = await reader.space.placement.forward!(reader.agent.httpAddr);
  await eventually(() => consul("acl/token/self", { token: MANAGEMENT }), WAIT);
  await createToken(SHARED, "shared", policyOf("shared"));
  await createToken(OF_ONE_NODE, "one-node", policyOf("sidecar", reader.name));

  reader.flags.push(REUSE);
  reused.flags.push("--traffic-meter=nft");
  for (const host of lab.hosts) {
    Object.assign(host.env, { CONSUL_HTTP_TOKEN: SHARED, HOME: join(folder.path, host.name) });
    host.flags.push(`--operator-key=${operatorKey}`, "--publish-interval-min=10s", "--no-private-reads");
    if (host !== reader) Object.assign(host, { project: released, flags: [...host.flags, "--no-incidents"] });
    await host.agent.waitReady();
    await host.sidecar.start();
  }
  for (const host of lab.hosts) await host.sidecar.waitReady();
}, 900_000);
afterAll(() => lab?.end(), 60_000);

test("an updated node gets terms with the setting, and the last release reads its pin", async () => {
  for (const host of [reader, other]) await untilListed(host, "pinned", ownKey());
  await untilBilled();
  expect(pinAt(reader)).not.toHaveProperty("terms");
  reused.flags.push(REUSE);
  await restart(reused);
  await untilBound(reader);
  await untilListed(other, "pinned", ownKey());
  const pinned = { nodes: lab.hosts.map(() => ({ trust: "pinned" })) };
  expect(await other.json("cluster", "metrics", "--consul")).toMatchObject(pinned);
});

test("after a leave, both releases trust the successor", async () => {
  await replaceMachine("leave");
  await untilBound(reader, other);
});

test("each release starts with the other's state directory", async () => {
  await restart(other);
  await untilBound(other);
  await restart(other, released);
  await untilListed(other, "pinned", ownKey());
  await restart(other);
  await untilBound(other);
});

test("a rotation signs the terms again, and is no succession", async () => {
  const formerKey = ownKey();
  await reused.run("identity", "rotate", `--state-dir=${reused.sidecar.stateFolder}`);
  await eventually(() => expect(ownKey()).not.toBe(formerKey), WAIT);
  await untilBound(reader, other);
  expect([pinAt(reader)?.formerKeys, successionsAt(reader)]).toEqual([[formerKey], 1]);
  await restart(reused); // A sidecar publishes its open report when it stops.
});

test("after a machine has vanished, its successor is trusted", async () => {
  await replaceMachine("vanish");
  await untilBound(reader, other);
  expect([pinAt(reader)?.formerKeys, successionsAt(reader)]).toEqual([undefined, 2]);
  expect((await reader.run("cluster", "faults")).stdout).not.toContain("new key");
});

test("the bill has all that the three machines published, from a sidecar, from Consul and from a file", async () => {
  await untilBilled();
  const fromSidecar = await bill(reader);
  const file = join(lab.folder.path, "bill.json");
  writeFileSync(file, JSON.stringify(fromSidecar));
  const fromFile = await bill(reader, `--from=${file}`, `--trust=${ownKey()}`);
  expect(published.size).toBeGreaterThanOrEqual(2);
  for (const { statements, rows, rejected, broken } of [fromSidecar, fromFile, await bill(reader, "--consul")]) {
    const summed = statements.filter(({ sha256 }) => rows.some((row) => row.statements.includes(sha256)));
    expect(summed.map(({ sealed }) => sealed)).toEqual(expect.arrayContaining([...published]));
    expect({ rejected, broken }).toEqual({ rejected: [], broken: [] });
  }
});

test("a wiped Consul directory keeps the key, and then no write of the pin lets another key in", async () => {
  const formerPin = await kvGet(PIN);
  await reused.agent.restart({ wipe: true });
  await untilBound(reader, other);
  const honestPin = await kvGet(PIN);
  expect(honestPin).not.toBe(formerPin);
  const registration = JSON.stringify({ Node: reused.name, Address: reused.address, ID: randomUUID() });
  await expect(consul("catalog/register", { body: registration })).rejects.toThrow("403");
  reused.sidecar.kill(); // The owner would repair its pin.
  for (const nodeId of [ownNodeId(), randomUUID()]) {
    await kvPut(PIN, formatPin(pinWithTerms(reused.name, 90, { nodeId })));
    for (const host of [reader, other]) await untilListed(host, "pin-conflict", ownKey());
    // The conflict ends when the readers have read the outdated terms, which they must not take.
    await kvPut(PIN, formerPin);
    await untilBound(reader, other);
  }
  await reused.sidecar.start();
  await eventually(async () => expect(await kvGet(PIN)).toBe(honestPin), WAIT);
  expect(successionsAt(reader)).toBe(2);
});

test("a new key under the same node ID is a conflict until the operator allows it", async () => {
  const formerKey = ownKey();
  await reused.sidecar.stop();
  rmSync(reused.sidecar.stateFolder, { recursive: true });
  await reused.sidecar.start();
  for (const host of [reader, other]) await untilListed(host, "pin-conflict", formerKey);
  await asOperator("trust", "allow", `${reused.name}=${ownKey()}`);
  await untilBound(reader, other);
});

test("a name on the allow-list passes to no successor until its entry is removed", async () => {
  const formerKey = ownKey();
  await replaceMachine("leave");
  for (const host of [reader, other]) await untilListed(host, "pin-conflict", formerKey);
  expect(await kvGet(PIN)).toContain(formerKey);
  await asOperator("trust", "allow", "--remove", reused.name);
  await untilBound(reader, other);
});

test("the incident writer prunes with the shared token, and is quiet with a token for one node", async () => {
  await reader.sidecar.stop();
  const longAgoMs = Date.now() - 8 * DAY_MS;
  const putPin = (pin: Pin, absentSinceMs?: number) =>
    kvPut(pinKey("dc1", pin.node), JSON.stringify({ ...JSON.parse(formatPin(pin)), absentSinceMs }));
  await putPin(clusterPin("gone-strict", 1), longAgoMs);
  await putPin(pinWithTerms("gone-today", 1, { nodeId: "a" }));
  for (const [node, months] of Object.entries({ "gone-billed": -1, "gone-expired": -2 })) {
    const periodStartMs = startOfMonth(Date.now(), months);
    const report = statement({ node, periodStartMs, periodMs: HOUR_MS, untilMs: periodStartMs + HOUR_MS });
    await kvPut(usageKey(report.record), usageDocument(report));
    await kvPut(stateKey(node), stateDocument(verifiedState({ node, issuedAtMs: longAgoMs })));
    await putPin(pinWithTerms(node, 1, { nodeId: "a" }), longAgoMs);
  }
  const left = async () => (await kvKeys("ibrl/v1/")).flatMap((key) => /\w+(\/dc1)?\/gone-\w+/.exec(key)?.[0] ?? []);

  reader.env["CONSUL_HTTP_TOKEN"] = OF_ONE_NODE;
  reader.flags.push("--log-level=debug");
  await reader.sidecar.start();
  await eventually(() => expect(logOf(reader)).toContain("could not delete the data of departed nodes"), WAIT);
  expect(await left()).toHaveLength(8);
  expect(logOf(reader)).not.toMatch(/"level":"(warn|error)".*(gone-|key:write)/);

  reader.env["CONSUL_HTTP_TOKEN"] = SHARED;
  await restart(reader);
  await eventually(async () => expect(await kvGet(pinKey("dc1", "gone-today"))).toContain("absentSinceMs"), WAIT);
  const pins = ["billed", "strict", "today"].map((name) => `pins/dc1/gone-${name}`);
  expect(await left()).toEqual([...pins, "usage/dc1/gone-billed"]);
});
