/** Checks that a node's traffic reports in KV form a valid chain at every moment. */
import { usagePrefix } from "../../../../../src/beacon/records/consul-documents.js";
import { statementName, usageDocument } from "../../../../../src/beacon/proofs/usage-record.js";
import { TrafficReportPublisher } from "../../../../../src/features/traffic/reports/traffic-report-publisher.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { PERIOD_MS, START_MS, statement } from "../../../../harness/usage.js";
import { manualClock } from "../../../../harness/manual-clock.js";

describe("TrafficReportPublisher", () => {
  test("writes the report that a killed sidecar left open before the report that follows it", async () => {
    const consul = new KvStore();
    const publisher = new TrafficReportPublisher({
      consul,
      clock: manualClock(),
      publishIntervalMs: () => 2_000,
      mayWrite: () => true,
      periodsInKv: () => 24,
      health: {
        up: () => {},
        down: (error) => {
          throw error;
        },
      },
    });
    const signal = new AbortController().signal;
    const offer = () => publisher.publishDue({ node: "node-1", datacenter: "dc1" }, signal);
    const documentsInKv = () => [...consul.entries.values()].map(({ value }) => Buffer.from(value).toString());

    const left = statement({ untilMs: START_MS + 5_000 });
    publisher.enqueue(left);
    await offer();
    expect(documentsInKv()).toEqual([usageDocument(left)]);
    // After the restart, the open report is signed again and its period has ended.
    const resigned = statement({ untilMs: START_MS + 5_000, epoch: 2 });
    const next = statement({
      periodStartMs: START_MS + PERIOD_MS,
      untilMs: START_MS + 2 * PERIOD_MS,
      issuedAtMs: START_MS + 2 * PERIOD_MS,
      epoch: 2,
      previousHash: resigned.hash,
    });
    publisher.enqueue(resigned);
    publisher.enqueue(next);
    await offer();
    expect(documentsInKv()).toEqual([usageDocument(resigned), usageDocument(next)]);
    expect(consul.writes.flatMap(({ set }) => set)).toEqual(
      [left, resigned, next].map(({ record }) => usagePrefix("dc1", "node-1") + statementName(record)),
    );
  });
});
