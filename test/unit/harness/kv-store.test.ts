/** Runs the Consul KV contract tests against the in-memory KvStore. */
import { kvTransactionsContract } from "../../contract/kv-transactions.contract.js";
import { KvStore } from "../../harness/kv-store.js";

const store = new KvStore();
kvTransactionsContract(() => store);
