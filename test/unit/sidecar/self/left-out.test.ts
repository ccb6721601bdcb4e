import { LeftOutItems } from "../../../../src/sidecar/self/left-out.js";
import { manualClock } from "../../../harness/manual-clock.js";

function create() {
  const seen = { logged: [] as object[], counted: [] as string[] };
  const clock = manualClock();
  const logger = { warn: (fields: object) => void seen.logged.push(fields) };
  return { clock, seen, leftOut: new LeftOutItems(logger, clock, (part) => void seen.counted.push(part)) };
}

describe("LeftOutItems", () => {
  test("logs and counts an item once, and lists it with its latest reason", () => {
    const { clock, seen, leftOut } = create();
    leftOut.add("nomad", "job\x1b a", new Error("first"));
    clock.ms = 5;
    leftOut.add("nomad", "job\x1b a", "second");
    leftOut.add("placement", "job b", "own line", { isLogged: true });
    expect(seen.logged).toEqual([{ part: "nomad", item: "job a", reason: "first" }]);
    expect(seen.counted).toEqual(["nomad", "placement"]);
    expect(leftOut.list()[0]).toEqual({ part: "nomad", item: "job a", reason: "second", sinceMs: 0, lastMs: 5 });
  });

  test("forgets an item that works again, or has not failed for 15 minutes", () => {
    const { clock, leftOut } = create();
    for (const item of ["mended", "gone", "failing"]) leftOut.add("run-records", item, "why");
    leftOut.remove("run-records", "mended");
    clock.ms = 900_000;
    leftOut.add("run-records", "failing", "why");
    expect(leftOut.list().map(({ item }) => item)).toEqual(["gone", "failing"]);
    clock.ms += 1;
    expect(leftOut.list().map(({ item }) => item)).toEqual(["failing"]);
  });

  test("keeps and logs at most 200 items", () => {
    const { seen, leftOut } = create();
    for (let i = 0; i < 1_000; i += 1) leftOut.add("consul", `node-${i % 500}`, "why");
    expect([leftOut.list().length, seen.logged.length]).toEqual([200, 200]);
  });
});
