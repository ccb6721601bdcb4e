/** Tests how the cluster's policy is read at start-up, published in the signed node record, and shown. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { metricsDocument, listDocument } from "../../../../../src/cli/listings/documents.js";
import { workloadListing } from "../../../../../src/cli/listings/workload-listing.js";
import { readPolicy } from "../../../../../src/policy/file/policy-file.js";
import { policyHash } from "../../../../../src/policy/stored-policy.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import { buildNodeMessage, type NodeStateMessage } from "../../../../../src/api/messages/contract.js";
import { verifyNodeMessage } from "../../../../../src/api/client/view-of.js";
import { readClusterPolicy } from "../../../../../src/features/placement/policies/cluster-policy.js";
import {
  storeClusterPolicyHash,
  wasLastClusterPolicy,
} from "../../../../../src/features/placement/policies/last-policy-hash.js";
import { SettingsError } from "../../../../../src/runtime/settings/settings.js";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import { bareView, fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS, state, verifiedState } from "../../../../harness/records.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const noObserver = { evaluated: () => {}, killed: () => {} };
const POLICY = { id: "base@0123456789abcdef", tags: ["eu", "gdpr"], enforcement: "enforce" } as const;
const node = fullView({
  name: "node-1",
  key: 1,
  view: { state: verifiedState({ node: "node-1", policy: POLICY }, identity(1)) },
});
let directory: string;
beforeAll(() => (directory = tempDir("ibrl-cluster-policy-")));

function file(name: string, content: object): string {
  const path = join(directory, name);
  writeFileSync(path, JSON.stringify(content));
  return path;
}
const read = (content: object) => readClusterPolicy(file("policy.json", content), noObserver);

describe("readClusterPolicy", () => {
  test("reads a shipped policy by its name", () => {
    expect(readClusterPolicy("high-trust", noObserver)?.evaluator.policy?.limits.reputationPpm).toBe(900_000);
  });

  test("returns the policy's name, hash, tags and mode for the node record", () => {
    const content = { version: 2, name: "base", mode: "permissive", tags: ["eu", "gdpr"] };
    const hash = policyHash(Buffer.from(JSON.stringify(content)));
    expect(read(content)).toMatchObject({
      evaluator: { identity: { name: "base", hash } },
      context: { id: `base@${hash.slice(0, 16)}`, tags: ["eu", "gdpr"], enforcement: "permissive" },
    });
    expect(read({ name: "a\nb".repeat(300), mode: "enforce" })?.context.id).toMatch(
      /^(?:a\ufffdb){42}a\ufffd@[0-9a-f]{16}$/,
    );
    const module = readClusterPolicy(join(projectRoot(), "nomad/policies/wasm/high-trust.wasm"), noObserver);
    expect(module?.context).toMatchObject({
      id: expect.stringMatching(/^high-trust@[0-9a-f]{16}$/) as string,
      tags: [],
      enforcement: "enforce",
    });
    expect(readClusterPolicy("", noObserver)).toBeUndefined();
  });

  test("throws SettingsError for an invalid or missing file", () => {
    expect(() => read({ version: 2, name: "base", mode: "strict" })).toThrow(SettingsError);
    expect(() => read({ version: 2, name: "base", mode: "strict" })).toThrow(/mode/);
    expect(() => readClusterPolicy(join(directory, "none.json"), noObserver)).toThrow(
      /^--cluster-policy: .*none\.json: does not exist$/,
    );
  });

  test("rejects a rule without effect, and only warns about other fields without effect", () => {
    const content = { name: "near", mode: "enforce", rules: { max_latency: 1 } };
    expect(() => read(content)).toThrow(/rules\.max_latency: unknown field. Did you mean max_latency_ms\?/);
    expect(() => read({ ...content, rules: {}, scoring: { latency: 1 } })).toThrow(SettingsError);
    expect(read({ ...content, rules: { Max_Latency_Ms: 1 }, owner: "me" })).toMatchObject({
      evaluator: { policy: { limits: { latencyUs: 1_000 } } },
      warnings: [expect.stringMatching(/^owner: unknown field/)],
      fault: undefined,
    });
  });

  const NEAR = '"name": "near", "mode": "enforce"';
  const MANY_NOTES = Array.from({ length: 30 }, (_, i) => `"note${i}": "x"`).join();
  const readText = (fields: string) => {
    writeFileSync(join(directory, "text.json"), `{${NEAR}, ${fields}}`);
    return readClusterPolicy(join(directory, "text.json"), noObserver);
  };

  test.each([
    ['"rule": {"max_latency_ms": 0.001}', "rule: unknown field. Did you mean rules?"],
    ['"max_latency_ms": 5', "max_latency_ms: unknown field"],
    ['"maxPricePerGb": "0.5"', "maxpricepergb: unknown field"],
    ['"capabilities": ["gpu"]', "capabilities: unknown field"],
    ['"spec": {"limits": [{"jitter": 1}]}', "spec: unknown field"],
    ['"scorring": {}', "scorring: unknown field"],
    ['"verison": 2', "verison: unknown field"],
    ['"verified_only": true', 'verified_only: has no effect without "version": 2'],
    ['"federated": "refuse"', 'federated: has no effect without "version": 2'],
    ['"rules": {"max_latency_ms": 1, "max_latency_ms": 50}', "max_latency_ms: appears twice"],
    ['"rules": {"max_jitter_ms": 1}, "rules": {"max_jitter_ms": 50}', "rules: appears twice"],
    ['"mode": "permissive"', "mode: appears twice"],
    [
      '"rules": {"required_capabilities": ["vm", "Docker"]}',
      'required_capabilities[1]: "Docker" is not a valid capability name',
    ],
    [`${MANY_NOTES}, "rules": {"max_latency": 1}`, "rules.max_latency: unknown field"],
  ])("rejects a rule without effect anywhere in the file: %#", (fields, message) => {
    expect(() => readText(fields)).toThrow(message);
  });

  test.each([
    '"role": "web"',
    '"revision": 7',
    '"latency_comment": "see the wiki"',
    '"metadata": {"owner": "me", "version": "1.4", "created": "2026-01-05"}',
    '"tags": ["eu"]',
    '"rules": {"max_jitter_ms": 1}, "rules": {"max_latency_ms": 50}',
  ])("only warns about %s", (fields) => {
    expect(readText(fields)).toMatchObject({ fault: undefined, warnings: [expect.any(String)] });
  });

  test("readPolicy warns about each capability in a version 1 file that no node can have", () => {
    const rules = '"rules": {"required_capabilities": ["Docker", "kvm", "gpu, ssd"]}';
    expect(readPolicy(Buffer.from(`{${NEAR}, ${rules}}`))).toMatchObject({
      file: { warnings: [{ path: "rules.required_capabilities[0]" }, { path: "rules.required_capabilities[2]" }] },
    });
  });

  test.each([
    ["a rule outside rules", `{${NEAR}, "rule": {"max_latency_ms": 1}}`, /rule: unknown field/],
    ["a rule without effect", '{"name": "near", "mode": "enforce", "rules": {"max_latency": 1}}', /rules\.max_latency/],
    [
      "rules twice",
      '{"version": 2, "name": "near", "mode": "enforce", "rules": {}, "rules": {}}',
      /"rules" is there twice/,
    ],
  ])("accepts a file with %s only if an earlier release used it, and marks it as faulty", (_, text, fault) => {
    const state = tempDir("ibrl-state-");
    const path = join(state, "policy.json");
    const start = (content: string) => {
      writeFileSync(path, content);
      const policy = readClusterPolicy(path, noObserver, (hash) => wasLastClusterPolicy(state, hash));
      storeClusterPolicyHash(state, policy);
      return policy;
    };
    expect(() => start(text)).toThrow(fault); // The node is new.
    writeFileSync(join(state, "epoch.json"), '{"v":1,"epoch":3}', { mode: 0o600 });
    expect(start(text)).toMatchObject({ fault: expect.stringMatching(fault) as string, evaluator: {} });
    expect(start(text)?.fault).toMatch(fault);
    expect(() => start(text.replace("near", "far"))).toThrow(fault); // The file was edited since.
    expect(start('{"version": 2, "name": "near", "mode": "enforce"}')).toMatchObject({ fault: undefined });
    expect(() => start(text)).toThrow(fault);
  });
});

describe("PolicyContext in the node record", () => {
  test("survives a round trip through encodeState, and decodeState rejects an unknown mode or too many tags", () => {
    expect(decodeState(encodeState(state({ policy: POLICY }))).policy).toEqual(POLICY);
    expect(decodeState(encodeState(state())).policy).toBeUndefined();
    const wrong: ibrl.v1.PolicyContext.$Properties[] = [
      { policy_id: "a", enforcement_level: "lax" },
      { policy_id: "a", enforcement_level: "enforce", tags: Array.from({ length: 17 }, (_, i) => String(i)) },
    ];
    for (const policy of wrong) {
      const payload = ibrl.v1.NodeState.decode(encodeState(state()));
      payload.policy = policy;
      expect(() => decodeState(ibrl.v1.NodeState.encode(payload).finish())).toThrow(/^policy\./);
    }
  });

  test("appears in the API's node message, and a client trusts it only if it matches the signed record", () => {
    const message = buildNodeMessage(node);
    expect(message.policy).toEqual({ policy_id: POLICY.id, tags: ["eu", "gdpr"], enforcement_level: "enforce" });
    expect(verifyNodeMessage(message, NOW_MS)).toMatchObject({
      trust: "pinned",
      state: { record: { policy: POLICY } },
    });
    const forgeries: NodeStateMessage["policy"][] = [
      null,
      { ...message.policy, enforcement_level: "permissive" },
      { ...message.policy, tags: [] },
    ];
    for (const policy of forgeries)
      expect(verifyNodeMessage({ ...message, policy: policy ?? null }, NOW_MS)).toMatchObject({
        trust: "unverified",
        detail: "readable-mismatch: policy differs from the signed record",
      });
    const { policy: _, ...bare } = buildNodeMessage(bareView("node-9"));
    expect(verifyNodeMessage({ ...bare, policy: message.policy ?? null }, NOW_MS)).toMatchObject({
      trust: "unverified",
    });
  });

  test("appears in the JSON of cluster metrics and cluster list, as null if absent, and in the text of cluster list", () => {
    for (const document of [metricsDocument([node, bareView("node-9")]), listDocument([node, bareView("node-9")])]) {
      expect(document.nodes.map(({ policy }) => policy)).toEqual([POLICY, null]);
    }
    expect(workloadListing([node], NOW_MS)).toContain("  Policy:          base@0123456789abcdef (enforce) [eu gdpr]\n");
    expect(workloadListing([bareView("node-9")], NOW_MS)).not.toContain("Policy");
  });
});
