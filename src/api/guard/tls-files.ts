/**
 * Loads the servers' certificate, key and client CA, and reloads them when another program (openssl, consul, a Vault
 * agent) replaces the files. Open connections keep their certificate. The three files are not written atomically, so an
 * invalid set is logged only if it is still there at the next check. The last valid set stays in use.
 */
import { X509Certificate } from "node:crypto";
import { createSecureContext, type Server, type TlsOptions } from "node:tls";
import type { Logger } from "pino";
import { readPemFile, rethrowAsSettingsError, statFingerprint } from "../../base/node/pem.js";
import type { Clock } from "../../runtime/clock.js";
import { errorMessage } from "../../runtime/error-message.js";
import { every } from "../../runtime/loops.js";

export interface TlsPaths {
  certFile: string;
  keyFile: string;
  clientCaFile: string;
}

const RELOAD_CHECK_INTERVAL_MS = 2_000;
/** The timeout closes a client that connects but never completes the TLS handshake. */
const HANDSHAKE_TIMEOUT_MS = 10_000;

type PemFiles = ReturnType<typeof readPemFiles>;

export class TlsFiles {
  readonly #servers = new Set<Server>();
  #pem: PemFiles;
  #loadedFingerprint: string;
  /** Set while the files on disk are invalid. */
  #reloadFailure: { stamp: string; isLogged: boolean } | undefined;

  /** Throws a SettingsError that names the invalid file. */
  constructor(
    private readonly paths: TlsPaths,
    private readonly logger: Logger,
  ) {
    this.#loadedFingerprint = fingerprintOf(paths);
    this.#pem = readPemFiles(paths);
    this.#logCertificate("serving mTLS");
  }

  /** Returns the options for creating a TLS server. Pass the server to `keepUpdated` so that it gets reloaded files. */
  get options(): TlsOptions {
    return {
      ...this.#pem,
      requestCert: true,
      rejectUnauthorized: true,
      minVersion: "TLSv1.2",
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    };
  }

  /** Returns the credentials for calls to other sidecars, which accept certificates of the same CA. */
  get client(): PemFiles {
    return this.#pem;
  }

  keepUpdated(server: Server): void {
    this.#servers.add(server);
  }

  run(clock: Clock, signal: AbortSignal): Promise<void> {
    return every(clock, RELOAD_CHECK_INTERVAL_MS, () => this.reloadIfChanged())(signal);
  }

  reloadIfChanged(): void {
    const stamp = fingerprintOf(this.paths);
    if (stamp === this.#loadedFingerprint) {
      this.#reloadFailure = undefined;
      return;
    }
    try {
      this.#pem = readPemFiles(this.paths);
      for (const server of this.#servers) server.setSecureContext({ ...this.#pem, minVersion: "TLSv1.2" });
      this.#loadedFingerprint = stamp;
      this.#reloadFailure = undefined;
      this.#logCertificate("using the new TLS files for new connections");
    } catch (error) {
      const isSameFailure = this.#reloadFailure?.stamp === stamp;
      if (isSameFailure && this.#reloadFailure?.isLogged !== true) {
        this.logger.error({ reason: errorMessage(error) }, "the new TLS files are not valid: still using the old ones");
      }
      this.#reloadFailure = { stamp, isLogged: isSameFailure };
    }
  }

  #logCertificate(message: string): void {
    const { subject, validTo, fingerprint256 } = new X509Certificate(this.#pem.cert);
    this.logger.info({ certFile: this.paths.certFile, subject, validTo, fingerprint256 }, message);
    if (Date.parse(validTo) < Date.now())
      this.logger.error(
        { certFile: this.paths.certFile, validTo },
        "the TLS certificate has expired: clients will reject it",
      );
  }
}

function fingerprintOf({ certFile, keyFile, clientCaFile }: TlsPaths): string {
  return statFingerprint([certFile, keyFile, clientCaFile]);
}

/** Throws SettingsError if a file cannot be read or the key does not match the certificate. */
function readPemFiles({ certFile, keyFile, clientCaFile }: TlsPaths) {
  const pem = {
    cert: readPemFile("--tls-cert-file", certFile, "certificate"),
    key: readPemFile("--tls-key-file", keyFile, "private key"),
    ca: readPemFile("--tls-client-ca-file", clientCaFile, "certificate"),
  };
  rethrowAsSettingsError("--tls-key-file", `${keyFile} is not the key of ${certFile}`, () => createSecureContext(pem));
  return pem;
}
