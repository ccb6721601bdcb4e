/** Keeps the commands intact that an operator pastes into a shell. */

/** Quotes a word of a command. Others choose the names of nodes, labels and jobs. */
export function quoteForShell(word: string): string {
  return /^[\w.=:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Cuts a text to at most `maxLength` characters, but never inside a command in backticks, because the first part of a command
 * can be valid and do something else. The sentence with that command is then left out.
 */
export function shortenOutsideCommands(text: string, maxLength: number): string {
  const kept = text.slice(0, maxLength);
  const isInCommand = kept !== text && kept.split("`").length % 2 === 0;
  if (!isInCommand) return kept;
  const before = kept.slice(0, kept.lastIndexOf("`"));
  return before.slice(0, before.lastIndexOf(". ") + 1) || before.trimEnd();
}
