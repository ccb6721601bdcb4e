/** Tests each event of Events.Dispatch over a real gRPC connection, and the status of requests that are rejected. */
import { createHash } from "node:crypto";
import { type NodeView, registryHash } from "../../../../src/beacon/trust/node-view.js";
import { checkAttestation } from "../../../../src/beacon/trust/attestation.js";
import { workloadApi } from "../../../../src/features/pinned-workloads/api/calls.js";
import { runRecordCalls } from "../../../../src/features/run-records/create.js";
import { decide } from "../../../../src/policy/decide.js";
import { signDecision } from "../../../../src/policy/decision/decision-document.js";
import { cluster, ibrl } from "../../../../src/proto/messages.js";
import { ApiError } from "../../../../src/api/messages/api-error.js";
import { callSidecar } from "../../../../src/api/client/client.js";
import { beaconAttestEvent } from "../../../../src/api/server/event-calls.js";
import { policyQueryEvent } from "../../../../src/features/placement/api/policy-calls.js";
import { GrpcApi } from "../../../../src/api/server/grpc-server.js";
import { EventsDefinition } from "../../../../src/api/messages/service-definition.js";
import { Attestor } from "../../../../src/sidecar/view/attestor.js";
import { RunRecordChecker } from "../../../../src/features/run-records/run-record-checker.js";
import { PolicyQueries } from "../../../../src/features/placement/policies/policy-queries.js";
import { evaluator } from "../../../harness/candidates.js";
import { bareView, fullView } from "../../../harness/node-views.js";
import { context, identity, NOW_MS, verifiedBeacon, verifiedState, workload } from "../../../harness/records.js";
import { someWorkloads } from "../../../harness/some-workloads.js";
import { partialDeps } from "../../../harness/selection.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { grpcOptions } from "../../../harness/api-options.js";
import { proofReference, workloadSource } from "../../../harness/workload-parts.js";

const { BeaconAttestation, ClusterEvent, PolicyContext, PolicyQuery, ProofVerification } = cluster.services.api;
const OWN = { id: "base@0123456789abcdef", tags: ["eu"], enforcement: "enforce" } as const;
const THEIRS = { ...OWN, id: "other@0123456789abcdef" };
const PROOF = proofReference({ hash: "c0".repeat(32), signature: "ab".repeat(64) });
const spawnPolicy = evaluator({ name: "near", mode: "permissive", tags: ["fast"] });
const storedDecisions = new Map<string, Uint8Array>();
const attested = verifiedState({ node: "node-1", workloads: [workload(3)] }, identity(1));
let own: typeof OWN | undefined = OWN;
let api: GrpcApi;
let address: string;

/**
 * Returns the cluster's nodes. node-1 runs two allocations of one job, which were placed by two successive decisions.
 */
async function nodes() {
  const plain = fullView({ name: "node-1", key: 1 });
  const made = async (policies: Parameters<typeof decide>[0]["policies"], second: number) =>
    signDecision(
      await decide({ nodes: [plain], policies, nowMs: NOW_MS + second }),
      { node: "node-1", datacenter: "dc1" },
      identity(1),
    );
  const [first, last] = [
    await made({ spawn: evaluator({ name: "old" }) }, 0),
    await made({ cluster: evaluator({ name: "base" }), spawn: spawnPolicy }, 1),
  ];
  for (const { id, document } of [first, last])
    if (!storedDecisions.has(id)) storedDecisions.set(id, Buffer.from(document));
  const by = (decisionId: string, generation: number) =>
    workloadSource({ decisionId, generation, imageRef: "i", memoryMb: 1 });
  const workloads = [
    { ...workload(1), job: "ibrl-1", source: by(last.id, 2) },
    { ...workload(2), job: "ibrl-1", source: by(first.id, 1) },
    workload(3),
    { ...workload(4), job: "proved", proof: PROOF },
  ];
  return [
    { ...plain, state: verifiedState({ node: "node-1", policy: THEIRS, workloads }, identity(1)) },
    bareView("node-2"),
  ];
}

beforeAll(async () => {
  const views = await nodes();
  const attestor = new Attestor({
    self: { records: { beacon: verifiedBeacon({ node: "node-1" }), state: attested }, identity: identity(1) },
    clock: manualClock(NOW_MS),
    onSigned: () => {},
  });
  const queries = new PolicyQueries(
    partialDeps({
      get clusterPolicy() {
        return own && { context: own };
      },
      nodes: async () => views,
      stored: { decision: async (id) => storedDecisions.get(id) },
    }),
  );
  api = new GrpcApi(
    grpcOptions({
      reader: { list: async () => views },
      events: [beaconAttestEvent(attestor), policyQueryEvent(queries)],
      calls: [
        workloadApi(someWorkloads()),
        runRecordCalls(
          new RunRecordChecker(
            async () => views,
            manualClock(),
            () => {},
          ),
        ),
      ],
    }),
  );
  address = `127.0.0.1:${String((await api.start()).port)}`;
});
afterAll(() => api.close(100));

