/** Decodes what a Nomad client says about its servers in `GET /v1/agent/self`. What is malformed counts as unknown. */
import { isIP } from "node:net";
import * as json from "../../base/json/json-fields.js";

export interface ServerContact {
  /** The RPC addresses of the client's servers. Those given by name are left out. */
  servers?: { address: string; port: number }[];
  /** Present if the last heartbeat has expired. It is 0 if the client has never reached a server. */
  heartbeatOverdueMs?: number;
}

const DEFAULT_RPC_PORT = 4_647;
const MS_PER_UNIT: Readonly<Record<string, number>> = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 };

const clientStats = json.object({
  known: json.at("known_servers", json.stringOrEmpty),
  ageMs: json.at("last_heartbeat", json.mapped(json.stringOrEmpty, durationMs)),
  ttlMs: json.at("heartbeat_ttl", json.mapped(json.stringOrEmpty, durationMs)),
});
const configuredServers = ["Servers", "ServerJoin.RetryJoin"].map((path) =>
  json.lenient(json.property(path, json.validItems(json.string))),
);

export function serverContactOf(stats: json.JsonObject, config: json.JsonObject): ServerContact {
  const { known, ageMs, ttlMs } = clientStats.read(stats);
  // A client knows only the servers that it has reached.
  const given = known === "" ? configuredServers.flatMap((list) => list.read(config) ?? []) : known.split(",");
  const servers = [...new Set(given)].flatMap(parseEndpoint);
  return {
    ...(servers.length > 0 && { servers }),
    ...(ageMs > ttlMs && { heartbeatOverdueMs: ttlMs === 0 ? 0 : ageMs - ttlMs }),
  };
}

function parseEndpoint(given: string): { address: string; port: number }[] {
  const [, address = given, port = DEFAULT_RPC_PORT] = isIP(given) ? [] : (/^\[?(.*?)\]?:(\d+)$/.exec(given) ?? []);
  return isIP(address) !== 0 && Number(port) >= 1 && Number(port) <= 65_535 ? [{ address, port: Number(port) }] : [];
}

/** Reads a Go duration such as `1m2.5s`. */
function durationMs(text: string): number {
  const parts = [...text.matchAll(/([\d.]+)(ms|h|m|s)/g)];
  return parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (MS_PER_UNIT[unit] ?? 0), 0);
}
