/** Follows rollouts in virtual time, on clients whose tasks take a given time for each step. */
import type { NomadAdmin } from "../../../../src/agents/nomad/admin/connect.js";
import type { TaskCommand } from "../../../../src/agents/nomad/admin/exec.js";
import { NomadError } from "../../../../src/agents/nomad/call.js";
import { problemsOf } from "../../../../src/cli/install/apply/problems.js";
import { isFailedUpdate, Rollout } from "../../../../src/cli/install/apply/rollout.js";
import { Supply } from "../../../../src/cli/install/apply/supply.js";
import type { Connections } from "../../../../src/cli/install/connections.js";
import { HeldClients } from "../../../../src/cli/install/held-clients.js";
import { PROGRAM_VOLUME, SIDECAR_JOB, STATE_VOLUME, UPLOAD_VARIABLE } from "../../../../src/cli/install/names.js";
import { allocation, client, installed, planned, variableCalls } from "../../../harness/install-plans.js";
import { linkedView, linkReportAbout } from "../../../harness/links.js";
import { skippingClock } from "../../../harness/manual-clock.js";
import { NOW_MS } from "../../../harness/records.js";
import { stuckServiceOn } from "../../../harness/stuck-jobs.js";

const TIMEOUT_MS = 180_000;
const JOB = { version: 1, modifyIndex: 70 };

interface Host {
  stepMs?: number;
  hasProgram?: boolean;
  blocksProbes?: boolean;
  crashes?: boolean;
  refusesExec?: boolean;
  isBehindProxy?: boolean;
  /** The client reports its volumes with the ID "own". The servers list them with this ID, or not at all. */
  listedVolumeId?: string | null;
  /** The client still reports volumes that were deleted a moment ago. */
  hasDeletedVolumes?: boolean;
  /** The servers list the volumes as unavailable until the client registers again. */
  hasMissedHeartbeats?: boolean;
  hasCgroupV1?: boolean;
  rank?: number;
  meta?: [string, string][];
  trust?: "pinned" | "unlisted";
  /** A stuck job holds this client. */
  isHeld?: boolean;
  /** The leader reports that allocations fail to start on this client. */
  isMarked?: boolean;
  /** The sidecar runs, logs this error of Consul, and never becomes healthy. */
  consulError?: string;
  /** The update has not reached this client. */
  isOutdated?: boolean;
  /** The client runs a controller, which misses Nomad's deadline at this many of its starts. */
  lateStarts?: number;
}

