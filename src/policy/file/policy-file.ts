/**
 * Parses a policy file into a Policy or a list of all its problems. A file without `version` has the format of Vistara
 * Hypercore, in which unknown fields are warnings. In version 2 they are errors.
 */
import { createHash } from "node:crypto";
import { JsonError, readJson, decodeText, isObject } from "../../base/json/read-json.js";
import { isCapabilityName } from "../../beacon/records/capabilities.js";
import { findFieldConflicts, type Policy, policyOfV1, policyOfV2 } from "./policy.js";
import { type FileV1, type FileV2, VERSION_1_FIELDS, VERSION_2_FIELDS } from "./policy-fields.js";
import { type ValidationResult, type PolicyProblem, readFields } from "./read-fields.js";
import { nearestName } from "../../base/text/nearest-name.js";

/** The size is limited because every decision record contains the file. */
export const MAX_POLICY_BYTES = 64 * 1024;

export interface PolicyFile {
  policy: Policy;
  /** The file's original bytes, which are hashed, stored and copied into decision records. */
  bytes: Uint8Array;
  hash: string;
  warnings: readonly PolicyProblem[];
  /** The warnings that concern a rule or a weight that has no effect. A cluster policy must have none. */
  ineffectiveRules: readonly PolicyProblem[];
}

export type PolicyParseResult = { ok: true; file: PolicyFile } | { ok: false; problems: readonly PolicyProblem[] };

/** At most this many problems are listed, and the rest are only counted. */
const MAX_PROBLEMS = 20;

export function readPolicy(bytes: Uint8Array): PolicyParseResult {
  return readPolicyWithParser(bytes, readAnyVersion);
}

type ValidatedFile = ValidationResult & { ineffectiveRules: PolicyProblem[]; policy: () => Policy };

/** Applies the size limit, runs `read` on the text, and turns syntax errors into problems. */
export function readPolicyWithParser(bytes: Uint8Array, read: (text: string) => ValidatedFile): PolicyParseResult {
  if (bytes.length > MAX_POLICY_BYTES)
    return parseFailure("", `is too large: ${bytes.length} bytes, limit ${MAX_POLICY_BYTES}`);
  try {
    const { problems, unknown, ineffectiveRules, policy } = read(decodeText(withByteOrderMark(bytes)));
    if (problems.length > 0) return { ok: false, problems: truncateProblems(problems) };
    const hash = createHash("sha256").update(bytes).digest("hex");
    const found = { warnings: truncateProblems(unknown), ineffectiveRules: truncateProblems(ineffectiveRules) };
    return { ok: true, file: { policy: policy(), bytes: Uint8Array.from(bytes), hash, ...found } };
  } catch (error) {
    if (error instanceof JsonError) return parseFailure(error.where, error.fault);
    if (error instanceof SyntaxError) return parseFailure("", error.message);
    throw error;
  }
}

/** A policy is stored byte for byte, and releases up to 0.13 also stored UTF-16 without a mark. It begins with ASCII. */
function withByteOrderMark(bytes: Uint8Array): Uint8Array {
  const mark = bytes[0] === 0 ? [0xfe, 0xff] : bytes[1] === 0 ? [0xff, 0xfe] : [];
  return Buffer.concat([Buffer.from(mark), bytes]);
}

function readAnyVersion(text: string): ValidatedFile {
  const repeated: PolicyProblem[] = [];
  const overridden: PolicyProblem[] = [];
  const value = readJson(text, {
    lowerCase: true,
    onDuplicateKey: (path, earlier, later, where) => {
      repeated.push({
        path,
        message: `appears twice (${where}). Both are merged, and the later value of each field wins`,
      });
      if (isDecidingField(path) && discardsEarlierValue(earlier, later))
        overridden.push({
          path,
          message: `appears twice (${where}), so an earlier value has no effect. Keep only one`,
        });
      return mergeDuplicate(earlier, later);
    },
  });
  const version = isObject(value) ? value["version"] : undefined;
  if (version === 2) return readV2(readJson(text));
  const read = readV1(value);
  if (version === undefined)
    return {
      ...read,
      unknown: [...repeated, ...read.unknown],
      ineffectiveRules: [...overridden, ...read.ineffectiveRules],
    };
  const message = `${JSON.stringify(version)} is not valid. Use 2, or leave it out for a policy of Vistara Hypercore`;
  return { ...read, problems: [{ path: "version", message }] };
}

/** Validates a version 1 file, which is the format of Vistara Hypercore. */
export function readV1(value: unknown): ValidatedFile {
  const file = withoutNulls(value);
  const { problems, unknown } = readFields(VERSION_1_FIELDS, file);
  const unknownIn2 = new Set(readFields(VERSION_2_FIELDS, value).unknown.map(({ path }) => path));
  const warnings = [
    ...unknown.map(({ path, message }) => ({
      path,
      message: unknownIn2.has(path) ? message : 'has no effect without "version": 2 in the file',
    })),
    ...(problems.length === 0 ? impossibleCapabilities(file as FileV1) : []),
  ];
  const isAboutRule = ({ path }: PolicyProblem): boolean =>
    /^(?:rules|scoring)\./.test(path) || (isObject(file) && isStrayRule(path, file[path]));
  return {
    problems,
    unknown: warnings,
    ineffectiveRules: warnings.filter(isAboutRule),
    policy: () => policyOfV1(file as FileV1),
  };
}

