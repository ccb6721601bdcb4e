/** Builds Consul or Nomad with Go, from the module versions that testbed/ pins. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { appendFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { ProgressStep } from "../progress.js";
import { addToCache } from "./cache.js";
import { readGoPins } from "./go-pins.js";
import { execute, findOnPath, type Program, DISPLAY_NAMES, type BinaryRequest } from "./program.js";
import * as json from "../../base/json/json-fields.js";

export async function fromGo(wanted: BinaryRequest): Promise<Program | null> {
  const { name, pinned, env } = wanted;
  const go = findOnPath("go", env);
  if (go === null) return null;
  const title = `Building ${DISPLAY_NAMES[name]} ${pinned} with Go`;
  return addToCache(wanted, title, "about 5 minutes on 2 free cores, only once", async (folder, step) => {
    for (const extension of ["mod", "sum"] as const)
      await writeFile(join(folder, `go.${extension}`), readGoPins(wanted.root, name, extension));
    await patchModuleCopy(go, wanted, folder);
    await build(go, wanted, folder, step);
    return join(folder, name);
  });
}

/**
 * Copies the Go module, overwrites files with those in testbed/NAME/replaced, and points the folder's go.mod at that
 * copy. Three files of Nomad's module are replaced because they are not open source. The copy is needed because Go
 * refuses `-overlay` for downloaded modules.
 */
async function patchModuleCopy(go: string, wanted: BinaryRequest, folder: string): Promise<void> {
  const { name, pinned, root } = wanted;
  const ours = join(root, "testbed", name, "replaced");
  if (!existsSync(ours)) return;
  const options = goOptions(wanted, folder);
  const { stdout } = await execute(
    go,
    ["mod", "download", "-json", `github.com/hashicorp/${name}@v${pinned}`],
    options,
  );
  const module = json.jsonString(json.property("Dir", json.text)).read(stdout);
  const copy = join(folder, "module");
  // Downloaded modules are read-only.
  await execute(
    "sh",
    ["-c", 'cp -R "$1" "$2" && chmod -R u+w "$2" && cp -R "$3/." "$2"', "sh", module, copy, ours],
    options,
  );
  await appendFile(join(folder, "go.mod"), `\nreplace github.com/hashicorp/${name} => ${JSON.stringify(copy)}\n`);
}

/** A go.work file in a parent directory is ignored. */
function goOptions({ env, signal }: BinaryRequest, cwd: string) {
  return { cwd, env: { ...env, GOWORK: "off" }, signal };
}

/** Runs `go build`. If that fails, it rejects with the last lines of the compiler's output. */
async function build(go: string, wanted: BinaryRequest, folder: string, step: ProgressStep): Promise<void> {
  const lean = ["-p", "2", "-trimpath", "-ldflags", "-s -w"];
  const args = ["build", "-v", ...lean, "-o", join(folder, wanted.name), `github.com/hashicorp/${wanted.name}`];
  const child = spawn(go, args, { ...goOptions(wanted, folder), stdio: ["ignore", "ignore", "pipe"] });
  let downloaded = 0;
  let compiled = 0;
  const messages: string[] = [];
  createInterface({ input: child.stderr }).on("line", (line) => {
    if (line.startsWith("go: downloading ")) downloaded += 1;
    else if (/^[\w.~/-]+$/.test(line)) compiled += 1; // With -v, Go prints each package as it is compiled.
    else messages.push(line);
    step.update(compiled > 0 ? `${compiled} packages compiled` : `${downloaded} modules downloaded`);
  });
  const [code] = (await once(child, "close")) as [number | null];
  if (code !== 0) throw new Error(messages.slice(-2).join(" ") || `\`go build\` ended with code ${code}`);
}
