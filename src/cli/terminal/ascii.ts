/** Output for the C locale. Without UTF-8, a terminal shows several characters for each arrow or ellipsis. */

const ASCII: Record<string, string> = { "→": ">", "←": "<", "↑": "^", "↓": "v", "…": "~", "·": "-", µ: "u", "▏": "|" };

function isAsciiLocale({ LC_ALL, LC_CTYPE, LANG } = process.env): boolean {
  return /^(C|POSIX)$/.test(LC_ALL || LC_CTYPE || LANG || "");
}

function toAscii(text: string): string {
  return text.replace(/[→←↑↓…·µ▏]/g, (one) => ASCII[one] ?? one);
}

/**
 * In the C locale, replaces these characters in what `run` prints and in its error. The streams are restored
 * afterwards, because they can belong to another program that has this one as a plug-in.
 */
export async function inLocale<T>(run: () => Promise<T>): Promise<T> {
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
