/** Tests --nomad-eligibility in virtual time, against a model of Nomad. */
import { type ClusterHealth, clusterHealthOf } from "../../../../../src/beacon/diagnosis/verdict.js";
import { omitUndefined } from "../../../../../src/base/omit-undefined.js";
import type { NodeView, DependencyOutage } from "../../../../../src/beacon/trust/node-view.js";
import { maxIneligibleNodes } from "../../../../../src/features/steering/eligibility/eligibility-rules.js";
import { classifyNodes } from "../../../../../src/features/steering/round/node-conditions.js";
import { actionsOf } from "../../../../../src/features/steering/ledger.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";
import { SimulatedNetwork } from "../../../../harness/simulated-network.js";
import { ledgerKey } from "../../../../../src/features/placement/leader/ledger-key.js";

/** Returns a model in which node 3 has been bad for long enough and is ineligible. */
async function withIneligibleNode(size = 4, prepare: (model: EligibilityModel) => unknown = () => {}) {
  const model = new EligibilityModel(size);
  prepare(model);
  const stop = model.startLeader();
  model.setNode(3, "bad");
  await model.passSeconds(130);
  expect(model.ineligibleNodes).toEqual([3]);
  return Object.assign(model, { stop });
}

/** Kills the leader at its next change in Nomad, either before or after the change takes effect. */
function crashAt(model: EligibilityModel, when: "beforeCall" | "afterCall"): void {
  model[when] = () => {
    model[when] = () => {};
    model.killLeader();
    throw new Error("killed");
  };
}

describe("EligibilityKeeper: timing", () => {
  test("makes a node ineligible after two bad minutes, and eligible after five good minutes", async () => {
    const model = new EligibilityModel(3);
    model.setNode(3, "bad");
    model.startLeader();
    await model.passSeconds(119);
    expect(model.ineligibleNodes).toEqual([]);
    expect(model.kv.writes).toEqual([]);
    await model.passSeconds(3);
    expect(model.ineligibleNodes).toEqual([3]);
    model.setNode(3, "good");
    await model.passSeconds(299);
    expect(model.ineligibleNodes).toEqual([3]);
    await model.passSeconds(10);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible"]);
    expect(await model.actions()).toEqual(["node-3 ineligible", "node-3 eligible"]);
    expect((await model.ledger()).notes).toEqual([]);
    expect(model.log).toEqual([
      'made a bad host ineligible in Nomad {"node":"node-3","reason":"node-3 loses packets."}',
      'made a host eligible in Nomad again {"node":"node-3","reason":"It has been good for five minutes."}',
    ]);
  });

  test("does not add up two shorter faults", async () => {
    const model = new EligibilityModel(3);
    model.startLeader();
    for (const condition of ["bad", "good", "bad", "good"] as const) {
      model.setNode(3, condition);
      await model.passSeconds(100);
    }
    expect(model.calls).toEqual([]);
  });

  test.each(["bad", "unclear"] as const)("restarts the five good minutes if the node is briefly %s", async (now) => {
    const model = await withIneligibleNode();
    for (const [condition, seconds] of [
      ["good", 280],
      [now, 10],
      ["good", 280],
    ] as const) {
      model.setNode(3, condition);
      await model.passSeconds(seconds);
    }
    expect(model.ineligibleNodes).toEqual([3]);
  });

  test.each([
    { badS: 90, other: "unresponsive", otherS: 10, atS: 130 },
    { badS: 25, other: "unresponsive", otherS: 20, atS: 200 },
    { badS: 70, other: "unresponsive", otherS: 120, atS: 240 },
    { badS: 90, other: "unclear", otherS: 30, atS: 150 },
  ] as const)(
    "adds up the bad time of a node that is bad for $badS s and $other for $otherS s",
    async ({ badS, other, otherS, atS }) => {
      const model = new EligibilityModel(8);
      let firstCallAtMs: number | undefined;
      model.afterCall = () => (firstCallAtMs ??= model.time.nowMs());
      const startMs = model.time.nowMs();
      model.startLeader();
      for (let turn = 0; turn < 10; turn++) {
        model.setNode(3, "bad");
        await model.passSeconds(badS);
        model.setNode(3, other);
        await model.passSeconds(otherS);
      }
      expect(Math.abs(((firstCallAtMs ?? 0) - startMs) / 1_000 - atS)).toBeLessThanOrEqual(10);
      expect(model.calls[0]).toBe("client-3 ineligible");
      if (otherS <= 30) expect(model.calls).toHaveLength(1);
      model.setNode(3, "unresponsive");
      await model.passSeconds(40);
      expect(model.ineligibleNodes).toEqual([]);
    },
  );

  test("forgets the bad time of a node that was down for five minutes", async () => {
    const model = await withIneligibleNode();
    model.setNode(3, "unresponsive");
    await model.passSeconds(310);
    model.setNode(3, "bad");
    await model.passSeconds(110);
    expect(model.ineligibleNodes).toEqual([]);
  });

  test("writes nothing more while a fault lasts", async () => {
    const model = await withIneligibleNode();
    await model.passSeconds(3_600);
    expect(model.kv.writes.length).toEqual(2);
    expect(model.calls.length).toEqual(1);
  });
});

