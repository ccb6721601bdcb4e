/** Declares how a caller turns on TLS and ACLs in a local cluster. Only tests do that, and they implement these types. */

export interface ServiceRequest {
  method?: string;
  body?: string | Uint8Array;
  signal?: AbortSignal;
  /** A token that replaces the management token for this request. */
  token?: string;
}

/** Sends a request with a client certificate and a token. */
export type SecuredFetch = (url: string, init: ServiceRequest) => Promise<Response>;

/** The certificates and tokens that one node's programs need in a secured cluster. */
export interface NodeSecurity {
  /** The `acl` and `tls` blocks for the Consul agent's configuration. */
  agentConfig: Readonly<Record<string, unknown>>;
  /** Requests to the agent go through this function, which has the management token. */
  access: SecuredFetch;
  /** The CONSUL_* variables for the node's sidecar, except the address. */
  sidecarEnv: Readonly<Record<string, string>>;
  /** The `consul` block for the node's Nomad agent, except the address. */
  nomadConsul: Readonly<Record<string, unknown>>;
}

/** A running Consul server, through which policies and tokens are created. */
export interface ConsulServer {
  readonly nodeName: string;
  request(path: string, init: ServiceRequest): Promise<Response>;
}

/** The cluster calls `issue` for each node, starts the servers, calls `provision`, and then starts the rest. */
export interface ClusterSecurity {
  issue(node: string, address: string, isServer: boolean): Promise<NodeSecurity>;
  provision(servers: readonly ConsulServer[]): Promise<void>;
  /** The CONSUL_* variables for a program that reads the cluster, except the address. */
  readonly readerEnv: Record<string, string>;
}
