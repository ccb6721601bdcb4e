import * as fc from "fast-check";
import { allowsDatacenter } from "../../../../../src/agents/nomad/steering/placement-rules.js";

test("allowsDatacenter: lets * stand for any text", async () => {
  const property = fc.property(fc.stringMatching(/^[ab*]{1,5}$/), fc.stringMatching(/^[ab]{1,4}$/), (pattern, name) => {
    expect(allowsDatacenter(["other", pattern], name)).toBe(
      new RegExp(`^${pattern.replaceAll("*", ".*")}$`).test(name),
    );
  });
  await fc.assert(property, { seed: 3, numRuns: 1_000 });
});
