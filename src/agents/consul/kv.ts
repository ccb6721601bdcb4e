/** Implements the calls to Consul's key/value store. Indexes are decimal strings, so they stay exact above 2^53. */
import { array, base64, object, type Json, ShapeError, text } from "../json.js";
import { isDone } from "./agent.js";
import type { ConsulApi, ConsulSessions, KvEntry, KvOperation } from "./api.js";
import { type ConsulAnswer, LIST_ANSWER_BYTES, type Transport } from "./transport.js";

type KvCalls = Pick<ConsulApi, "kvGet" | "kvList" | "kvKeys" | "kvPut" | "kvDelete" | "kvTxn"> &
  Pick<ConsulSessions, "acquireLock">;

export function kvCalls(transport: Transport): KvCalls {
  const { requests } = transport;
  return {
    kvGet: (key, options) => {
      const decode = (answer: ConsulAnswer) => {
        if (answer.status === 404) return answer.read(null);
        const [entry] = array(exactIndexes(answer), "the answer").map((raw) => kvEntry(raw).entry);
        if (entry?.key !== key) throw new ShapeError("another key than the one asked for");
        return answer.read(entry);
      };
      return transport.call(
        {
          operation: "kv.get",
          needs: `key:read on "${key}"`,
          request: requests.kv.get(key),
          mayBeAbsent: true,
          decode,
        },
        options,
      );
    },
    kvList: (prefix, { maxValueBytes, maxAnswerBytes = LIST_ANSWER_BYTES, only = () => true, ...options } = {}) => {
      const decode = (answer: ConsulAnswer) => {
        const raw =
          answer.status === 404 ? [] : array(exactIndexes(answer), "the answer").filter((entry) => only(keyOf(entry)));
        const found = answer.list((entry) => kvEntry(entry, maxValueBytes), raw);
        return {
          ...answer.read(found.map(({ entry }) => entry)),
          oversized: found.flatMap(({ entry, isOversized }) => (isOversized ? [entry.key] : [])),
        };
      };
      return transport.call(
        {
          operation: "kv.list",
          needs: `key:read on prefix "${prefix}"`,
          request: requests.kv.get({ key: prefix, recurse: true }),
          maxBytes: maxAnswerBytes,
          mayBeAbsent: true,
          decode,
        },
        options,
      );
    },
    kvKeys: (prefix, { separator = "", maxAnswerBytes = LIST_ANSWER_BYTES, ...options } = {}) => {
      const decode = (answer: ConsulAnswer) =>
        answer.read(
          answer.status === 404
            ? []
            : answer.list((key) => text({ key }, "key")).filter((key) => key.startsWith(prefix)),
        );
      return transport.call(
        {
          operation: "kv.keys",
          needs: `key:list on prefix "${prefix}"`,
          request: requests.kv.keys({ key: prefix, separator }),
          maxBytes: maxAnswerBytes,
          mayBeAbsent: true,
          decode,
        },
        options,
      );
    },
    kvPut: (key, value, { cas, ...options } = {}) => {
      const decode = (answer: ConsulAnswer) => {
        const done = isWritten(answer);
        // Consul refuses a write with `false` only if the write has `cas`.
        if (!done && cas === undefined) throw new ShapeError("false for a put without cas");
        return done;
      };
      return transport.call(
        {
          operation: "kv.put",
          needs: `key:write on "${key}"`,
          request: requests.kv.set(key, Buffer.from(value)),
          query: cas === undefined ? {} : { cas },
          decode,
        },
        options,
      );
    },
    kvDelete: (key, options) =>
      transport.call(
        {
          operation: "kv.delete",
          needs: `key:write on "${key}"`,
          request: requests.kv.del(key),
          decode: isDone,
        },
        options,
      ),
    kvTxn: async (operations, options) => {
      if (operations.length === 0) return; // Consul would treat an empty transaction as a read.
      const request = { method: "PUT", path: "/txn", body: operations.map(txnOperation) };
      const decode = (answer: ConsulAnswer) => {
        // A transaction that was rolled back has status 409, so a successful response must have no errors.
        if (object(answer.json(), "the answer")["Errors"] !== null)
          throw new ShapeError("errors in an answer of success");
      };
      await transport.call({ operation: "kv.txn", needs: "key:write", request, decode }, options);
    },
    acquireLock: (key, session, value, options) =>
      transport.call(
        {
          operation: "kv.acquire",
          needs: `key:write on "${key}"`,
          request: requests.kv.set({ key, value, acquire: session }),
          decode: isWritten,
        },
        options,
      ),
  };
}

function isWritten(answer: ConsulAnswer): boolean {
  const done = answer.json();
  if (typeof done !== "boolean") throw new ShapeError("neither true nor false");
  return done;
}

function txnOperation(operation: KvOperation): unknown {
  if ("delete" in operation) return { KV: { Verb: "delete", Key: operation.delete } };
  return { KV: { Verb: "set", Key: operation.set, Value: Buffer.from(operation.value).toString("base64") } };
}

/**
 * Parses the entries with each ModifyIndex as a string, because JSON.parse would round numbers above 2^53. The pattern
 * cannot match inside a JSON string, where every quote is escaped.
 */
function exactIndexes(answer: ConsulAnswer): unknown {
  return answer.json(answer.text.replace(/"ModifyIndex":(\s*)(\d{1,20})(?=\s*[,}])/g, '"ModifyIndex":$1"$2"'));
}

function keyOf(entry: unknown): string {
  const key = (entry as Json | null)?.["Key"];
  return typeof key === "string" ? key : "";
}

/** Decodes a KV entry. An entry over `maxValueBytes` keeps its key and index, but gets an empty value. */
function kvEntry(raw: unknown, maxValueBytes = Infinity): { entry: KvEntry; isOversized: boolean } {
  const stored = object(raw, "entry");
  const { Value, Session } = stored;
  const [key, modifyIndex] = [text(stored, "Key"), text(stored, "ModifyIndex")];
  if (!/^\d+$/.test(modifyIndex)) throw new ShapeError("ModifyIndex is not an index");
  const isOversized = typeof Value === "string" && Buffer.byteLength(Value, "base64") > maxValueBytes;
  const value = isOversized ? new Uint8Array(0) : base64(stored, "Value");
  const isLocked = typeof Session === "string" && Session !== "";
  return { entry: { key, value, modifyIndex, ...(isLocked && { session: Session }) }, isOversized };
}
