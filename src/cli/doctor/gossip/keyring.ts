/** Reads Consul's gossip keys from a file or a variable, and tests them on an agent. No error quotes a key. */
import { connect } from "node:net";
import { readTextFile } from "../../../base/node/read-file.js";
import { SettingsError } from "../../../base/node/setting-text.js";
import type { ProbeEndpoint } from "../../../sidecar/probe/probe-settings.js";
import { decodeStreamAck, encodeStreamPing, type Keyring } from "./memberlist.js";
import * as json from "../../../base/json/json-fields.js";

const KEY_BYTES = [16, 24, 32];
const MAX_TEXT_LENGTH = 256_000;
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

/** The text is a key in base64, a line `NAME=KEY`, Consul's keyring, or its configuration in HCL or JSON. */
function parseKeyring(text: string, flag: string): Keyring {
  if (text.length > MAX_TEXT_LENGTH) throw new SettingsError(flag, "is too large for a key or a configuration");
  const keys = (keyringFile.read(text) ?? json.parse(text, keysInConfig) ?? candidatesInText(text))
    .flatMap((key) => (/^[\w+/]+=*$/.test(key) ? [Buffer.from(key, "base64")] : []))
    .filter(({ length }) => KEY_BYTES.includes(length));
  if (keys.length > 0) return keys;
  throw new SettingsError(
    flag,
    "found no gossip key. Expected the output of `consul keygen`, a Consul configuration with `encrypt`, " +
      "or the agent's file serf/local.keyring",
  );
}

const keyringFile = json.lenient(json.jsonString(json.validItems(json.string)));
/** Consul ignores the case of a setting's name. */
const keysInConfig = json.mapped(json.mapOf(json.stringOrEmpty), (settings) =>
  [...settings].flatMap(([name, value]) => (name.toLowerCase() === "encrypt" ? value : [])),
);

/** Of several settings `encrypt`, Consul uses the last, so that one comes first. */
function candidatesInText(text: string): string[] {
  // The pattern matches strings and bare keys too, so that a "//" in them does not begin a comment.
  const code = text.replace(/("(?:[^"\\\n]|\\.)*"?|[\w+/]{22,})|#.*|\/\/.*|\/\*[^]*?(?:\*\/|$)/g, "$1");
  const settings = [...code.matchAll(/(?<![\w.-])"?encrypt"?\s*[=:]\s*(?:"|<<-?\w+\s+)([\w+/=]+)/gi)];
  const lines = [...code.matchAll(/^[ \t]*(?:export )?(?:[A-Z_]+=)?["']?([\w+/]{22,}=*)["']?[ \t]*$/gm)];
  return (settings.length > 0 ? settings.reverse() : lines).map(([, key = ""]) => key);
}

/**
 * Sends one ping to an agent. It uses TCP, on which an agent also answers a wrong key, so that a firewall is not taken
 * for one. The agent logs a wrong key as an error.
 */
export function testKeyring(keys: Keyring, agent: ProbeEndpoint): Promise<"accepted" | "wrong" | "no-answer"> {
  return new Promise((resolve) => {
    let reply = Buffer.alloc(0);
    const socket = connect({ host: agent.address, port: agent.port, signal: AbortSignal.timeout(KEY_TEST_TIMEOUT_MS) });
    socket.write(encodeStreamPing(1, keys[0]));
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
