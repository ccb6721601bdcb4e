import { readFileSync } from "node:fs";
import { readPolicySummaries } from "../../../../../src/cli/placement/policies/policy-summaries.js";
import { policySummaryList, steeringText } from "../../../../../src/cli/placement/policies/summary-view.js";
import { shippedPolicies } from "../../../../../src/features/placement/packaged-files.js";
import { storePolicy } from "../../../../../src/features/placement/policies/policy-requests.js";
import { storedRecordsInConsul } from "../../../../../src/features/placement/stored-records.js";
import { policyHash } from "../../../../../src/policy/stored-policy.js";
import { systemClock } from "../../../../../src/runtime/clock.js";
import { loadOrCreateIdentity } from "../../../../../src/sidecar/disk/identity.js";
import { KvStore } from "../../../../harness/kv-store.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const scoring = { latency_weight: 0.2, price_weight: 0.8 };
const bytes = Buffer.from(JSON.stringify({ version: 2, name: "cheap", mode: "enforce", scoring }));
const current = { policy: "cheap", hash: policyHash(bytes) };
const TERMINAL = { columns: 100, color: false };

/** Returns a cluster that stores the policy `cheap`. Without `ranks`, the cluster has no leader. */
async function clusterWith(ranks: object[] | undefined) {
  const consul = new KvStore();
  const self = { identity: loadOrCreateIdentity(tempDir("ibrl-policy-")) };
  await storePolicy({ consul, self, clock: systemClock, wasm: {} }, { name: "cheap", bytes, putBy: "test" });
  const lock = { name: "ibrl/v1/placement/dc1/mover", value: Buffer.from(JSON.stringify({ ranks })) };
  return { ...storedRecordsInConsul(consul), eligibility: async () => (ranks === undefined ? [] : [lock]) };
}

describe("readPolicySummaries", () => {
  test.each([
    { leader: "is missing", ranks: undefined, state: "no-leader" },
    { leader: "ranks by other policies", ranks: [{ policy: "near-*" }], state: "not-ranked" },
    { leader: "has only a matching pattern", ranks: [{ policy: "*" }], state: "pending" },
    { leader: "has an earlier version", ranks: [{ policy: "cheap", hash: "00" }], state: "pending" },
    { leader: "waits for Nomad", ranks: [{ ...current, pendingClients: 2 }], state: "pending" },
    { leader: "reports a problem", ranks: [{ ...current, problem: "Nomad refused" }], state: "blocked" },
    { leader: "finds no matching client", ranks: [{ ...current, hasMatch: false }], state: "blocked" },
    { leader: "has written the ranks", ranks: [current], state: "steers" },
  ])("a stored policy is $state if the leader $leader", async ({ ranks, state }) => {
    expect(await readPolicySummaries(["cheap"], await clusterWith(ranks))).toMatchObject([{ steering: { state } }]);
  });

  test.each([
    ["near-db", false, true],
    ["near-db", true, false],
    ["cost-optimized", false, false],
  ])("for %s, with hasBothSides %s, suggests --no-spread: %s", async (policy, hasBothSides, suggests) => {
    const hash = policyHash(readFileSync(shippedPolicies().get(policy) ?? ""));
    const summaries = await readPolicySummaries([policy], await clusterWith([{ policy, hash, hasBothSides }]));
    expect(summaries.map(steeringText).join().includes("--no-spread")).toBe(suggests);
  });

  test("lists the steering policies first, and matches no shipped policy with a pattern", async () => {
    const summaries = await readPolicySummaries(["balanced", "cheap"], await clusterWith([{ policy: "*" }, current]));
    expect(policySummaryList(summaries, TERMINAL).split("\n").slice(0, 3)).toEqual([
      "cheap: steers jobs",
      "  Ranks the nodes by price, latency.",
      "balanced (shipped): does not steer jobs",
    ]);
  });

  test("reports a policy whose bytes were replaced, and still lists the others", async () => {
    const stored = { ...(await clusterWith([current])), policyBytes: async () => Buffer.from("{}") };
    const summaries = await readPolicySummaries(["cheap", "balanced"], stored);
    expect(summaries.map(({ steering }) => steering.state)).toEqual(["invalid", "not-ranked"]);
  });
});
