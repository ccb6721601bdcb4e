/** Tests how a workload's status is derived from Nomad's job and allocations. */
import { encodeJobMeta } from "../../../../src/agents/nomad/job-meta.js";
import {
  type JobAllocation,
  NomadError,
  type NomadJob,
  type NomadJobs,
  type TaskEvent,
} from "../../../../src/agents/nomad/api.js";
import {
  listWorkloadsNotRunning,
  workloadStatusOf,
} from "../../../../src/features/pinned-workloads/workload-status.js";
import { jobAllocation, workloadSource } from "../../../harness/workload-parts.js";

const DECISION = "3f".repeat(16);
const source = workloadSource({ decisionId: DECISION });
const placed = {
  node: "node-2",
  atMs: 5,
  moves: 0,
  tried: [],
  stopAfterMs: 0,
  killMs: 0,
  passedOver: [{ node: "node-1", reason: "memory exhausted" }],
};
const job = (more: Partial<NomadJob> = {}): NomadJob => ({
  id: "ibrl-1",
  name: "ibrl-1",
  stopped: false,
  modifyIndex: 1,
  meta: new Map(Object.entries(encodeJobMeta({ source, orderHash: "h", placed }))),
  tasks: ["main"],
  ...more,
});
const ended = (exitCode: number, atNs = 1, more: Partial<TaskEvent> = {}): TaskEvent => ({
  type: "Terminated",
  message: "",
  atNs,
  exitCode,
  ...more,
});
function allocation(clientStatus: string, events: TaskEvent[] = [], more: Partial<JobAllocation> = {}): JobAllocation {
  const task = { state: "dead", failed: false, restarts: 0, events };
  return jobAllocation({
    id: "a1",
    jobId: "ibrl-1",
    nodeName: "client",
    clientStatus,
    createdAtMs: 10,
    modifiedAtMs: 20,
    tasks: new Map([["main", task]]),
    ...more,
  });
}

describe("workloadStatusOf", () => {
  test("reports a job that is scaled to 0 as stopped", () => {
    const stopped = allocation("complete", [], { desiredStatus: "stop" });
    expect(workloadStatusOf(job({ count: 0 }), [stopped])).toMatchObject({
      status: "stopped",
      reason: "it is scaled to 0",
    });
  });

  test("names the node on which the workload runs, if a revert has pinned its job to another", () => {
    expect(workloadStatusOf(job({ pinnedNodeId: "drained" }), [allocation("running")])?.node).toBe("client");
    expect(workloadStatusOf(job({ pinnedNodeId: "n" }), [allocation("running")])?.node).toBe("node-2");
  });

  test.each([
    ["running", allocation("running"), { status: "running", reason: "", sinceMs: 10, exitCode: undefined }],
    [
      "restarting",
      allocation("pending", [ended(1)]),
      { status: "starting", reason: "task main: ended with exit code 1" },
    ],
    [
      "failed",
      allocation("failed", [ended(1), ended(7, 2)]),
      { status: "failed", reason: "task main: ended with exit code 7", exitCode: 7, sinceMs: 20 },
    ],
    [
      "killed",
      allocation("failed", [ended(0, 1, { signal: 9 })]),
      { status: "failed", reason: "task main: killed by signal 9", exitCode: 137 },
    ],
    [
      "without its driver",
      allocation("failed", [{ type: "Driver Failure", message: "no such file", atNs: 1 }]),
      { status: "failed", reason: "task main: Driver Failure: no such file", exitCode: undefined },
    ],
    ["lost", allocation("lost"), { status: "lost", reason: "Nomad cannot reach node-2" }],
    ["ended", allocation("complete", [ended(0)]), { status: "ended", exitCode: 0 }],
    [
      "drained",
      allocation("complete", [], { desiredStatus: "stop" }),
      { status: "waiting", reason: "it was stopped on node-2" },
    ],
  ])("reports a workload that is %s", (_, newest, expected) => {
    const older = allocation("running", [], { id: "a0", jobVersion: -1 });
    expect(workloadStatusOf(job(), [newest, older])).toMatchObject({
      id: "ibrl-1",
      allocationId: "a1",
      node: "node-2",
      decisionId: DECISION,
      passedOver: placed.passedOver,
      ...expected,
    });
  });

  test("gives the failed task as the reason, even if another task exited later with code 0", () => {
    const task = (failed: boolean, ...events: TaskEvent[]) => ({ state: "dead", failed, restarts: 0, events });
    const tasks = new Map([
      ["web", task(true, ended(3, 1))],
      ["logs", task(false, ended(0, 2))],
    ]);
    expect(workloadStatusOf(job(), [allocation("failed", [], { tasks })])).toMatchObject({
      reason: "task web: ended with exit code 3",
      exitCode: 3,
    });
  });

  test("reports `waiting` without an allocation, `stopped` for a stopped job, and nothing for a foreign job", () => {
    expect(workloadStatusOf(job(), [])).toMatchObject({
      status: "waiting",
      reason: "Nomad has not started it yet",
      sinceMs: 5,
    });
    expect(workloadStatusOf(job({ stopped: true }), [allocation("complete")])).toMatchObject({ status: "stopped" });
    expect(workloadStatusOf(job({ meta: new Map() }), [])).toBeUndefined();
  });
});

describe("listWorkloadsNotRunning", () => {
  test("reads and lists only jobs that should be running but are not, and skips one that cannot be read", async () => {
    const states = {
      "ibrl-run": "running",
      "ibrl-large": "pending",
      "ibrl-failed": "failed",
      "ibrl-new": "pending",
      "ibrl-done": "complete",
    };
    const read: string[] = [];
    const allocationsOf = Object.entries(states).map(([jobId, status]) =>
      allocation(status, [ended(1)].slice(0, status === "failed" ? 1 : 0), { jobId }),
    );
    const nomad = {
      jobs: async () => ({
        value: [...Object.keys(states), "ibrl-stopped"].map((id) => ({
          id,
          stopped: id === "ibrl-stopped",
          modifyIndex: 1,
        })),
        index: "1",
      }),
      allocationsOf: async () => ({ value: allocationsOf, index: "1" }),
      job: async (id: string) => {
        if (id === "ibrl-large") throw new NomadError("too-large", "job", "too large");
        read.push(id);
        return job({ id });
      },
      jobAllocations: async (id: string) => ({ index: "1", value: allocationsOf.filter(({ jobId }) => jobId === id) }),
    } as unknown as NomadJobs;
    const named: string[] = [];
    const leftOut = { add: (_: string, item: string) => void named.push(item) };
    expect(
      (
        await listWorkloadsNotRunning(
          { nomad, leftOut, clock: { nowMs: () => 1_000 } },
          { signal: new AbortController().signal },
        )
      ).map(({ id, status }) => [id, status]),
    ).toEqual([["ibrl-failed", "failed"]]);
    expect(read).toEqual(["ibrl-failed", "ibrl-new"]);
    expect(named).toEqual(["job ibrl-large"]);
  });
});

describe("listWorkloadsNotRunning without an active workload", () => {
  test("does not make Nomad scan its allocations", async () => {
    const nomad = {
      jobs: async () => ({ value: [{ id: "ibrl-old", stopped: true }] }),
      allocationsOf: () => Promise.reject(new Error("scanned")),
    } as unknown as NomadJobs;
    const deps = { nomad, leftOut: { add: () => {} }, clock: { nowMs: () => 0 } };
    expect(await listWorkloadsNotRunning(deps, new AbortController())).toEqual([]);
  });
});
