/** Keeps a secret that was typed in the wrong place out of an error message, which can end up in a log or a ticket. */

/** A gossip key has 16, 24 or 32 bytes in base64. */
const GOSSIP_KEY = /(?<![\w+/.])(?:[A-Za-z\d+/]{43}=|[A-Za-z\d+/]{22}==|[A-Za-z\d+/]{32}$)/g;

/** Hides each gossip key that the command line has. */
export function withoutSecrets(message: string, argv: readonly string[]): string {
  return argv
    .flatMap((word) => word.match(GOSSIP_KEY) ?? [])
    .filter((key) => key.endsWith("=") || hasManyCapitals(key))
    .reduce((text, key) => text.replaceAll(key, "<key>"), message);
}

/** A key of 24 bytes has no padding, and only this tells it from a path or an ID of that length. */
function hasManyCapitals(text: string): boolean {
  return text.replace(/[^A-Z]/g, "").length >= 4;
}