async function rollOut(
  hosts: Record<string, Host>,
  deployment = { jobVersion: 1, hasFailed: false },
  jobAt = (_ms: number): object | undefined => JOB,
) {
  const clock = skippingClock(NOW_MS);
  const names = Object.keys(hosts);
  const nameIn = (id: string) => id.split("-").at(-1) ?? "";
  const hostOf = (id: string) => ({ stepMs: 2_000, rank: 1, ...hosts[nameIn(id)] });
  const suppliedAtMs = new Map(names.filter((name) => hostOf(name).hasProgram).map((name) => [name, -60_000]));
  const stepOf = (id: string) =>
    Math.floor((clock.ms - (suppliedAtMs.get(nameIn(id)) ?? Infinity)) / hostOf(id).stepMs);
  const restarts = () => Array.from({ length: clock.ms / 5_000 }, () => ({ type: "Restarting", message: "" }));
  const created = new Set<string>();
  const volumeIds = new Map([STATE_VOLUME, PROGRAM_VOLUME].map((name) => [name, "own"]));
  const entered = new Set<string>();
  const variables = new Map<string, ReadonlyMap<string, string>>();
  const stops: string[] = [];
  const registrations: string[] = [];
  const withController = names.filter((name) => hostOf(name).lateStarts !== undefined);
  const isLate = (name: string) => stops.filter((stopped) => stopped === name).length < hostOf(name).lateStarts!;
  const nomad = {
    steering: { stopAllocation: async (_: string, id: string) => stops.push(nameIn(id)) },
    registerAgain: async (id: string) => registrations.push(nameIn(id)),
    ...variableCalls(variables),
    volumes: {
      evaluateJob: async () => {},
      named: async (volume: string) =>
        names.flatMap((name) => {
          const { listedVolumeId = "own" } = hostOf(name);
          const id = created.has(`${volume} id-of-${name}`) ? "new" : listedVolumeId;
          const state = hostOf(name).hasMissedHeartbeats && !registrations.includes(name) ? "unavailable" : "ready";
          return id === null ? [] : { id, clientId: `id-of-${name}`, state };
        }),
      create: async (volume: string, id: string) => {
        if (!hostOf(id).hasDeletedVolumes)
          throw new NomadError("server", "create", "volume name already exists on this node");
        created.add(`${volume} ${id}`);
      },
    },
    stuckJobs: async () => [stuckServiceOn(...names.flatMap((name) => (hostOf(name).isHeld ? `id-of-${name}` : [])))],
    latestDeployment: async () => deployment,
    deployments: async () => [deployment],
    submittedJob: async () => jobAt(clock.ms),
    taskAllocations: async (jobId: string) =>
      (jobId === SIDECAR_JOB ? names : withController).map((name) =>
        allocation(name, {
          jobVersion: hostOf(name).isOutdated ? 0 : 1,
          ...(jobId !== SIDECAR_JOB && { group: "controller", isMarkedUnhealthy: isLate(name) }),
          ...(hostOf(name).crashes && { events: restarts(), restartedAtMs: clock.nowMs() }),
        }),
      ),
    taskFiles: async ({ id }: { id: string }) => [
      stepOf(id) < 0 ? "waiting" : (["program.tar", "unpacked"][stepOf(id)] ?? "amd64"),
    ],
    passesChecks: async (id: string) => stepOf(id) >= 3 && !hostOf(id).crashes && !hostOf(id).consulError,
    clientDetails: async (id: string) =>
      client(nameIn(id), {
        meta: new Map([["unique.ibrl.rank.cost-optimized", String(hostOf(id).rank)], ...(hostOf(id).meta ?? [])]),
      }),
    logs: async ({ allocationId }: { allocationId: string }) => {
      const msg = hostOf(allocationId).consulError;
      return msg ? [Buffer.from(JSON.stringify({ level: "warn", dependency: "consul", msg }))] : [];
    },
    execInTask: async ({ allocationId, input }: TaskCommand) => {
      const name = nameIn(allocationId);
      entered.add(name);
      if (hostOf(name).refusesExec) throw new NomadError("server", "exec", "exec is disabled");
      if (hostOf(name).isBehindProxy) throw new NomadError("rejected", "exec", "no WebSocket");
      if (input !== undefined) suppliedAtMs.set(name, clock.ms);
      return { exitCode: suppliedAtMs.has(name) ? 0 : 1, stderr: "" };
    },
  } as unknown as NomadAdmin;
  const failingClients = names
    .filter((name) => hostOf(name).isMarked)
    .map((name) => ({ id: `id-of-${name}`, jobId: "api" }));
  const lock = {
    session: "held",
    value: Buffer.from(JSON.stringify({ ranks: [{ policy: "cost-optimized", failingClients }] })),
  };
  const connections = {
    nomad,
    consul: { kvGet: async () => ({ value: lock }) },
    datacenter: "lis",
  } as unknown as Connections;
  const plan = {
    ...planned(
      installed({
        clients: names.map((name) => client(name, { volumeIds, hasCgroupV1: hostOf(name).hasCgroupV1 === true })),
      }),
    ),
    controllers: withController.length,
    volumeTask: "none" as const,
  };
  const upload = {
    architecture: "amd64",
    sha256: "a",
    compressed: async () => ({ bytes: Buffer.alloc(1), sha256: "b" }),
  };
  const held = new HeldClients(connections, clock);
  const supply = new Supply(nomad, held, plan, [upload], () => {});
  const faults = [{ what: "no-answer", sinceMs: NOW_MS - 15_000, lossRatio: 1, tcpPasses: true }] as const;
  const blockedLinks = (node: string) =>
    names.flatMap((peer, index) =>
      peer !== node && hostOf(peer).blocksProbes ? linkReportAbout(index + 1, { peer, received: 0, faults }) : [],
    );
  const views = names.map((node, index) =>
    linkedView(
      index + 1,
      blockedLinks(node),
      { node, nodeId: node, nomadNodeId: node },
      { id: node, trust: hostOf(node).trust ?? "pinned" },
    ),
  );
  const reported: { text: string; atMs: number }[] = [];
  const rollout = new Rollout({
    connections,
    plan,
    supply,
    held,
    clock,
    timeoutMs: TIMEOUT_MS,
    readNodes: async () => views,
    onProgress: () => {},
    onClosedPort: (text) => reported.push({ text, atMs: clock.ms }),
    onObstacle: (name, obstacle) => reported.push({ text: `${name}: ${obstacle}`, atMs: clock.ms }),
    onProblem: (name, problem) => reported.push({ text: `${name}: ${problem}`, atMs: clock.ms }),
  });
  await rollout.prepareClients();
  const result = await rollout.follow({ sidecar: JOB.modifyIndex });
  const { problems } = await problemsOf({ connections, plan, supply }, result);
  return {
    reported,
    stops,
    registrations,
    created: [...created],
    held: held.holds().flatMap(({ clients }) => clients.map(({ name }) => name)),
    reverts: isFailedUpdate(plan, result),
    problems: problems.map(({ name, reason }) => `${name}: ${reason}`).join("\n"),
    entered: [...entered],
    elapsedMs: clock.ms,
    withoutProgram: variables.get(UPLOAD_VARIABLE)?.get("without_program"),
  };
}

