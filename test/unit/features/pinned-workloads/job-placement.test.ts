/** Tests which nodes spawn and failover try for a job, why they reject others, and what stays reserved. */
import type { Logger } from "pino";
import { type JobDocument, NomadError, type NomadJob, type NomadJobs } from "../../../../src/agents/nomad/api.js";
import type { PassedOverNode } from "../../../../src/agents/nomad/job-meta.js";
import type { NodeChoice } from "../../../../src/features/pinned-workloads/choose/node-selection.js";
import type { JobLocks } from "../../../../src/features/pinned-workloads/job/job-locks.js";
import { JobPlacement, type JobToPlace } from "../../../../src/features/pinned-workloads/job-placement.js";
import { partialDeps } from "../../../harness/selection.js";

const deadline = { signal: new AbortController().signal, remainingMs: () => 1_000 };
let done: string[];
/** The job has this modify index in Nomad. */
let index: number;
let rejected: PassedOverNode[];
let register: () => Promise<number>;

beforeEach(() => {
  done = [];
  index = 7;
  rejected = [];
  register = async () => 8;
});

const placement = new JobPlacement(
  partialDeps({
    selection: {
      select: async ({ mayTake }) => {
        const name = ["a", "b", "c", "d", "e"].find((one) => mayTake?.(one));
        return name === undefined ? undefined : ({ node: { name } } as NodeChoice);
      },
    },
    nomad: {
      plan: async ({ ID }: JobDocument) => (
        done.push(`plan ${ID}`),
        { problems: ID === "on c" ? ["memory exhausted"] : [], warnings: "", answer: {} }
      ),
      job: async () => ({ modifyIndex: index }) as NomadJob,
      register: async ({ ID }: JobDocument) => (done.push(`register ${ID}`), register()),
    } as unknown as NomadJobs,
    decisions: { store: async () => void done.push("keep") },
    locks: { hold: (_: string, at: unknown, act: (at: unknown) => unknown) => act(at) } as unknown as JobLocks,
    wasm: {},
    stopClaims: { release: async () => {} },
    reservations: { release: async (name) => void done.push(`release ${name}`) },
    logger: { info: () => {} } as unknown as Logger,
    recheck: {
      check: async ({ node: { name } }, { allowOverlap }) => {
        done.push(`check ${name}`);
        if (name === "a") return "it is down";
        return name === "b" && !allowOverlap ? "nothing would stop it there" : undefined;
      },
    },
  }),
);
const job: Omit<JobToPlace, "rejected"> = {
  job: "web",
  driver: "docker",
  cpuMhz: 1,
  memoryMb: 1,
  promisedKbit: 0,
  dryRun: false,
  maxNodes: 5,
  allowOverlap: false,
};
const documentFor = ({ node }: NodeChoice): JobDocument => ({ ID: `on ${node.name}` });
const put = (choice: NodeChoice) => placement.register(choice, documentFor(choice), 7, deadline);

/** Places the job. `start` resolves with undefined if the job runs on the node, and otherwise with the reason. */
async function place(start: (choice: NodeChoice) => Promise<string | undefined>, more: Partial<JobToPlace> = {}) {
  const wanted = { ...job, rejected, ...more };
  for await (const choice of placement.choices(wanted, deadline)) {
    if ((await placement.plan(wanted, choice, documentFor(choice), deadline)) === undefined) continue;
    const reason = await start(choice);
    if (reason === undefined) return choice.node.name;
    rejected.push({ node: choice.node.name, reason });
  }
  return undefined;
}

describe("JobPlacement", () => {
  test("takes the first node that passes every check and starts the job, and lists the others with their reasons", async () => {
    const indexes: (number | undefined)[] = [];
    const start = async (choice: NodeChoice) => {
      indexes.push(await put(choice));
      return choice.node.name === "d" ? "it failed there" : undefined;
    };
    expect(await place(start)).toBe("e");
    expect(indexes).toEqual([8, 8]);
    expect(rejected).toEqual([
      { node: "a", reason: "it is down" },
      { node: "b", reason: "nothing would stop it there" },
      { node: "c", reason: "memory exhausted" },
      { node: "d", reason: "it failed there" },
    ]);
    expect(done).toEqual([
      "check a",
      "check b",
      "check c",
      "plan on c",
      "check d",
      "plan on d",
      "keep",
      "register on d",
      "check e",
      "plan on e",
      "keep",
      "register on e",
    ]);
  });

  test("accepts a client that cannot stop the workload if overlap is allowed", async () => {
    expect(await place(async () => undefined)).toBe("d");
    rejected = [];
    expect(await place(async () => undefined, { allowOverlap: true })).toBe("b");
  });

  test("releases the reservation if no node is left or enough nodes were tried", async () => {
    expect(await place(async () => "no")).toBeUndefined();
    expect(rejected).toHaveLength(5);
    expect(done.at(-1)).toBe("release web");
    rejected = [];
    expect(await place(async () => "no", { dryRun: true, maxNodes: 3 })).toBeUndefined();
    expect(rejected).toHaveLength(3);
    expect(done.filter((what) => what.startsWith("release"))).toHaveLength(1);
  });

  test.each<[string, (choice: NodeChoice) => Promise<undefined>, string | undefined]>([
    ["the caller went away before it was registered", () => Promise.reject(new Error("aborted")), "release web"],
    [
      "Nomad did not take it",
      (choice) => {
        register = () => Promise.reject(new NomadError("unreachable", "register", "no answer"));
        return put(choice).then(() => undefined);
      },
      "release web",
    ],
    [
      "the caller went away while it started",
      (choice) => put(choice).then(() => Promise.reject(new Error("aborted"))),
      undefined,
    ],
  ])("keeps the reservation only if Nomad has the job, when %s", async (_, start, last) => {
    await expect(place(start)).rejects.toThrow();
    expect(done.filter((what) => what.startsWith("release")).at(-1)).toBe(last);
  });

  test.each<[string, () => void, string]>([
    ["has changed since it was read", () => (index = 9), "keep"],
    [
      "changes while it is written",
      () => (register = () => Promise.reject(new NomadError("conflict", "register", "index"))),
      "register on d",
    ],
  ])("does not overwrite a job that %s", async (_, arrange, last) => {
    arrange();
    let written: number | undefined = 0;
    await place(async (choice) => void (written = await put(choice)));
    expect(written).toBeUndefined();
    expect(done.slice(-2)).toEqual([last, "release web"]);
  });
});
