/** Stores and removes policies through a sidecar, or directly in Consul KV with the user's own tokens. */
import { generateKeyPairSync } from "node:crypto";
import type { ConsulConnection } from "../../../agents/consul/connect.js";
import { ConsulError } from "../../../agents/consul/api.js";
import { NomadError } from "../../../agents/nomad/api.js";
import { connectNomad } from "../../../agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../../agents/nomad/settings.js";
import type { CallOptions } from "../../../api/client/grpc-call.js";
import { ApiError } from "../../../api/messages/api-error.js";
import { KEY_BYTES } from "../../../beacon/records/keys.js";
import { putPolicy, requestRemoval } from "../../../features/placement/api/policy-client.js";
import { storePolicy } from "../../../features/placement/policies/policy-requests.js";
import { type StoredDocument, storedRecordsInConsul } from "../../../features/placement/stored-records.js";
import { removePolicy } from "../../../features/steering/ranks/policies/remove-policy.js";
import { PUT_BY_COMMAND } from "../../../policy/stored-policy.js";
import { systemClock } from "../../../runtime/clock.js";
import { CommandError } from "../../command/command-error.js";
import type { SourceFlags } from "../../command/flags/flags.js";
import { callOptionsFromFlags } from "../../command/flags/sidecar-flags.js";
import { withSource } from "../../sources/source.js";
import { nomadAdvice } from "./nomad-advice.js";
import { printNote } from "../../terminal/wrap.js";

/** A sidecar responds with this gRPC status if its own token lacks a permission. */
const FAILED_PRECONDITION = 9;

/** Returns the signed record. Rejects with ApiError, CommandError, ConsulError or PlacementError. */
export function storeNamedPolicy(name: string, bytes: Uint8Array, flags: SourceFlags): Promise<StoredDocument> {
  return change(flags, {
    bySidecar: (options) => putPolicy(name, bytes, options),
    inConsul: (consul) =>
      storePolicy(
        { consul, self: { identity: temporaryKey() }, clock: systemClock, wasm: {} },
        { name, bytes, putBy: PUT_BY_COMMAND },
      ),
  });
}

/** Rejects like storeNamedPolicy, and with NomadError. */
export function removeNamedPolicy(name: string, flags: SourceFlags): Promise<void> {
  return change(flags, {
    bySidecar: (options) => requestRemoval(name, options),
    inConsul: async (consul) => {
      const deps = { consul, stored: storedRecordsInConsul(consul), userJobs: { jobsNaming }, names: [] };
      await removePolicy(deps, name, new AbortController().signal);
    },
  });
}

async function change<T>(
  flags: SourceFlags,
  ways: { bySidecar: (options: CallOptions) => Promise<T>; inConsul: (consul: ConsulConnection) => Promise<T> },
): Promise<T> {
  return withSource(flags, async ({ endpoint }) => {
    if (endpoint.kind === "consul") return ways.inConsul(endpoint.consul).catch(adviseOnRole);
    try {
      return await ways.bySidecar(callOptionsFromFlags(flags));
    } catch (error) {
      if (flags["api-token-file"] || !isDenied(error)) throw error;
      // The sidecar of an ordinary client may not change policies, but its operator may. Consul's ACLs decide that.
      if (!(await flags.usesConsulIfRefused?.())) {
        error.message += "\nTo make the change in Consul, with your own Consul token, add --consul.";
        throw error;
      }
      printNote("Using Consul instead of the local sidecar for this change, as with --consul.");
      return change({ ...flags, consul: true }, ways);
    }
  });
}

function isDenied(error: unknown): error is ApiError {
  if (!(error instanceof ApiError)) return false;
  return error.code === "denied" || (error.cause as { code?: number } | undefined)?.code === FAILED_PRECONDITION;
}

function adviseOnRole(error: unknown): never {
  if (!(error instanceof ConsulError && error.code === "permission")) throw error;
  throw new CommandError(
    error.code,
    `${error.message}\n` +
      "Set CONSUL_HTTP_TOKEN to a token with the ACL policy printed by `hypercore acl render --role operator`.",
  );
}

/** Nomad silently omits the jobs that a token may not list, so a narrow token would let a policy in use be removed. */
async function jobsNaming(attribute: string) {
  const { userJobs } = connectNomad(nomadSettingsFrom(process.env));
  try {
    await userJobs.requireAllNamespaces();
    return await userJobs.jobsNaming(attribute, {});
  } catch (error) {
    if (!(error instanceof NomadError)) throw error;
    const advice = nomadAdvice(error, 'namespace "*" { policy = "read" }');
    throw new CommandError(error.code, `Cannot check whether a job uses the policy: ${error.message}\n${advice}`);
  }
}

/** Readers check a policy's signature but not its signer, because Consul's ACLs decide who may store one. */
function temporaryKey() {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519");
  return { publicKey: publicKey.export({ format: "der", type: "spki" }).subarray(-KEY_BYTES), privateKey };
}
