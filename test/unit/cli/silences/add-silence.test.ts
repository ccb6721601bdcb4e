import { parseFor, parseKind, parseMeta, parseReason, parseUpTo } from "../../../../src/cli/silences/silence-flags.js";
import { planSilence, type SilenceRequest } from "../../../../src/cli/silences/add-silence.js";
import { addedSilenceText } from "../../../../src/cli/silences/silence-view.js";
import { NOW_MS } from "../../../harness/records.js";
import { type PlacedFault, silencedCluster } from "../../../harness/silenced-cluster.js";

const LOSS: PlacedFault = ["3", { what: "loss", lossRatio: 0.07 }];
const MTU: PlacedFault = ["3", { what: "large-packets", packetBytes: 1_492 }];

function plan(faults: PlacedFault[], given: Partial<SilenceRequest> = {}, node = "node-3") {
  const request = { nodes: [node], meta: undefined, kind: undefined, upTo: undefined, forMs: undefined, ...given };
  const place = { target: { node }, names: new Set([node]), views: silencedCluster(faults), nowMs: NOW_MS };
  return planSilence({ mode: "accepted", reason: "", ...request }, place);
}

describe("planSilence", () => {
  test.each<[PlacedFault, string, number | undefined]>([
    [LOSS, "loss", 0.21],
    [["3", { what: "loss", lossRatio: 0.5 }], "loss", 1],
    [["3", { what: "slow", rttUs: 10_000, usualUs: 100 }], "slow", 30_000],
    [MTU, "large-packets", 1_476],
    [["3", { what: "tcp" }], "tcp", undefined],
  ])("takes the kind and three times the figure of %j", (fault, kind, upTo) => {
    const { silence, covered, uncovered } = plan([fault]);
    expect([silence.kind, silence.upTo, covered.length, uncovered]).toEqual([kind, upTo, 1, []]);
  });

  test("says which fault of the node still raises an alarm", () => {
    const { silence, ...effect } = plan([LOSS, MTU], { upTo: "12.5%", reason: "DSL" });
    expect(addedSilenceText(silence, { replaced: false, ...effect }).split("\n")).toEqual([
      `Added ${silence.id}: loss at node-3, up to 12.5 %, accepted: DSL`,
      "Covered: node-3 loses packets (loss, 7 % loss).",
      "Not covered: node-3 drops large packets (large-packets, packets over 1,492 bytes are lost).",
    ]);
    expect(plan([LOSS], { upTo: "5%" })).toMatchObject({ covered: [], uncovered: [{ kind: "loss" }] });
  });

  test("asks for the kind and the figure if the place has no such fault", () => {
    expect(() => plan([LOSS], {}, "node-2")).toThrow("Missing flag --kind, because there is no fault at node-2 now.");
    expect(() => plan([LOSS], { kind: "slow" })).toThrow(/--up-to 200ms, .* Found instead: node-3 loses packets/);
    expect(plan([], { kind: "no-answer", forMs: 1_000 }).silence.untilMs).toBe(NOW_MS + 1_000);
  });
});

describe("the flags of silence add", () => {
  test("are parsed into their units", () => {
    expect(parseUpTo("1,280 bytes", "large-packets")).toBe(1_280);
    expect([parseUpTo("0.7 %", "loss"), parseUpTo("1.5s", "slow"), parseUpTo("1400", "large-packets")]).toEqual([
      0.007, 1_500_000, 1_400,
    ]);
    expect([parseKind("Down"), parseFor("2d", false), parseMeta(["a=b=c"])]).toEqual([
      "no-answer",
      172_800_000,
      { a: "b=c" },
    ]);
  });

  test.each<[string, () => unknown]>([
    ["Did you mean loss?", () => parseKind("los")],
    ["Missing flag --for", () => parseFor(undefined, false)],
    ['"2" is not a duration', () => parseFor("2", true)],
    ['"9999d" is not a duration', () => parseFor("9999d", false)],
    ["is not a percentage", () => parseUpTo("0.3", "loss")],
    ["is not a percentage", () => parseUpTo("101%", "loss")],
    ["is not a time", () => parseUpTo("30%", "slow")],
    ["has no value to limit", () => parseUpTo("1", "tcp")],
    ["is not KEY=VALUE", () => parseMeta(["spot"])],
    ["the same key twice", () => parseMeta(["a=b", "a=c"])],
    ["one line", () => parseReason("a\nb")],
  ])("are rejected with %s", (message, parse) => expect(parse).toThrow(message));
});
