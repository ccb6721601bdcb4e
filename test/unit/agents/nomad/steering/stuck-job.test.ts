import {
  holdsOn,
  type JobUpdate,
  judgeUpdate,
  releaseText,
  revertCommand,
} from "../../../../../src/agents/nomad/steering/stuck-job.js";

type Allocation = JobUpdate["allocations"][number];

function allocation(jobVersion: number, given: Partial<Allocation> = {}): Allocation {
  return { jobVersion, clientId: "a", group: "web", status: "running", isLive: true, ageMs: 5_000, ...given };
}

const FAILED = { status: "failed", isLive: false };
const STOPPED = { status: "complete", isLive: false };
const HEALTHY = { wasHealthy: true };
const UNHEALTHY = { wasHealthy: false };
const LASTING = { ageMs: 90_000 };
const SYSTEM = {
  version: 5,
  isSystem: true,
  canaryGroups: [],
  wantsDeployments: true,
  replacesAllAtOnce: false,
  isEvaluated: true,
  deployment: undefined,
} as const;
const SERVICE = { ...SYSTEM, isSystem: false, canaryGroups: ["web"] } as const;

/** Returns the version to revert to, "repair", "evaluate" or "waits" for a hold without that advice, or undefined if there is no hold. */
function revertOf(update: JobUpdate, oldClients: string[] = []) {
  const verdict = judgeUpdate(update, { unready: new Set(["down"]), old: new Set(oldClients) });
  if (verdict?.needsRepair) return "repair";
  return verdict && (verdict.revertTo ?? (verdict.needsEvaluation ? "evaluate" : "waits"));
}

