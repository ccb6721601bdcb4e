/** Serves the routes with which the web UI ranks the nodes by a policy. They store nothing and place nothing. */
import { ConsulError } from "../../../agents/consul/api.js";
import { NomadError } from "../../../agents/nomad/api.js";
import {
  type HttpRequest,
  jsonResponse,
  READ_METHODS,
  type RouteContext,
  type Routes,
  WEB_UI_NOT_FOUND,
} from "../../../api/server/http-route.js";
import { decideAmongAvailable } from "../../../policy/decide.js";
import type { NodeAvailability } from "../../../policy/evaluate/candidates.js";
import type { Evaluator } from "../../../policy/evaluate/evaluator.js";
import { JsonEvaluator } from "../../../policy/evaluate/json-evaluator.js";
import { readPolicy } from "../../../policy/file/policy-file.js";
import type { PolicyProblem } from "../../../policy/file/read-fields.js";
import { WasmPolicyError } from "../../../policy/wasm/wasm-host.js";
import { rankingRows } from "../../../policy/explain/ranking-rows.js";
import { problemText } from "../../../policy/wording.js";
import { readTargets, type TargetSource } from "../../placement/targets/read-targets.js";
import { problemsOf, selectorsOf, servicesOf } from "../../placement/targets/target.js";
import { SharedReadQueue, type StoredRecords } from "../../placement/stored-records.js";
import { shippedPolicies } from "../../placement/packaged-files.js";
import { isLeaderLockKey } from "../../placement/leader/leader-lock.js";
import { PlacementError } from "../../placement/placement-error.js";
import type { ClientRank } from "../explain/ranked-job.js";
import { NamedPolicies } from "../ranks/policies/named-policies.js";
import { parseRankStatus } from "../ranks/rank-status.js";
import type { ListedPolicy, PageRanking } from "./ranking-fields.js";

/** Reads which nodes could run a workload now. Rejects with PlacementError. */
export type ReadAvailability = (signal: AbortSignal) => Promise<NodeAvailability[]>;

export interface RankingRouteDeps extends TargetSource {
  stored: Pick<StoredRecords, "policies" | "policy" | "policyBytes" | "eligibility">;
  /** Reads the ranks that Nomad's clients have by the policy. Rejects with NomadError. */
  clientRanks: (policy: string, signal: AbortSignal) => Promise<ClientRank[]>;
  availability: ReadAvailability;
  clusterEvaluator?: Evaluator | undefined;
}

type PageContext = Pick<RouteContext, "reader"> & { nowMs: number; signal: AbortSignal };

/** Several requests can share one ranking, so it has a timeout instead of their signals. */
const RANKING_TIMEOUT_MS = 20_000;
const NOMAD_TIMEOUT_MS = 3_000;

export function rankingRoutes(deps: RankingRouteDeps): Routes {
  // A stored policy can be a WebAssembly module, which takes a worker thread.
  const rankings = new SharedReadQueue<PageRanking>();
  const rankByName = (context: PageContext, { query }: HttpRequest) => {
    const name = query.get("policy") ?? "";
    const read = () => rankByNamedPolicy(deps, { ...context, signal: AbortSignal.timeout(RANKING_TIMEOUT_MS) }, name);
    return rankings.read(name, read, context.signal);
  };
  return {
    "/page/policies": { methods: READ_METHODS, read: forPage(({ signal }) => listPolicies(deps, signal)) },
    "/page/ranking": { methods: READ_METHODS, read: forPage(rankByName) },
    "/page/rank": { methods: ["POST"], read: forPage((context, { body }) => rankByFile(deps, context, body)) },
  };
}

export function forPage(read: (context: PageContext, request: HttpRequest) => Promise<object>) {
  return async ({ page, reader }: RouteContext, request: HttpRequest) =>
    page === undefined
      ? WEB_UI_NOT_FOUND
      : jsonResponse(200, await read({ reader, nowMs: page.nowMs(), signal: request.signal }, request));
}

