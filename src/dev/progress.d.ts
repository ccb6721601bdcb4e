/** Shows the progress of one long task. The caller ends it with exactly one call of `done` or `fail`. */
export interface ProgressStep {
  /** Sets the detail text, which is shown at the next redraw. */
  update(detail: string): void;
  done(result?: string): void;
  fail(result?: string): void;
}

export interface Progress {
  /** Prints a permanent line. */
  note(text: string): void;
  step(title: string): ProgressStep;
}

export function createProgress(stream?: NodeJS.WriteStream, wrap?: (text: string) => string): Progress;
/** Wraps a Progress for work that runs while other output is printed. It prints only when a step begins and ends. */
export function inBackground(progress: Progress): Progress;
/** Formats a duration as "42 s" or "3 min 7 s". */
export function formatElapsed(ms: number): string;
