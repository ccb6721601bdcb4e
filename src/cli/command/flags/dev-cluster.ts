/**
 * A workstation can have two clusters: the real one at CONSUL_HTTP_ADDR, and the local one of `npm start` at the default
 * address of a sidecar. These functions keep the user from mistaking one for the other, and help with the
 * local one's token.
 */
import { basename, delimiter, dirname, relative } from "node:path";
import type { ApiError } from "../../../api/messages/api-error.js";
import { quoteForShell } from "../../../base/text/shell-word.js";
import { UsageError } from "../failure.js";
import { type SidecarFlags, sidecarFromFlags } from "./sidecar-flags.js";

/** Resolves with true if the sidecar of these flags belongs to the local cluster. The call carries no token. */
export async function reachesDevCluster(flags: SidecarFlags): Promise<boolean> {
  const { isDevCluster } = await import("../../../api/client/client.js");
  const { address, tls } = sidecarFromFlags(flags);
  return isDevCluster({ address, tls, quiet: true });
}

/** Works like reachesDevCluster, but calls the address only if a process of this user's local cluster was given it. */
export async function isOwnDevCluster(flags: SidecarFlags): Promise<boolean> {
  const { apiTokenFileAt } = await import("../../../dev/agents/api-token.js");
  return apiTokenFileAt(flags["grpc-addr"]) !== undefined && reachesDevCluster(flags);
}

export function devClusterWarning(hasConsulFlag: boolean): string {
  const advice = hasConsulFlag ? " To read that one, add --consul." : "";
  return `reading the local cluster of \`npm start\` or \`hypercore dev\`, and not the one of CONSUL_HTTP_ADDR.${advice}`;
}

export function devClusterRefusal(address: string, hasConsulFlag: boolean): UsageError {
  const lines = [
    "The local cluster of `npm start` or `hypercore dev` is running, but your variables name another one. Nothing was changed.",
    ...(hasConsulFlag ? ["To change the cluster of CONSUL_HTTP_ADDR, add --consul."] : []),
    `To change the local cluster, add --grpc-addr ${address}.`,
  ];
  return new UsageError(lines.join("\n"));
}

/**
 * If the local cluster has refused the command for lack of a token, returns the command line with that token. `words`
 * name the command, and `argv` is the rest of its line.
 */
export async function lineWithDevToken(
  { address }: ApiError,
  words: string,
  argv: readonly string[],
): Promise<string | undefined> {
  if (argv.some((word) => word.startsWith("--api-token-file"))) return undefined;
  const { apiTokenFileAt } = await import("../../../dev/agents/api-token.js");
  const file = apiTokenFileAt(address);
  return (
    file && [programAsTyped(), ...words.split(" "), "--api-token-file", file, ...argv].map(quoteForShell).join(" ")
  );
}

/** Node.js has made the path absolute. */
function programAsTyped(): string {
  const [, path = ""] = process.argv;
  if (process.env["PATH"]?.split(delimiter).includes(dirname(path))) return basename(path);
  const fromHere = relative(process.cwd(), path);
  return fromHere.includes("/") && !fromHere.startsWith("..") ? fromHere : path;
}
