/** runProgram is tested with real programs, and PriceScript with a fake clock. */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { PriceScript, type ProgramError, runProgram } from "../../../../src/sidecar/measure/price-script.js";
import { tempDir } from "../../../harness/temp-dir.js";

const folder = tempDir("price-");

let programs = 0;
function program(body: string, interpreter = "/bin/sh"): string {
  const path = join(folder, `price-${String((programs += 1))}`);
  writeFileSync(path, `#!${interpreter}\n${body}\n`, { mode: 0o700 });
  return path;
}

const never = new AbortController().signal;
const run = (path: string, deadlineMs = 10_000, signal: AbortSignal = never): Promise<string> =>
  runProgram({ path, env: { PATH: process.env["PATH"], SHOWN: "yes" }, deadlineMs, signal });

async function rejectionOf(running: Promise<string>): Promise<{ code: string; message: string }> {
  const error = await running.then(
    () => undefined,
    (reason: unknown) => reason as ProgramError,
  );
  if (error === undefined) throw new Error("it did not fail");
  return { code: error.code, message: error.message };
}

/** Waits until the process no longer exists, not even as a zombie. */
async function untilProcessGone(pid: number): Promise<void> {
  for (;;) {
    try {
      process.kill(pid, 0);
    } catch {
      return;
    }
    await delay(5);
  }
}

async function readPidWhenWritten(path: string): Promise<number> {
  while (!existsSync(path) || readFileSync(path, "utf8").trim() === "") await delay(5);
  return Number(readFileSync(path, "utf8"));
}

describe("runProgram", () => {
  test("returns stdout, passes only the given environment, and provides no input", async () => {
    expect(await run(program('cat; printf "%s %s" "$SHOWN" "${HOME-unset}"'))).toBe("yes unset");
  });

  test("runs a path with spaces and special characters without a shell", async () => {
    const path = join(folder, "a price; $(touch x)");
    writeFileSync(path, "#!/bin/sh\necho 1\n", { mode: 0o700 });
    expect(await run(path)).toBe("1\n");
  });

  test("runs a bare name from the working directory", async () => {
    const name = "ibrl-price-script-of-a-test";
    writeFileSync(name, "#!/bin/sh\necho 1\n", { mode: 0o700 });
    try {
      expect(await run(name)).toBe("1\n");
    } finally {
      rmSync(name);
    }
  });

  test.each([
    ["a file that is not there", join(folder, "missing"), "not-started", "ENOENT"],
    ["arguments", `${program("echo 1")} --now`, "not-started", "Arguments are not possible"],
    ["an interpreter that is not there", program("1", "/no/such/python"), "not-started", "its first line names"],
    ["an exit code", program("echo no luck >&2; exit 3"), "exit", "exited with 3: no luck"],
    ["a signal", program("kill -TERM $$"), "killed", "ended by SIGTERM"],
    ["endless output", program("exec yes"), "too-much-output", "more than 1024 bytes"],
  ])("rejects with an error code for %s", async (_, path, code, message) => {
    const failed = await rejectionOf(run(path));
    expect(failed).toEqual({ code, message: expect.stringContaining(message) });
  });

  test("rejects for a file that is not executable", async () => {
    const path = join(folder, "plain");
    writeFileSync(path, "0.01", { mode: 0o600 });
    expect((await rejectionOf(run(path))).code).toBe("not-started");
  });

  test("kills the program and its children at the deadline", async () => {
    const [self, child] = [join(folder, "self-1"), join(folder, "child-1")];
    const path = program(
      `trap '' TERM INT HUP; echo $$ > ${self}; sh -c 'trap "" TERM; echo $$ > ${child}; sleep 60' & wait`,
    );
    const ended = rejectionOf(run(path, 1_500));
    const pids = [await readPidWhenWritten(self), await readPidWhenWritten(child)];
    expect(await ended).toEqual({ code: "deadline", message: "did not end within 1.5 s" });
    for (const pid of pids) await untilProcessGone(pid);
  });

  test("kills the program on abort, and does not start it afterwards", async () => {
    const self = join(folder, "self-2");
    const stop = new AbortController();
    const ended = rejectionOf(run(program(`echo $$ > ${self}; exec sleep 60`), 60_000, stop.signal));
    const pid = await readPidWhenWritten(self);
    stop.abort();
    expect((await ended).code).toBe("aborted");
    await untilProcessGone(pid);
    expect((await rejectionOf(run(program(`echo $$ > ${join(folder, "self-3")}`), 60_000, stop.signal))).code).toBe(
      "aborted",
    );
    expect(existsSync(join(folder, "self-3"))).toBe(false);
  });

  test("rejects at the deadline if the program has exited but a child holds its output open", async () => {
    const orphan = join(folder, "orphan");
    const path = program(
      `process.on("SIGHUP", () => {}); const { spawn } = require("node:child_process"); const child = spawn("sleep", ["60"], { detached: true, stdio: "inherit" }); require("node:fs").writeFileSync(${JSON.stringify(orphan)}, String(child.pid)); child.unref();`,
      process.execPath,
    );
    const ended = rejectionOf(run(path, 1_500));
    const pid = await readPidWhenWritten(orphan);
    expect((await ended).code).toBe("deadline");
    process.kill(pid, "SIGKILL");
  });
});

