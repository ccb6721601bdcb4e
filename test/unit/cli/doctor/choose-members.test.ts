import type { Member } from "../../../../src/agents/consul/api.js";
import { chooseMembers } from "../../../../src/cli/doctor/choose-members.js";
import { seededRandom } from "../../../harness/seeded-random.js";

/** The first three are servers, the last has left, and `failed` of those before it have failed. */
const cluster = (size: number, failed: number): Member[] =>
  Array.from({ length: size }, (_, i) => ({
    name: `node-${i}`,
    address: "10.0.0.1",
    status: i === size - 1 ? "left" : i >= size - 1 - failed ? "failed" : "alive",
    ...(i < 3 && { serverId: String(i) }),
  }));
const choose = (members: Member[], { names = [] as string[], isAll = false } = {}) =>
  chooseMembers(members, { names, isAll, random: seededRandom(1) });

describe("chooseMembers", () => {
  test("takes up to 50 members whole, without those that left", () => {
    expect(choose(cluster(51, 2))).toMatchObject({ by: "all", total: 50, members: { length: 50 } });
  });

  test.each([
    [5, 5],
    [200, 37],
  ])("takes the servers, and of %i failed members %i, and fills up with live ones", (failed, taken) => {
    const { members, by } = choose(cluster(500, failed));
    expect([by, new Set(members).size]).toEqual(["sample", 50]);
    expect(members.filter(({ serverId }) => serverId !== undefined)).toHaveLength(3);
    expect(members.filter(({ status }) => status === "failed")).toHaveLength(taken);
  });

  test("takes all with --all, and named ones once", () => {
    expect(choose(cluster(500, 5), { isAll: true }).members).toHaveLength(499);
    expect(choose(cluster(9, 0), { names: ["node-4", "node-4", "NODE-4"] })).toMatchObject({
      by: "name",
      members: [{ name: "node-4" }],
    });
    expect(() => choose(cluster(3, 0), { names: ["noed-1"] })).toThrow("Did you mean node-1?");
  });
});
