/** Serves the zones' history: one day's document for commands, which verify it again, and a chart for the web UI. */
import pLimit from "p-limit";
import type { ConsulApi, KvEntry } from "../../agents/consul/api.js";
import { rejectIfFilteredByAcl } from "../../agents/consul/complete-read.js";
import { UnavailableError } from "../../api/messages/api-error.js";
import { ZoneHistoryDefinition } from "../../api/messages/service-definition.js";
import { CallError, grpcService } from "../../api/server/calls.js";
import type { FeatureCalls } from "../../api/server/feature-calls.js";
import { errorResponse, type HttpResponse, jsonResponse, READ_METHODS } from "../../api/server/http-route.js";
import { MAX_TIME_MS } from "../../base/fields.js";
import { DAY_MS } from "../../base/text/time-text.js";
import { zonePairOf } from "../../beacon/quality/zones/zone-links.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { type ServedZoneChart, zoneChartOf } from "./chart.js";
import { dayKey, historyPrefix, isDayKey, MAX_DAY_BYTES, type SignedDay, verifyDay } from "./day.js";

export interface ZoneHistoryCallsDeps {
  consul: Pick<ConsulApi, "kvKeys" | "kvList">;
  clock: Pick<Clock, "nowMs" | "monoMs">;
  /** Returns undefined until the node has joined a cluster. */
  datacenter: () => string | undefined;
  isStarting: () => boolean;
}

/** All callers within this time share one read of Consul. */
const CACHE_TTL_MS = 2_000;
const READ_TIMEOUT_MS = 3_000;

export function zoneHistoryCalls(deps: ZoneHistoryCallsDeps): FeatureCalls {
  const reader = new Reader(deps);
  const service = grpcService(ZoneHistoryDefinition, {
    GetDay: async ({ at_ms: at }) => {
      const atMs = Number(at ?? 0);
      if (atMs > MAX_TIME_MS) throw new CallError("at_ms must be a time in Unix milliseconds");
      const { entries, problem = "" } = await reader.read();
      const ofDay = entries.filter(({ key }) => key === dayKey(deps.datacenter() ?? "", atMs));
      return { documents: ofDay.map(({ key, value }) => ({ name: key, value })), problem };
    },
  });
  const serve = async (query: URLSearchParams): Promise<HttpResponse> => {
    const nowMs = deps.clock.nowMs();
    const [since, until] = [query.get("since") ?? String(nowMs - DAY_MS), query.get("until") ?? String(nowMs)];
    if (![since, until].every((ms) => /^\d{1,16}$/.test(ms)))
      return errorResponse(400, "since and until must be times in Unix milliseconds");
    const [zone, peer] = [query.get("zone"), query.get("peer")];
    const chosen = zone === null ? undefined : zonePairOf(zone || undefined, (peer ?? zone) || undefined);
    const { entries, problem } = await reader.read();
    const days = entries.flatMap(({ day }) => day ?? []);
    return jsonResponse(200, {
      ...zoneChartOf(days, { sinceMs: Number(since), untilMs: Number(until) }, chosen),
      invalidDates: entries.filter(({ day }) => day === undefined).map(({ key }) => key.slice(-10)),
      problem,
    } satisfies ServedZoneChart);
  };
  return {
    services: [service],
    routes: { "/page/zones": { methods: READ_METHODS, access: "public", read: (_, { query }) => serve(query) } },
  };
}

/** Reads on demand, and only after a change. If Consul fails, it returns what it read last, with the problem. */
class Reader {
  #entries: (KvEntry & { day: SignedDay | undefined })[] = [];
  #index: string | undefined;
  #problem: string | undefined;
  #triedAtMs = Number.NEGATIVE_INFINITY;
  readonly #mutex = pLimit(1);

  constructor(private readonly deps: ZoneHistoryCallsDeps) {}

  read() {
    const { clock, isStarting } = this.deps;
    if (isStarting()) throw new UnavailableError("starting");
    return this.#mutex(async () => {
      if (clock.monoMs() - this.#triedAtMs >= CACHE_TTL_MS) {
        this.#problem = await this.#refresh().then(() => undefined, errorMessage);
        this.#triedAtMs = clock.monoMs();
      }
      return { entries: this.#entries, problem: this.#problem };
    });
  }

  async #refresh(): Promise<void> {
    const [{ consul }, datacenter] = [this.deps, this.deps.datacenter()];
    if (datacenter === undefined) return;
    const prefix = historyPrefix(datacenter);
    const options = { timeoutMs: READ_TIMEOUT_MS, consistency: "stale" } as const;
    const { index } = await consul.kvKeys(prefix, options);
    if (index === this.#index) return;
    const listing = consul.kvList(prefix, { ...options, maxValueBytes: MAX_DAY_BYTES, only: isDayKey });
    const read = await rejectIfFilteredByAcl(listing, "kv.list", "key:read");
    this.#entries = read.value.map((entry) => ({ ...entry, day: verifyDay(entry.key, entry.value) }));
    this.#index = read.index;
  }
}
