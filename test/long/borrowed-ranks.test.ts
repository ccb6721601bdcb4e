/**
 * Replaces all four clients after the default `hypercore install`, whose new clients get no sidecar until the next run.
 * The last old client is in the far zone. The tests continue from one another.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { LOAN_KEY } from "../../src/features/steering/ranks/loans/mark.js";
import { rankKey } from "../../src/features/steering/ranks/rank.js";
import { AutoscaledLab } from "../harness/autoscaled-lab.js";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { MINUTES } from "../harness/operated-lab.js";
import { passingNodes, ranksByHost } from "../harness/readers.js";
import { scenario } from "../harness/scenario.js";
import { type Caller, runWebJob, startCaller } from "../harness/service-caller.js";

const TIMEOUT_MS = 1_200_000;
const POLICY = "near-stock";
const JOB = { name: "api", count: 3, provider: "consul" };
const LAST_CLIENT_STAYS_MS = 300_000;

const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/bin/python3", "jq", "curl");
let lab: AutoscaledLab;
let caller: Caller;

const { step } = scenario(whyNot, TIMEOUT_MS);

beforeAll(async () => {
  if (whyNot !== null) return;
  lab = new AutoscaledLab(await newerNomad());
  await lab.start();
  await lab.putDatabase("stock", "a");
  await lab.run(`hypercore policy put ${POLICY} --near stock`);
  await eventually(
    async () => expect(await lab.ranks(POLICY)).toMatch(ranksByHost("any", 1, 1, [3, 4], [3, 4])),
    MINUTES,
  );
  await runWebJob(lab, POLICY, JOB);
  await eventually(() => expectJobOn(2, 3), MINUTES);
  caller = await startCaller(lab, [JOB], 2);
}, TIMEOUT_MS);
afterAll(async () => {
  await caller?.stop();
  await lab?.end();
}, TIMEOUT_MS);

async function expectJobOn(...numbers: number[]): Promise<void> {
  const nodes = await passingNodes(lab.node(0).consul, JOB.name);
  expect([nodes.length, new Set(nodes)]).toEqual([JOB.count, new Set(numbers.map((number) => `node-${number}`))]);
}

/** Returns a text such as "3 borrowed", which is empty if the client has neither a rank nor a mark. */
async function rankOf(number: number, policy = POLICY): Promise<string> {
  const { Meta } = await lab.readNomad<{ Meta: Record<string, string> }>(`/v1/node/${lab.env[`ID${number}`]}`);
  return (Meta[rankKey(policy)] ?? "") + (LOAN_KEY in Meta ? " borrowed" : "");
}

/** Launches a client, and returns its first rank. */
async function launch(number: number): Promise<string> {
  await lab.launch(number);
  const readyAtMs = Date.now();
  await eventually(async () => expect(await rankOf(number)).not.toBe(""), { ...MINUTES, everyMs: 2_000 });
  lab.note(`node-${number} has rank ${await rankOf(number)} after ${Math.round((Date.now() - readyAtMs) / 1_000)} s`);
  return rankOf(number);
}

step("the job stays beside its database while that zone loses all its sidecars", async () => {
  expect(await launch(6)).toBe("1 borrowed");
  expect(await rankOf(6, "cost-optimized")).toMatch(/^[1-4] borrowed$/);
  await lab.scaleIn(2);
  expect(await launch(2)).toBe("1 borrowed");
  await lab.scaleIn(3);
  await eventually(() => expectJobOn(2, 6), MINUTES);
  const { stdout } = await lab.attempt(`hypercore cluster explain ${JOB.name} --consul`);
  lab.note(stdout);
  expect(stdout).toMatch(/node-6 +1 \(best, provisional\)/);
});

step("new clients of the far zone borrow its frozen rank", async () => {
  expect(await launch(7)).toMatch(/^[34] borrowed$/);
  await lab.scaleIn(4);
  expect(await launch(4)).toMatch(/^[34] borrowed$/);
});

step("the job does not gather on the last old client, and a message asks for another install", async () => {
  for (const untilMs = Date.now() + LAST_CLIENT_STAYS_MS; Date.now() < untilMs; await sleep(10_000)) {
    await expectJobOn(2, 6);
    expect(await lab.ranks(POLICY)).toMatch(ranksByHost("any", 1, [3, 4], [3, 4], 1, [3, 4]));
  }
  lab.note(lab.messages().join("\n"));
  expect(lab.messages()).toContainEqual(expect.stringMatching(/^firing clients-waiting: .*hypercore install/));
});

step("no request fails, even when that client is powered off", async () => {
  await lab.powerOff(5);
  await sleep(30_000);
  await lab.purge(5);
  await caller.stop();
  lab.note(`${caller.outcomes().length} calls were made`);
  expect(new Set(caller.outcomes().map((line) => line.endsWith(" ok") || line))).toEqual(new Set([true]));
});

step("the next install ends only when all ranks are measured", async () => {
  lab.note(await lab.install(""));
  for (const number of [2, 4, 6, 7]) expect(await rankOf(number)).toMatch(/^\d$/);
  await eventually(
    async () => expect(await lab.ranks(POLICY)).toMatch(ranksByHost("any", 1, [3, 4], 1, [3, 4])),
    MINUTES,
  );
  await expectJobOn(2, 6);
});

step("the uninstall removes a borrowed rank and its mark", async () => {
  expect(await launch(3)).toBe("1 borrowed");
  await lab.run(`nomad job stop -purge -detach ${JOB.name}`, "hypercore uninstall --yes");
  await eventually(async () => expect(await rankOf(3)).toBe(""), MINUTES);
});
