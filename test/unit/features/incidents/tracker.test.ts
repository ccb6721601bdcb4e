import * as fc from "fast-check";
import type { Fault } from "../../../../src/beacon/diagnosis/summary/faults.js";
import { type Incident, isSettled } from "../../../../src/beacon/incidents/incident.js";
import { withDueMessage } from "../../../../src/beacon/incidents/outbox.js";
import { incidentText, returnsText } from "../../../../src/beacon/incidents/wording.js";
import { listedFault } from "../../../../src/cli/faults/fault-list.js";
import { keptOf, MAX_SETTLED_INCIDENTS } from "../../../../src/features/incidents/limits.js";
import { type Observation, trackIncidents } from "../../../../src/features/incidents/tracker.js";
import { at, down, ended, fault } from "./some-faults.js";

const MIDNIGHT_S = (86_400_000 - (at(0) % 86_400_000)) / 1_000;

/** Runs the tracker every five seconds. */
class Night {
  incidents: Incident[] = [];
  rest: Omit<Observation, "present" | "previous"> = {
    ended: [],
    actions: [],
    isMeasured: () => true,
    isBeingLocated: () => false,
  };
  #previous: readonly Fault[] = [];

  constructor(public seconds = 0) {}

  pass(seconds: number, ...present: Fault[]): this {
    for (const endS = this.seconds + seconds; this.seconds < endS; this.#previous = present) {
      this.seconds += 5;
      const observation = { present, previous: this.#previous, ...this.rest };
      this.incidents = trackIncidents(this.incidents, observation, at(this.seconds));
    }
    return this;
  }

  get texts(): string[] {
    const listed = this.incidents.filter(({ partOf }) => partOf === undefined);
    return listed.map((one) => incidentText(one)).sort();
  }
}

describe("trackIncidents while node a does not publish", () => {
  test.each([
    { nodes: ["a"], fromS: 230, seconds: 65, isRecorded: false },
    { nodes: ["a", "b"], fromS: 230, seconds: 72, isRecorded: false },
    { nodes: ["b", "a"], fromS: 180, seconds: 120, isRecorded: true },
    { nodes: ["a"], fromS: 200, seconds: 90, isRecorded: true },
    { nodes: ["a", "b"], fromS: 100, seconds: 200, isRecorded: true },
    { nodes: ["b", "c"], fromS: 230, seconds: 72, isRecorded: true },
    { nodes: ["a"], fromS: 420, seconds: 65, isRecorded: true },
  ])("a past outage of $nodes for $seconds s from $fromS s is an incident: $isRecorded", (given) => {
    const { nodes, fromS, seconds, isRecorded } = given;
    const night = new Night().pass(300, fault(["a"], 0, { kind: "not-publishing", level: "degraded" })).pass(200);
    night.rest.ended = [ended(fault(nodes, fromS, { kind: "no-answer" }), fromS + seconds)];
    const kinds = night.pass(120).incidents.map(({ finding }) => finding.kind);
    expect(kinds.sort()).toEqual(isRecorded ? ["no-answer", "not-publishing"] : ["not-publishing"]);
  });
});

describe("trackIncidents for a node that fails after one of its links", () => {
  test.each([
    { laterS: 20, texts: ["a was down for 2 min 10 s."] },
    { laterS: 70, texts: ["a was down for 1 min 50 s.", "a ↔ b did not answer for 3 min."] },
  ])("gives an outage that begins $laterS s later the texts $texts", ({ laterS, texts }) => {
    const night = new Night().pass(laterS, fault(["a", "b"], 0, { kind: "no-answer" })).pass(110, down("a", laterS));
    night.rest.endOf = () => at(laterS + 110);
    expect(night.pass(15).texts).toEqual(texts);
  });
});

describe("trackIncidents for a node that is short of CPU", () => {
  const starved = (p95Us: number): Fault => ({
    finding: {
      kind: "too-busy",
      level: "degraded",
      scope: "host",
      nodes: ["a"],
      links: 0,
      hint: { type: "starved", p95Us },
    },
  });

  test("keeps its figure in the list, and gives its times as approximate", () => {
    expect(new Night().pass(170, starved(48_000)).pass(15).incidents.map(listedFault)).toMatchObject([
      {
        text: expect.stringContaining("for about") as string,
        worst: "one packet in 20 waited 48 ms or more",
        approximate: true,
      },
    ]);
  });

  test("keeps the longest wait", () => {
    const night = new Night().pass(300, starved(30_000)).pass(60, starved(70_000)).pass(60, starved(40_000));
    expect(night.incidents.map(({ finding }) => finding.hint)).toEqual([{ type: "starved", p95Us: 70_000 }]);
  });

  test("does not blame the CPU for a slow network", () => {
    const night = new Night().pass(300, fault(["a"], 0, { kind: "slow" })).pass(300, starved(30_000));
    expect(night.texts).toContain("a is slow.");
  });
});

describe("trackIncidents for a slow link, one of whose nodes stalls", () => {
  const slow = (sinceS: number) => fault(["a", "b"], sinceS, { kind: "slow", level: "degraded" });
  const stall = (sinceS: number) => fault(["a", "b"], sinceS, { kind: "host-stalled", level: "degraded" });
  const summary = ({ incidents }: Night) => incidents.map((one) => `${one.finding.kind} ${one.occurrences}`).sort();

  test("keeps the link's incident while it lasts", () => {
    expect(summary(new Night().pass(360, slow(0)).pass(30, stall(360)).pass(60, slow(0)))).toEqual(["slow 1"]);
  });

  test("gives a later stall its own incident, and a return of the delay to the link's", () => {
    const night = new Night().pass(360, slow(0)).pass(60).pass(30, stall(420)).pass(60).pass(60, slow(510));
    expect(summary(night)).toEqual(["host-stalled 1", "slow 2"]);
  });

  test("does the same for a stall that only the signed history has", () => {
    const night = new Night().pass(360, slow(0)).pass(300);
    night.rest.ended = [ended(stall(480), 485)];
    expect(summary(night.pass(300))).toEqual(["host-stalled 1", "slow 1"]);
  });

  test("names the stall if the delay began with it", () => {
    expect(summary(new Night().pass(300, slow(0)).pass(60, stall(0)))).toEqual(["host-stalled 1"]);
  });
});

describe("trackIncidents", () => {
  test("keeps the worst values and level, and takes the end from the signed history", () => {
    const night = new Night().pass(60, fault(["a"], 0, { level: "degraded", lossRatio: 0.01 }));
    const [first] = night.incidents;
    night.pass(60, fault(["a"], 0, { lossRatio: 0.3 })).pass(60, fault(["a"], 0, { lossRatio: 0.05 }));
    night.pass(60, fault(["a"], 0, { level: "degraded", lossRatio: 0.01 }));
    night.rest.ended = [ended(fault(["a"], 0), 200)];
    expect(night.pass(600).incidents).toMatchObject([
      { id: first?.id, level: "degraded", sinceMs: at(0), untilMs: at(200), occurrences: 1 },
    ]);
    expect(night.incidents[0]?.finding).toMatchObject({ level: "bad", worst: { lossRatio: 0.3 } });
  });

  test.each(["some-paths", "loss"] as const)(
    "keeps a node's %s open while only its links show it, although the node was down shortly before",
    (kind) => {
      const night = new Night().pass(60, down("a", 0)).pass(1_140);
      night.pass(15, fault(["a"], 1_200, { kind }));
      night.pass(20, fault(["a", "b"], 1_200, { kind }), fault(["a", "c"], 1_200, { kind }));
      night.pass(30, fault(["a"], 1_200, { kind }));
      expect(night.incidents.map(({ finding, occurrences }) => [finding.kind, occurrences])).toEqual([
        [kind, 1],
        ["no-answer", 1],
      ]);
    },
  );

  test("replaces an early loss with the next figure, and a sustained one only with a higher sustained one", () => {
    const night = new Night();
    const worstAfter = (lossRatio: number, isEarly: boolean, links: number) => {
      const { finding } = fault(["a"], 0, { lossRatio, links });
      return night.pass(10, { finding: { ...finding, worst: { ...finding.worst!, isEarly } } }).incidents[0]?.finding;
    };
    expect(worstAfter(0.5, true, 7)).toMatchObject({ worst: { lossRatio: 0.5 } });
    expect(worstAfter(0.2, true, 3)).toMatchObject({ worst: { lossRatio: 0.2 }, links: 7 });
    expect(worstAfter(0.12, false, 7)).toMatchObject({ worst: { lossRatio: 0.12 } });
    // A new writer begins with early figures again.
    expect(worstAfter(0.4, true, 7)).toMatchObject({ worst: { lossRatio: 0.12 } });
    expect(worstAfter(0.3, false, 7)).toMatchObject({ worst: { lossRatio: 0.3 } });
    expect(worstAfter(0.1, false, 7)).toMatchObject({ worst: { lossRatio: 0.3 } });
  });

  test("takes the final count of a flapping link's interruptions from the signed history", () => {
    const flapping = (interruptions: number): Fault => {
      const { finding } = fault(["a", "b"], 0, { kind: "flapping" });
      return { finding: { ...finding, worst: { ...finding.worst!, interruptions } } };
    };
    const night = new Night().pass(300, flapping(6));
    night.rest.ended = [ended(flapping(7), 200)];
    expect(night.pass(15).incidents).toMatchObject([{ untilMs: at(200), finding: { worst: { interruptions: 7 } } }]);
  });

  test("keeps the largest size of a closed group, until it returns", () => {
    const group = (size: number): Fault => {
      const { finding } = fault([], 0, { kind: "no-answer" });
      return { finding: { ...finding, scope: "cluster", hint: { type: "group", size, named: ["a", "b", "c"] } } };
    };
    const night = new Night().pass(20, group(5)).pass(60, group(9)).pass(10, group(3)).pass(15);
    expect(night.texts).toEqual([expect.stringMatching(/^9 nodes could not reach each other/)]);
    expect(night.pass(20, group(4)).texts).toEqual([expect.stringMatching(/^4 nodes reach/)]);
  });

  test.each([
    ["after a node's outage is a new incident", 200, ["no-answer", "probe-port"]],
    ["since a node's outage belongs to it", 0, ["no-answer"]],
  ])("a probe port that is closed %s", (_, sinceS, kinds) => {
    const night = new Night().pass(60, down("a", 0)).pass(140);
    night.pass(60, fault(["a"], sinceS, { kind: "probe-port" }));
    expect(night.incidents.map(({ finding }) => finding.kind).sort()).toEqual(kinds);
  });

  test.each([
    ["at once if it is retired", false, ["resolved"]],
    ["only after the quiet time if it is back", true, []],
  ])("lets the second outage of a node be resolved %s", (_, isMember, due) => {
    const night = new Night().pass(60, down("a", 0));
    night.incidents[0]!.told = { status: "firing", sent: 3, due: [], hasReturned: true };
    night.rest.isMember = () => isMember;
    expect(withDueMessage(night.pass(15).incidents[0]!, at(night.seconds))?.due).toEqual(due);
  });

  test("keeps a dead link apart from the later stop of a sidecar at its end", () => {
    const night = new Night()
      .pass(80, fault(["a", "b"], 0, { kind: "no-answer" }))
      .pass(60, down("b", 80, "sidecar-down"));
    expect(night.texts).toEqual(["The sidecar on b is down.", "a ↔ b does not answer."]);
    expect(night.incidents.map(({ sinceMs }) => sinceMs)).toEqual([at(0), at(80)]);
  });

  test.each([
    ["an earlier probe of another link", 600, 570, 570],
    ["no probe from long before", 600, 400, 600],
    ["no probe from before midnight, which would change its key", MIDNIGHT_S + 10, MIDNIGHT_S - 10, MIDNIGHT_S + 10],
  ])("takes as the start %s, and keeps the ID", (_, firstS, earlierS, expectedS) => {
    const night = new Night(firstS).pass(20, fault(["a"], firstS));
    const id = night.incidents[0]?.id;
    expect(night.pass(20, fault(["a"], earlierS)).incidents).toMatchObject([{ id, sinceMs: at(expectedS) }]);
  });

  test("keeps a node's lost zone after the rest of it has returned, but not for its next outage", () => {
    const night = new Night().pass(20, down("a", 0)).pass(60, { ...down("a", 0), lostZone: "west", service: "db" });
    expect(night.pass(60, down("a", 0)).pass(20).incidents).toMatchObject([{ lostZone: "west", service: "db" }]);
    expect(night.pass(20, down("a", 160)).incidents.map(({ lostZone }) => lostZone)).toEqual([undefined]);
  });

  test("records a link's heavy loss that no writer saw, although the network has a slight one", () => {
    const slight = fault([], 0, { scope: "cluster", level: "degraded", lossRatio: 0.004 });
    const night = new Night().pass(600, slight);
    night.rest.ended = [
      ended(fault(["a", "b"], 100, { lossRatio: 0.3 }), 400),
      ended(fault(["c", "d"], 100, { lossRatio: 0.01 }), 400),
    ];
    expect(night.pass(5, slight).texts).toEqual(["The whole network loses packets.", "a ↔ b lost packets for 5 min."]);
  });

  test("ignores what only one look shows, in both directions", () => {
    expect(new Night().pass(5, fault(["a"], 0)).pass(60).incidents).toEqual([]);
    const night = new Night()
      .pass(60, fault(["a"], 0))
      .pass(5)
      .pass(60, fault(["a"], 0));
    expect(night.incidents).toMatchObject([{ occurrences: 1 }]);
  });

  test.each([
    [29, ["a was down 2 times in 31 min."]],
    [31, ["a was down for 1 min 10 s.", "a was down for 1 min 10 s."]],
  ])("with a return after %d minutes", (minutes, texts) => {
    const night = new Night().pass(60, down("a", 0)).pass(minutes * 60);
    expect(night.pass(60, down("a", night.seconds)).pass(10).texts).toEqual(texts);
  });

  test("counts each outage of a flapping link, whichever end is named first", () => {
    const night = new Night();
    for (let i = 0; i < 14; i += 1)
      night
        .pass(20, fault(["a", "b"], night.seconds, { kind: "no-answer" }))
        .pass(520, fault(["b", "a"], 0, { kind: "flapping" }));
    const returns = night.incidents.map((one) => returnsText({ ...one, kind: one.finding.kind }, at(night.seconds)));
    expect(returns).toEqual(["14 outages, the last 9 min ago"]);
  });

  test("is one incident while the diagnosis moves a fault from links to their node and back", () => {
    const night = new Night().pass(15, fault(["a", "b"], 0), fault(["c", "a"], 0));
    const ids = night.incidents.map(({ id }) => id);
    expect(ids).toHaveLength(1);
    night.pass(300, fault(["a"], 0)).pass(30, fault(["a", "d"], 0));
    expect(night.texts).toEqual(["a loses packets."]);
    expect(night.pass(10).texts).toEqual(["a lost packets for 5 min."]);
    expect(night.incidents.map(({ id }) => id).sort()).toEqual(ids.sort());
    expect(night.incidents.map(({ untilMs }) => untilMs)).toEqual([at(320)]);
    night.pass(15, fault(["a", "b"], night.seconds)).pass(60, fault(["a"], 355));
    expect(night.incidents).toMatchObject([{ id: ids[0], occurrences: 2 }]);
  });

  test("a link waits while its node is suspected, and a second link of that node for two minutes", () => {
    const links = [fault(["a", "b"], 0), fault(["c", "a"], 0), fault(["d", "e"], 0)];
    const night = new Night();
    night.rest.isBeingLocated = () => true;
    expect(night.pass(15, ...links).incidents).toHaveLength(0);
    night.rest.isBeingLocated = () => false;
    expect(night.pass(100, ...links).incidents).toHaveLength(2);
    expect(night.pass(10, ...links).incidents).toHaveLength(3);
  });

  describe.each<[string, Fault, number]>([
    ["stalls", fault(["a", "b"], 0, { kind: "host-stalled", level: "degraded" }), 0],
    ["has a slight loss", fault(["a", "b"], 0, { level: "degraded", lossRatio: 0.003 }), 0],
    ["was cut", fault(["a", "b"], 0, { kind: "no-answer" }), 300],
  ])("if a link that %s turns bad", (_, earlier, pauseS) => {
    const link = fault(["b", "a"], 600);
    const badPlaces = ({ incidents }: Night) =>
      incidents.filter((one) => one.level === "bad" && one.untilMs === undefined).map((one) => one.finding.scope);
    const suspected = () => {
      const night = new Night().pass(600 - pauseS, earlier).pass(pauseS);
      night.rest.isBeingLocated = () => true;
      expect(badPlaces(night.pass(20, link))).toEqual([]);
      night.rest.isBeingLocated = () => false;
      return night;
    };

    test("a fault of its node is the only bad incident, also while only that link shows it", () => {
      const night = suspected().pass(60, fault(["a"], 600));
      expect(badPlaces(night)).toEqual(["host"]);
      expect(badPlaces(night.pass(60, link))).toEqual(["host"]);
    });

    test("its own incident continues after the wait, also beside a milder fault", () => {
      const night = suspected().pass(5, link, fault(["a", "b"], 0, { kind: "host-stalled", level: "degraded" }));
      expect(badPlaces(night)).toEqual(["link"]);
      expect(night.incidents).toMatchObject([{ sinceMs: at(0), occurrences: pauseS === 0 ? 1 : 2 }]);
    });
  });

  test("incidents that turn out to be parts of a wider one end with it", () => {
    const night = new Night().pass(20, fault(["a"], 0), fault(["b"], 0)).pass(600, fault([], 0, { scope: "cluster" }));
    expect(night.texts).toEqual(["The whole network loses packets."]);
    expect(night.pass(10).incidents.map(({ untilMs }) => untilMs)).toEqual([at(630), at(630)]);
  });

  test("a boundary stays one incident while the diagnosis lists its links, as long as those have its fault", () => {
    const sides = [{ nodes: ["a", "b"] }, { nodes: ["c", "d"] }] as const;
    const night = new Night().pass(60, fault(["a", "b", "c", "d"], 0, { scope: "boundary", sides }));
    const links = [fault(["a", "c"], 0), fault(["b", "d"], 0)];
    night.rest.statusOf = () => "ongoing";
    expect(night.pass(600, ...links, fault(["a", "cut-from-the-list"], 0)).incidents).toMatchObject([
      { finding: { scope: "boundary" } },
    ]);
    night.rest.statusOf = ({ finding }) => (finding.scope === "link" ? "ongoing" : "ended");
    const ongoing = night.pass(180, ...links).incidents.filter(({ untilMs }) => untilMs === undefined);
    expect(ongoing.map(({ finding }) => finding.scope)).toEqual(["link", "link"]);
  });

  test("keeps an older fault of a link apart from that of its node", () => {
    const link = fault(["a", "b"], 0);
    const night = new Night()
      .pass(3_600, link)
      .pass(300, fault(["a"], 3_600))
      .pass(60, link);
    expect(night.incidents.map(({ finding, untilMs, occurrences }) => [finding.scope, untilMs, occurrences])).toEqual([
      ["link", undefined, 1],
      ["host", at(3_910), 1],
    ]);
  });

  test("gives a link its own incident if it stays bad after its node is repaired", () => {
    const night = new Night().pass(300, fault(["a"], 0)).pass(300, fault(["a", "b"], 0));
    expect(night.texts).toEqual(["a lost packets for 5 min.", expect.stringMatching(/^a . b loses packets/)]);
  });

  test("the death of a lossy, silenced node is an incident of its own, and no recovery", () => {
    const silence = { id: "1", mode: "silenced", reason: "cable ordered" } as const;
    const night = new Night().pass(300, { ...fault(["a"], 0), silence });
    night.rest.isMeasured = (node) => node !== "a";
    night
      .pass(10, down("a", 300, "sidecar-down"))
      .pass(60, down("a", 300))
      .pass(10, down("a", 300, "sidecar-down"));
    expect(night.texts).toEqual(["a is down.", "a lost packets for at least 5 min."]);
    expect(night.incidents.map((one) => one.silence)).toEqual([undefined, silence]);
  });

  test("a writer that takes over before anything was stored arrives at the same ID", () => {
    const [first, second] = [new Night().pass(10, down("a", 0)), new Night(40).pass(10, down("a", 2))];
    expect(second.incidents[0]?.id).toBe(first.incidents[0]?.id);
    expect(new Night().pass(10, down("b", 0)).incidents[0]?.id).not.toBe(first.incidents[0]?.id);
  });

  test("records faults that no writer saw, but not another diagnosis of what it has recorded", () => {
    const night = new Night().pass(120, down("a", 0)).pass(7_200);
    night.rest.ended = [
      ended(fault(["d", "a"], 0, { kind: "no-answer" }), 115),
      ended(fault([], 10, { scope: "cluster" }), 100),
      ended(fault(["b"], 1_000), 1_100),
      ended(fault(["b"], 1_500), 1_600),
    ];
    expect(night.pass(20).texts).toEqual(["a was down for 2 min 10 s.", "b lost packets 2 times in 10 min."]);
  });

  test("takes the actions on its node in its time, and the return of the eligibility after it", () => {
    const action = (atS: number, node: string, what: string) => ({
      atMs: at(atS),
      node,
      what,
      reason: "",
      isDryRun: false,
    });
    const own = [action(120, "a", "ineligible"), action(600, "a", "eligible")];
    const night = new Night().pass(300, fault(["a"], 0)).pass(400);
    night.rest.actions = [action(-60, "a", "eligible"), action(100, "b", "ineligible"), ...own];
    expect(night.pass(20).incidents[0]?.actions).toEqual(own);
  });

  test("learns later that a move has failed, in whatever words", () => {
    const move = { atMs: at(120), node: "a", what: "moved", reason: "Allocation 1 of job api.", isDryRun: false };
    const night = new Night().pass(300, fault(["a"], 0));
    for (const reason of [move.reason, `${move.reason} The replacement has failed.`, "A move of api has failed."]) {
      const one = { ...move, reason };
      night.rest.actions = [one];
      expect(night.pass(20, fault(["a"], 0)).incidents[0]?.actions).toEqual([one]);
    }
  });

  test("deletes after 30 days, and degraded incidents before bad ones", () => {
    const [old] = new Night().pass(60, fault(["a"], 0)).pass(10).incidents as [Incident];
    const keptAfter = (days: number) =>
      trackIncidents([old], { present: [], previous: [], ...new Night().rest }, at(days * 86_400));
    expect([keptAfter(29.9), keptAfter(30.1)]).toEqual([[old], []]);
    const night = new Night(86_400);
    const degraded = { ...old, finding: { ...old.finding, level: "degraded" as const }, untilMs: at(5_000) };
    night.incidents = [
      old,
      ...Array.from({ length: MAX_SETTLED_INCIDENTS + 5 }, (_, i) => ({ ...degraded, id: `${i}` })),
    ];
    const storm = Array.from({ length: 300 }, (_, i) => fault([`x${i}`, `y${i}`], 86_400));
    night.pass(10, down("z", 86_400), ...storm);
    expect(night.incidents).toHaveLength(MAX_SETTLED_INCIDENTS + 101);
    expect(night.incidents).toContain(old);
    expect(night.incidents.filter(({ untilMs }) => untilMs === undefined)).toHaveLength(101);
  });

  test("opens an incident for each of 1,100 dead nodes", () => {
    const dead = Array.from({ length: 1_100 }, (_, i) => down(`n${i}`, 0));
    expect(new Night().pass(10, ...dead).incidents).toHaveLength(1_100);
  });

  test.each<[string, (i: number) => Partial<Incident>]>([
    ["one node's links", (i) => fault(["liar", `n${i}`], 0)],
    ["nodes that never returned", (i) => ({ ...down(`n${i}`, 0), isCutShort: true })],
  ])("keeps the older history if %s fill it", (_, more) => {
    const [old] = new Night().pass(60, fault(["a"], 0, { level: "degraded" })).pass(10).incidents as [Incident];
    const flood = Array.from({ length: 2_000 }, (_, i) => ({ ...old, id: `${i}`, untilMs: at(900), ...more(i) }));
    expect(keptOf([old, ...flood], at(86_400))).toContain(old);
  });

  test("whatever the diagnosis shows, a settled incident never changes and every incident ends", async () => {
    const nodes = fc.subarray(["a", "b", "c"], { minLength: 1, maxLength: 2 });
    const faults = fc.array(fc.tuple(nodes, fc.constantFrom("loss", "no-answer", "flapping", "slow")), {
      maxLength: 3,
    });
    const steps = fc.array(fc.tuple(fc.constantFrom(5, 10, 130), faults, fc.constantFrom(0, 0, 1_900)), {
      maxLength: 12,
    });
    const check = fc.property(steps, (story) => {
      const night = new Night();
      for (const [seconds, shown, pauseS] of story) {
        const present = shown.map(([names, kind]) => fault(names, night.seconds, { kind }));
        const settled = night.incidents.filter((one) => isSettled(one, at(night.seconds)));
        night.pass(seconds, ...present).seconds += pauseS;
        night.rest.ended = [...night.rest.ended, ...present.map((one) => ended(one, night.seconds - pauseS))];
        for (const incident of settled) expect(night.incidents).toContain(incident);
      }
      const { incidents } = night.pass(15);
      expect(incidents.filter(({ sinceMs, untilMs = 0 }) => untilMs < sinceMs)).toEqual([]);
      expect(new Set(incidents.map(({ id }) => id)).size).toBe(incidents.length);
    });
    await fc.assert(check, { seed: 1, numRuns: 150 });
  });
});

describe("trackIncidents after the peers have stopped probing", () => {
  const RECOVERED = [at(610), undefined];
  const CUT_SHORT = [at(300), true];
  test.each([
    ["a dead node that is measured again", down("a", 0), "measured", RECOVERED],
    ["a cut-off node that is back before its sidecar", down("a", 0, "cut-off"), "member", RECOVERED],
    ["a dead node that was removed", down("a", 0), "gone", CUT_SHORT],
    ["a dead sidecar that was removed", down("a", 0, "sidecar-down"), "member", CUT_SHORT],
    ["a dead link between measured nodes", fault(["a", "b"], 0, { kind: "no-answer" }), "measured", CUT_SHORT],
  ])("dates the end of %s", (_, outage, state, end) => {
    const night = new Night().pass(600, outage);
    night.rest.ended = [{ ...ended(outage, 300), isCutShort: true }];
    night.rest.isMeasured = () => state === "measured";
    night.rest.hasRejoined = () => state !== "gone";
    expect(night.pass(120).incidents.map(({ untilMs, isCutShort }) => [untilMs, isCutShort])).toEqual([end]);
  });
});
