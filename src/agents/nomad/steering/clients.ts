/** Decodes Nomad's clients, with the history of their eligibility. Times are Unix milliseconds by the servers' clock. */
import * as json from "../../../base/json/json-fields.js";
import type { RecordOf } from "../../../base/fields.js";
import { stringMap } from "../decode.js";
import { decodeClientProperties } from "./placement-rules.js";

export type NomadClient = ReturnType<typeof decodeClient>;
export type ListedClient = RecordOf<typeof listedClientFields>;

export const listedClientFields = {
  id: json.at("ID", json.text),
  isReady: json.at(
    "Status",
    json.mapped(json.text, (status) => status === "ready"),
  ),
  isEligible: json.at(
    "SchedulingEligibility",
    json.mapped(json.text, (eligibility) => eligibility === "eligible"),
  ),
  datacenter: json.at("Datacenter", json.string),
  /** Nomad has node pools since 1.6. Before that, all clients are in one pool. */
  pool: json.at(
    "NodePool",
    json.field((pool) => json.text.read(pool || "default")),
  ),
};

export const namedClients = json.array(json.object({ ...listedClientFields, name: json.at("Name", json.string) }));

export function decodeClientList(value: unknown): ListedClient[] {
  return [...json.array(json.object(listedClientFields)).read(value)];
}

/** Nomad's node events have no type, so changes of eligibility are recognized by their messages. */
const ELIGIBILITY_BY_EVENT_MESSAGE: ReadonlyMap<unknown, boolean> = new Map([
  ["Node marked as eligible for scheduling", true],
  ["Node marked as ineligible for scheduling", false],
]);

const eventTime = json.object({
  index: json.at("CreateIndex", json.count),
  atMs: json.at("Timestamp", json.mapped(json.text, Date.parse)),
});
const eligibilityChanges = json.mapped(json.arrayOrEmpty(json.anyObject), (events) =>
  events.flatMap((event) => {
    const isEligible = ELIGIBILITY_BY_EVENT_MESSAGE.get(event["Message"]);
    return isEligible === undefined ? [] : [{ isEligible, ...eventTime.read(event) }];
  }),
);
export const isDraining = json.mapped(
  json.anyObject,
  (node) => node["Drain"] === true || Boolean(node["DrainStrategy"]),
);

export function decodeDrainingIds(value: unknown): string[] {
  const nodes = json.array(json.object({ id: listedClientFields.id, isDraining: json.at("", isDraining) })).read(value);
  return nodes.flatMap((node) => (node.isDraining ? node.id : []));
}

export const drainFields = {
  isDraining: json.at("", isDraining),
  /** The start time of the client's last drain, which serves as that drain's ID. It is empty if there was none. */
  lastDrain: json.at("LastDrain.StartedAt", json.stringOrEmpty),
};

const client = json.object({
  ...listedClientFields,
  name: json.at("Name", json.stringOrEmpty),
  attributes: json.at("Attributes", stringMap),
  properties: json.at("", json.mapped(json.anyObject, decodeClientProperties)),
  ...drainFields,
  /** The Raft index of the client's last change. */
  index: json.at("ModifyIndex", json.count),
  /** The changes of eligibility among the client's last ten events, oldest first. */
  changes: json.at("Events", eligibilityChanges),
});

export function decodeClient(value: unknown) {
  const { attributes, ...node } = client.read(value);
  return {
    /** The client reports this node name for its local Consul agent. */
    consulNode: attributes.get("unique.consul.name"),
    consulDatacenter: attributes.get("consul.datacenter"),
    ...node,
  };
}
