/**
 * Decides how a command treats the default address of a sidecar if its user has named no sidecar. The install reserves
 * that port on a node, but on a workstation any program can have it. The decision is made at the first call, because some
 * commands work offline.
 */
import { once } from "node:events";
import { connect } from "node:net";
import { ApiError, apiErrorMessage } from "../../api/messages/api-error.js";
import { parseHostAndPort } from "../../base/node/setting-text.js";
import { devClusterRefusal, devClusterWarning, isOwnDevCluster, reachesDevCluster } from "./flags/dev-cluster.js";
import type { SourceFlags } from "./flags/flags.js";
import { findHostRole } from "./host-role.js";
import { agentHostOf } from "./other-host.js";
import { printNote, printWarning } from "../terminal/wrap.js";

const CONNECT_TIMEOUT_MS = 3_000;

/** A tunnel to the default address needs only a token. */
const CONSUL_VARIABLES = ["CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"];

export interface CommandNeeds {
  /** `automatic` if the command may turn to Consul by itself, `by-flag` if only with --consul. */
  usesConsul: "automatic" | "by-flag" | "never";
  /** True if the command may also turn to a Consul agent on this host, if no sidecar runs. */
  acceptsLocalAgent: boolean;
  changesCluster: boolean;
  /** How to run the command on a node. */
  taskAdvice: string;
}

type Rules = Pick<SourceFlags, "approveCall" | "fallsBackToConsul" | "usesConsulIfRefused">;

/** Returns the functions that complete the command's flags. They reject with ApiError or UsageError. */
export function defaultSidecarRules(flags: SourceFlags, needs: CommandNeeds, findRole = findHostRole): Rules {
  const { env } = process;
  const address = flags["grpc-addr"];
  const hasConsulFlag = needs.usesConsul !== "never";
  const hasConsulVariable = CONSUL_VARIABLES.some((name) => env[name]);

  const situation = memoized(async () => {
    const role = await findRole(env);
    if (role === "node" || role === "unknown" || !(await isOwnDevCluster(flags))) return role;
    if (needs.changesCluster) throw devClusterRefusal(address, hasConsulFlag);
    return "dev-cluster";
  });

  const warnOfDevCluster = memoized(() => printWarning(devClusterWarning(hasConsulFlag)));
  const warnOfWithheldToken = memoized(() =>
    printWarning(
      `NOMAD_TOKEN is not sent to ${address}, because no Consul agent confirms that this host is a node. ` +
        `To send it, add --grpc-addr ${address}.`,
    ),
  );

  const approveCall: Rules["approveCall"] = async (headers) => {
    const found = await situation();
    if (found === "node") return headers;
    if (found === "workstation" || found === "nomad-workstation") {
      const consulAdvice = found === "workstation" ? "add --consul" : "set CONSUL_HTTP_ADDR and add --consul";
      const lines = [
        `${apiErrorMessage("not-named", address)}. To use a sidecar, name it with --grpc-addr HOST:PORT.`,
        hasConsulFlag ? `To use Consul instead, ${consulAdvice}.` : needs.taskAdvice,
      ];
      throw new ApiError("not-named", address, lines.join("\n"));
    }
    const { "x-nomad-token": nomadToken, ...others } = headers;
    if (found === "dev-cluster") warnOfDevCluster();
    else if (nomadToken !== undefined) warnOfWithheldToken();
    return others;
  };
  if (needs.usesConsul !== "automatic") return { approveCall };

  const fallsBackToConsul = memoized(async () => {
    const found = await situation();
    if (found !== "node" && found !== "unknown") return found === "workstation";
    // For other commands, a sidecar that is down on a node stays an error.
    if (!needs.acceptsLocalAgent || !hasConsulVariable || !(await isRefused(address))) return false;
    const consulHost = agentHostOf(env, "CONSUL_HTTP_ADDR") ?? "CONSUL_HTTP_ADDR";
    printNote(`No sidecar runs at ${address}. Reading from Consul at ${consulHost}, as with --consul.`);
    return true;
  });
  // A node's own agent needs no variable. Beside `npm start`, the default address can belong to a real cluster instead.
  const usesConsulIfRefused = async () => hasConsulVariable || !(await reachesDevCluster(flags));
  return { approveCall, fallsBackToConsul, usesConsulIfRefused };
}

function memoized<T>(compute: () => T): () => T {
  let result: { value: T } | undefined;
  return () => (result ??= { value: compute() }).value;
}

async function isRefused(address: string): Promise<boolean> {
  const { host, port } = parseHostAndPort(address) ?? {};
  const socket = connect(Number(port), host);
  try {
    await once(socket, "connect", { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) });
    return false;
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "ECONNREFUSED";
  } finally {
    socket.destroy();
  }
}
