/** Checks that each variable file in nomad/ lists every variable of its job, with the default value. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";

const read = (file: string): string => readFileSync(join(projectRoot(), "nomad", file), "utf8");
/** Maps each matched variable name to its value as written in the file. */
const byName = (rows: Iterable<RegExpMatchArray>): Record<string, string> =>
  Object.fromEntries([...rows].map(([, name = "", value = ""]) => [name, value]));

test.each(["sidecar", "sidecar-docker"])(
  "nomad/%s.vars.hcl: lists every variable of its job with the default value",
  (job) => {
    const declared = byName(
      read(`${job}.nomad.hcl`).matchAll(/^variable "(\w+)" \{\n(?:.+\n)*? +default +=  *(.+)$/gm),
    );
    expect(Object.keys(declared)).toHaveLength(read(`${job}.nomad.hcl`).match(/^variable /gm)?.length ?? 0);
    expect(byName(read(`${job}.vars.hcl`).matchAll(/^(\w+) *= (.+)$/gm))).toEqual(declared);
  },
);
