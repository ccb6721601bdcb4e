import { RecordSigner } from "../../../../src/sidecar/publish/record-signer.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { identity, NOW_MS } from "../../../harness/records.js";

describe("RecordSigner", () => {
  test("signs the latency within the zone, unless the beacon fits only without it", () => {
    const self = { identity: identity(1), epoch: { next: () => ({ epoch: 1, sequence: 1 }) } };
    const signer = new RecordSigner(self as never, manualClock(NOW_MS), 1);
    const capabilities = Array.from({ length: 5 }, (_, i) => `a-rather-long-capability-${i}`);
    const sign = (nameLength: number, readings = {}) => {
      const node = { node: "n".repeat(nameLength), nodeId: "n", datacenter: "dc1", address: "192.0.2.1" };
      return signer.sign(node, { capabilities, ...readings }, 300_000).beacon;
    };
    const longest = 1 + 350 - sign(1).sealed.length;
    expect(sign(1, { zoneLatencyUs: 50 }).record.zoneLatencyUs).toBe(50);
    expect(sign(longest, { zoneLatencyUs: 50 }).sealed).toEqual(sign(longest).sealed);
    expect(() => sign(longest + 1, { zoneLatencyUs: 50 })).toThrow("too large");
  });
});