describe("EligibilityKeeper: limit on ineligible nodes", () => {
  test("maxIneligibleNodes allows a tenth of the nodes, and at least one in a cluster of three or more", () => {
    expect([1, 2, 3, 19, 20, 29, 30, 100].map(maxIneligibleNodes)).toEqual([0, 0, 1, 1, 2, 2, 3, 10]);
  });

  test.each([
    { size: 2, limit: 0 },
    { size: 3, limit: 1 },
    { size: 19, limit: 1 },
    { size: 35, limit: 3 },
  ])("with $size bad nodes, makes $limit ineligible", async ({ size, limit }) => {
    const model = new EligibilityModel(size);
    for (let n = 1; n <= size; n++) model.setNode(n, "bad");
    model.startLeader();
    await model.passSeconds(900);
    expect(model.ineligibleNodes).toHaveLength(limit);
    expect(model.log.filter((line) => line.startsWith("a bad host stays eligible"))).toHaveLength(size - limit);
  });

  test("makes a second bad node ineligible only after the first is eligible again", async () => {
    const model = await withIneligibleNode();
    model.setNode(2, "bad");
    model.setNode(3, "good");
    await model.passSeconds(320);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible", "client-2 ineligible"]);
  });

  test("does not count nodes that an operator has drained toward the cluster's size", async () => {
    const model = new EligibilityModel(3);
    model.drainNode(1);
    model.setNode(3, "bad");
    model.startLeader();
    await model.passSeconds(600);
    expect(model.calls).toEqual([]);
  });

  test("makes the node eligible if the cluster shrinks to two nodes, but not while a sidecar restarts", async () => {
    const model = await withIneligibleNode(3);
    model.setNode(1, "unresponsive");
    await model.passSeconds(25);
    expect(model.ineligibleNodes).toEqual([3]);
    await model.passSeconds(15);
    expect((await model.ledger()).actions.at(-1)?.reason).toBe("Too few other nodes can accept work.");
    expect(model.ineligibleNodes).toEqual([]);
  });
});

describe("EligibilityKeeper: a bad node needs the place of another", () => {
  test.each(["unclear", "good"] as const)("releases a node that has been %s for two minutes", async (condition) => {
    const model = await withIneligibleNode(8);
    model.setNode(5, "bad");
    await model.passSeconds(300);
    model.setNode(3, condition);
    await model.passSeconds(115);
    expect(model.ineligibleNodes).toEqual([3]);
    await model.passSeconds(15);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible", "client-5 ineligible"]);
    expect((await model.ledger()).actions[1]?.reason).toBe(
      "It is no longer bad, and the limit on ineligible nodes would otherwise keep node-5 eligible.",
    );
  });

  test("releases only as many degraded nodes as bad ones need", async () => {
    const model = new EligibilityModel(30);
    model.startLeader();
    for (const n of [1, 2, 3]) model.setNode(n, "bad");
    await model.passSeconds(130);
    for (const n of [1, 2, 3]) model.setNode(n, "unclear");
    await model.passSeconds(3_600);
    expect(model.ineligibleNodes).toEqual([1, 2, 3]);
    for (const n of [8, 9]) model.setNode(n, "bad");
    await model.passSeconds(600);
    expect(model.ineligibleNodes).toEqual([3, 8, 9]);
    expect(model.calls.length).toEqual(7);
  });

  test.each<{ title: string; arrange: (model: EligibilityModel) => unknown }>([
    {
      title: "the held node's fault is marked as known",
      arrange: (m) => m.hosts.set("node-3", { condition: "unclear", isUnjudged: true }),
    },
    { title: "the bad node is the last of its pool", arrange: (m) => (m.client(5).pool = "gpu") },
  ])("releases nothing if $title", async ({ arrange }) => {
    const model = await withIneligibleNode(8);
    model.setNode(3, "unclear");
    model.setNode(5, "bad");
    arrange(model);
    await model.passSeconds(900);
    expect(model.calls).toEqual(["client-3 ineligible"]);
  });

  test("reports the exchange in a dry run", async () => {
    const model = new EligibilityModel(8);
    model.startLeader("dry-run");
    model.setNode(3, "bad");
    await model.passSeconds(130);
    model.setNode(3, "unclear");
    model.setNode(5, "bad");
    await model.passSeconds(600);
    expect(await model.actions()).toEqual(["dry node-3 ineligible", "dry node-3 eligible", "dry node-5 ineligible"]);
  });
});

