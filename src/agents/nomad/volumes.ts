/** Implements the calls for dynamic host volumes, which Nomad has since 1.10. They use the client's namespace. */
import * as json from "../../base/json/json-fields.js";
import { type SendNomadCall, jobPath, jobRead, NODE_LIST } from "./call.js";
import { listedClientFields } from "./steering/clients.js";

export type NomadVolumes = ReturnType<typeof volumeCalls>;
export type VolumeClient = ReturnType<typeof volumeClient.read>;

/** Nomad responds only after the client has created or deleted the directory. */
const CHANGE_OPTIONS = { timeoutMs: 30_000 };

export function volumeCalls(send: SendNomadCall) {
  return {
    /** Lists the clients that report no host volume of this name, neither a static nor a dynamic one. */
    clientsWithout: (name: string) => {
      const query = { filter: `${JSON.stringify(name)} not in HostVolumes` };
      return send({ ...NODE_LIST, query }, json.array(volumeClient).read);
    },
    /** The list is empty if the token lacks host-volume-read. */
    named: (name: string) => {
      const call = { operation: "volumes", needs: "namespace:host-volume-read", path: "/v1/volumes" };
      const decode = (value: unknown) =>
        json
          .arrayOrEmpty(json.anyObject)
          .read(value)
          .filter((volume) => volume["Name"] === name)
          .map((volume) => hostVolume.read(volume));
      return send({ ...call, query: { type: "host", prefix: name } }, decode);
    },
    /** Lists the allocations of the job that mounts the volumes, including ended ones that Nomad still keeps. */
    jobAllocations: (jobId: string) => {
      const query = { filter: `JobID == ${JSON.stringify(jobId)}`, task_states: "false" };
      const decode = (value: unknown) => json.array(allocation).read(value);
      return send(jobRead("allocations", "/v1/allocations", query), decode);
    },
    /** Makes Nomad place the job's missing allocations. Before Nomad 1.11.2, this needs submit-job. */
    evaluateJob: (jobId: string): Promise<void> => {
      const call = { operation: "evaluate job", needs: "namespace:evaluate-job", method: "PUT" } as const;
      return send({ ...call, path: `${jobPath(jobId)}/evaluate`, body: { JobID: jobId } }, () => {});
    },
    /** Creates a directory that only this user can open. Several allocations can mount a shared one. */
    create: (name: string, clientId: string, userId: number, { isShared = false } = {}): Promise<void> => {
      const AccessMode = isShared ? "single-node-multi-writer" : "single-node-writer";
      const Volume = {
        Name: name,
        NodeID: clientId,
        PluginID: "mkdir",
        Parameters: { mode: "0700", uid: String(userId) },
        RequestedCapabilities: [{ AttachmentMode: "file-system", AccessMode }],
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

const hostVolume = json.object({
  id: json.at("ID", json.text),
  clientId: json.at("NodeID", json.text),
  state: json.at("State", json.text),
  modifyIndex: json.at("ModifyIndex", json.count),
});

const allocation = json.mapped(
  json.object({ NodeID: json.text, TaskGroup: json.text, DesiredStatus: json.stringOrEmpty, ClientStatus: json.text }),
  ({ NodeID, TaskGroup, DesiredStatus, ClientStatus }) => ({
    clientId: NodeID,
    group: TaskGroup,
    isLive: DesiredStatus === "run" && ["pending", "running"].includes(ClientStatus),
  }),
);

const volumeClient = json.object({
  name: json.at("Name", json.text),
  version: json.at("Version", json.text),
  hasExecDriver: json.at("Drivers.exec.Detected", json.equals(true)),
  ...listedClientFields,
});
