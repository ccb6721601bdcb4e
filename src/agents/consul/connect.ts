/** The connection to Consul: every call of ConsulApi and ConsulSessions. It opens no socket before the first call. */
import { agentCalls } from "./agent.js";
import type { ConsulApi, ConsulSessions } from "./api.js";
import { catalogCalls } from "./catalog.js";
import { kvCalls } from "./kv.js";
import type { ConsulSettings } from "./settings.js";
import { type ConnectOptions, Transport } from "./transport.js";

export type { ConnectOptions };

export interface ConsulConnection extends ConsulApi, ConsulSessions {
  /** Without secrets, for logs. */
  readonly address: string;
  close(): void;
}

/** Reads the certificate files; throws SettingsError if one cannot be used. */
export function connectConsul(settings: ConsulSettings, options: ConnectOptions = {}): ConsulConnection {
  const transport = new Transport(settings, options);
  return {
    address: transport.address,
    close: () => transport.close(),
    ...agentCalls(transport),
    ...catalogCalls(transport),
    ...kvCalls(transport),
  };
}
