import { watch } from "../../../../src/cli/command/daemon.js";
import { progressLine } from "../../../../src/cli/terminal/progress.js";
import { Screen, type Terminal } from "../../../../src/cli/terminal/screen.js";

describe("watch", () => {
  /**
   * Starts a watch whose reads give `results` in order. Waits take no time, and the wait after the last result aborts
   * it.
   */
  async function run(results: (string | Error)[], stopAt?: string) {
    const ending = new AbortController();
    const seen = { shown: [] as string[], failed: [] as string[], waits: [] as number[] };
    let next = 0;
    const ended = watch(
      {
        intervalMs: 2_000,
        read: async () => {
          const result = results[next++];
          if (result instanceof Error) throw result;
          return result ?? "";
        },
        show: (text) => seen.shown.push(text) > 0 && text === stopAt,
        failed: (error) => seen.failed.push((error as Error).message),
        wait: async (ms) => {
          seen.waits.push(ms);
          if (next === results.length) ending.abort();
        },
      },
      ending.signal,
    );
    return { ended, seen };
  }

  test("reads, shows and waits until the signal aborts", async () => {
    const { ended, seen } = await run(["a", "b", "c"]);
    await ended;
    expect(seen).toEqual({ shown: ["a", "b", "c"], failed: [], waits: [2_000, 2_000, 2_000] });
  });

  test("rejects if the first read fails, but reports and retries a later failure", async () => {
    const first = await run([new Error("down"), "a"]);
    await expect(first.ended).rejects.toThrow("down");
    const later = await run(["a", new Error("down"), "b"]);
    await later.ended;
    expect(later.seen).toMatchObject({ shown: ["a", "b"], failed: ["down"] });
  });

  test("ends when show returns true", async () => {
    const { ended, seen } = await run(["a", "b", "c"], "b");
    await ended;
    expect(seen.shown).toEqual(["a", "b"]);
  });

  test("resolves without an error if the signal aborts during a read", async () => {
    const ending = new AbortController();
    const read = (signal: AbortSignal): Promise<string> =>
      new Promise((_, reject) =>
        signal.addEventListener("abort", () => reject(new Error("cancelled")), { once: true }),
      );
    const ended = watch({ intervalMs: 60_000, read, show: () => false, failed: () => {} }, ending.signal);
    ending.abort();
    await expect(ended).resolves.toBeUndefined();
  });

  test("ends at once if the signal aborts during the wait", async () => {
    const ending = new AbortController();
    const shown = () => {
      setImmediate(() => ending.abort());
      return false;
    };
    await watch({ intervalMs: 86_400_000, read: async () => "a", show: shown, failed: () => {} }, ending.signal);
  });
});

class FakeTerminal implements Terminal {
  written = "";
  listeners: (() => void)[] = [];
  constructor(
    public columns: number,
    public rows: number,
  ) {}
  write(text: string): void {
    this.written += text;
  }
  on(_: "resize", listener: () => void): void {
    this.listeners.push(listener);
  }
  off(_: "resize", listener: () => void): void {
    this.listeners = this.listeners.filter((l) => l !== listener);
  }
  take(): string {
    const text = this.written;
    this.written = "";
    return text;
  }
}

describe("Screen", () => {
  test("redraws in place on the alternate screen, and prints the last frame on the normal screen when it leaves", () => {
    const terminal = new FakeTerminal(80, 24);
    const screen = new Screen(terminal);
    screen.draw(() => "one\ntwo");
    expect(terminal.take()).toBe("\u001b[?1049h\u001b[?25l\u001b[?7l\u001b[Hone\u001b[K\ntwo\u001b[K\u001b[J");
    screen.draw(() => "three");
    expect(terminal.take()).toBe("\u001b[Hthree\u001b[K\u001b[J");
    screen.leave();
    expect(terminal.take()).toBe("\u001b[?7h\u001b[?25h\u001b[?1049lthree\n");
    screen.leave();
    expect(terminal.take()).toBe("");
    expect(terminal.listeners).toEqual([]);
  });

  test("clears nothing after a line that fills the width, because that would erase its last character", () => {
    const terminal = new FakeTerminal(5, 3);
    const screen = new Screen(terminal);
    screen.draw(() => "\u001b[31m12345\u001b[0m\n1234\n12345");
    expect(terminal.take()).toMatch(/12345.\[0m\n1234.\[K\n12345$/);
    screen.draw(() => "12345");
    expect(terminal.take()).toBe("\u001b[H12345\n\u001b[J");
  });

  test("truncates a frame that is too tall, counts the hidden lines, and redraws after a resize", () => {
    const terminal = new FakeTerminal(80, 3);
    const screen = new Screen(terminal);
    screen.draw(() => "1\n2\n3\n4\n5");
    expect(terminal.take()).toContain("1\u001b[K\n2\u001b[K\n… 3 more lines\u001b[K");
    terminal.rows = 5;
    for (const listener of terminal.listeners) listener();
    expect(terminal.take()).toContain("4\u001b[K\n5\u001b[K\u001b[J");
  });

  test("writes nothing on leaving if it never drew", () => {
    const terminal = new FakeTerminal(80, 24);
    new Screen(terminal).leave();
    expect(terminal.take()).toBe("");
  });
});

describe("progressLine", () => {
  function stream(isTTY: boolean) {
    const written: string[] = [];
    return { isTTY, columns: 20, written, write: (text: string) => written.push(text) };
  }
  /** Returns a fake setTimeout whose callbacks run when `pass` is called. */
  function delayed() {
    const due: (() => void)[] = [];
    const after = ((run: () => void) => (due.push(run), 0)) as unknown as typeof setTimeout;
    return { after, pass: () => due.forEach((run) => run()) };
  }

  test("writes nothing to a pipe", () => {
    const out = stream(false);
    const { after, pass } = delayed();
    const line = progressLine(out, "Reading", after);
    pass();
    line.update("more");
    line.end();
    expect(out.written).toEqual([]);
  });

  test("writes one line within the terminal's width, and erases it at the end", () => {
    const out = stream(true);
    const { after, pass } = delayed();
    const line = progressLine(out, "Reading", after);
    line.update("a step with a very long name\u0007");
    expect(out.written).toEqual([]);
    pass();
    line.end();
    expect(out.written).toEqual(["\r\u001b[Ka step with a very…", "\r\u001b[K"]);
  });

  test("writes nothing if the read ends before the delay", () => {
    const out = stream(true);
    const line = progressLine(out, "Reading", delayed().after);
    line.end();
    expect(out.written).toEqual([]);
  });
});
