/** Asks Consul what the token may write, without writing. Consul's UI uses the same endpoint, which 1.7 introduced. */
import * as json from "../../base/json/json-fields.js";
import { type CallOptions, ConsulError } from "./api.js";
import type { Transport } from "./transport.js";

export interface WriteTarget {
  resource: "key" | "session" | "node" | "service" | "acl";
  /** The key, the node, the service, or the node of the session. It is empty for `acl`. */
  name: string;
}

/** Returns the targets that the token may not write. Rejects with ConsulError. */
export async function deniedWrites(transport: Transport, targets: readonly WriteTarget[], options?: CallOptions) {
  const body = targets.map(({ resource, name }) => ({ Resource: resource, Segment: name, Access: "write" }));
  try {
    return await transport.call(options, {
      operation: "acl.authorize",
      needs: "a known token",
      request: { method: "POST", path: "/internal/acl/authorize", body },
      decode: (response) => {
        const isDenied = json.array(json.property("Allow", json.equals(false))).read(response.json());
        return targets.filter((_, index) => isDenied[index]);
      },
    });
  } catch (error) {
    // Consul without ACLs responds with 401.
    if (error instanceof ConsulError && error.fields.status === 401) return [];
    throw error;
  }
}