/** Lists the stored and the shipped policies, beginning with those whose ranks the leader writes. */
async function listPolicies({ stored }: RankingRouteDeps, signal: AbortSignal): Promise<ListedPolicy[]> {
  const lock = (await stored.eligibility({ signal })).find(({ name }) => isLeaderLockKey(name));
  const names = new Set([...(await stored.policies({ signal })).map(({ name }) => name), ...shippedPolicies().keys()]);
  return [...names]
    .map((name) => ({ name, isRanked: lock !== undefined && parseRankStatus(lock.value, name) !== undefined }))
    .sort((a, b) => Number(b.isRanked) - Number(a.isRanked));
}

async function rankByNamedPolicy(deps: RankingRouteDeps, context: PageContext, name: string): Promise<PageRanking> {
  const named = new NamedPolicies({ stored: deps.stored, wasm: {} });
  try {
    const spawn = await named.open(name, { signal: context.signal });
    // The policy's own order needs no Nomad.
    const inNomad = await deps.clientRanks(name, context.signal).catch((error: unknown) => {
      if (error instanceof NomadError) return error;
      throw error;
    });
    if (!(inNomad instanceof NomadError)) return await rankBy(deps, context, spawn, inNomad);
    const nomadFailure = inNomad.code === "permission" ? "permission" : "unavailable";
    return { nomadFailure, ...(await rankBy(deps, context, spawn, [])) };
  } catch (error) {
    if (!(error instanceof PlacementError || error instanceof WasmPolicyError)) throw error;
    return { problems: [error.message], nodes: [] };
  } finally {
    await named.close();
  }
}

async function rankByFile(deps: RankingRouteDeps, context: PageContext, file: Buffer): Promise<PageRanking> {
  const read = readPolicy(file);
  if (!read.ok) return { problems: read.problems.map(typedProblemText), nodes: [] };
  const { problems, nodes } = await rankBy(deps, context, new JsonEvaluator(read.file), []);
  return { problems: [...read.file.warnings.map(typedProblemText), ...problems], nodes };
}

/** The visitor has typed the policy, so there is no file to speak of. */
function typedProblemText(problem: PolicyProblem): string {
  return problemText(problem).replace(/^the file| in the file$/, (words) => words.replace("file", "policy"));
}

async function rankBy(
  deps: RankingRouteDeps,
  { reader, nowMs, signal }: PageContext,
  spawn: Evaluator,
  inNomad: readonly ClientRank[],
): Promise<PageRanking> {
  const policies = { cluster: deps.clusterEvaluator, spawn };
  const nodes = await reader.list({ signal });
  const targets = await readTargets(deps, selectorsOf(policies), { nodes, signal }).catch(explainPermission);
  // Like `policy rank`, this ranks all nodes if Nomad is slow or cannot be read.
  const known = await deps.availability(AbortSignal.timeout(NOMAD_TIMEOUT_MS)).catch(() => []);
  const decision = await decideAmongAvailable({ nodes, policies, services: servicesOf(targets), nowMs }, known);
  const ranksById = new Map(inNomad.map(({ id, rank, isBorrowed }) => [id, { rank, isBorrowed }]));
  const ranks = new Map(nodes.map(({ name, state }) => [name, ranksById.get(state?.record.nomadNodeId ?? "")]));
  return {
    problems: [problemsOf(targets), decision.priceWarning ?? []].flat(),
    nodes: rankingRows(decision).map((row) => ({ rank: null, ...ranks.get(row.node), ...row })),
  };
}

/** The role `reader` sees none of the users' services. */
function explainPermission(error: unknown): never {
  if (!(error instanceof ConsulError) || error.fields.permission === undefined) throw error;
  throw new PlacementError(
    "invalid",
    `To rank the nodes by this policy, the Consul token needs the permission ${error.fields.permission}.`,
  );
}
