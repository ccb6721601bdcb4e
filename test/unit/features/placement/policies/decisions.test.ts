/** Tests how a sidecar signs its decisions, stores them under their IDs, and prunes old ones. */
import { verifyDecision } from "../../../../../src/policy/decision/decision-document.js";
import { verifyStoredPolicy } from "../../../../../src/policy/stored-policy.js";
import { createPolicyComponents } from "../../../../../src/features/placement/create-policies.js";
import { Decisions, MAX_RECENT_DECISIONS } from "../../../../../src/features/placement/policies/decisions.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { readDecisionList, writeDecisionList } from "../../../../../src/features/placement/policies/decision-list.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { evaluator } from "../../../../harness/candidates.js";
import { fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../../harness/records.js";
import { partialDeps } from "../../../../harness/selection.js";
import { encodeJobMeta } from "../../../../../src/agents/nomad/job-meta.js";
import type { NomadJob } from "../../../../../src/agents/nomad/api.js";
import { tempDir } from "../../../../harness/temp-dir.js";
import { manualClock } from "../../../../harness/manual-clock.js";
import { workloadSource } from "../../../../harness/workload-parts.js";

let directory: string;
beforeEach(() => (directory = tempDir("ibrl-kept-")));

/** Builds Decisions on an in-memory KV store, which refuses deletions while `state.refuses` is true. */
function someDecisions({ joined = true } = {}) {
  const store = new Map<string, string>();
  const pruneErrors: unknown[] = [];
  const state = { refuses: false, unreadable: "", nowMs: NOW_MS };
  /** The decision ID that each job refers to. */
  const referenced = new Map<string, string>();
  const decisions = new Decisions(
    partialDeps({
      consul: {
        kvPut: async (key, value) => Boolean(store.set(key, String(value))),
        kvDelete: async (key) => {
          if (state.refuses) throw new ConsulError("permission", "kv.delete", "no");
          store.delete(key);
        },
      },
      self: { identity: identity(1), nodeRef: joined ? { node: "node-1", datacenter: "dc1" } : undefined },
      stateDir: directory,
      nomad: {
        job: async (job) => {
          if (job === state.unreadable) throw new Error("Nomad does not answer");
          const decisionId = referenced.get(job);
          if (decisionId === undefined) return null;
          const source = workloadSource({ requestId: job, decisionId });
          return { meta: new Map(Object.entries(encodeJobMeta({ source, orderHash: "h" }))) } as unknown as NomadJob;
        },
      },
      clusterPolicy: undefined,

      clock: { monoMs: () => 0, nowMs: () => state.nowMs },
      metrics: allMetrics({ defaults: false }),
      logger: {
        warn: ({ err }: { err?: unknown }) => {
          if (err !== undefined) pruneErrors.push(err);
        },
      },
    }),
  );
  const make = async (second: number, job?: string) => {
    state.nowMs = NOW_MS + second * 1_000;
    const made = await decisions.make({
      nodes: [fullView({ name: "node-1", key: 1 })],
      spawn: evaluator(),
      request: { job },
    });
    return { id: made.sealed.id, ...made };
  };
  return { decisions, make, store, pruneErrors, state, referenced };
}

describe("Decisions", () => {
  test("signs a decision in make(), and writes it to KV under its ID only in store()", async () => {
    const { decisions, make, store } = someDecisions();
    const { id, decision, sealed } = await make(0);
    expect(decision.best(1)).toMatchObject([{ candidate: { node: "node-1" } }]);
    expect(store.size).toBe(0);
    await decisions.store(sealed);
    const document = store.get(`ibrl/v1/decisions/${id}`) ?? "";
    expect(verifyDecision(id, Buffer.from(document))).toMatchObject({
      ok: true,
      id,
      signed: { record: { node: "node-1", decidedAtMs: NOW_MS } },
    });
  });

  test("signs decisions and stored policies with the new key after a key rotation", async () => {
    const store = new Map<string, string>();
    const self = { identity: identity(1), nodeRef: { node: "node-1", datacenter: "dc1" }, problems: new Map() };
    const policies = createPolicyComponents(
      {
        settings: { stateDir: directory },
        runtime: { clock: manualClock(NOW_MS) },
        agents: { consul: { kvPut: async (key: string, value: string) => store.set(key, value) }, nomad: {} },
        self,
        view: {},
      } as unknown as Parameters<typeof createPolicyComponents>[0],
      { clusterPolicy: undefined, metrics: allMetrics({ defaults: false }), settings: {} as never },
    );
    self.identity = identity(2);
    const { sealed } = await policies.decisions.make({ nodes: [fullView({ name: "node-1", key: 1 })] });
    const key = { hex: Buffer.from(identity(2).publicKey).toString("hex") };
    expect(verifyDecision(sealed.id, Buffer.from(sealed.document))).toMatchObject({ ok: true, signed: { key } });
    const bytes = Buffer.from(JSON.stringify({ v: 1, name: "any", mode: "enforce" }));
    const { value } = await policies.service.requests.put({ name: "any", bytes, putBy: "a test" });
    expect(verifyStoredPolicy("any", value)).toMatchObject({ ok: true, signed: { key } });
  });

  test("can choose any trusted node if there is no policy", async () => {
    const { decisions } = someDecisions();
    const { decision } = await decisions.make({ nodes: [fullView({ name: "node-1", key: 1 })] });
    expect(decision.applied.map(({ evaluator: { identity: of } }) => of)).toMatchObject([
      { name: "default", mode: "permissive" },
    ]);
    expect(decision.best(1)).toMatchObject([{ candidate: { node: "node-1" } }]);
  });

  test("keeps only the newest decisions, counting those from before a restart", async () => {
    const first = someDecisions();
    const { sealed: oldest } = await first.make(0);
    await first.decisions.store(oldest);
    const again = someDecisions(); // The second instance uses the same state directory.
    again.store.set(oldest.key, oldest.document);
    const made = [];
    for (let i = 1; i <= MAX_RECENT_DECISIONS; i++) made.push(await again.make(i));
    for (const { sealed } of made.slice(0, -1)) await again.decisions.store(sealed);
    expect(again.store.size).toBe(MAX_RECENT_DECISIONS);
    await again.decisions.store(made.at(-1)?.sealed ?? oldest);
    expect([...again.store.keys()]).toEqual(made.map(({ sealed }) => sealed.key));
    expect(readDecisionList(directory)).toEqual(made.map(({ id }) => ({ id })));
  });

  test("keeps an old decision for as long as a job refers to it", async () => {
    const { decisions, make, store, referenced } = someDecisions();
    const placed: Awaited<ReturnType<typeof make>>[] = [];
    for (const job of ["web", "db", "moved", "gone"]) {
      const made = await make(placed.length, job);
      await decisions.store(made.sealed);
      referenced.set(job, made.id);
      placed.push(made);
    }
    const isThere = () => placed.map(({ sealed }) => store.has(sealed.key));
    referenced.set("moved", "f".repeat(32));
    referenced.delete("gone");
    const newer = Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") }));
    writeDecisionList(directory, [...readDecisionList(directory), ...newer]);
    let second = placed.length;
    const more = async (count: number) => {
      for (let i = 0; i < count; i++) await decisions.store((await make(second++)).sealed);
    };
    await more(4);
    expect(isThere()).toEqual([true, true, false, false]);
    expect(readDecisionList(directory).length).toBeLessThanOrEqual(MAX_RECENT_DECISIONS + 4);
    referenced.clear();
    await more(4);
    expect(isThere()).toEqual([false, false, false, false]);
    expect(readDecisionList(directory)).toHaveLength(MAX_RECENT_DECISIONS);
  });

  test("keeps a decision whose job cannot be read, and still prunes the others", async () => {
    const { decisions, make, store, state, pruneErrors } = someDecisions();
    state.unreadable = "web";
    const [web, old] = [await make(0, "web"), await make(1)];
    for (const { sealed } of [web, old]) await decisions.store(sealed);
    writeDecisionList(directory, [
      ...readDecisionList(directory),
      ...Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") })),
    ]);
    await decisions.store((await make(2)).sealed);
    expect([store.has(web.sealed.key), store.has(old.sealed.key), pruneErrors]).toEqual([true, false, []]);
  });

  test("lists a decision once if it is stored twice", async () => {
    const { decisions, make } = someDecisions();
    const { id, sealed } = await make(0);
    await decisions.store(sealed);
    await decisions.store(sealed);
    expect(readDecisionList(directory)).toEqual([{ id }]);
  });

  test("stores the new decision if pruning fails, logs the failure, and retries with the next decision", async () => {
    const { decisions, make, store, pruneErrors, state } = someDecisions();
    writeDecisionList(
      directory,
      Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") })),
    );
    store.set(`ibrl/v1/decisions/${"0".repeat(32)}`, "old");
    state.refuses = true;
    const { sealed } = await make(0);
    await decisions.store(sealed);
    expect(store.has(sealed.key)).toBe(true);
    expect(pruneErrors).toEqual([expect.objectContaining({ code: "permission" })]);
    state.refuses = false;
    await decisions.store((await make(1)).sealed);
    expect(store.has(`ibrl/v1/decisions/${"0".repeat(32)}`)).toBe(false);
    expect(readDecisionList(directory)).toHaveLength(MAX_RECENT_DECISIONS);
  });

  test("rejects with `unavailable` before the sidecar has joined a cluster", async () => {
    await expect(someDecisions({ joined: false }).make(0)).rejects.toMatchObject({
      code: "unavailable",
      message: "this sidecar has not joined a cluster yet, so it cannot place workloads",
    });
  });
});
