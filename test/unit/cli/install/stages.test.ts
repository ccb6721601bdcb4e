import type { TaskAllocation } from "../../../../src/agents/nomad/admin/jobs.js";
import { type ClientState, needsEvaluation, stageOf } from "../../../../src/cli/install/apply/stages.js";
import { TaskPhases } from "../../../../src/cli/install/apply/task-phases.js";
import { taskProblem } from "../../../../src/cli/install/apply/task-problem.js";
import { linkedView } from "../../../harness/links.js";

const withEvents = (...events: [type: string, message: string][]) =>
  ({ events: events.map(([type, message]) => ({ type, message })) }) as unknown as TaskAllocation;
const logOf = (...entries: object[]) => entries.map((entry) => JSON.stringify(entry)).join("\n");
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
      title: "the command that accepts a new key",
      allocation: withEvents(["Started", ""]),
      log: logOf({ level: "error", problem: "job-key", msg: "Run `hypercore trust allow web-7=0a1b`." }),
      problem: "Run `hypercore trust allow web-7=0a1b`",
    },
    {
      title: "nothing once the new key is accepted",
      allocation: withEvents(["Started", ""]),
      log: logOf(
        { level: "error", problem: "job-key", msg: "Refused." },
        { level: "info", problem: "job-key", msg: "Over" },
      ),
      problem: undefined,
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
      title: "an outage of Consul in a log that begins within a line",
      allocation: RESTARTING,
      log: 'denied"}\n{"level":"warn","msg":"Dependency is down","dependency":"consul","reason":"no Consul: refused"}\n{"level":"info","msg":"retrying"}\n',
      problem: "no Consul: refused",
    },
    {
      title: "no unrelated warning or error",
      allocation: withEvents(["Started", ""]),
      log: logOf(
        { level: "warn", msg: "a network port is slower than it should be" },
        { level: "error", msg: "Dependency refuses us", dependency: "webhook" },
        { level: "error", msg: "could not write the epoch to disk" },
      ),
      problem: undefined,
    },
    {
      title: "no outage that has ended",
      allocation: RESTARTING,
      log: logOf(
        { level: "warn", msg: "Dependency is down", dependency: "consul" },
        { level: "info", msg: "Dependency is up", dependency: "consul" },
      ),
      problem: undefined,
    },
    {
      title: "the error with which the task has exited",
      allocation: RESTARTING,
      log: logOf(
        { level: "error", msg: "the sidecar does not start", reason: "port in use" },
        { level: "warn", msg: "an unknown variable has no effect" },
      ),
      problem: "the sidecar does not start: port in use",
    },
    {
      title: "no wait that ended with the start",
      allocation: withEvents(["Template", "Missing: a variable"], ["Started", ""]),
      log: "",
      problem: undefined,
    },
    {
      title: "a failed template",
      allocation: withEvents(["Template", "Missing: a variable"], ["Killing", "Template failed: 500"]),
      log: "",
      problem: "Killing: Template failed: 500",
    },
    { title: "nothing, if only routine events are known", allocation: RESTARTING, log: "", problem: undefined },
  ])("names $title", ({ allocation, log, problem }) => {
    expect(taskProblem(allocation, log)).toBe(problem);
  });

  test.each(["consul", "consul leader", "joining the cluster", "publishing kv", "controller's agents"])(
    "recognizes the dependency name %j, which released tasks log",
    (dependency) => {
      const log = logOf({ level: "warn", msg: "Dependency is down", dependency, reason: "refused" });
      expect(taskProblem(withEvents(["Started", ""]), log)).toBe("refused");
    },
  );
});

describe("stageOf", () => {
  test.each([
    ["earlier", "pin"],
    ["present", "done"],
  ])("with the trusted record of the %s machine of a name, is %s", (nodeId, stage) => {
    const view = linkedView(1, [], { nodeId, nomadNodeId: "client" }, { id: "present" });
    const state = { hasVolumes: true, hasProgram: true, allocation: { isWanted: true }, phase: "healthy", view };
    expect(stageOf(state as ClientState)).toBe(stage);
  });
});

describe("needsEvaluation", () => {
  const clientWith = (allocation: Partial<TaskAllocation> | undefined, passesChecks = false) => {
    const state = {
      hasVolumes: true,
      hasProgram: true,
      allocation,
      phase: passesChecks ? "healthy" : "starting",
    } as ClientState;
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

describe("TaskPhases, on a sticky disk that has an old program in /local", () => {
  test.each([
    { tmp: [], isTaskRunning: false, phase: undefined },
    { tmp: ["waiting"], isTaskRunning: true, phase: "waiting" },
    { tmp: [], isTaskRunning: true, phase: undefined },
    { tmp: ["amd64"], isTaskRunning: true, phase: "healthy" },
  ])(
    "with $tmp in /tmp and isTaskRunning=$isTaskRunning, the phase is $phase",
    async ({ tmp, isTaskRunning, phase }) => {
      const allocation = { id: "a", group: "sidecar", isTaskRunning } as TaskAllocation;
      const files = { tmp, local: ["amd64", "hypercore"] };
      const phases = new TaskPhases(
        { taskFiles: async (_, directory) => files[directory], passesChecks: async () => true },
        true,
      );
      await phases.read([allocation]);
      expect(phases.of(allocation)).toBe(phase);
    },
  );
});
