/** Uses `nomad tls` to create a CA, a certificate for the Nomad agents and a certificate for their API clients. */
import { execFile } from "node:child_process";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { promisify } from "node:util";
import type { SecuredFetch } from "../../src/dev/agents/security.js";
import { fetchOverTls } from "./https-access.js";

export interface NomadTls {
  /** The `tls` block for each agent. It enables mTLS for both HTTP and RPC. */
  config: Readonly<Record<string, unknown>>;
  /** An API client needs these NOMAD_* variables in addition to NOMAD_ADDR. */
  env: Readonly<Record<string, string>>;
  access: SecuredFetch;
}

/** Writes the certificates into `folder`, which must exist. The agents' certificate is valid for `addresses`. */
export async function nomadTls(binary: string, folder: string, addresses: readonly string[]): Promise<NomadTls> {
  const pem = (name: string): string => join(folder, `${name}.pem`);
  for (const args of [
    ["ca", "create"],
    ["cert", "create", "-server", ...addresses.map((address) => `-additional-ipaddress=${address}`)],
    ["cert", "create", "-cli"],
  ]) {
    await promisify(execFile)(binary, ["tls", ...args], { cwd: folder });
  }
  const [ca, cert, key] = await Promise.all(
    ["nomad-agent-ca", "global-cli-nomad", "global-cli-nomad-key"].map((name) => readFile(pem(name), "utf8")),
  );
  return {
    config: {
      http: true,
      rpc: true,
      verify_https_client: true,
      verify_server_hostname: true,
      ca_file: pem("nomad-agent-ca"),
      cert_file: pem("global-server-nomad"),
      key_file: pem("global-server-nomad-key"),
    },
    env: {
      NOMAD_CACERT: pem("nomad-agent-ca"),
      NOMAD_CLIENT_CERT: pem("global-cli-nomad"),
      NOMAD_CLIENT_KEY: pem("global-cli-nomad-key"),
      NOMAD_TLS_SERVER_NAME: "server.global.nomad",
    },
    access: fetchOverTls({ ca: ca ?? "", cert: cert ?? "", key: key ?? "", token: "" }),
  };
}
