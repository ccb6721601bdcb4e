/**
 * Lets a command take a client's Nomad name, which the install and `cluster explain` print, in place of its Consul name.
 * Nomad is asked, and not the signed records, because a client without a sidecar has no record.
 */
import { AgentError } from "../../agents/agent-error.js";
import type { NodeView } from "../../beacon/trust/node-view.js";
import { UsageError } from "../command/failure.js";
import { isSameNodeName, matchesName } from "./choose-nodes.js";

/** Returns `given` if it names one of the nodes. Only otherwise is Nomad asked. */
export async function withNomadName(nodes: readonly NodeView[], given: string): Promise<string> {
  return nodes.some((view) => matchesName(view, given)) ? given : consulNameOf(given);
}

/**
 * Returns the Consul name of the Nomad client that is called `given`. Returns `given` if there is none, or if Nomad cannot
 * be read. Throws UsageError if several clients have that name.
 */
export async function consulNameOf(given: string): Promise<string> {
  if (!process.env["NOMAD_ADDR"]) return given;
  const [{ connectNomad }, { nomadSettingsFrom }] = await Promise.all([
    import("../../agents/nomad/connect.js"),
    import("../../agents/nomad/settings.js"),
  ]);
  const nomad = connectNomad(nomadSettingsFrom(process.env));
  try {
    const named = (await nomad.clients()).filter(({ name }) => isSameNodeName(name ?? "", given));
    // Nomad lists a replaced client for another day.
    const ready = named.filter(({ isReady }) => isReady);
    const [client, twin] = ready.length > 0 ? ready : named;
    if (client === undefined) return given;
    if (twin !== undefined)
      throw new UsageError(`Several Nomad clients are called ${JSON.stringify(given)}. Use the node's Consul name.`);
    return (await nomad.node(client.id)).attributes.get("unique.consul.name") ?? given;
  } catch (error) {
    if (error instanceof AgentError) return given;
    throw error;
  }
}