describe("PriceScript", () => {
  /** Plays the outputs in order, one per minute. An Error stands for a failed run. */
  async function priced(outputs: readonly (string | Error)[]) {
    const ending = new AbortController();
    const left = [...outputs];
    let nowMs = 0;
    const seen: unknown[] = [];
    const health: string[] = [];
    let failures = 0;
    const script = new PriceScript({
      path: "/opt/price",
      env: { A: "b" },
      clock: {
        monoMs: () => nowMs,
        sleep: async (ms) => {
          seen.push(script.read());
          nowMs += ms;
          if (left.length === 0) ending.abort();
        },
      },
      health: { up: () => health.push("up"), down: (error) => health.push((error as { code: string }).code) },
      onFailure: () => (failures += 1),
      run: async (options) => {
        expect(options).toMatchObject({ path: "/opt/price", env: { A: "b" }, deadlineMs: 10_000 });
        const next = left.shift();
        if (typeof next === "string") return next;
        throw next ?? new Error("asked too often");
      },
    });
    expect(script.read()).toEqual({ value: undefined, reason: "price-script-no-value" });
    await script.run(ending.signal);
    return { seen, health, failures };
  }
  const broken = Object.assign(new Error("broken"), { code: "exit" });

  test("accepts one decimal number with surrounding whitespace", async () => {
    expect(await priced(["0.02\n", "  1 \n\n", "0"])).toEqual({
      seen: [{ value: 20_000 }, { value: 1_000_000 }, { value: 0 }],
      health: ["up", "up", "up"],
      failures: 0,
    });
  });

  test.each(["", "\n", "free", "-1", "0x1", "0.01 0.02", "0.01\n0.02", "NaN", "1 USD"])(
    "treats the output %j as a failure, and has no price",
    async (output) => {
      expect(await priced([output])).toEqual({
        seen: [{ value: undefined, reason: "price-script-no-value" }],
        health: ["no-price"],
        failures: 1,
      });
    },
  );

  test("keeps the last price through exactly one hour of failures, and recovers", async () => {
    const { seen, health, failures } = await priced(["0.02", ...Array.from({ length: 62 }, () => broken), "0.03"]);
    expect(seen.slice(0, 61)).toEqual(Array.from({ length: 61 }, () => ({ value: 20_000 })));
    expect(seen[61]).toEqual({ value: undefined, reason: "price-script-stale", detail: "last good 3660 s ago" });
    expect(seen[62]).toMatchObject({ value: undefined });
    expect(seen[63]).toEqual({ value: 30_000 });
    expect({ failures, last: health.at(-1) }).toEqual({ failures: 62, last: "up" });
  });

  test("does not count a run that is aborted by shutdown as a failure", async () => {
    const stop = new AbortController();
    const told: string[] = [];
    const script = new PriceScript({
      path: "/opt/price",
      env: {},
      clock: { monoMs: () => 0, sleep: () => Promise.reject(new Error("slept")) },
      health: { up: () => told.push("up"), down: () => told.push("down") },
      onFailure: () => told.push("failure"),
      run: () => {
        stop.abort();
        return Promise.reject(broken);
      },
    });
    await script.run(stop.signal);
    expect(told).toEqual([]);
  });
});
