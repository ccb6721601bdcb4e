import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { systemClock } from "../../src/runtime/clock.js";
import type { ConsulConnection } from "../../src/agents/consul/connect.js";
import { JobLocks } from "../../src/features/pinned-workloads/job/job-locks.js";
import { LeaderLock } from "../../src/features/placement/leader/leader-lock.js";
import { eventually } from "../harness/cluster.js";
import { consulApiContract } from "./consul-api.contract.js";
import { kvTransactionsContract } from "./kv-transactions.contract.js";
import { type OneAgent, AGENT_START_TIMEOUT_MS, startOneAgent } from "./one-agent.js";
import { partialDeps } from "../harness/selection.js";

describe("connectConsul on a real agent", () => {
  let one: OneAgent;
  let api: ConsulConnection;

  beforeAll(async () => {
    one = await startOneAgent();
    api = one.connect();
  }, AGENT_START_TIMEOUT_MS);
  afterAll(() => one?.stop(), 60_000);

  consulApiContract(() => api);
  kvTransactionsContract(() => api);

  it("returns from a blocking query when its wait time is over", async () => {
    const { index } = await api.kvGet("quiet");
    expect((await api.kvGet("quiet", { index, waitMs: 50 })).value).toBeNull();
  });

  it("gives a lock to one session at a time, deletes it with the session, and does not renew an ended session", async () => {
    const sessions = await Promise.all(
      ["one", "two"].map((name) => api.createSession({ name, ttlMs: 10_000, lockDelayMs: 0 })),
    );
    const [first = "", second = ""] = sessions;
    expect(await api.acquireLock("lock", first, "mine")).toBe(true);
    expect(await api.acquireLock("lock", second, "mine")).toBe(false);
    expect(await api.renewSession(first)).toBe(true);
    await api.destroySession(first);
    expect((await api.kvGet("lock")).value).toBeNull();
    expect(await api.renewSession(first)).toBe(false);
    expect(await api.acquireLock("lock", second, "mine")).toBe(true);
    await expect(api.acquireLock("lock", first, "mine")).rejects.toMatchObject({ name: "ConsulError" });
    await api.destroySession(first);
    await api.destroySession(second);
  });

  it("failedNodes lists nodes with a critical serfHealth check and ignores other checks", async () => {
    expect((await api.failedNodes()).value).toEqual([]);
    const register = async (Node: string, CheckID: string) => {
      const body = JSON.stringify({
        Node,
        Address: "127.0.0.9",
        Check: { CheckID, Name: CheckID, Status: "critical" },
      });
      expect((await one.agent.request("/v1/catalog/register", { method: "PUT", body })).status).toBe(200);
    };
    await register("disk-full", "disk");
    await register("lost", "serfHealth");
    expect((await api.failedNodes()).value).toEqual(["lost"]);
  });

  it("nodeEntry returns the node's ID and an index that rises with a change, or null for an unknown node", async () => {
    const ID = "0f3c2d1e-0a9b-4c8d-8e7f-112233445566";
    const at = async (Address: string) => {
      const body = JSON.stringify({ Node: "entry", ID, Address });
      expect((await one.agent.request("/v1/catalog/register", { method: "PUT", body })).status).toBe(200);
      return api.nodeEntry("entry");
    };
    expect(await api.nodeEntry("entry")).toBeNull();
    const first = await at("127.0.0.9");
    expect(first).toMatchObject({ node: "entry", nodeId: ID });
    expect(await at("127.0.0.9")).toEqual(first);
    expect((await at("127.0.0.10"))?.modifyIndex).toBeGreaterThan(first?.modifyIndex ?? Infinity);
  });

  it("JobLocks waits for a held lock without further writes", async () => {
    let asked = 0;
    const counted: ConsulConnection = { ...api, acquireLock: (...call) => ((asked += 1), api.acquireLock(...call)) };
    const locks = new JobLocks(
      partialDeps({
        consul: counted,
        clock: systemClock,
        self: { nodeRef: { node: "contract-1", datacenter: "dc1" } },
      }),
    );
    const deadline = { signal: new AbortController().signal, remainingMs: () => 30_000 };
    const order: string[] = [];
    let release = () => {};
    const first = locks.hold("ibrl-1", deadline, () =>
      new Promise<void>((resolve) => (release = resolve)).then(() => void order.push("first")),
    );
    await eventually(() => expect(asked).toBe(1));
    const second = locks.hold("ibrl-1", deadline, async () => void order.push("second"));
    await systemClock.sleep(2_000);
    expect(asked).toBe(2);
    release();
    await Promise.all([first, second]);
    expect([asked, order]).toEqual([3, ["first", "second"]]);
  });

  it("LeaderLock can be acquired after a KV restore, and the previous leader steps down", async () => {
    const { signal } = new AbortController();
    const leader = () => {
      const of = { consul: api, clock: systemClock, self: { nodeRef: { node: "contract-1", datacenter: "dc1" } } };
      return new LeaderLock(partialDeps({ nomadAccess: { test: async () => true, forget: () => {} }, ...of }));
    };
    const [first, second] = [leader(), leader()];
    expect(await first.hold(signal)).toBe(true);
    const at = `-http-addr=${one.agent.httpAddr}`;
    const backup = join(one.folder, "kv.json");
    await writeFile(backup, await one.consul("kv", "export", at, "ibrl/"));
    expect(await first.stillHeld(signal)).toBe(true);
    await one.consul("kv", "delete", at, "-recurse", "ibrl/");
    await one.consul("kv", "import", at, `@${backup}`);
    await eventually(async () => expect(await second.hold(signal)).toBe(true));
    await eventually(async () => expect(await first.hold(signal)).toBe(false), { timeoutMs: 60_000 });
    expect([await first.stillHeld(signal), await second.stillHeld(signal)]).toEqual([false, true]);
    await first.release(signal);
    expect(await second.stillHeld(signal)).toBe(true);
    await second.release(signal);
  });

  it("reports a stopped agent as unreachable, and reconnects after it restarts", async () => {
    await one.agent.stop();
    await expect(api.self()).rejects.toMatchObject({ code: "unreachable", transient: true });
    await one.agent.start();
    await one.agent.waitReady();
    await expect(api.self()).resolves.toMatchObject({ nodeName: "contract-1" });
  }, 120_000);
});