describe("Rollout", () => {
  test.each<[string, Host, string[]]>([
    ["keeps a controller that came up in time", { lateStarts: 0 }, []],
    ["replaces a controller that came up after Nomad's deadline", { lateStarts: 1 }, ["b"]],
    ["replaces a controller that is always late only once", { lateStarts: Infinity }, ["b"]],
    ["keeps a late controller that has not come up", { lateStarts: 1, refusesExec: true }, []],
  ])("%s", async (_, b, stops) => {
    expect(await rollOut({ a: { lateStarts: 0 }, b })).toMatchObject({ stops });
  });

  test.each<{ title: string; hosts: Record<string, Host>; problems: RegExp }>([
    { title: "waits while each step is within the timeout", hosts: { a: {}, b: { stepMs: 170_000 } }, problems: /^$/ },
    {
      title: "waits for a slow client beside a broken one",
      hosts: { a: { crashes: true }, b: { stepMs: 100_000 } },
      problems: /^a: .*$/,
    },
    {
      title: "gives up on a step that exceeds the timeout",
      hosts: { a: { stepMs: 400_000 } },
      problems: /unpacking.*--timeout/,
    },
    { title: "waits for a rank", hosts: { a: { rank: 5 } }, problems: /it has rank 5 \(no data\)/ },
    {
      title: "waits for the end of a loan",
      hosts: { a: { meta: [["unique.ibrl.borrowed_until", "measured"]] } },
      problems: /has no network measurements, so .* borrowed/,
    },
    { title: "does not wait for a marked client's rank", hosts: { a: { rank: 5, isMarked: true } }, problems: /^$/ },
    {
      title: "names a client outside the allow-list",
      hosts: { a: { rank: 5, trust: "unlisted" } },
      problems: /trust allow a/,
    },
  ])("$title", async ({ hosts, problems }) => {
    expect((await rollOut(hosts)).problems).toMatch(problems);
  });

  test("reports a closed probe port once, long before the timeout, and not for rank 5 alone", async () => {
    const blocked = { rank: 5, blocksProbes: true };
    const { reported } = await rollOut({ a: blocked, b: blocked });
    expect(reported).toMatchObject([{ text: expect.stringContaining("probe") }]);
    expect(reported[0]?.atMs).toBeLessThan(30_000);
    expect((await rollOut({ a: { rank: 5 }, b: { rank: 5 } })).reported).toEqual([]);
  });

  const BAD_UPDATE = { a: { consulError: "unknown authority" }, b: { isOutdated: true } };

  test("reports a sidecar's error once, long before the timeout", async () => {
    const { reported, elapsedMs, reverts } = await rollOut(BAD_UPDATE);
    expect({ reported, reverts }).toMatchObject({ reported: [{ text: "a: unknown authority" }], reverts: true });
    expect(reported[0]?.atMs).toBeLessThan(45_000);
    expect(elapsedMs).toBeGreaterThan(TIMEOUT_MS);
  });

  const FAILED = { jobVersion: 1, hasFailed: true };

  test.each([FAILED, { jobVersion: 0, hasFailed: false }])(
    "with the deployment %j, ends a bad update before a new rank can spread it",
    async (deployment) => {
      const { elapsedMs, reverts } = await rollOut(BAD_UPDATE, deployment);
      expect({ reverts }).toEqual({ reverts: true });
      expect(elapsedMs).toBeLessThan(45_000);
    },
  );

  test("after a failed deployment, still waits for a slow sidecar", async () => {
    const hosts = { a: { stepMs: 100_000 }, b: { isOutdated: true } };
    expect(await rollOut(hosts, FAILED)).toMatchObject({ reported: [], reverts: false });
  });

  test("an update with one healthy sidecar has not failed", async () => {
    expect(await rollOut({ ...BAD_UPDATE, c: {} }, FAILED)).toMatchObject({ reverts: false });
  });

  test.each([
    [0, { version: 0, modifyIndex: 50 }, "Version 0 of the job hypercore-ibrl has replaced"],
    [4_000, { version: 2, modifyIndex: 90 }, "Version 2 of the job hypercore-ibrl has replaced"],
    [4_000, undefined, "was stopped"],
  ])("fails if after %d ms the job is %j", async (atMs, job, message) => {
    await expect(rollOut({ a: {} }, undefined, (ms) => (ms < atMs ? JOB : job))).rejects.toThrow(message);
  });

  test("after Nomad's own revert, still names the cause and reverts", async () => {
    const outcome = await rollOut(BAD_UPDATE, FAILED, (ms) => (ms < 4_000 ? JOB : { version: 2 }));
    expect(outcome).toMatchObject({ reverts: true, problems: expect.stringContaining("unknown authority") });
  });

  test("does not count a crash loop as progress", async () => {
    expect((await rollOut({ a: { crashes: true } })).elapsedMs).toBeLessThan(TIMEOUT_MS);
  });
});

