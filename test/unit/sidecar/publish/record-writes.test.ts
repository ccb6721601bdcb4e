import { ConsulError } from "../../../../src/agents/consul/api.js";
import { NODES_PREFIX, pinKey, SERVICE_NAME, stateKey } from "../../../../src/beacon/records/consul-documents.js";
import { PinStore } from "../../../../src/beacon/trust/pins.js";
import { Backoff } from "../../../../src/runtime/limits/backoff.js";
import { OwnPin } from "../../../../src/sidecar/publish/own-key/own-pin.js";
import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import { RecordWrites } from "../../../../src/sidecar/publish/record-writes.js";
import { computeCadence, DEFAULT_LIMITS, TYPICAL_BEACON_BYTES } from "../../../../src/sidecar/self/cadence.js";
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
  const offer = (capabilities: string[], until = signal) => {
    self.newest = new RecordSigner(self, clock, 1).sign(NODE, { capabilities }, 300_000);
    writes.offer(self.newest, until);
    return writes.idle();
  };
  /** Offers new records after 5 s, and returns the outcomes of the writes, sorted. */
  const tick = async (capabilities: string[] = []) => {
    await clock.pass(5_000);
    reports.length = 0;
    await offer(capabilities);
    return [...reports].sort();
  };
  const stored = async () => ({
    keys: (await consul.kvKeys(NODES_PREFIX)).value.length,
    hasPin: (await consul.kvGet(pinKey("dc1", NODE.node))).value !== null,
    hasService: (await consul.localService(SERVICE_NAME)) !== null,
  });
  return { clock, consul, self, writes, reports, offer, tick, stored };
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

describe("RecordWrites with a catalog window", () => {
  /**
   * Returns a node that registered 3 s after the start of a window. Its own moment is 1 s after each start. `registered`
   * gets the time of each later registration, counted from that window, and the capabilities in its tags.
   */
  async function registeredNode(sidecars = 6) {
    const node = fixture();
    const { clock, consul, self } = node;
    self.cadence = computeCadence(sidecars, TYPICAL_BEACON_BYTES);
    const startMs = Math.ceil(NOW_MS / 10_000) * 10_000;
    const passUntil = (seconds: number) => clock.pass(startMs + seconds * 1_000 - clock.nowMs());
    await passUntil(3);
    await node.offer([]);
    const registered: string[] = [];
    const register = consul.registerService.bind(consul);
    consul.registerService = (service) => {
      const capabilities = service.tags.filter((tag) => tag.endsWith("pu"));
      registered.push([`${(clock.nowMs() - startMs) / 1_000} s`, ...capabilities].join(" "));
      return register(service);
    };
    await passUntil(13);
    node.reports.length = 0;
    return { ...node, registered, passUntil };
  }

  test("registers at once the first time", async () => {
    expect(await (await registeredNode()).stored()).toMatchObject({ hasService: true });
  });

  test.each([
    [5, "13 s gpu"],
    [6, "21 s gpu"],
    [300, "21 s gpu"],
  ])("with %i sidecars, registers a change of the 13th second at %s", async (sidecars, expected) => {
    const { offer, passUntil, registered } = await registeredNode(sidecars);
    await offer(["gpu"]);
    await passUntil(60);
    expect(registered).toEqual([expected]);
  });

  test("registers only the newest beacon, and counts that one as written", async () => {
    const { offer, passUntil, registered } = await registeredNode();
    for (const [index, capability] of ["gpu", "tpu", "tpu", "tpu"].entries()) {
      await offer([capability]);
      await passUntil(18 + 5 * index);
    }
    expect(registered).toEqual(["21 s tpu"]);
  });

  test("takes its token before it waits, so that later writes to KV cannot delay it", async () => {
    const { clock, self, offer, passUntil, registered } = await registeredNode(1_000);
    await offer(["gpu"]);
    await passUntil(20.9);
    while (self.writeBudget.tryTake(clock.monoMs()));
    await passUntil(22);
    expect(registered).toEqual(["21 s gpu"]);
  });

  test("writes KV and passes the TTL while it waits, and then announces the new state with a new beacon", async () => {
    const { consul, writes, reports, offer, passUntil, registered } = await registeredNode();
    await offer(["gpu"]);
    await passUntil(18);
    await consul.kvDelete(stateKey(NODE.node));
    await writes.reconcile(signal);
    await offer(["gpu"]);
    await writes.passTtl(signal);
    expect(reports).toEqual(expect.arrayContaining(["kv written", "check written"]));
    expect(registered).toEqual([]);
    await passUntil(23);
    await offer(["gpu"]);
    await passUntil(60);
    expect(registered).toEqual(["21 s gpu"]);
  });

  type Node = Awaited<ReturnType<typeof registeredNode>>;
  test.each<[string, (node: Node) => Promise<unknown>]>([
    ["a change of key", ({ writes }) => writes.rekey(() => {})],
    [
      "the agent has lost the service",
      ({ consul, writes }) => consul.deregisterService(SERVICE_NAME).then(() => writes.passTtl(signal)),
    ],
  ])("does not wait for the window after %s", async (_, change) => {
    const node = await registeredNode();
    await node.offer(["gpu"]);
    await change(node);
    await node.passUntil(18);
    await node.offer(["gpu"]);
    expect(node.registered).toEqual(["18 s gpu"]);
  });

  test.each<[string, (node: Node, running: AbortController) => unknown]>([
    ["the sidecar stops", (_, running) => running.abort()],
    ["the key changes", ({ writes }) => writes.rekey(() => {})],
    ["another process takes over the key", ({ self }) => self.problems.set("other-process", "")],
  ])("drops a waiting write if %s", async (_, change) => {
    const node = await registeredNode();
    const running = new AbortController();
    await node.offer(["gpu"], running.signal);
    await change(node, running);
    await node.passUntil(60);
    expect(node.registered).toEqual([]);
  });

  test("repeats a failed write in a later window", async () => {
    const { consul, offer, passUntil, registered } = await registeredNode();
    const passTtl = consul.passTtl.bind(consul);
    consul.passTtl = () => Promise.reject(new ConsulError("timeout", "agent.check.pass", "no response"));
    await offer(["gpu"]);
    await passUntil(28);
    consul.passTtl = passTtl;
    await offer(["gpu"]);
    await passUntil(60);
    expect(registered).toEqual(["21 s gpu", "31 s gpu"]);
  });
});
