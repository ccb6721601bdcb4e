/** Defines and reads the flags for connecting to a sidecar: address, TLS and API token (docs/reference/api.md). */
import { Flags, type Interfaces } from "@oclif/core";
import { readPemFile } from "../../../base/node/pem.js";
import { readTokenFile } from "../../../base/node/read-file.js";
import { checkTokenFilePath, withDefaultLoopbackHost } from "../../../agents/settings.js";
import { parseHostAndPort, parseTokenSetting, SettingsError, trimAndUnquote } from "../../../base/node/setting-text.js";
import { omitUndefined } from "../../../base/omit-undefined.js";
import type { ClientTls } from "../../../api/client/client-tls.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { UsageError } from "../failure.js";
import { DEFAULT_SIDECAR_ADDRESS, isOtherHost, warnIfTokenLeavesHost } from "../other-host.js";
import { printWarning } from "../../terminal/wrap.js";

const helpGroup = "SIDECAR";

const fileFlag = (env: string, summary: string) => Flags.string({ summary, env, helpValue: "FILE", helpGroup });

export const sidecarFlags = {
  "grpc-addr": Flags.string({
    summary: "gRPC address of the sidecar.",
    env: "IBRL_GRPC_ADDR",
    default: DEFAULT_SIDECAR_ADDRESS,
    helpValue: "HOST:PORT",
    helpGroup,
  }),
  "tls-ca": fileFlag(
    "IBRL_TLS_CA",
    "CA certificates (PEM) for verifying the sidecar's certificate, if the sidecar uses mTLS.",
  ),
  "tls-cert": fileFlag("IBRL_TLS_CERT", "Client certificate (PEM) for mTLS."),
  "tls-key": fileFlag("IBRL_TLS_KEY", "Private key (PEM) of the client certificate."),
  "tls-server-name": Flags.string({
    summary:
      "Expected name in the sidecar's certificate: DNS name, address or SPIFFE URI. Default: the host of --grpc-addr.",
    env: "IBRL_TLS_SERVER_NAME",
    helpValue: "NAME",
    helpGroup,
  }),
  "api-token-file": fileFlag(
    "IBRL_API_TOKEN_FILE",
    "File with the sidecar's API token (api.token in its state directory). " +
      "Alternatively, set NOMAD_TOKEN to a Nomad token.",
  ),
};
export type SidecarFlags = Interfaces.InferredFlags<typeof sidecarFlags> & Pick<SidecarAddress, "approveCall">;

interface CallerTokens {
  apiToken?: string;
  nomadToken?: string;
}

export interface SidecarAddress {
  /** The address has the form HOST:PORT or [IPv6]:PORT. */
  address: string;
  /** The connection is unencrypted if this is undefined. */
  tls: ClientTls | undefined;
  /** PlainCommand adds this function if the user has named no sidecar (default-sidecar.ts). */
  approveCall?: CallOptions["approveCall"];
}

/** Returns the sidecar's address and TLS settings. Throws UsageError if the flags are invalid. */
export function sidecarFromFlags(flags: SidecarFlags): SidecarAddress {
  const address = withDefaultLoopbackHost(trimAndUnquote(flags["grpc-addr"]));
  if (!parseHostAndPort(address)?.port) {
    throw new UsageError(
      `--grpc-addr (IBRL_GRPC_ADDR): ${JSON.stringify(address)} is not HOST:PORT, such as 127.0.0.1:8000 or [::1]:8000`,
    );
  }
  return { address, tls: tlsFromFlags(flags), approveCall: flags.approveCall };
}

/** Returns the sidecar's address, TLS settings and authentication headers. Throws UsageError or SettingsError. */
export function callOptionsFromFlags(flags: SidecarFlags) {
  const { address, tls, approveCall, ...tokens } = sidecarAndTokensFromFlags(flags);
  return { address, tls, approveCall, headers: headersOf(tokens) };
}

