/**
 * Splits a list of KV operations into transactions that fit Consul's limits. The order is kept, so a value can be
 * written before the values that refer to it. Sizes are measured in bytes of the HTTP request.
 */
import type { CallOptions, ConsulApi, KvOperation } from "./api.js";

/** Consul accepts 128 operations in one transaction (agent/txn_endpoint.go), but only 64 before version 1.14. */
const MAX_OPERATIONS_PER_TXN = 64;
/** Consul's default for `txn_max_req_len` and for `kv_max_value_size`. */
const MAX_REQUEST_BYTES = 512 * 1024;
/** An upper bound for the JSON syntax around one operation's key and value. A set operation needs 40 bytes. */
const OPERATION_OVERHEAD_BYTES = 48;

/**
 * Applies the operations as a sequence of transactions, with one Raft write each. If it rejects with ConsulError, the
 * earlier transactions are written, and the failed one may be written too.
 */
export async function applyInOrder(
  consul: Pick<ConsulApi, "kvPut" | "kvDelete" | "kvTxn">,
  operations: readonly KvOperation[],
  options: CallOptions = {},
): Promise<void> {
  for (const transaction of splitIntoTransactions(operations)) {
    const [only] = transaction;
    // A single operation is sent as a plain KV call. In a transaction, base64 would make its value a third larger,
    // which could exceed the size limit.
    if (only === undefined || transaction.length > 1) await consul.kvTxn(transaction, options);
    else if ("set" in only) await consul.kvPut(only.set, only.value, options);
    else await consul.kvDelete(only.delete, options);
  }
}

/**
 * Splits the operations into transactions and keeps their order. An operation that exceeds the size limit by itself
 * gets a transaction of its own.
 */
export function splitIntoTransactions(operations: readonly KvOperation[]): KvOperation[][] {
  const transactions: KvOperation[][] = [];
  let current: KvOperation[] = [];
  let sizeBytes = 0;
  for (const operation of operations) {
    const bytes = encodedOperationBytes(operation);
    if (current.length === 0 || current.length === MAX_OPERATIONS_PER_TXN || sizeBytes + bytes > MAX_REQUEST_BYTES) {
      current = [];
      transactions.push(current);
      sizeBytes = 2; // The brackets of the JSON array take two bytes.
    }
    current.push(operation);
    sizeBytes += bytes;
  }
  return transactions;
}

export function deleteOperations(keys: readonly string[]): KvOperation[] {
  return keys.map((key) => ({ delete: key }));
}

function encodedOperationBytes(operation: KvOperation): number {
  const isSet = "set" in operation;
  const valueBytes = isSet ? Buffer.byteLength(operation.value) : 0;
  return (
    OPERATION_OVERHEAD_BYTES +
    Buffer.byteLength(JSON.stringify(isSet ? operation.set : operation.delete)) +
    4 * Math.ceil(valueBytes / 3)
  );
}
