import { decodeMovableJob } from "../../../../../src/agents/nomad/steering/jobs.js";
import {
  movableJobsFilter,
  NO_SELECTION,
  type Selection,
  SELECTION_ENTRY_RULE,
  selectJob,
  skipText,
  withSelection,
} from "../../../../../src/agents/nomad/steering/selection.js";

const CHECKED = { Services: [{ Name: "web", Checks: [{ Type: "http" }] }] };
const UNCHECKED = { Services: [{ Name: "web" }] };
const REDIS = { ...CHECKED, Tasks: [{ Config: { image: "redis:7" } }] };
const WITHOUT_SERVICE = {};
const STATIC_PORT = { ...CHECKED, Networks: [{ ReservedPorts: [{ Value: 53 }] }] };
const STATIC_PORT_IN_TASK = { ...CHECKED, Tasks: [{ Resources: { Networks: STATIC_PORT.Networks } }] };

/** Returns the only group of the job shop/web, under a selection of the namespace unless another is given. */
function groupOf({ group = CHECKED as object, Meta = {}, selection = {} as Partial<Selection> }) {
  const TaskGroups = [{ Name: "web", Count: 3, ...group }];
  const job = decodeMovableJob({ Namespace: "shop", ID: "web", Type: "service", Version: 0, Meta, TaskGroups });
  return withSelection(job, { ...NO_SELECTION, include: ["shop"], ...selection }).groups.get("web")!;
}

describe("selectJob", () => {
  test.each([
    { entry: "shop", jobId: "web", verdict: "selected" },
    { entry: "*", jobId: "web", verdict: "selected" },
    { entry: "sh*/w*b", jobId: "web", verdict: "selected" },
    { entry: "shop/team/plan", jobId: "team/plan", verdict: "selected" },
    { entry: "sho", jobId: "web", verdict: "unmatched" },
    { entry: "web", jobId: "web", verdict: "unmatched" },
    { entry: "shop/w.b", jobId: "web", verdict: "unmatched" },
    { entry: "shop/web", jobId: "web-2", verdict: "unmatched" },
    { entry: "shop", jobId: "hypercore-ibrl-controller", verdict: "ibrl-job" },
    { entry: "shop/ibrl-0123abcd", jobId: "ibrl-0123abcd", verdict: "ibrl-job" },
  ])("$entry leaves shop/$jobId $verdict", ({ entry, jobId, verdict }) => {
    expect(selectJob({ ...NO_SELECTION, include: [entry] }, { namespace: "shop", jobId })).toBe(verdict);
  });
});

describe("withSelection", () => {
  test.each([
    { title: "a checked service", group: CHECKED, byWildcard: "selected", byName: "selected" },
    { title: "a static port", group: STATIC_PORT, byWildcard: "static-port", byName: "selected" },
    { title: "a task's static port", group: STATIC_PORT_IN_TASK, byWildcard: "static-port", byName: "selected" },
    { title: "a Redis", group: REDIS, byWildcard: "data-store", byName: "selected" },
    { title: "no service", group: WITHOUT_SERVICE, byWildcard: "no-check", byName: "selected" },
    // The rules for all moves refuse a service without a check.
    { title: "an unchecked service", group: UNCHECKED, byWildcard: "no-check", byName: "selected" },
  ])("a group with $title is $byWildcard by a wildcard, and $byName by name", ({ group, byWildcard, byName }) => {
    for (const entry of ["shop", "shop/*", "*/web", "shop/web"]) {
      const selection = entry === "shop/web" ? byName : byWildcard;
      const rebalanceMode = selection === "selected" ? "true" : undefined;
      expect(groupOf({ group, selection: { include: [entry] } })).toMatchObject({ selection, rebalanceMode });
    }
  });

  test.each(["shop", "shop/web"])("%s does not select a policy's target", (entry) => {
    const selection = { include: [entry], targetServices: ["Web"] };
    expect(groupOf({ selection })).toMatchObject({ selection: "policy-target", rebalanceMode: undefined });
  });

  test.each([
    { key: "ibrl_rebalance", value: "false", mode: undefined },
    { key: "ibrl_rebalance", value: "no", mode: undefined },
    { key: "ibrl_rebalance", value: "dry-run", mode: "dry-run" },
    { key: "ibrl_follow_ranks", value: "false", mode: undefined },
    { key: "ibrl_follow_ranks", value: "dry-run", mode: "dry-run" },
  ])("$key = $value wins, in the job or in the group", ({ key, value, mode }) => {
    const Meta = { [key]: value };
    expect(groupOf({ Meta }).rebalanceMode).toBe(mode);
    expect(groupOf({ group: { ...CHECKED, Meta } }).rebalanceMode).toBe(mode);
  });

  test("a group that a wildcard would skip is rebalanced by its own key", () => {
    const Meta = { ibrl_rebalance: "true" };
    expect(groupOf({ group: STATIC_PORT, Meta }).rebalanceMode).toBe("true");
    expect(groupOf({ group: { ...STATIC_PORT, Meta } }).rebalanceMode).toBe("true");
  });

  test.each([{ include: ["shop/web"] }, { include: [] }])(
    "an exception wins over $include and the job's key, and leaves its other moves alone",
    ({ include }) => {
      const Meta = { ibrl_rebalance: "true", ibrl_follow_ranks: "true", ibrl_leave_bad_hosts: "true" };
      expect(groupOf({ Meta, selection: { include, except: ["*/w*"] } })).toMatchObject({
        selection: "excepted",
        rebalanceMode: undefined,
        followsRanks: true,
        leavesBadHosts: true,
      });
    },
  );

  test("permits no other move than rebalancing", () => {
    expect(groupOf({})).toMatchObject({ followsRanks: false, leavesBadHosts: undefined, mayLeaveData: false });
  });
});

describe("skipText", () => {
  test("says what a move loses before it advises naming the job", () => {
    expect(skipText("data-store", { namespace: "shop", jobId: "db" })).toMatch(
      /loses an allocation's memory, files and running work.* exact name, shop\/db, to --rebalance/,
    );
  });

  test.each(["selected", "unmatched", "excepted", "constructor"])("has no text for %s", (verdict) => {
    expect(skipText(verdict)).toBeUndefined();
  });
});

test("movableJobsFilter: adds the service jobs of the selected namespaces to those with a key", () => {
  const filter = movableJobsFilter({ ...NO_SELECTION, include: ["shop/web", "shop/api", "team-*"] });
  expect(filter).toBe(
    `${movableJobsFilter(NO_SELECTION)} or (Type == "service" and Namespace matches "^(shop|team-.*)$")`,
  );
});

test.each(["", "/web", "shop/", "sh op", "shop/a b", 'a"b', "a|b", "shop.web"])(
  "SELECTION_ENTRY_RULE: refuses %j",
  (entry) => expect(entry).not.toMatch(SELECTION_ENTRY_RULE),
);