function dispatch(message: cluster.services.api.ClusterMessage.$Properties) {
  return callSidecar(EventsDefinition.Dispatch, message, { address });
}
const anyOf = (type: string, value: Uint8Array) => ({
  type_url: `type.googleapis.com/cluster.services.api.${type}`,
  value,
});
async function query(request: cluster.services.api.PolicyQuery.$Properties) {
  const { event, wrappedMessage } = await dispatch({
    event: ClusterEvent.POLICY_QUERY,
    wrappedMessage: anyOf("PolicyQuery", PolicyQuery.encode(request).finish()),
  });
  expect({ event, type: wrappedMessage?.type_url }).toEqual({
    event: ClusterEvent.POLICY_QUERY,
    type: "type.googleapis.com/cluster.services.api.PolicyContext",
  });
  const {
    policy_id: id,
    tags,
    enforcement_level: enforcement,
  } = PolicyContext.decode(wrappedMessage?.value ?? new Uint8Array());
  return { id, tags, enforcement };
}

describe("Events.Dispatch: POLICY_QUERY", () => {
  test("returns the sidecar's own policy, a node's signed policy, or the policy of a workload's latest decision", async () => {
    expect(await query({})).toEqual(OWN);
    expect(await query({ policy_type: "cluster", context: { node: "node-1" } })).toEqual(THEIRS);
    const near = { id: `near@${spawnPolicy.identity.hash.slice(0, 16)}`, tags: ["fast"], enforcement: "permissive" };
    for (const workload_id of ["ibrl-1", workload(1).id]) expect(await query({ workload_id })).toEqual(near);
    expect(await query({ workload_id: "ibrl-1", policy_type: "spawn" })).toEqual(near);
    expect(await query({ workload_id: "ibrl-1", policy_type: "cluster" })).toMatchObject({
      id: expect.stringMatching(/^base@/) as string,
      enforcement: "enforce",
    });
    expect(await query({ workload_id: workload(2).id })).toMatchObject({
      id: expect.stringMatching(/^old@/) as string,
    });
  });

  test("rejects unknown nodes and workloads, invalid queries, and a tampered decision", async () => {
    own = undefined;
    const refused: [cluster.services.api.PolicyQuery.$Properties, string, string][] = [
      [{}, "invalid", "has no cluster policy"],
      [{ context: { node: "node-2" } }, "invalid", "is unknown to this sidecar, or is not trusted"],
      [{ workload_id: "ibrl-9" }, "invalid", "no workload"],
      [{ workload_id: workload(3).id }, "invalid", "no workload"],
      [{ workload_id: workload(2).id, policy_type: "cluster" }, "invalid", "has no cluster policy"],
      [{ policy_type: "rego" }, "invalid", "is not cluster or spawn"],
      [{ policy_type: "spawn" }, "invalid", "policy_type spawn needs a workload_id"],
    ];
    for (const [request, code, message] of refused)
      await expect(query(request)).rejects.toMatchObject({ code, message: expect.stringContaining(message) as string });
    own = OWN;
    for (const [id, value] of storedDecisions)
      storedDecisions.set(
        id,
        Buffer.from(Buffer.from(value).toString().replace('"chosen": "node-1"', '"chosen": "node-2"')),
      );
    await expect(query({ workload_id: "ibrl-1" })).rejects.toMatchObject({
      code: "protocol",
      message: expect.stringContaining("fails verification") as string,
    });
  });
});

async function attest(type: string, attestation_data: Uint8Array) {
  const { wrappedMessage } = await dispatch({
    event: ClusterEvent.BEACON_ATTEST,
    wrappedMessage: anyOf(
      "BeaconAttestation",
      BeaconAttestation.encode({ attestation_type: type, attestation_data }).finish(),
    ),
  });
  return BeaconAttestation.decode(wrappedMessage?.value ?? new Uint8Array());
}

