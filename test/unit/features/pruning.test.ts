import { ConsulError } from "../../../src/agents/consul/api.js";
import { usageDocument, usageKey } from "../../../src/beacon/proofs/usage-record.js";
import { pinKey, rotationKey, stateDocument, stateKey } from "../../../src/beacon/records/consul-documents.js";
import { DAY_MS, HOUR_MS } from "../../../src/base/text/time-text.js";
import { formatPin, type Pin } from "../../../src/beacon/trust/pins.js";
import { Pruner, type PrunerDeps } from "../../../src/features/pruning.js";
import { OwnProblems } from "../../../src/sidecar/self/own-problems.js";
import { consulRead } from "../../harness/consul-reads.js";
import { KvStore } from "../../harness/kv-store.js";
import { clusterPin, pinWithTerms } from "../../harness/pins.js";
import { verifiedState } from "../../harness/records.js";
import { rotation } from "../../harness/rotations.js";
import { statement } from "../../harness/usage.js";

const MARCH = Date.UTC(2027, 2);
const { signal } = new AbortController();

class Consul extends KvStore {
  catalog = ["server"];
  nodes = async () => consulRead(this.catalog.map((node) => ({ node, nodeId: "", address: "", datacenter: "dc1" })));
}

let consul: Consul;
let problems: OwnProblems;
let nowMs: number;
const putPin = (pin: Pin) => consul.kvPut(pinKey("dc1", pin.node), formatPin(pin));

beforeEach(async () => {
  consul = new Consul();
  problems = new OwnProblems();
  nowMs = MARCH;
  await putPin(pinWithTerms("n1", 2, { nodeId: "a" }));
});

function pruner(deps: Partial<PrunerDeps> = {}): Pruner {
  return new Pruner({
    consul,
    clock: { nowMs: () => nowMs, monoMs: () => nowMs },
    logger: { info: () => {}, debug: () => {} },
    self: { nodeRef: { node: "server", datacenter: "dc1" }, problems },
    trust: { isListed: () => false },
    isWriter: () => true,
    prunesUsage: true,
    ...deps,
  });
}

/** Lets a new writer prune on each of these days, and returns the kinds of data that are left. */
async function leftAfter(days: number[], deps?: Partial<PrunerDeps>): Promise<string[]> {
  for (const day of days) {
    nowMs = MARCH + day * DAY_MS;
    await pruner(deps).pruneIfDue(signal);
  }
  return [...consul.entries.keys()].map((key) => key.split("/")[2] ?? "").sort();
}

async function storeRecordAndBill(): Promise<void> {
  await consul.kvPut(stateKey("n1"), stateDocument(verifiedState({ node: "n1", issuedAtMs: MARCH })));
  const report = statement({ node: "n1", periodStartMs: MARCH, periodMs: HOUR_MS, untilMs: MARCH + HOUR_MS });
  await consul.kvPut(usageKey(report.record), usageDocument(report));
}

describe("Pruner", () => {
  test("deletes a pin and its rotations a week after it first missed the name", async () => {
    await consul.kvPut(rotationKey(rotation(1, 2, 2)), "{}");
    expect(await leftAfter([20, 27])).toEqual(["pins", "rotations"]);
    expect(await leftAfter([27.5])).toEqual([]);
  });

  test("counts the week again if the node was back", async () => {
    await leftAfter([0]);
    consul.catalog.push("n1");
    expect(await leftAfter([8])).toEqual(["pins"]);
    consul.catalog.pop();
    expect(await leftAfter([9, 15])).toEqual(["pins"]);
  });

  test("deletes a record after a week, and a bill with its pin after the next month", async () => {
    await storeRecordAndBill();
    expect(await leftAfter([0, 7])).toEqual(["nodes", "pins", "usage"]);
    expect(await leftAfter([8, 60])).toEqual(["pins", "usage"]);
    expect(await leftAfter([61], { prunesUsage: false })).toEqual(["pins", "usage"]);
    expect(await leftAfter([61])).toEqual([]);
  });

  test.each([
    ["has no terms", clusterPin("n1", 1)],
    ["has the terms of another key", clusterPin("n1", 1, { terms: pinWithTerms("n1", 2, { nodeId: "a" }).terms })],
    ["holds for any node ID", pinWithTerms("n1", 1, {})],
  ])("does not touch a pin that %s", async (_, pin) => {
    await putPin(pin);
    consul.writes.length = 0;
    await leftAfter([0, 400]);
    expect(consul.writes).toEqual([]);
  });

  test("keeps the pin of a name on the allow-list", async () => {
    expect(await leftAfter([0, 400], { trust: { isListed: () => true } })).toEqual(["pins"]);
  });

  test.each([[[]], [[0]]])("keeps a pin that a successor writes meanwhile, after runs on the days %j", async (days) => {
    await leftAfter(days);
    const successor = pinWithTerms("n1", 3, { nodeId: "b" });
    const list = consul.kvList.bind(consul);
    consul.kvList = (prefix) => list(prefix).finally(() => void putPin(successor));
    await leftAfter([8]);
    expect(Buffer.from(consul.entries.get(pinKey("dc1", "n1"))?.value ?? "").toString()).toBe(formatPin(successor));
  });

  test.each<[string, () => unknown, boolean]>([
    ["is not the writer", () => {}, false],
    ["has a wrong clock", () => problems.set("clock", "9 s ahead of"), true],
    ["sees an empty catalog", () => (consul.catalog = []), true],
    ["is refused", () => (consul.kvDelete = () => Promise.reject(new ConsulError("permission", "kv", "no"))), true],
  ])("deletes nothing if the sidecar %s", async (_, happen, isWriter) => {
    await storeRecordAndBill();
    happen();
    expect(await leftAfter([0, 400], { isWriter: () => isWriter })).toEqual(["nodes", "pins", "usage"]);
  });

  test("changes at most a hundred pins an hour", async () => {
    for (let i = 0; i < 110; i += 1) await putPin(pinWithTerms(`spot-${i}`, 1, { nodeId: "a" }));
    const writer = pruner();
    const writes: number[] = [];
    for (const minute of [0, 59, 60, 120]) {
      consul.writes.length = 0;
      nowMs = MARCH + minute * 60_000;
      await writer.pruneIfDue(signal);
      writes.push(consul.writes.length);
    }
    expect(writes).toEqual([100, 0, 11, 0]);
  });
});
