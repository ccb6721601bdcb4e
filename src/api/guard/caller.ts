/**
 * Authenticates the callers of calls that change something, and with --private-reads also of those that show jobs.
 * Loopback is not trusted for these, because every task on the host and every web page in a local browser can reach it.
 * Tokens never appear in messages or logs.
 */
import { timingSafeEqual, hash } from "node:crypto";
import { networkInterfaces } from "node:os";
import type { Logger } from "pino";
import type { NomadTokenCheck } from "../../agents/nomad/api.js";
import { isLoopback } from "../../runtime/loopback.js";
import { errorMessage } from "../../runtime/error-message.js";
import { UnavailableError } from "../messages/api-error.js";
import { NOMAD_REFUSALS, type NomadReaders } from "./nomad-readers.js";

export interface Caller {
  by: "certificate" | "bearer" | "nomad";
  /** The name is safe to log and store. It is a certificate identity, `bearer`, or the Nomad token's accessor ID. */
  name: string;
  /** If the caller sent a Nomad token, its workloads are started with that token. */
  nomadToken?: string;
}

export interface Credentials {
  /** The names in the verified client certificate. Empty without a certificate. */
  identities: readonly string[];
  /** The Authorization header, which should be `Bearer TOKEN`. */
  authorization?: string | undefined;
  /** The X-Nomad-Token header. */
  nomadToken?: string | undefined;
}

export type CallerErrorCode =
  | "unauthenticated" // The credentials are missing or not valid.
  | "denied"; // The caller is known but lacks the permission.

export class CallerError extends Error {
  override readonly name = "CallerError";
  constructor(
    readonly code: CallerErrorCode,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

export interface CallerGuardOptions {
  apiToken: string;
  nomadToken: NomadTokenCheck;
  /**
   * Only client certificates with one of these names may make changes. Being signed by the client CA is not enough,
   * because every node's certificate is.
   */
  allowed: readonly string[];
  /** Absent without --private-reads, so that every caller may read. */
  readers?: Pick<NomadReaders, "refusalOf"> | undefined;
  logger: Logger;
}

const CREDENTIALS_ADVICE =
  "use the API token in the sidecar's state directory (api.token), a Nomad token, or a client certificate that --tls-allow names";

/** Each method rejects with UnavailableError if Nomad cannot check a token. */
export class CallerGuard {
  constructor(private readonly options: CallerGuardOptions) {}

  /**
   * Authorizes a call, such as Probe, that changes nothing but makes the sidecar send packets. It admits any client on
   * this host and any client with a verified certificate. Other clients need an API token or a Nomad token. `address`
   * is the client's IP address. Rejects with CallerError.
   */
  async admitLocal(credentials: Credentials, address: string, signal?: AbortSignal): Promise<void> {
    if (credentials.identities.length === 0 && !isLocalAddress(address)) await this.admit(credentials, signal);
  }

  /**
   * Returns the reason why the caller may not see jobs and services, or undefined if it may. One valid credential is
   * enough.
   */
  async refusalToRead(credentials: Credentials, signal?: AbortSignal): Promise<string | undefined> {
    const { readers } = this.options;
    const { identities, authorization, nomadToken } = credentials;
    if (readers === undefined || identities.length > 0) return undefined;
    if (authorization !== undefined && this.#hasApiToken(authorization)) return undefined;
    if (nomadToken) return readers.refusalOf(nomadToken, signal).catch(rejectAsUnchecked);
    return authorization === undefined ? "the request has no credential" : "the API token is wrong";
  }

  /** Authorizes a call that shows jobs or services, or rejects with CallerError. */
  async admitReader(credentials: Credentials, signal?: AbortSignal): Promise<void> {
    const refusal = await this.refusalToRead(credentials, signal);
    if (refusal !== undefined) throw new CallerError("unauthenticated", refusal);
  }

  /**
   * Authenticates the caller of a call that changes something, or rejects with CallerError. A wrong API token is
   * refused even with a valid certificate.
   */
  async admit(credentials: Credentials, signal?: AbortSignal): Promise<Caller> {
    try {
      const caller = await this.#authenticate(credentials, signal);
      // A decision or a spawn shows where any service runs, and Nomad also knows a token that has no policy.
      await this.admitReader(credentials, signal);
      this.options.logger.debug({ by: caller.by, caller: caller.name }, "caller admitted");
      return caller;
    } catch (error) {
      this.options.logger.debug({ err: error }, "caller refused");
      throw error;
    }
  }

  async #authenticate({ identities, authorization, nomadToken }: Credentials, signal?: AbortSignal): Promise<Caller> {
    const own = nomadToken === undefined || nomadToken === "" ? {} : { nomadToken };
    if (authorization !== undefined) {
      if (!this.#hasApiToken(authorization))
        throw new CallerError("unauthenticated", `wrong API token: ${CREDENTIALS_ADVICE}`);
      return { by: "bearer", name: "bearer", ...own };
    }
    const allowedName = identities.find((name) => this.options.allowed.includes(name));
    if (allowedName !== undefined) return { by: "certificate", name: allowedName, ...own };
    if (own.nomadToken !== undefined) return this.#authenticateWithNomad(own.nomadToken, signal);
    if (identities.length > 0)
      throw new CallerError(
        "denied",
        `${identities.join(", ")} is not allowed to make changes: start the sidecar with --tls-allow and this name`,
      );
    throw new CallerError("unauthenticated", `this call needs credentials: ${CREDENTIALS_ADVICE}`);
  }

  #hasApiToken(authorization: string): boolean {
    const [, token = ""] = /^Bearer +(\S+)$/i.exec(authorization) ?? [];
    // The digests are compared because timingSafeEqual needs inputs of equal length.
    return timingSafeEqual(hash("sha256", token, "buffer"), hash("sha256", this.options.apiToken, "buffer"));
  }

  async #authenticateWithNomad(nomadToken: string, signal?: AbortSignal): Promise<Caller> {
    const result = await this.options.nomadToken(nomadToken, signal).catch(rejectAsUnchecked);
    if (result.known) return { by: "nomad", name: result.accessor, nomadToken };
    throw new CallerError("unauthenticated", `${NOMAD_REFUSALS[result.reason]}: ${CREDENTIALS_ADVICE}`);
  }
}

function rejectAsUnchecked(cause: unknown): never {
  throw new UnavailableError("unchecked-token", `cannot check the Nomad token: ${errorMessage(cause)}`, { cause });
}

function isLocalAddress(address: string): boolean {
  const bare = address.replace(/^::ffff:/, "");
  return (
    isLoopback(bare) || Object.values(networkInterfaces()).some((all = []) => all.some((own) => own.address === bare))
  );
}
