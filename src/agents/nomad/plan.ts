/**
 * Sends job plans. Before 2.0.4, Nomad fails to plan for a workload identity, even without ACLs, because it expects
 * every token to be a UUID (hashicorp/nomad#28139).
 */
import { NomadError, type SendNomadCall } from "./call.js";

/** A task's socket requires some token. Nomad without ACLs ignores this one, and Nomad with ACLs refuses it. */
const PLACEHOLDER_TOKEN = "00000000-0000-0000-0000-000000000000";

const IDENTITY_REFUSED =
  "plan: Nomad before 2.0.4 does not accept a workload identity for planning a job. " +
  "With ACLs, give the placers a nomad_token. " +
  "Without ACLs, set the job's nomad_addr";

/** Returns a function like `send` for plans. It rejects with `permission` if only an ACL token would help. */
export function planSender(send: SendNomadCall): SendNomadCall {
  return async (call, decode, options) => {
    try {
      return await send(call, decode, options);
    } catch (error) {
      if (!(error instanceof NomadError && error.message.includes("acl token lookup failed"))) throw error;
    }
    try {
      return await send(call, decode, { ...options, token: PLACEHOLDER_TOKEN });
    } catch (cause) {
      if (!(cause instanceof NomadError && cause.code === "permission")) throw cause;
      throw new NomadError("permission", call.operation, IDENTITY_REFUSED, {}, { cause });
    }
  };
}
