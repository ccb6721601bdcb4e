import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { inspectProgram } from "../../../../src/dev/binaries/program.js";
import { tempDir } from "../../../harness/temp-dir.js";

const directory = tempDir("program-");

test("inspectProgram: reports a slow program as slow", async () => {
  const path = join(directory, "nomad");
  writeFileSync(path, "#!/bin/sh\nexec sleep 600\n", { mode: 0o755 });
  expect(await inspectProgram("nomad", path, 50)).toContain("`version` took over 0.05 s");
});