describe.each([{ pool: "gpu" }, { datacenter: "edge" }])("EligibilityKeeper: the last node of %j", (place) => {
  /** Returns a cluster of 40 nodes, of which the given ones are in `place`. */
  function clusterWith(members: number[], bad: number[], mode: "on" | "dry-run" = "on") {
    const model = new EligibilityModel(40);
    for (const n of members) Object.assign(model.client(n), place);
    for (const n of bad) model.setNode(n, "bad");
    model.startLeader(mode);
    return model;
  }

  test.each(["on", "dry-run"] as const)("stays eligible if all are bad, in mode %s", async (mode) => {
    const model = clusterWith([1, 2], [1, 2, 9], mode);
    await model.passSeconds(900);
    expect((await model.ledger()).notes.map(({ node }) => node)).toEqual(["node-1", "node-9"]);
    expect(await model.actions()).toHaveLength(2);
    expect(model.log).toContainEqual(expect.stringMatching(/stays eligible.*node-2.*No other node of .*(gpu|edge)/));
  });

  test.each<{ title: string; lose: (model: EligibilityModel) => unknown }>([
    { title: "dies", lose: (m) => (m.client(3).isReady = false) },
    { title: "is drained", lose: (m) => m.drainNode(3) },
    { title: "is purged", lose: (m) => m.clients.delete("client-3") },
  ])("is released if the last eligible one $title", async ({ lose }) => {
    const model = clusterWith([1, 2, 3], [1, 2, 9]);
    const held = () => model.ineligibleNodes.filter((n) => n !== 3);
    await model.passSeconds(130);
    expect(held()).toEqual([1, 2, 9]);
    lose(model);
    await model.passSeconds(20);
    const callCount = model.calls.length;
    await model.passSeconds(600);
    expect(held()).toEqual([1, 9]);
    expect(model.calls.length).toEqual(callCount);
  });

  test("becomes ineligible once another node joins it", async () => {
    const model = clusterWith([1], [1]);
    await model.passSeconds(300);
    expect(model.calls).toEqual([]);
    Object.assign(model.client(2), place);
    await model.passSeconds(10);
    expect(model.ineligibleNodes).toEqual([1]);
  });

  test("stays eligible if the others are in another pool or another datacenter", async () => {
    const model = clusterWith([1, 2], [1]);
    Object.assign(model.client(1), { pool: "gpu", datacenter: "edge" });
    await model.passSeconds(300);
    expect(model.calls).toEqual([]);
  });

  test("changes places with an ineligible one that is only degraded", async () => {
    const model = clusterWith([1, 2], [1, 2]);
    await model.passSeconds(130);
    model.setNode(1, "unclear");
    await model.passSeconds(600);
    expect(model.calls).toEqual(["client-1 ineligible", "client-1 eligible", "client-2 ineligible"]);
  });
});

describe("EligibilityKeeper: calls that Nomad refuses", () => {
  async function withTwoBadNodes(failing?: string) {
    const model = new EligibilityModel(20);
    if (failing !== undefined) model.failures.set(failing, "server");
    for (const n of [3, 4]) model.setNode(n, "bad");
    model.addJobOnNodes("a", [1, 2, 4]);
    const stop = model.startLeader();
    await model.passSeconds(150);
    return Object.assign(model, { stop });
  }

  test.each(["read client-3", "client-3 ineligible"])(
    "handles the other node and its job if '%s' fails",
    async (call) => {
      const model = await withTwoBadNodes(call);
      expect(model.calls).toEqual(["client-4 ineligible", "stop a-2"]);
      expect(model.errors.at(-1)).toMatchObject({ operation: call });
      model.failures.clear();
      await model.passSeconds(10);
      expect(model.ineligibleNodes).toEqual([3, 4]);
    },
  );

  test.each(["read client-3", "client-3 eligible"])("releases the other node if '%s' fails", async (call) => {
    const model = await withTwoBadNodes();
    model.failures.set(call, "server");
    await model.stop();
    expect(model.ineligibleNodes).toEqual([3]);
    expect(model.log.at(-1)).toEqual(expect.stringContaining("may stay ineligible"));
    model.failures.clear();
    model.startLeader("off");
    await model.passSeconds(10);
    expect(model.ineligibleNodes).toEqual([]);
  });

  test.each([
    { request: "read JOB", code: "permission" },
    { request: "plan JOB", code: "rejected" },
    { request: "plan JOB", code: "timeout" },
    { request: "stop JOB-2", code: "permission" },
  ] as const)("moves the last job if '$request' fails with $code for eight others", async ({ request, code }) => {
    const model = await withIneligibleNode(4, (m) => {
      for (const id of "abcdefghz") m.addJobOnNodes(id, [1, 2, 3]);
      for (const id of "abcdefgh") m.failures.set(request.replace("JOB", id), code);
    });
    await model.passSeconds(600);
    expect(model.calls).toEqual(["client-3 ineligible", "stop z-2"]);
  });

  test.each(["plan a", "stop a-2"])("records why an allocation stays if '%s' is refused", async (request) => {
    const model = await withIneligibleNode(4, (m) => [
      m.addJobOnNodes("a", [1, 2, 3]),
      m.failures.set(request, "permission"),
    ]);
    await model.passSeconds(90);
    expect(await model.registry.metrics()).toContain('allocations_staying{reason="call-failed"} 1');
  });

  test("moves the next job after 15 s if a job becomes unreadable during its move", async () => {
    const model = await withIneligibleNode(4, (m) => {
      for (const id of "ab") m.addJobOnNodes(id, [1, 2, 3]);
      m.afterCall = () => {
        if (m.calls.includes("stop a-2")) m.failures.set("read a", "permission");
      };
    });
    expect(model.calls.at(-1)).toBe("stop a-2");
    await model.passSeconds(20);
    expect(model.calls.at(-1)).toBe("stop b-2");
  });
});

