/**
 * Messages call this program `hypercore`. If it runs as a plug-in of another oclif CLI, they must use that CLI's name.
 */
import type { Interfaces } from "@oclif/core";

/**
 * Replaces the program's name and topic separator, but only in commands in backticks such as `hypercore trust pin NODE
 * KEY`.
 */
export function withProgramName(
  text: string,
  { bin, topicSeparator }: Pick<Interfaces.Config, "bin" | "topicSeparator">,
): string {
  const renamed = (_: string, topic?: string): string =>
    `\`${bin} ${topic === undefined ? "" : `${topic}${topicSeparator}`}`;
  return text.replace(/`hypercore (?:([a-z]+) (?=[a-z]))?/g, renamed);
}
