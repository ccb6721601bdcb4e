/** Quotes a word of a command that an operator pastes into a shell. Others choose the names of nodes, labels and jobs. */
export function quoteForShell(word: string): string {
  return /^[\w.=:/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}
