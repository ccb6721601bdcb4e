/**
 * Judges a run by the models' true state. bench/DEVELOPING.md has the limits, under "Two controllers under faults".
 * None is imported from the product, so that a changed constant there cannot loosen a property.
 */
import type { Allocation } from "../allocation.js";
import { timeText } from "../timeline.js";
import type { World } from "../world.js";
import { FailingClients } from "./failing-clients.js";
import { falseFailure, harmViolation, openMoves } from "./harm.js";
import { HoldingBack } from "./holding-back.js";
import type { Loans } from "./loans.js";
import { Marks } from "./marks.js";
import { OneAtATime } from "./one-at-a-time.js";
import { Outcomes } from "./outcomes.js";
import { Rebalancing } from "./rebalancing.js";
import { Safety, type Stop, UNNOTICED_MS } from "./safety.js";
import { Sides } from "./sides.js";

export const PROPERTIES = [
  "safety",
  "bounded harm",
  "recovery",
  "borrowed ranks",
  "sides",
  "holding back",
  "rebalancing",
  "marks",
  "outcomes",
] as const;

interface Violation {
  property: (typeof PROPERTIES)[number];
  text: string;
}

export class Judge {
  /** The first violation of each property. */
  readonly violations: Violation[] = [];
  readonly stops: Stop[] = [];
  /** At most this many moves lacked a serving replacement at one time. */
  maxOpenMoves = 0;
  readonly sides: Sides | undefined;
  readonly holdingBack: HoldingBack;
  readonly rebalancing: Rebalancing;
  readonly outcomes: Outcomes;
  readonly #lossyAtMs = new Map<number, number>();
  readonly #failingClients: FailingClients;
  readonly #safety: Safety;
  readonly #oneAtATime: OneAtATime;
  readonly #marks: Marks;

  constructor(
    private readonly world: World,
    private readonly loans?: Loans,
  ) {
    this.#failingClients = new FailingClients(world);
    this.#safety = new Safety(world);
    this.#oneAtATime = new OneAtATime(world);
    this.#marks = new Marks(world);
    this.rebalancing = new Rebalancing(world);
    this.outcomes = new Outcomes(world);
    this.holdingBack = new HoldingBack(world);
    this.sides = world.scenario.zones && new Sides(world, this.holdingBack);
  }

  /** Call this once a second. */
  observe(): void {
    const { nomad, faults, timeline } = this.world;
    this.#safety.observe();
    this.#oneAtATime.observe();
    this.sides?.observe();
    this.holdingBack.observe();
    this.rebalancing.observe();
    this.report("outcomes", this.outcomes.observe());
    this.report("borrowed ranks", this.loans?.violations()[0]);
    if (timeline.nowMs % 10_000 === 0) void this.loans?.falseMiss().then((text) => this.report("borrowed ranks", text));
    for (const { index } of nomad.clients) {
      if (faults.has("lossy node", index)) this.#lossyAtMs.set(index, timeline.nowMs);
      if (timeline.nowMs % 10_000 === 0) this.report("bounded harm", this.#failingClients.violation(index));
    }
  }

  /** Call this once a second. `hasLeader` is true if the process that holds the lock is running. */
  observeMarks(hasLeader: boolean): void {
    this.report("marks", this.#marks.observe(hasLeader));
  }

  judgeMark(allocation: Allocation): void {
    this.report("marks", this.#marks.markViolation(allocation));
  }

  judgeStop(allocation: Allocation): void {
    const { world, stops } = this;
    const atMs = world.timeline.nowMs;
    const isOffGoodNode = atMs - (this.#lossyAtMs.get(allocation.placed.client) ?? -Infinity) > UNNOTICED_MS;
    const { goal } = world;
    const isRebalancing = goal === "spread" || goal === "crowding";
    const stop = { allocation, atMs, isOffGoodNode, isOptional: isRebalancing || goal === "far" };
    this.report("safety", this.#safety.violation(stop, stops));
    this.report("safety", this.#oneAtATime.violation(stop));
    this.report("marks", this.#marks.stopViolation(stop));
    this.report("bounded harm", harmViolation(stop, stops, world));
    if (!isRebalancing) this.report("borrowed ranks", this.loans?.stopViolation(stop));
    if (isRebalancing) this.report("rebalancing", this.rebalancing.violation(stop));
    else this.report("sides", this.sides?.violation(stop, stops));
    const isOutward = this.sides?.crossings.some((one) => one.allocation === allocation && one.isOutward) === true;
    this.report("holding back", this.holdingBack.violation(stop, isOutward));
    stops.push(stop);
    this.maxOpenMoves = Math.max(this.maxOpenMoves, openMoves(stops, world).length);
  }

  judgeFailure(jobId: string): void {
    this.report("bounded harm", falseFailure(jobId, this.stops, this.world));
  }

  report(property: Violation["property"], text: string | undefined): void {
    if (text === undefined || this.violations.some((one) => one.property === property)) return;
    const { timeline } = this.world;
    this.violations.push({ property, text: `${timeText(timeline.nowMs)} ${text}` });
    timeline.add("VIOLATION", `${property}: ${text}`);
  }
}