describe("EligibilityKeeper: matching nodes to Nomad clients", () => {
  test.each([
    { title: "stops publishing", end: (model: EligibilityModel) => model.setNode(3, "unresponsive") },
    { title: "leaves the cluster", end: (model: EligibilityModel) => model.hosts.delete("node-3") },
  ])("makes a node eligible 30 s after its sidecar $title", async ({ end }) => {
    const model = await withIneligibleNode();
    end(model);
    await model.passSeconds(25);
    expect(model.ineligibleNodes).toEqual([3]);
    await model.passSeconds(15);
    expect(model.ineligibleNodes).toEqual([]);
    expect((await model.ledger()).notes).toEqual([]);
  });

  test.each([
    { title: "signs another node's client", arrange: (model: EligibilityModel) => model.setNode(3, "bad", "client-1") },
    {
      title: "signs a client that does not exist",
      arrange: (model: EligibilityModel) => model.setNode(3, "bad", "../jobs"),
    },
    {
      title: "signs the client of a same-named node in another datacenter",
      arrange: (m: EligibilityModel) => (m.client(3).consulDatacenter = "dc2"),
    },
    { title: "has a client that is down", arrange: (model: EligibilityModel) => (model.client(3).isReady = false) },
  ])("ignores a bad node that $title, and does not count it toward the limit", async ({ arrange }) => {
    const model = new EligibilityModel(5);
    model.setNode(3, "bad");
    arrange(model);
    model.startLeader();
    await model.passSeconds(300);
    expect(model.calls).toEqual([]);
    expect(model.log).toEqual([expect.stringContaining("a bad host stays eligible")]);
    model.setNode(2, "bad");
    await model.passSeconds(130);
    expect(model.ineligibleNodes).toEqual([2]);
  });

  test("releases only the node's own client if an ineligible node then signs another node's client", async () => {
    const model = await withIneligibleNode(5);
    model.setNode(3, "bad", "client-1");
    await model.passSeconds(600);
    expect(model.calls).toEqual(["client-3 ineligible", "client-3 eligible"]);
  });

  test("deletes the ledger entry of a purged client", async () => {
    const model = await withIneligibleNode();
    model.clients.delete("client-3");
    await model.passSeconds(10);
    expect((await model.ledger()).notes).toEqual([]);
    expect(model.errors).toEqual([]);
  });
});

describe("EligibilityKeeper: changes by an operator", () => {
  test.each([
    { title: "drains the node", act: (model: EligibilityModel) => model.drainNode(3) },
    {
      title: "makes it eligible and ineligible between two rounds",
      act: (model: EligibilityModel) => [true, false].forEach((value) => model.setEligible(model.client(3), value)),
    },
  ])("undoes nothing after an operator $title", async ({ act }) => {
    const model = await withIneligibleNode();
    act(model);
    model.setNode(3, "good");
    await model.passSeconds(900);
    await model.stop();
    expect(model.ineligibleNodes).toEqual([3]);
    expect((await model.ledger()).notes).toEqual([]);
    expect(await model.actions()).toEqual(["node-3 ineligible", "node-3 left-to-operator"]);
  });

  test("does not overrule an operator who makes the node eligible until the fault is over, even under a new leader", async () => {
    const model = await withIneligibleNode();
    model.setEligible(model.client(3), true);
    await model.passSeconds(600);
    await model.stop();
    model.startLeader();
    for (const condition of ["unresponsive", "bad", "good", "bad"] as const) {
      model.setNode(3, condition);
      await model.passSeconds(200);
    }
    expect(model.ineligibleNodes).toEqual([]);
    model.setNode(3, "good");
    await model.passSeconds(310);
    model.setNode(3, "bad");
    await model.passSeconds(130);
    expect(model.ineligibleNodes).toEqual([3]);
  });

  test("leaves a node alone for the whole fault if an operator had already made it ineligible", async () => {
    const model = await withIneligibleNode(4, (m) => m.setEligible(m.client(3), false));
    model.setEligible(model.client(3), true);
    await model.passSeconds(600);
    expect(model.calls).toEqual([]);
    expect(await model.actions()).toEqual(["node-3 left-to-operator"]);
  });
});

