import type { TaskAllocation } from "../../../../src/agents/nomad/admin/jobs.js";
import { type ClientState, needsEvaluation, stageOf, taskProblem } from "../../../../src/cli/install/apply/stages.js";

const withEvents = (...events: [type: string, message: string][]) =>
  ({ events: events.map(([type, message]) => ({ type, message })) }) as unknown as TaskAllocation;
const RESTARTING = withEvents(["Terminated", "Exit Code: 1"], ["Restarting", "Task restarting in 5s"]);

describe("taskProblem", () => {
  test.each([
    {
      title: "the driver's refusal",
      allocation: withEvents(["Driver Failure", "no net_admin"], ["Not Restarting", "unrecoverable"]),
      log: "",
      problem: "Driver Failure: no net_admin",
    },
    {
      title: "a lack of memory",
      allocation: withEvents(["Terminated", "OOM Killed"], ["Restarting", ""]),
      log: "",
      problem: "Terminated: OOM Killed",
    },
    {
      title: "a missing program",
      allocation: RESTARTING,
      log: "/local/hypercore: 8: gzip: not found\n",
      problem: "/local/hypercore: 8: gzip: not found",
    },
    {
      title: "the last warning of a log that begins within a line",
      allocation: RESTARTING,
      log: 'denied"}\n{"level":"warn","msg":"no Consul","err":{"message":"refused"}}\n{"level":"info","msg":"retrying"}\n',
      problem: "no Consul: refused",
    },
    { title: "nothing, if only routine events are known", allocation: RESTARTING, log: "", problem: undefined },
  ])("names $title", ({ allocation, log, problem }) => {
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
    {
      title: "goes on with an update whose sidecars are healthy",
      clients: [healthy, waiting],
      isUpdating: true,
      isNeeded: true,
    },
    {
      title: "does not spread an update whose sidecar is not healthy",
      clients: [starting, waiting],
      isUpdating: true,
      isNeeded: false,
    },
    {
      title: "does not spread an update whose sidecar has failed",
      clients: [failed, waiting],
      isUpdating: true,
      isNeeded: false,
    },
    {
      title: "replaces a failed sidecar if there is no update to spread",
      clients: [failed, healthy],
      isUpdating: false,
      isNeeded: true,
    },
    {
      title: "leaves Nomad alone if every client has a sidecar",
      clients: [starting, healthy],
      isUpdating: false,
      isNeeded: false,
    },
  ])("$title", ({ clients, isUpdating, isNeeded }) => {
    expect(needsEvaluation(clients, isUpdating)).toBe(isNeeded);
  });
});
