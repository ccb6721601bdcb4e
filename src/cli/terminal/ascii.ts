/** Makes the output ASCII in the C locale, where a terminal shows garbage for each UTF-8 arrow or ellipsis. */

const ASCII_REPLACEMENTS: Record<string, string> = {
  "→": ">",
  "←": "<",
  "↔": "<>",
  "↑": "^",
  "↓": "v",
  "≤": "<",
  "…": "~",
  "·": "-",
  µ: "u",
  "▏": "|",
};

function isAsciiLocale({ LC_ALL, LC_CTYPE, LANG } = process.env): boolean {
  return /^(C|POSIX)$/.test(LC_ALL || LC_CTYPE || LANG || "");
}

function toAscii(text: string): string {
  return text.replace(/[^\p{ASCII}]/gu, (one) => ASCII_REPLACEMENTS[one] ?? one);
}

/**
 * Calls `run`. In the C locale, it replaces non-ASCII symbols in the output and in any error thrown. The streams are
 * restored afterwards, because this CLI can run as a plug-in of another program.
 */
export async function withLocaleSafeOutput<T>(run: () => Promise<T>): Promise<T> {
  if (!isAsciiLocale()) return run();
  const restores = [process.stdout, process.stderr].map((stream) => {
    const write = stream.write.bind(stream) as (...given: unknown[]) => boolean;
    const before = Object.getOwnPropertyDescriptor(stream, "write");
    stream.write = (chunk: unknown, ...more: unknown[]) =>
      write(typeof chunk === "string" ? toAscii(chunk) : chunk, ...more);
    return () => (before ? Object.defineProperty(stream, "write", before) : Reflect.deleteProperty(stream, "write"));
  });
  try {
    return await run();
  } catch (error) {
    if (error instanceof Error) Reflect.set(error, "message", toAscii(error.message));
    throw error;
  } finally {
    for (const restore of restores) restore();
  }
}
