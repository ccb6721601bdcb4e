/**
 * Redraws the terminal in place for `--watch`. It uses the alternate screen, so the previous content returns
 * afterwards. A frame that is too tall is cut off with a count of the missing lines. On exit the last frame is printed
 * in full.
 */
import { visibleWidth } from "./width.js";

/** Lists the members of tty.WriteStream that Screen uses. */
export interface Terminal {
  readonly columns: number;
  readonly rows: number;
  write(text: string): unknown;
  on(event: "resize", listener: () => void): unknown;
  off(event: "resize", listener: () => void): unknown;
}

// This sequence also hides the cursor and turns off wrapping, because a wrapped line would shift the lines below.
const ENTER_ALTERNATE_SCREEN = "\u001b[?1049h\u001b[?25l\u001b[?7l";
const LEAVE_ALTERNATE_SCREEN = "\u001b[?7h\u001b[?25h\u001b[?1049l";
const CURSOR_HOME = "\u001b[H";
const CLEAR_LINE = "\u001b[K";
const CLEAR_BELOW = "\u001b[J";

export class Screen {
  #renderFrame: (() => string) | undefined;
  readonly #redraw = (): void => this.#paint();

  constructor(private readonly terminal: Terminal) {}

  /** Draws a frame. The `frame` callback is called again whenever the terminal is resized. */
  draw(frame: () => string): void {
    if (this.#renderFrame === undefined) {
      this.terminal.write(ENTER_ALTERNATE_SCREEN);
      this.terminal.on("resize", this.#redraw);
    }
    this.#renderFrame = frame;
    this.#paint();
  }

  /** Restores the normal screen and prints the last frame. It is safe to call twice, or before the first `draw`. */
  leave(): void {
    if (this.#renderFrame === undefined) return;
    const last = this.#renderFrame();
    this.#renderFrame = undefined;
    this.terminal.off("resize", this.#redraw);
    this.terminal.write(`${LEAVE_ALTERNATE_SCREEN}${last}\n`);
  }

  #paint(): void {
    if (this.#renderFrame === undefined) return;
    const lines = this.#renderFrame().split("\n");
    const maxLines = Math.max(2, this.terminal.rows);
    const over = lines.length - maxLines;
    const shown = over > 0 ? [...lines.slice(0, maxLines - 1), `… ${over + 1} more lines`] : lines;
    // After a full line the cursor is on its last character, which clearing would erase.
    const isFull = (line = ""): boolean => visibleWidth(line) >= this.terminal.columns;
    const text = shown.map((line) => (isFull(line) ? line : `${line}${CLEAR_LINE}`)).join("\n");
    const below = !isFull(shown.at(-1)) ? CLEAR_BELOW : shown.length < maxLines ? `\n${CLEAR_BELOW}` : "";
    this.terminal.write(`${CURSOR_HOME}${text}${below}`);
  }
}
