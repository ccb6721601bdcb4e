/**
 * Implements marks. A mark is a maintenance check that IBRL registers through the servers, and that takes one service
 * instance out of DNS and of load balancers. The node's agent does not know the check, and removes it at its next full sync.
 */
import * as json from "../../base/json/json-fields.js";
import { SERVICE_NAME } from "../../beacon/records/consul-documents.js";
import { expectTrue } from "./agent.js";
import { type CallOptions, ConsulError } from "./api.js";
import { deniedWrites } from "./permissions.js";
import { MAX_LIST_RESPONSE_BYTES, type Transport } from "./transport.js";

/** Even a token that may mark has no right to write these services, on which the cluster itself depends. */
export const NEVER_MARKED_SERVICES: readonly string[] = ["consul", "nomad", "nomad-client", "vault", SERVICE_NAME];

/** Fabio ignores a failing check with any other ID. `consul maint` uses the same one, so only the notes tell them apart. */
const CHECK_ID_PREFIX = "_service_maintenance:";
export const NODE_MAINTENANCE_CHECK_ID = "_node_maintenance";
/** Every release recognizes a mark by this exact text. */
const NOTES = "IBRL is about to move this allocation.";
/** No ACL rule names this service, so only a rule for all services lets a token write it. */
const ANY_SERVICE = "any-service-of-a-job";

export interface Mark {
  node: string;
  serviceId: string;
}

/** Every call rejects only with ConsulError. */
export interface ConsulMarks {
  /** Returns true if the token may mark the services of any job. */
  mayMark(options?: CallOptions): Promise<boolean>;
  /** Marks all of the services or none. It would overwrite an operator's maintenance check, so leave such a service out. */
  addMarks(node: string, serviceIds: readonly string[], options?: CallOptions): Promise<void>;
  /** Lists the datacenter's marks, without the maintenance checks of others. */
  marks(options?: CallOptions): Promise<Mark[]>;
  /** Also succeeds if the mark is gone. */
  removeMark(mark: Mark, options?: CallOptions): Promise<void>;
}

export function maintenanceCheckId(serviceId: string): string {
  return CHECK_ID_PREFIX + serviceId;
}

/** Takes a check as Consul returns it. */
export function isMark({ CheckID, ServiceID, Notes }: json.JsonObject): boolean {
  return Notes === NOTES && typeof ServiceID === "string" && CheckID === maintenanceCheckId(ServiceID);
}

const mark = json.object({ node: json.at("Node", json.text), serviceId: json.at("ServiceID", json.text) });

export function markCalls(transport: Transport): ConsulMarks {
  const needs = "service:write on the job's services";
  return {
    mayMark: async (options) =>
      (await deniedWrites(transport, [{ resource: "service", name: ANY_SERVICE }], options)).length === 0,
    addMarks: (node, serviceIds, options) => {
      const Checks = serviceIds.map((id) => ({
        CheckID: maintenanceCheckId(id),
        Name: "Service Maintenance Mode",
        Notes: NOTES,
        ServiceID: id,
        Status: "critical",
      }));
      return transport.call(options, {
        operation: "catalog.register",
        needs,
        request: { method: "PUT", path: "/catalog/register", body: { Node: node, SkipNodeUpdate: true, Checks } },
        decode: expectTrue,
      });
    },
    marks: (options) =>
      transport.call(options, {
        operation: "health.state",
        needs: "node:read and service:read",
        request: transport.requestBuilder.health.state("critical"),
        query: { filter: `Notes == "${NOTES}"` },
        maxBytes: MAX_LIST_RESPONSE_BYTES,
        decode: (response) => response.decodeList(mark, response.decodeList(json.anyObject).filter(isMark)),
      }),
    removeMark: async ({ node, serviceId }, options) => {
      // With a ServiceID, Consul would delete the service. With an empty CheckID, it would delete the node.
      const body = { Node: node, CheckID: maintenanceCheckId(serviceId) };
      const request = { method: "PUT", path: "/catalog/deregister", body };
      try {
        await transport.call(options, { operation: "catalog.deregister", needs, request, decode: expectTrue });
      } catch (error) {
        if (!(error instanceof ConsulError && error.message.includes("Unknown check"))) throw error;
      }
    },
  };
}
