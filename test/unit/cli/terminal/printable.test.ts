import fc from "fast-check";
import { LogWriter, printable, printableLines, safeJson } from "../../../../src/cli/terminal/printable.js";
import { safeLine } from "../../../../src/runtime/log.js";

const UNSAFE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u;
const anything = fc.string({ unit: "binary" });

test("nothing that steers a terminal is left", () => {
  fc.assert(
    fc.property(anything, (text) => {
      expect(printable(text)).not.toMatch(UNSAFE);
      expect(printableLines(text).replaceAll("\n", "")).not.toMatch(UNSAFE);
    }),
  );
});

test("what is harmless stays as it is", () => {
  fc.assert(fc.property(anything, (text) => UNSAFE.test(text) || printable(text) === text));
  expect(printable("node-1 集群 ё é")).toBe("node-1 集群 ё é");
});

test("JSON keeps its value and loses every raw control character", () => {
  fc.assert(
    fc.property(fc.jsonValue({ stringUnit: "binary" }), fc.constantFrom(undefined, 2), (value, indent) => {
      const text = safeJson(value, indent);
      expect(text.replaceAll("\n", "")).not.toMatch(UNSAFE);
      expect(JSON.parse(text)).toEqual(JSON.parse(JSON.stringify(value)));
    }),
  );
});

test("the sidecar's log: the same values for machines, and on a terminal text that steers nothing", () => {
  fc.assert(
    fc.property(anything, (text) => {
      const line = `${JSON.stringify({ text })}\n`;
      const [json, terminal] = [safeLine(line, false), safeLine(line, true)];
      expect(json.trimEnd()).not.toMatch(UNSAFE);
      expect(JSON.parse(json)).toEqual(JSON.parse(line));
      expect((JSON.parse(terminal) as { text: string }).text.replace(/[\n\t]/g, "")).not.toMatch(UNSAFE);
    }),
  );
  expect(JSON.parse(safeLine('{"text":"a\\u001b[2J\\\\b\\n"}', true))).toEqual({ text: "a\\u001b[2J\\b\n" });
});

test("what a workload writes steers no terminal, and gets into a pipe as it is", () => {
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
