import { spawnDocument, spawnLines } from "../../../../../src/cli/placement/spawn/spawn-view.js";
import { ONLY_NODE_TEXT } from "../../../../../src/policy/explain/why.js";

describe("spawnLines", () => {
  test("gives a failover time only if another node can run the workload", () => {
    const printed = (why: string) => spawnLines(spawnDocument({ node: "host-1", failover_s: 49 }, why));
    expect(printed("the best of 2 nodes by policy near")).toContain("it restarts on another node after about 49 s");
    expect(printed(`${ONLY_NODE_TEXT} by policy near`)).toContain(
      "if host-1 fails, it waits until another node can run it",
    );
  });
});
