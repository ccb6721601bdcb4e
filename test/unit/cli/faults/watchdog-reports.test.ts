import { clusterHealthOf } from "../../../../src/beacon/diagnosis/verdict.js";
import type { NodeState } from "../../../../src/beacon/records/record.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { nodeStates } from "../../../../src/cli/listings/node-state.js";
import { statusLineOf } from "../../../../src/cli/faults/status-line.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { NOW_MS, verifiedState } from "../../../harness/records.js";

const NO_LEADER = { leaderlessSinceMs: NOW_MS - 120_000 };

function statusWith(report: Partial<NodeState>, view: Partial<NodeView> = {}, ...others: NodeView[]) {
  const state = verifiedState({ node: "web-1", ...report });
  const nodes = [fullView({ name: "web-1", view: { state, ...view } }), ...others];
  const verdict = clusterHealthOf({ nodes, silent: [], nowMs: NOW_MS });
  return {
    ...statusLineOf(verdict, NOW_MS),
    level: verdict.level,
    faults: verdict.faults,
    tones: nodeStates(nodes, NOW_MS, verdict)
      .slice(1)
      .map(({ tone }) => tone),
  };
}

describe("the status line with a watchdog's report", () => {
  test("says that nothing leads, with a cure, and counts that as degraded but as no fault", () => {
    expect(statusWith(NO_LEADER)).toMatchObject({
      suspect: "There is no placement leader.",
      proof: expect.stringContaining("web-1 has not seen a leader since"),
      advice: expect.stringContaining("nomad job status hypercore-ibrl-controller"),
      level: "degraded",
      faults: [],
    });
  });

  test.each([
    ["replacement-failed", "A replacement allocation has failed in 5 jobs", "nomad alloc status"],
    ["move-blocked", "IBRL cannot move 5 jobs", "hypercore cluster explain"],
    ["ranks-frozen", "The ranks of 5 policies are frozen", "hypercore policy remove"],
    ["clients-waiting", "5 new Nomad clients have no sidecar", "hypercore install"],
    ["sidecar-missing", "The sidecar does not start on 5 Nomad clients", "Nomad has not placed a sidecar"],
    ["sidecar-lost", "5 Nomad clients have had no sidecar since missing heartbeats", "hypercore install"],
    ["certificate-expiring", "5 certificates that IBRL uses must be renewed", "hypercore install"],
  ])("shows the notice %s with its count, first names and fix, as degraded but as no fault", (kind, text, fix) => {
    const notices = [{ kind, count: 5, first: ["a", "b", "c"], sinceMs: NOW_MS, reason: "" }];
    expect(statusWith({ notices })).toMatchObject({
      suspect: `${text}: a, b, c and 2 more.`,
      advice: expect.stringContaining(fix),
      level: "degraded",
      faults: [],
    });
  });

  test("does not call a replacement failed that waits for the old allocation", () => {
    const reason = "The replacement waits for the end of allocation 7be01c52.";
    const notices = [{ kind: "replacement-failed", count: 1, first: ["mail"], sinceMs: NOW_MS, reason }];
    expect(statusWith({ notices })).toMatchObject({
      suspect: "A replacement allocation cannot start in 1 job: mail.",
      advice: expect.stringContaining(reason),
    });
  });

  test.each([
    {
      isController: true,
      isRefused: true,
      reason: "token of the controller on db-1 was revoked",
      fix: "hypercore install",
    },
    {
      isController: false,
      isRefused: true,
      reason: "token of the placement sidecar on db-1 was revoked",
      fix: "NOMAD_TOKEN",
    },
    {
      isController: true,
      isRefused: false,
      reason: "controller on db-1 could not read Nomad",
      fix: "nomad node status",
    },
  ])("says that the $reason", ({ reason, fix, ...problem }) => {
    const { proof, advice } = statusWith({ leaderProblem: { host: "db-1", error: "no", ...problem }, ...NO_LEADER });
    expect(proof).toContain(reason);
    expect(advice).toContain(fix);
  });

  test("warns of an evicted sidecar, and not of a server that has none", () => {
    const others = ["db-1", "server"].map((name) => bareView(name, { trust: "no-sidecar" }));
    expect(statusWith({ evictions: [{ job: "logs", count: 1, first: ["db-1"] }] }, {}, ...others)).toMatchObject({
      suspect: "Nomad has evicted the sidecar on db-1 to make room for the job logs.",
      level: "degraded",
      faults: [],
      tones: ["wait", "neutral"],
    });
  });

  test.each([
    { isConfirmed: true, words: "Moves are paused until" },
    { isConfirmed: false, words: "no placement leader has confirmed the pause" },
  ])("says '$words' until the pause ends", ({ isConfirmed, words }) => {
    expect(statusWith({ pause: { untilMs: NOW_MS + 60_000, isConfirmed } }).proof).toContain(words);
    expect(statusWith({ pause: { untilMs: NOW_MS, isConfirmed } })).toEqual(statusWith({}));
  });

  test("says so beside a fault too", () => {
    const dead = fullView({ name: "web-2", key: 2, view: { alive: false, fault: { what: "node-down" } } });
    expect(statusWith(NO_LEADER, {}, dead)).toMatchObject({
      suspect: expect.stringContaining("web-2"),
      proof: expect.stringContaining("Also: There is no placement leader."),
      advice: expect.stringContaining("--enable-placement"),
    });
  });

  test.each<Partial<NodeView>>([{ alive: false }, { trust: "pin-conflict" }, { trust: "federated" }])(
    "ignores a reporter with %j",
    (view) => expect(JSON.stringify(statusWith(NO_LEADER, view))).not.toContain("placement leader"),
  );

  test.each([
    [1, ["a"], "a is new, and has"],
    [5, ["a", "b", "c"], "a, b, c and 2 more are new, and have"],
  ])("notes %i new clients without changing the level, until they have a sidecar", (count, first, words) => {
    const waiting = bareView("a", { trust: "no-sidecar" });
    const { proof, level } = statusWith({ newClients: { count, first } }, {}, waiting);
    expect(proof).toContain(`${words} no sidecar yet: run \`hypercore install\` again.`);
    expect(level).toBe(statusWith({}, {}, waiting).level);
    const served = fullView({ name: "a", key: 2 });
    expect(statusWith({ newClients: { count, first } }, {}, served).proof).not.toContain("install");
  });

  test.each([
    ["drain", "draining"],
    ["drained", "drained"],
    ["other", "no-sidecar"],
  ])("gives a client with the cause %s the state %s, and no other node", (cause, text) => {
    const ineligibleClients = [{ cause, count: 1, first: ["a"], clientId: "5f0c11aa" }];
    const watcher = fullView({ name: "web-1", view: { state: verifiedState({ node: "web-1", ineligibleClients }) } });
    const bare = ["a", "b"].map((name) => bareView(name, { trust: "no-sidecar" }));
    expect(nodeStates([watcher, ...bare], NOW_MS).slice(1)).toMatchObject([{ text }, { text: "no-sidecar" }]);
  });

  test.each([
    [
      "other",
      ["a"],
      "a has no sidecar, because it is ineligible in Nomad. If that is not intended, run `nomad node eligibility -enable 5f0c11aa`.",
    ],
    [
      "other",
      ["a", "b"],
      "a and b have no sidecar, because they are ineligible in Nomad. " +
        "If that is not intended, run `nomad node eligibility -enable 5f0c11aa` for a, and do the same for the rest.",
    ],
    [
      "drained",
      ["a"],
      "a has no sidecar, because it is drained and ineligible in Nomad. If that is not intended, run `nomad node eligibility -enable 5f0c11aa`.",
    ],
    ["drain", ["a"], "a has no sidecar, because Nomad is draining it."],
    ["ibrl", ["a", "b"], "a and b have no sidecar, and IBRL keeps them ineligible in Nomad."],
    ["of a later release", ["a"], ""],
  ])("only adds a remark for the ineligible clients with the cause %s: %j", (cause, first, remark) => {
    const report = { ineligibleClients: [{ cause, count: first.length, first, clientId: "5f0c11aa" }] };
    const bare = bareView("a", { trust: "no-sidecar" });
    const usual = statusWith({}, {}, bare);
    expect(statusWith(report, {}, bare)).toEqual({ ...usual, proof: `${usual.proof} ${remark}`.trim() });
    const served = fullView({ name: "a", key: 2 });
    expect(statusWith(report, {}, served)).toEqual(statusWith({}, {}, served));
  });
});
