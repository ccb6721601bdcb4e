/**
 * Implements the calls that the local Consul agent serves: its identity, gossip members, service registration, user
 * events and sessions.
 */
import { isIP } from "node:net";
import * as json from "../../base/json/json-fields.js";
import { sanitizeText, numericEnum, trueOrAbsent } from "../../base/fields.js";
import { undefinedOnError } from "../agent-error.js";
import { ShapeError, base64, countInText, stringRecord } from "../json.js";
import {
  type AgentSelf,
  type ConsulApi,
  type ConsulDiagnostics,
  ConsulError,
  type ConsulOperator,
  type ConsulSessions,
  type Member,
  type MemberStatus,
  type UserEvent,
} from "./api.js";
import { type ConsulResponse, MAX_LIST_RESPONSE_BYTES, type Transport } from "./transport.js";

type AgentCalls = Pick<
  ConsulApi,
  | "self"
  | "members"
  | "registerService"
  | "deregisterService"
  | "localService"
  | "passTtl"
  | "updateTtl"
  | "fireEvent"
  | "events"
> &
  ConsulDiagnostics &
  ConsulOperator &
  Omit<ConsulSessions, "acquireLock">;

const SESSION_PERMISSION = "session:write on this node";
const MAX_WARNING_BYTES = 512 * 1_024;

