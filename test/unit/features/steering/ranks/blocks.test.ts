import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import {
  escapeForTemplatefile,
  followComment,
  rankBlocks,
  zoneLimitComment,
} from "../../../../../src/features/steering/ranks/blocks.js";

const unindented = (text: string) => text.replace(/^ +/gm, "");

describe("rankBlocks", () => {
  test.each(["nomad/cheapest.nomad.hcl", "docs/how-to/place-jobs.md"])("gives the blocks that %s shows", (path) => {
    const text = readFileSync(join(projectRoot(), path), "utf8");
    expect(unindented(text)).toContain(unindented(rankBlocks("cost-optimized")));
  });
});

describe("zoneLimitComment", () => {
  test("names the zones' attribute", () => {
    expect(zoneLimitComment("${meta.zone}", 5)).toMatch(/attribute = "\$\{meta.zone\}"\n.*distinct_property.*\n.*"4"/);
  });

  test.each([undefined, ""])("has no constraint to paste if the attribute is %j", (attribute) => {
    expect(zoneLimitComment(attribute)).not.toContain("constraint {");
  });
});

describe("escapeForTemplatefile", () => {
  test("escapes every attribute, also in a comment", () => {
    const escaped = escapeForTemplatefile(rankBlocks("near-pg", { hard: true }) + zoneLimitComment("${meta.zone}"));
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
  });
});
