/**
 * Turns an error into an error code, a message with advice, and an exit code. Errors are matched by name and code,
 * and by their text only for a system error that a library quotes.
 */
import { type Command, Errors } from "@oclif/core";
import type { AgentError } from "../../agents/agent-error.js";
import { connectionAdvice } from "../../agents/consul/advice.js";
import type { ConsulError, ConsulErrorCode } from "../../agents/consul/api.js";
import type { ApiError, ApiErrorCode } from "../../api/messages/api-error.js";
import { shortageAdvice } from "../../beacon/diagnosis/causes/shortages.js";
import { DEFAULT_SIDECAR_ADDRESS, isWorkstation } from "./other-host.js";
import { printableLines } from "../terminal/printable.js";
import { taskAdvice } from "./task-advice.js";

export interface CommandFailure {
  code: string;
  message: string;
  exitCode: number;
}

/**
 * An error that is neither a usage error nor a failed verification exits with 1. Most commands set the exit code for a
 * failed verification themselves.
 */
export const EXIT = { usage: 2, verification: 3 } as const;

/** Reports wrong flags or arguments. The message should say what is expected. */
export class UsageError extends Errors.CLIError {
  constructor(message: string) {
    super(message, { exit: EXIT.usage });
  }
}

/**
 * The type gives access to a command's flag definitions, because the advice for an error must name only flags that the
 * command has.
 */
export type CommandFlags = Pick<typeof Command, "flags" | "baseFlags"> & Partial<Pick<typeof Command, "id" | "args">>;

/** Advice is a list of sentences, so that a command can leave out each sentence that names a flag which it lacks. */
const USE_CONSUL_ADVICE = "To read from Consul without a sidecar, add --consul.";
/** Without CONSUL_HTTP_ADDR, nothing tells a workstation from a node. */
const UNKNOWN_HOST_ADVICE = [
  "On a workstation, set CONSUL_HTTP_ADDR to Consul's address.",
  "On a node, start `hypercore sidecar`, or set --grpc-addr to a running one.",
  USE_CONSUL_ADVICE,
];
export const API_ADVICE: Partial<Record<ApiErrorCode, readonly string[]>> = {
  unreachable: ["Start one with `hypercore sidecar`, or set --grpc-addr to a running one.", USE_CONSUL_ADVICE],
  deadline: [USE_CONSUL_ADVICE],
  tls: ["Use --tls-ca, --tls-cert, --tls-key and --tls-server-name if the sidecar has mTLS, and only then."],
  denied: [
    "Set --api-token-file to the file api.token in the sidecar's state directory, or set NOMAD_TOKEN to a Nomad token.",
  ],
  private: [
    "Set NOMAD_TOKEN to a token that may list the jobs of every namespace.",
    "Or set --api-token-file to the file api.token in the sidecar's state directory.",
    "A token is sent to another host only with TLS.",
    "You can also add --consul, and set CONSUL_HTTP_TOKEN to a token of the role `reader`, or `operator` for a change.",
  ],
  starting: ["Try again in a few seconds."],
  "unchecked-token": [
    "Until Nomad is back, set --api-token-file to the file api.token in the sidecar's state directory.",
    USE_CONSUL_ADVICE,
  ],
  busy: ["Try again in a second."],
  protocol: [
    "Another program may have this port.",
    "Set --grpc-addr (IBRL_GRPC_ADDR) to the sidecar's gRPC address, its IBRL_GRPC_BIND_ADDR, not to its HTTP port.",
  ],
  unimplemented: ["--grpc-addr must be the gRPC address of a sidecar."],
};
/** The advice for the Consul errors that are not about the connection. connectionAdvice() covers the others. */
export const CONSUL_ADVICE: Partial<Record<ConsulErrorCode, readonly string[]>> = {
  timeout: ["The agent is overloaded or cannot reach its servers. Try again later, or check CONSUL_HTTP_ADDR."],
  permission: [
    "Set CONSUL_HTTP_TOKEN or CONSUL_HTTP_TOKEN_FILE to a token with this permission.",
    "`hypercore acl render --role reader` prints the policy for reading, and `hypercore acl render --help` has the other roles.",
  ],
  "no-leader": [
    "Consul has no leader at the moment. Try again when its servers have elected one.",
    "If that takes more than a minute, look at the servers, and at their disks, which may be full.",
  ],
};

const OTHER_COMMAND = /`hypercore [^`]*`/g;

export function describeFailure(error: unknown, command: CommandFlags): CommandFailure {
  if (!(error instanceof Error)) return { code: "error", message: printableLines(String(error)), exitCode: 1 };
  const exitCode = exitCodeOf(error);
  const code = exitCode === EXIT.usage ? "usage" : (codeOf(error) ?? "error");
  const knownFlags = { ...command.baseFlags, ...command.flags };
  const shortage = code === "unreachable" ? shortageAdvice(error.message) : undefined;
  const advice = (shortage ? [shortage] : (workstationAdvice(error, command) ?? adviceOf(error))).filter((sentence) =>
    [...sentence.replace(OTHER_COMMAND, "").matchAll(/--([a-z-]+)/g)].every(([, flag = ""]) => flag in knownFlags),
  );
  // oclif begins some lines with a tab.
  return {
    code,
    exitCode,
    message: printableLines(
      [error.message.replaceAll("\n\t", "\n  "), advice.join(" ")].filter((line) => line !== "").join("\n"),
    ),
  };
}

/** Matches errors by name and not by class, so that the gRPC and Consul clients need not be imported. */
function exitCodeOf(error: Error): number {
  if (error instanceof Errors.CLIError) return error.oclif.exit ?? 1;
  if (error.name === "MergeError" && codeOf(error) === "unverified") return EXIT.verification;
  return error.name === "SettingsError" ? EXIT.usage : 1;
}

/**
 * Matches errors by name and not by class, because importing the classes would load the gRPC and Consul clients in
 * every command.
 */
function adviceOf(error: Error): readonly string[] {
  const code = codeOf(error);
  if (error.name === "ApiError") return API_ADVICE[code as ApiErrorCode] ?? [];
  const proxyAdvice = (error as Partial<AgentError>).fields?.proxyAdvice;
  if (error.name !== "ConsulError") return proxyAdvice === undefined ? [] : [proxyAdvice];
  const advice = connectionAdvice(error as ConsulError)?.text ?? proxyAdvice;
  return advice === undefined ? (CONSUL_ADVICE[code as ConsulErrorCode] ?? []) : [advice];
}

/** A workstation is not meant to have a sidecar or a key, so its user is sent to Consul or to a node. */
function workstationAdvice(error: Error, command: CommandFlags): string[] | undefined {
  const code = codeOf(error);
  if (code === "no-identity" && isWorkstation()) return [taskAdviceFor(command)];
  const lacksSidecar =
    error.name === "ApiError" && code === "unreachable" && (error as ApiError).address === DEFAULT_SIDECAR_ADDRESS;
  const canReadConsul = "consul" in { ...command.baseFlags, ...command.flags };
  return lacksSidecar && canReadConsul && !process.env["CONSUL_HTTP_ADDR"] ? UNKNOWN_HOST_ADVICE : undefined;
}

export function taskAdviceFor({ id = "", args = {} }: CommandFlags): string {
  return taskAdvice(
    id.replaceAll(":", " "),
    Object.values(args).some(({ required }) => required),
  );
}

function codeOf(error: Error): string | undefined {
  return "code" in error && typeof error.code === "string" ? error.code : undefined;
}
