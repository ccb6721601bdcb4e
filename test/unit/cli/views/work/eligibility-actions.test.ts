import { EligibilityActions, actionTable } from "../../../../../src/cli/views/work/eligibility-actions.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/choose/stored-records.js";
import { stdoutTableOptions } from "../../../../../src/cli/terminal/columns.js";
import { EligibilityModel } from "../../../../harness/eligibility-model.js";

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
    model.set(3, "bad");
    model.startLeader();
    await model.pass(200);
    const sinceMs = model.time.nowMs();
    expect(await listed(sinceMs)).toEqual(["ineligible"]);
    model.set(3, "good");
    await model.pass(310);
    expect([await listed(sinceMs), await listed(0)]).toEqual([["eligible"], ["eligible", "ineligible"]]);
  });

  test("ignores the policies that an older sidecar responds with", async () => {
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
