/** Reads Consul's gossip keys from a file or a variable, and tests them on the local agent. No error quotes a key. */
import { connect } from "node:net";
import { readTextFile } from "../../../agents/read-file.js";
import { SettingsError } from "../../../agents/setting-text.js";
import type { ProbeEndpoint } from "../../../sidecar/probe/probe-settings.js";
import { decodeStreamAck, encodeStreamPing, type Keyring } from "./memberlist.js";

const KEY_BYTES = [16, 24, 32];
const KEY_TEST_TIMEOUT_MS = 5_000;
/** An ack on a stream has fewer than 100 bytes. */
const MAX_REPLY_BYTES = 4_096;

/** Returns no key if the user names neither a file nor a variable. Throws SettingsError. */
export function readKeyring(
  { file, variable }: { file?: string | undefined; variable?: string | undefined },
  env: Readonly<Record<string, string | undefined>>,
): Keyring {
  if (file !== undefined) return parseKeyring(readTextFile(file, "--gossip-key-file"), "--gossip-key-file");
  if (variable === undefined) return [];
  // The error leaves the name out, because a user might have typed the key in its place.
  if (!env[variable])
    throw new SettingsError("--gossip-key-env", "this variable is not set. Give the variable's name, not its value");
  return parseKeyring(env[variable], "--gossip-key-env");
}

/** The text is a key in base64, Consul's keyring (a JSON array), or its configuration in HCL or JSON. */
function parseKeyring(text: string, flag: string): Keyring {
  // The pattern matches strings too, so that a string with "//" or "/*" in it does not begin a comment.
  const code = text.replace(/("(?:[^"\\\n]|\\.)*")|#.*|\/\/.*|\/\*[^]*?\*\//g, "$1").trim();
  const quoted = code.startsWith("[") ? /"([^"]*)"/g : /(?<![\w.-])"?encrypt"?\s*[=:]\s*"([^"]*)"/g;
  const texts = /^[\w+/=]+$/.test(text.trim()) ? [text.trim()] : [...code.matchAll(quoted)].map(([, key = ""]) => key);
  const keys = texts.map((key) => Buffer.from(key.replaceAll("\\/", "/"), "base64"));
  if (keys.length > 0 && keys.every(({ length }) => KEY_BYTES.includes(length))) return keys;
  throw new SettingsError(
    flag,
    "found no gossip key. Expected the output of `consul keygen`, a Consul configuration with `encrypt`, " +
      "or the agent's file serf/local.keyring",
  );
}

/**
 * Sends one ping to an agent. It uses TCP, on which an agent also answers a wrong key, so that a firewall is not taken
 * for one. The agent logs a wrong key as an error.
 */
export function testKeyring(keys: Keyring, agent: ProbeEndpoint): Promise<"accepted" | "wrong" | "no-answer"> {
  return new Promise((resolve) => {
    let reply = Buffer.alloc(0);
    const socket = connect({ host: agent.address, port: agent.port, signal: AbortSignal.timeout(KEY_TEST_TIMEOUT_MS) });
    socket.write(encodeStreamPing(1, keys[0] as Uint8Array));
    socket.on("data", (bytes: Buffer) => {
      reply = Buffer.concat([reply, bytes]);
      if (reply.length > MAX_REPLY_BYTES) socket.destroy();
    });
    socket.on("error", () => {}); // The event `close` follows.
    socket.on("close", () =>
      resolve(reply.length === 0 ? "no-answer" : decodeStreamAck(reply, keys) === undefined ? "wrong" : "accepted"),
    );
  });
}
