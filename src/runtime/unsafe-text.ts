/**
 * Finds and escapes characters that could move a terminal's cursor, overwrite its text or reverse the reading
 * direction.
 */

/** Matches control characters, format characters (bidi, zero-width, tags), lone surrogates and line separators. */
export const UNSAFE_CHARACTERS = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;
export const UNSAFE_CHARACTERS_EXCEPT_NEWLINE = /(?!\n)[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;

/** Returns the character as JSON escape sequences, such as `\u001b`. */
export function escapeCharacter(character: string): string {
  return Array.from(
    { length: character.length },
    (_, i) => `\\u${character.charCodeAt(i).toString(16).padStart(4, "0")}`,
  ).join("");
}
