import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { probeWrites } from "../../../../../src/features/placement/leader/write-probe.js";
import { ConsulHealth } from "../../../../../src/sidecar/self/consul-health.js";
import { WriteHealth } from "../../../../../src/sidecar/self/write-health.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { silentLogger } from "../../../../harness/loggers.js";
import { partialDeps } from "../../../../harness/selection.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

describe("probeWrites", () => {
  test.each([
    { code: "timeout", minutes: 3 },
    { code: "server", minutes: 90 },
  ] as const)("ends an outage after $minutes minutes of $code errors, and then rests", async ({ code, minutes }) => {
    const clock = new VirtualTime(0);
    const kv = new KvStore();
    const writes = new WriteHealth(clock);
    const consul = writes.observing(kv);
    const consulHealth = new ConsulHealth(partialDeps({ clock, writes, logger: silentLogger }));
    const reasons = () => consulHealth.outages().map(({ reason }) => reason);
    const self = { nodeRef: { node: "node-1", nodeId: "", datacenter: "dc1", address: "127.0.0.1" } };
    void probeWrites({ consul, consulHealth, self, clock })(new AbortController().signal);

    kv.afterWrite = () => {
      throw new ConsulError(code, "kv.put", "not committed");
    };
    while (reasons().length === 0) {
      await consul.kvPut("ledger", "").catch(() => {});
      await clock.pass(5_000);
    }
    await clock.pass(minutes * 60_000);
    expect(reasons()).toEqual(["no-writes"]);

    kv.afterWrite = () => {};
    await clock.pass(10_000);
    expect(reasons()).toEqual([]);
    const written = kv.writes.length;
    await clock.pass(600_000);
    expect(kv.writes).toHaveLength(written);
  });
});
