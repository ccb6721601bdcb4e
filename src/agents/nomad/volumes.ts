/** Implements the calls for dynamic host volumes, which Nomad has since 1.10. They use the client's namespace. */
import { asObjectArray, type JsonObject, optionalObject, readText } from "../json.js";
import { type SendNomadCall, NODE_LIST } from "./call.js";
import { decodeListedClient } from "./eligibility.js";

export type NomadVolumes = ReturnType<typeof volumeCalls>;
export type VolumeClient = ReturnType<typeof decodeVolumeClient>;

/** Nomad responds only after the client has created or deleted the directory. */
const CHANGE_OPTIONS = { timeoutMs: 30_000 };

export function volumeCalls(send: SendNomadCall) {
  return {
    /** Lists the clients that report no host volume of this name, neither a static nor a dynamic one. */
    clientsWithout: (name: string) => {
      const query = { filter: `${JSON.stringify(name)} not in HostVolumes` };
      const decode = (value: unknown) => asObjectArray(value, "nodes").map(decodeVolumeClient);
      return send({ ...NODE_LIST, query }, decode);
    },
    /** The list is empty if the token lacks host-volume-read. */
    named: (name: string) => {
      const call = { operation: "volumes", needs: "namespace:host-volume-read", path: "/v1/volumes" };
      const decode = (value: unknown) =>
        asObjectArray(value ?? [], "volumes")
          .filter((volume) => volume["Name"] === name)
          .map((volume) => ({ id: readText(volume, "ID"), clientId: readText(volume, "NodeID") }));
      return send({ ...call, query: { type: "host", prefix: name } }, decode);
    },
    /** Creates a directory that only this user can open. */
    create: (name: string, clientId: string, userId: number): Promise<void> => {
      const Volume = {
        Name: name,
        NodeID: clientId,
        PluginID: "mkdir",
        Parameters: { mode: "0700", uid: String(userId) },
        RequestedCapabilities: [{ AttachmentMode: "file-system", AccessMode: "single-node-writer" }],
      };
      const call = { operation: "create volume", needs: "namespace:host-volume-create", method: "PUT" } as const;
      return send({ ...call, path: "/v1/volume/host/create", body: { Volume } }, () => {}, CHANGE_OPTIONS);
    },
    /** Rejects with `conflict` while an allocation uses the volume. With `force`, its client can be unreachable. */
    delete: (id: string, force: boolean): Promise<void> => {
      const call = { operation: "delete volume", needs: "namespace:host-volume-delete", method: "DELETE" } as const;
      const path = `/v1/volume/host/${encodeURIComponent(id)}`;
      return send({ ...call, path, query: { force: String(force) } }, () => {}, CHANGE_OPTIONS);
    },
  };
}

function decodeVolumeClient(node: JsonObject) {
  return {
    name: readText(node, "Name"),
    version: readText(node, "Version"),
    hasExecDriver: optionalObject(optionalObject(node, "Drivers"), "exec")["Detected"] === true,
    ...decodeListedClient(node),
  };
}
