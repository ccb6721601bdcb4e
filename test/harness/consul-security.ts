/**
 * Secures the Consul of a local cluster as in production: ACLs that deny by default, a token for each agent and each
 * sidecar, and mTLS for RPC and HTTPS, with certificates from `consul tls`. The caller provides the ACL rules. Tokens
 * are stored in files that only this user can read.
 */
import { randomUUID } from "node:crypto";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { isVersionAtLeast } from "../../src/base/text/version.js";
import type { ClusterSecurity, ConsulServer, NodeSecurity } from "../../src/dev/agents/security.js";
import { execute, type Program } from "../../src/dev/binaries/program.js";
import type { LocalCluster, LocalClusterOptions } from "../../src/dev/local-cluster.js";
import { fetchOverTls, type HttpsAccess } from "./https-access.js";

/** The rules of the Consul ACL policies that IBRL needs, in HCL. */
export interface ConsulRules {
  /** Returns the rules for the token of a node's sidecar. */
  sidecar(node: string, datacenter: string): string;
  /** The rules for the token with which commands read the cluster from Consul. */
  reader: string;
}

interface NodeTokens {
  agent: string;
  sidecar: string;
}

/** These ACL rules are for Consul's DNS and for the Nomad agents. IBRL itself does not need them. */
const DNS_RULES = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }';
const NOMAD_RULES =
  `${DNS_RULES} agent_prefix "" { policy = "read" } ` +
  `service_prefix "" { policy = "write" } key_prefix "" { policy = "read" }`;

/** Returns the option `secured` of a local cluster whose sidecars and reader have tokens with these rules. */
export function securedBy(rules: ConsulRules, usesAutoEncrypt = false): NonNullable<LocalClusterOptions["secured"]> {
  return async (consul, directory, datacenter) => {
    const security = new ConsulSecurity(consul, directory, datacenter, rules, usesAutoEncrypt);
    await security.create();
    return security;
  };
}

/** Returns undefined if the cluster is not secured. */
export function securityOf({ security }: LocalCluster): ConsulSecurity | undefined {
  return security instanceof ConsulSecurity ? security : undefined;
}

class ConsulSecurity implements ClusterSecurity {
  readonly #tokens = new Map<string, NodeTokens>();
  readonly #sharedTokens = { management: randomUUID(), reader: randomUUID(), dns: randomUUID(), nomad: randomUUID() };

  constructor(
    private readonly binary: Program,
    private readonly directory: string,
    private readonly datacenter: string,
    private readonly rules: ConsulRules,
    private readonly usesAutoEncrypt: boolean,
  ) {}

