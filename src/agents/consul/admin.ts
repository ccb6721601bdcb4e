/**
 * Implements the calls of `hypercore install` and `uninstall`, which have a management token. They are apart from
 * connect.ts, so that a sidecar does not load them.
 */
import * as json from "../../base/json/json-fields.js";
import type { Field } from "../../base/fields.js";
import { readConnectRoots } from "./connect-ca.js";
import type { ConsulSettings } from "./settings.js";
import { MAX_LIST_RESPONSE_BYTES, Transport } from "./transport.js";

export type ConsulAdmin = ReturnType<typeof connectConsulAdmin>;

export interface ConsulAclPolicy {
  name: string;
  rules: string;
  /** The only datacenter in which the policy applies. Absent if it applies in all. */
  onlyIn?: string;
}

export interface ConsulAgentConfig {
  httpPort: number | undefined;
  httpsPort: number | undefined;
  /** The IP addresses on which the agent listens, if it names them. */
  httpHosts: readonly string[];
  httpsHosts: readonly string[];
  wantsClientCertificate: boolean;
  usesConnectCa: boolean;
}

/** Throws SettingsError if a certificate file cannot be used. Every call rejects only with ConsulError. */
export function connectConsulAdmin(settings: ConsulSettings) {
  const transport = new Transport(settings, { retriesRateLimit: true });
  const call = <T>(request: { method: string; path: string; body?: unknown }, result: Field<T>, query = {}) =>
    transport.call(undefined, {
      operation: request.path.split("/").slice(1, 3).join("."),
      needs: "the policy global-management",
      request,
      query,
      maxBytes: MAX_LIST_RESPONSE_BYTES,
      decode: (response) => result.read(response.json()),
    });
  const get = <T>(path: string, result: Field<T>, query = {}) => call({ method: "GET", path }, result, query);
  const put = <T>(path: string, body: unknown, result: Field<T>) => call({ method: "PUT", path, body }, result);
  const remove = async (path: string, query = {}) => {
    await call({ method: "DELETE", path }, json.anyValue, query);
  };

  return {
    close: () => transport.close(),
    agentConfig: () => get("/agent/self", agentConfig),
    connectRoots: () => readConnectRoots(transport),

    policies: () => get("/acl/policies", json.arrayOrEmpty(listedPolicy)),
    policyRules: (id: string) => get(`/acl/policy/${id}`, json.property("Rules", json.stringOrEmpty)),
    /** Creates the policy, or replaces the one with this ID. Returns its ID. */
    putPolicy: (policy: ConsulAclPolicy & { id: string | undefined; description: string }) => {
      const body = {
        Name: policy.name,
        Description: policy.description,
        Rules: policy.rules,
        Datacenters: [policy.onlyIn ?? []].flat(),
      };
      return put(policy.id === undefined ? "/acl/policy" : `/acl/policy/${policy.id}`, body, policyId);
    },
    deletePolicy: (id: string) => remove(`/acl/policy/${id}`),

    tokensWithPolicy: (id: string) => get("/acl/tokens", json.arrayOrEmpty(listedToken), { policy: id }),
    tokenSecret: (accessor: string) => get(`/acl/token/${accessor}`, secret),
    /** Returns the secret of a new token that has the policy with this ID. */
    createToken: (Description: string, ID: string) => put("/acl/token", { Description, Policies: [{ ID }] }, secret),
    /** Gives a token this policy or takes it away, and keeps the token's secret. */
    linkPolicy: async (accessor: string, ID: string, isLinked: boolean) => {
      const token = await get(`/acl/token/${accessor}`, json.anyObject);
      const others = policiesOfToken.read(token).filter((policy) => policy["ID"] !== ID);
      await put(`/acl/token/${accessor}`, { ...token, Policies: isLinked ? [...others, { ID }] : others }, secret);
    },
    deleteToken: (accessor: string) => remove(`/acl/token/${accessor}`),

    /** Removes a service from the catalog, or the whole node if no service is given. */
    deregister: async (Node: string, ServiceID?: string) => {
      await put("/catalog/deregister", { Node, ServiceID }, json.anyValue);
    },
    kvDeletePrefix: (prefix: string) =>
      remove(`/kv/${prefix.split("/").map(encodeURIComponent).join("/")}`, { recurse: "true" }),
  };
}

const policyId = json.property("ID", json.text);
const secret = json.property("SecretID", json.text);
const policiesOfToken = json.property("Policies", json.arrayOrEmpty(json.anyObject));
const listedPolicy = json.object({ id: json.at("ID", json.text), name: json.at("Name", json.text) });
const listedToken = json.object({
  accessor: json.at("AccessorID", json.text),
  description: json.at("Description", json.stringOrEmpty),
  policies: json.at("Policies", json.arrayOrEmpty(json.property("Name", json.text))),
  hasIdentity: json.at(
    "",
    json.mapped(json.anyObject, (token) =>
      Object.keys(token).some((key) => /Identities$|^Roles$|^Templated/.test(key)),
    ),
  ),
});

/** A port that is turned off is -1. */
const port = json.field((value) => (typeof value === "number" && value > 0 ? value : undefined));
/** A listener has a form such as tcp://10.0.0.7:8500, tcp://[::]:8500 or unix:///run/consul.sock. */
const tcpHosts = json.mapped(json.lenient(json.array(json.string)), (listeners = []) =>
  listeners.flatMap((listener) => /^tcp:\/\/\[?(.+?)\]?:\d+$/.exec(listener)?.[1] ?? []),
);
const isSet = (path: string) => json.at(path, json.equals(true));

/** Consul does not promise to keep the fields of DebugConfig, so none of them is required. */
const agentConfig = json.mapped(
  json.property(
    "DebugConfig",
    json.object({
      httpPort: json.at("HTTPPort", port),
      httpsPort: json.at("HTTPSPort", port),
      httpHosts: json.at("HTTPAddrs", tcpHosts),
      httpsHosts: json.at("HTTPSAddrs", tcpHosts),
      verifiesHttps: isSet("TLS.HTTPS.VerifyIncoming"),
      // Consul before 1.12 has these two.
      verifiedHttps: isSet("VerifyIncomingHTTPS"),
      verifiedAll: isSet("VerifyIncoming"),
      signsClients: isSet("AutoEncryptAllowTLS"),
      isSignedClient: isSet("AutoEncryptTLS"),
      configuresClients: isSet("AutoConfig.Authorizer.Enabled"),
      isConfiguredClient: isSet("AutoConfig.Enabled"),
    }),
  ),
  (config): ConsulAgentConfig => ({
    httpPort: config.httpPort,
    httpsPort: config.httpsPort,
    httpHosts: config.httpHosts,
    httpsHosts: config.httpsHosts,
    wantsClientCertificate: config.verifiesHttps || config.verifiedHttps || config.verifiedAll,
    usesConnectCa:
      config.signsClients || config.isSignedClient || config.configuresClients || config.isConfiguredClient,
  }),
);
