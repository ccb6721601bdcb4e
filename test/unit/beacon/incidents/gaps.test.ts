import { Gaps } from "../../../../src/beacon/incidents/gaps.js";
import { relationOf } from "../../../../src/beacon/incidents/relation.js";
import { withDueMessage } from "../../../../src/beacon/incidents/outbox.js";
import { incidentText } from "../../../../src/beacon/incidents/wording.js";
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { trackIncidents } from "../../../../src/features/incidents/tracker.js";
import { NOW_MS } from "../../../harness/records.js";

const at = (seconds: number): number => NOW_MS + seconds * 1_000;
const signedAt =
  (...seconds: number[]) =>
  async () =>
    seconds.map((s) => ({ state: { record: { issuedAtMs: at(s) } } }) as NodeView);
const LAPSE = { sinceMs: at(0), untilMs: at(600) };

describe("Gaps", () => {
  test.each([
    [2, ["b", "a"], "Consul had no quorum without a and b for 10 min."],
    [2, [], "Consul was unavailable for 10 min."],
    [590, [], "The cluster was not monitored for 10 min."],
  ])(
    "records an outage seen from %i s with the servers %j once, without a message",
    async (sinceS, downServers, text) => {
      const gaps = new Gaps();
      const outage = { source: "consul-servers", reason: "no-leader", sinceMs: at(sinceS), forMs: 0 } as const;
      gaps.observe([{ ...outage, downServers }], at(592));
      gaps.observe([outage], at(597));
      const gap = await gaps.gapOf(LAPSE, signedAt(-50, 601));
      const observation = {
        present: [],
        previous: [],
        ended: [],
        actions: [],
        gap,
        isMeasured: () => true,
        isBeingLocated: () => false,
      };
      const incidents = trackIncidents(trackIncidents([], observation, at(605)), observation, at(610));
      expect(incidents.map((one) => [incidentText(one), withDueMessage(one, at(610))?.due])).toEqual([[text, []]]);
    },
  );

  test("keeps a gap apart from wrong clocks, which have the same kind and scope", async () => {
    const gap = (await new Gaps().gapOf(LAPSE, signedAt()))!;
    const clocks = { finding: { ...gap.finding, hint: { type: "clock" as const, offsetMs: 90_000 } } };
    expect([relationOf(clocks, gap), relationOf(clocks, clocks)]).toEqual([undefined, "same"]);
  });

  test("takes neither a change of the writer nor a jump of its clock for a gap", async () => {
    expect(await new Gaps().gapOf({ sinceMs: at(0), untilMs: at(25) }, signedAt())).toBeUndefined();
    expect(await new Gaps().gapOf(LAPSE, signedAt(-50, 20))).toBeUndefined();
  });
});
