/** Reads files that the user names, up to a size limit. Errors name the file and the problem. */
import { closeSync, fstatSync, openSync, readSync, accessSync, constants, statSync } from "node:fs";
import { JsonError, readJson, decodeText } from "../json/read-json.js";
import { parsePathSetting, SettingsError, parseTokenSetting } from "./setting-text.js";

/** The limit for settings, job templates, allow-lists, keys, certificates and tokens. */
export const MAX_SMALL_FILE_BYTES = 4_000_000;
/** The limit for files that the CLI has exported and reads back, such as signed records and traffic reports. */
export const MAX_EXPORT_FILE_BYTES = 256_000_000;

const MESSAGES_BY_ERRNO: Partial<Record<string, string>> = {
  ENOENT: "does not exist",
  EISDIR: "is a folder. Name a file in it",
  EACCES: "cannot be read by this user",
};

/**
 * Reads a file or a pipe, and fails if it exceeds `maxBytes`. Throws SettingsError, whose message starts with `flag`
 * (the flag or variable), if given, and the path.
 */
export function readFileUpTo(given: string, maxBytes: number, flag?: string): Buffer {
  const path = parsePathSetting(flag ?? "FILE", given);
  const fail = (problem: string): never => {
    throw fileError(path, flag, problem);
  };
  let file: number | undefined;
  try {
    file = openSync(path, "r");
    const { size } = fstatSync(file);
    const parts: Buffer[] = [];
    for (let length = size; length <= maxBytes; length = parts.reduce((sum, part) => sum + part.length, 0)) {
      const part = Buffer.allocUnsafe(Math.max(size, 65_536));
      const read = readSync(file, part);
      if (read === 0) return parts.length === 1 ? (parts[0] as Buffer) : Buffer.concat(parts);
      parts.push(part.subarray(0, read));
    }
  } catch (error) {
    const { code = "", message } = error as NodeJS.ErrnoException;
    fail(MESSAGES_BY_ERRNO[code] ?? message);
  } finally {
    if (file !== undefined) closeSync(file);
  }
  return fail(`is too large. The limit is ${Math.round(maxBytes / 10_000) / 100} MB`);
}

/** Throws SettingsError, which names the line of a syntax error. */
export function readJsonFile(path: string, flag?: string): unknown {
  return readAndParse(readJson, path, MAX_SMALL_FILE_BYTES, flag);
}

/** Reads a file that a command has exported. Throws SettingsError. */
export function readExportFile(path: string): unknown {
  const parse = (bytes: Buffer) => {
    const text = decodeText(bytes);
    // Every export is an object. Parsing a large list, such as a log, would exhaust the memory first.
    if (/^\s*\[/.test(text))
      throw new JsonError("", "is a JSON list, but an export is an object. Is it the right file?");
    return readJson(text);
  };
  return readAndParse(parse, path, MAX_EXPORT_FILE_BYTES, undefined);
}

/** Reads a file in UTF-8 or UTF-16. Throws SettingsError, whose message never quotes the content. */
export function readTextFile(path: string, flag: string): string {
  return readAndParse(decodeText, path, MAX_SMALL_FILE_BYTES, flag);
}

/**
 * Returns the token in a file, or null if the file is empty. Throws SettingsError, whose message never quotes the
 * content.
 */
export function readTokenFile(flag: string, path: string): string | null {
  const text = readTextFile(path, flag);
  return text.trim() === "" ? null : parseTokenSetting(`${flag}: ${path}`, text);
}

function readAndParse<T>(parse: (bytes: Buffer) => T, path: string, maxBytes: number, flag: string | undefined): T {
  const bytes = readFileUpTo(path, maxBytes, flag);
  try {
    return parse(bytes);
  } catch (error) {
    throw error instanceof JsonError ? fileError(path, flag, error.message) : error;
  }
}

/** A URL that was given in place of a file, with or without its scheme, can have a webhook's secret after the host. */
const URL_PATTERN = /^(?:\w+:\/\/|[\w-]+(?:\.[\w-]+)*(?:\.[a-z]{2,}|\.\d+\.\d+\.\d+|:\d+)[/?])/i;

function fileError(path: string, flag: string | undefined, problem: string): SettingsError {
  const isUrl = problem === MESSAGES_BY_ERRNO["ENOENT"] && URL_PATTERN.test(path);
  if (isUrl) return new SettingsError(flag ?? "FILE", "no such file. Give the path of a file, not a URL");
  return flag === undefined ? new SettingsError(path, problem) : new SettingsError(flag, `${path}: ${problem}`);
}

export function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