describe("EligibilityKeeper: leader changes and outages", () => {
  test("writes the ledger entry to KV before it calls Nomad", async () => {
    const phases: unknown[] = [];
    const model = await withIneligibleNode(4, (m) => {
      m.beforeCall = () => {
        const value = Buffer.from(m.kv.entries.get(ledgerKey("dc1"))?.value ?? []).toString();
        phases.push(/"phase":"(\w+)"/.exec(value)?.[1]);
      };
    });
    await model.stop();
    expect(phases).toEqual(["disabling", "enabling"]);
  });

  test("a new leader makes the node eligible only after it has seen five good minutes itself", async () => {
    const model = await withIneligibleNode();
    model.setNode(3, "good");
    await model.passSeconds(200);
    model.startLeader();
    await model.passSeconds(295);
    expect(model.ineligibleNodes).toEqual([3]);
    await model.passSeconds(10);
    expect(model.ineligibleNodes).toEqual([]);
  });

  test.each(["beforeCall", "afterCall"] as const)(
    "completes the change exactly once after a crash (%s) while disabling",
    async (when) => {
      const model = new EligibilityModel(4);
      crashAt(model, when);
      model.setNode(3, "bad");
      model.startLeader();
      await model.passSeconds(600);
      model.startLeader();
      await model.passSeconds(130);
      expect(model.calls).toEqual(["client-3 ineligible"]);
      expect(await model.actions()).toEqual(["node-3 ineligible"]);
      model.setNode(3, "good");
      await model.passSeconds(310);
      expect(model.ineligibleNodes).toEqual([]);
    },
  );

  test.each(["beforeCall", "afterCall"] as const)(
    "completes the change exactly once after a crash (%s) while enabling",
    async (when) => {
      const model = await withIneligibleNode();
      crashAt(model, when);
      model.setNode(3, "good");
      await model.passSeconds(600);
      model.startLeader();
      await model.passSeconds(10);
      expect(model.ineligibleNodes).toEqual([]);
      expect(await model.actions()).toEqual(["node-3 ineligible", "node-3 eligible"]);
    },
  );

  test("does not mistake an operator's later change for the result of its own lost call", async () => {
    const model = new EligibilityModel(4);
    crashAt(model, "beforeCall");
    model.setNode(3, "bad");
    model.startLeader();
    await model.passSeconds(600);
    model.setEligible(model.client(3), false);
    model.setNode(3, "good");
    model.startLeader();
    await model.passSeconds(900);
    expect(model.ineligibleNodes).toEqual([3]);
    expect(model.calls).toEqual([]);
  });

  test("does nothing if it has lost the leader lock without noticing", async () => {
    const model = new EligibilityModel(4);
    model.setNode(3, "bad");
    model.startLeader("on", { stillLeads: async () => false });
    await model.passSeconds(600);
    expect(model.calls).toEqual([]);
    expect(model.kv.writes).toEqual([]);
  });

  test("does not call Nomad if the ledger's check-and-set fails", async () => {
    const model = new EligibilityModel(4);
    model.setNode(3, "bad");
    model.startLeader("on", { consul: { kvGet: (key) => model.kv.kvGet(key), kvPut: async () => false } });
    await model.passSeconds(600);
    expect(model.calls).toEqual([]);
  });

  test.each(["consul", "view"] as const)(
    "counts an outage (%s) neither as good time nor as an unresponsive sidecar",
    async (source) => {
      const model = await withIneligibleNode();
      model.setNode(3, "good");
      await model.passSeconds(280);
      model.answers[source] = false;
      await model.passSeconds(40);
      model.answers[source] = true;
      await model.passSeconds(10);
      expect(model.ineligibleNodes).toEqual([3]);
      model.answers[source] = false;
      await model.passSeconds(3_600);
      model.answers[source] = true;
      await model.passSeconds(290);
      expect(model.ineligibleNodes).toEqual([3]);
      await model.passSeconds(20);
      expect(model.ineligibleNodes).toEqual([]);
    },
  );

  test("keeps the ledger entry during a Nomad outage, and makes the node eligible afterwards", async () => {
    const model = await withIneligibleNode();
    model.answers.nomad = false;
    model.setNode(3, "good");
    await model.passSeconds(900);
    expect((await model.ledger()).notes).toMatchObject([{ phase: "ineligible" }]);
    model.answers.nomad = true;
    await model.passSeconds(10);
    expect(model.ineligibleNodes).toEqual([]);
  });

  test.each(["{", '{"version":2}', '{"version":1,"notes":[{}]}'])(
    "reports the invalid ledger %s and does not overwrite it",
    async (value) => {
      const model = new EligibilityModel(4);
      await model.kv.kvPut(ledgerKey("dc1"), value);
      model.setNode(3, "bad");
      model.startLeader();
      await model.passSeconds(200);
      expect(model.calls).toEqual([]);
      expect(model.kv.writes.length).toEqual(1);
      expect(String(model.errors[0])).toMatch("ibrl/v1/placement/dc1/eligibility is not valid");
    },
  );
});

describe("EligibilityKeeper: modes", () => {
  test.each(["off", "dry-run"] as const)(
    "in mode %s, releases the nodes that an earlier leader made ineligible",
    async (mode) => {
      const model = await withIneligibleNode();
      model.startLeader(mode);
      await model.passSeconds(10);
      expect(model.ineligibleNodes).toEqual([]);
      await model.passSeconds(600);
      expect(model.calls).toHaveLength(2);
    },
  );

  test("in mode off, writes nothing, and reads no job that only leaves bad nodes", async () => {
    const model = new EligibilityModel(4);
    model.setNode(3, "bad");
    model.addJobOnNodes("a", [1, 2, 3]);
    for (const request of ["read a", "list clients"]) model.failures.set(request, "unreachable");
    model.startLeader("off");
    await model.passSeconds(600);
    expect(model.errors).toEqual([]);
    expect(model.kv.writes).toEqual([]);
  });

  test("makes the node eligible at shutdown, and the next leader makes it ineligible without waiting two minutes", async () => {
    const model = await withIneligibleNode();
    await model.stop();
    expect(model.ineligibleNodes).toEqual([]);
    expect((await model.ledger()).notes).toEqual([]);
    // Leaders of other releases search the ledger for this literal. Do not update it with a rewording.
    expect((await model.ledger()).actions.at(-1)?.reason).toBe("The placement leader stopped.");
    model.startLeader();
    await model.passSeconds(2);
    expect(model.ineligibleNodes).toEqual([3]);
  });

  test("warns that nodes may stay ineligible if it shuts down during a Nomad outage", async () => {
    const model = await withIneligibleNode();
    model.answers.nomad = false;
    await model.stop();
    expect(model.log.at(-1)).toMatch("hosts may stay ineligible");
  });

  test("in a dry run, reports each action once and changes nothing in Nomad", async () => {
    const model = new EligibilityModel(4);
    model.addJobOnNodes("shop", [1, 2, 3]);
    model.setNode(3, "bad");
    model.startLeader("dry-run");
    await model.passSeconds(600);
    model.setNode(3, "good");
    await model.passSeconds(310);
    const ledger = await model.ledger();
    expect(actionsOf(ledger, ledger.following?.dryRuns)).toMatchObject(
      ["ineligible", "moved", "eligible"].map((what) => ({ node: "node-3", what, isDryRun: true })),
    );
    expect(model.calls).toEqual([]);
    expect(model.log.map((line) => line.slice(0, 14))).toEqual(Array(2).fill("dry run: would"));
  });

  test("makes the node ineligible when the mode changes from dry-run to on", async () => {
    const model = new EligibilityModel(4);
    model.setNode(3, "bad");
    model.startLeader("dry-run");
    await model.passSeconds(130);
    model.startLeader("on");
    await model.passSeconds(130);
    expect(model.ineligibleNodes).toEqual([3]);
  });
});

