/** Implements the calls that check the Nomad token of an API caller. */
import * as json from "../../../base/json/json-fields.js";
import { undefinedOnError } from "../../agent-error.js";
import { JOB_LIST, NomadError, type SendNomadCall } from "../call.js";
import { aclToken } from "../decode.js";
import { permissionTests } from "../permissions.js";

const UUID_PATTERN = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;
const NAMESPACE_LIST = { operation: "namespaces", needs: "any namespace", path: "/v1/namespaces", stale: true };
/** If the sidecar sees no namespace, only a rule for `*` proves that a token may list the jobs of all. */
const UNSEEN_NAMESPACES = ["default", "ibrl-no-such-namespace"];
const namespaceNames = json.array(json.property("Name", json.text));

export function tokenCalls(send: SendNomadCall) {
  return {
    /**
     * Checks whether Nomad knows an API caller's token. `accessor` identifies the token and is not secret. `no-acl`
     * means that Nomad accepts any token, so the token proves nothing. The read is not stale, so a revoked token is
     * refused at once. A workload identity (a JWT) is refused.
     */
    checkToken: async (
      token: string,
      signal?: AbortSignal,
    ): Promise<{ known: true; accessor: string } | { known: false; reason: "refused" | "no-acl" }> => {
      const refused = { known: false, reason: "refused" } as const;
      if (!UUID_PATTERN.test(token)) return refused;
      try {
        const { accessor, secret, expiresAtMs } = await send(
          { operation: "token", needs: "a known token", path: "/v1/acl/token/self" },
          aclToken.read,
          { token, signal },
        );
        // Nomad without ACLs responds with 200 to any token, so only a response that repeats the token counts.
        if (accessor === "acls-disabled") return { known: false, reason: "no-acl" };
        // Before 1.10.1, Nomad still returns an expired token until it deletes it, which can take an hour.
        if (expiresAtMs <= Date.now()) return refused;
        return accessor !== undefined && UUID_PATTERN.test(accessor) && secret === token
          ? { known: true, accessor }
          : refused;
      } catch (error) {
        if (!(error instanceof NomadError)) throw error;
        if (error.fields.status === 400) return { known: false, reason: "no-acl" };
        // Nomad responds to an unknown token with 403, or with 404 before 1.10.1.
        if (error.code === "permission" || error.code === "not-found") return refused;
        throw error;
      }
    },
    /**
     * Returns true if the token may list the jobs of every namespace that the sidecar's own token sees. Each one is tried,
     * because Nomad silently leaves the forbidden ones out of a list of all namespaces' jobs.
     */
    mayListAllJobs: async (token: string, signal?: AbortSignal): Promise<boolean> => {
      const seen = await send(NAMESPACE_LIST, namespaceNames.read, { signal });
      for (const namespace of seen.length > 0 ? seen : UNSEEN_NAMESPACES) {
        const call = { ...JOB_LIST, query: { namespace, per_page: "1" }, stale: true };
        const listed = send(call, () => true, { token, signal });
        if ((await undefinedOnError("permission", listed)) === undefined) return false;
      }
      return true;
    },
    /** Returns true if the token may submit jobs in the sidecar's namespace. */
    maySubmit: async (token: string, drivers: readonly string[], signal: AbortSignal): Promise<boolean> =>
      (await undefinedOnError("permission", permissionTests(send).submit(drivers, { token, signal }))) ?? false,
  };
}
