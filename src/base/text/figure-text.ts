/** Formats shares, round-trip times, packet sizes, addresses and lists for sentences. Pure. */

export function percentText(ratio: number): string {
  return `${roundForDisplay(ratio * 100)} %`;
}

/** Like `percentText`, but rounds up, so that the text is still an upper bound. */
export function percentBoundText(ratio: number): string {
  // Twelve digits drop the error of the multiplication, which must not round a bound of exactly 7 % up.
  const percent = Number((ratio * 100).toPrecision(12));
  const shown = roundForDisplay(percent);
  const step = percent >= 10 ? 1 : Math.min(0.1, 10 ** Math.floor(Math.log10(percent)));
  return `${shown >= percent ? shown : roundForDisplay(shown + step)} %`;
}

/** An IPv6 address gets brackets. */
export function hostPortText(host: string, port: number | string): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}

export function timeText(us: number): string {
  return `${roundForDisplay(us / 1_000)} ms`;
}

/** Groups the digits of a whole number. The first call of toLocaleString() would make ICU list all its locales. */
export function withCommas(count: number): string {
  return String(count).replace(/\B(?=(\d{3})+$)/g, ",");
}

export function bytesText(bytes: number): string {
  return `${withCommas(bytes)} bytes`;
}

/** Rounds for display. Two significant digits are enough to see what is wrong. */
function roundForDisplay(value: number): number {
  return value >= 10 ? Math.round(value) : Number(value.toPrecision(value < 1 ? 1 : 2));
}

export function listText(names: readonly string[]): string {
  return names.length <= 2 ? names.join(" and ") : `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

const MAX_NAMES = 5;

/** Works like listText(), for a list that can have a thousand names. */
export function someNames(names: readonly string[]): string {
  if (names.length <= MAX_NAMES + 1) return listText(names);
  return listText([...names.slice(0, MAX_NAMES), `${names.length - MAX_NAMES} more`]);
}
