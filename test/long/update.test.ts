/**
 * Updates an install of the last release during a network fault, on Nomad 1.11.3 with ACLs and Consul's mTLS. The old
 * command reads everything before the update, and the new one afterwards.
 */
import { join } from "node:path";
import type { ListedFault } from "../../src/cli/faults/fault-list.js";
import type { UsageDocument } from "../../src/cli/usage/usage.js";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { allowingMeter, CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { drop, PROBE_PORT, repair, roundTripLoss } from "../harness/lab-faults.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const SLOWLY = { ...WAIT, everyMs: 5_000 };
const whyNot =
  whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(LAST_RELEASE) ?? missing("/usr/bin/python3", "jq", "curl", "nft");
const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
let lab: InstallLab;
let oldCommand: string;
let before: {
  keys: string[];
  stored: string;
  allocations: string[];
  bill: UsageDocument;
  billedUntil: string;
  incident: ListedFault;
};

beforeAll(async () => {
  const layout = { nodes: 2, servers: 1, rules: SHIPPED_RULES, nomadConfig: allowingMeter() } as const;
  lab = new InstallLab(await newerNomad(), true, layout);
  oldCommand = join(await builtRelease(lab.folder, LAST_RELEASE), "bin/run.js");
  await lab.start();
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

const read = async <T>(command: string) => JSON.parse(await lab.run(`${command} --consul --json`)) as T;
const readBill = (command: string, flags = "") =>
  read<UsageDocument>(`${command} cluster usage --by node --remainder ${flags}`);
const readFaults = async (command: string, flags = "") =>
  (await read<{ faults: ListedFault[] }>(`${command} cluster faults ${flags}`)).faults;
const readPinsAndPolicies = () =>
  lab.run("consul kv get -recurse ibrl/v1/pins/; consul kv get -recurse ibrl/v1/policies/");
const allocationsOfJob = async () => (await lab.running("api")).map(({ ID }) => ID);

step("the last release stores keys, a policy, a bill and an open incident", async () => {
  // KV keeps the reports of 24 periods, which must outlast the test.
  await lab.run(
    `${oldCommand} install --yes ${CERTIFICATE_FLAGS} --traffic-meter nft --set usage-period=40s`,
    "consul services register -name postgres -tag primary -port 5432",
    `${oldCommand} policy put near-pg --near primary.postgres`,
  );
  const keys = await lab.keysWith("exec", 2);
  await lab.runSteeredJob("api", "near-pg", 1, oldCommand);
  await eventually(async () => expect(await allocationsOfJob()).toHaveLength(1), WAIT);
  await drop([lab.hosts([0]), lab.hosts([1])], `udp dport ${PROBE_PORT} ${roundTripLoss(30)}`);
  const incident = await eventually(async () => {
    const found = (await readFaults(oldCommand)).find(({ id, kind }) => id !== null && kind === "loss");
    return found ?? Promise.reject(new Error("no incident of loss yet"));
  }, SLOWLY);
  // Both nodes must have reported the periods that begin before this time in full.
  const billedUntil = `--until ${new Date().toISOString()}`;
  await eventually(async () => {
    const { statements } = await readBill(oldCommand, billedUntil.replace("until", "since"));
    expect(new Set(statements.map(({ node }) => node)).size).toBe(2);
  }, SLOWLY);
  const bill = await readBill(oldCommand, billedUntil);
  expect(bill.rows.map(({ amountUsd }) => Number(amountUsd) > 0)).toEqual([true, true]);
  const [stored, allocations] = [await readPinsAndPolicies(), await allocationsOfJob()];
  before = { keys, stored, allocations, bill, billedUntil, incident };
});

step("the update needs no flag, and its plan does not describe the install again", async () => {
  const sidecars = await lab.sidecarIds();
  const output = await lab.install();
  expect(output).toMatch(/^Release +\S+ to \S+$[^]*restarts 2 sidecars[^]*IBRL runs on 2 clients/m);
  expect(output).not.toMatch(/^Disk /m);
  expect((await lab.sidecarIds()).filter((id) => sidecars.includes(id))).toEqual([]);
});

independentCase("the keys, the policy and the job's allocation are the same", async () => {
  expect(await lab.keysWith("exec", 2)).toEqual(before.keys);
  expect(await readPinsAndPolicies()).toBe(before.stored);
  expect(await allocationsOfJob()).toEqual(before.allocations);
  expect(await lab.run("hypercore cluster explain api")).toContain("by policy near-pg");
});

independentCase("the bill has the same amounts, and the new sidecars continue it", async () => {
  const amounts = ({ rows }: UsageDocument) => rows.map(({ node, bytesOut, amountUsd }) => [node, bytesOut, amountUsd]);
  expect(amounts(await readBill("hypercore", before.billedUntil))).toEqual(amounts(before.bill));
  const updatedAtMs = Date.now();
  await eventually(async () => {
    const { statements, rejected, broken } = await readBill("hypercore");
    const later = statements.filter(({ until }) => Date.parse(until) > updatedAtMs);
    expect([new Set(later.map(({ node }) => node)).size, rejected, broken]).toEqual([2, [], []]);
  }, SLOWLY);
});

independentCase("the incident keeps its ID and its start, and ends after the repair", async () => {
  const { id, sinceMs } = before.incident;
  expect(await readFaults("hypercore", `--id ${id}`)).toMatchObject([{ sinceMs, untilMs: null }]);
  await repair(lab.hosts([0, 1]));
  await eventually(async () => {
    const losses = (await readFaults("hypercore")).filter(({ kind }) => kind === "loss");
    expect(losses).toMatchObject([{ id, sinceMs, untilMs: expect.any(Number) as number }]);
  }, SLOWLY);
});
