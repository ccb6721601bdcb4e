/** Reads the shell commands of the how-to pages. It looks only at code blocks, so the prose can change freely. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";
import { commandsAfterPrompts } from "./job-lab.js";

const DIRECTORY = join(projectRoot(), "docs/how-to");

export interface ShellBlock {
  page: string;
  /** The commands of one block share a shell, and so its variables. */
  script: string;
}

/** Returns the code blocks of a page in their order, without the indentation of a list. */
export function codeBlocksOf(page: string): { language: string; text: string }[] {
  const blocks = readFileSync(join(DIRECTORY, page), "utf8").matchAll(/^( *)```(\w*)\n([^]*?)^ *```/gm);
  return Array.from(blocks, ([, indent = "", language = "", text = ""]) => ({
    language,
    text: text.replaceAll(new RegExp(`^${indent}`, "gm"), ""),
  }));
}

/** Returns the `console` and `sh` blocks of all pages. Commands at root's prompt `#` are left out. */
export function shellBlocks(): ShellBlock[] {
  return readdirSync(DIRECTORY)
    .sort()
    .flatMap((page) =>
      codeBlocksOf(page)
        .filter(({ language }) => language === "console" || language === "sh")
        .map(({ language, text }) => ({
          page,
          script: language === "sh" ? text : commandsAfterPrompts(text).join("\n"),
        }))
        .filter(({ script }) => script !== ""),
    );
}
