/** Decisions that a sidecar keeps: under their own IDs, the last ones only, and the older ones taken away. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { verifyDecision } from "../../../../../src/policy/decision/decision-document.js";
import { verifyStoredPolicy } from "../../../../../src/policy/stored-policy.js";
import { createPolicies } from "../../../../../src/features/placement/choose/create.js";
import { Decisions, MAX_RECENT_DECISIONS } from "../../../../../src/features/placement/choose/decisions.js";
import { ConsulError } from "../../../../../src/agents/consul/api.js";
import { readDecisionList, writeDecisionList } from "../../../../../src/features/placement/choose/decision-list.js";
import { allMetrics } from "../../../../harness/all-metrics.js";
import { evaluator } from "../../../../harness/candidates.js";
import { fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS } from "../../../../harness/records.js";
import { someParts } from "../../../../harness/selection.js";
import { metaOf } from "../../../../../src/agents/nomad/job-meta.js";
import type { NomadJob } from "../../../../../src/agents/nomad/api.js";

let folder: string;
beforeEach(() => (folder = mkdtempSync(join(tmpdir(), "ibrl-kept-"))));
afterEach(() => rmSync(folder, { recursive: true }));

/** A store that holds what is put, and refuses deletions while `refuses`. */
function someDecisions({ joined = true } = {}) {
  const store = new Map<string, string>();
  const stale: unknown[] = [];
  const state = { refuses: false, unreadable: "", nowMs: NOW_MS };
  /** The decision that a job names. */
  const named = new Map<string, string>();
  const decisions = new Decisions(
    someParts({
      consul: {
        kvPut: async (key, value) => Boolean(store.set(key, String(value))),
        kvDelete: async (key) => {
          if (state.refuses) throw new ConsulError("permission", "kv.delete", "no");
          store.delete(key);
        },
      },
      self: { identity: identity(1), nodeRef: joined ? { node: "node-1", datacenter: "dc1" } : undefined },
      stateDir: folder,
      nomad: {
        job: async (job) => {
          if (job === state.unreadable) throw new Error("Nomad does not answer");
          const decisionId = named.get(job);
          if (decisionId === undefined) return null;
          const source = {
            requestId: job,
            decisionId,
            generation: 1,
            imageRef: "nginx",
            cores: 1,
            memoryMb: 64,
            ports: [],
            allowOverlap: false,
          };
          return { meta: new Map(Object.entries(metaOf({ source, orderHash: "h" }))) } as unknown as NomadJob;
        },
      },
      clusterPolicy: undefined,

      clock: { monoMs: () => 0, nowMs: () => state.nowMs },
      metrics: allMetrics({ defaults: false }),
      logger: { warn: ({ err }: { err?: unknown }) => void (err !== undefined && stale.push(err)) },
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
  return { decisions, make, store, stale, state, named };
}

test("a decision that was made is signed, and is nowhere until it is kept: then it opens from under its own ID", async () => {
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

test("after a key rotation, decisions and stored policies are signed with the new key", async () => {
  const store = new Map<string, string>();
  const self = { identity: identity(1), nodeRef: { node: "node-1", datacenter: "dc1" }, problems: new Map() };
  const policies = createPolicies(
    {
      settings: { stateDir: folder },
      runtime: { clock: { monoMs: () => 0, nowMs: () => NOW_MS } },
      agents: { consul: { kvPut: async (key: string, value: string) => store.set(key, value) }, nomad: {} },
      self,
      view: {},
    } as unknown as Parameters<typeof createPolicies>[0],
    { clusterPolicy: undefined, metrics: allMetrics({ defaults: false }), settings: {} as never },
  );
  self.identity = identity(2);
  const { sealed } = await policies.parts.decisions.make({ nodes: [fullView({ name: "node-1", key: 1 })] });
  const key = { hex: Buffer.from(identity(2).publicKey).toString("hex") };
  expect(verifyDecision(sealed.id, Buffer.from(sealed.document))).toMatchObject({ ok: true, signed: { key } });
  const bytes = Buffer.from(JSON.stringify({ v: 1, name: "any", mode: "enforce" }));
  const { value } = await policies.service.requests.put({ name: "any", bytes, putBy: "a test" });
  expect(verifyStoredPolicy("any", value)).toMatchObject({ ok: true, signed: { key } });
});

test("without any policy, every trusted node can be chosen", async () => {
  const { decisions } = someDecisions();
  const { decision } = await decisions.make({ nodes: [fullView({ name: "node-1", key: 1 })] });
  expect(decision.applied.map(({ evaluator: { identity: of } }) => of)).toMatchObject([
    { name: "default", mode: "permissive" },
  ]);
  expect(decision.best(1)).toMatchObject([{ candidate: { node: "node-1" } }]);
});

test("the last ones stay, and those before a restart count", async () => {
  const first = someDecisions();
  const { sealed: oldest } = await first.make(0);
  await first.decisions.store(oldest);
  const again = someDecisions(); // the same folder
  again.store.set(oldest.key, oldest.document);
  const made = [];
  for (let i = 1; i <= MAX_RECENT_DECISIONS; i++) made.push(await again.make(i));
  for (const { sealed } of made.slice(0, -1)) await again.decisions.store(sealed);
  expect(again.store.size).toBe(MAX_RECENT_DECISIONS);
  await again.decisions.store(made.at(-1)?.sealed ?? oldest);
  expect([...again.store.keys()]).toEqual(made.map(({ sealed }) => sealed.key));
  expect(readDecisionList(folder)).toEqual(made.map(({ id }) => ({ id })));
});

test("one that a job names stays however many are newer, until the job names another or is gone", async () => {
  const { decisions, make, store, named } = someDecisions();
  const placed: Awaited<ReturnType<typeof make>>[] = [];
  for (const job of ["web", "db", "moved", "gone"]) {
    const made = await make(placed.length, job);
    await decisions.store(made.sealed);
    named.set(job, made.id);
    placed.push(made);
  }
  const isThere = () => placed.map(({ sealed }) => store.has(sealed.key));
  named.set("moved", "f".repeat(32));
  named.delete("gone");
  const newer = Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") }));
  writeDecisionList(folder, [...readDecisionList(folder), ...newer]);
  let second = placed.length;
  const more = async (count: number) => {
    for (let i = 0; i < count; i++) await decisions.store((await make(second++)).sealed);
  };
  await more(4);
  expect(isThere()).toEqual([true, true, false, false]);
  expect(readDecisionList(folder).length).toBeLessThanOrEqual(MAX_RECENT_DECISIONS + 4);
  named.clear();
  await more(4);
  expect(isThere()).toEqual([false, false, false, false]);
  expect(readDecisionList(folder)).toHaveLength(MAX_RECENT_DECISIONS);
});

test("one whose job cannot be read stays, and holds up none of the others", async () => {
  const { decisions, make, store, state, stale } = someDecisions();
  state.unreadable = "web";
  const [web, old] = [await make(0, "web"), await make(1)];
  for (const { sealed } of [web, old]) await decisions.store(sealed);
  writeDecisionList(folder, [
    ...readDecisionList(folder),
    ...Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") })),
  ]);
  await decisions.store((await make(2)).sealed);
  expect([store.has(web.sealed.key), store.has(old.sealed.key), stale]).toEqual([true, false, []]);
});

test("one kept twice counts once", async () => {
  const { decisions, make } = someDecisions();
  const { id, sealed } = await make(0);
  await decisions.store(sealed);
  await decisions.store(sealed);
  expect(readDecisionList(folder)).toEqual([{ id }]);
});

test("where an old one cannot be taken away the new one stands, it is told, and the next one tries again", async () => {
  const { decisions, make, store, stale, state } = someDecisions();
  writeDecisionList(
    folder,
    Array.from({ length: MAX_RECENT_DECISIONS }, (_, i) => ({ id: i.toString(16).padStart(32, "0") })),
  );
  store.set(`ibrl/v1/decisions/${"0".repeat(32)}`, "old");
  state.refuses = true;
  const { sealed } = await make(0);
  await decisions.store(sealed);
  expect(store.has(sealed.key)).toBe(true);
  expect(stale).toEqual([expect.objectContaining({ code: "permission" })]);
  state.refuses = false;
  await decisions.store((await make(1)).sealed);
  expect(store.has(`ibrl/v1/decisions/${"0".repeat(32)}`)).toBe(false);
  expect(readDecisionList(folder)).toHaveLength(MAX_RECENT_DECISIONS);
});

test("a sidecar that has joined no cluster decides nothing", async () => {
  await expect(someDecisions({ joined: false }).make(0)).rejects.toMatchObject({
    code: "unavailable",
    message: "this sidecar has not joined a cluster yet, so it cannot place workloads",
  });
});
