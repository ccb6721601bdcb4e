/**
 * Implements the calls that the local Consul agent serves: its identity, gossip members, service registration, user
 * events and sessions.
 */
import { isIP } from "node:net";
import { sanitizeText } from "../../beacon/records/fields.js";
import { undefinedOnError } from "../agent-error.js";
import {
  asArray,
  readBase64,
  readNumber,
  asObject,
  optionalObject,
  ShapeError,
  readStringMap,
  readText,
} from "../json.js";
import {
  type AgentSelf,
  type ConsulApi,
  type ConsulDiagnostics,
  ConsulError,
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
        decode: (response) => decodeAgentSelf(response.json()),
      }),
    members: (options) =>
      transport.call(options, {
        operation: "agent.members",
        needs: "node:read",
        request: requests.agent.members(),
        // A Consul Enterprise client in a named network segment refuses the request without this parameter.
        query: { segment: "_all" },
        maxBytes: MAX_LIST_RESPONSE_BYTES,
        decode: (response) => response.decodeList(decodeMember),
      }),
    wanMembers: (options) =>
      transport.call(options, {
        operation: "agent.members",
        needs: "node:read",
        request: requests.agent.members({ wan: true }),
        decode: (response) => response.decodeList(decodeMember),
      }),
    hasLeader: (options) =>
      transport.call(options, {
        operation: "status.leader",
        needs: "no rule",
        request: requests.status.leader(),
        decode: (response) => response.json() !== "",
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
        decode: (response) =>
          response.status === 404 ? null : readStringMap(asObject(response.json(), "the answer"), "Meta"),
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
        decode: (response) => void decodeId(response.json()),
      }),
    events: (name, options) => {
      const needs = `event:read on "${name}"`;
      const request = { method: "GET", path: "/event/list", query: name === "" ? {} : { name } };
      const decode = (response: ConsulResponse) => {
        // The agent sends its last 256 events in every response, so events that the previous response also had are
        // reused instead of decoded again.
        const events = response.decodeList(
          (raw) => previousEvents.get(asObject(raw, "event")["ID"]) ?? decodeUserEvent(raw),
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

    createSession: ({ name, ttlMs, lockDelayMs }, options) =>
      transport.call(options, {
        operation: "session.create",
        needs: SESSION_PERMISSION,
        request: requests.session.create({
          name,
          ttl: `${ttlMs}ms`,
          lockdelay: `${lockDelayMs}ms`,
          behavior: "delete",
        }),
        decode: (response) => decodeId(response.json()),
      }),
    renewSession: (id, options) =>
      transport.call(options, {
        operation: "session.renew",
        needs: SESSION_PERMISSION,
        request: requests.session.renew(id),
        mayBeAbsent: true,
        decode: (response) => response.status !== 404 && decodeId(asArray(response.json(), "the answer")[0]) !== "",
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
  if (!/^\s*(true|null)?\s*$/.test(body)) throw new ShapeError("a body where Consul sends none");
}

export function expectTrue(response: ConsulResponse): void {
  if (response.json() !== true) throw new ShapeError("not true");
}

function decodeId(raw: unknown): string {
  return readText(asObject(raw, "the answer"), "ID");
}

function decodeAgentSelf(raw: unknown): AgentSelf {
  const self = asObject(raw, "the answer");
  const debug = optionalObject(self, "DebugConfig");
  const { DNSDomain, ACLsEnabled, BindAddr } = debug;
  const zone = optionalObject(debug, "Locality")["Zone"] || optionalObject(self, "Meta")["zone"];
  const { rack } = optionalObject(self, "Meta");
  const config = asObject(self["Config"], "Config");
  const { Server } = config;
  const { Port } = asObject(self["Member"], "Member");
  const lan = asObject(asObject(self["Stats"], "Stats")["serf_lan"], "serf_lan");
  if (typeof Server !== "boolean") throw new ShapeError("Server is not a boolean");
  /** Consul writes the numbers in its statistics as strings. */
  const count = (name: string): number => {
    const value = readText(lan, name);
    if (!/^\d{1,15}$/.test(value)) throw new ShapeError(`${name} is not a count`);
    return Number(value);
  };
  return {
    nodeName: readText(config, "NodeName"),
    nodeId: readText(config, "NodeID"),
    datacenter: readText(config, "Datacenter"),
    address: readText(asObject(self["Member"], "Member"), "Addr"),
    ...(typeof Port === "number" && { gossipPort: Port }),
    version: readText(config, "Version"),
    isServer: Server,
    ...(optionalObject(optionalObject(self, "Stats"), "consul")["leader"] === "true" && { isLeader: true }),
    ...(typeof BindAddr === "string" && isIP(BindAddr) !== 0 && /[^0.:]/.test(BindAddr) && { bindAddress: BindAddr }),
    ...(lan["encrypted"] === "true" && { isGossipEncrypted: true }),
    ...(ACLsEnabled === true && { hasAcls: true }),
    ...(typeof zone === "string" && zone !== "" && { zone: sanitizeText(zone) }),
    ...(typeof rack === "string" && rack !== "" && { rack: sanitizeText(rack) }),
    ...(typeof DNSDomain === "string" && { dnsDomain: DNSDomain.replace(/\.$/, "") }),
    serfQueues: { intent: count("intent_queue"), event: count("event_queue"), query: count("query_queue") },
    // Members that left stay in Serf's count for a day, so they are subtracted. Failed members count, because Serf
    // still contacts them.
    lanMembers: Math.max(1, count("members") - count("left")),
  };
}

/** The array index is Serf's status number (serf.go, MemberStatus). */
const MEMBER_STATUS_BY_NUMBER: readonly MemberStatus[] = ["none", "alive", "leaving", "left", "failed"];

function decodeMember(raw: unknown): Member {
  const entry = asObject(raw, "member");
  const { role, id, port } = optionalObject(entry, "Tags");
  const status = MEMBER_STATUS_BY_NUMBER[readNumber(entry, "Status")];
  if (status === undefined) throw new ShapeError("Status is not a member's status");
  return {
    name: readText(entry, "Name"),
    address: readText(entry, "Addr"),
    port: readNumber(entry, "Port"),
    status,
    ...(role === "consul" && typeof id === "string" ? { serverId: id } : {}),
    ...(role === "consul" && Number(port) >= 1 && Number(port) <= 65_535 ? { rpcPort: Math.trunc(Number(port)) } : {}),
  };
}

function decodeUserEvent(raw: unknown): UserEvent {
  const event = asObject(raw, "event");
  return { id: readText(event, "ID"), name: readText(event, "Name"), payload: readBase64(event, "Payload") };
}
