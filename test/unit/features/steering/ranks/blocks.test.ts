import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import { escapeForTemplatefile, followComment, rankBlocks } from "../../../../../src/features/steering/ranks/blocks.js";

const unindented = (text: string) => text.replace(/^ +/gm, "");

describe("rankBlocks", () => {
  test.each([
    ["nomad/cheapest.nomad.hcl", "cost-optimized", false],
    ["nomad/near-database.nomad.hcl", "near-pg", true],
  ])("gives the blocks that %s shows", (path, policy, spread) => {
    const text = readFileSync(join(projectRoot(), path), "utf8");
    expect(unindented(text)).toContain(unindented(rankBlocks(policy, { spread })));
  });

  test.each([undefined, 2, 12])("gives the same three blocks with the spread for a count of %s", (count) => {
    expect(rankBlocks("pg.eu", { count, spread: true }).replace(/^#.*\n/gm, "")).toBe(`affinity {
  attribute = "\${meta.unique.ibrl.rank.pg_-eu}"
  operator  = "!="
  value     = "6"
  weight    = 100
}
spread {
  attribute = "\${meta.unique.ibrl.side.pg_-eu}"
  weight    = 100
  target "near" { percent = 32 }
  target "far" { percent = 22 }
}
spread {
  attribute = "\${meta.unique.ibrl.rank.pg_-eu}"
  weight    = 1
  target "0" { percent = 1 }
  target "5" { percent = 0 }
  target "6" { percent = 0 }
  target "9" { percent = 0 }
}`);
  });

  test.each([{}, { count: 1, hard: true }, { spread: true }])(
    "puts one short comment above each block of %j",
    (options) => {
      expect(rankBlocks("pg", options)).toMatch(/^(# .{1,78}\n\w+ \{\n( {2}.*\n)+\}\n?)+$/);
    },
  );
});

describe("escapeForTemplatefile", () => {
  test("escapes every attribute", () => {
    const escaped = escapeForTemplatefile(rankBlocks("near-pg", { hard: true, spread: true }));
    expect(escaped.match(/\$+\{/g)).toEqual(Array(4).fill("$${"));
  });
});

describe("followComment", () => {
  test.each([
    { count: undefined, minimums: ["0"] },
    { count: 1, minimums: ["0"] },
    { count: 2, minimums: [] },
    { count: 3, minimums: [] },
  ])("names for a count of $count the minimums $minimums", ({ count, minimums }) => {
    const named = [...followComment(count).matchAll(/^# .*ibrl_min_healthy = "(\d)"/gm)];
    expect(named.map(([, value]) => value)).toEqual(minimums);
    expect(followComment(count)).not.toMatch(/.{81}/);
  });
});
