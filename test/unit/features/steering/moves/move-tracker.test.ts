/** Tests in virtual time when a move has succeeded, and when its replacement has failed. */
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";
import { encodeLedger } from "../../../../../src/features/steering/ledger.js";
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

const UP = { ready: "passing" } as const;
const DOWN = { ready: "critical" } as const;
const services = (Provider = "consul") => [{ Provider, Checks: [{ Name: "ready", OnUpdate: "ignore" }] }];

/** Stops the first allocation on node 3. Nomad calls its replacement on node 1 healthy, although that is not ready. */
async function afterFirstStop({
  onNodes = [3, 3, 3, 3, 3, 3],
  group = {} as object,
  isStandby = false,
  isOffBadNode = false,
}) {
  const model = new EligibilityModel(4);
  model.ranks = [1, 1, 3, 1];
  const job = model.addJobOnNodes("api", onNodes, {
    followsRanks: !isOffBadNode,
    group: {
      Affinities: rankAffinities("near"),
      Meta: { ibrl_min_healthy: "0" },
      Services: services(),
      ShutdownDelay: 20e9,
      ...group,
    },
  });
  job.allocations.forEach((one, i) => (one.checks = isStandby && i === 0 ? DOWN : UP));
  if (isOffBadNode) model.setNode(3, "bad");
  const startLeader = () => model.startFollowingLeader("on", 60_000);
  startLeader();
  const stops = () => job.allocations.length - onNodes.length;
  for (let seconds = 0; stops() === 0 && seconds < 300; seconds++) await model.passSeconds(1);
  const replacement = Object.assign(job.allocations[onNodes.length]!, { isHealthy: true });
  replacement.checks = DOWN;
  const stateAfter = async (seconds: number) => {
    await model.passSeconds(seconds);
    const { moves, lastFailure } = await model.ledger();
    if (lastFailure !== undefined) return "failed";
    return moves.length === 0 ? "succeeded" : "open";
  };
  return { model, job, replacement, stops, startLeader, stateAfter };
}

describe("MoveTracker with a healthy replacement that does not serve", () => {
  test.each([
    { title: "in Consul's registry" },
    { title: "in Nomad's registry", group: { Services: services("nomad") } },
    { title: "in a group of one", onNodes: [3] },
    { title: "off a bad node", onNodes: [3, 3, 2, 4], isOffBadNode: true },
  ])("makes one stop $title, and the next leader records a failure", async (options) => {
    const { stops, startLeader, stateAfter } = await afterFirstStop(options);
    startLeader();
    expect(await stateAfter(280)).toBe("open");
    expect(await stateAfter(900)).toBe("failed");
    expect(stops()).toBe(1);
  });

  test("names the node's check that holds the group, and continues once that passes", async () => {
    const { model, replacement, stops, stateAfter } = await afterFirstStop({});
    replacement.checks = UP;
    model.warningNodes.add("node-1");
    expect(await stateAfter(4_000)).toBe("failed");
    expect((await model.ledger()).following?.stays[0]?.reason).toContain(
      `on nomad-1 is not passing its node's check "Disk"`,
    );
    expect(stops()).toBe(1);
    model.warningNodes.clear();
    await model.passSeconds(60);
    expect(stops()).toBe(2);
  });

  test("an ordered restart does not hide the failing check", async () => {
    const { model, replacement, stateAfter } = await afterFirstStop({
      group: { ShutdownDelay: 5e9, Tasks: [{ Name: "main" }] },
    });
    const Events = ["Restart Signaled", "Restarting", "Started"].map((Type, i) => ({ Type, Time: i + 1 }));
    const StartedAt = new Date(model.time.nowMs()).toISOString();
    replacement.fields = { TaskStates: { main: { State: "running", Restarts: 1, StartedAt, Events } } };
    expect(await stateAfter(30)).toBe("open");
  });

  test("a standby replaces a standby", async () => {
    const { stateAfter } = await afterFirstStop({ onNodes: [3, 2], isStandby: true });
    expect(await stateAfter(400)).toBe("succeeded");
  });

  test("a later version of the job need not have the service", async () => {
    const { job, replacement, stateAfter } = await afterFirstStop({ onNodes: [3] });
    Object.assign(job, { version: 1, group: { ...job.group, Services: null } });
    replacement.jobVersion = 1;
    expect(await stateAfter(30)).toBe("succeeded");
  });

  test("a move of release 0.10 ends on health alone, and the group still loses no second allocation", async () => {
    const { model, stops, stateAfter } = await afterFirstStop({});
    const stored: unknown = JSON.parse(encodeLedger(await model.ledger()));
    const dropNewFields = (key: string, value: unknown) => (key === "served" ? undefined : value);
    await model.kv.kvPut(ledgerKey("dc1"), JSON.stringify(stored, dropNewFields));
    expect(await stateAfter(400)).toBe("succeeded");
    expect(stops()).toBe(1);
  });
});