  /** Creates the certificate authority and the client certificate. It must run before all other methods. */
  async create(): Promise<void> {
    await mkdir(this.directory, { mode: 0o700 });
    await this.#consulTls(this.directory, "ca", "create");
    await this.#consulTls(this.directory, "cert", "create", "-cli");
    await writeFile(this.#filePath("reader.token"), this.#sharedTokens.reader, { mode: 0o600 });
  }

  /** Creates a node's certificate and token secrets. The tokens work only after `provision`. */
  async issue(node: string, address: string, isServer: boolean): Promise<NodeSecurity> {
    const tokens = { agent: randomUUID(), sidecar: randomUUID() };
    this.#tokens.set(node, tokens);
    await mkdir(this.#filePath(node), { mode: 0o700 });
    const kind = isServer ? "server" : "client";
    const authority = ["-ca", this.#filePath("consul-agent-ca.pem"), "-key", this.#filePath("consul-agent-ca-key.pem")];
    await this.#consulTls(
      this.#filePath(node),
      "cert",
      "create",
      `-${kind}`,
      "-dc",
      this.datacenter,
      `-additional-ipaddress=${address}`,
      ...authority,
    );
    await writeFile(this.tokenFile(node), tokens.sidecar, { mode: 0o600 });
    const pem = (suffix: string): string =>
      join(this.#filePath(node), `${this.datacenter}-${kind}-consul-0${suffix}.pem`);
    const { ca, cert, key } = this.#clientCertFiles;
    const read = (path: string): Promise<string> => readFile(path, "utf8");
    const identity = { cert: await read(cert), key: await read(key), token: this.#sharedTokens.management };
    return {
      agentConfig: {
        acl: {
          enabled: true,
          default_policy: "deny",
          enable_key_list_policy: true,
          tokens: {
            agent: tokens.agent,
            [dnsTokenConfigKey(this.binary.version)]: this.#sharedTokens.dns,
            ...(isServer && { initial_management: this.#sharedTokens.management }),
          },
        },
        ...(this.usesAutoEncrypt && {
          auto_encrypt: isServer ? { allow_tls: true } : { tls: true, ip_san: [address] },
        }),
        tls: {
          defaults: {
            ca_file: ca,
            ...((isServer || !this.usesAutoEncrypt) && { cert_file: pem(""), key_file: pem("-key") }),
            verify_incoming: true,
            verify_outgoing: true,
          },
          internal_rpc: { verify_server_hostname: true },
        },
      },
      access: async (url, options) =>
        fetchOverTls({ ca: await read(isServer ? ca : this.#allCasFile), ...identity })(url, options),
      // The same tests run without ACLs, and read the sidecars without a credential.
      sidecarEnv: { ...this.#clientEnvironment(this.tokenFile(node)), IBRL_PRIVATE_READS: "false" },
      nomadConsul: {
        ssl: true,
        ca_file: this.#allCasFile,
        cert_file: cert,
        key_file: key,
        token: this.#sharedTokens.nomad,
      },
    };
  }

  get readerEnv(): Record<string, string> {
    return this.#clientEnvironment(this.#filePath("reader.token"));
  }

  /** Returns the path of the file with the token of the node's sidecar. */
  tokenFile(node: string): string {
    return join(this.#filePath(node), "sidecar.token");
  }

  /** Returns the name of the ACL policy for the node's sidecar. */
  policyName(node: string): string {
    return `ibrl-sidecar-${node}`;
  }

  /** Creates the policies and tokens through a server that is ready, and then gives each server its agent token. */
  async provision(servers: readonly ConsulServer[]): Promise<void> {
    const [server] = servers;
    if (server === undefined) throw new RangeError("a cluster without a server");
    const token = async (secret: string, name: string, rules: string): Promise<void> => {
      await putJson(server, "/v1/acl/policy", { Name: name, Rules: rules });
      await putJson(server, "/v1/acl/token", { SecretID: secret, Description: name, Policies: [{ Name: name }] });
    };
    await token(this.#sharedTokens.reader, "ibrl-reader", this.rules.reader);
    await token(this.#sharedTokens.dns, "dns", DNS_RULES);
    await token(this.#sharedTokens.nomad, "nomad", NOMAD_RULES);
    for (const [node, secrets] of this.#tokens) {
      await token(secrets.sidecar, this.policyName(node), this.rules.sidecar(node, this.datacenter));
      await putJson(server, "/v1/acl/token", {
        SecretID: secrets.agent,
        Description: `agent ${node}`,
        NodeIdentities: [{ NodeName: node, Datacenter: this.datacenter }],
      });
    }
    for (const agent of servers)
      await putJson(agent, "/v1/agent/token/agent", { Token: this.#tokens.get(agent.nodeName)?.agent });
    if (this.usesAutoEncrypt) await this.#trustConnectCa(server);
  }

  async #trustConnectCa(server: ConsulServer): Promise<void> {
    const response = await server.request("/v1/connect/ca/roots?pem=true", {});
    if (!response.ok) throw new Error(`the Connect CA has no root: ${await response.text()}`);
    await writeFile(this.#allCasFile, (await readFile(this.#clientCertFiles.ca, "utf8")) + (await response.text()));
  }

  /** The path of the CAs that sign the agents' certificates. */
  get #allCasFile(): string {
    return this.usesAutoEncrypt ? this.#filePath("all-cas.pem") : this.#clientCertFiles.ca;
  }

  /** The paths of the CA certificate, and of the certificate and key that all API clients share. */
  get #clientCertFiles(): Pick<HttpsAccess, "ca" | "cert" | "key"> {
    const client = this.#filePath(`${this.datacenter}-cli-consul-0`);
    return { ca: this.#filePath("consul-agent-ca.pem"), cert: `${client}.pem`, key: `${client}-key.pem` };
  }

  #clientEnvironment(tokenFile: string): Record<string, string> {
    const { ca, cert, key } = this.#clientCertFiles;
    return {
      CONSUL_CACERT: ca,
      CONSUL_CLIENT_CERT: cert,
      CONSUL_CLIENT_KEY: key,
      CONSUL_HTTP_TOKEN_FILE: tokenFile,
    };
  }

  #filePath(name: string): string {
    return join(this.directory, name);
  }

  /** Runs `consul tls`, which writes its files to the working directory. */
  async #consulTls(cwd: string, ...args: string[]): Promise<void> {
    await execute(this.binary.path, ["tls", ...args], { cwd, env: {} });
  }
}

/**
 * Returns the configuration key for the DNS token. Before Consul 1.17 it is `default`, which also applies to requests
 * without a token. Consul refuses to start with an unknown key.
 */
export function dnsTokenConfigKey(version: string): "dns" | "default" {
  return isVersionAtLeast(version, "1.17") ? "dns" : "default";
}

async function putJson(agent: ConsulServer, path: string, body: unknown): Promise<void> {
  const response = await agent.request(path, { method: "PUT", body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
}
