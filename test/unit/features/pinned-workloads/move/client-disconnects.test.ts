/** Tests the lower bound for how long a Nomad client has been disconnected. It must never exceed what is certain. */
import { systemClock } from "../../../../../src/runtime/clock.js";
import { decodeStopOnDisconnectDelays } from "../../../../../src/agents/nomad/decode.js";
import { type BlockingCallOptions, NomadError, type NomadNode } from "../../../../../src/agents/nomad/api.js";
import { ClientDisconnects } from "../../../../../src/features/pinned-workloads/move/client-disconnects.js";
import { partialDeps } from "../../../../harness/selection.js";

const DOWN_AT_MS = 1_795_000_000_000;
const deadline = { signal: new AbortController().signal, remainingMs: () => 1_000 };

function watching(
  stops: Partial<ReturnType<typeof decodeStopOnDisconnectDelays>> | NomadError = {},
  version = "1.10.5",
) {
  const now = { monoMs: 5_000, status: "down", changedAtMs: DOWN_AT_MS };
  const asked: {
    index: string;
    waitMs: number | undefined;
    answer: (error?: NomadError) => void;
    signal: AbortSignal | undefined;
  }[] = [];
  const node = async (_: string, { index, waitMs, signal }: BlockingCallOptions = {}) => {
    if (index !== undefined)
      await new Promise<void>((resolve, reject) =>
        asked.push({ index, waitMs, signal, answer: (error) => (error === undefined ? resolve() : reject(error)) }),
      );
    return {
      status: now.status,
      statusChangedAtMs: now.changedAtMs,
      index: "7",
      attributes: new Map([["nomad.version", version]]),
    } as unknown as NomadNode;
  };
  const stopsOnClient = async () => {
    if (stops instanceof Error) throw stops;
    return { timesMs: [], ...stops };
  };
  const slept: { ms: number; end: () => void }[] = [];
  const sleep = (ms: number) => new Promise<void>((resolve) => slept.push({ ms, end: resolve }));
  const clock = { ...systemClock, monoMs: () => now.monoMs, sleep };
  const disconnects = new ClientDisconnects(
    partialDeps({ nomad: { node, stopsOnClient }, clock, settings: { nomadDownAfterMs: 20_000 } }),
  );
  return { now, asked, slept, disconnects, disconnect: () => disconnects.read("n", deadline) };
}

describe("ClientDisconnects", () => {
  test("reports nothing for a connected client, and for a down one 20 s plus the time since it was first seen down", async () => {
    const { now, disconnect } = watching();
    now.status = "ready";
    expect(await disconnect()).toBeUndefined();
    now.status = "down";
    expect(await disconnect()).toEqual({ forMs: 20_000, version: "1.10.5", stopTimeoutsMs: [] });
    now.monoMs += 1_500;
    expect((await disconnect())?.forMs).toBe(21_500);
    now.status = "ready";
    expect(await disconnect()).toBeUndefined();
    now.status = "disconnected"; // Nomad reports this status instead of "down" if a job on the node has `lost_after`.
    expect((await disconnect())?.forMs).toBe(20_000);
  });

  test("hands out stop timeouts that do not collide with each other", async () => {
    const { disconnects, disconnect } = watching();
    await disconnect();
    expect([
      disconnects.claimStopTimeoutMs("n", 30_000),
      disconnects.claimStopTimeoutMs("n", 30_000),
      disconnects.claimStopTimeoutMs("n", 34_000),
    ]).toEqual([30_000, 36_000, 42_000]);
  });

  test("restarts the count if the client reconnected and went down again between two reads", async () => {
    const { now, disconnect } = watching();
    await disconnect();
    now.monoMs += 40_000;
    expect((await disconnect())?.forMs).toBe(60_000);
    now.changedAtMs += 39_000;
    expect((await disconnect())?.forMs).toBe(20_000);
  });

  test("counts from the newest allocation if that is later than the last heartbeat", async () => {
    const of = async (msBefore: number) => (await watching({ newestAtMs: DOWN_AT_MS - msBefore }).disconnect())?.forMs;
    expect([await of(3_600_000), await of(20_000), await of(12_000), await of(-500)]).toEqual([
      20_000, 20_000, 12_000, -500,
    ]);
  });

  test("waitForChange wakes when a connected client changes, but not when the query fails", async () => {
    const { now, asked, slept, disconnects, disconnect } = watching();
    const waits = async () => {
      let over = false;
      const change = disconnects.waitForChange(999.5, new AbortController().signal).then(() => (over = true));
      return { change, isOver: async () => (await new Promise(setImmediate), over) };
    };
    now.status = "ready";
    await disconnect();
    const first = await waits();
    expect([asked.length, asked[0]?.index, asked[0]?.waitMs, await first.isOver()]).toEqual([1, "7", 1_000, false]);
    asked[0]?.answer();
    await first.change;
    expect(asked[0]?.signal?.aborted).toBe(true);

    const second = await waits(); // No client was read since the last wait.
    expect([asked.length, await second.isOver()]).toEqual([1, false]);
    slept.at(-1)?.end();
    await second.change;

    await disconnect();
    const third = await waits();
    asked[1]?.answer(new NomadError("unreachable", "node", "refused"));
    expect(await third.isOver()).toBe(false);
    slept.at(-1)?.end();
    await third.change;

    now.status = "down";
    await disconnect();
    const fourth = await waits();
    expect(asked.length).toBe(2);
    slept.at(-1)?.end();
    await fourth.change;
  });

  test("assumes the worst case if the client has too many allocations to read, and rejects on other errors", async () => {
    expect(await watching(new NomadError("too-large", "node allocations", "over 16 MiB")).disconnect()).toEqual({
      forMs: 0,
      version: "1.10.5",
      stopTimeoutsMs: [0, 0],
    });
    await expect(watching(new NomadError("timeout", "node allocations", "late")).disconnect()).rejects.toMatchObject({
      code: "timeout",
    });
  });
});

describe("decodeStopOnDisconnectDelays", () => {
  test("returns the stop timeouts of a client's allocations, under either name of the setting", () => {
    const allocation = (createdMs: number, group: object) => ({
      TaskGroup: "g",
      CreateTime: createdMs * 1e6,
      Job: {
        TaskGroups: [
          { Name: "other", Disconnect: { StopOnClientAfter: 1 } },
          { Name: "g", ...group },
        ],
      },
    });
    expect(decodeStopOnDisconnectDelays([])).toEqual({ timesMs: [] });
    expect(
      decodeStopOnDisconnectDelays([
        allocation(9_000, {}),
        allocation(8_000, { Disconnect: null }),
        allocation(7_000, { Disconnect: { LostAfter: 6e9 } }),
      ]),
    ).toEqual({ timesMs: [] });
    const stops = [
      allocation(9_000, {}),
      allocation(2_000, { Disconnect: { StopOnClientAfter: 30e9 } }),
      allocation(1_000, { StopAfterClientDisconnect: 25e9 }),
    ];
    expect(decodeStopOnDisconnectDelays(stops)).toEqual({ newestAtMs: 2_000, timesMs: [30_000, 25_000] });
    expect(() => decodeStopOnDisconnectDelays({})).toThrow("is not a list");
  });
});