describe("a job with ibrl_leave_bad_hosts", () => {
  const stops = (model: EligibilityModel) => model.calls.filter((call) => call.startsWith("stop"));
  const becomeHealthy = (model: EligibilityModel) => {
    for (const { allocations } of model.jobs.values()) for (const one of allocations) one.isHealthy = one.isLive;
  };

  test("moves one allocation at a time, across leader changes, and holds up no other job", async () => {
    const model = await withIneligibleNode(4, (m) => [
      m.addJobOnNodes("a", [1, 2, 3, 3]),
      m.addJobOnNodes("b", [1, 2, 3]),
    ]);
    await model.passSeconds(100);
    model.startLeader();
    await model.passSeconds(100);
    expect(stops(model)).toEqual(["stop a-2", "stop b-2"]);
    becomeHealthy(model);
    await model.passSeconds(100);
    expect(stops(model)).toEqual(["stop a-2", "stop b-2", "stop a-3"]);
    expect((await model.actions()).filter((action) => action === "node-3 moved")).toHaveLength(3);
  });

  test("lets an unhealthy replacement block its own group for good, and no other", async () => {
    const model = await withIneligibleNode(4, (m) => [
      m.addJobOnNodes("a", [1, 2, 3, 3]),
      m.addJobOnNodes("b", [1, 2, 3]),
    ]);
    await model.passSeconds(3_600);
    expect(stops(model)).toEqual(["stop a-2", "stop b-2"]);
  });

  test.each<{ title: string; prepare: (model: EligibilityModel) => unknown }>([
    { title: "has no meta", prepare: (m) => m.addJobOnNodes("a", [1, 2, 3], { hasMeta: false }) },
    { title: "finds no free capacity", prepare: (m) => m.addJobOnNodes("a", [1, 2, 3], { hasRoom: false }) },
    { title: "lacks an allocation", prepare: (m) => m.addJobOnNodes("a", [1, 2, 3], { count: 4 }) },
    { title: "has a canary", prepare: (m) => m.addJobOnNodes("a", [1, 2, 3, 4], { count: 3 }) },
    {
      title: "has an unhealthy allocation",
      prepare: (m) => Object.assign(m.addJobOnNodes("a", [1, 2, 3]).allocations[0] ?? {}, { isHealthy: false }),
    },
    {
      title: "has an allocation on an unresponsive node",
      prepare: (m) => [m.addJobOnNodes("a", [1, 2, 3]), m.setNode(2, "unresponsive")],
    },
  ])("moves nothing if the job $title", async ({ prepare }) => {
    const model = await withIneligibleNode(5, prepare);
    await model.passSeconds(600);
    expect(stops(model)).toEqual([]);
  });

  const withVolume = (data: object) => ({ group: { Volumes: { logs: { Type: "host" }, data } } });
  const csi = (AccessMode: string) => withVolume({ Type: "csi", AccessMode });

  test.each([
    {
      options: withVolume({ Type: "host", Sticky: true, AccessMode: "single-node-single-writer" }),
      code: "sticky-volume",
    },
    { options: withVolume({ Type: "host", PerAlloc: true }), code: "per-allocation-volume" },
    {
      options: withVolume({ Type: "csi", PerAlloc: true, AccessMode: "multi-node-multi-writer" }),
      code: "per-allocation-volume",
    },
    { options: csi("single-node-writer"), code: "single-node-volume" },
    { options: csi("single-node-reader-only"), code: "single-node-volume" },
    { options: csi("multi-node-single-writer"), code: "single-node-volume" },
    { options: { group: { EphemeralDisk: { Sticky: true } } }, code: "sticky-disk" },
    { options: { group: { EphemeralDisk: { Migrate: true } } }, code: "sticky-disk" },
    { options: { version: 1 }, code: "update-failed" },
    { options: { version: 1, deployment: "running" }, code: "deploying" },
    { options: { group: { Meta: { ibrl_min_healthy: "3" } } }, code: "group-too-small" },
  ])(
    "leaves a job with $options in place although one more allocation fits, and moves the next job",
    async ({ options, code }) => {
      const model = await withIneligibleNode(4, (m) => [
        m.addJobOnNodes("a", [1, 2, 3], options),
        m.addJobOnNodes("b", [1, 2, 3]),
      ]);
      expect(stops(model)).toEqual(["stop b-2"]);
      expect(model.log.filter((line) => line.includes("stays on a bad host"))).toHaveLength(1);
      expect(await model.registry.metrics()).toContain(`allocations_staying{reason="${code}"} 1`);
    },
  );

  test.each([
    withVolume({ Type: "host", Sticky: false, PerAlloc: false, AccessMode: "single-node-single-writer" }),
    csi("multi-node-multi-writer"),
    csi("multi-node-reader-only"),
    { group: { Volumes: null, EphemeralDisk: { Sticky: false, Migrate: false } } },
  ])("moves a job with ibrl_leave_data and %j", async ({ group }) => {
    const options = { group: { Meta: { ibrl_leave_data: "true" }, ...group } };
    const model = await withIneligibleNode(4, (m) => m.addJobOnNodes("a", [1, 2, 3], options));
    expect(stops(model)).toEqual(["stop a-2"]);
  });

  test("moves nothing off an ineligible node that is only degraded", async () => {
    const model = await withIneligibleNode();
    model.setNode(3, "unclear");
    model.addJobOnNodes("a", [1, 2, 3]);
    await model.passSeconds(900);
    expect(stops(model)).toEqual([]);
  });

  test("moves an allocation once another node has free capacity", async () => {
    const model = await withIneligibleNode(4, (m) => m.addJobOnNodes("a", [1, 2, 3], { hasRoom: false }));
    await model.passSeconds(100);
    expect(model.log.filter((line) => line.includes("memory exhausted"))).toHaveLength(1);
    Object.assign(model.jobs.get("a") ?? {}, { hasRoom: true });
    await model.passSeconds(40);
    expect(stops(model)).toEqual(["stop a-2"]);
  });

  test.each(["beforeCall", "afterCall"] as const)(
    "stops and reports the allocation exactly once after a crash (%s)",
    async (when) => {
      const model = await withIneligibleNode();
      crashAt(model, when);
      model.addJobOnNodes("a", [1, 2, 3]);
      await model.passSeconds(35);
      model.startLeader();
      await model.passSeconds(100);
      expect(stops(model)).toEqual(["stop a-2"]);
      expect(await model.actions()).toEqual(["node-3 ineligible", "node-3 moved"]);
    },
  );
});

