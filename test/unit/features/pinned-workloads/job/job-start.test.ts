/** Tests how a job's start is read from its task events, and how logs are streamed with backpressure. */
import type { JobAllocation, NomadJobs } from "../../../../../src/agents/nomad/api.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { followLogs, mergeStreams } from "../../../../../src/features/pinned-workloads/log-reading.js";
import { startStateOf, waitForStart } from "../../../../../src/features/pinned-workloads/job/job-start.js";
import { retainedPromises } from "../../../../harness/heap.js";
import { jobAllocation } from "../../../../harness/workload-parts.js";

type Event = [type: string, message?: string, exitCode?: number];
const allocation = (clientStatus: string, events: Event[], desiredStatus = "run"): JobAllocation =>
  jobAllocation({
    clientStatus,
    desiredStatus,
    tasks: new Map([
      [
        "main",
        {
          state: "pending",
          failed: false,
          restarts: 0,
          events: events.map(([type, message = "", exitCode]) => ({
            type,
            message,
            atNs: 0,
            ...(exitCode === undefined ? {} : { exitCode }),
          })),
        },
      ],
    ]),
  });

describe("startStateOf", () => {
  test.each([
    ["running", [["Received"], ["Started"]], { state: "running" }],
    ["pending", [["Received"], ["Downloading Artifacts"]], { state: "pending" }],
    [
      "pending",
      [["Received"], ["Driver Failure", "no such image"]],
      { state: "failed", reason: "task main: Driver Failure: no such image" },
    ],
    [
      "pending",
      [["Failed Artifact Download", "404"]],
      { state: "failed", reason: "task main: Failed Artifact Download: 404" },
    ],
    // The task has run before, so Nomad's restart policy handles the failure.
    ["running", [["Started"], ["Terminated"], ["Driver Failure"]], { state: "running" }],
    [
      "failed",
      [["Started"], ["Terminated", "", 3]],
      { state: "failed", reason: "task main: ended with exit code 3", exitCode: 3 },
    ],
    // Nomad restarts the task, but the program has finished.
    [
      "pending",
      [["Started"], ["Terminated", "", 0], ["Restarting"]],
      { state: "failed", reason: "task main: ended with exit code 0", exitCode: 0 },
    ],
    ["pending", [["Started"], ["Terminated", "", 1], ["Restarting"]], { state: "pending" }],
    ["lost", [], { state: "failed", reason: "the allocation is lost" }],
  ] as [string, Event[], object][])("classifies a %s allocation with the events %j", (status, events, expected) => {
    expect(startStateOf(allocation(status, events))).toEqual(expected);
  });

  test("reports a pending allocation that Nomad wants to stop as failed", () => {
    expect(startStateOf(allocation("pending", [], "stop"))).toEqual({
      state: "failed",
      reason: "the allocation is pending",
    });
  });
});

describe("waitForStart", () => {
  test("fails if there is no allocation after 5 s, unless the job is still queued in Nomad's scheduler", async () => {
    const start = (queuedReads: number, allocations: JobAllocation[]) => {
      let reads = 0;
      let remainingMs = 60_000;
      const nomad = {
        isQueued: async () => reads < queuedReads,
        jobAllocations: async () => {
          remainingMs -= 2_000;
          return { value: ++reads > 8 ? allocations : [], index: "1" };
        },
      };
      return waitForStart(nomad, "j", [], { signal: new AbortController().signal, remainingMs: () => remainingMs });
    };
    expect(await start(0, [])).toEqual({ state: "failed", reason: "Nomad did not create an allocation" });
    expect(await start(8, [allocation("running", [["Started"]])])).toMatchObject({
      state: "running",
      allocation: { id: "a" },
    });
    expect(await start(100, [])).toEqual({ state: "pending" });
  });
});

