/** Declares the settings with which a sidecar joins a federation. As in Vistara Hypercore, they begin with `beacon`. */
import { settingGroup, type SettingValues } from "../../runtime/setting-table.js";

const beacon = settingGroup("Beacon");

export const FEDERATION_SETTINGS = [
  beacon(
    "beacon-endpoint",
    "text",
    "URL of a federation to join (grpc or grpcs). With http, https or tcp, the sidecar only checks if it answers.",
  ),
  beacon(
    "beacon-network-key",
    "list",
    "Public key of the federation, or of each of its servers: 64 hex digits or a file. " +
      "Default: the first key that is seen after the start.",
    { env: "IBRL_BEACON_NETWORK_KEYS", items: "keys" },
  ),
  beacon("beacon-ca-file", "path", "CA certificates (PEM) to check a grpcs endpoint with. Default: those of Node.js."),
  beacon("beacon-cert-file", "path", "Client certificate (PEM) for a grpcs endpoint."),
  beacon("beacon-key-file", "path", "Private key (PEM) of the client certificate."),
] as const;

export interface FederationSettings {
  /** The URL is empty if the sidecar joins no federation. */
  beaconEndpoint: string;
  /** Each entry is a public key in hex, or the path of a file that contains keys. */
  beaconNetworkKeys: readonly string[];
  /** A path is empty if it is not set. */
  beaconTls: { caFile: string; certFile: string; keyFile: string };
}

export function federationSettings(
  values: SettingValues<(typeof FEDERATION_SETTINGS)[number]["name"]>,
): FederationSettings {
  return {
    beaconEndpoint: values.text("beacon-endpoint"),
    beaconNetworkKeys: values.list("beacon-network-key"),
    beaconTls: {
      caFile: values.text("beacon-ca-file"),
      certFile: values.text("beacon-cert-file"),
      keyFile: values.text("beacon-key-file"),
    },
  };
}
