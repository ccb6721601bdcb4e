import type { LinkFault, NodeState } from "../../../../src/beacon/records/record.js";
import { InvalidFaultFilter } from "../../../../src/sidecar/publish/invalid-faults.js";
import { linkReportAbout } from "../../../harness/links.js";
import { NOW_MS, verifiedState } from "../../../harness/records.js";

const VALID: LinkFault = { what: "loss", sinceMs: NOW_MS - 9_000, untilMs: NOW_MS - 1_000, lossRatio: 0.1 };

function fixture() {
  const warnings: unknown[] = [];
  const filter = new InvalidFaultFilter({ warn: (fields: unknown) => void warnings.push(fields) });
  return { warnings, sign: (fields: Partial<NodeState>) => verifiedState(filter.filter(fields)).record };
}

describe("InvalidFaultFilter", () => {
  test.each<[string, Partial<LinkFault>]>([
    ["rtt_us", { rttUs: 62 * 60_000_000 }],
    ["loss_ppm", { lossRatio: 1.2 }],
    ["share_ppm", { shareRatio: Number.NaN }],
    ["packet_bytes", { packetBytes: -1 }],
    ["since_ms", { sinceMs: NOW_MS + 0.5 }],
  ])("lets the node sign its other faults, and warns once, if %s is invalid", (field, wrong) => {
    const fault = { ...VALID, what: "slow", ...wrong } as const;
    const report = linkReportAbout(2, { faults: [fault, VALID] });
    const otherFaults = [fault, VALID].map((each) => ({ peer: "gone", fault: each }));
    const fields = { links: [report], otherFaults };
    expect(() => verifiedState(fields)).toThrow(field);
    const { warnings, sign } = fixture();
    for (const record of [sign(fields), sign(fields)]) {
      expect(record.links).toEqual([{ ...report, faults: [VALID] }]);
      expect(record.otherFaults).toEqual([{ peer: "gone", fault: VALID }]);
    }
    const reason = expect.stringContaining(field) as string;
    expect(warnings).toEqual([report.peer, "gone"].map((peer) => ({ peer, fault, reason })));
  });

  test("signs a link as undecided, not as good, if its active fault is left out", () => {
    const links = [linkReportAbout(2, { faults: [{ what: "slow", sinceMs: NOW_MS, rttUs: -1 }] })];
    expect(fixture().sign({ links }).links).toMatchObject([{ faults: [], isUndecided: true }]);
  });

  test("changes nothing and logs nothing if all faults are valid", () => {
    const { warnings, sign } = fixture();
    const links = [linkReportAbout(2, { faults: [VALID] })];
    expect([sign({ links }).links, warnings]).toEqual([links, []]);
  });
});
