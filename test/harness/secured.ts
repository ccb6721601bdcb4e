/**
 * Changes a node's ACL rules and token in a secured cluster, and reads the resulting permission errors from its
 * sidecar's log.
 */
import { readFileSync } from "node:fs";
import { rename, writeFile } from "node:fs/promises";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { policyOf } from "./cluster.js";
import { securityOf } from "./consul-security.js";
import { sidecarOf } from "./observe.js";

/** Returns the rules of the shipped ACL policy for the node's sidecar, one string per rule. */
export function rulesOf(node: string): string[] {
  return policyOf("sidecar", node)
    .split("\n")
    .filter((line) => /^\w+ "/.test(line));
}

async function aclRequest<T>(
  cluster: LocalCluster,
  method: "PUT" | "GET" | "DELETE",
  path: string,
  body?: object,
): Promise<T> {
  const response = await serverOf(cluster).consul.request(path, {
    method,
    ...(body && { body: JSON.stringify(body) }),
  });
  if (!response.ok) throw new Error(`${path}: ${String(response.status)} ${await response.text()}`);
  return (await response.json()) as T;
}

function serverOf(cluster: LocalCluster): LocalNode {
  return cluster.nodes[0] as LocalNode;
}

const policyName = (cluster: LocalCluster, node: LocalNode): string => securityOf(cluster)?.policyName(node.name) ?? "";

/** Replaces the rules of the node's ACL policy. Consul agents cache the old policy for up to acl.policy_ttl. */
export async function setRules(cluster: LocalCluster, node: LocalNode, rules: readonly string[]): Promise<void> {
  const Name = policyName(cluster, node);
  const { ID } = await aclRequest<{ ID: string }>(cluster, "GET", `/v1/acl/policy/name/${Name}`);
  await aclRequest(cluster, "PUT", `/v1/acl/policy/${ID}`, { Name, Rules: rules.join("\n") });
}

interface AclToken {
  AccessorID: string;
  SecretID: string;
}

/** Creates another token with the node's ACL policy. `ttl` is a Consul duration of at least one minute. */
export function makeToken(cluster: LocalCluster, node: LocalNode, ttl?: string): Promise<AclToken> {
  return aclRequest<AclToken>(cluster, "PUT", "/v1/acl/token", {
    Policies: [{ Name: policyName(cluster, node) }],
    ...(ttl && { ExpirationTTL: ttl }),
  });
}

/** Returns the variables for a command that an operator runs, whose token has the shipped policies. */
export async function operatorEnvironment(cluster: LocalCluster): Promise<Record<string, string>> {
  if (cluster.security === null) return cluster.environment();
  return environmentWithRules(cluster, "ibrl-test-operator", policyOf("reader") + policyOf("operator"));
}

/** Returns the variables for a command whose token has a new policy with only these rules. */
export async function environmentWithRules(
  cluster: LocalCluster,
  Name: string,
  Rules: string,
): Promise<Record<string, string>> {
  await aclRequest(cluster, "PUT", "/v1/acl/policy", { Name, Rules });
  const { SecretID } = await aclRequest<AclToken>(cluster, "PUT", "/v1/acl/token", { Policies: [{ Name }] });
  const { CONSUL_HTTP_TOKEN_FILE: _, ...env } = cluster.environment();
  return { ...env, CONSUL_HTTP_TOKEN: SecretID };
}

export async function revoke(cluster: LocalCluster, { AccessorID }: AclToken): Promise<void> {
  await aclRequest(cluster, "DELETE", `/v1/acl/token/${AccessorID}`);
}

/** Replaces the node's token file atomically, as an operator's tooling would. */
export async function replaceTokenFile(cluster: LocalCluster, node: LocalNode, secret: string): Promise<void> {
  const file = securityOf(cluster)?.tokenFile(node.name) ?? "";
  await writeFile(`${file}.new`, `${secret}\n`, { mode: 0o600 });
  await rename(`${file}.new`, file);
}

/**
 * Returns the dependencies whose latest log line reports a refusal. Each maps to the missing permission, or to the
 * reason if Consul names no permission.
 */
export function refusals(node: LocalNode): Record<string, string> {
  const last = new Map<string, { msg: string; permission?: string; reason?: string }>();
  for (const line of readFileSync(sidecarOf(node).logFile, "utf8").trimEnd().split("\n")) {
    if (!line.includes('"dependency"')) continue;
    const said = JSON.parse(line) as { dependency: string; msg: string; permission?: string; reason?: string };
    last.set(said.dependency, said);
  }
  const refusing = [...last].filter(([, { msg }]) => msg === "Dependency refuses us");
  return Object.fromEntries(
    refusing.map(([dependency, { permission, reason }]) => [dependency, permission ?? reason ?? ""]),
  );
}
