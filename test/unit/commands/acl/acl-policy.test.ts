/** Checks the shipped Consul ACL policies against the KV keys and names that the code uses. */
import {
  allowListKey,
  CONTROLLER_NODE,
  EVENT_NAME,
  NODES_PREFIX,
  pinKey,
  pinsPrefix,
  SERVICE_NAME,
  stateKey,
} from "../../../../src/beacon/records/consul-documents.js";
import { leaseKey } from "../../../../src/features/incidents/store/documents.js";
import { decisionKey } from "../../../../src/policy/decision/decision-document.js";
import { policyBytesKey, policyNameKey } from "../../../../src/policy/stored-policy.js";
import { ACL_ROLES, aclPolicy } from "../../../../src/cli/install/plan/acl-policy.js";
import { policyOf } from "../../../harness/cluster.js";
import { silencesPrefix } from "../../../../src/beacon/silence-codec.js";

interface Rule {
  resource: string;
  label: string;
  policy: string;
}

const rulesIn = (hcl: string): Rule[] =>
  [...hcl.matchAll(/^(\w+) "([^"]*)" \{ policy = "(\w+)" \}$/gm)].map(([, resource = "", label = "", policy = ""]) => ({
    resource,
    label,
    policy,
  }));
const sidecar = rulesIn(policyOf("sidecar", "node-1", "dc7"));

describe("aclPolicy", () => {
  test.each([
    ["its own state", "key_prefix", "write", (label: string) => stateKey("node-1").startsWith(label)],
    ["its own pin", "key", "write", (label: string) => label === pinKey("dc7", "node-1")],
    ["the incidents", "key_prefix", "write", (label: string) => leaseKey("dc7").startsWith(label)],
    ["all states", "key_prefix", "list", (label: string) => NODES_PREFIX.startsWith(label)],
    ["all pins", "key_prefix", "list", (label: string) => pinsPrefix("dc7").startsWith(label)],
    ["the service", "service", "write", (label: string) => label === SERVICE_NAME],
    ["the event", "event", "write", (label: string) => label === EVENT_NAME],
  ])("for a sidecar has a rule that covers %s", (_, resource, policy, covers) => {
    expect(
      sidecar.filter((rule) => rule.resource === resource && rule.policy === policy && covers(rule.label)),
    ).toHaveLength(1);
  });

  test("lets an operator, but neither a reader nor a sidecar, write the allow-list, policies, pins, silences and all traffic reports", () => {
    for (const key of [
      allowListKey("dc7"),
      policyNameKey("near"),
      pinKey("dc7", "node-1"),
      silencesPrefix("dc7"),
      "ibrl/v1/usage/dc7/",
    ]) {
      const writes = (rules: Rule[]) =>
        rules.filter(
          ({ resource, policy, label }) => resource === "key_prefix" && policy === "write" && key.startsWith(label),
        );
      expect([
        writes(rulesIn(policyOf("operator", undefined, "dc7"))).length,
        writes(rulesIn(policyOf("reader"))).length,
        writes(sidecar).length,
      ]).toEqual([1, 0, 0]);
    }
  });

  /** Matches the prefixes that an operator may write. */
  const OPERATOR_PREFIXES = /^ibrl\/v1\/(?:(?:trust|pins|silences|usage)\/dc7\/|policies\/|pause\/dc7)$/;
  /** Matches what a placer may write: its own node's keys and the shared lock, incidents, decisions and policies. */
  const PLACER_PREFIXES = /\/node-1\b|^ibrl\/v1\/(?:(?:placement|incidents)\/dc7|decisions|policies)\/$/;

  test.each([
    ["decisions", decisionKey("0".repeat(32))],
    ["policies by name", policyNameKey("near")],
    ["policies' bytes", policyBytesKey("0".repeat(64))],
  ])("lets a placer, but not a plain sidecar, write %s", (_, key) => {
    const writes = (rules: Rule[]) =>
      rules.filter(
        ({ resource, policy, label }) => resource === "key_prefix" && policy === "write" && key.startsWith(label),
      );
    expect(writes(rulesIn(policyOf("placer", "node-1", "dc7")))).toHaveLength(1);
    expect(writes(sidecar)).toEqual([]);
  });

  test.each(ACL_ROLES)(
    "for the role %s has only rules and comments, ends prefixes in a slash, and grants writes only to the role's keys",
    (role) => {
      const hcl = policyOf(role, "node-1", "dc7");
      for (const { resource, label, policy } of rulesIn(hcl)) {
        if (resource === "key_prefix") expect(label).toMatch(/\/$/);
        if (policy === "write" && resource.startsWith("key"))
          expect(label).toMatch(
            role === "placer" || role === "controller"
              ? PLACER_PREFIXES
              : role === "operator"
                ? OPERATOR_PREFIXES
                : role === "network"
                  ? /^ibrl\/v1\/network\/$/
                  : role === "shared"
                    ? /^ibrl\/v1\/(?:nodes|(?:usage|pins|rotations|incidents)\/dc7)\/$/
                    : /\/node-1\b|^ibrl\/v1\/incidents\/dc7\/$/,
          );
      }
      expect(hcl.split("\n").filter((line) => line !== "" && !line.startsWith("#"))).toHaveLength(rulesIn(hcl).length);
    },
  );

  test("for the role shared has a sidecar's rules for any node, and no other rule", () => {
    const widened = policyOf("sidecar", "node-1", "dc7")
      .replace(/^(agent|key) /gm, "$1_prefix ")
      .replace(/node-1\/?"/g, '"');
    expect(rulesIn(policyOf("shared", undefined, "dc7"))).toEqual(rulesIn(widened));
  });

  test("for the role controller grants the node and the sessions of the controller's name, and of no other", () => {
    const rules = rulesIn(policyOf("controller", undefined, "dc7"));
    expect(rules.filter(({ resource, policy }) => policy === "write" && resource !== "key_prefix")).toEqual([
      { resource: "node", label: CONTROLLER_NODE, policy: "write" },
      { resource: "session", label: CONTROLLER_NODE, policy: "write" },
    ]);
  });

  test("rejects a missing node name and one that could inject HCL", () => {
    for (const node of ['x" { policy = "write" } key_prefix "', "a/b", "", "{{node}}", "a\nb"]) {
      expect(() => aclPolicy("sidecar", { node, datacenter: "dc1" })).toThrow(RangeError);
    }
    expect(() => aclPolicy("sidecar", { datacenter: "dc1" })).toThrow("Missing flag --node");
  });
});
