import { decodeGroupAllocation } from "../../../../../src/agents/nomad/steering/allocations.js";
import { groupHealth } from "../../../../../src/features/steering/explain/group-health.js";

const allocation = (ID: string, NodeName: string, DesiredStatus: string, ClientStatus: string) =>
  decodeGroupAllocation({
    ID,
    Name: "api.web[0]",
    NodeID: NodeName,
    NodeName,
    TaskGroup: "web",
    JobVersion: 0,
    DesiredStatus,
    ClientStatus,
  });

describe("groupHealth", () => {
  test.each([
    { old: "running", text: "Allocation new on node-2 starts once allocation old on node-1 has shut down." },
    { old: "complete", text: "Allocation new on node-2 has not become healthy yet." },
  ])("says what a pending replacement waits for if the stopped allocation is $old", ({ old, text }) => {
    const all = [allocation("old", "node-1", "stop", old), allocation("new", "node-2", "run", "pending")];
    expect(groupHealth(1, all, () => ({ code: "starting" })).problems).toEqual([text]);
  });
});
