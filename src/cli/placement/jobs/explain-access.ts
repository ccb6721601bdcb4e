/** Names all that `cluster explain` needs at its first error, so that a job's owner asks the operator only once. */
import { AgentError } from "../../../agents/agent-error.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { CommandError } from "../../command/command-error.js";
import { type CommandFlags, describeFailure } from "../../command/failure.js";

export const NEEDED_ACCESS = [
  "To explain a job from a workstation, set CONSUL_HTTP_ADDR and NOMAD_ADDR. With ACLs, also set:",
  "  CONSUL_HTTP_TOKEN  A token with the ACL policy printed by `hypercore acl render --role reader`. " +
    "To see health checks and the service that the job should run near, " +
    "also add the ACL policy printed with `--role services`.",
  "  NOMAD_TOKEN        A token with node:read, and with list-jobs and read-job in the job's namespace.",
].join("\n");

const ONLY_NOMAD = "Only Nomad was read, so the output leaves out what IBRL does";

/** Returns a note if the error means that IBRL is not installed or not within reach, which leaves Nomad to read. */
export function onlyNomadNote(error: unknown, command: CommandFlags): string | undefined {
  if (!(error instanceof ApiError || error instanceof AgentError)) return undefined;
  if (error.code === "not-named") return `${ONLY_NOMAD}. If IBRL is installed, set CONSUL_HTTP_ADDR.`;
  const { message } = describeFailure(error, command);
  const advice = error instanceof ApiError ? "\nIf IBRL is installed, add --consul to read it from Consul." : "";
  if (error.code === "unreachable") return `${ONLY_NOMAD}: ${message.split("\n")[0]}${advice}`;
  return error.code === "permission" ? `${ONLY_NOMAD}: ${message}\n${NEEDED_ACCESS}` : undefined;
}

/** Extends the message of a missing connection or permission, and keeps its code. */
export function withNeededAccess(error: unknown, command: CommandFlags): unknown {
  if (!(error instanceof ApiError || error instanceof AgentError || error instanceof CommandError)) return error;
  if (error.code !== "unreachable" && error.code !== "permission") return error;
  return new CommandError(error.code, `${describeFailure(error, command).message}\n${NEEDED_ACCESS}`);
}
