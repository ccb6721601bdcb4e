/** Tests in virtual time how the placement leader takes an allocation out of Consul's rotation before it stops it. */
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const SECOND_NS = 1e9;
const WEB = { Name: "web", Checks: [{ Name: "http" }] };
const WORST_NODE = 4;
/** The job "api" runs its third allocation on the worst node. */
const LEAVING = { id: "api-2", serviceId: "_nomad-task-api-2-group-web" };
const SIBLING_SERVICE_ID = "_nomad-task-api-0-group-web";

interface Shape {
  group?: object;
  onNodes?: number[];
  jobs?: string[];
}

/** Returns a cluster whose leader may mark, with jobs that follow their ranks and have no shutdown_delay. */
function cluster({ group = {}, onNodes = [1, 2, WORST_NODE], jobs = ["api"] }: Shape = {}) {
  const model = new EligibilityModel(12);
  model.ranks = [1, 1, 1, 4];
  model.marks.isAllowed = true;
  const fields = { Affinities: rankAffinities("near"), Services: [WEB], Tasks: [{ Name: "main" }], ...group };
  const options = { hasMeta: false, followsRanks: true, rebalance: "false", replacesOnNode: 3, group: fields };
  const [job] = jobs.map((id) => model.addJobOnNodes(id, onNodes, options));
  return { model, job: job! };
}

/** Returns the seconds that pass until the condition holds. */
async function secondsUntil(model: EligibilityModel, holds: () => boolean): Promise<number> {
  for (let seconds = 0; seconds <= 3_600; seconds++) {
    if (holds()) return seconds;
    await model.passSeconds(1);
  }
  throw new Error("The condition did not hold within an hour");
}

const untilMarked = (model: EligibilityModel) => secondsUntil(model, () => model.marks.present.length > 0);
const untilUnmarked = (model: EligibilityModel) => secondsUntil(model, () => model.marks.present.length === 0);
const stopsOf = (model: EligibilityModel) => model.calls.filter((call) => call.startsWith("stop"));
const untilStopped = (model: EligibilityModel, count = 1) => secondsUntil(model, () => stopsOf(model).length >= count);

async function markedCluster(shape?: Shape) {
  const { model, job } = cluster(shape);
  const shutDown = model.startFollowingLeader();
  await untilMarked(model);
  return { model, job, shutDown };
}

/** The worst node is faulty and becomes ineligible. The jobs leave it by ibrl_leave_bad_hosts. */
function withIneligibleNode(shape?: Shape) {
  const { model } = cluster(shape);
  for (const job of model.jobs.values()) Object.assign(job, { hasMeta: true, followsRanks: false });
  model.setNode(WORST_NODE, "bad");
  model.startLeader("on");
  return model;
}