describe("judgeUpdate", () => {
  test.each([
    ["still starts", {}, "waits"],
    ["is healthy", HEALTHY, "evaluate"],
    ["has crashed", FAILED, "repair"],
  ])("names no version of which only another group was healthy, if the repair %s", (_, repair, expected) => {
    const cache = [3, 5].map((version) => allocation(version, { ...HEALTHY, group: "cache" }));
    const allocations = [allocation(3, { ...UNHEALTHY, ...LASTING }), allocation(5, repair), ...cache];
    expect(revertOf({ ...SYSTEM, allocations })).toBe(expected);
  });

  test.each([
    ["was collected", undefined, [allocation(5, HEALTHY)], 3],
    ["was rejected", "failed", [allocation(5, HEALTHY)], 3],
    ["is paused", "paused", [allocation(5, HEALTHY)], 3],
    ["runs, but has placed nothing", "running", [], 3],
    ["runs, but has placed only another group", "running", [allocation(5, { ...HEALTHY, group: "cache" })], 3],
    ["runs, with a failed allocation", "running", [allocation(5, HEALTHY), allocation(5, FAILED)], 3],
    ["runs, with an unhealthy allocation", "running", [allocation(5, { wasHealthy: false })], 3],
    ["runs, with an allocation that is starting", "running", [allocation(5)], "waits"],
    ["runs, with an allocation that is slow to become healthy", "running", [allocation(5, LASTING)], undefined],
    [
      "runs, and only an earlier update has failed",
      "running",
      [allocation(4, FAILED), allocation(5, HEALTHY)],
      undefined,
    ],
  ] as const)("judges a half-updated system job whose deployment %s", (_, deployment, others, expected) => {
    expect(revertOf({ ...SYSTEM, deployment, allocations: [allocation(3), ...others] })).toBe(expected);
  });

  test.each([
    ["is healthy", HEALTHY, "evaluate"],
    ["has failed", FAILED, 3],
    ["keeps running on the old client", { ...LASTING, clientId: "legacy" }, "evaluate"],
  ])(
    "judges a system job that gets no deployment beside an old client, if its new allocation %s",
    (_, given, expected) => {
      expect(revertOf({ ...SYSTEM, allocations: [allocation(3), allocation(5, given)] }, ["legacy"])).toBe(expected);
    },
  );

  test.each([
    ["the job", true, undefined],
    ["only the group", false, "evaluate"],
  ])("judges a good system update with max_parallel = 0 in %s", (_, replacesAllAtOnce, expected) => {
    const allocations = [allocation(3), allocation(5, HEALTHY)];
    expect(revertOf({ ...SYSTEM, wantsDeployments: false, replacesAllAtOnce, allocations })).toBe(expected);
  });

  test("advises no revert of a version that the scheduler has not seen", () => {
    const submitted = { isEvaluated: false, allocations: [allocation(3)] };
    expect([revertOf({ ...SYSTEM, ...submitted }), revertOf({ ...SERVICE, ...submitted })]).toEqual([
      "waits",
      undefined,
    ]);
  });

  test.each([
    ["was rejected", "failed", allocation(5, STOPPED), 3],
    ["has failed", undefined, allocation(5, FAILED), 3],
    ["has failed, while the deployment runs", "running", allocation(5, FAILED), undefined],
    ["has failed, while the deployment is paused", "paused", allocation(5, FAILED), undefined],
    ["was promoted", "failed", allocation(5), undefined],
    ["is gone, while another group has the new version", "failed", allocation(5, { group: "cache" }), 3],
  ] as const)("judges a service whose canary %s", (_, deployment, other, expected) => {
    expect(revertOf({ ...SERVICE, deployment, allocations: [allocation(3), other] })).toBe(expected);
  });

  test("trusts a failed rolling update of a service only while Nomad has its deployment", () => {
    const rolling = { ...SERVICE, canaryGroups: [], allocations: [allocation(3), allocation(5, FAILED)] };
    expect([revertOf({ ...rolling, deployment: "failed" }), revertOf(rolling)]).toEqual([undefined, 3]);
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

  describe("of a system job that has served for months since it missed its deadline", () => {
    const late = allocation(0, { ...UNHEALTHY, ageMs: 1e10 });

    test.each([
      ["crashes", "failed", [allocation(5, FAILED)], "repair"],
      ["crashes, and Nomad has collected it", undefined, [], "repair"],
      ["crashes, and is placed again without a deployment", undefined, [allocation(5, LASTING)], "waits"],
      ["works on only one client", "running", [allocation(5, HEALTHY), allocation(5, FAILED)], "repair"],
      ["runs only in another group", undefined, [allocation(5, { ...HEALTHY, group: "cache" })], "repair"],
      ["misses its deadline too", "failed", [allocation(5, UNHEALTHY)], "repair"],
      ["was rejected", "failed", [allocation(5, HEALTHY)], "repair"],
      ["is starting", "running", [allocation(5)], "waits"],
      ["is healthy", "running", [allocation(5, HEALTHY)], undefined],
      ["is healthy, and has no deployment", undefined, [allocation(5, HEALTHY)], "evaluate"],
      ["crashes after one that was healthy", "failed", [allocation(4, HEALTHY), allocation(5, FAILED)], 4],
      ["crashes, beside a client that has joined since", "failed", [allocation(0), allocation(5, FAILED)], "repair"],
    ] as const)("judges an update that %s", (_, deployment, others, expected) => {
      expect(revertOf({ ...SYSTEM, deployment, allocations: [late, ...others] })).toBe(expected);
    });

    test("does not advise the bad version if the revert misses its deadline again", () => {
      const allocations = [allocation(4, UNHEALTHY), { ...late, jobVersion: 5 }];
      expect(revertOf({ ...SYSTEM, deployment: "failed", allocations })).toBe("repair");
    });

    test("lets a revert finish beside an old client, but no untried version", () => {
      const withCurrent = (ageMs: number) => [
        allocation(4, { ...UNHEALTHY, ...LASTING }),
        allocation(5, { ageMs, clientId: "legacy" }),
      ];
      expect(revertOf({ ...SYSTEM, allocations: withCurrent(1e10) }, ["legacy"])).toBeUndefined();
      expect(revertOf({ ...SYSTEM, allocations: withCurrent(70_000) }, ["legacy"])).toBe("evaluate");
    });

    test("holds nothing for a service in that state", () => {
      expect(revertOf({ ...SERVICE, allocations: [late, allocation(5, FAILED)] })).toBeUndefined();
    });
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

describe("releaseText", () => {
  test.each([
    [{ revertTo: 6 }, "To release host-a, run `nomad job revert -namespace ops logs 6`."],
    [{ revertTo: undefined }, "IBRL releases host-a when a new allocation of logs is healthy."],
    [
      { revertTo: undefined, needsRepair: true },
      "No older version of logs that still runs was ever healthy, so there is none to revert to. To release host-a, run a version that becomes healthy: repair the job's check, or raise its `healthy_deadline`.",
    ],
    [
      { revertTo: undefined, needsEvaluation: true },
      "Nomad makes no deployment for logs. To release host-a, repeat `nomad job eval -namespace ops logs` until every client has the new version.",
    ],
  ] as const)("with the verdict %p", (verdict, text) => {
    const job = { namespace: "ops", jobId: "logs", ...verdict, reach: { clientIds: new Set(["a"]) } };
    expect(releaseText({ job, clients: [{ id: "a", name: "host-a", pool: "edge", datacenter: "eu-1" }] })).toBe(text);
  });
});

describe("revertCommand", () => {
  test("quotes the job's ID for the shell", () => {
    expect(revertCommand({ namespace: "ops", jobId: "a;id", revertTo: 7 })).toBe(
      "nomad job revert -namespace ops 'a;id' 7",
    );
  });
});
