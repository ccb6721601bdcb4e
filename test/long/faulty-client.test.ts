/** Lets a client lose packets under a job that only `install --rebalance` selects, behind a real Traefik, and counts the messages. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually } from "../harness/cluster.js";
import { CERTIFICATE_FLAGS } from "../harness/install-lab.js";
import { MINUTES } from "../harness/operated-lab.js";
import { passingNodes, storedLedger } from "../harness/readers.js";
import { note, ROUTES_SETTLE_MS, RoutedLab, whyNoRoutedLab } from "../harness/routed-lab.js";
import { scenario } from "../harness/scenario.js";
import { taskBlock } from "../harness/zoned-lab.js";

const TIMEOUT_MS = 1_500_000;
const FOUR = { name: "four-routed", count: 4, datacenters: ["*"] };

const { step, independentCase } = scenario(whyNoRoutedLab, TIMEOUT_MS);
let lab: RoutedLab;

/** Runs a job that IBRL may not move, because its namespace is not selected. */
async function runWorkerOn(node: string): Promise<void> {
  const job = `job "worker" {
    constraint {
      attribute = "\${node.unique.name}"
      value     = "${node}"
    }
    group "worker" {
      ${taskBlock(["/bin/sleep", "86400"])}
    }
  }`;
  writeFileSync(join(lab.folder.path, "job.nomad.hcl"), job);
  await lab.run("nomad job run -detach job.nomad.hcl");
  await lab.expectRunsOn("worker", node);
}

beforeAll(async () => {
  if (whyNoRoutedLab !== null) return;
  lab = await RoutedLab.create();
  await lab.start();
}, TIMEOUT_MS);
afterAll(() => lab?.end(), TIMEOUT_MS);

step("a selected job leaves a client that loses packets, and is even again after the repair", async () => {
  const { consul } = lab.node(0);
  const nodesOfJob = async () => (await passingNodes(consul, FOUR.name)).sort();
  const clients = lab.cluster.nodes.slice(1).map(({ name }) => name);
  await lab.run("nomad namespace apply shop");
  await lab.runRoutedJob(FOUR, "node.unique.id");
  await lab.startRouter();
  await eventually(async () => expect(await nodesOfJob()).toEqual(clients), MINUTES);
  // IBRL never takes out the only client of a datacenter, so the fault is in zone a.
  const faulty = lab.node(2);
  await runWorkerOn(faulty.name);
  const settings = "--notify-url-file url --set nomad-eligibility=on --set nomad-follow-after=1m";
  const plan = await lab.install(`${CERTIFICATE_FLAGS} --rebalance shop ${settings}`);
  expect(plan.replace(/\s+/g, " ")).toContain("Eligibility is on");
  await lab.startCalls([FOUR]);

  await lab.space(faulty.index).loseIncoming(0.2);
  const sinceMs = Date.now();
  await eventually(async () => {
    const nodes = await nodesOfJob();
    expect([nodes.length, nodes.includes(faulty.name)]).toEqual([FOUR.count, false]);
  }, MINUTES);
  note(`the job has left ${faulty.name} ${Math.round((Date.now() - sinceMs) / 1_000)} s after the loss began`);
  await sleep(ROUTES_SETTLE_MS);

  // The loss itself has failed requests until now.
  const firstCall = lab.calls().length;
  await lab.space(faulty.index).loseIncoming(0);
  await eventually(async () => expect(await nodesOfJob()).toEqual(clients), { ...MINUTES, timeoutMs: 600_000 });
  await sleep(ROUTES_SETTLE_MS);
  const moves = (await storedLedger(consul)).actions.filter(({ jobId }) => jobId === FOUR.name);
  expect(moves).toMatchObject([
    { goal: "faulty", node: faulty.name, outcome: "done" },
    { goal: "spread", destination: faulty.name, outcome: "done" },
  ]);
  expect(lab.calls().length).toBeGreaterThan(firstCall);
  expect([lab.failuresSince(firstCall), await lab.markedServices()]).toEqual([[], []]);
});

independentCase("one message says that the client was taken out, and one that it is back", async () => {
  const { name } = lab.node(2);
  await eventually(() => expect(lab.infos().join()).toContain("info rebalancing"), MINUTES);
  note([...lab.messages(), ...lab.infos()].join("\n"));
  const incident = lab.webhook
    .messages()
    .find(({ status, finding }) => status === "firing" && finding?.nodes.join() === name);
  const infos = lab.webhook.messages().filter(({ status }) => status === "info");
  expect(infos.map(({ finding }) => finding)).toMatchObject([
    { kind: "node-ineligible", nodes: [name], incidentId: incident?.id },
    { kind: "node-released", nodes: [name], incidentId: incident?.id },
    { kind: "rebalancing" },
  ]);
  const [out, back, rebalanced] = infos.map(({ text }) => text.replaceAll("`", ""));
  expect(out).toContain(`off it: 1 of shop/${FOUR.name}.\nStill there: 1 of worker. IBRL may not move the job.`);
  expect(out).toContain(`hypercore cluster faults --id ${incident?.id}`);
  expect(back).toMatch(/eligible in Nomad again, after .*\nIt has been good for five minutes\./);
  expect(rebalanced).toMatch(/The move was made at [\d:]+ UTC/);
});

independentCase("`cluster faults` names the leader by its host", async () => {
  const text = await lab.run("hypercore cluster faults --consul");
  note(text);
  expect(text).toContain(`the controller on ${(await lab.leader()).leader?.node} is the placement leader`);
});