export function agentCalls(transport: Transport): AgentCalls {
  const requests = transport.requestBuilder;
  let previousEvents: ReadonlyMap<unknown, UserEvent> = new Map();
  return {
    self: (options) =>
      transport.call(options, {
        operation: "agent.self",
        needs: "agent:read",
        request: requests.agent.self(),
        decode: (response) => agentSelf.read(response.json()),
      }),
    members: (options) =>
      transport.call(options, {
        operation: "agent.members",
        needs: "node:read",
        request: requests.agent.members(),
        // A Consul Enterprise client in a named network segment refuses the request without this parameter.
        query: { segment: "_all" },
        maxBytes: MAX_LIST_RESPONSE_BYTES,
        decode: (response) => response.decodeList(member),
      }),
    wanMembers: (options) =>
      transport.call(options, {
        operation: "agent.members",
        needs: "node:read",
        request: requests.agent.members({ wan: true }),
        decode: (response) => response.decodeList(member),
      }),
    forceLeave: (node, options) =>
      transport.call(options, {
        operation: "agent.force-leave",
        needs: "operator:write",
        request: { method: "PUT", path: "/agent/force-leave/{node}", params: { node } },
        query: { prune: "true" },
        decode: expectEmptyBody,
      }),
    leaderAddress: (options) =>
      transport.call(options, {
        operation: "status.leader",
        needs: "no rule",
        request: requests.status.leader(),
        decode: (response) => String(response.json()) || undefined,
      }),
    warnings: (signal) =>
      transport.lines({
        operation: "agent.monitor",
        needs: "agent:read",
        path: "/v1/agent/monitor",
        query: { loglevel: "warn" },
        maxBytes: MAX_WARNING_BYTES,
        signal,
      }),
    registerService: ({ check: first, otherChecks = [], ...service }, options) => {
      // Checks are registered as passing. Starting as critical would cost a second write, and the service would briefly
      // look down.
      const checks = [first, ...otherChecks].map((check) => ({
        checkid: check.id,
        name: check.name,
        notes: check.notes,
        status: "passing",
        ttl: `${check.ttlMs}ms`,
        ...(check.deregisterAfterMs && { deregistercriticalserviceafter: `${check.deregisterAfterMs}ms` }),
        timeout: "",
      }));
      return transport.call(options, {
        operation: "agent.service.register",
        needs: `service:write on "${service.name}"`,
        request: requests.agent.service.register({ ...service, tags: [...service.tags], checks }),
        decode: expectEmptyBody,
      });
    },
    deregisterService: (id, options) =>
      undefinedOnError(
        "not-found",
        transport.call(options, {
          operation: "agent.service.deregister",
          needs: `service:write of service ID "${id}"`,
          request: requests.agent.service.deregister(id),
          decode: expectEmptyBody,
        }),
      ),
    localService: (id, options) =>
      transport.call(options, {
        operation: "agent.service",
        needs: `service:read of service ID "${id}"`,
        mayBeAbsent: true,
        request: { method: "GET", path: "/agent/service/{id}", params: { id } },
        decode: (response) => (response.status === 404 ? null : serviceMeta.read(response.json())),
      }),
    passTtl: (id, options) =>
      transport.call(options, {
        operation: "agent.check.pass",
        needs: `service:write of check ID "${id}"`,
        request: requests.agent.check.pass(id),
        decode: expectEmptyBody,
      }),
    updateTtl: (id, { status, output: note }, options) =>
      transport.call(options, {
        operation: "agent.check.update",
        needs: `service:write of check ID "${id}"`,
        request: requests.agent.check[status === "passing" ? "pass" : "warn"]({ id, note }),
        decode: expectEmptyBody,
      }),

    fireEvent: (name, payload, options) =>
      transport.call(options, {
        operation: "event.fire",
        needs: `event:write on "${name}"`,
        request: requests.event.fire(name, Buffer.from(payload)),
        decode: (response) => void objectId.read(response.json()),
      }),
    events: (name, options) => {
      const needs = `event:read on "${name}"`;
      const request = { method: "GET", path: "/event/list", query: name === "" ? {} : { name } };
      const decode = (response: ConsulResponse) => {
        // The agent sends its last 256 events in every response, so events that the previous response also had are
        // reused instead of decoded again.
        const events = response.decodeList(
          json.mapped(json.anyObject, (raw) => previousEvents.get(raw["ID"]) ?? userEvent.read(raw)),
        );
        previousEvents = new Map(events.map((event) => [event.id, event]));
        // Consul omits events that the token may not read. ACLs apply per event name, so a filtered response for one
        // name has lost all its events.
        if (name === "" || !response.isFilteredByAcl) return response.toReadResult(events, true);
        throw new ConsulError("permission", "event.list", `event.list: the Consul ACL token lacks ${needs}`, {
          permission: needs,
          address: transport.address,
        });
      };
      return transport.call(options, { operation: "event.list", needs, request, decode });
    },

    deregisterInCatalog: (node, serviceId, options) =>
      transport.call(options, {
        operation: "catalog.deregister",
        needs: `service:write on "${serviceId}"`,
        request: { method: "PUT", path: "/catalog/deregister", body: { Node: node, ServiceID: serviceId } },
        decode: expectTrue,
      }),
    registerNode: (node, address, options) =>
      transport.call(options, {
        operation: "catalog.register",
        needs: `node:write on "${node}"`,
        request: { method: "PUT", path: "/catalog/register", body: { Node: node, Address: address } },
        decode: expectTrue,
      }),
    createSession: ({ name, ttlMs, lockDelayMs, node }, options) =>
      transport.call(options, {
        operation: "session.create",
        needs: node === undefined ? SESSION_PERMISSION : `session:write on "${node}"`,
        request: requests.session.create({
          name,
          ttl: `${ttlMs}ms`,
          lockdelay: `${lockDelayMs}ms`,
          behavior: "delete",
          ...(node !== undefined && { node, checks: [] }),
        }),
        decode: (response) => objectId.read(response.json()),
      }),
    renewSession: (id, options) =>
      transport.call(options, {
        operation: "session.renew",
        needs: SESSION_PERMISSION,
        request: requests.session.renew(id),
        mayBeAbsent: true,
        decode: (response) => response.status !== 404 && objectId.read(json.anyArray.read(response.json())[0]) !== "",
      }),
    destroySession: (id, options) =>
      transport.call(options, {
        operation: "session.destroy",
        needs: SESSION_PERMISSION,
        request: requests.session.destroy(id),
        decode: expectTrue,
      }),
  };
}

/**
 * Throws ShapeError if the response has content. Consul sends none for these calls, so content means that some other
 * server responded.
 */
