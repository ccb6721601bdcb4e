import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../../src/dev/project-root.js";
import { rankBlocks } from "../../../../../src/features/steering/ranks/blocks.js";

const unindented = (text: string) => text.replace(/^ +/gm, "");

describe("rankBlocks", () => {
  test.each(["nomad/cheapest.nomad.hcl", "docs/how-to/place-jobs.md"])("gives the blocks that %s shows", (path) => {
    const text = readFileSync(join(projectRoot(), path), "utf8");
    expect(unindented(text)).toContain(unindented(rankBlocks("cost-optimized")));
  });
});