describe("Events.Dispatch: BEACON_ATTEST", () => {
  test("returns a sealed attestation with the request's nonce, and rejects invalid requests", async () => {
    const nonce = Buffer.alloc(32, 7);
    const { node_id, attestation_type, attestation_data } = await attest(
      "WORKLOAD",
      ibrl.v1.AttestationRequest.encode({ nonce, workload: "web-3" }).finish(),
    );
    expect({ node_id, attestation_type }).toEqual({ node_id: attested.record.nodeId, attestation_type: "WORKLOAD" });
    const request = { type: "WORKLOAD", nonce: nonce.toString("hex"), workload: "web-3" } as const;
    expect(checkAttestation(attestation_data, request, context({ node: "node-1" }), attested)).toMatchObject({
      ok: true,
    });
    await expect(attest("STATE_HASH", new Uint8Array())).rejects.toMatchObject({
      code: "invalid",
      message: expect.stringContaining("nonce") as string,
    });
    await expect(attest("STATE_HASH", Uint8Array.of(0x0a, 0xff))).rejects.toMatchObject({
      code: "invalid",
      message: expect.stringContaining("is not a valid AttestationRequest") as string,
    });
    await expect(
      attest("WORKLOAD", ibrl.v1.AttestationRequest.encode({ nonce, workload: "db" }).finish()),
    ).rejects.toMatchObject({ message: expect.stringContaining('no workload "db"') as string });
  });
});

describe("Events.Dispatch", () => {
  test("rejects an unsupported event, a wrong message type and undecodable bytes", async () => {
    const wrong: [cluster.services.api.ClusterMessage.$Properties, string, string][] = [
      [
        { event: ClusterEvent.SPAWN },
        "unimplemented",
        "SPAWN is not supported. Supported: BEACON_ATTEST, POLICY_QUERY",
      ],
      [{ event: 99 as never }, "unimplemented", "99 is not supported"],
      [{ event: ClusterEvent.POLICY_QUERY }, "invalid", "must be cluster.services.api.PolicyQuery"],
      [
        { event: ClusterEvent.POLICY_QUERY, wrappedMessage: anyOf("PolicyContext", new Uint8Array()) },
        "invalid",
        "must be cluster.services.api.PolicyQuery",
      ],
      [
        { event: ClusterEvent.POLICY_QUERY, wrappedMessage: anyOf("PolicyQuery", Uint8Array.of(0x0a, 0xff)) },
        "invalid",
        "is not a valid PolicyQuery",
      ],
    ];
    for (const [message, code, text] of wrong) {
      const error: unknown = await dispatch(message).catch((reason: unknown) => reason);
      expect(error).toBeInstanceOf(ApiError);
      expect(error).toMatchObject({ code, message: expect.stringContaining(text) as string });
    }
  });
});

describe("Events.Dispatch: PROOF_VERIFY", () => {
  async function verify(request: cluster.services.api.ProofVerification.$Properties) {
    const { wrappedMessage } = await dispatch({
      event: ClusterEvent.PROOF_VERIFY,
      wrappedMessage: anyOf("ProofVerification", ProofVerification.encode(request).finish()),
    });
    expect(wrappedMessage?.type_url).toBe("type.googleapis.com/cluster.services.api.ProofVerification");
    return ProofVerification.decode(wrappedMessage?.value ?? new Uint8Array());
  }

  test("returns true only for the hash of the latest signed proof of an allocation or job", async () => {
    const [first] = await nodes();
    for (const workload_id of [workload(4).id, "proved"]) {
      expect(await verify({ workload_id, proof_hash: PROOF.hash.toUpperCase() })).toMatchObject({
        workload_id,
        verification_result: true,
        beacon_registry_hash: registryHash([first as NodeView]),
      });
      expect(await verify({ workload_id, proof_hash: "d1".repeat(32) })).toMatchObject({ verification_result: false });
    }
    expect(await verify({ workload_id: workload(3).id, proof_hash: PROOF.hash })).toMatchObject({
      verification_result: false,
    });
  });

  test.each([
    [{ workload_id: "gone", proof_hash: PROOF.hash }, "gone"],
    [{ workload_id: "", proof_hash: PROOF.hash }, "workload_id"],
    [{ workload_id: "proved", proof_hash: "c0" }, "proof_hash"],
  ])("rejects %j with a message that contains %s", async (request, message) => {
    await expect(verify(request)).rejects.toMatchObject({
      code: "invalid",
      message: expect.stringContaining(message) as string,
    });
  });
});

describe("registryHash", () => {
  test("is the SHA-256 of the sorted lines of the trusted nodes, regardless of their order", () => {
    const views = [
      fullView({ name: "node-2", key: 2 }),
      fullView({ name: "node-10", key: 3 }),
      { ...fullView({ name: "node-3", key: 4 }), trust: "pin-conflict" as const },
      bareView("node-4"),
    ];
    const lines = views
      .slice(0, 2)
      .map((view) => `${view.datacenter}/${view.name} ${view.beacon?.key.hex ?? ""}\n`)
      .sort();
    const expected = createHash("sha256").update(lines.join("")).digest("hex");
    expect([registryHash(views), registryHash([...views].reverse())]).toEqual([expected, expected]);
  });
});