function expectEmptyBody({ text: body }: ConsulResponse): void {
  if (!/^\s*(true|null)?\s*$/.test(body)) throw new ShapeError("expected an empty response body");
}

export function expectTrue(response: ConsulResponse): void {
  if (response.json() !== true) throw new ShapeError("not true");
}

const objectId = json.property("ID", json.text);
const serviceMeta = json.property("Meta", stringRecord);
const label = json.mapped(json.textOrAbsent, (text) => text && sanitizeText(text));
const trueInText = json.field((value) => value === "true" || undefined);
/** An address that stands for all interfaces counts as absent. */
const bindAddress = json.mapped(json.stringOrEmpty, (text) =>
  isIP(text) !== 0 && /[^0.:]/.test(text) ? text : undefined,
);

const agentSelf = json.mapped(
  json.object({
    nodeName: json.at("Config.NodeName", json.text),
    nodeId: json.at("Config.NodeID", json.text),
    datacenter: json.at("Config.Datacenter", json.text),
    version: json.at("Config.Version", json.text),
    isServer: json.at("Config.Server", json.boolean),
    address: json.at("Member.Addr", json.text),
    gossipPort: json.at("Member.Port", json.lenient(json.number)),
    bindAddress: json.at("DebugConfig.BindAddr", bindAddress),
    hasAcls: json.at("DebugConfig.ACLsEnabled", trueOrAbsent),
    dnsDomain: json.at(
      "DebugConfig.DNSDomain",
      json.lenient(json.mapped(json.string, (name) => name.replace(/\.$/, ""))),
    ),
    localityZone: json.at("DebugConfig.Locality.Zone", label),
    zone: json.at("Meta.zone", label),
    rack: json.at("Meta.rack", label),
    isLeader: json.at("Stats.consul.leader", trueInText),
    isGossipEncrypted: json.at("Stats.serf_lan.encrypted", trueInText),
    intent: json.at("Stats.serf_lan.intent_queue", countInText),
    event: json.at("Stats.serf_lan.event_queue", countInText),
    query: json.at("Stats.serf_lan.query_queue", countInText),
    members: json.at("Stats.serf_lan.members", countInText),
    left: json.at("Stats.serf_lan.left", countInText),
  }),
  ({ localityZone, intent, event, query, members, left, ...self }): AgentSelf => ({
    serfQueues: { intent, event, query },
    // Members that left stay in Serf's count for a day, so they are subtracted. Failed members count, because Serf
    // still contacts them.
    lanMembers: Math.max(1, members - left),
    ...self,
    ...(localityZone !== undefined && { zone: localityZone }),
  }),
);

/** The array index is Serf's status number (serf.go, MemberStatus). */
const MEMBER_STATUS_BY_NUMBER: readonly MemberStatus[] = ["none", "alive", "leaving", "left", "failed"];
const memberStatus = numericEnum(MEMBER_STATUS_BY_NUMBER, 0);

const member = json.mapped(
  json.object({
    name: json.at("Name", json.text),
    address: json.at("Addr", json.text),
    port: json.at("Port", json.number),
    status: json.at("Status", json.mapped(json.number, memberStatus.read)),
    tags: json.at("Tags", json.withDefault(json.anyObject, {})),
  }),
  ({ tags, ...agent }): Member => (tags["role"] === "consul" ? { ...agent, ...serverTags.read(tags) } : agent),
);

const serverTags = json.object({
  serverId: json.at("id", json.lenient(json.string)),
  rpcPort: json.at("port", json.lenient(json.jsonString(json.integer(1, 65_535)))),
  bootstrapExpect: json.at("expect", json.lenient(json.jsonString(json.count))),
  isNonVoter: json.at(
    "nonvoter",
    json.field((tag) => tag === "1" || undefined),
  ),
});

const userEvent = json.object({
  id: json.at("ID", json.text),
  name: json.at("Name", json.text),
  payload: json.at("Payload", base64),
});
