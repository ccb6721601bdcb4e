/** Tests in virtual time how several jobs, small groups and large clusters follow the ranks. */
import { rankAffinities } from "../../../../../src/features/steering/ranks/blocks.js";
import type { Rank } from "../../../../../src/features/steering/ranks/rank.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { type Job, NODE_CAPACITY, Scheduler } from "../../../../harness/generated-clusters/scheduler.js";
import { seededRandom } from "../../../../harness/seeded-random.js";

const Affinities = rankAffinities("near");
const FAILED_OVER = { id: "second", isFollowedQuickly: true };
const minHealthy = (value: string) => ({ Meta: { ibrl_min_healthy: value } });

/** Starts a leader in a cluster in which node 1 has the first of these ranks, node 2 the second, and so on. */
function clusterWithRanks(ranks: Rank[]) {
  const model = new EligibilityModel(ranks.length);
  model.ranks = ranks;
  model.startFollowingLeader();
  const addOnNodes = (name: string, onNodes: number[], group: object = {}) =>
    model.addJobOnNodes(name, onNodes, {
      hasMeta: false,
      followsRanks: true,
      rebalance: "false",
      group: { Affinities, ...group },
    });
  /** Advances the time, and makes all replacements healthy every 30 s. */
  const passMinutes = async (minutes: number) => {
    for (let step = 0; step < minutes * 2; step++) {
      await model.passSeconds(30);
      for (const { allocations } of model.jobs.values()) for (const one of allocations) one.isHealthy = one.isLive;
    }
  };

  return { model, addOnNodes, passMinutes };
}

describe("MovePlanner with several jobs", () => {
  test("lets five jobs recover side by side, each with one allocation, also under a new leader", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    for (const name of "abcdefg") addOnNodes(name, [3, 3, 3]);
    await model.passSeconds(400);
    model.startFollowingLeader();
    await model.passSeconds(400);
    expect(model.calls).toEqual(["stop a-0", "stop b-0", "stop c-0", "stop d-0", "stop e-0"]);
    // The replacements have missed their deadline, which pauses the moves.
    await passMinutes(12);
    expect(model.calls.length).toEqual(21);
    expect((await model.ledger()).moves).toEqual([]);
  });

  test("stops the next allocation only when the previous replacement is placed, or after 15 s", async () => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    const [first] = [addOnNodes("a", [3, 3, 3]), addOnNodes("b", [3, 3, 3])];
    await model.passSeconds(295);
    model.afterCall = () => void (first.allocations.length = 3);
    while (model.calls.length === 0) await model.passSeconds(1);
    await model.passSeconds(13);
    expect(model.calls).toEqual(["stop a-0"]);
    await model.passSeconds(7);
    expect(model.calls).toEqual(["stop a-0", "stop b-0"]);
  });

  test("gives the next turn to an allocation on a faulty node, and then to the jobs that have not had one", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3, 1]);
    const large = Array.from({ length: 12 }, (_, i) => addOnNodes(`large${i}`, Array<number>(9).fill(3)));
    addOnNodes("small", [1, 2, 4]);
    await passMinutes(6.5);
    expect(large.filter(({ allocations }) => allocations.length === 9)).toEqual([]);
    model.ranks = [1, 1, 3, 6];
    model.setNode(4, "bad");
    await passMinutes(2);
    expect(model.calls).toContain("stop small-2");
  });
});

