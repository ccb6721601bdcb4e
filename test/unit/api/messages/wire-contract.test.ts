/**
 * Tests encoding and decoding against the vectors in test/vectors/wire, which are laid out field by field from Vistara
 * Hypercore's message definitions. Both programs must read the same values from them, and IBRL must write exactly these
 * bytes.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { projectRoot } from "../../../../src/runtime/project-root.js";
import { cluster, google } from "../../../../src/proto/messages.js";
import { ANCESTOR_TABLE, ancestorDecode } from "../../../harness/ancestor-decoder.js";

interface Case {
  name: string;
  /** Each pair is a description of one part of the message and its bytes in hex. */
  bytes: [string, string][];
  /** A Vistara Hypercore client decodes this value, with a zero for each absent field that it knows. */
  old: Record<string, unknown>;
  /** IBRL decodes this value, which has only the fields that are present. */
  ours: Record<string, unknown>;
}
interface Codec {
  encode(message: object): { finish(): Uint8Array };
  decode(bytes: Uint8Array): object;
}

const directory = join(projectRoot(), "test/vectors/wire");
const files = readdirSync(directory).map(
  (file) => JSON.parse(readFileSync(join(directory, file), "utf8")) as { message: string; cases: Case[] },
);
const all = files.flatMap(({ message, cases }) =>
  cases.map((c) => ({ ...c, message, title: `${message}: ${c.name}` })),
);
const codecOf = (message: string) =>
  ({ ...cluster.services.api, Any: google.protobuf.Any })[message as "Node"] as unknown as Codec;

/**
 * Converts a decoded message to the form of the vectors: no empty fields, bytes in hex, and 64-bit integers as numbers.
 */
function toVectorForm(value: unknown): unknown {
  if (value instanceof Uint8Array) return Buffer.from(value).toString("hex");
  if (Array.isArray(value)) return value.map(toVectorForm);
  if (typeof value !== "object" || value === null) return value;
  if ("toNumber" in value) return (value as { toNumber(): number }).toNumber();
  const set = Object.entries(value).filter(
    ([, member]) => !(typeof member === "object" && member !== null && Object.keys(member).length === 0),
  );
  return Object.fromEntries(set.map(([key, member]) => [key, toVectorForm(member)]));
}

/** Converts a vector's value to a message that can be encoded, by turning the hex strings of byte fields into bytes. */
function toMessage(value: unknown, key = ""): unknown {
  const bytes = [
    "node_signature",
    "attestation_data",
    "proof_signature",
    "policy",
    "sealed_beacon",
    "sealed_state",
    "value",
  ];
  if (typeof value === "string") return bytes.includes(key) ? Uint8Array.from(Buffer.from(value, "hex")) : value;
  if (Array.isArray(value)) return value.map((member) => toMessage(member));
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([k, member]) => [k, toMessage(member, k)]));
}

const hexOf = (c: Case) => c.bytes.map(([, hex]) => hex).join("");

describe("protobuf messages shared with Vistara Hypercore", () => {
  test("have a file of vectors for each message", () => {
    expect(files.map((file) => file.message).sort()).toEqual(
      Object.keys(ANCESTOR_TABLE)
        .filter((name) => name !== "Any")
        .sort(),
    );
  });

  test.each(all)("$title: a Vistara Hypercore client decodes the expected values", (c) => {
    expect(ancestorDecode(c.message, Buffer.from(hexOf(c), "hex"))).toEqual(c.old);
  });

  test.each(all)("$title: IBRL decodes the present fields and leaves the others absent", (c) => {
    expect(toVectorForm(codecOf(c.message).decode(Buffer.from(hexOf(c), "hex")))).toEqual(c.ours);
  });

  test.each(all)("$title: IBRL encodes exactly the vector's bytes", (c) => {
    const written = codecOf(c.message)
      .encode(toMessage(c.ours) as object)
      .finish();
    expect(Buffer.from(written).toString("hex")).toBe(hexOf(c));
  });

  test("use Vistara Hypercore's event numbers", () => {
    expect(cluster.services.api.ClusterEvent).toMatchObject({
      ERROR: 0,
      SPAWN: 1,
      STOP: 2,
      BEACON_ATTEST: 3,
      POLICY_QUERY: 4,
      PROOF_VERIFY: 5,
    });
  });
});
