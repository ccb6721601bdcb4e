/** Runs a command in a task, over the WebSocket that `nomad alloc exec` uses. */
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { WebSocket } from "ws";
import * as json from "../../../base/json/json-fields.js";
import { connectionPool } from "../../proxy.js";
import { displayAddress } from "../../settings.js";
import { tlsOptions } from "../../tls.js";
import { NomadError } from "../call.js";
import type { NomadSettings } from "../settings.js";

const CHUNK_BYTES = 64 * 1024;
/** The input shares a connection with the client's heartbeats. This time per chunk limits the input to 6.5 MB/s. */
const CHUNK_INTERVAL_MS = 10;
/** The command fails if no chunk could be sent, and no result has come, for this long. */
const IDLE_TIMEOUT_MS = 60_000;

export interface TaskCommand {
  allocationId: string;
  task: string;
  command: readonly string[];
  input?: Buffer | undefined;
}

export interface TaskResult {
  exitCode: number;
  stderr: string;
}

const frame = json.object({
  stderr: json.at("stderr.data", json.optional(json.bytes)),
  hasExited: json.at("exited", json.equals(true)),
  exitCode: json.at("result.exit_code", json.withDefault(json.signedNumber, 0)),
});

/** Before 2.0.3, Nomad answers 400 if a proxy has dropped the header Upgrade. The other statuses are a proxy's own. */
const UPGRADE_REFUSALS = new Set([400, 403, 405, 426, 501]);
/** Later versions answer 500 with such a text, and also do so in FIPS mode. A proxy's page of HTML does not match. */
const REFUSAL_TEXT = /^[\w ]*websocket[\w .:-]*/i;

/**
 * The returned function rejects with NomadError if the command cannot be started, or the connection is lost. The code
 * is `rejected` if the address opens no WebSockets.
 */
export function taskExecutor(settings: NomadSettings) {
  return async ({ input = Buffer.alloc(0), ...command }: TaskCommand): Promise<TaskResult> => {
    const socket = openSocket(settings, command);
    const idle = setTimeout(() => socket.emit("error", new Error("Nomad does not answer")), IDLE_TIMEOUT_MS);
    try {
      // A failure to send also closes the socket, and the result then has Nomad's reason.
      sendInput(socket, input, () => idle.refresh()).catch(() => {});
      return await readResult(socket, displayAddress(settings.address));
    } catch (cause) {
      if (cause instanceof NomadError) throw cause;
      throw new NomadError("server", "exec", `alloc exec: ${(cause as Error).message}`, {}, { cause });
    } finally {
      clearTimeout(idle);
      socket.terminate();
    }
  };
}

function openSocket(settings: NomadSettings, { allocationId, task, command }: TaskCommand): WebSocket {
  const { address, tls, token, basicAuth, region, namespace } = settings;
  const query = new URLSearchParams({
    task,
    command: JSON.stringify(command),
    tty: "false",
    ...(region !== null && { region }),
    ...(namespace !== null && { namespace }),
  });
  const origin = address.socketPath === null ? displayAddress(address) : `ws+unix://${address.socketPath}:`;
  return new WebSocket(`${origin}/v1/client/allocation/${allocationId}/exec?${query.toString()}`, {
    agent: connectionPool(address, address.secure ? tlsOptions(tls, "NOMAD") : {}),
    perMessageDeflate: false,
    ...(basicAuth !== null && { auth: basicAuth }),
    headers: token === null ? {} : { "x-nomad-token": token },
  });
}

async function sendInput(socket: WebSocket, input: Buffer, onSent: () => void): Promise<void> {
  const send = promisify((stdin: object, done: (error?: Error) => void) =>
    socket.send(JSON.stringify({ stdin }), done),
  );
  await once(socket, "open");
  for (let offset = 0; offset < input.length; offset += CHUNK_BYTES) {
    const data = input.toString("base64", offset, offset + CHUNK_BYTES);
    await Promise.all([send({ data }), sleep(CHUNK_INTERVAL_MS)]);
    onSent();
  }
  await send({ close: true });
}

function readResult(socket: WebSocket, address: string): Promise<TaskResult> {
  let stderr = "";
  return new Promise((resolve, reject) => {
    socket.on("error", reject);
    socket.on("unexpected-response", (_, response) => void upgradeError(response, address).then(reject, reject));
    socket.on("close", (_, reason) => reject(new Error(reason.toString() || "the connection was closed")));
    socket.on("message", (data: Buffer) => {
      const message = json.parse(data, frame);
      stderr += Buffer.from(message?.stderr ?? []).toString();
      if (message?.hasExited === true) resolve({ exitCode: message.exitCode, stderr: stderr.trim() });
    });
  });
}

async function upgradeError(response: IncomingMessage, address: string): Promise<NomadError> {
  const { statusCode: status = 0 } = response;
  const reason = status === 500 ? REFUSAL_TEXT.exec(await text(response))?.[0] : undefined;
  const problem = `alloc exec: ${address} answered ${status} instead of opening a WebSocket${reason ? ` (${reason})` : ""}`;
  const isRefusal = UPGRADE_REFUSALS.has(status) || reason !== undefined;
  return new NomadError(isRefusal ? "rejected" : "server", "exec", problem, { status });
}