describe("MovePlanner after a failover", () => {
  test("waits one minute with two allocations or more, and five with a single one", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    model.target = FAILED_OVER;
    addOnNodes("three", [1, 1, 3]);
    addOnNodes("two", [1, 3], minHealthy("1"));
    addOnNodes("one", [3], minHealthy("0"));
    await model.passSeconds(55);
    expect(model.calls).toEqual([]);
    await passMinutes(3.5);
    expect(model.calls).toEqual(["stop three-2", "stop two-1"]);
    await passMinutes(1.5);
    expect(model.calls).toContain("stop one-0");
  });

  test("begins an allocation's wait again, so that a database that returns at once moves nothing", async () => {
    const { model, addOnNodes } = clusterWithRanks([1, 3, 3]);
    addOnNodes("api", [3, 3, 3]);
    await model.passSeconds(200);
    Object.assign(model, { target: FAILED_OVER, ranks: [3, 1, 3] });
    await model.passSeconds(55);
    expect(model.calls).toEqual([]);
    await model.passSeconds(45);
    expect(model.calls).toEqual(["stop api-0"]);
  });

  test("stops only allocations on faulty nodes while changed ranks are not written", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3, 6]);
    model.areWritesBehind = true;
    model.setNode(4, "bad");
    addOnNodes("api", [1, 3, 4]);
    await passMinutes(8);
    expect(model.calls).toEqual(["stop api-2"]);
    expect(await model.stayCodes()).toEqual(["ranks-not-written"]);
    model.areWritesBehind = false;
    await passMinutes(1);
    expect(model.calls).toHaveLength(2);
  });

  test("follows any number of failovers, also if each comes with a new leader", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3, 3]);
    const job = addOnNodes("api", [1, 1, 2]);
    for (let failover = 1; failover <= 7; failover++) {
      job.replacesOnNode = failover % 2 === 1 ? 3 : 1;
      model.ranks = failover % 2 === 1 ? [3, 3, 1, 1] : [1, 1, 3, 3];
      model.target = { id: `on ${job.replacesOnNode}`, isFollowedQuickly: false };
      model.startFollowingLeader();
      await passMinutes(9);
    }
    expect(model.calls).toHaveLength(21);
  });
});

describe("MovePlanner after a failed replacement", () => {
  const FAILED = { isLive: false, fields: { DesiredStatus: "run", ClientStatus: "failed" } };
  const CRASHING = { fields: { TaskStates: { main: { State: "pending", Restarts: 1 } } } };

  /** The first job's replacement breaks at 300 s. All other replacements are healthy at once. */
  function withFailure(failure: object = FAILED) {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3, 1]);
    const first = addOnNodes("first", [1, 2, 3], { Tasks: [{ Name: "main" }] });
    model.afterCall = () => {
      if (model.calls.length === 1) Object.assign(first.allocations.at(-1)!, failure);
      for (const job of model.jobs.values()) if (job !== first) job.allocations.at(-1)!.isHealthy = true;
    };
    return { model, addOnNodes, first };
  }

  test.each([
    { title: "has failed", failure: FAILED },
    { title: "keeps restarting", failure: CRASHING },
  ])("pauses once for five minutes if the replacement $title", async ({ failure }) => {
    const { model, addOnNodes } = withFailure(failure);
    addOnNodes("second", [3, 3, 3]);
    await model.passSeconds(595);
    expect(model.calls).toEqual(["stop first-2"]);
    expect(await model.stayCodes()).toEqual(["replacement-failed"]);
    await model.passSeconds(90);
    expect(model.calls).toHaveLength(4);
  });

  test("keeps the pause under a new leader", async () => {
    const { model, addOnNodes } = withFailure();
    addOnNodes("second", [3, 3, 3]);
    await model.passSeconds(320);
    model.startFollowingLeader("off", 10_000);
    await model.passSeconds(200);
    expect(await model.stayCodes()).toEqual(["replacement-failed"]);
  });

  test("lets a larger group leave a faulty node, and a group of one only after an hour", async () => {
    const { model, addOnNodes } = withFailure();
    addOnNodes("single", [4], minHealthy("0"));
    addOnNodes("larger", [1, 2, 4]);
    await model.passSeconds(320);
    model.ranks = [1, 1, 3, 6];
    model.setNode(4, "bad");
    await model.passSeconds(100);
    expect(model.calls).toEqual(["stop first-2", "stop larger-2"]);
    await model.passSeconds(3_450);
    expect(await model.stayCodes()).toEqual(["other-replacement"]);
    await model.passSeconds(100);
    expect(model.calls).toContain("stop single-0");
  });

  test("moves a group of one once a later replacement serves", async () => {
    const { model, addOnNodes, first } = withFailure();
    addOnNodes("single", [3], minHealthy("0"));
    await model.passSeconds(900);
    expect(model.calls).toEqual(["stop first-2"]);
    first.allocations.push({ ...first.allocations[0]!, id: "rescheduled", name: "first-2" });
    await model.passSeconds(40);
    expect(model.calls).toContain("stop single-0");
  });

  test("stops five allocations in an hour if no replacement passes its checks, and no group of one", async () => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    model.target = FAILED_OVER;
    addOnNodes("single", [3], minHealthy("0"));
    for (const name of "abcdefgh") addOnNodes(name, [3, 3], minHealthy("1"));
    await model.passSeconds(3_600);
    expect(model.calls).toEqual(["stop a-0", "stop b-0", "stop c-0", "stop d-0", "stop e-0"]);
  }, 60_000);

  test("ends a move whose job could not be read for a long time after the stop", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [1, 2, 3]);
    model.afterCall = () => void model.failures.set("read api", "timeout");
    await passMinutes(17);
    model.failures.clear();
    await passMinutes(1);
    expect(model.calls).toEqual(["stop api-2"]);
    expect((await model.ledger()).moves).toEqual([]);
  });

  test("does not take a slow start within the group's healthy_deadline for a failure", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("slow", [1, 3, 3], { Update: { HealthyDeadline: 900e9 } });
    await model.passSeconds(300 + 420);
    await passMinutes(1);
    expect(model.calls).toEqual(["stop slow-1", "stop slow-2"]);
  });
});

