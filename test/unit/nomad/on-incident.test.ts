import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { missing, testUnless } from "../../harness/needs.js";
import { tempDir } from "../../harness/temp-dir.js";

testUnless(missing("jq"))(
  "on-incident.sh: runs the program once for an incident's beginning and once for its end",
  () => {
    const directory = tempDir("on-incident-");
    const entry = (value: string) => ({ Value: Buffer.from(value).toString("base64") });
    const handle = (incidents: object[] | null, program = "cat") => {
      const entries = incidents?.map((one) =>
        entry(JSON.stringify({ incident: { id: "0000000a", text: "a\nb.", level: "bad", until: null, ...one } })),
      );
      const script = join(projectRoot(), "nomad/monitoring/on-incident.sh");
      const input = JSON.stringify(entries ? [entry("not JSON"), { Value: null }, ...entries] : null);
      return execFileSync("sh", ["-c", '"$@" || true', "sh", script, join(directory, "told"), program], {
        input,
      }).toString();
    };
    const ended = { until: "2026-01-02T03:04:05Z" };
    expect(handle(null)).toBe("");
    expect(handle([{ level: "degraded" }, { silenced: true }, { partOf: "0000000b" }, { id: "x\ny" }, ended])).toBe("");
    expect(handle([{}], "false")).toBe("");
    expect([[{}], [{ text: "worse" }], [ended], [{}], [ended]].map((incidents) => handle(incidents))).toEqual([
      "firing 0000000a: a b.\n",
      "",
      "resolved 0000000a: a b.\n",
      "",
      "",
    ]);
  },
);
