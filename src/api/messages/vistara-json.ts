/**
 * Writes messages as the JSON that HTTP clients of Vistara Hypercore expect: proto field names, bytes in base64, int64
 * as numbers, and no empty fields. 0 and false are written, because an absent field means unknown.
 */
import Long from "long";

export type Json = string | number | boolean | Json[] | { [name: string]: Json };

/** `value` must be a message in the plain-object form of src/proto (a `$Properties` type). */
export function vistaraJson(value: object): { [name: string]: Json } {
  const json: { [name: string]: Json } = {};
  for (const name of Object.keys(value)) {
    const written = toJsonValue(value[name as keyof object]);
    if (written !== undefined) json[name] = written;
  }
  return json;
}

function toJsonValue(value: unknown): Json | undefined {
  if (value === undefined || value === null || value === "") return undefined;
  if (typeof value === "string" || typeof value === "number" || typeof value === "boolean") return value;
  if (Long.isLong(value)) return value.toNumber();
  if (value instanceof Uint8Array) return value.length === 0 ? undefined : Buffer.from(value).toString("base64");
  if (Array.isArray(value)) {
    // Empty elements of a list are kept, as in Go's encoding/json.
    return value.length === 0 ? undefined : value.map((element) => toJsonValue(element) ?? "");
  }
  return typeof value === "object" ? vistaraJson(value) : undefined;
}
