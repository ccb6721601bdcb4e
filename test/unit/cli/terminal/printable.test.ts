import * as fc from "fast-check";
import { LogWriter, printable, printableLines, safeJson } from "../../../../src/cli/terminal/printable.js";
import { escapeLogLine } from "../../../../src/runtime/telemetry/log.js";

const UNSAFE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u;
const anything = fc.string({ unit: "binary" });

describe("printable", () => {
  test("leaves no control or format character in any text", async () => {
    await fc.assert(
      fc.property(anything, (text) => {
        expect(printable(text)).not.toMatch(UNSAFE);
        expect(printableLines(text).replaceAll("\n", "")).not.toMatch(UNSAFE);
      }),
    );
  });

  test("leaves harmless text unchanged", async () => {
    await fc.assert(fc.property(anything, (text) => UNSAFE.test(text) || printable(text) === text));
    expect(printable("node-1 集群 ё é")).toBe("node-1 集群 ё é");
  });
});

describe("safeJson", () => {
  test("escapes every control character and keeps the parsed value", async () => {
    await fc.assert(
      fc.property(fc.jsonValue({ stringUnit: "binary" }), fc.constantFrom(undefined, 2), (value, indent) => {
        const text = safeJson(value, indent);
        expect(text.replaceAll("\n", "")).not.toMatch(UNSAFE);
        expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)));
      }),
    );
  });
});

describe("escapeLogLine", () => {
  test("keeps a log line's values in a pipe and escapes control characters on a terminal", async () => {
    await fc.assert(
      fc.property(anything, (text) => {
        const line = `${JSON.stringify({ text })}\n`;
        const [json, terminal] = [escapeLogLine(line, false), escapeLogLine(line, true)];
        expect(json.trimEnd()).not.toMatch(UNSAFE);
        expect(JSON.parse(json)).toEqual(JSON.parse(line));
        expect((JSON.parse(terminal) as { text: string }).text.replace(/[\n\t]/g, "")).not.toMatch(UNSAFE);
      }),
    );
    expect(JSON.parse(escapeLogLine('{"text":"a\\u001b[2J\\\\b\\n"}', true))).toEqual({ text: "a\\u001b[2J\\b\n" });
  });
});

describe("LogWriter", () => {
  test("escapes a workload's output on a terminal and passes it unchanged to a pipe", () => {
    const written = (isTTY: boolean, ...parts: (string | Buffer)[]) => {
      const got: Buffer[] = [];
      const to = new LogWriter({
        isTTY,
        write: (part: string | Uint8Array) => got.push(Buffer.from(part as string)) > 0,
      });
      for (const part of parts) to.write(Buffer.from(part as string));
      return Buffer.concat(got).toString("latin1");
    };
    const steering = "\u001b]0;title\u0007\tdone\r\n";
    expect(written(true, steering)).toBe("\\u001b]0;title\\u0007\tdone\n");
    expect(written(false, steering)).toBe(steering);
    const umlaut = Buffer.from("ü");
    expect(written(true, umlaut.subarray(0, 1), umlaut.subarray(1))).toBe(umlaut.toString("latin1"));
  });
});
