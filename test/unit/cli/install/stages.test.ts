import type { TaskAllocation } from "../../../../src/agents/nomad/admin/jobs.js";
import { type ClientState, needsEvaluation, stageOf, taskProblem } from "../../../../src/cli/install/apply/stages.js";

const withEvents = (...events: [type: string, message: string][]) =>
  ({ events: events.map(([type, message]) => ({ type, message })) }) as unknown as TaskAllocation;
const RESTARTING = withEvents(["Terminated", "Exit Code: 1"], ["Restarting", "Task restarting in 5s"]);

describe("taskProblem", () => {
  test.each([
    [
      "the driver's refusal",
      withEvents(["Driver Failure", "no net_admin"], ["Not Restarting", "unrecoverable"]),
      "",
      "Driver Failure: no net_admin",
    ],
    ["a lack of memory", withEvents(["Terminated", "OOM Killed"], ["Restarting", ""]), "", "Terminated: OOM Killed"],
    ["a missing program", RESTARTING, "/local/hypercore: 8: gzip: not found\n", "/local/hypercore: 8: gzip: not found"],
    [
      "the last warning of a log that begins within a line",
      RESTARTING,
      'denied"}\n{"level":"warn","msg":"no Consul","err":{"message":"refused"}}\n{"level":"info","msg":"retrying"}\n',
      "no Consul: refused",
    ],
    ["nothing, if only routine events are known", RESTARTING, "", undefined],
  ])("names %s", (_, allocation, log, problem) => {
    expect(taskProblem(allocation, log)).toBe(problem);
  });
});

describe("needsEvaluation", () => {
  const clientWith = (allocation: Partial<TaskAllocation> | undefined, passesChecks = false) => {
    const state = { hasVolumes: true, hasProgram: true, allocation, passesChecks } as ClientState;
    return { state, stage: stageOf(state) };
  };
  const waiting = clientWith(undefined);
  const failed = clientWith({ isWanted: true, hasEnded: true });
  const starting = clientWith({ isWanted: true });
  const healthy = clientWith({ isWanted: true }, true);

  test.each([
    ["goes on with an update whose sidecars are healthy", [healthy, waiting], true, true],
    ["does not spread an update whose sidecar is not healthy", [starting, waiting], true, false],
    ["does not spread an update whose sidecar has failed", [failed, waiting], true, false],
    ["replaces a failed sidecar if there is no update to spread", [failed, healthy], false, true],
    ["leaves Nomad alone if every client has a sidecar", [starting, healthy], false, false],
  ])("%s", (_, clients, isUpdating, isNeeded) => {
    expect(needsEvaluation(clients, isUpdating)).toBe(isNeeded);
  });
});
