/**
 * Connects a member node to a federation server. The client streams the member's signed statements and fetches the list
 * of nodes, which the caller must verify.
 */
import { type ClientDuplexStream, Metadata, type ServiceError, status } from "@grpc/grpc-js";
import { readPemFile } from "../../base/node/pem.js";
import { omitUndefined } from "../../base/omit-undefined.js";
import type { ibrl } from "../../proto/messages.js";
import type { MemberStatement } from "./record.js";
import type { ClientTls } from "../../api/client/client-tls.js";
import { GrpcConnection } from "../../api/client/grpc-call.js";
import { BeaconNetworkDefinition } from "../../api/messages/service-definition.js";

type TlsPaths = Record<"caFile" | "certFile" | "keyFile", string>;
type StatementMessage = ibrl.v1.NetworkStatement.$Properties;
type ResponseMessage = ibrl.v1.NetworkAnswer.$Properties;

/** A list of 10,000 nodes with their Merkle proofs has about 10 MB. */
const MAX_RESPONSE_BYTES = 32 * 1024 * 1024;
const RESPONSE_TIMEOUT_MS = 10_000;

/** With these statuses the server refuses the member, and a retry does not help. */
const PERMANENT_FAILURES: ReadonlySet<status> = new Set([
  status.PERMISSION_DENIED,
  status.UNAUTHENTICATED,
  status.UNIMPLEMENTED,
]);

class FederationError extends Error {
  override readonly name = "FederationError";
  constructor(
    readonly code: string,
    readonly transient: boolean,
    message: string,
  ) {
    super(message);
  }
}

/**
 * Connects to a grpc or grpcs URL. The TLS files are read for each connection, so that renewed certificates take
 * effect. Throws if one of them is unusable.
 */
export function connectFederation(url: URL, files: TlsPaths, signal: AbortSignal): FederationClient {
  const tls = readTlsFiles(files);
  return new FederationClient(url.host, url.protocol === "grpcs:" ? tls : undefined, signal);
}

export function readTlsFiles({ caFile, certFile, keyFile }: TlsPaths): ClientTls {
  const ca = caFile === "" ? undefined : readPemFile("--beacon-ca-file", caFile, "certificate");
  const cert = certFile === "" ? undefined : readPemFile("--beacon-cert-file", certFile, "certificate");
  const key = keyFile === "" ? undefined : readPemFile("--beacon-key-file", keyFile, "private key");
  return omitUndefined({ ca, cert, key });
}

export interface FederationListing {
  sealedRoot: Uint8Array;
  nodes: readonly (MemberStatement & { index: number; proof: readonly Uint8Array[] })[];
}

/** The client is one gRPC connection with one Heartbeat stream. Once the stream has ended, send() always rejects. */
export class FederationClient extends GrpcConnection {
  readonly #stream: ClientDuplexStream<StatementMessage, ResponseMessage>;
  #pendingSend: { resolve: (response: ResponseMessage) => void; reject: (error: Error) => void } | undefined;
  #endError: Error | undefined;

  /** Throws OpenSSL's error if a certificate and its key do not match. */
  constructor(
    address: string,
    tls: ClientTls | undefined,
    private readonly signal: AbortSignal,
  ) {
    super({ address, tls }, MAX_RESPONSE_BYTES);
    const { path, requestSerialize, responseDeserialize } = BeaconNetworkDefinition.Heartbeat;
    this.#stream = this.client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, new Metadata());
    this.#stream.on("data", (response: ResponseMessage) => {
      this.#pendingSend?.resolve(response);
      this.#pendingSend = undefined;
    });
    this.#stream.on("error", (error: ServiceError) => this.#endStream(toFederationError(error)));
    this.#stream.on("end", () =>
      this.#endStream(new FederationError("ended", true, "the federation ended the stream")),
    );
  }

  /**
   * Sends a signed statement and resolves with the nonce for the next statement. An empty statement only requests a
   * nonce. Rejects with FederationError.
   */
  async send(statement: StatementMessage): Promise<Uint8Array> {
    const timer = setTimeout(
      () => this.#endStream(new FederationError("timeout", true, "the federation did not answer within 10 s")),
      RESPONSE_TIMEOUT_MS,
    );
    const abort = () => this.#endStream(new FederationError("aborted", true, "stopping"));
    this.signal.addEventListener("abort", abort, { once: true });
    try {
      const { nonce } = await new Promise<ResponseMessage>((resolve, reject) => {
        if (this.#endError !== undefined) return reject(this.#endError);
        if (this.signal.aborted) return reject(new FederationError("aborted", true, "stopping"));
        this.#pendingSend = { resolve, reject };
        this.#stream.write(statement);
      });
      return nonce ?? new Uint8Array();
    } finally {
      clearTimeout(timer);
      this.signal.removeEventListener("abort", abort);
    }
  }

  async list(): Promise<FederationListing> {
    const deadlineMs = Date.now() + RESPONSE_TIMEOUT_MS;
    const { sealed_root, nodes } = await this.call(BeaconNetworkDefinition.ListNodes, {}, deadlineMs);
    const empty = new Uint8Array();
    return {
      sealedRoot: sealed_root ?? empty,
      nodes: (nodes ?? []).map((node) => ({
        sealedBeacon: node.sealed_beacon ?? empty,
        sealedAttestation: node.sealed_attestation ?? empty,
        index: node.index ?? 0,
        proof: node.proof ?? [],
      })),
    };
  }

  override close(): void {
    this.#stream.cancel();
    super.close();
  }

  protected override async failure(error: ServiceError): Promise<Error> {
    return toFederationError(error);
  }

  #endStream(error: Error): void {
    this.#endError ??= error;
    this.#pendingSend?.reject(this.#endError);
    this.#pendingSend = undefined;
  }
}

function toFederationError({ code, details, message }: ServiceError): FederationError {
  return new FederationError(status[code] ?? String(code), !PERMANENT_FAILURES.has(code), details || message);
}
