/** Implements the calls for dynamic host volumes, which Nomad has since 1.10. They use the client's namespace. */
import { asObjectArray, type JsonObject, optionalObject, readCount, readText } from "../json.js";
import { type SendNomadCall, jobPath, jobRead, NODE_LIST } from "./call.js";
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
          .map((volume) => ({
            id: readText(volume, "ID"),
            clientId: readText(volume, "NodeID"),
            state: readText(volume, "State"),
            modifyIndex: readCount(volume, "ModifyIndex"),
          }));
      return send({ ...call, query: { type: "host", prefix: name } }, decode);
    },
    /** Lists the allocations of the job that mounts the volumes, including ended ones that Nomad still keeps. */
    jobAllocations: (jobId: string) => {
      const query = { filter: `JobID == ${JSON.stringify(jobId)}`, task_states: "false" };
      const decode = (value: unknown) => asObjectArray(value, "allocations").map(decodeGroupAllocation);
      return send(jobRead("allocations", "/v1/allocations", query), decode);
    },
    /** Makes Nomad place the job's missing allocations. Before Nomad 1.11.2, this needs submit-job. */
    evaluateJob: (jobId: string): Promise<void> => {
      const call = { operation: "evaluate job", needs: "namespace:evaluate-job", method: "PUT" } as const;
      return send({ ...call, path: `${jobPath(jobId)}/evaluate`, body: { JobID: jobId } }, () => {});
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

function decodeGroupAllocation(allocation: JsonObject) {
  return {
    clientId: readText(allocation, "NodeID"),
    group: readText(allocation, "TaskGroup"),
    isLive:
      allocation["DesiredStatus"] === "run" && ["pending", "running"].includes(readText(allocation, "ClientStatus")),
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
