import { OutageLabels } from "../../../../../src/features/incidents/notify/outage-labels.js";
import { leaderLockKey } from "../../../../../src/features/placement/leader/leader-lock.js";
import { targetHostsKey } from "../../../../../src/sidecar/view/target-hosts.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";
import { at, down, fault } from "../some-faults.js";

const WEST = [{ zone: "west", nodes: ["a", "b"] }];
const { signal } = new AbortController();

function setUp() {
  const [consul, clock] = [new KvStore(), new VirtualTime(at(0))];
  const labels = new OutageLabels({ consul, clock });
  const publish = async (...places: object[]) => {
    const target = {
      selector: "orders[tag=primary]",
      warnings: [],
      places: places.map((one) => ({ how: "label", standIns: [], ...one })),
    };
    await consul.kvPut(
      leaderLockKey("dc1"),
      JSON.stringify({ ranks: [{ policy: "near-db", warnings: [], targets: [target] }] }),
    );
  };
  const after = async (seconds: number, node: string) => {
    await clock.pass(seconds * 1_000);
    await labels.refresh("dc1", signal);
    const { lostZone, service } = labels.label(down(node, 0), WEST);
    return [lostZone, service];
  };
  return { consul, labels, publish, after };
}

describe("OutageLabels", () => {
  test("names the zone and the service of a dead primary, also for some minutes after the failover", async () => {
    const { labels, publish, after } = setUp();
    await publish({ node: "db-1", zone: "west" }, { node: "client-id", host: "c" });
    expect(await after(0, "a")).toEqual(["west", undefined]);
    expect(await after(0, "c")).toEqual([undefined, "orders"]);
    expect(labels.label(fault(["c"], 0), WEST)).toEqual(fault(["c"], 0));
    await publish({ node: "db-2", zone: "east" });
    expect(await after(120, "db-1")).toEqual(["west", "orders"]);
    expect(await after(600, "db-1")).toEqual([undefined, undefined]);
  });

  test("puts a replica without a label into the zone of its nearest sidecars", async () => {
    const { consul, after } = setUp();
    const location = { near: ["b"], rttUs: 200, isClear: true };
    const hosts = [{ node: "db-3", nodeId: "3", service: "orders", reachedBy: [], location }];
    await consul.kvPut(targetHostsKey("dc1"), JSON.stringify({ writtenAtMs: at(0), measurers: [], hosts }));
    expect(await after(0, "db-3")).toEqual(["west", "orders"]);
  });
});
