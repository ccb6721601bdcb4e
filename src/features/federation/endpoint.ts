/**
 * Handles the URL of `--beacon-endpoint`. With grpc and grpcs, this node joins the federation there (member.ts). With
 * http, https and tcp, it only checks for a response below 500 or an accepted connection.
 */
import { once } from "node:events";
import { createConnection } from "node:net";
import { childController } from "../../runtime/child-signal.js";
import type { Clock } from "../../runtime/clock.js";
import type { HealthLog } from "../../runtime/telemetry/health-log.js";
import { SettingsError } from "../../runtime/settings/settings.js";

const SCHEMES = ["grpc:", "grpcs:", "http:", "https:", "tcp:"];
const CHECK_INTERVAL_MS = 15_000;
const CHECK_TIMEOUT_MS = 5_000;

/** Returns undefined for an empty text, which means no federation. Throws SettingsError. */
export function parseBeaconEndpoint(text: string): URL | undefined {
  if (text === "") return undefined;
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url === undefined || !SCHEMES.includes(url.protocol) || url.hostname === "") {
    throw new SettingsError(
      "--beacon-endpoint",
      `${JSON.stringify(text)} is not a URL with ${SCHEMES.map((s) => `${s}//`).join(", ")}, such as grpc://beacon.example:8010`,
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

export function connectionState({ state }: Pick<HealthLog, "state">): "connecting" | "connected" | "unreachable" {
  return state === "up" ? "connected" : state === "unknown" ? "connecting" : "unreachable";
}

/** Checks an http, https or tcp endpoint once, then waits until the next check is due. Rejects if it is unreachable. */
export async function checkReachability(
  url: URL,
  clock: Pick<Clock, "sleep">,
  signal: AbortSignal,
  connected: () => void,
): Promise<void> {
  const reaching = childController(signal, CHECK_TIMEOUT_MS);
  try {
    await connectOnce(url, reaching.signal);
  } finally {
    reaching.abort();
  }
  connected();
  await clock.sleep(CHECK_INTERVAL_MS, signal);
}

async function connectOnce(url: URL, signal: AbortSignal): Promise<void> {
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
