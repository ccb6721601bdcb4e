/**
 * Registers the example database of `hypercore dev --zones` in Consul, and moves it for `--failover`. No database runs:
 * a failover swaps the tags of two instances, as Patroni does. A file in the cluster's directory says which is the primary.
 */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import * as json from "../../base/json/json-fields.js";
import { DevError, reasonOf } from "../dev-error.js";
import type { LocalCluster, LocalNode } from "../local-cluster.js";
import { RunFolder } from "../run-folder.js";
import { NODE_ZONES } from "./zones.js";

const SERVICE = "postgres";
export const DATABASE_TARGET = `primary.${SERVICE}`;
/** The policy that nomad/near-database.nomad.hcl uses. */
export const DATABASE_POLICY = "near-pg";

const ROLES_FILE = "database.json";
const REGISTER_TIMEOUT_MS = 10_000;

const databaseHost = json.object({ node: json.text, zone: json.text, consulUrl: json.text });
const databaseRoles = json.object({ primary: databaseHost, replica: databaseHost });
type DatabaseHost = ReturnType<typeof databaseHost.read>;
type DatabaseRoles = ReturnType<typeof databaseRoles.read>;

/** Each zone's second node gets an instance, so that killing the primary's node spares the web UI on the first node. */
export async function createDatabase({ folder, nodes }: LocalCluster): Promise<DatabaseHost> {
  const hostAt = (index: number): DatabaseHost => {
    const { name, consul } = nodes[index] as LocalNode;
    return { node: name, zone: NODE_ZONES[index] as string, consulUrl: consul.httpUrl };
  };
  const roles = { primary: hostAt(1), replica: hostAt(3) };
  await assignRoles(folder, roles);
  return roles.primary;
}

/**
 * Promotes the replica, and returns a sentence that says so. `directory` chooses among several running clusters. Rejects
 * with `bad-option` unless exactly one cluster matches, or with `command-failed` if the replica's node is down.
 */
export async function failOver(prefix: string, directory: string | undefined): Promise<string> {
  const folder = findCluster(prefix, directory);
  const { primary: from, replica: to } = readRoles(folder);
  await assignRoles(folder, { primary: to, replica: from });
  return `${DATABASE_TARGET} has moved from ${from.node} (${from.zone}) to ${to.node} (${to.zone}).`;
}

/**
 * Tags the replica as such, if its node runs. Call this after a node's restart too, because an agent that was down during
 * a failover restores its old tag.
 */
export async function tagReplica(folder: string): Promise<void> {
  await register(readRoles(folder).replica, "replica").catch(() => {});
}

async function assignRoles(folder: string, roles: DatabaseRoles): Promise<void> {
  await register(roles.primary, "primary").catch((error: unknown) => {
    const { node } = roles.primary;
    throw new DevError(
      "command-failed",
      `${node} cannot become the primary (${reasonOf(error)}). If you have killed it, run \`dev --start ${node}\`.`,
    );
  });
  writeFileSync(join(folder, ROLES_FILE), JSON.stringify(roles));
  await tagReplica(folder);
}

async function register({ consulUrl }: DatabaseHost, role: keyof DatabaseRoles): Promise<void> {
  const response = await fetch(`${consulUrl}/v1/agent/service/register`, {
    method: "PUT",
    body: JSON.stringify({ Name: SERVICE, Tags: [role] }),
    signal: AbortSignal.timeout(REGISTER_TIMEOUT_MS),
  });
  if (!response.ok) throw new Error(await response.text());
}

function readRoles(folder: string): DatabaseRoles {
  return json.jsonString(databaseRoles).read(readFileSync(join(folder, ROLES_FILE), "utf8"));
}

function findCluster(prefix: string, directory: string | undefined): string {
  const all = RunFolder.running(prefix)
    .map(({ path }) => path)
    .filter((path) => existsSync(join(path, ROLES_FILE)));
  if (all.length === 0)
    throw new DevError("bad-option", "--failover needs a running local cluster that was started with --zones.");
  const [found, another] = all.filter((path) => directory === undefined || path === resolve(directory));
  if (found !== undefined && another === undefined) return found;
  const problem = found === undefined ? `${directory} is not a cluster with zones` : "Several clusters have zones";
  throw new DevError("bad-option", `${problem}. Give --failover one of these directories: ${all.join(", ")}`);
}
