import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import { escapeForTemplatefile, followComment, rankBlocks } from "../../../../../src/features/steering/ranks/blocks.js";

const unindented = (text: string) => text.replace(/^ +/gm, "");

describe("rankBlocks", () => {
  test.each(["nomad/cheapest.nomad.hcl", "docs/how-to/place-jobs.md"])("gives the blocks that %s shows", (path) => {
    const text = readFileSync(join(projectRoot(), path), "utf8");
    expect(unindented(text)).toContain(unindented(rankBlocks("cost-optimized")));
  });

  test("adds an even spread over the side to the same affinities", () => {
    const spread = 'spread {\n  attribute = "${meta.unique.ibrl.side.pg_-eu}"\n  weight    = 100\n}';
    expect(rankBlocks("pg.eu", { count: 4, spread: true })).toBe(`${rankBlocks("pg.eu", { count: 4 })}\n${spread}`);
  });
});

describe("escapeForTemplatefile", () => {
  test("escapes every attribute", () => {
    const escaped = escapeForTemplatefile(rankBlocks("near-pg", { hard: true, spread: true }));
    expect(escaped.match(/\$+\{/g)).toEqual(Array(4).fill("$${"));
  });
});

describe("followComment", () => {
  test.each([
    { count: undefined, minimums: ["1", "0"] },
    { count: 1, minimums: ["0"] },
    { count: 2, minimums: ["1"] },
    { count: 3, minimums: [] },
  ])("names for a count of $count the minimums $minimums", ({ count, minimums }) => {
    const named = [...followComment(count).matchAll(/^# .*ibrl_min_healthy = "(\d)"/gm)];
    expect(named.map(([, value]) => value)).toEqual(minimums);
    expect(followComment(count)).not.toMatch(/.{81}/);
  });
});