describe("mergeStreams", () => {
  test("yields every item, buffers at most one per source, and ends the sources when the reader leaves", async () => {
    const made = { a: 0, b: 0 };
    const ended: string[] = [];
    async function* source(name: "a" | "b", count: number): AsyncGenerator<string> {
      try {
        for (; made[name] < count;) yield `${name}${String(made[name]++)}`;
      } finally {
        ended.push(name);
      }
    }
    const all: string[] = [];
    for await (const item of mergeStreams([source("a", 3), source("b", 2)])) all.push(item);
    expect(all.sort()).toEqual(["a0", "a1", "a2", "b0", "b1"]);

    Object.assign(made, { a: 0, b: 0 });
    ended.length = 0;
    for await (const item of mergeStreams([source("a", 1_000_000), source("b", 1_000_000)])) if (item === "a2") break;
    await new Promise(setImmediate);
    expect(made.a).toBeLessThanOrEqual(5);
    expect(made.b).toBeLessThanOrEqual(5);
    expect(ended.sort()).toEqual(["a", "b"]);
  });

  test("does not keep the items of one source while the other is quiet", async () => {
    async function* repeating(item: Promise<string>): AsyncGenerator<string> {
      for (;;) yield await item;
    }
    const merged = mergeStreams([repeating(Promise.resolve("line")), repeating(new Promise(() => {}))]);
    const retained = await retainedPromises(async () => {
      for (let line = 0; line < 300; line++) await merged.next();
    });
    expect(retained).toBeLessThan(50);
    expect((await merged.next()).value).toBe("line");
  });

  test("throws the error of a source that fails", async () => {
    async function* failing(): AsyncGenerator<string> {
      yield "first";
      throw new Error("gone");
    }
    async function* endless(): AsyncGenerator<string> {
      for (;;) {
        await new Promise(setImmediate);
        yield "more";
      }
    }
    const read = async () => {
      for await (const _ of mergeStreams([failing(), endless()]));
    };
    await expect(read()).rejects.toThrow("gone");
  });
});

describe("followLogs: polling", () => {
  test("follows a log until the workload ends, with blocking queries shorter than a proxy's idle timeout", async () => {
    const waits: number[] = [];
    const nomad = {
      jobAllocations: async (_: string, { index, waitMs = 0 }: { index?: string; waitMs?: number }) => {
        if (index !== undefined) waits.push(waitMs);
        return { value: [allocation(waits.length < 2 ? "running" : "complete", [])], index: "7" };
      },
      logs: async (_: unknown, { signal }: { signal: AbortSignal }) =>
        (async function* () {
          yield Buffer.from("line");
          await new Promise((resolve) => signal.addEventListener("abort", resolve));
        })(),
    } as unknown as NomadJobs;
    const { signal } = new AbortController();
    const parts: string[] = [];
    const query = { id: "a", stream: "stdout" } as const;
    for await (const { bytes } of followLogs(nomad, allocation("running", []), query, { signal }))
      parts.push(Buffer.from(bytes).toString());
    expect(parts).toEqual(["line"]);
    expect(waits).toEqual([30_000, 30_000]);
  });
});

describe("followLogs", () => {
  const refusal = (code: "no-leader" | "permission") => new NomadError(code, "job allocations", code);
  const never = (signal: AbortSignal) => systemClock.sleep(60_000, signal);

  /**
   * Follows a log. `polls` has the result of each poll, after which Nomad blocks. `log` produces each read of the log.
   */
  async function followed(
    polls: (string | Error)[],
    log: (request: { follow: boolean }, signal: AbortSignal) => AsyncGenerator<string>,
  ): Promise<string[]> {
    const nomad = {
      jobAllocations: async (_: string, { signal }: { signal: AbortSignal }) => {
        const found = polls.shift() ?? (await never(signal)) ?? "running";
        if (found instanceof Error) throw found;
        return { value: [allocation(found, [])], index: "7" };
      },
      logs: async (request: { follow: boolean }, { signal }: { signal: AbortSignal }) => log(request, signal),
    } as unknown as NomadJobs;
    const parts: string[] = [];
    const query = { id: "a", stream: "stdout" } as const;
    for await (const { bytes } of followLogs(nomad, allocation("running", []), query, new AbortController()))
      parts.push(String(bytes));
    return parts;
  }
  async function* oneLine(_: unknown, signal: AbortSignal) {
    yield "line";
    await never(signal);
  }

  test("retries a failed poll until the workload has ended", async () => {
    const polls = ["running", refusal("no-leader"), new Error("lost"), "running", "complete"];
    expect([await followed(polls, oneLine), polls]).toEqual([["line"], []]);
  });

  test("reports a poll that Nomad refuses", async () => {
    await expect(followed(["running", refusal("permission")], oneLine)).rejects.toMatchObject({ code: "permission" });
  });

  test("reports a log that Nomad closes while the workload runs", async () => {
    const closed = followed(["running"], async function* () {
      yield "line";
    });
    await expect(closed).rejects.toMatchObject({
      code: "unavailable",
      message: expect.stringContaining("is still running"),
    });
  });

  test("reads the log of an ended workload if Nomad was slow to start the stream", async () => {
    const lines = await followed(["complete"], async function* ({ follow }, signal) {
      if (follow) await never(signal);
      else yield "late";
    });
    expect(lines).toEqual(["late"]);
  });
});
