/**
 * Tells the machine that wrote a pin from a rebuilt one with its name. A rebuilt machine's agent has another node ID, so
 * its entry in Consul's catalog is newer than the pin. This decides only if the sidecar waits, never who is trusted.
 */
import { type CatalogNode, ConsulError } from "../../../agents/consul/api.js";
import { consulSettingsFrom } from "../../../agents/consul/settings.js";
import { Transport } from "../../../agents/consul/transport.js";
import { count, object, part } from "../../../agents/json.js";
import type { SidecarSettings } from "../../../runtime/settings.js";

/** Whether the catalog has this node with its ID, unchanged since before `index`. Rejects if Consul does not answer. */
export async function isSameSince(
  env: SidecarSettings["consulEnv"],
  { node, nodeId, datacenter }: CatalogNode,
  index: string,
  signal: AbortSignal,
): Promise<boolean> {
  const transport = new Transport(consulSettingsFrom(env), () => {});
  try {
    return await transport.call(
      {
        operation: "catalog.node",
        needs: `node:read on "${node}"`,
        request: { method: "GET", path: "/catalog/node/{node}", params: { node } },
        decode: (answer) => {
          const entry = part(object(answer.json() ?? {}, "the answer"), "Node");
          return entry["ID"] === nodeId && count(entry, "ModifyIndex") < Number(index);
        },
      },
      { datacenter, signal },
    );
  } catch (error) {
    if (error instanceof ConsulError && !error.transient) return false;
    throw error;
  } finally {
    transport.close();
  }
}
