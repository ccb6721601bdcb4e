/** Keeps a secret that was typed in the wrong place out of an error message, which can end up in a log or a ticket. */

/** A gossip key has 16, 24 or 32 bytes in base64. */
const GOSSIP_KEY = /(?<![\w+/.])(?:[A-Za-z\d+/]{43}=|[A-Za-z\d+/]{22}==|[A-Za-z\d+/]{32}$)/g;

/** The password in `USER:PASSWORD@HOST`, with or without a scheme. People paste it without escaping it. */
const URL_PASSWORD = /:(?!\/\/).*@/s;
/** A password in a query or a connection string. Its end is uncertain, so the rest counts too. */
export const PASSWORD_PARAMETER = /(?:password|pwd)\s*=.+/is;

/** Hides each gossip key and each database password that the command line has. */
export function withoutSecrets(message: string, argv: readonly string[]): string {
  return argv
    .flatMap((word) => word.match(GOSSIP_KEY) ?? [])
    .filter((key) => key.endsWith("=") || hasManyCapitals(key))
    .reduce((text, key) => text.replaceAll(key, "<key>"), argv.reduce(withoutPassword, message));
}

function withoutPassword(message: string, word: string): string {
  const hide = (text: string, rule: RegExp, mask: string) => {
    const [secret] = rule.exec(word) ?? [];
    return secret ? text.replaceAll(secret, mask).replaceAll(JSON.stringify(secret).slice(1, -1), mask) : text;
  };
  const shown = hide(message, PASSWORD_PARAMETER, "password=<password>");
  // An image can have both a tag and a digest.
  return word.includes("@sha256:") ? shown : hide(shown, URL_PASSWORD, ":<password>@");
}

/** A key of 24 bytes has no padding, and only this tells it from a path or an ID of that length. */
function hasManyCapitals(text: string): boolean {
  return text.replace(/[^A-Z]/g, "").length >= 4;
}
