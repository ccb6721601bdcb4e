/** Decodes what a Nomad client says about its servers in `GET /v1/agent/self`. What is malformed counts as unknown. */
import { isIP } from "node:net";
import type { JsonObject } from "../../beacon/json/json-fields.js";

export interface ServerContact {
  /** These are the RPC addresses of the client's servers. Those given by name are left out. */
  servers?: { address: string; port: number }[];
  /** The field is present if the last heartbeat has expired. It is 0 if the client has never reached a server. */
  heartbeatOverdueMs?: number;
}

const DEFAULT_RPC_PORT = 4_647;
const MS_PER_UNIT: Readonly<Record<string, number>> = { h: 3_600_000, m: 60_000, s: 1_000, ms: 1 };

export function serverContactOf(stats: JsonObject, config: JsonObject): ServerContact {
  const known = typeof stats["known_servers"] === "string" ? stats["known_servers"].split(",").filter(Boolean) : [];
  // A client knows only the servers that it has reached.
  const configured = [config["Servers"], (config["ServerJoin"] as JsonObject | null | undefined)?.["RetryJoin"]].flat();
  const servers = [...new Set(known.length > 0 ? known : configured)].flatMap(parseEndpoint);
  const [ageMs, ttlMs] = [durationMs(stats["last_heartbeat"]), durationMs(stats["heartbeat_ttl"])];
  return {
    ...(servers.length > 0 && { servers }),
    ...(ageMs > ttlMs && { heartbeatOverdueMs: ttlMs === 0 ? 0 : ageMs - ttlMs }),
  };
}

function parseEndpoint(given: unknown): { address: string; port: number }[] {
  if (typeof given !== "string") return [];
  const [, address = given, port = DEFAULT_RPC_PORT] = isIP(given) ? [] : (/^\[?(.*?)\]?:(\d+)$/.exec(given) ?? []);
  return isIP(address) !== 0 && Number(port) >= 1 && Number(port) <= 65_535 ? [{ address, port: Number(port) }] : [];
}

/** Reads a Go duration such as `1m2.5s`. */
function durationMs(text: unknown): number {
  const parts = typeof text === "string" ? [...text.matchAll(/([\d.]+)(ms|h|m|s)/g)] : [];
  return parts.reduce((sum, [, count, unit = ""]) => sum + Number(count) * (MS_PER_UNIT[unit] ?? 0), 0);
}
