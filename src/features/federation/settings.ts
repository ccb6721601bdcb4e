/**
 * Declares the settings with which a sidecar joins a federation. Their flags begin with `--beacon`, as in Vistara
 * Hypercore.
 */
import { settingGroup, type SettingValues } from "../../runtime/settings/setting-table.js";

const beaconSetting = settingGroup("Beacon");

export const FEDERATION_SETTINGS = [
  beaconSetting(
    "beacon-endpoint",
    "text",
    "URL of the federation server to join, beginning with grpc:// or grpcs://. With an http, https or tcp " +
      "URL, the sidecar joins no federation and only checks whether the endpoint responds.",
  ),
  beaconSetting(
    "beacon-network-key",
    "list",
    "Public key of the federation server, as 64 hex digits or a file. Give one key for each server if their " +
      "keys differ. Default: the sidecar trusts the first key that it sees after it starts.",
    { env: "IBRL_BEACON_NETWORK_KEYS", items: "keys" },
  ),
  beaconSetting(
    "beacon-ca-file",
    "path",
    "CA certificates (PEM) for verifying the TLS certificate of a grpcs federation server. Default: the CA " +
      "certificates that are built into Node.js.",
  ),
  beaconSetting("beacon-cert-file", "path", "Client certificate (PEM) to present to a grpcs federation server."),
  beaconSetting("beacon-key-file", "path", "Private key (PEM) of the certificate in --beacon-cert-file."),
] as const;

export type FederationSettings = ReturnType<typeof federationSettings>;

export function federationSettings(values: SettingValues<(typeof FEDERATION_SETTINGS)[number]["name"]>) {
  return {
    /** The URL is empty if the sidecar joins no federation. */
    beaconEndpoint: values.text("beacon-endpoint"),
    /** Each entry is a public key in hex, or the path of a file that contains keys. */
    beaconNetworkKeys: values.list("beacon-network-key"),
    /** A path is empty if it is not set. */
    beaconTls: {
      caFile: values.text("beacon-ca-file"),
      certFile: values.text("beacon-cert-file"),
      keyFile: values.text("beacon-key-file"),
    },
  };
}
