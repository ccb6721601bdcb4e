import type { RouteContext } from "../../../../src/api/server/http-route.js";
import { DAY_MS } from "../../../../src/base/text/time-text.js";
import { zoneHistoryCalls } from "../../../../src/features/zone-history/calls.js";
import type { ServedZoneChart } from "../../../../src/features/zone-history/chart.js";
import { dayKey } from "../../../../src/features/zone-history/day.js";
import { KvStore } from "../../../harness/kv-store.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { pairOf, stepOf, storeSteps } from "../../../harness/zone-history.js";

const NOW_MS = Date.UTC(2026, 10, 20, 12);
const [LOSSY_MS, SLOW_MS, USUAL_MS] = [NOW_MS - 9 * DAY_MS, NOW_MS - 2 * DAY_MS, NOW_MS - 600_000];

/** Zone a lost packets nine days ago, and zone b was slow two days ago. */
async function startServer() {
  const [consul, clock] = [new KvStore(), manualClock(NOW_MS)];
  const near = { latencyUs: { median: 31.25, worst: 31.25 } };
  const stepAt = (ms: number) =>
    stepOf(ms, [
      pairOf("a", "a", { ...near, ...(ms === LOSSY_MS && { lossRatio: { median: 0, worst: 0.25 } }) }),
      pairOf("a", "b"),
      pairOf("b", "b", ms === SLOW_MS ? { latencyUs: { median: 31.25, worst: 4_000 } } : near),
    ]);
  await storeSteps(consul, [LOSSY_MS, SLOW_MS, USUAL_MS].map(stepAt));
  const route = zoneHistoryCalls({ consul, clock, datacenter: () => "dc1", isStarting: () => false }).routes?.[
    "/page/zones"
  ];
  if (route === undefined || !("read" in route)) throw new Error("no route");
  const get = async (query = "") => {
    clock.ms += 5_000;
    const request = { query: new URLSearchParams(query), body: Buffer.alloc(0), signal: new AbortController().signal };
    const { status, body } = await route.read({} as RouteContext, request);
    return { status, ...(JSON.parse(String(body)) as ServedZoneChart) };
  };
  return { consul, get };
}

describe("/page/zones", () => {
  test.each([
    ["the slowest pair in a quiet day", "", "a", "b"],
    ["the pair whose latency rose", `since=${NOW_MS - 3 * DAY_MS}`, "b", "b"],
    ["a pair with loss before a slow one", "since=0", "a", "a"],
    ["the chosen pair", "since=0&zone=b&peer=a", "a", "b"],
  ])("charts %s", async (_, query, zone, peerZone) => {
    const { pair, pairs, steps } = await (await startServer()).get(query);
    expect([pair, pairs.length]).toEqual([{ zone, peerZone }, 3]);
    expect(steps.map(({ sinceMs }) => sinceMs)).toEqual([LOSSY_MS, SLOW_MS, USUAL_MS]);
  });

  test("does not show an edited day, and names it", async () => {
    const { consul, get } = await startServer();
    expect((await get()).steps).toHaveLength(3);
    await consul.kvPut(dayKey("dc1", SLOW_MS), consul.entries.get(dayKey("dc1", LOSSY_MS))?.value ?? "");
    const { steps, invalidDates } = await get();
    expect([steps.map(({ sinceMs }) => sinceMs), invalidDates]).toEqual([[LOSSY_MS, USUAL_MS], ["2026-11-18"]]);
  });

  test("reads the days only after a change, and keeps them while Consul is down", async () => {
    const { consul, get } = await startServer();
    const { steps } = await get();
    await get();
    expect(consul.lists).toBe(1);
    consul.kvKeys = () => Promise.reject(new Error("no leader"));
    expect(await get()).toMatchObject({ steps, problem: "no leader" });
  });

  test("rejects a time that is not a number", async () =>
    expect((await (await startServer()).get("since=yesterday")).status).toBe(400));
});
