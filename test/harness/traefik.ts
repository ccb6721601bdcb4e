/** Runs a real Traefik with its default settings on a lab's first node. It routes to the services in Consul's catalog. */
import { join } from "node:path";
import { ManagedProcess } from "../../src/dev/agents/managed-process.js";
import { fromCondaForge, type JobLab } from "./job-lab.js";

const VERSION = "3.7.1";

/** A request to port 8088 goes to the service that its Host header names, if that has the tag `traefik.enable=true`. */
export async function startTraefik(lab: JobLab): Promise<ManagedProcess> {
  const consul = {
    exposedByDefault: "false",
    "endpoint.address": "127.0.0.1:8500",
    "endpoint.scheme": "https",
    "endpoint.tls.ca": "ca.pem",
    "endpoint.tls.cert": "client.pem",
    "endpoint.tls.key": "client-key.pem",
  };
  const [command = "", ...args] = [
    ...lab.space(0).prefix,
    await fromCondaForge("traefik", VERSION),
    "--global.checkNewVersion=false",
    "--entryPoints.web.address=127.0.0.1:8088",
    ...Object.entries(consul).map(([name, value]) => `--providers.consulCatalog.${name}=${value}`),
  ];
  const { env, folder } = lab;
  const logFile = join(folder.path, "traefik.log");
  const traefik = new ManagedProcess({ name: "traefik", command, args, env, cwd: folder.path, logFile, run: folder });
  await traefik.start();
  return traefik;
}
