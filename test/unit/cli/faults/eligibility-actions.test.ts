import { EligibilityActions, actionTable } from "../../../../src/cli/faults/eligibility-actions.js";
import { storedRecordsInConsul } from "../../../../src/features/placement/stored-records.js";
import { stdoutTableOptions } from "../../../../src/cli/terminal/columns.js";
import {} from "../../../../src/features/steering/ledger.js";
import { EligibilityModel } from "../../../harness/eligibility-model.js";
import type { KvStore } from "../../../harness/kv-store.js";
import { ledgerKey } from "../../../../src/features/placement/leader/ledger-key.js";

describe("EligibilityActions", () => {
  test("lists the newest action first, and an old one only while its node is ineligible", async () => {
    const model = new EligibilityModel(4);
    const listed = async (sinceMs: number) => {
      const list = new EligibilityActions();
      await list.read(storedRecordsInConsul(model.kv));
      return list.since(sinceMs)?.map(({ what }) => what);
    };
    await model.kv.kvPut("ibrl/v1/placement/dc1/jobs/eligibility", "another key");
    expect(await listed(0)).toEqual([]);
    model.setNode(3, "bad");
    model.startLeader();
    await model.passSeconds(200);
    const sinceMs = model.time.nowMs();
    expect(await listed(sinceMs)).toEqual(["ineligible"]);
    model.setNode(3, "good");
    await model.passSeconds(310);
    expect([await listed(sinceMs), await listed(0)]).toEqual([["eligible"], ["eligible", "ineligible"]]);
  });

  test("names a leading controller by its host", async () => {
    const lock = { node: "hypercore-ibrl-controller", host: "web-3", eligibility: "on" };
    const list = new EligibilityActions();
    await list.read({
      eligibility: async () => [{ name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify(lock)) }],
    });
    expect(list.lines()).toEqual([
      "Nomad: the controller on web-3 is the placement leader, with --nomad-eligibility on.",
    ]);
  });

  test("says who leads, which node is held and what the leader declines, until that changes", async () => {
    const model = new EligibilityModel(5);
    const list = new EligibilityActions();
    const lock = { key: "ibrl/v1/placement/dc1/mover", value: Buffer.from('{"node":"node-1","eligibility":"on"}') };
    const lines = async (session?: string) => {
      const kvList: KvStore["kvList"] = async (...args) => {
        const listed = await model.kv.kvList(...args);
        return { ...listed, value: [...listed.value, { ...listed.value[0]!, ...lock, ...(session && { session }) }] };
      };
      await list.read(
        storedRecordsInConsul({
          kvGet: (key) => model.kv.kvGet(key),
          kvKeys: (prefix) => model.kv.kvKeys(prefix),
          kvList,
        }),
      );
      return list.lines(model.time.nowMs());
    };
    const job = model.addJobOnNodes("shop", [1, 3, 3], { hasRoom: false });
    model.startLeader();
    model.setNode(3, "bad");
    await model.passSeconds(30);
    model.setNode(4, "bad");
    await model.passSeconds(200);
    const held = expect.stringMatching(/^node-3 is held ineligible since 20:02:0\d UTC: node-3 loses packets\.$/);
    const leads = "Nomad: node-1 is the placement leader, with --nomad-eligibility on.";
    expect(await lines("held")).toEqual([
      leads,
      held,
      expect.stringMatching(
        /^Allocations stay on node-3: Allocation shop-1 of job shop, group web\. .*memory exhausted/,
      ),
      expect.stringMatching(/^Allocations stay on node-3: Allocation shop-2 /),
      expect.stringMatching(/^node-4 has a network fault, but stays eligible: At most 1 /),
    ]);
    expect(list.since(Infinity)?.map(({ what }) => what)).toEqual(["stays-eligible", "stays", "stays", "ineligible"]);
    expect(await lines()).toEqual([expect.stringContaining("no placement leader"), held]);

    const index = async () => (await model.kv.kvGet(ledgerKey("dc1"))).value?.modifyIndex;
    const before = await index();
    await model.passSeconds(600);
    expect(await index()).toBe(before);

    model.setNode(4, "good");
    job.hasMeta = false;
    await model.passSeconds(45);
    expect(await lines("held")).toEqual([leads, held]);
    expect([list.since(Infinity)?.length, list.since(0)?.length]).toEqual([1, 4]);
  });

  test("ignores other documents", async () => {
    const list = new EligibilityActions();
    await list.read({ eligibility: async () => [{ name: "eligibility", value: new Uint8Array([1]) }] });
    expect([list.since(0), list.problem]).toEqual([[], undefined]);
  });

  test("returns null, not an empty list, if the ledger cannot be read", async () => {
    const list = new EligibilityActions();
    await list.read({ eligibility: () => Promise.reject(new Error("No cluster leader")) });
    expect([list.since(0), list.problem]).toEqual([null, expect.stringContaining("No cluster leader")]);
  });
});

describe("actionTable", () => {
  test("marks a dry run and escapes control characters from the ledger", () => {
    const action = { atMs: 0, node: "node-3", what: "ineligible", reason: "node-3 is slow.", isDryRun: true };
    const odd = { ...action, node: "\u001b[2J", what: "\u001b[2J", reason: "\u001b[2J" };
    const table = actionTable([action, odd], () => "12:00", stdoutTableOptions());
    expect(table).toMatch(/12:00 +node-3 +would make ineligible +node-3 is slow\./);
    expect(table).not.toContain("\u001b[2J");
  });
});
