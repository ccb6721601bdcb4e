/** Tests the Consul client against a server that is behind. long/raft-replay.test.ts restarts a real one. */
import type { ConsulConnection } from "../../../../src/agents/consul/connect.js";
import { MAX_REMEMBERED_QUERIES, MonotonicReads } from "../../../../src/agents/consul/monotonic-reads.js";
import {
  type Behaviour,
  MisbehavingServer,
  respondWithJson,
  respondWithText,
} from "../../../harness/misbehaving-server.js";

function withoutLeader(backend: string): Behaviour {
  const meta = { "X-Consul-Index": "3", "X-Consul-KnownLeader": "false", "X-Consul-Query-Backend": backend };
  return (_, response) => response.writeHead(200, { "Content-Type": "application/json", ...meta }).end('["a/3"]');
}

describe("stale reads after a response with index 10", () => {
  let server: MisbehavingServer;
  let consul: ConsulConnection;

  const keysAt = (index: number) => respondWithJson(`["a/${index}"]`, { index: String(index) });
  const read = async (options = {}) => (await consul.kvKeys("a/", { consistency: "stale", ...options })).value;
  const leaderReads = () => server.requests.map(({ url }) => url).filter((url) => url.includes("consistent"));

  function respond(stale: Behaviour, leader = keysAt(12)): void {
    server.behave = (request, ...rest) => (request.url?.includes("consistent") ? leader : stale)(request, ...rest);
  }

  beforeEach(async () => {
    server = new MisbehavingServer();
    await server.start();
    consul = server.connect();
    respond(keysAt(10));
    await read();
  });
  afterEach(() => server.stop());

  test.each([10, 11, 100])("do not reach the leader if the index is %i", async (index) => {
    respond(keysAt(index));
    expect([await read(), leaderReads()]).toEqual([[`a/${index}`], []]);
  });

  test("come from the leader until the server has caught up", async () => {
    for (const index of [3, 9, 11, 12]) {
      respond(keysAt(index));
      expect(await read()).toEqual(["a/12"]);
    }
    expect(leaderReads()).toHaveLength(3);
  });

  test("come from the leader if the server has none of the keys yet", async () => {
    respond(respondWithJson("", { status: 404, index: "1" }));
    expect(await read()).toEqual(["a/12"]);
  });

  test("do not block a second time at the leader", async () => {
    respond(keysAt(3));
    expect(await read({ index: "10", waitMs: 1_000 })).toEqual(["a/12"]);
    expect(leaderReads()).toEqual([expect.not.stringMatching(/index|wait|stale/)]);
  });

  test("follow a restored snapshot, and ask the leader once", async () => {
    respond(keysAt(3), keysAt(3));
    expect([await read(), await read(), leaderReads().length]).toEqual([["a/3"], ["a/3"], 1]);
  });

  test("fail while the leader itself replays its log", async () => {
    respond(keysAt(3), respondWithText(500, "Not ready to serve consistent reads"));
    await expect(read()).rejects.toMatchObject({ code: "no-leader" });
    respond(keysAt(4));
    expect(await read()).toEqual(["a/12"]);
  });

  test("are old only for as long as there is no leader", async () => {
    respond(withoutLeader("blocking-query"));
    expect([await read(), leaderReads()]).toEqual([["a/3"], []]);
    respond(keysAt(4));
    expect(await read()).toEqual(["a/12"]);
  });

  test("come from the leader although Consul's streaming knows none", async () => {
    respond(withoutLeader("streaming"));
    expect(await read()).toEqual(["a/12"]);
  });

  test("of another prefix or datacenter have an index of their own", async () => {
    respond(keysAt(3));
    await consul.kvKeys("b/", { consistency: "stale" });
    expect([await read({ datacenter: "dc2" }), leaderReads()]).toEqual([["a/3"], []]);
  });
});

test("MonotonicReads forgets the query that was used least recently", async () => {
  const reads = new MonotonicReads();
  const read = (query: string, index: number) =>
    reads.read(query, async (consistency) => ({ result: consistency, index, isLeaderless: false }));
  for (let i = 0; i < MAX_REMEMBERED_QUERIES; i += 1) {
    await read("list", 10);
    await read(`node-${i}`, 10);
  }
  expect([await read("list", 3), await read("node-0", 3)]).toEqual(["consistent", "stale"]);
});