describe("MovePlanner while the database flaps", () => {
  test.each([
    { title: "only leaves a faulty node", followAfterMs: undefined, stops: ["stop api-2"], codes: ["target-flapping"] },
    { title: "obeys an explicit wait", followAfterMs: 120_000, stops: ["stop api-2", "stop api-1"], codes: [] },
  ])("$title", async ({ followAfterMs, stops, codes }) => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3, 6]);
    model.startFollowingLeader("off", followAfterMs);
    model.target = { id: "third", isFollowedQuickly: false, flapsUntilMs: model.time.nowMs() + 1_200_000 };
    model.setNode(4, "bad");
    addOnNodes("api", [1, 3, 4]);
    await passMinutes(8);
    expect(model.calls).toEqual(stops);
    expect(await model.stayCodes()).toEqual(codes);
  });
});

describe("MovePlanner near a DNS name", () => {
  test.each([
    { title: "30 s by default", onNodes: [3, 3, 3], followAfterMs: undefined, seconds: 30 },
    { title: "all of an explicit wait", onNodes: [3, 3, 3], followAfterMs: 60_000, seconds: 60 },
    { title: "five minutes with a group of one", onNodes: [3], followAfterMs: undefined, seconds: 300 },
  ])("after a failover, waits $title", async ({ onNodes, followAfterMs, seconds }) => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    model.target = { ...FAILED_OVER, dnsName: { isChanging: false } };
    addOnNodes("api", onNodes, minHealthy(String(onNodes.length - 1)));
    model.startFollowingLeader("off", followAfterMs);
    await model.passSeconds(seconds - 5);
    expect(model.calls).toEqual([]);
    await model.passSeconds(20);
    expect(model.calls).toEqual(["stop api-0"]);
  });

  test.each([undefined, 120_000])("only leaves a faulty node while it changes, with the wait %s", async (afterMs) => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3, 6]);
    model.startFollowingLeader("off", afterMs);
    model.target = { ...FAILED_OVER, dnsName: { isChanging: true } };
    model.setNode(4, "bad");
    addOnNodes("api", [1, 3, 4]);
    await passMinutes(8);
    expect([model.calls, await model.stayCodes()]).toEqual([["stop api-2"], ["dns-name-changing"]]);
    model.target = { ...FAILED_OVER, dnsName: { isChanging: false } };
    await passMinutes(1);
    expect(model.calls).toEqual(["stop api-2", "stop api-1"]);
  });
});

