/**
 * Creates the Consul client, which implements ConsulApi and ConsulSessions. It opens no socket before the first call.
 */
import { agentCalls } from "./agent.js";
import type { CallOptions, ConsulApi, ConsulDiagnostics, ConsulOperator, ConsulSessions, ConsulWan } from "./api.js";
import { catalogCalls } from "./catalog.js";
import { type ConnectRoot, readConnectRoots } from "./connect-ca.js";
import { kvCalls } from "./kv.js";
import { type ConsulMarks, markCalls } from "./marks.js";
import { deniedWrites, type WriteTarget } from "./permissions.js";
import type { ConsulSettings } from "./settings.js";
import { type ConnectOptions, Transport } from "./transport.js";

export type { ConnectOptions };

export interface ConsulConnection
  extends ConsulApi, ConsulDiagnostics, ConsulMarks, ConsulOperator, ConsulSessions, ConsulWan {
  /** The address contains no secret, so it can be logged. */
  readonly address: string;
  deniedWrites(targets: readonly WriteTarget[], options?: CallOptions): Promise<WriteTarget[]>;
  connectRoots(options?: CallOptions): Promise<readonly ConnectRoot[]>;
  /** Uses changed certificate files for later calls. Throws SettingsError, and keeps the old ones, if they are invalid. */
  reloadTls(): void;
  close(): void;
}

/** Reads the certificate files, and throws SettingsError if one cannot be used. */
export function connectConsul(settings: ConsulSettings, options: ConnectOptions = {}): ConsulConnection {
  const transport = new Transport(settings, options);
  return {
    address: transport.address,
    deniedWrites: (targets, call) => deniedWrites(transport, targets, call),
    connectRoots: (call) => readConnectRoots(transport, call),
    reloadTls: () => transport.reloadTls(),
    close: () => transport.close(),
    ...agentCalls(transport),
    ...catalogCalls(transport),
    ...kvCalls(transport),
    ...markCalls(transport),
  };
}
