// Fails if a relative link in a Markdown file, or a docs/… path anywhere in the repository, has no target. A link's
// #anchor must match a heading of that page, as GitHub spells it.
import { execFileSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import { NOT_RUN, root } from "./children.mjs";

if (!existsSync(join(root, ".git"))) {
  console.log("needs a Git checkout");
  process.exit(NOT_RUN);
}
const files = execFileSync("git", ["ls-files", "--cached", "--others", "--exclude-standard"], {
  cwd: root,
  encoding: "utf8",
})
  .split("\n")
  .filter(
    (file) =>
      /\.(md|ts|m?js|json|hcl|tpl|proto|service|txt|c|rego|yml)$/.test(file) &&
      file !== "package-lock.json" &&
      existsSync(join(root, file)),
  );

const problems = new Set();
for (const file of files) {
  const text = readFileSync(join(root, file), "utf8");
  const line = (index) => `${file}:${text.slice(0, index).split("\n").length}`;
  for (const { 0: path, index } of text.matchAll(/(?<![\w-]|[\w-]\/)docs\/[\w./-]*\w/g)) {
    if (!existsSync(join(root, path))) problems.add(`${line(index)}: there is no ${path}`);
  }
  if (!file.endsWith(".md")) continue;
  for (const { 1: target, index } of prose(text).matchAll(/\]\(([^()\s]+)\)/g)) {
    if (/^[a-z]+:/.test(target)) continue;
    const [path, anchor] = target.split("#");
    const page = path === "" ? join(root, file) : join(root, dirname(file), path);
    if (!existsSync(page)) problems.add(`${line(index)}: there is no ${relative(root, page)}`);
    else if (anchor !== undefined && !anchors(readFileSync(page, "utf8")).has(anchor)) {
      problems.add(`${line(index)}: ${relative(root, page)} has no heading #${anchor}`);
    }
  }
}
for (const problem of problems) console.error(problem);
process.exitCode = problems.size > 0 ? 1 : 0;

/** Replaces code with spaces, so that the offsets in the text stay valid. */
function prose(text) {
  return text.replace(/^```[^]*?^```|`[^`\n]*`/gm, (code) => code.replace(/[^\n]/g, " "));
}

function anchors(text) {
  const headings = text.replace(/^```[^]*?^```/gm, "").matchAll(/^#+ +(.*)$/gm);
  return new Set(
    Array.from(headings, ([, heading]) =>
      heading
        .toLowerCase()
        .replace(/[^\p{L}\p{N}\s_-]/gu, "")
        .trim()
        .replace(/\s/g, "-"),
    ),
  );
}
