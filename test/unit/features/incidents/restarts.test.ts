import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { Restarts } from "../../../../src/features/incidents/restarts.js";

const NODES = [
  { name: "running", alive: true },
  { name: "dead", alive: false },
] as NodeView[];

test("Restarts: in the first minute of each term as the writer, any running sidecar may have just restarted", () => {
  const restarts = new Restarts();
  const restartingAt = (seconds: number) => [...restarts.update(NODES, seconds * 1_000)];
  for (const beganS of [0, 3_600])
    expect([0, 30, 60, 65, 120].map((seconds) => restartingAt(beganS + seconds))).toEqual([
      ["running"],
      ["running"],
      ["running"],
      [],
      [],
    ]);
});