/**
 * Returns the options of a call that only reads. Such a call may need no token, and the tokens in the environment are
 * often meant for other commands. So an unusable one is only a warning, and none leaves this host unencrypted. Throws
 * UsageError.
 */
export function readOptionsFromFlags(flags: SidecarFlags) {
  const sidecar = sidecarFromFlags(flags);
  const isExposed = sidecar.tls === undefined && isOtherHost(parseHostAndPort(sidecar.address)?.host ?? "");
  const tokens = isExposed
    ? {}
    : { ...usableTokens(() => callerTokens(flags, {})), ...usableTokens(() => callerTokens({})) };
  return { ...sidecar, headers: headersOf(tokens), quiet: true };
}

function usableTokens(read: () => CallerTokens): CallerTokens {
  try {
    return read();
  } catch (error) {
    if (!(error instanceof SettingsError)) throw error;
    printWarning(`reading without a token that cannot be used: ${error.message}`);
    return {};
  }
}

/** Warns on stderr of each token that would leave this host unencrypted. Throws UsageError or SettingsError. */
export function sidecarAndTokensFromFlags(flags: SidecarFlags): SidecarAddress & CallerTokens {
  const sidecar = sidecarFromFlags(flags);
  const tokens = callerTokens(flags);
  if (sidecar.tls === undefined) {
    const host = parseHostAndPort(sidecar.address)?.host ?? "";
    const advice = "Use mTLS (--tls-ca, --tls-cert and --tls-key) or an SSH tunnel.";
    if (tokens.apiToken !== undefined) warnIfTokenLeavesHost("the API token", host, advice);
    if (tokens.nomadToken !== undefined) warnIfTokenLeavesHost("NOMAD_TOKEN", host, advice);
  }
  return { ...sidecar, ...tokens };
}

function tlsFromFlags(flags: SidecarFlags): ClientTls | undefined {
  const { "tls-ca": ca, "tls-cert": cert, "tls-key": key, "tls-server-name": serverName } = flags;
  if (![ca, cert, key, serverName].some(Boolean)) return undefined;
  if ((cert === undefined) !== (key === undefined))
    throw new UsageError("--tls-cert and --tls-key must be used together");
  const pem = (name: "tls-ca" | "tls-cert" | "tls-key", what: Parameters<typeof readPemFile>[2]) =>
    flags[name] === undefined ? undefined : readPemFile(`--${name}`, flags[name], what);
  const tls: ClientTls = omitUndefined({
    ca: pem("tls-ca", "certificate"),
    cert: pem("tls-cert", "certificate"),
    key: pem("tls-key", "private key"),
    serverName,
  });
  try {
    // node:tls is loaded only here, because loading it takes half as long as a whole command.
    process.getBuiltinModule("node:tls").createSecureContext(tls);
  } catch (error) {
    throw new UsageError(
      "--tls-ca, --tls-cert and --tls-key: " +
        `these files cannot be used together (${(error as NodeJS.ErrnoException).code ?? "unknown error"})`,
    );
  }
  return tls;
}

/** Reads the tokens from --api-token-file and NOMAD_TOKEN, if given. Throws UsageError or SettingsError. */
export function callerTokens(flags: Partial<SidecarFlags>, env: NodeJS.ProcessEnv = process.env): CallerTokens {
  const path = flags["api-token-file"];
  const nomadToken = env["NOMAD_TOKEN"];
  return {
    ...(path && {
      apiToken:
        readTokenFile("--api-token-file", checkTokenFilePath("--api-token-file", path)) ??
        parseTokenSetting("--api-token-file", ""),
    }),
    ...(nomadToken && { nomadToken: parseTokenSetting("NOMAD_TOKEN", nomadToken) }),
  };
}

/** Returns the caller's tokens as gRPC metadata. */
function headersOf({ apiToken, nomadToken }: CallerTokens): Record<string, string> {
  return omitUndefined({ authorization: apiToken && `Bearer ${apiToken}`, "x-nomad-token": nomadToken });
}
