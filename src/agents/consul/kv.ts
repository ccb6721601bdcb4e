/** Implements the calls to Consul's key/value store. Indexes are decimal strings, so they stay exact above 2^53. */
import * as json from "../../base/json/json-fields.js";
import { ShapeError, base64 } from "../json.js";
import { expectTrue } from "./agent.js";
import { type ConsulApi, ConsulError, type ConsulSessions, type KvEntry, type KvOperation } from "./api.js";
import { type ConsulResponse, MAX_LIST_RESPONSE_BYTES, type Transport } from "./transport.js";

type KvCalls = Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn"> &
  Pick<ConsulSessions, "acquireLock">;

export function kvCalls(transport: Transport): KvCalls {
  const requests = transport.requestBuilder;
  return {
    kvGet: (key, options) =>
      transport.call(options, {
        operation: "kv.get",
        needs: `key:read on "${key}"`,
        request: requests.kv.get(key),
        mayBeAbsent: true,
        decode: (response) => {
          if (response.status === 404) return response.toReadResult(null);
          const [entry] = parseWithExactIndexes(response).map((raw) => decodeKvEntry(raw).entry);
          if (entry?.key !== key) throw new ShapeError("another key than the one asked for");
          return response.toReadResult(entry);
        },
      }),
    kvList: (prefix, { maxValueBytes, maxAnswerBytes = MAX_LIST_RESPONSE_BYTES, only = () => true, ...options } = {}) =>
      transport.call(options, {
        operation: "kv.list",
        needs: `key:read on prefix "${prefix}"`,
        request: requests.kv.get({ key: prefix, recurse: true }),
        maxBytes: maxAnswerBytes,
        mayBeAbsent: true,
        decode: (response) => {
          const raw =
            response.status === 404
              ? []
              : parseWithExactIndexes(response).filter((entry) => only(entryKey.read(entry) ?? ""));
          const found = response.decodeList(
            json.field((entry) => decodeKvEntry(entry, maxValueBytes)),
            raw,
          );
          return {
            ...response.toReadResult(found.map(({ entry }) => entry)),
            oversized: found.flatMap(({ entry, isOversized }) => (isOversized ? [entry.key] : [])),
          };
        },
      }),
    kvKeys: (prefix, { separator = "", maxAnswerBytes = MAX_LIST_RESPONSE_BYTES, ...options } = {}) =>
      transport.call(options, {
        operation: "kv.keys",
        needs: `key:list on prefix "${prefix}"`,
        request: requests.kv.keys({ key: prefix, separator }),
        maxBytes: maxAnswerBytes,
        mayBeAbsent: true,
        decode: (response) =>
          response.toReadResult(
            response.status === 404 ? [] : response.decodeList(json.text).filter((key) => key.startsWith(prefix)),
          ),
      }),
    kvPut: (key, value, { cas, ...options } = {}) =>
      transport.call(options, {
        operation: "kv.put",
        needs: `key:write on "${key}"`,
        request: requests.kv.set(key, Buffer.from(value)),
        query: cas === undefined ? {} : { cas },
        decode: (response) => {
          const done = decodeWriteResult(response);
          // Consul refuses a write with `false` only if the write has `cas`.
          if (!done && cas === undefined) throw new ShapeError("a put without cas returned false");
          return done;
        },
      }),
    kvDelete: async (key, { cas, ...options } = {}) => {
      const isDeleted = await transport.call(options, {
        operation: "kv.delete",
        needs: `key:write on "${key}"`,
        request: requests.kv.del(key),
        query: cas === undefined ? {} : { cas },
        decode: (response) => {
          if (cas === undefined) expectTrue(response);
          return decodeWriteResult(response);
        },
      });
      if (!isDeleted) throw new ConsulError("rejected", "kv.delete", `kv.delete: ${key} has changed since it was read`);
    },
    kvTxn: async (operations, options) => {
      if (operations.length === 0) return; // Consul would treat an empty transaction as a read.
      const request = { method: "PUT", path: "/txn", body: operations.map(encodeTxnOperation) };
      const decode = (response: ConsulResponse) => {
        // A transaction that was rolled back has status 409, so a successful response must have no errors.
        if (json.anyObject.read(response.json())["Errors"] !== null)
          throw new ShapeError("a successful response contains errors");
      };
      await transport.call(options, { operation: "kv.txn", needs: "key:write", request, decode });
    },
    acquireLock: (key, session, value, options) =>
      transport.call(options, {
        operation: "kv.acquire",
        needs: `key:write on "${key}"`,
        request: requests.kv.set({ key, value, acquire: session }),
        decode: decodeWriteResult,
      }),
  };
}

function decodeWriteResult(response: ConsulResponse): boolean {
  const done = response.json();
  if (typeof done !== "boolean") throw new ShapeError("expected true or false");
  return done;
}

function encodeTxnOperation(operation: KvOperation): unknown {
  if ("delete" in operation) return { KV: { Verb: "delete", Key: operation.delete } };
  return { KV: { Verb: "set", Key: operation.set, Value: Buffer.from(operation.value).toString("base64") } };
}

/**
 * Parses the KV entries with each ModifyIndex turned into a string, because JSON.parse would round numbers above 2^53.
 * The regular expression cannot match inside a key or value, where every quote is escaped.
 */
function parseWithExactIndexes(response: ConsulResponse): readonly unknown[] {
  const exact = response.text.replace(/"ModifyIndex":(\s*)(\d{1,20})(?=\s*[,}])/g, '"ModifyIndex":$1"$2"');
  return json.anyArray.read(response.json(exact));
}

const entryKey = json.lenient(json.property("Key", json.string));
const entryValue = json.property("Value", base64);
const kvEntry = json.object({
  key: json.at("Key", json.text),
  modifyIndex: json.at(
    "ModifyIndex",
    json.checked<string>("an index", (index) => /^\d+$/.test(json.text.read(index))),
  ),
  session: json.at("Session", json.textOrAbsent),
  encoded: json.at("Value", json.stringOrEmpty),
});

/** Decodes a KV entry. An entry over `maxValueBytes` keeps its key and index, but gets an empty value. */
function decodeKvEntry(raw: unknown, maxValueBytes = Infinity): { entry: KvEntry; isOversized: boolean } {
  const { encoded, ...entry } = kvEntry.read(raw);
  const isOversized = Buffer.byteLength(encoded, "base64") > maxValueBytes;
  return { entry: { value: isOversized ? new Uint8Array(0) : entryValue.read(raw), ...entry }, isOversized };
}
