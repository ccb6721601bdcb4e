import { ConsulError } from "../../../../src/agents/consul/api.js";
import { NODES_PREFIX, pinKey, SERVICE_NAME, stateKey } from "../../../../src/beacon/records/consul-documents.js";
import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { Backoff } from "../../../../src/runtime/limits/backoff.js";
import { OwnPin } from "../../../../src/sidecar/publish/own-key/own-pin.js";
import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import { RecordWrites } from "../../../../src/sidecar/publish/record-writes.js";
import { DEFAULT_LIMITS } from "../../../../src/sidecar/self/cadence.js";
import { loadSelf } from "../../../../src/sidecar/self/self.js";
import { ModelConsul } from "../../../harness/model-consul.js";
import { NOW_MS, state } from "../../../harness/records.js";
import { VirtualTime } from "../../../harness/virtual-time.js";
import { tempDir } from "../../../harness/temp-dir.js";
import { NO_TERMS } from "../../../harness/pins.js";

let stateDir: string;
beforeEach(() => (stateDir = tempDir("ibrl-writes-")));

const { signal } = new AbortController();
const NODE = { node: "node-1", nodeId: state().nodeId, datacenter: "dc1", address: "192.0.2.1" };

function fixture(limits = DEFAULT_LIMITS) {
  const clock = new VirtualTime(NOW_MS);
  const model = new ModelConsul(clock, 1);
  const consul = model.api(model.agents[0] as ModelConsul["agents"][number]);
  const self = loadSelf({ stateDir, ...limits }, { logger: {} as never });
  self.membership = { state: "joined", node: NODE, memberAddress: NODE.address };
  const pins = new PinStore([]);
  const random = () => 0.5;
  const reports: string[] = [];
  const writes = new RecordWrites({
    clock,
    random,
    backoff: () => new Backoff(random),
    consul,
    self,
    pin: new OwnPin({ terms: NO_TERMS, consul, self, trust: pins }),
    pins,
    diagnosis: { current: undefined },
    limits,
    grpcPort: () => 0,
    observer: {
      startupDelayed: () => {},
      eventTooLarge: () => reports.push("event too large"),
      wrote: (target, outcome) => {
        if (outcome === "written" || outcome === "failed") reports.push(`${target} ${outcome}`);
      },
    },
  });
  /** Offers new records after 5 s, and returns the outcomes of the writes, sorted. */
  const tick = async (capabilities: string[] = []) => {
    await clock.pass(5_000);
    reports.length = 0;
    writes.offer(new RecordSigner(self, clock, 1).sign(NODE, { capabilities }, 300_000), signal);
    await writes.idle();
    return [...reports].sort();
  };
  const stored = async () => ({
    keys: (await consul.kvKeys(NODES_PREFIX)).value.length,
    hasPin: (await consul.kvGet(pinKey("dc1", NODE.node))).value !== null,
    hasService: (await consul.localService(SERVICE_NAME)) !== null,
  });
  return { consul, self, writes, reports, tick, stored };
}

describe("RecordWrites", () => {
  test("removes the service, the state and its digest on leaving, but keeps the pin", async () => {
    const { writes, tick, stored } = fixture();
    await tick();
    expect(await stored()).toEqual({ keys: 2, hasPin: true, hasService: true });
    await writes.leave(signal);
    expect(await stored()).toEqual({ keys: 0, hasPin: true, hasService: false });
  });

  test("removes nothing on leaving if another process has taken over the key", async () => {
    const { self, writes, tick, stored } = fixture();
    await tick();
    self.problems.set("other-process", "");
    await writes.leave(signal);
    expect(await stored()).toEqual({ keys: 2, hasPin: true, hasService: true });
  });

  type Consul = ReturnType<typeof fixture>["consul"];
  test.each<[string, (consul: Consul) => unknown, string[]]>([
    ["nothing has changed", () => {}, []],
    ["the service is gone", (consul) => consul.deregisterService(SERVICE_NAME), ["service written"]],
    ["the state is gone", (consul) => consul.kvDelete(stateKey(NODE.node)), ["kv written", "service written"]],
    [
      "the state was overwritten",
      (consul) => consul.kvPut(stateKey(NODE.node), "{}"),
      ["kv written", "service written"],
    ],
  ])("rewrites what reconcile() finds missing if %s", async (_, change, expected) => {
    const { consul, writes, tick } = fixture();
    await writes.reconcile(signal);
    await tick();
    await tick();
    await change(consul);
    await writes.reconcile(signal);
    expect(await tick()).toEqual(["event written", ...expected]);
  });

  test("registers the service again if the agent has lost its TTL check", async () => {
    const { consul, writes, tick } = fixture();
    await tick();
    await tick();
    await consul.deregisterService(SERVICE_NAME);
    await writes.passTtl(signal);
    expect(await tick()).toEqual(["event written", "service written"]);
  });

  test("reports a failed TTL pass unless the sidecar is stopping, and does not register again", async () => {
    const { consul, writes, reports, tick } = fixture();
    await tick();
    await tick();
    consul.passTtl = () => Promise.reject(new ConsulError("timeout", "agent.check.pass", "no response"));
    reports.length = 0;
    await writes.passTtl(signal);
    await writes.passTtl(AbortSignal.abort());
    expect(reports).toEqual(["check failed"]);
    expect(await tick()).toEqual(["event written"]);
  });

  test("after a change of key, rewrites both records at once and holds the event back for one tick", async () => {
    const { writes, tick } = fixture();
    await tick();
    await tick();
    let changes = 0;
    await writes.rekey(() => (changes += 1));
    expect(changes).toBe(1);
    expect(await tick()).toEqual(["kv written", "service written"]);
    expect(await tick()).toContain("event written");
  });

  test("with --beacon-events off, sends no event, not even after a change of key or cluster", async () => {
    const { consul, writes, tick } = fixture({ ...DEFAULT_LIMITS, beaconEvents: false });
    expect([await tick(), await tick()]).toEqual([["kv written", "pin written", "service written"], []]);
    await writes.rekey(() => {});
    expect([await tick(), await tick()]).toEqual([["kv written", "service written"], []]);
    writes.resetForNewCluster();
    expect(await tick()).toEqual(["kv written", "service written"]);
    expect((await consul.events("")).value).toEqual([]);
  });

  test("writes a beacon that is too large for a user event only to the catalog", async () => {
    const capabilities = Array.from({ length: 6 }, (_, i) => `${"x".repeat(30)}${String(i)}`);
    expect(await fixture().tick(capabilities)).toEqual([
      "event too large",
      "kv written",
      "pin written",
      "service written",
    ]);
  });
});
