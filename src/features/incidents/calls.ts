/** Serves the stored incidents: as documents for commands, which verify them again, and as JSON for the web page. */
import type { KvEntry } from "../../agents/consul/api.js";
import { IncidentsDefinition } from "../../api/messages/service-definition.js";
import { grpcService } from "../../api/server/calls.js";
import type { FeatureCalls } from "../../api/server/feature-calls.js";
import { withoutJobs } from "../../api/server/hidden-jobs.js";
import {
  READ_METHODS,
  errorResponse,
  type HttpResponse,
  jsonResponse,
  type ReadRequest,
} from "../../api/server/http-route.js";
import { UnavailableError } from "../../api/messages/api-error.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import { DAY_MS } from "../../base/text/time-text.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { type IncidentQuery, isSelected, listingOf } from "./listing.js";
import { leaseKey, verifyLease } from "./store/documents.js";
import { type IncidentKv, IncidentStore } from "./store/incident-store.js";

export interface IncidentCallsDeps {
  consul: IncidentKv;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Returns undefined until the node has joined a cluster. */
  datacenter: () => string | undefined;
  isStarting: () => boolean;
}

/** All callers within this time share one read of Consul. */
const CACHE_TTL_MS = 1_000;
const READ_TIMEOUT_MS = 2_000;

export function incidentCalls(deps: IncidentCallsDeps): FeatureCalls {
  const reader = new Reader(deps);
  const service = grpcService(IncidentsDefinition, {
    List: async ({ since_ms: sinceMs, id }) => {
      const { entries, lease, problem = "" } = await reader.read();
      const query = { sinceMs: Number(sinceMs ?? 0), id: id || undefined };
      const selected = entries.filter(
        ({ signed }) => signed === undefined || isSelected(signed.record.incident, query),
      );
      const documents = [...selected, ...(lease ? [lease] : [])].map(({ key, value }) => ({ name: key, value }));
      return { documents, problem };
    },
  });
  const serve = async ({ query: parameters, hidesJobs }: ReadRequest): Promise<HttpResponse> => {
    const since = parameters.get("since") ?? String(deps.clock.nowMs() - DAY_MS);
    if (!/^\d{1,16}$/.test(since)) return errorResponse(400, "since must be a time in Unix milliseconds");
    const query: IncidentQuery = { sinceMs: Number(since), id: parameters.get("id") ?? undefined };
    const { entries, lease, problem, atMs } = await reader.read();
    const records = entries.flatMap(({ signed }) => signed ?? []);
    const holder = lease && verifyLease(lease.key, lease.value)?.record;
    const listing = { ...listingOf(records, holder, query, atMs), ...omitUndefined({ problem }) };
    return jsonResponse(200, hidesJobs ? withoutJobs(listing) : listing);
  };
  return {
    services: [service],
    routes: { "/incidents": { methods: READ_METHODS, access: "redacted", read: (_, request) => serve(request) } },
  };
}

/** Reads on demand. If Consul fails, it returns what it read last, together with the problem. */
class Reader {
  readonly #store: IncidentStore;
  #lease: KvEntry | undefined;
  #readAtMs = 0;
  #latest: { untilMs: number; problem: Promise<string | undefined> } | undefined;

  constructor(private readonly deps: IncidentCallsDeps) {
    this.#store = new IncidentStore(deps.consul);
  }

  async read() {
    const { clock, isStarting } = this.deps;
    if (isStarting()) throw new UnavailableError("starting");
    if (this.#latest === undefined || clock.monoMs() >= this.#latest.untilMs) {
      const latest = { untilMs: Infinity, problem: this.#refresh() };
      this.#latest = latest;
      await latest.problem;
      latest.untilMs = clock.monoMs() + CACHE_TTL_MS;
    }
    const problem = await this.#latest.problem;
    return { entries: this.#store.entries(), lease: this.#lease, atMs: this.#readAtMs, problem };
  }

  async #refresh(): Promise<string | undefined> {
    const { consul, clock } = this.deps;
    const datacenter = this.deps.datacenter();
    if (datacenter === undefined) return undefined;
    const options = { timeoutMs: READ_TIMEOUT_MS, consistency: "stale" } as const;
    try {
      const [{ value }] = await Promise.all([
        consul.kvGet(leaseKey(datacenter), options),
        this.#store.refresh(datacenter, options),
      ]);
      [this.#lease, this.#readAtMs] = [value ?? undefined, clock.nowMs()];
      return undefined;
    } catch (error) {
      return errorMessage(error);
    }
  }
}
