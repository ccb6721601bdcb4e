import { ConsulError } from "../../../../src/agents/consul/api.js";
import { decodeSilence, encodeSilence, silencesPrefix } from "../../../../src/beacon/silence-codec.js";
import type { Silence } from "../../../../src/beacon/silence.js";
import { readSilences, SilenceReader } from "../../../../src/sidecar/view/silence-reader.js";
import { KvStore } from "../../../harness/kv-store.js";
import { silence } from "../../../harness/silenced-cluster.js";
import { manualClock } from "../../../harness/manual-clock.js";

const { signal } = new AbortController();
const LOSS = silence({ node: "node-3" }, "loss", { upTo: 0.3, reason: "cable ordered" });
const { untilMs: _, ...SPOT } = silence({ meta: { lifecycle: "spot" } }, "no-answer", { mode: "accepted" });

async function fixture(...silences: Silence[]) {
  const kv = new KvStore();
  for (const one of silences) await kv.kvPut(silencesPrefix("dc1") + one.id, encodeSilence(one));
  const clock = manualClock();
  const world = { error: undefined as Error | undefined, lists: 0, entries: [] as string[] };
  const results: unknown[] = [];
  const reader = new SilenceReader({
    consul: {
      kvList: (...args) => ((world.lists += 1), world.error ? Promise.reject(world.error) : kv.kvList(...args)),
      nodeEntry: async (node) => (
        world.entries.push(node),
        { node, nodeId: "", datacenter: "", address: "", modifyIndex: 1 }
      ),
    },
    clock,
    logger: { warn: () => void results.push("warning") },
    onRead: (error) => void results.push(error),
  });
  const refreshAt = (ms: number) => ((clock.ms = ms), reader.refresh("dc1", signal));
  return { kv, world, results, reader, refreshAt };
}

describe("decodeSilence", () => {
  test.each([LOSS, SPOT, silence({ link: ["a", "b"] }, "slow"), silence({ cluster: true }, "tcp")])(
    "reads what encodeSilence wrote for $target",
    (one) => expect(decodeSilence(encodeSilence(one))).toEqual(one),
  );

  test.each([
    { v: 2 },
    { mode: "known" },
    { kind: undefined },
    { until: undefined },
    { until: "ticket 12" },
    { upTo: "30%" },
    { cluster: true },
    { node: undefined },
    { node: undefined, meta: {} },
    { node: undefined, link: ["a", "a"] },
    { node: "a\u001b[2J" },
  ])("rejects a document with %j", (change) => {
    expect(
      decodeSilence(JSON.stringify({ ...(JSON.parse(encodeSilence(LOSS)) as object), ...change })),
    ).toBeUndefined();
  });
});

describe("readSilences", () => {
  test("names the keys that hold no valid silence, and reads the others", async () => {
    const { kv } = await fixture(LOSS);
    const junk = { a: "null", b: "{", c: encodeSilence(SPOT) };
    for (const [name, value] of Object.entries(junk)) await kv.kvPut(`${silencesPrefix("dc1")}x${name}`, value);
    expect(await readSilences(kv, "dc1")).toEqual({
      silences: [LOSS],
      invalidKeys: Object.keys(junk).map((name) => `ibrl/v1/silences/dc1/x${name}`),
    });
  });
});

describe("SilenceReader", () => {
  test("reads once in a tick, and keeps the last silences while Consul fails", async () => {
    const { world, results, reader, refreshAt } = await fixture(LOSS);
    await Promise.all([refreshAt(0), refreshAt(4_000)]);
    world.error = new ConsulError("timeout", "kv.list", "no response");
    await refreshAt(5_000);
    expect([world.lists, results, reader.current]).toEqual([2, [undefined, world.error], [LOSS]]);
  });

  test("warns once and asks once a minute while the token may not read silences", async () => {
    const { world, results, reader, refreshAt } = await fixture(LOSS);
    world.error = new ConsulError("permission", "kv.list", "denied");
    for (let ms = 0; ms < 120_000; ms += 5_000) await refreshAt(ms);
    expect([world.lists, results, reader.current]).toEqual([2, ["warning"], []]);
    world.error = undefined;
    await refreshAt(120_000);
    expect(reader.current).toEqual([LOSS]);
  });

  test.each([
    [LOSS, []],
    [SPOT, ["a", "b", "a", "b"]],
  ])("reads metadata every five minutes, and only for a silence that names some", async (one, expected) => {
    const { world, reader, refreshAt } = await fixture(one);
    for (const ms of [0, 100_000, 300_000]) await refreshAt(ms).then(() => reader.catalogOf(["a", "b"], signal));
    expect(world.entries).toEqual(expected);
  });
});
