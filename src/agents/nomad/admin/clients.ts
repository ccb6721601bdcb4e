/** Reads what an install must know about Nomad's clients. */
import * as json from "../../../base/json/json-fields.js";
import { undefinedOnError } from "../../agent-error.js";
import { nodePath, type SendNomadCall } from "../call.js";
import { decodeNode, stringMap } from "../decode.js";
import { isDraining, listedClientFields } from "../steering/clients.js";

export interface ClientDetails {
  id: string;
  name: string;
  isReady: boolean;
  isEligible: boolean;
  isDraining: boolean;
  /** True if the client's last drain has completed, however long ago. */
  wasDrained?: boolean;
  datacenter: string;
  pool: string;
  zone: string | undefined;
  meta: ReadonlyMap<string, string>;
  version: string;
  architecture: string;
  consulNode: string | undefined;
  consulDatacenter: string | undefined;
  /** The addresses of the default host network, on which jobs get their ports. */
  jobAddresses: readonly string[];
  hasExecDriver: boolean;
  hasVolumePlugin: boolean;
  hasCgroupV1: boolean;
  /** The kind of each host volume, by the volume's name. */
  volumes: ReadonlyMap<string, "static" | "dynamic">;
  /** The ID that the client reports for each dynamic host volume, by the volume's name. It is empty for a static one. */
  volumeIds: ReadonlyMap<string, string>;
  /** The memory that Nomad can give to allocations. */
  memoryMb: number;
  reservedPorts: readonly { first: number; last: number }[];
}

export interface HostVolume {
  name: string;
  namespace: string;
  clientId: string;
}

export function clientCalls(send: SendNomadCall) {
  return {
    /** Returns undefined if Nomad has forgotten the client. */
    clientDetails: (id: string) =>
      undefinedOnError("not-found", send({ operation: "node", needs: "node:read", path: nodePath(id) }, decodeClient)),
    /** Lists the dynamic host volumes of all namespaces, because a volume's name is unique on its client. */
    volumesInAnyNamespace: (): Promise<readonly HostVolume[]> => {
      const call = { operation: "volumes", needs: "namespace:host-volume-read", path: "/v1/volumes" };
      return send({ ...call, query: { type: "host", namespace: "*" } }, json.arrayOrEmpty(hostVolume).read);
    },
  };
}

/** Nomad writes the ports as a list such as `22,8000-8100`. */
const portRanges = json.mapped(json.stringOrEmpty, (list) =>
  [...list.matchAll(/(\d+)(?:\s*-\s*(\d+))?/g)].map(([, first, last = first]) => ({
    first: Number(first),
    last: Number(last),
  })),
);

/** Only a dynamic host volume has an ID. */
const volumeKind = json.property(
  "ID",
  json.field((id): "static" | "dynamic" => (id ? "dynamic" : "static")),
);

const hostNetwork = json.property(
  "Addresses",
  json.arrayOrEmpty(json.object({ Alias: json.stringOrEmpty, Address: json.stringOrEmpty })),
);
const defaultAddresses = json.mapped(json.arrayOrEmpty(hostNetwork), (networks) =>
  networks.flat().flatMap(({ Alias, Address }) => (Alias === "default" ? Address : [])),
);

const client = json.object({
  ...listedClientFields,
  name: json.at("Name", json.text),
  isDraining: json.at("", isDraining),
  wasDrained: json.at("LastDrain.Status", json.equals("complete")),
  attributes: json.at("Attributes", stringMap),
  meta: json.at("Meta", stringMap),
  jobAddresses: json.at("NodeResources.NodeNetworks", defaultAddresses),
  hasExecDriver: json.at("Drivers.exec.Healthy", json.equals(true)),
  volumes: json.at("HostVolumes", json.mapOf(volumeKind)),
  volumeIds: json.at("HostVolumes", json.mapOf(json.property("ID", json.stringOrEmpty))),
  totalMb: json.at("NodeResources.Memory.MemoryMB", json.withDefault(json.count, 0)),
  reservedMb: json.at("ReservedResources.Memory.MemoryMB", json.withDefault(json.count, 0)),
  reservedPorts: json.at("ReservedResources.Networks.ReservedHostPorts", portRanges),
});

function decodeClient(value: unknown, index?: string): ClientDetails {
  const { attributes, totalMb, reservedMb, ...details } = client.read(value);
  return {
    ...details,
    memoryMb: totalMb - reservedMb,
    version: attributes.get("nomad.version") ?? "",
    architecture: attributes.get("cpu.arch") ?? "",
    consulNode: attributes.get("unique.consul.name"),
    consulDatacenter: attributes.get("consul.datacenter"),
    hasVolumePlugin: attributes.has("plugins.host_volume.mkdir.version"),
    hasCgroupV1: attributes.get("os.cgroups.version") === "1",
    zone: decodeNode(value, index).zone,
  };
}

const hostVolume = json.object({
  name: json.at("Name", json.text),
  namespace: json.at("Namespace", json.text),
  clientId: json.at("NodeID", json.text),
});
