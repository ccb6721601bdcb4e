/** Shows a progress line on a terminal during a long read and erases it afterwards. Short reads show nothing. */
import { printable } from "./printable.js";
import { truncate } from "./width.js";

export interface ProgressLine {
  update(text: string): void;
  end(): void;
}

/** Lists the members of tty.WriteStream that the progress line uses. */
export interface ProgressStream {
  readonly isTTY?: boolean;
  readonly columns?: number;
  write(text: string): unknown;
}

const SHOW_DELAY_MS = 400;
const ERASE_LINE = "\r\u001b[K";

export function progressLine(
  stream: ProgressStream,
  title: string,
  after: typeof setTimeout = setTimeout,
): ProgressLine {
  if (stream.isTTY !== true) return { update: () => {}, end: () => {} };
  let text = title;
  let visible = false;
  // The text is one column narrower than the terminal, because a wrapped line could not be erased.
  const draw = (): unknown => stream.write(ERASE_LINE + truncate(`${printable(text)} …`, (stream.columns ?? 80) - 1));
  const timer = after(() => {
    visible = true;
    draw();
  }, SHOW_DELAY_MS);
  return {
    update(next) {
      text = next;
      if (visible) draw();
    },
    end() {
      clearTimeout(timer);
      if (visible) stream.write(ERASE_LINE);
      visible = false;
    },
  };
}
