/**
 * Shows the progress of long tasks on stderr: one live line on a terminal, or an occasional plain line in a pipe. This
 * file is plain JavaScript, because scripts/setup.mjs needs it before anything is installed or compiled.
 */

const SPINNER_FRAMES = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];
const FRAME_INTERVAL_MS = 120;
const LINE_INTERVAL_MS = 20_000;

/** @param {number} ms */
export function formatElapsed(ms) {
  const seconds = Math.floor(ms / 1000);
  return seconds < 60 ? `${seconds} s` : `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
}

/**
 * Starts a step's stopwatch, and returns its `done`, `fail` and `skip` functions, which print the elapsed time.
 * @param {(text: string) => void} line
 * @param {string} title
 * @param {() => void} [stop]
 */
function timed(line, title, stop) {
  const startedAt = performance.now();
  const elapsed = () => formatElapsed(performance.now() - startedAt);
  /** @param {string} mark */
  const end =
    (mark) =>
    (result = title) => {
      stop?.();
      line(`${mark} ${result}, ${elapsed()}`);
    };
  return { elapsed, done: end("✓"), fail: end("✗"), skip: end("-") };
}

/** @type {import("./progress.js").createProgress} */
export function createProgress(stream = process.stderr, wrap = (text) => text) {
  const live = stream.isTTY === true && process.env.TERM !== "dumb";
  const clear = live ? "\r\u001b[K" : "";
  /** @param {string} text */
  const line = (text) => stream.write(`${clear}${wrap(text)}\n`);

  return {
    note: line,
    step(title) {
      const { elapsed, ...endings } = timed(line, title, () => clearInterval(timer));
      let detail = "";
      let frame = 0;
      const text = () => `${title}${detail && `: ${detail}`}, ${elapsed()}`;
      const draw = () => {
        frame = (frame + 1) % SPINNER_FRAMES.length;
        // The line is one column shorter than the terminal, because a wrapped line could not be cleared.
        stream.write(`${clear}${SPINNER_FRAMES[frame]} ${text()}`.slice(0, clear.length + (stream.columns || 80) - 1));
      };
      if (live) draw();
      else line(`${title} …`);
      const timer = setInterval(live ? draw : () => line(`  ${text()}`), live ? FRAME_INTERVAL_MS : LINE_INTERVAL_MS);
      timer.unref();
      return { update: (next) => void (detail = next), ...endings };
    },
  };
}

/**
 * Wraps a Progress for work that runs while other output is printed. It prints only when a step begins and ends.
 * @type {import("./progress.js").inBackground}
 */
export function inBackground({ note }) {
  return {
    note,
    step(title) {
      note(`${title} …`);
      return { update() {}, ...timed(note, title) };
    },
  };
}