describe("Supply", () => {
  test.each<[Host, RegExp]>([
    [
      { listedVolumeId: null },
      /^b: .*no longer have a record of this client's volumes hypercore-ibrl-state and .*state\.db.*$/,
    ],
    [{ listedVolumeId: "from-a-snapshot" }, /^b: .*forgotten.*$/],
    [{ isBehindProxy: true }, /^b: .*WebSocket.*proxy.*$/],
  ])("names the obstacle of %j at once, and waits only for the other clients", async (b, text) => {
    const { reported, problems, elapsedMs } = await rollOut({ a: {}, b });
    expect(reported).toEqual([{ text: expect.stringMatching(text), atMs: 0 }]);
    expect(problems).toMatch(text);
    expect(elapsedMs).toBeLessThan(15_000);
  });

  test.each<Host>([
    { listedVolumeId: null, hasDeletedVolumes: true },
    { isBehindProxy: true, hasProgram: true },
  ])("sees no obstacle in %j", async (a) => {
    expect(await rollOut({ a })).toMatchObject({ reported: [], problems: "" });
  });

  test("does not enter a task that is crashing", async () => {
    expect((await rollOut({ a: { hasProgram: true, crashes: true }, b: {} })).entered).toEqual(["b"]);
  });

  test("with cgroup v1, enters only a task that waits for the program", async () => {
    const hosts = { a: { hasProgram: true, hasCgroupV1: true }, b: { hasProgram: true }, c: { hasCgroupV1: true } };
    expect(await rollOut(hosts)).toMatchObject({ entered: ["b", "c"], problems: "" });
  });

  test("lets the controllers wait if no upload succeeds", async () => {
    expect(await rollOut({ a: { refusesExec: true } })).toMatchObject({
      withoutProgram: "wait",
      problems: expect.stringMatching(/exec is disabled.*--url/),
    });
  });

  test("reaches a client behind many that refuse", async () => {
    const refusing = Object.fromEntries(Array.from({ length: 30 }, (_, index) => [`c${index}`, { refusesExec: true }]));
    expect(await rollOut({ ...refusing, last: {} })).toMatchObject({
      withoutProgram: "move",
      problems: expect.not.stringContaining("last:"),
    });
  });
});

describe("Rollout: held clients", () => {
  test("does not wait for a rank that the leader may not write", async () => {
    const { problems, held, elapsedMs } = await rollOut({ a: {}, b: { rank: 5, isHeld: true }, c: { isHeld: true } });
    expect([problems, held]).toEqual(["", ["b"]]);
    expect(elapsedMs).toBeLessThan(TIMEOUT_MS);
  });

  test("lets a client with unavailable volumes register again, once, unless it is held", async () => {
    const returned = { hasMissedHeartbeats: true };
    const { problems, registrations } = await rollOut({ a: {}, b: returned, c: { ...returned, isHeld: true } });
    expect(registrations).toEqual(["b"]);
    expect(problems).toMatch(/^c: .* while a job with a failed or rejected update holds it\.$/);
  });

  test("creates no volume on a client that has become held since the plan", async () => {
    const withoutVolumes = { listedVolumeId: null, hasDeletedVolumes: true };
    const { problems, created } = await rollOut({ a: withoutVolumes, b: { ...withoutVolumes, isHeld: true } });
    expect(created).toEqual([`${STATE_VOLUME} id-of-a`, `${PROGRAM_VOLUME} id-of-a`]);
    expect(problems).toBe("b: It gets no volume while a job with a failed or rejected update holds it.");
  });
});