describe("MoveTracker's deadline", () => {
  /** The stopped allocation still runs, so its replacement is pending. */
  async function duringShutdown(options: Parameters<typeof afterFirstStop>[0] = {}) {
    const made = await afterFirstStop(options);
    const stopped = made.job.allocations[0]!;
    stopped.fields = { ClientStatus: "running" };
    made.replacement.fields = { ClientStatus: "pending" };
    const isLingering = async () => (await made.model.ledger()).moves[0]?.isLingering === true;
    return { ...made, isLingering, end: () => (stopped.fields = {}) };
  }

  test.each([
    { title: "a short shutdown", shutdownS: 20, deadlineS: 300 },
    { title: "a poststop task of nine minutes", shutdownS: 540, deadlineS: 300 },
    { title: "almost an hour", shutdownS: 3_500, deadlineS: 300 },
    { title: "a delay of two hours", shutdownS: 7_200, deadlineS: 300, group: { ShutdownDelay: 7_200e9 } },
    {
      title: "a longer healthy_deadline",
      shutdownS: 400,
      deadlineS: 480,
      group: { Update: { HealthyDeadline: 480e9 } },
    },
    {
      title: "no check",
      shutdownS: 60,
      deadlineS: 420,
      group: { Services: [{}] },
      isOffBadNode: true,
      onNodes: [3, 2, 4],
    },
  ])("begins when the old allocation has ended, with $title", async ({ shutdownS, deadlineS, ...options }) => {
    const { end, stops, startLeader, stateAfter } = await duringShutdown(options);
    expect(await stateAfter(shutdownS)).toBe("open");
    end();
    expect(await stateAfter(100)).toBe("open");
    startLeader();
    expect(await stateAfter(deadlineS - 110)).toBe("open");
    expect(await stateAfter(30)).toBe("failed");
    expect(stops()).toBe(1);
  });

  test("an allocation lingers ten minutes after its delays and kill timeouts, until it has ended", async () => {
    const group = { ShutdownDelay: 30e9, Tasks: [{ Name: "main", ShutdownDelay: 90e9, KillTimeout: 60e9 }] };
    const { end, isLingering, stateAfter } = await duringShutdown({ group });
    await stateAfter(770);
    expect(await isLingering()).toBe(false);
    expect(await stateAfter(20)).toBe("open");
    expect(await isLingering()).toBe(true);
    end();
    await stateAfter(10);
    expect(await isLingering()).toBe(false);
  });

  test("other jobs move while an allocation lingers, even a group of one, but its own group does not", async () => {
    const { model, stops, stateAfter } = await duringShutdown();
    await stateAfter(620);
    const group = { Affinities: rankAffinities("near"), Meta: { ibrl_min_healthy: "0" } };
    model.addJobOnNodes("mail", [3], { followsRanks: true, group });
    await stateAfter(150);
    expect(model.calls).toContain("stop mail-0");
    expect(stops()).toBe(1);
  });
});