describe("classifyNodes", () => {
  let network: SimulatedNetwork;
  const conditions = (change: Partial<NodeView> = {}, silent: DependencyOutage[] = []) => {
    const nodes = network.hosts.map((host) => ({ ...host.view(), ...(host.name === "host-3" && change) }));
    const all = classifyNodes(nodes, clusterHealthOf({ nodes, silent, nowMs: network.time.nowMs() }));
    return all && [...all.values()].map(({ condition }) => condition);
  };

  beforeAll(async () => {
    network = new SimulatedNetwork(4, 1);
    await network.time.pass(120_000);
    network.impairment = ({ from, to, protocol }) =>
      (from === 3 || to === 3) && protocol === "probe" && network.random() < 0.2 ? undefined : 0;
    await network.time.pass(120_000);
  });

  test("classifies only the node that loses packets as bad", () => {
    expect(conditions()).toEqual(["good", "good", "bad", "good"]);
  });

  test.each<{ title: string; change: Partial<NodeView>; expected: string }>([
    { title: "is down", change: { alive: false, fault: { what: "node-down" } }, expected: "unresponsive" },
    { title: "has no running sidecar", change: { fault: { what: "sidecar-down" } }, expected: "unresponsive" },
    { title: "has an expired record", change: { trust: "expired" }, expected: "unresponsive" },
    { title: "is in maintenance", change: { fault: { what: "unhealthy", isMaintenance: true } }, expected: "unclear" },
    { title: "has a known fault", change: { knownUntilMs: Number.MAX_SAFE_INTEGER }, expected: "unclear" },
  ])("classifies a lossy node that $title as neither bad nor good", ({ change, expected }) => {
    expect(conditions(change)?.[2]).toBe(expected);
  });

  /** Classifies the lossy node, with a changed view and a changed verdict. */
  const classify = (change: Partial<NodeView>, edit = (verdict: ClusterHealth) => verdict) => {
    const nodes = network.hosts.map((host) => ({ ...host.view(), ...(host.name === "host-3" && change) }));
    const verdict = clusterHealthOf({ nodes, silent: [], nowMs: network.time.nowMs() });
    return classifyNodes(nodes, edit(verdict))?.get("host-3");
  };

  test.each([
    { title: "alive in Consul", failed: [], expected: true },
    { title: "failed in Consul", failed: ["host-3"], expected: undefined },
    { title: "of unknown liveness", failed: undefined, expected: undefined },
  ])("says whether a node without a sidecar is alive, if it is $title", ({ failed, expected }) => {
    const bare: NodeView = { name: "host-3", id: "", address: "", datacenter: "dc1", trust: "no-sidecar" };
    const nodes = network.hosts.map((host) => (host.name === bare.name ? bare : host.view()));
    const verdict = clusterHealthOf({ nodes, silent: [], nowMs: network.time.nowMs() });
    expect(classifyNodes(nodes, verdict, failed)?.get(bare.name)?.isAliveWithoutSidecar).toBe(expected);
  });

  test.each<{ title: string; change: Partial<NodeView>; isUnfit?: true }>([
    { title: "is down", change: { alive: false, fault: { what: "node-down" } }, isUnfit: true },
    { title: "is in maintenance", change: { fault: { what: "unhealthy", isMaintenance: true } }, isUnfit: true },
    { title: "has a known fault", change: { knownUntilMs: Number.MAX_SAFE_INTEGER }, isUnfit: true },
    { title: "has a dead sidecar", change: { alive: true, fault: { what: "sidecar-down" } } },
    {
      title: "has had no sidecar since a drain",
      change: { alive: true, fault: { what: "sidecar-down", isMaintenance: true, isDrained: true } },
    },
  ])("says whether a node that $title is unfit for a replacement", ({ change, isUnfit }) => {
    expect(classify(change)?.isUnfit).toBe(isUnfit);
  });

  test("notes that a node is too busy to measure, although no finding says so", () => {
    const { state } = network.hosts[2]!.view();
    const busy = { ...state, record: { ...state?.record, isTooBusy: true } } as NonNullable<NodeView["state"]>;
    const withoutFindings = (verdict: ClusterHealth) => ({ ...verdict, findings: [] });
    expect(classify({ state: busy }, withoutFindings)).toMatchObject({ condition: "good", isTooBusy: true });
  });

  test("classifies a lossy node as bad if it still replies to probes while Consul reports it as failed", () => {
    expect(classify({ alive: true, fault: { what: "agent-down" } })).toMatchObject({ condition: "bad" });
  });

  test("classifies a node that has lost its Consul agent as unresponsive if its network is not the cause", () => {
    const withoutCause = (verdict: ClusterHealth) => ({
      ...verdict,
      missed: verdict.missed.map((host) => omitUndefined({ ...host, cause: undefined })),
    });
    expect(classify({ fault: { what: "agent-down" } }, withoutCause)).toMatchObject({ condition: "unresponsive" });
  });

  test("classifies a node with a degraded finding as unclear, and marks it as unjudged only if its fault is known", () => {
    const degrade = (verdict: ClusterHealth) => ({
      ...verdict,
      findings: verdict.findings.map((finding) => ({ ...finding, level: "degraded" as const })),
    });
    expect(classify({}, degrade)).toMatchObject({ condition: "unclear", isUnjudged: false });
    expect(classify({ knownUntilMs: Number.MAX_SAFE_INTEGER })).toMatchObject({ isUnjudged: true });
  });

  test.each<{ title: string; isLossy: (a: number, b: number) => boolean; scope: string; shared: string }>([
    { title: "all links", isLossy: () => true, scope: "cluster", shared: "xxxxxx" },
    { title: "a zone's uplink", isLossy: (a, b) => a > 3 !== b > 3, scope: "boundary", shared: "xxxxxx" },
    { title: "one link", isLossy: (a, b) => a + b === 3, scope: "link", shared: "xx----" },
  ])(
    "calls no node bad for loss on $title, and marks those that share the fault",
    async ({ isLossy, scope, shared }) => {
      const zones = new SimulatedNetwork(6, 2);
      await zones.time.pass(120_000);
      zones.impairment = ({ from, to, protocol }) =>
        isLossy(from, to) && protocol === "probe" && zones.random() < 0.2 ? undefined : 0;
      await zones.time.pass(180_000);
      const nodes = zones.hosts.map((host) => host.view());
      const verdict = clusterHealthOf({ nodes, silent: [], nowMs: zones.time.nowMs() });
      expect(verdict.findings).toMatchObject([{ scope, level: "bad" }]);
      const all = [...classifyNodes(nodes, verdict)!.values()];
      expect(all.map(({ condition }) => condition)).toEqual(Array(6).fill("good"));
      expect(all.map(({ sharesFault }) => (sharesFault ? "x" : "-")).join("")).toBe(shared);
    },
  );

  test("does not classify a node as bad if it replies to probes but has stopped publishing", async () => {
    const healthy = new SimulatedNetwork(4, 1);
    await healthy.time.pass(120_000);
    const frozen = healthy.hosts[2]?.view() as NodeView;
    await healthy.time.pass(frozen.beacon?.record.validityMs ?? 0);
    for (const [trust, condition] of [
      [frozen.trust, "unclear"],
      ["expired", "unresponsive"],
    ] as const) {
      const nodes = healthy.hosts.map((host) => (host.name === frozen.name ? { ...frozen, trust } : host.view()));
      const verdict = clusterHealthOf({ nodes, silent: [], nowMs: healthy.time.nowMs() });
      expect(verdict.findings).toMatchObject([{ kind: "not-publishing", nodes: [frozen.name] }]);
      expect(classifyNodes(nodes, verdict)?.get(frozen.name)?.condition).toBe(condition);
    }
  });

  test("returns undefined during an outage of Consul's servers", () => {
    expect(conditions({}, [{ source: "consul-servers", reason: "no-leader", sinceMs: 0, forMs: 1 }])).toBeUndefined();
  });
});
