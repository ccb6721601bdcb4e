import { EVENT_NAME } from "../../../../../src/beacon/records/consul-documents.js";
import { Backoff } from "../../../../../src/runtime/limits/backoff.js";
import { createMetrics } from "../../../../../src/runtime/telemetry/metrics.js";
import { beaconEventLoop } from "../../../../../src/sidecar/watch/cluster/beacon-events.js";
import { ModelConsul } from "../../../../harness/model-consul.js";
import { identity, NOW_MS, verifiedBeacon } from "../../../../harness/records.js";
import { keyHex } from "../../../../harness/rotations.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const stopping = new AbortController();
afterAll(() => stopping.abort());

function start(isWatching: boolean) {
  const clock = new VirtualTime(NOW_MS);
  const model = new ModelConsul(clock, 1);
  const consul = model.api(model.agents[0] as ModelConsul["agents"][number]);
  const metrics = createMetrics({ defaults: false });
  const seen = { payloads: [] as Uint8Array[], resyncs: 0 };
  void beaconEventLoop({
    consul,
    consulHealth: { reportRead: () => {} },
    clock,
    backoff: new Backoff(() => 0),
    metrics,
    self: { key: keyHex(1), nodeRef: { node: "n1", datacenter: "dc1" } },
    intake: { accept: (payload) => void seen.payloads.push(payload) },
    watcherLoop: { isWatching, resync: () => void (seen.resyncs += 1) },
  })(stopping.signal);
  /** Returns the value of the sample with this name and these labels, or undefined if there is none. */
  const sample = async (name: string) => {
    const line = (await metrics.registry.metrics()).split("\n").find((each) => each.startsWith(`hypercore_${name} `));
    return line === undefined ? undefined : Number(line.split(" ").at(-1));
  };
  return { clock, consul, seen, sample };
}

describe("beaconEventLoop", () => {
  test.each([
    ["every beacon within 1 s while the cluster is watched", true, 1_000, [0, 1]],
    ["only a peer's newest beacon, after 15 s, while it is not", false, 15_000, [1]],
  ])("passes on %s", async (_, isWatching, intervalMs, passed) => {
    const { clock, consul, seen, sample } = start(isWatching);
    await clock.pass(0);
    const payloads = [1, 2].map((sequence) => verifiedBeacon({ node: "n2", sequence }, identity(2)).sealed);
    for (const payload of payloads) await consul.fireEvent(EVENT_NAME, payload);
    await clock.pass(intervalMs - 10);
    expect(seen.payloads).toEqual([]);
    await clock.pass(10);
    expect(seen.payloads).toEqual(passed.map((i) => payloads[i]));
    expect(await sample("ibrl_events_received_total")).toBe(2);
  });

  test("asks for a resync if other events have filled the agent's buffer between two reads", async () => {
    const { clock, consul, seen, sample } = start(true);
    await clock.pass(0);
    for (let i = 0; i < 300; i += 1) await consul.fireEvent("deploy", new Uint8Array());
    await clock.pass(1_000);
    expect([seen, await sample("ibrl_event_gaps_total")]).toEqual([{ payloads: [], resyncs: 1 }, 1]);
  });
});
