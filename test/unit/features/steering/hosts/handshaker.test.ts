import { handshakeStatusOf } from "../../../../../src/beacon/records/codecs/handshake-codec.js";
import { Handshaker, type HandshakerDeps } from "../../../../../src/features/steering/hosts/handshaker.js";
import { onTick } from "../../../../../src/runtime/loops.js";
import { hasStateChanged } from "../../../../../src/sidecar/publish/significance.js";
import { type TargetHost, targetHostsKey } from "../../../../../src/sidecar/view/target-hosts.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { fullView } from "../../../../harness/node-views.js";
import { NOW_MS } from "../../../../harness/records.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

type Result = Awaited<ReturnType<HandshakerDeps["test"]>>;
const ANSWER: Result = { result: "connected", connectMs: 0.3 };
const LATE: Result = { result: "connected", connectMs: 1_020 };
const TIMEOUT: Result = { result: "blocked" };

/** Runs the sidecar node-1, whose agent knows all members that are named db-N. */
async function measurer(hosts: Partial<TargetHost>[] = [{}], list = {}) {
  const [time, kv] = [new VirtualTime(NOW_MS), new KvStore()];
  const path = { answer: () => ANSWER, timersLateMs: 0, tested: [] as string[] };
  const store = (all: Partial<TargetHost>[]) => {
    const entries = all.map((host, i) => ({
      node: `db-${i}`,
      nodeId: `id-${i}`,
      service: "pg",
      reachedBy: [],
      ...host,
    }));
    return kv.kvPut(
      targetHostsKey("dc1"),
      JSON.stringify({ writtenAtMs: NOW_MS, measurers: ["node-1"], hosts: entries, ...list }),
    );
  };
  const handshaker = new Handshaker({
    consul: kv,
    clock: {
      nowMs: () => time.nowMs(),
      monoMs: () => time.monoMs(),
      sleep: (ms, signal) => time.sleep(ms + path.timersLateMs, signal),
    },
    random: seededRandom(1),
    self: { nodeRef: { node: "node-1", datacenter: "dc1" } },
    peerRecords: {
      nodes: undefined,
      hasLeft: (node) => node === "db-left",
      gossipEndpointOf: (node) => (node.startsWith("db-") ? { address: node, port: 8301 } : undefined),
    },
    test: async ({ address, port }) => {
      path.tested.push(`${address}:${port}`);
      const result = path.answer();
      await time.sleep(result === TIMEOUT ? 1_500 : (result.connectMs ?? 0));
      return result;
    },
  });
  await store(hosts);
  void onTick(time, handshaker.readIntervalMs, (signal) => handshaker.followList(signal))(new AbortController().signal);
  /** Returns the statuses that the first host has in this time. */
  const play = async (seconds: number, answer: Result | (() => Result) = ANSWER) => {
    Object.assign(path, { answer: typeof answer === "function" ? answer : () => answer, tested: [] });
    const statuses = new Set<string>();
    for (let second = 0; second < seconds; second++) {
      await time.pass(1_000);
      for (const report of handshaker.reports().slice(0, 1)) statuses.add(handshakeStatusOf(report));
    }
    return [...statuses];
  };
  return { handshaker, path, play, store };
}

function losingEvery(nth: number, lost = LATE): () => Result {
  let count = 0;
  return () => (++count % nth === 0 ? lost : ANSWER);
}

