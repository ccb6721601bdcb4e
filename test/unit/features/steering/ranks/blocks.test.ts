import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import { followComment, rankBlocks } from "../../../../../src/features/steering/ranks/blocks.js";

const unindented = (text: string) => text.replace(/^ +/gm, "");

describe("rankBlocks", () => {
  test.each(["nomad/cheapest.nomad.hcl", "docs/how-to/place-jobs.md"])("gives the blocks that %s shows", (path) => {
    const text = readFileSync(join(projectRoot(), path), "utf8");
    expect(unindented(text)).toContain(unindented(rankBlocks("cost-optimized")));
  });
});

describe("followComment", () => {
  test.each([
    [undefined, ["1", "0"]],
    [1, ["0"]],
    [2, ["1"]],
    [3, []],
  ])("names for a count of %s the minimums %j", (count, minimums) => {
    const named = [...followComment(count).matchAll(/^# .*ibrl_min_healthy = "(\d)"/gm)];
    expect(named.map(([, value]) => value)).toEqual(minimums);
  });
});
