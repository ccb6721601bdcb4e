/** Reads one day of the zones' history from a sidecar or from Consul, and verifies it. */
import { dayKey, type SignedDay, verifyDay } from "../../features/zone-history/day.js";
import { CommandError } from "../command/command-error.js";
import { storedDatacenters } from "./incident-source.js";
import type { ClusterSource } from "./source.js";

export interface ReadDay {
  /** Absent if the day is not stored, or fails verification. */
  day?: SignedDay | undefined;
  /** The key of a day that fails verification. */
  invalidKey?: string | undefined;
  /** Why the sidecar cannot read Consul. The day is then the one that it read last. */
  problem?: string | undefined;
}

/** Rejects with ApiError, ConsulError or CommandError. */
export async function readZoneHistoryDay(source: ClusterSource, atMs: number): Promise<ReadDay> {
  const { documents, problem } = await readDocuments(source, atMs);
  const verified = documents.map(({ key, value }) => ({ key, day: verifyDay(key, value) }));
  const day = verified.find((one) => one.day !== undefined)?.day;
  return { day, invalidKey: day === undefined ? verified[0]?.key : undefined, problem };
}

async function readDocuments({ endpoint, name }: ClusterSource, atMs: number) {
  if (endpoint.kind === "consul") {
    const options = { consistency: "stale" } as const;
    const keys = (await storedDatacenters(endpoint.consul, options)).map((datacenter) => dayKey(datacenter, atMs));
    const reads = await Promise.all(keys.map((key) => endpoint.consul.kvGet(key, options)));
    return { documents: reads.flatMap(({ value }) => value ?? []), problem: undefined };
  }
  const [{ callSidecar }, { ApiError }, { ZoneHistoryDefinition }] = await Promise.all([
    import("../../api/client/client.js"),
    import("../../api/messages/api-error.js"),
    import("../../api/messages/service-definition.js"),
  ]);
  try {
    const { documents, problem } = await callSidecar(ZoneHistoryDefinition.GetDay, { at_ms: atMs }, endpoint.options);
    return {
      documents: (documents ?? []).map((one) => ({ key: one.name ?? "", value: one.value ?? new Uint8Array() })),
      problem: problem || undefined,
    };
  } catch (error) {
    if (!(error instanceof ApiError && error.code === "unimplemented")) throw error;
    throw new CommandError("not-found", `Cannot read the zones' history from ${name}. Update it, or add --consul.`);
  }
}
