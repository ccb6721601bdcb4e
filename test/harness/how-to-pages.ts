/** Reads the shell commands of the how-to pages. It looks only at code blocks, so the prose can change freely. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../src/runtime/project-root.js";

const DIRECTORY = join(projectRoot(), "docs/how-to");

export interface ShellBlock {
  page: string;
  /** The commands of one block share a shell, and so its variables. */
  script: string;
}

/** Returns the code blocks of a page in their order, without the indentation of a list. */
function codeBlocksOf(page: string): { language: string; text: string }[] {
  const blocks = readFileSync(join(DIRECTORY, page), "utf8").matchAll(/^( *)```(\w*)\n([^]*?)^ *```/gm);
  return Array.from(blocks, ([, indent = "", language = "", text = ""]) => ({
    language,
    text: text.replaceAll(new RegExp(`^${indent}`, "gm"), ""),
  }));
}

/** Returns the commands of a `console` block, without their output. */
function commandsAfterPrompts(block: string): string[] {
  // Output begins after the first line that is not continued by a here-document or by indented lines.
  return [...block.matchAll(/^( *)\$ (.*<<END\n[^]*?\nEND|.*(?:\n\1 +\S.*)*)/gm)].map(([, , command = ""]) => command);
}

/**
 * Returns the first block in that language that contains `text`, and throws if there is none. Pass string literals to
 * this function and to printedCommands(), so that how-to-pages.test.ts can repeat the call without running your suite.
 */
export function printedBlock(page: string, language: string, text: string): string {
  const block = codeBlocksOf(page).find((each) => each.language === language && each.text.includes(text));
  if (block === undefined) throw new Error(`${page} has no ${language} block with ${text}`);
  return block.text;
}

/** Returns the commands of the first `console` block that contains `text`, and throws if there are none. */
export function printedCommands(page: string, text: string): string[] {
  const commands = commandsAfterPrompts(printedBlock(page, "console", text));
  if (commands.length === 0) throw new Error(`${page} has no command in the block with ${text}`);
  return commands;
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
