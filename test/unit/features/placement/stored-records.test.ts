/**
 * Anybody can ask a sidecar for KV lists, so equal concurrent calls must share one read and decode only what was
 * requested.
 */
import { POLICY_NAMES_PREFIX } from "../../../../src/beacon/records/consul-documents.js";
import { storedRecordsInConsul } from "../../../../src/features/placement/stored-records.js";
import { KvStore } from "../../../harness/kv-store.js";
import { respondWithJson, MisbehavingServer } from "../../../harness/misbehaving-server.js";

const server = new MisbehavingServer();
beforeAll(() => server.start());
afterAll(() => server.stop());
beforeEach(() => (server.requests = []));

const entry = (name: string, value: string) => ({ Key: POLICY_NAMES_PREFIX + name, Value: value, ModifyIndex: 7 });

describe("storedRecordsInConsul", () => {
  test("shares one read among equal calls, and runs different reads one at a time", async () => {
    const stored = storedRecordsInConsul(server.connect());
    let open = 0;
    let maxOpen = 0;
    server.behave = (request, response, socket) => {
      maxOpen = Math.max(maxOpen, (open += 1));
      setTimeout(() => {
        open -= 1;
        respondWithJson(JSON.stringify([entry("near", "b25l")]))(request, response, socket);
      }, 20);
    };
    const answers = await Promise.all(Array.from({ length: 16 }, () => stored.policies()));
    expect(answers.map((documents) => documents.map(({ value }) => Buffer.from(value).toString()))).toEqual(
      Array.from({ length: 16 }, () => ["one"]),
    );
    expect(server.requests).toHaveLength(1);
    await Promise.all([stored.policies(), stored.decisionFor("web")]);
    expect(server.requests).toHaveLength(3);
    expect(maxOpen).toBe(1);
  });

  test("reads only the reports that a query for one node selects", async () => {
    const kv = new KvStore();
    for (const name of ["node-1/1000-0", "node-1/2000-0", "node-10/2000-0"])
      await kv.kvPut(`ibrl/v1/usage/dc1/${name}`, "");
    const documents = await storedRecordsInConsul(kv).usage({ node: "node-1", fromMs: 1_500, toMs: 0 });
    expect(documents.map(({ name }) => name)).toEqual(["ibrl/v1/usage/dc1/node-1/2000-0"]);
    expect(kv.lists).toBe(0);
  });

  test("skips a read whose callers have all aborted", async () => {
    server.behave = respondWithJson("[]");
    const stored = storedRecordsInConsul(server.connect());
    const left = new AbortController();
    const [first, second] = [stored.policies(), stored.decisionFor("web", { signal: left.signal })];
    left.abort();
    expect(await first).toEqual([]);
    await expect(second).rejects.toThrow("all callers have aborted");
    expect(server.requests).toHaveLength(1);
  });
});