describe("Marker", () => {
  test.each([
    { delayS: 0, waitS: 20 },
    { delayS: 5, waitS: 15 },
    { delayS: 19, waitS: 1 },
  ])("waits for $waitS s after the mark if the shutdown_delay is $delayS s", async ({ delayS, waitS }) => {
    const { model } = await markedCluster({ group: { ShutdownDelay: delayS * SECOND_NS } });
    expect(model.marks.present).toEqual([{ node: "node-4", serviceId: LEAVING.serviceId }]);
    expect((await model.ledger()).moves).toMatchObject([{ allocationId: LEAVING.id, phase: "marked" }]);
    const seconds = await untilStopped(model);
    expect(seconds).toBeGreaterThanOrEqual(waitS);
    expect(seconds).toBeLessThanOrEqual(waitS + 5);
    const [move, ...others] = (await model.ledger()).moves;
    expect([move?.isStopped || move?.phase === "stopping", others]).toEqual([true, []]);
    // The replacement must serve as well as the allocation did before its mark.
    expect(move?.served?.instances).toMatchObject([{ service: "web", level: 2 }]);
  });

  test.each<{ title: string } & Shape>([
    { title: "a shutdown_delay of 20 s", group: { ShutdownDelay: 20 * SECOND_NS } },
    { title: "a single allocation", onNodes: [WORST_NODE], group: { Meta: { ibrl_min_healthy: "0" } } },
    { title: "no service", group: { Services: [] } },
    { title: "Nomad's registry", group: { Services: [{ ...WEB, Provider: "nomad" }], ShutdownDelay: SECOND_NS } },
  ])("stops without a mark in a group with $title", async (shape) => {
    const { model } = cluster(shape);
    model.startFollowingLeader();
    await untilStopped(model);
    expect(model.marks.added).toEqual([]);
  });

  test.each([
    { title: "the token may not mark", isAllowed: false, service: WEB },
    { title: "the service is in Nomad's registry", isAllowed: true, service: { ...WEB, Provider: "nomad" } },
    { title: "the service is Vault", isAllowed: true, service: { ...WEB, Name: "vault" } },
  ])("leaves a group without a delay in place if $title", async ({ isAllowed, service }) => {
    const { model } = cluster({ group: { Services: [service] } });
    model.marks.isAllowed = isAllowed;
    model.startFollowingLeader();
    await model.passSeconds(600);
    expect([await model.stayCodes(), model.calls, model.marks.added]).toEqual([["no-shutdown-delay"], [], []]);
  });

  test("marks a Connect proxy together with its service", async () => {
    const { model, job } = cluster({ group: { Services: [{ ...WEB, Connect: { SidecarService: {} } }] } });
    for (const one of job.allocations) one.services = { web: { http: "passing" }, "web-sidecar-proxy": {} };
    model.startFollowingLeader();
    await untilMarked(model);
    expect(model.marks.added).toEqual([[LEAVING.serviceId, `${LEAVING.serviceId}-sidecar-proxy`]]);
  });

  test("does not mark an allocation whose sibling is failing", async () => {
    const { model, job } = cluster({ onNodes: [1, WORST_NODE] });
    job.allocations[0]!.checks = { http: "critical" };
    model.startFollowingLeader();
    await model.passSeconds(600);
    expect([await model.stayCodes(), model.marks.added]).toEqual([["unhealthy"], []]);
  });

  test("does not mark an allocation while a sibling has a mark that cannot be removed", async () => {
    const { model } = cluster({ onNodes: [1, WORST_NODE] });
    await model.marks.addMarks("node-1", [SIBLING_SERVICE_ID]);
    model.marks.failures.set("remove", "timeout");
    model.startFollowingLeader();
    await model.passSeconds(600);
    expect([model.marks.added.length, model.calls]).toEqual([1, []]);
  });

  test.each<{ title: string; happen: (marked: Awaited<ReturnType<typeof markedCluster>>) => unknown }>([
    { title: "a sibling fails", happen: ({ job }) => (job.allocations[0]!.checks = { http: "critical" }) },
    { title: "a deployment begins", happen: ({ job }) => (job.deployment = "running") },
    { title: "a sibling's client is drained", happen: ({ model }) => (model.client(1).isDraining = true) },
    { title: "a sibling is stopped", happen: ({ job }) => (job.allocations[0]!.isLive = false) },
    {
      title: "a sibling is put into maintenance",
      happen: ({ model }) => model.marks.beginMaintenance("node-1", SIBLING_SERVICE_ID),
    },
    { title: "an operator pauses the moves", happen: ({ model }) => (model.pause.isPaused = true) },
    { title: "Nomad goes down", happen: ({ model }) => (model.answers.nomad = false) },
    { title: "the leader shuts down", happen: ({ shutDown }) => shutDown() },
    { title: "another leader takes over", happen: ({ model }) => void model.startFollowingLeader() },
  ])("removes the mark within a second, and stops nothing, if $title", async ({ happen }) => {
    const marked = await markedCluster();
    const { model } = marked;
    await model.passSeconds(7);
    await happen(marked);
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(1);
    await model.passSeconds(120);
    expect([model.calls, model.marks.added.length]).toEqual([[], 1]);
  });

  test("removes the mark within a second while a round reads 2,000 other jobs", async () => {
    const { model, job } = cluster({ onNodes: [1, WORST_NODE] });
    const group = { Affinities: rankAffinities("near") };
    for (let n = 0; n < 2_000; n++)
      model.addJobOnNodes(`other-${n}`, [], { hasMeta: false, followsRanks: true, group });
    const nomad = model.nomad();
    let otherReads = 0;
    const allocations: typeof nomad.allocations = async (name) => {
      otherReads += Number(name.jobId !== "api");
      await model.time.sleep(20);
      return nomad.allocations(name);
    };
    model.nomad = () => ({ ...nomad, allocations });
    model.startFollowingLeader("off", 20_000);
    const drained = model.client(1);
    for (const change of [
      (isOn: boolean) => (job.allocations[0]!.checks = { http: isOn ? "critical" : "passing" }),
      (isOn: boolean) => (job.deployment = isOn ? "running" : "successful"),
      (isOn: boolean) => (drained.isDraining = isOn),
    ]) {
      await untilMarked(model);
      const readsAtMark = otherReads;
      await secondsUntil(model, () => otherReads > readsAtMark + 100);
      expect(model.marks.present).toHaveLength(1);
      change(true);
      const readsAtChange = otherReads;
      expect(await untilUnmarked(model)).toBe(1);
      // The round has been busy for the whole second.
      expect(otherReads - readsAtChange).toBeGreaterThanOrEqual(49);
      change(false);
    }
    expect(model.calls).toEqual([]);
  });

  test("removes the mark if Nomad does not respond for five seconds", async () => {
    const { model } = cluster();
    const nomad = model.nomad();
    const deployingGroups: typeof nomad.deployingGroups = async (name) => {
      if (model.marks.present.length > 0) await model.time.sleep(60_000);
      return nomad.deployingGroups(name);
    };
    model.nomad = () => ({ ...nomad, deployingGroups });
    model.startFollowingLeader();
    await untilMarked(model);
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(6);
  });

  test("calls off a stop that is already in the ledger if a sibling fails", async () => {
    const { model, job } = await markedCluster();
    model.pause.allowsMoves = async () => {
      job.allocations[0]!.checks = { http: "critical" };
      await model.time.sleep(2_000);
      return true;
    };
    await untilUnmarked(model);
    expect((await model.ledger()).moves).toMatchObject([{ phase: "stopping" }]);
    await model.passSeconds(120);
    expect(model.calls).toEqual([]);
  });

  test("keeps the mark while Nomad is slow to confirm the stop", async () => {
    const { model, job } = cluster();
    const nomad = model.nomad();
    const stopAllocation = async () => {
      job.allocations[2]!.fields = { DesiredStatus: "stop" };
      await model.time.sleep(3_000);
      model.calls.push("stop");
    };
    model.nomad = () => ({ ...nomad, stopAllocation });
    model.startFollowingLeader();
    await untilStopped(model);
    await model.passSeconds(10);
    expect(model.marks.present).toHaveLength(1);
  });

  describe("after the stop, while Nomad waits for the group's delay", () => {
    async function stoppedButRegistered() {
      const { model, job } = cluster();
      const nomad = model.nomad();
      const stopAllocation = async () => {
        job.allocations[2]!.fields = { DesiredStatus: "stop" };
        model.calls.push("stop");
      };
      model.nomad = () => ({ ...nomad, stopAllocation });
      model.startFollowingLeader();
      await untilStopped(model);
      return { model, job };
    }

    test.each([1, 9, 45])("marks again within a second if the node's agent removes the mark after %d s", async (s) => {
      const { model } = await stoppedButRegistered();
      await model.passSeconds(s);
      model.marks.syncAgents();
      await model.passSeconds(1);
      expect(model.marks.present).toEqual([{ node: "node-4", serviceId: LEAVING.serviceId }]);
    });

    test("writes nothing once the services are gone", async () => {
      const { model, job } = await stoppedButRegistered();
      await model.passSeconds(10);
      job.allocations[2]!.isLive = false;
      await model.passSeconds(10);
      expect(model.marks.added).toHaveLength(1);
    });

    test("leaves an operator's maintenance alone", async () => {
      const { model } = await stoppedButRegistered();
      model.marks.beginMaintenance("node-4", LEAVING.serviceId);
      await model.passSeconds(10);
      expect(model.marks.added).toHaveLength(1);
    });
  });

  test("does not mark during the drain of a sibling's client", async () => {
    const { model } = cluster();
    model.client(2).isDraining = true;
    model.startFollowingLeader();
    await model.passSeconds(600);
    expect([await model.stayCodes(), model.marks.added]).toEqual([["draining"], []]);
  });

  test.each([
    { title: "before the mark", isMarked: false },
    { title: "during the mark", isMarked: true },
  ])("stops no instance that an operator puts into maintenance $title, until that ends", async ({ isMarked }) => {
    const { model } = cluster();
    model.startFollowingLeader();
    if (isMarked) await untilMarked(model);
    model.marks.beginMaintenance("node-4", LEAVING.serviceId);
    await model.passSeconds(900);
    expect([await model.stayCodes(), model.calls]).toEqual([["in-maintenance"], []]);
    model.marks.endMaintenance();
    await untilStopped(model);
  });

  test("lets an instance in maintenance leave a faulty node", async () => {
    const model = withIneligibleNode();
    model.marks.beginMaintenance("node-4", LEAVING.serviceId);
    await untilStopped(model);
    expect(model.marks.added).toEqual([]);
  });

  test("removes the last leader's mark even if the ledger cannot be read", async () => {
    const { model } = await markedCluster();
    await model.kv.kvPut(ledgerKey("dc1"), "not JSON");
    model.startFollowingLeader();
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(1);
  });

  test("warns if the token may not remove the last leader's mark", async () => {
    const { model } = await markedCluster();
    model.marks.isAllowed = false;
    model.startFollowingLeader();
    await model.passSeconds(1);
    expect(model.log.at(-1)).toContain("its mark could not be removed");
  });

  test("removes a mark that the ledger does not record", async () => {
    const { model } = await markedCluster();
    model.killLeader();
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ ...(await model.ledger()), moves: [] }));
    model.startFollowingLeader();
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(5);
  });

  test("removes the mark if the room for the replacement is gone after the wait", async () => {
    const { model, job } = await markedCluster();
    job.hasRoom = false;
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(26);
    expect([await model.stayCodes(), model.calls]).toEqual([["no-room-on-better-nodes"], []]);
    expect(model.log.join("\n")).toContain('stop of a marked allocation {"reason":"no-room-on-better-nodes"');
  });

  test("removes the mark within a second if Nomad refuses the stop", async () => {
    const { model } = await markedCluster();
    model.failures.set(`stop ${LEAVING.id}`, "permission");
    await secondsUntil(model, () => model.errors.length > 0);
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(1);
  });

  test("repeats a removal that has failed", async () => {
    const { model } = await markedCluster();
    model.marks.failures.set("remove", "no-leader");
    model.pause.isPaused = true;
    await model.passSeconds(30);
    expect(model.marks.present).toHaveLength(1);
    model.marks.failures.clear();
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(5);
  });

  test.each([3, 19])("marks again and waits again if the node's agent removes the mark after %d s", async (seconds) => {
    const { model } = await markedCluster();
    await model.passSeconds(seconds);
    model.marks.syncAgents();
    expect(await untilMarked(model)).toBeLessThanOrEqual(10);
    expect(model.log.join("\n")).toContain("the node's Consul agent has removed a mark");
    expect(await untilStopped(model)).toBeGreaterThanOrEqual(20);
  });

  test("calls the stop off if the agent also removes the second mark", async () => {
    const { model } = await markedCluster();
    model.marks.syncAgents();
    await untilMarked(model);
    model.marks.syncAgents();
    await model.passSeconds(25);
    expect([await model.stayCodes(), model.marks.added.length, model.calls]).toEqual([["mark-failed"], 2, []]);
  });

  test("marks ever more rarely while each mark overloads a sibling", async () => {
    const { model, job } = await markedCluster();
    const restsS: number[] = [];
    for (let mark = 0; mark < 4; mark++) {
      job.allocations[0]!.checks = { http: "critical" };
      await untilUnmarked(model);
      job.allocations[0]!.checks = { http: "passing" };
      restsS.push(await untilMarked(model));
    }
    // Each rest ends with the next round, and rounds are five seconds apart.
    expect(restsS.map((seconds) => seconds - (seconds % 5))).toEqual([30, 60, 120, 240]);
  });

  test.each([
    { delayS: 0, stops: [] },
    { delayS: 10, stops: [`stop ${LEAVING.id}`] },
  ])("stops after a failed mark only if the group has a delay of its own: %j", async ({ delayS, stops }) => {
    const { model } = cluster({ group: { ShutdownDelay: delayS * SECOND_NS } });
    model.marks.failures.set("add", "permission");
    model.startFollowingLeader();
    await model.passSeconds(600);
    expect(model.calls).toEqual(stops);
  });

  test("lets the waits of several jobs overlap, up to the limit on overlapping moves", async () => {
    const { model } = await markedCluster({ jobs: ["api", "cart", "mail", "news", "pay", "shop", "wiki"] });
    await model.passSeconds(15);
    expect(model.marks.present).toHaveLength(5);
    expect(await untilStopped(model, 5)).toBeLessThanOrEqual(25);
  });

  test("keeps to the marked allocation if one of another group becomes movable meanwhile", async () => {
    const { model, job } = cluster();
    const others = job.allocations.map((one) => ({ ...one, id: `mail-${one.id}`, group: "mail", isHealthy: false }));
    job.allocations.unshift(...others);
    job.fields = { TaskGroups: ["mail", "web"].map((Name) => ({ Name, Count: 3, ...job.group })) };
    others[0]!.checks = { http: "critical" };
    model.startFollowingLeader();
    await untilMarked(model);
    for (const one of others) Object.assign(one, { isHealthy: true, checks: { http: "passing" } });
    await untilStopped(model);
    expect([stopsOf(model), model.marks.added]).toEqual([[`stop ${LEAVING.id}`], [[LEAVING.serviceId]]]);
  });

  test("stops two optional moves that were marked side by side, although their round has ended since", async () => {
    const { model } = cluster({ jobs: ["api", "cart"], onNodes: [1, 1], group: { Affinities: [] } });
    for (const job of model.jobs.values()) Object.assign(job, { followsRanks: false, rebalance: "true" });
    // A replacement has served 110 s before the marks.
    const optionalServedAtMs = model.time.nowMs() + 190_000;
    await model.kv.kvPut(ledgerKey("dc1"), encodeLedger({ ...(await model.ledger()), optionalServedAtMs }));
    model.startFollowingLeader();
    await secondsUntil(model, () => model.marks.present.length === 2);
    expect(await untilStopped(model, 2)).toBeLessThanOrEqual(30);
  });

  test("marks an allocation that leaves an ineligible node", async () => {
    const model = withIneligibleNode();
    await untilMarked(model);
    expect(await untilStopped(model)).toBeGreaterThanOrEqual(20);
  });

  test("does not keep an allocation on a faulty node if its mark fails", async () => {
    const model = withIneligibleNode();
    model.marks.failures.set("add", "timeout");
    await secondsUntil(model, () => model.log.some((line) => line.includes("still in Consul's rotation")));
    expect(await untilStopped(model)).toBeLessThanOrEqual(1);
  });

  test("does not mark on a faulty node if that would restart the siblings", async () => {
    const template = { EmbeddedTmpl: '{{ range service "web" }}{{ end }}', ChangeMode: "restart" };
    const model = withIneligibleNode({ group: { Tasks: [{ Name: "main", Templates: [template] }] } });
    await untilStopped(model);
    expect(model.marks.added).toEqual([]);
  });

  test("removes a mark after two minutes if a stale view holds up its stop", async () => {
    const { model } = await markedCluster();
    model.answers.view = false;
    expect(await untilUnmarked(model)).toBeLessThanOrEqual(130);
    expect(stopsOf(model)).toEqual([]);
  });
});