describe("MovePlanner with small groups", () => {
  test.each<{ title: string; ranks: Rank[]; onNodes: number[]; group: object; stops: number; codes: string[] }>([
    {
      title: "a group of two with the key",
      ranks: [1, 1, 3],
      onNodes: [3, 3],
      group: minHealthy("1"),
      stops: 2,
      codes: [],
    },
    {
      title: "a single allocation with the key",
      ranks: [1, 1, 3],
      onNodes: [3],
      group: minHealthy("0"),
      stops: 1,
      codes: [],
    },
    {
      title: "a single allocation beside a lone best node",
      ranks: [1, 2, 2],
      onNodes: [3],
      group: minHealthy("0"),
      stops: 1,
      codes: [],
    },
    {
      title: "a single allocation beside two best nodes",
      ranks: [1, 1, 2],
      onNodes: [3],
      group: minHealthy("0"),
      stops: 0,
      codes: ["small-gain"],
    },
    { title: "a single allocation without the key", ranks: [1, 1, 3], onNodes: [3], group: {}, stops: 0, codes: [] },
    {
      title: "a group that has shrunk to its key",
      ranks: [1, 1, 3],
      onNodes: [3],
      group: minHealthy("1"),
      stops: 0,
      codes: [],
    },
    {
      title: "a group of three that must keep three",
      ranks: [1, 1, 3],
      onNodes: [3, 3, 3],
      group: minHealthy("3"),
      stops: 0,
      codes: [],
    },
    {
      title: "a group with an invalid key",
      ranks: [1, 1, 3],
      onNodes: [3, 3, 3],
      group: minHealthy("-1"),
      stops: 0,
      codes: [],
    },
  ])("moves the right allocations of $title", async ({ ranks, onNodes, group, stops, codes }) => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks(ranks);
    addOnNodes("api", onNodes, group);
    await passMinutes(9);
    expect(model.calls.length).toEqual(stops);
    expect(await model.stayCodes()).toEqual(codes);
  });

  test("ignores the key in the job's meta", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [3]).fields = { Meta: { ibrl_follow_ranks: "true", ibrl_min_healthy: "0" } };
    await passMinutes(7);
    expect(model.calls).toEqual([]);
  });

  test.each([{ onNodes: [3] }, { onNodes: [1, 3] }, { onNodes: [1, 1, 3] }])(
    "stops no allocation on $onNodes while the first is unhealthy, even with a key of 0",
    async ({ onNodes }) => {
      const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
      addOnNodes("api", onNodes, minHealthy("0")).allocations[0]!.isHealthy = false;
      await model.passSeconds(400);
      expect(model.calls).toEqual([]);
      expect(await model.stayCodes()).toEqual(["unhealthy"]);
    },
  );

  test.each<{ title: string; end: (job: ReturnType<EligibilityModel["addJobOnNodes"]>) => void }>([
    { title: "is healthy", end: (job) => (job.allocations.at(-1)!.isHealthy = true) },
    { title: "is stopped", end: (job) => (job.fields = { Stop: true }) },
  ])("moves no second single allocation until the first $title, but other groups", async ({ end }) => {
    const { model, addOnNodes } = clusterWithRanks([1, 1, 3]);
    const [first] = ["a", "b"].map((name) => addOnNodes(name, [3], minHealthy("0")));
    const larger = addOnNodes("c", [1, 1, 3]);
    model.afterCall = () => void (larger.allocations.at(-1)!.isHealthy = true);
    await model.passSeconds(1_500);
    expect(model.calls).toEqual(["stop a-0", "stop c-2"]);
    expect(await model.stayCodes()).toEqual(["other-replacement"]);
    end(first!);
    await model.passSeconds(40);
    expect(model.calls).toContain("stop b-0");
  });

  test("gives a single allocation one try", async () => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks([1, 1, 3]);
    addOnNodes("api", [3], minHealthy("0")).replacesOnNode = 3;
    await passMinutes(45);
    expect(model.calls.length).toEqual(1);
    expect(await model.stayCodes()).toEqual(["too-many-misses"]);
  });
});

