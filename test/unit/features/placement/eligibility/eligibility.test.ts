/** --nomad-eligibility in virtual time. */
import { verdictOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import type { NodeView, DependencyOutage } from "../../../../../src/beacon/trust/node-view.js";
import { maxIneligibleNodes } from "../../../../../src/features/placement/eligibility/eligibility-rules.js";
import { conditionsOf } from "../../../../../src/features/placement/eligibility/host-conditions.js";
import { ledgerKey } from "../../../../../src/features/placement/eligibility/ledger.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { SimulatedNetwork } from "../../../../harness/simulated-network.js";

/** Host 3 has been bad for long enough, and is ineligible. */
async function withIneligibleHost(size = 4, prepare: (model: EligibilityModel) => unknown = () => {}) {
  const model = new EligibilityModel(size);
  prepare(model);
  const stop = model.startLeader();
  model.set(3, "bad");
  await model.pass(130);
  expect(model.ineligible).toEqual([3]);
  return Object.assign(model, { stop });
}

/** The leader dies at its next change in Nomad, before or after that arrives. */
function crashAt(model: EligibilityModel, when: "beforeCall" | "afterCall"): void {
  model[when] = () => {
    model[when] = () => {};
    model.killLeader();
    throw new Error("killed");
  };
}

describe("eligibility: times", () => {
  test("a host becomes ineligible after two bad minutes, and eligible after five good ones", async () => {
    const model = new EligibilityModel(3);
    model.set(3, "bad");
    model.startLeader();
    await model.pass(119);
    expect([model.ineligible, model.kv.writes]).toEqual([[], []]);
    await model.pass(3);
    expect(model.ineligible).toEqual([3]);
    model.set(3, "good");
    await model.pass(299);
    expect(model.ineligible).toEqual([3]);
    await model.pass(10);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible"]);
    expect([await model.actions(), (await model.ledger()).notes]).toEqual([
      ["node-3 ineligible", "node-3 eligible"],
      [],
    ]);
    expect(model.log).toEqual([
      'made a bad host ineligible in Nomad {"node":"node-3","reason":"node-3 loses packets."}',
      'made a host eligible in Nomad again {"node":"node-3","reason":"It has been good for five minutes."}',
    ]);
  });

  test("two shorter faults do not add up", async () => {
    const model = new EligibilityModel(3);
    model.startLeader();
    for (const condition of ["bad", "good", "bad", "good"] as const) {
      model.set(3, condition);
      await model.pass(100);
    }
    expect(model.calls).toEqual([]);
  });

  test.each(["bad", "unclear"] as const)("a moment in which the host is %s restarts the five minutes", async (now) => {
    const model = await withIneligibleHost();
    for (const [condition, seconds] of [
      ["good", 280],
      [now, 10],
      ["good", 280],
    ] as const) {
      model.set(3, condition);
      await model.pass(seconds);
    }
    expect(model.ineligible).toEqual([3]);
  });

  test("a lasting fault causes no further writes", async () => {
    const model = await withIneligibleHost();
    await model.pass(3_600);
    expect([model.kv.writes.length, model.calls.length]).toEqual([2, 1]);
  });
});

describe("eligibility: the tenth", () => {
  test("limitOf is a tenth, and one from three hosts on", () => {
    expect([1, 2, 3, 19, 20, 29, 30, 100].map(maxIneligibleNodes)).toEqual([0, 0, 1, 1, 2, 2, 3, 10]);
  });

  test.each([
    [2, 0],
    [3, 1],
    [19, 1],
    [35, 3],
  ])("of %i bad hosts, %i become ineligible", async (size, limit) => {
    const model = new EligibilityModel(size);
    for (let n = 1; n <= size; n++) model.set(n, "bad");
    model.startLeader();
    await model.pass(900);
    expect(model.ineligible).toHaveLength(limit);
    expect(model.log.filter((line) => line.startsWith("a bad host stays eligible"))).toHaveLength(size - limit);
  });

  test("a second bad host gets its turn only after the first is eligible again", async () => {
    const model = await withIneligibleHost();
    model.set(2, "bad");
    model.set(3, "good");
    await model.pass(320);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible", "client-2 ineligible"]);
  });

  test("hosts that an operator has drained do not count", async () => {
    const model = new EligibilityModel(3);
    model.drain(1);
    model.set(3, "bad");
    model.startLeader();
    await model.pass(600);
    expect(model.calls).toEqual([]);
  });

  test("the host is released if the cluster shrinks to two, but not for a sidecar's restart", async () => {
    const model = await withIneligibleHost(3);
    model.set(1, "unresponsive");
    await model.pass(25);
    expect(model.ineligible).toEqual([3]);
    await model.pass(15);
    expect((await model.ledger()).actions.at(-1)?.reason).toBe("Too few other hosts take work.");
    expect(model.ineligible).toEqual([]);
  });
});

describe("eligibility: which client", () => {
  test.each([
    ["falls silent", (model: EligibilityModel) => model.set(3, "unresponsive")],
    ["leaves the cluster", (model: EligibilityModel) => model.hosts.delete("node-3")],
  ])("a host is released 30 s after its sidecar %s", async (_, end) => {
    const model = await withIneligibleHost();
    end(model);
    await model.pass(25);
    expect(model.ineligible).toEqual([3]);
    await model.pass(15);
    expect([model.ineligible, (await model.ledger()).notes]).toEqual([[], []]);
  });

  test.each([
    ["signs another host's client", (model: EligibilityModel) => model.set(3, "bad", "client-1")],
    ["signs a client that does not exist", (model: EligibilityModel) => model.set(3, "bad", "../jobs")],
    [
      "has its namesake's client in another datacenter",
      (m: EligibilityModel) => (m.client(3).consulDatacenter = "dc2"),
    ],
    ["has a client that is down", (model: EligibilityModel) => (model.client(3).isReady = false)],
  ])("a bad host that %s changes nothing, and does not use up the tenth", async (_, arrange) => {
    const model = new EligibilityModel(5);
    model.set(3, "bad");
    arrange(model);
    model.startLeader();
    await model.pass(300);
    expect([model.calls, model.log]).toEqual([[], [expect.stringContaining("a bad host stays eligible")]]);
    model.set(2, "bad");
    await model.pass(130);
    expect(model.ineligible).toEqual([2]);
  });

  test("an ineligible host that then signs another host's client gets only its own released", async () => {
    const model = await withIneligibleHost(5);
    model.set(3, "bad", "client-1");
    await model.pass(600);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible"]);
  });

  test("the note of a purged client is deleted", async () => {
    const model = await withIneligibleHost();
    model.clients.delete("client-3");
    await model.pass(10);
    expect([(await model.ledger()).notes, model.errors]).toEqual([[], []]);
  });
});

describe("eligibility: operators", () => {
  test.each([
    ["drains the host", (model: EligibilityModel) => model.drain(3)],
    [
      "makes it eligible and ineligible between two rounds",
      (model: EligibilityModel) => [true, false].forEach((value) => model.setEligible(model.client(3), value)),
    ],
  ])("nothing is undone after an operator %s", async (_, act) => {
    const model = await withIneligibleHost();
    act(model);
    model.set(3, "good");
    await model.pass(900);
    await model.stop();
    expect([model.ineligible, (await model.ledger()).notes]).toEqual([[3], []]);
    expect(await model.actions()).toEqual(["node-3 ineligible", "node-3 left-to-operator"]);
  });

  test("an operator who makes it eligible is not overruled for that fault, also by the next leader", async () => {
    const model = await withIneligibleHost();
    model.setEligible(model.client(3), true);
    await model.pass(600);
    await model.stop();
    model.startLeader();
    for (const condition of ["unresponsive", "bad", "good", "bad"] as const) {
      model.set(3, condition);
      await model.pass(200);
    }
    expect(model.ineligible).toEqual([]);
    model.set(3, "good");
    await model.pass(310);
    model.set(3, "bad");
    await model.pass(130);
    expect(model.ineligible).toEqual([3]);
  });

  test("a host that an operator had made ineligible before is never changed for that fault", async () => {
    const model = await withIneligibleHost(4, (m) => m.setEligible(m.client(3), false));
    model.setEligible(model.client(3), true);
    await model.pass(600);
    expect([model.calls, await model.actions()]).toEqual([[], ["node-3 left-to-operator"]]);
  });
});

describe("eligibility: leaders and outages", () => {
  test("the note is in KV before Nomad is called", async () => {
    const phases: unknown[] = [];
    const model = await withIneligibleHost(4, (m) => {
      m.beforeCall = () => {
        const value = Buffer.from(m.kv.entries.get(ledgerKey("dc1"))?.value ?? []).toString();
        phases.push(/"phase":"(\w+)"/.exec(value)?.[1]);
      };
    });
    await model.stop();
    expect(phases).toEqual(["disabling", "enabling"]);
  });

  test("the next leader releases the host after five minutes that it has seen itself", async () => {
    const model = await withIneligibleHost();
    model.set(3, "good");
    await model.pass(200);
    model.startLeader();
    await model.pass(295);
    expect(model.ineligible).toEqual([3]);
    await model.pass(10);
    expect(model.ineligible).toEqual([]);
  });

  test.each(["beforeCall", "afterCall"] as const)("a crash (%s) while disabling is finished once", async (when) => {
    const model = new EligibilityModel(4);
    crashAt(model, when);
    model.set(3, "bad");
    model.startLeader();
    await model.pass(600);
    model.startLeader();
    await model.pass(130);
    expect([model.calls, await model.actions()]).toEqual([["client-3 ineligible"], ["node-3 ineligible"]]);
    model.set(3, "good");
    await model.pass(310);
    expect(model.ineligible).toEqual([]);
  });

  test.each(["beforeCall", "afterCall"] as const)("a crash (%s) while enabling is finished once", async (when) => {
    const model = await withIneligibleHost();
    crashAt(model, when);
    model.set(3, "good");
    await model.pass(600);
    model.startLeader();
    await model.pass(10);
    expect([model.ineligible, await model.actions()]).toEqual([[], ["node-3 ineligible", "node-3 eligible"]]);
  });

  test("a note without its call does not claim what an operator does later", async () => {
    const model = new EligibilityModel(4);
    crashAt(model, "beforeCall");
    model.set(3, "bad");
    model.startLeader();
    await model.pass(600);
    model.setEligible(model.client(3), false);
    model.set(3, "good");
    model.startLeader();
    await model.pass(900);
    expect([model.ineligible, model.calls]).toEqual([[3], []]);
  });

  test("a leader that has lost its lock without noticing does nothing", async () => {
    const model = new EligibilityModel(4);
    model.set(3, "bad");
    model.startLeader("on", { stillLeads: async () => false });
    await model.pass(600);
    expect([model.calls, model.kv.writes]).toEqual([[], []]);
  });

  test("Nomad is not called if the write of the note loses its check-and-set", async () => {
    const model = new EligibilityModel(4);
    model.set(3, "bad");
    model.startLeader("on", { consul: { kvGet: (key) => model.kv.kvGet(key), kvPut: async () => false } });
    await model.pass(600);
    expect(model.calls).toEqual([]);
  });

  test.each(["consul", "view"] as const)("an outage (%s) is neither good time nor silence", async (source) => {
    const model = await withIneligibleHost();
    model.set(3, "good");
    await model.pass(280);
    model.answers[source] = false;
    await model.pass(40);
    model.answers[source] = true;
    await model.pass(10);
    expect(model.ineligible).toEqual([3]);
    model.answers[source] = false;
    await model.pass(3_600);
    model.answers[source] = true;
    await model.pass(290);
    expect(model.ineligible).toEqual([3]);
    await model.pass(20);
    expect(model.ineligible).toEqual([]);
  });

  test("while Nomad does not answer, the note stays, and the host is released afterwards", async () => {
    const model = await withIneligibleHost();
    model.answers.nomad = false;
    model.set(3, "good");
    await model.pass(900);
    expect((await model.ledger()).notes).toMatchObject([{ phase: "ineligible" }]);
    model.answers.nomad = true;
    await model.pass(10);
    expect(model.ineligible).toEqual([]);
  });

  test.each(["{", '{"version":2}', '{"version":1,"notes":[{}]}'])(
    "the ledger %s is reported and kept",
    async (value) => {
      const model = new EligibilityModel(4);
      await model.kv.kvPut(ledgerKey("dc1"), value);
      model.set(3, "bad");
      model.startLeader();
      await model.pass(200);
      expect([model.calls, model.kv.writes.length]).toEqual([[], 1]);
      expect(String(model.errors[0])).toMatch("ibrl/v1/placement/dc1/eligibility is not valid");
    },
  );
});

describe("eligibility: modes", () => {
  test.each(["off", "dry-run"] as const)("a leader with %s releases what an earlier one left", async (mode) => {
    const model = await withIneligibleHost();
    model.startLeader(mode);
    await model.pass(10);
    expect(model.ineligible).toEqual([]);
    await model.pass(600);
    expect(model.calls).toHaveLength(2);
  });

  test("with off, a leader reads the ledger once and nothing else", async () => {
    const model = new EligibilityModel(4);
    model.set(3, "bad");
    model.answers.nomad = false;
    model.startLeader("off");
    await model.pass(1);
    model.answers.consul = false;
    await model.pass(600);
    expect([model.errors, model.kv.writes]).toEqual([[], []]);
  });

  test("a leader that stops releases the host, and the next one does not wait two minutes", async () => {
    const model = await withIneligibleHost();
    await model.stop();
    expect([model.ineligible, (await model.ledger()).notes]).toEqual([[], []]);
    model.startLeader();
    await model.pass(2);
    expect(model.ineligible).toEqual([3]);
  });

  test("a leader that stops while Nomad does not answer says that hosts may stay ineligible", async () => {
    const model = await withIneligibleHost();
    model.answers.nomad = false;
    await model.stop();
    expect(model.log.at(-1)).toMatch("hosts may stay ineligible");
  });

  test("a dry run reports each action once, and changes nothing in Nomad", async () => {
    const model = new EligibilityModel(4);
    model.addJob("shop", [1, 2, 3]);
    model.set(3, "bad");
    model.startLeader("dry-run");
    await model.pass(600);
    model.set(3, "good");
    await model.pass(310);
    expect(await model.actions()).toEqual(["dry node-3 ineligible", "dry node-3 moved", "dry node-3 eligible"]);
    expect([model.calls, model.log.map((line) => line.slice(0, 14))]).toEqual([[], Array(3).fill("dry run: would")]);
  });

  test("after a dry run, on makes the host ineligible", async () => {
    const model = new EligibilityModel(4);
    model.set(3, "bad");
    model.startLeader("dry-run");
    await model.pass(130);
    model.startLeader("on");
    await model.pass(130);
    expect(model.ineligible).toEqual([3]);
  });
});

describe("eligibility: moving allocations", () => {
  const stops = (model: EligibilityModel) => model.calls.filter((call) => call.startsWith("stop"));
  const becomeHealthy = (model: EligibilityModel) => {
    for (const { allocations } of model.jobs.values()) for (const one of allocations) one.isHealthy = one.isLive;
  };

  test("one moves at a time, over all jobs and leaders", async () => {
    const model = await withIneligibleHost(4, (m) => [m.addJob("a", [1, 2, 3, 3]), m.addJob("b", [1, 2, 3])]);
    await model.pass(100);
    model.startLeader();
    await model.pass(100);
    expect(stops(model)).toEqual(["stop a-2"]);
    becomeHealthy(model);
    await model.pass(100);
    expect(stops(model)).toEqual(["stop a-2", "stop a-3"]);
    becomeHealthy(model);
    await model.pass(100);
    expect(stops(model)).toEqual(["stop a-2", "stop a-3", "stop b-2"]);
    expect((await model.actions()).filter((action) => action === "node-3 moved")).toHaveLength(3);
  });

  test("a replacement that never becomes healthy holds up its own group, and others for ten minutes", async () => {
    const model = await withIneligibleHost(4, (m) => [m.addJob("a", [1, 2, 3, 3]), m.addJob("b", [1, 2, 3])]);
    await model.pass(3_600);
    expect(stops(model)).toEqual(["stop a-2", "stop b-2"]);
  });

  test.each<[string, (model: EligibilityModel) => unknown]>([
    ["has no meta", (m) => m.addJob("a", [1, 2, 3], { hasMeta: false })],
    ["has one copy elsewhere", (m) => m.addJob("a", [1, 3, 3])],
    ["has no room", (m) => m.addJob("a", [1, 2, 3], { hasRoom: false })],
    ["lacks a copy", (m) => m.addJob("a", [1, 2, 3], { count: 4 })],
    ["has a canary", (m) => m.addJob("a", [1, 2, 3, 4], { count: 3 })],
    [
      "has an unhealthy copy",
      (m) => Object.assign(m.addJob("a", [1, 2, 3]).allocations[0] ?? {}, { isHealthy: false }),
    ],
    ["has a copy on a silent host", (m) => [m.addJob("a", [1, 2, 3]), m.set(2, "unresponsive")]],
  ])("nothing moves if the job %s", async (_, prepare) => {
    const model = await withIneligibleHost(5, prepare);
    await model.pass(600);
    expect(stops(model)).toEqual([]);
  });

  test("an allocation moves once there is room", async () => {
    const model = await withIneligibleHost(4, (m) => m.addJob("a", [1, 2, 3], { hasRoom: false }));
    await model.pass(100);
    expect(model.log.filter((line) => line.includes("memory exhausted"))).toHaveLength(1);
    Object.assign(model.jobs.get("a") ?? {}, { hasRoom: true });
    await model.pass(40);
    expect(stops(model)).toEqual(["stop a-2"]);
  });

  test.each(["beforeCall", "afterCall"] as const)("a crash (%s) stops and reports it once", async (when) => {
    const model = await withIneligibleHost();
    crashAt(model, when);
    model.addJob("a", [1, 2, 3]);
    await model.pass(10);
    model.startLeader();
    await model.pass(100);
    expect([stops(model), await model.actions()]).toEqual([["stop a-2"], ["node-3 ineligible", "node-3 moved"]]);
  });
});

describe("conditionsOf", () => {
  let network: SimulatedNetwork;
  const conditions = (change: Partial<NodeView> = {}, silent: DependencyOutage[] = []) => {
    const nodes = network.hosts.map((host) => ({ ...host.view(), ...(host.name === "host-3" && change) }));
    const all = conditionsOf(nodes, verdictOf({ nodes, silent, nowMs: network.time.nowMs() }));
    return all && [...all.values()].map(({ condition }) => condition);
  };

  beforeAll(async () => {
    network = new SimulatedNetwork(4, 1);
    await network.time.pass(120_000);
    network.impairment = ({ from, to, protocol }) =>
      (from === 3 || to === 3) && protocol === "probe" && network.random() < 0.2 ? undefined : 0;
    await network.time.pass(120_000);
  });

  test("only the host that loses packets is bad", () => {
    expect(conditions()).toEqual(["good", "good", "bad", "good"]);
  });

  test.each<[string, Partial<NodeView>, string]>([
    ["is down", { alive: false, fault: { what: "node-down" } }, "unresponsive"],
    ["has no running sidecar", { fault: { what: "sidecar-down" } }, "unresponsive"],
    ["has lost its Consul agent", { fault: { what: "agent-down" } }, "unresponsive"],
    ["has an expired record", { trust: "expired" }, "unresponsive"],
    ["is in maintenance", { fault: { what: "unhealthy", isMaintenance: true } }, "unclear"],
    ["has a known fault", { knownUntilMs: Number.MAX_SAFE_INTEGER }, "unclear"],
  ])("a lossy host that %s is not bad and not good", (_, change, expected) => {
    expect(conditions(change)?.[2]).toBe(expected);
  });

  test("there are none while Consul's servers do not answer", () => {
    expect(conditions({}, [{ source: "consul-servers", reason: "no-leader", sinceMs: 0, forMs: 1 }])).toBeUndefined();
  });
});
