import {
  type GroupRow,
  type MoveFacts,
  moveStateOf,
  placesOf,
  urgencyOf,
} from "../../../../../../src/features/steering/explain/row/row.js";
import { moveStateText } from "../../../../../../src/features/steering/explain/row/reasons.js";
import { placesText } from "../../../../../../src/features/steering/explain/row/words.js";

const NOON_MS = Date.UTC(2027, 0, 5, 12);
const SELECTED: MoveFacts = { mode: "true", stays: [], isMoving: false, isPaused: false, balance: "even" };
const stay = (code: string, minutesAfterNoon?: number) => ({
  code,
  reason: "The leader's sentence.",
  untilMs: minutesAfterNoon && NOON_MS + minutesAfterNoon * 60_000,
});
const STICKY = { code: "sticky-disk", text: "The disk is sticky." };
const DEPLOYING = { code: "deploying", text: "A deployment runs." };

describe("moveStateOf", () => {
  test.each<[words: string, facts: Partial<MoveFacts>]>([
    ["nothing to do", {}],
    ["nothing to do", { stays: [stay("far-by-design")] }],
    ["not selected", { mode: undefined, obstacle: STICKY, balance: "uneven" }],
    ["turned off", { mode: undefined, isTurnedOff: true }],
    ["blocked: sticky disk", { obstacle: STICKY, isPaused: true, balance: "uneven" }],
    ["blocked: sticky disk", { obstacle: STICKY, isNear: false }],
    ["cannot move: sticky disk", { obstacle: STICKY }],
    ["waits: no client near", { away: { code: "no-near-client", text: "" } }],
    ["blocked: no room", { stays: [stay("waiting", 5), stay("no-room-to-rebalance")] }],
    ["blocked: a later reason", { stays: [stay("a-later-reason")] }],
    ["cannot move: sticky disk", { mode: "dry-run", obstacle: STICKY }],
    ["dry run", { mode: "dry-run", stays: [stay("waiting", 5)] }],
    ["paused", { isPaused: true, stays: [stay("waiting", 5)] }],
    ["moves at 12:03:00 UTC", { stays: [stay("queued"), stay("waiting", 5), stay("waiting-to-rebalance", 3)] }],
    ["moves soon", { stays: [stay("waiting-to-rebalance")] }],
    ["moves soon", { stays: [stay("waiting", -1)] }],
    ["waits: deployment", { hold: DEPLOYING, stays: [stay("waiting", 5)] }],
    ["waits: drain", { stays: [stay("draining")] }],
    ["moves at 12:02:00 UTC", { stays: [stay("draining", 2)] }],
    ["waits: network fault", { stays: [stay("network-fault")] }],
    ["moves at 12:04:00 UTC", { stays: [stay("network-fault", 4)] }],
    ["waits: no move planned", { balance: "crowded" }],
    ["moving", { isMoving: true, hold: DEPLOYING }],
  ])("says %j for %j", (words, facts) => {
    expect(moveStateText(moveStateOf({ ...SELECTED, ...facts }), NOON_MS)).toBe(words);
  });
});

describe("placesText", () => {
  const nodes = (...numbers: number[]) => numbers.map((number) => `node-${number}`);
  const TWELVE_NODES = nodes(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12);

  test.each([
    { used: ["zone-b", "zone-b"], usable: ["zone-b", "zone-a"], text: "zone-a 0, zone-b 2" },
    { used: nodes(10, 2, 2), usable: TWELVE_NODES, text: "node-2 2, node-10 1, 10 empty" },
    { used: nodes(1, 1, 1, 2, 3, 4), usable: TWELVE_NODES, text: "up to 3 in 4 of 12 places" },
    { used: TWELVE_NODES, usable: [], text: "1 each in 12 of 12 places" },
    { used: [], usable: ["zone-a"], text: "none running" },
  ])("says $text", ({ used, usable, text }) => {
    expect(placesText(placesOf(used, usable))).toBe(text);
  });
});

test("urgencyOf puts the rows that need a person first", () => {
  const inOrder: Pick<GroupRow, "balance" | "state">[] = [
    { balance: "uneven", state: { code: "blocked" } },
    { balance: "even", state: { code: "blocked" } },
    { balance: "uneven", state: { code: "not-selected" } },
    { balance: "one-zone", state: { code: "idle" } },
    { balance: "uneven", state: { code: "due" } },
    { balance: "even", state: null },
    { balance: "no-spread", state: { code: "not-selected" } },
  ];
  expect(inOrder.toReversed().sort((a, b) => urgencyOf(a) - urgencyOf(b))).toEqual(inOrder);
});
