/** What answers a call (messages/service-definition.ts), and the gRPC status of each way to fail. */
import { Metadata, status, type StatusObject } from "@grpc/grpc-js";
import { AgentError } from "../../agents/agent-error.js";
import { ConsulError } from "../../agents/consul/api.js";
import { WasmPolicyError } from "../../policy/wasm/wasm-host.js";
import { PolicyQueryError } from "../../features/placement/choose/policy-queries.js";
import { PlacementError } from "../../features/placement/placement-error.js";
import type { WorkloadCall } from "../../features/placement/workloads.js";
import { AttestError } from "../../sidecar/view/attestor.js";
import { ProofCheckError } from "../../features/run-records/proof-checks.js";
import { type Caller, CallerError } from "../guard/caller.js";
import type { Method } from "../messages/service-definition.js";
import { PLACEMENT_STATUS, REFUSAL } from "../../features/placement/api/placement-status.js";

/** Who calls is known if the call is only for `callers`. */
export interface Call extends WorkloadCall, Partial<Caller> {
  signal: AbortSignal;
  /** Of the client, in DER. */
  certificate?: Buffer | undefined;
}

/** `tell` sends one answer of many, and waits while the client does not read. */
type Handler<M> =
  M extends Method<infer Q, infer S, infer Asks, infer Answers>
    ? (
        request: Asks extends true ? AsyncIterable<Q> : Q,
        call: Call,
        ...more: Answers extends true ? [tell: (answer: S) => Promise<void>] : []
      ) => Promise<Answers extends true ? void : S>
    : never;
export type Handlers<D> = { [K in keyof D]: Handler<D[K]> };

/** For what is wrong with a request, if no other error says it. */
export class CallError extends Error {
  constructor(
    message: string,
    readonly code: status = status.INVALID_ARGUMENT,
  ) {
    super(message);
  }
}

const CODES = {
  unauthenticated: status.UNAUTHENTICATED,
  denied: status.PERMISSION_DENIED,
  unavailable: status.UNAVAILABLE,
  invalid: status.INVALID_ARGUMENT,
  "not-found": status.NOT_FOUND,
  unverified: status.DATA_LOSS,
} as const;

/** Undefined: an error inside. */
export function statusOf(error: unknown): Partial<StatusObject> | undefined {
  if (error instanceof PlacementError) {
    const metadata = new Metadata();
    metadata.set(REFUSAL, error.code);
    return { code: PLACEMENT_STATUS[error.code].grpc, details: error.message, metadata };
  }
  if (error instanceof AgentError) {
    const isConsul = error instanceof ConsulError;
    if (isConsul && !error.transient && error.code !== "permission") return undefined;
    return {
      code: error.transient ? status.UNAVAILABLE : status.FAILED_PRECONDITION,
      details: `${isConsul ? "Consul" : "Nomad"}: ${error.message}`,
    };
  }
  const code =
    error instanceof CallError
      ? error.code
      : error instanceof CallerError || error instanceof AttestError || error instanceof PolicyQueryError
        ? CODES[error.code]
        : error instanceof WasmPolicyError
          ? status.INVALID_ARGUMENT
          : error instanceof ProofCheckError
            ? status.NOT_FOUND
            : undefined;
  return code === undefined ? undefined : { code, details: (error as Error).message };
}