describe("MovePlanner after three misses of a group of three", () => {
  test.each<{ title: string; ranks: Rank[]; stops: number }>([
    { title: "tries again when a third best node comes, but only the first time", ranks: [1, 1, 3, 3, 5], stops: 6 },
    { title: "does not try again for a fourth best node", ranks: [1, 1, 3, 1, 5], stops: 3 },
  ])("$title", async ({ ranks, stops }) => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks(ranks);
    addOnNodes("api", [1, 2, 3]).replacesOnNode = 3;
    await passMinutes(45);
    expect(model.calls).toHaveLength(3);
    for (const rank of [1, 5, 1] as const) {
      model.ranks = ranks.with(4, rank);
      await passMinutes(70);
      expect([model.calls.length, await model.stayCodes()]).toEqual([stops, ["too-many-misses"]]);
    }
  });
});

describe("MovePlanner on 300 nodes", () => {
  test.each([
    { best: 3, others: 200, stops: 0 },
    { best: 4, others: 200, stops: 1 },
    { best: 1, others: 90, stops: 1 },
  ])("with room on $best best nodes and $others others, stops $stops allocations", async ({ best, others, stops }) => {
    const { model, addOnNodes, passMinutes } = clusterWithRanks(
      Array.from({ length: 300 }, (_, i) => (i < 100 ? 1 : 3)),
    );
    addOnNodes("api", [1, 2, 300]).fitsOn = (id) => Number(id.slice(7)) <= best || Number(id.slice(7)) > 300 - others;
    await passMinutes(7);
    const codes = stops === 0 ? ["too-few-better-nodes"] : [];
    expect(model.calls.length).toEqual(stops);
    expect(await model.stayCodes()).toEqual(codes);
    expect(model.plannedOn.filter(({ length }) => length === 300).length).toBeLessThanOrEqual(1);
  });
});

describe("MovePlanner on 500 nodes, with the model of Nomad's scheduler", () => {
  test.each([
    { roomy: 1, minGains: 0 },
    { roomy: 12, minGains: 20 },
    { roomy: 167, minGains: 30 },
  ])(
    "with room on $roomy of 167 best nodes, moves at least $minGains of 30 allocations, with few misses",
    async ({ roomy, minGains }) => {
      const ranks = Array.from({ length: 500 }, (_, i): Rank => (i < 167 ? 1 : 3));
      const { model, addOnNodes, passMinutes } = clusterWithRanks(ranks);
      model.target = FAILED_OVER;
      const clients = ranks.map((rank) => ({ datacenter: "dc1", isDown: false, rank }));
      const scheduler = new Scheduler({ algorithm: "binpack", countsZeroAffinity: true }, clients, seededRandom(roomy));
      const allocation: Job = { id: "allocation", count: 1, size: NODE_CAPACITY / 10, isRanked: true, datacenter: "*" };
      for (let node = roomy; node < 167; node++)
        scheduler.assign({ ...allocation, id: `${node}`, size: NODE_CAPACITY }, 0, node);
      const fitsOn = (id: string) => scheduler.usedOn(Number(id.slice(7)) - 1) < NODE_CAPACITY;
      const jobs = "abcdefghij".split("").map((name) => Object.assign(addOnNodes(name, [498, 499, 500]), { fitsOn }));
      let gains = 0;
      model.beforeCall = () => {
        const replacement = { ...allocation, id: `replacement-${model.calls.length}` };
        scheduler.deploy(replacement);
        const node = scheduler.nodesOf(replacement)[0]!;
        gains += Number(ranks[node] === 1);
        for (const job of jobs) job.replacesOnNode = node + 1;
      };
      await passMinutes(6);
      expect(gains).toBeGreaterThanOrEqual(Math.max(minGains, (2 / 3) * model.calls.length));
    },
    120_000,
  );
});