/** Warns of required capabilities that no node can publish. Version 1 accepts any text as a capability. */
function impossibleCapabilities({ rules }: FileV1): PolicyProblem[] {
  return (rules?.required_capabilities ?? []).flatMap((name, i) =>
    isCapabilityName(name)
      ? []
      : {
          path: `rules.required_capabilities[${i}]`,
          message: `${JSON.stringify(name)} is not a valid capability name. Use one name for each entry, of at most 32 lower-case letters, digits, . _ -`,
        },
  );
}

/** Validates a version 2 file, in which unknown and conflicting fields are errors. */
export function readV2(file: unknown): ValidatedFile {
  const { problems, unknown } = readFields(VERSION_2_FIELDS, file);
  const all = [...problems, ...unknown];
  return {
    problems: all.length > 0 ? all : findFieldConflicts(file as FileV2),
    unknown: [],
    ineffectiveRules: [],
    policy: () => policyOfV2(file as FileV2),
  };
}

/** Removes null fields. Vistara Hypercore reads null as absent, and writes null for an empty list. */
function withoutNulls(value: unknown): unknown {
  if (!isObject(value)) return value;
  return Object.fromEntries(
    Object.entries(value)
      .filter(([, item]) => item !== null)
      .map(([key, item]) => [key, withoutNulls(item)]),
  );
}

/**
 * Merges the two values of a duplicate name as Go's encoding/json does, where a later null clears only a list. Modifies
 * `earlier`.
 */
function mergeDuplicate(earlier: unknown, later: unknown): unknown {
  if (later === null) return Array.isArray(earlier) ? null : earlier;
  if (!isObject(earlier) || !isObject(later)) return later;
  for (const [key, item] of Object.entries(later)) {
    const value = Object.hasOwn(earlier, key) ? mergeDuplicate(earlier[key], item) : item;
    // Unlike an assignment, defineProperty also works for a key named __proto__.
    Object.defineProperty(earlier, key, { value, enumerable: true, configurable: true, writable: true });
  }
  return earlier;
}

/** Returns true if merging the later value discards any part of the earlier one. */
function discardsEarlierValue(earlier: unknown, later: unknown): boolean {
  if (earlier === null) return false;
  if (later === null) return Array.isArray(earlier);
  if (!isObject(earlier) || !isObject(later)) return JSON.stringify(earlier) !== JSON.stringify(later);
  return Object.entries(later).some(
    ([key, item]) => Object.hasOwn(earlier, key) && discardsEarlierValue(earlier[key], item),
  );
}

function truncateProblems(problems: readonly PolicyProblem[]): readonly PolicyProblem[] {
  const more = problems.length - MAX_PROBLEMS;
  return more <= 0
    ? problems
    : [...problems.slice(0, MAX_PROBLEMS), { path: "", message: `has ${more} more problems` }];
}

function parseFailure(path: string, message: string): PolicyParseResult {
  return { ok: false, problems: [{ path, message }] };
}

const DESCRIPTIVE_FIELDS = ["$schema", "name", "description", "tags"];

/** The fields of either version that affect which node is chosen. */
const DECIDING_FIELDS = [
  VERSION_2_FIELDS,
  VERSION_1_FIELDS.rules.fields,
  VERSION_2_FIELDS.rules.fields,
  VERSION_2_FIELDS.scoring.fields,
]
  .flatMap((fields) => Object.keys(fields))
  .filter((name) => !DESCRIPTIVE_FIELDS.includes(name));

/** A field whose name contains one of these words is probably meant as a rule or a weight. */
const RULE_WORDS =
  /latency|jitter|loss|queue|price|reputation|bandwidth|capabilit|affinity|weight|scoring|(?:^|[^a-z])rules?(?:$|[^a-z])/;

/**
 * Classifies the unknown fields of a policy without `version`. Some are harmless notes, such as `owner`. Others are
 * stray rules: they are meant to choose nodes, but have no effect because they are misspelled or misplaced.
 */
function isDecidingField(name: string): boolean {
  return DECIDING_FIELDS.includes(name);
}

/** Returns true if an unknown top-level field, or any field nested in it, looks like a rule, a weight or a setting. */
function isStrayRule(name: string, value: unknown): boolean {
  if (nearestName(name, DECIDING_FIELDS) === "version" && Number(value) === 2) return true;
  return looksLikeRule(name, value);
}

function looksLikeRule(name: string, value: unknown): boolean {
  // A field with a non-numeric text, such as "latency_comment" or "role", is a note unless its name is exactly a policy
  // field's.
  if (typeof value === "string" && Number.isNaN(Number.parseFloat(value)))
    return name !== "version" && isDecidingField(name);
  const meant = nearestName(name, DECIDING_FIELDS);
  return (meant !== undefined && meant !== "version") || RULE_WORDS.test(name) || containsRule(value);
}

function containsRule(value: unknown): boolean {
  if (Array.isArray(value)) return value.some(containsRule);
  return isObject(value) && Object.entries(value).some(([name, item]) => looksLikeRule(name, item));
}
