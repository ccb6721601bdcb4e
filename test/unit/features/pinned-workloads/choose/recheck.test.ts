/** Tests the last check of a chosen node against fresh reads of Consul's catalog and the signed node record. */
import { SERVICE_NAME, stateDocument, stateKey } from "../../../../../src/beacon/records/consul-documents.js";
import type { KvEntry, ReadOptions, ServiceInstance } from "../../../../../src/agents/consul/api.js";
import { type PeerCheck, ChosenNodeCheck } from "../../../../../src/features/pinned-workloads/choose/recheck.js";
import { fullView } from "../../../../harness/node-views.js";
import { identity, NOW_MS, verifiedState } from "../../../../harness/records.js";
import { partialDeps } from "../../../../harness/selection.js";
import { consulRead, serviceInstance } from "../../../../harness/consul-reads.js";

const view = fullView();
const healthy = serviceInstance("node-1", {
  nodeId: view.id,
  nodeAddress: view.address,
  serviceId: "s",
  address: view.address,
  checks: [
    { id: "serfHealth", status: "passing" },
    { id: "service:ibrl-beacon", status: "passing" },
  ],
});
const stateOf = (node: string, key = 1, issuedAtMs = NOW_MS) =>
  stateDocument(verifiedState({ node, issuedAtMs }, identity(key)));

async function problem(
  instances: ServiceInstance[],
  document: string | null,
  nowMs = NOW_MS,
  answers?: PeerCheck,
): Promise<string | undefined> {
  const asked: (ReadOptions | undefined)[] = [];
  const read = <T>(value: T, options: ReadOptions | undefined) => {
    asked.push(options);
    return Promise.resolve(consulRead(value));
  };
  const entry: KvEntry | null =
    document === null ? null : { key: stateKey("node-1"), value: Buffer.from(document), modifyIndex: "1" };
  const consul = {
    serviceInstances: (name: string, options?: ReadOptions) => read(name === SERVICE_NAME ? instances : [], options),
    nodes: () => Promise.reject(new Error("not asked")),
    kvGet: (key: string, options?: ReadOptions) => read(key === stateKey("node-1") ? entry : null, options),
  };
  const recheck = new ChosenNodeCheck(partialDeps({ consul, clock: { nowMs: () => nowMs }, checkPeer: answers }));
  const found = await recheck.findNodeProblem(view, new AbortController().signal);
  expect(asked).toMatchObject([{ consistency: "consistent" }, { consistency: "consistent" }]);
  return found;
}

describe("ChosenNodeCheck.findNodeProblem", () => {
  test("accepts a healthy node with a fresh record of its own", async () => {
    expect(await problem([healthy], stateOf("node-1"))).toBeUndefined();
  });

  test("asks the node's sidecar at its address in Consul, but only if it has an mTLS port", async () => {
    const asked: object[] = [];
    const answers: PeerCheck = async (at, state) => {
      asked.push({ ...at, node: state.record.node });
      return "its sidecar does not answer";
    };
    for (const port of [0, 9])
      expect(await problem([{ ...healthy, port }], stateOf("node-1"), NOW_MS, answers)).toBeUndefined();
    expect(await problem([{ ...healthy, port: 8000 }], stateOf("node-1"), NOW_MS, answers)).toBe(
      "its sidecar does not answer",
    );
    expect(asked).toEqual([{ host: healthy.address, port: 8000, node: "node-1" }]);
  });

  test("ignores a warning of the Network check, and rejects a node with any other warning", async () => {
    const warning = (id: string): ServiceInstance => ({
      ...healthy,
      checks: [...healthy.checks, { id, status: "warning" }],
    });
    expect(await problem([warning("ibrl-network")], stateOf("node-1"))).toBeUndefined();
    expect(await problem([warning("disk")], stateOf("node-1"))).toBe("Consul's check disk is warning");
  });

  test.each<[string, ServiceInstance[], string | null, RegExp, number?]>([
    ["it is missing from the catalog", [], stateOf("node-1"), /no longer in Consul's catalog/],
    [
      "the catalog has only another node's instance",
      [{ ...healthy, node: "node-2" }],
      stateOf("node-1"),
      /no longer in Consul's catalog/,
    ],
    [
      "a check fails",
      [{ ...healthy, checks: [{ id: "serfHealth", status: "critical" }] }],
      stateOf("node-1"),
      /check serfHealth is critical/,
    ],
    ["it has no record", [healthy], null, /no signed node record/],
    ["its record is malformed", [healthy], "{}", /no signed node record/],
    [
      "its key in KV has another node's record",
      [healthy],
      stateOf("node-2"),
      /node record fails verification: wrong-node/,
    ],
    [
      "its record is signed with another key",
      [healthy],
      stateOf("node-1", 2),
      /its beacon are signed with different keys/,
    ],
    [
      "its record has expired",
      [healthy],
      stateOf("node-1"),
      /node record fails verification: expired/,
      NOW_MS + 24 * 3_600_000,
    ],
  ])("rejects the node in this case: %s", async (_, instances, document, expected, nowMs = NOW_MS) => {
    expect(await problem(instances, document, nowMs)).toMatch(expected);
  });
});
