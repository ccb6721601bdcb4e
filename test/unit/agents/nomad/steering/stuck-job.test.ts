import {
  holdsOn,
  type JobUpdate,
  revertCommand,
  versionToRevertTo,
} from "../../../../../src/agents/nomad/steering/stuck-job.js";

type Allocation = JobUpdate["allocations"][number];

function allocation(jobVersion: number, given: Partial<Allocation> = {}): Allocation {
  return { jobVersion, clientId: "a", group: "web", status: "running", isLive: true, ...given };
}

const FAILED = { status: "failed", isLive: false };
const STOPPED = { status: "complete", isLive: false };
const SYSTEM = { version: 5, isSystem: true, canaryGroups: [], deployment: undefined } as const;
const SERVICE = { ...SYSTEM, isSystem: false, canaryGroups: ["web"] } as const;
const revertOf = (update: JobUpdate) => versionToRevertTo(update, (id) => id !== "down");

describe("versionToRevertTo", () => {
  test.each([
    ["has ended, or was collected", undefined, [], 3],
    ["is paused", "paused", [allocation(5)], 3],
    ["runs, with a failed allocation", "running", [allocation(5, FAILED)], 3],
    ["runs, with an unhealthy allocation", "running", [allocation(5, { wasHealthy: false })], 3],
    ["runs, with an allocation that is starting", "running", [allocation(5)], undefined],
    ["runs, and only an earlier update has failed", "running", [allocation(4, FAILED), allocation(5)], undefined],
  ] as const)("judges a half-updated system job whose deployment %s", (_, deployment, others, expected) => {
    expect(revertOf({ ...SYSTEM, deployment, allocations: [allocation(3), ...others] })).toBe(expected);
  });

  test.each([
    ["was rejected", undefined, allocation(5, STOPPED), 3],
    ["has failed", undefined, allocation(5, FAILED), 3],
    ["has failed, while the deployment runs", "running", allocation(5, FAILED), undefined],
    ["has failed, while the deployment is paused", "paused", allocation(5, FAILED), undefined],
    ["was promoted", undefined, allocation(5), undefined],
    ["is gone, while another group has the new version", undefined, allocation(5, { group: "cache" }), 3],
  ] as const)("judges a service whose canary %s", (_, deployment, other, expected) => {
    expect(revertOf({ ...SERVICE, deployment, allocations: [allocation(3), other] })).toBe(expected);
  });

  test("finds no fault with a service without canaries, of which Nomad retries only the failed allocation", () => {
    const allocations = [allocation(3), allocation(5, FAILED)];
    expect(revertOf({ ...SERVICE, canaryGroups: [], allocations })).toBeUndefined();
  });

  test.each([[STOPPED], [FAILED], [{ status: "pending" }], [{ clientId: "down" }]])(
    "needs an older allocation that runs on a ready client, which one with %j does not",
    (given) => {
      for (const job of [SYSTEM, SERVICE])
        expect(revertOf({ ...job, allocations: [allocation(3, given), allocation(5, FAILED)] })).toBeUndefined();
    },
  );

  test("never advises going back to the unhealthy version that a revert has not replaced everywhere", () => {
    expect(revertOf({ ...SYSTEM, allocations: [allocation(4, { wasHealthy: false }), allocation(5)] })).toBeUndefined();
  });

  test("names the last complete version after two failed updates", () => {
    const allocations = [allocation(4), allocation(2), allocation(1, STOPPED)];
    expect(revertOf({ ...SYSTEM, allocations })).toBe(2);
  });
});

describe("holdsOn", () => {
  test.each([
    [{ pool: "edge", datacenters: ["eu-*"] }, true],
    [{ pool: "all", datacenters: ["us-1", "eu-1"] }, true],
    [{ pool: "default", datacenters: ["*"] }, false],
    [{ pool: "edge", datacenters: ["us-*"] }, false],
    [{ clientIds: new Set(["a", "b"]) }, true],
    [{ clientIds: new Set(["b"]) }, false],
  ])("with the reach %p is %p for client a of pool edge in eu-1", (reach, expected) => {
    const job = { namespace: "ops", jobId: "logs", revertTo: 0, reach };
    const clients = [{ id: "a", name: "host-a", pool: "edge", datacenter: "eu-1" }];
    expect(holdsOn(clients, [job])).toEqual(expected ? [{ job, clients }] : []);
  });
});

describe("revertCommand", () => {
  test("quotes the job's ID for the shell", () => {
    expect(revertCommand({ namespace: "ops", jobId: "a;id", revertTo: 7 })).toBe(
      "nomad job revert -namespace ops 'a;id' 7",
    );
  });
});
