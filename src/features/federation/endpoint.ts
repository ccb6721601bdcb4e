/**
 * The URL of `--beacon-endpoint`. With grpc and grpcs this node is a member of the federation there (federation.ts).
 * With http, https and tcp only reachability is checked: an answer below 500, or a connection.
 */
import { once } from "node:events";
import { createConnection } from "node:net";
import { childController } from "../../runtime/child-signal.js";
import type { Clock } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/health-log.js";
import { SettingsError } from "../../runtime/settings.js";

const SCHEMES = ["grpc:", "grpcs:", "http:", "https:", "tcp:"];
const CHECK_MS = 15_000;
const DEADLINE_MS = 5_000;

/** Undefined for an empty text, which is no network. Throws SettingsError. */
export function parseBeaconEndpoint(text: string): URL | undefined {
  if (text === "") return undefined;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url === undefined || !SCHEMES.includes(url.protocol) || url.hostname === "") {
    throw new SettingsError(
      "--beacon-endpoint",
      `${JSON.stringify(text)} is not a URL with ${SCHEMES.map((s) => `${s}//`).join(", ")}, such as grpc://beacon.example:8000`,
    );
  }
  if (url.port === "" && !url.protocol.startsWith("http")) {
    throw new SettingsError(
      "--beacon-endpoint",
      `${JSON.stringify(text)} has no port: ${url.protocol}// has no default one`,
    );
  }
  return url;
}

export function connectionTo({ state }: Pick<HealthLog, "state">): "connecting" | "connected" | "unreachable" {
  return state === "up" ? "connected" : state === "unknown" ? "connecting" : "unreachable";
}

/** For http, https and tcp: one check, and the time until the next one. */
export async function reachability(
  url: URL,
  clock: Pick<Clock, "sleep">,
  signal: AbortSignal,
  connected: () => void,
): Promise<void> {
  const reaching = childController(signal, DEADLINE_MS);
  try {
    await reach(url, reaching.signal);
  } finally {
    reaching.abort();
  }
  connected();
  await clock.sleep(CHECK_MS, signal);
}

async function reach(url: URL, signal: AbortSignal): Promise<void> {
  if (url.protocol === "http:" || url.protocol === "https:") {
    const response = await fetch(url, { signal, redirect: "manual" });
    await response.body?.cancel();
    if (response.status >= 500) throw new Error(`${url.origin} answers ${response.status}`);
    return;
  }
  const socket = createConnection({ host: url.hostname.replace(/^\[|\]$/g, ""), port: Number(url.port), signal });
  await once(socket, "connect");
  socket.destroy();
}