describe("Handshaker", () => {
  test("reports a new host after ten quick handshakes with its gossip port, and then slows down", async () => {
    const { handshaker, path, play } = await measurer();
    await play(12);
    expect(handshaker.reports()).toEqual([
      { node: "db-0", nodeId: "id-0", service: "pg", sent: 10, lost: 0, minRttUs: 300 },
    ]);
    await play(60);
    expect(path.tested).toEqual(Array(15).fill("db-0:8301"));
  });

  test.each([
    ["it is no measurer", [{}], { measurers: ["node-2"] }],
    ["the list has expired", [{}], { writtenAtMs: NOW_MS - 90_000_000 }],
    ["the list is too long", Array.from({ length: 33 }, () => ({})), {}],
    ["the name is no member's", [{ node: "192.0.2.1" }], {}],
    ["the host has left", [{ node: "db-left" }], {}],
    ["the host is in maintenance", [{ isPaused: true as const }], {}],
  ])("sends nothing if %s", async (_, hosts, list) => {
    const { path, play } = await measurer(hosts, list);
    await play(30);
    expect(path.tested).toEqual([]);
  });

  test("sends two handshakes a second to 32 hosts, and four if all lose packets", async () => {
    const { path, play } = await measurer(Array.from({ length: 32 }, () => ({})));
    await play(200);
    await play(160);
    expect(path.tested).toHaveLength(320);
    await play(160, LATE);
    expect(path.tested.length).toBeLessThanOrEqual(640);
  });

  test.each([
    [3, LATE],
    [10, LATE],
    [4, TIMEOUT],
  ])("gives a loss of 1 in %d its true size from the start, and ends it", async (nth, lost) => {
    const { handshaker, play } = await measurer();
    await play(400);
    expect(await play(9 * nth + 5, losingEvery(nth, lost))).toEqual(["good", "loss"]);
    expect(handshaker.reports()[0]?.fault?.lossRatio).toBeCloseTo(1 / nth, 1);
    expect(await play(110)).toEqual(["loss", "good"]);
  });

  test("ignores a loss of 2 %", async () => {
    expect(await (await measurer()).play(900, losingEvery(50))).toEqual(["good"]);
  });

  test("does not call the beginning or the end of an outage a loss", async () => {
    const { play } = await measurer();
    await play(60, losingEvery(30));
    expect(await play(60, TIMEOUT)).toEqual(["good", "no-answer"]);
    await play(6);
    expect(await play(60)).toEqual(["good"]);
  });

  test.each<Result>([{ result: "hung", connectMs: 0.3 }, { result: "refused" }, { result: "unknown" }])(
    "does not count $result as lost",
    async (result) => {
      const { play } = await measurer();
      await play(20);
      expect(await play(120, result)).toEqual(["good"]);
    },
  );

  test("discards slow handshakes while the sidecar itself stalls", async () => {
    const { path, play } = await measurer();
    await play(20);
    path.timersLateMs = 600;
    expect(await play(120, LATE)).toEqual(["good"]);
  });

  test.each<Result>([TIMEOUT, { result: "refused" }, { result: "rejected" }])(
    "tries a host that was always $result once a minute, without a fault",
    async (result) => {
      const { path, play } = await measurer();
      expect(await play(30, result)).toEqual(["not-measured"]);
      await play(300, result);
      expect(path.tested).toHaveLength(5);
      expect(await play(90)).toEqual(["not-measured", "good"]);
    },
  );

  test("knows after a restart that a silent host used to answer", async () => {
    expect(await (await measurer([{ reachedBy: ["node-1"] }])).play(20, TIMEOUT)).toEqual(["no-answer"]);
  });

  test("starts afresh with a rebuilt host, and stops with a removed one", async () => {
    const { handshaker, path, play, store } = await measurer();
    await play(20);
    await store([{ nodeId: "new" }]);
    await play(30, TIMEOUT);
    expect(handshaker.reports()).toMatchObject([{ nodeId: "new", sent: 0 }]);
    await store([]);
    await play(120);
    expect([path.tested, handshaker.reports()]).toEqual([[], []]);
  });

  test("causes an early write only for the first report, and for a fault's start and end", async () => {
    const { handshaker, play } = await measurer();
    let written = fullView().state!.record;
    let writes = 0;
    for (const answer of [ANSWER, losingEvery(3), ANSWER])
      for (let tick = 0; tick < 40; tick++) {
        await play(5, answer);
        const now = { ...written, handshakes: handshaker.reports() };
        if (hasStateChanged(written, now, 0)) [written, writes] = [now, writes + 1];
      }
    expect(writes).toBe(3);
  });
});
