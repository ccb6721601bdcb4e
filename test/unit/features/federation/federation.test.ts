/**
 * Checks what a federation server accepts and refuses, how a member verifies its list, and the gRPC service over real
 * sockets.
 */
import { once } from "node:events";
import http2 from "node:http2";
import { Metadata, Client, credentials, type ServiceError, status } from "@grpc/grpc-js";
import { jest } from "@jest/globals";
import { grpcService } from "../../../../src/api/server/calls.js";
import { verifyDecision } from "../../../../src/policy/decision/decision-document.js";
import { inclusionProof, verifyInclusion, merkleRoot, merkleTree } from "../../../../src/base/merkle.js";
import type { MemberStatement } from "../../../../src/features/federation/record.js";
import { callSidecar } from "../../../../src/api/client/client.js";
import { federationCalls, FederationCallsDefinition } from "../../../../src/features/federation/service.js";
import { GrpcPort } from "../../../../src/api/server/grpc-port.js";
import { connectFederation, type FederationListing } from "../../../../src/features/federation/client.js";
import { BeaconNetworkDefinition } from "../../../../src/api/messages/service-definition.js";
import { systemClock } from "../../../../src/runtime/clock.js";
import type { ConsulApi } from "../../../../src/agents/consul/api.js";
import { FederationMember } from "../../../../src/features/federation/member.js";
import type { MemberStore } from "../../../../src/features/federation/member-store.js";
import { FederationKvStore } from "../../../../src/features/federation/store.js";
import { allMetrics } from "../../../harness/all-metrics.js";
import { identity, NOW_MS, beacon } from "../../../harness/records.js";
import { BEACON, signRecord } from "../../../../src/beacon/records/envelope.js";
import { MEMBER_LISTS, NETWORK_IDENTITY, someNetwork, statement } from "../../../harness/network.js";
import { chainOf, fileOf } from "../../../harness/proofs.js";
import { serializeProofFile } from "../../../../src/beacon/proofs/proof-file.js";
import { registryHash } from "../../../../src/beacon/trust/node-view.js";
import { manualClock } from "../../../harness/manual-clock.js";
import { grpcOptions } from "../../../harness/api-options.js";
import { cleanupsAfterEach } from "../../../harness/cleanups.js";
import { KvStore } from "../../../harness/kv-store.js";

const { signal } = new AbortController();
const outcomeOf = (result: ReturnType<MemberStore["accept"]>) => (result.ok ? "taken" : result.reason);

describe("MemberStore", () => {
  test("accepts and lists allow-listed nodes whose statements contain a nonce of this server", () => {
    const { memberStore, nonces } = someNetwork();
    expect([1, 2].map((by) => outcomeOf(memberStore.accept(statement(nonces.issue(), by))))).toEqual([
      "taken",
      "taken",
    ]);
    const { members } = memberStore.list();
    expect(members.map(({ member }) => member.beacon.record.datacenter)).toEqual(["dc1", "dc2"]);
  });

  test.each<[string, (nonce: Uint8Array) => MemberStatement]>([
    ["unknown-node", (nonce) => statement(nonce, 3)],
    ["wrong-node", (nonce) => statement(nonce, 1, { datacenter: "dc2" })],
    ["wrong-node", (nonce) => statement(nonce, 1, { node: "node-2" })],
    ["wrong-node", (nonce) => statement(nonce, 1, {}, identity(2))],
    [
      "wrong-node",
      (nonce) => ({ ...statement(nonce), sealedAttestation: statement(nonce, 1, { sequence: 9 }).sealedAttestation }),
    ],
    ["expired", (nonce) => statement(nonce, 1, { issuedAtMs: NOW_MS - 300_001 })],
    ["issued-in-future", (nonce) => statement(nonce, 1, { issuedAtMs: NOW_MS + 10_001 })],
    ["wrong-nonce", () => statement(new Uint8Array(40))],
    ["wrong-nonce", () => statement(someNetwork().nonces.issue())],
    ["oversized", (nonce) => ({ ...statement(nonce), sealedBeacon: new Uint8Array(351) })],
    ["oversized", (nonce) => ({ ...statement(nonce), sealedAttestation: new Uint8Array(8 * 1024 + 1) })],
    ["malformed-envelope", (nonce) => ({ ...statement(nonce), sealedBeacon: Uint8Array.of(1, 2, 3) })],
    ["malformed-envelope", (nonce) => ({ ...statement(nonce), sealedAttestation: Uint8Array.of(1, 2, 3) })],
    ["wrong-purpose", (nonce) => ({ ...statement(nonce), sealedAttestation: statement(nonce).sealedBeacon })],
    [
      "bad-signature",
      (nonce) => ({ ...statement(nonce), sealedBeacon: withFlippedBit(statement(nonce).sealedBeacon) }),
    ],
    [
      "bad-signature",
      (nonce) => ({ ...statement(nonce), sealedAttestation: withFlippedBit(statement(nonce).sealedAttestation) }),
    ],
  ])("refuses an invalid statement as %s", (reason, make) => {
    const { memberStore, nonces } = someNetwork();
    expect(outcomeOf(memberStore.accept(make(nonces.issue())))).toBe(reason);
    expect(memberStore.list().members).toEqual([]);
  });

  test("refuses a replay, an older record, an equivocation and an expired nonce, and keeps the accepted statement", () => {
    const { memberStore, nonces, at } = someNetwork();
    const first = statement(nonces.issue(), 1, { sequence: 5 });
    const old = nonces.issue();
    expect(outcomeOf(memberStore.accept(first))).toBe("taken");
    expect(outcomeOf(memberStore.accept(first))).toBe("replay");
    expect(outcomeOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 4 })))).toBe("superseded");
    expect(outcomeOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 5, queueDepth: 77 })))).toBe(
      "equivocation",
    );
    at.monoMs += 60_001;
    expect(outcomeOf(memberStore.accept(statement(old, 1, { sequence: 6 })))).toBe("wrong-nonce");
    expect(outcomeOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 6 })))).toBe("taken");
    expect(memberStore.list().members.map(({ member }) => member.beacon.record.sequence)).toEqual([6]);
  });

  test("does not list a node whose beacon has expired", () => {
    const { memberStore, nonces, at } = someNetwork();
    memberStore.accept(statement(nonces.issue()));
    expect(memberStore.list().members).toHaveLength(1);
    at.nowMs += 300_001;
    at.monoMs += 300_001;
    expect(memberStore.list().members).toEqual([]);
  });
});

describe("merkleTree", () => {
  test("gives the same root and proofs as merkleRoot and inclusionProof", () => {
    for (const count of [0, 1, 2, 3, 5, 8, 13]) {
      const leaves = Array.from({ length: count }, (_, i) => Uint8Array.from({ length: 32 }, () => i));
      const { root, proofs } = merkleTree(leaves);
      expect(root).toEqual(merkleRoot(leaves));
      expect(proofs).toEqual(leaves.map((_, i) => inclusionProof(leaves, i)));
      for (const [i, leaf] of leaves.entries())
        expect(verifyInclusion(leaf, i, count, proofs[i] ?? [], root)).toBe(true);
    }
  });
});

describe("FederationKvStore", () => {
  const storeOf = (
    consul: Pick<ConsulApi, "kvPut" | "kvList">,
    { memberStore, clock }: ReturnType<typeof someNetwork>,
  ) =>
    new FederationKvStore({
      consul,
      memberStore,
      clock: { ...systemClock, ...clock },
    });

  test("writes a new node at once and then once a minute; another server adopts it unless it was tampered with", async () => {
    const consul = new KvStore();
    const key = "ibrl/v1/network/nodes/dc1/node-1";
    const document = () => Buffer.from(consul.entries.get(key)?.value ?? "{}").toString();
    const one = someNetwork();
    const store = storeOf(consul, one);
    const tell = async (sequence: number) => {
      const result = one.memberStore.accept(statement(one.nonces.issue(), 1, { sequence }));
      if (result.ok) store.enqueue(result.member);
      await store.write(signal);
      return JSON.parse(document()) as { sequence?: number };
    };
    expect(await tell(1)).toMatchObject({ sequence: 1, node: "node-1" });
    expect(await tell(2)).toMatchObject({ sequence: 1 });
    one.at.monoMs += 60_001;
    expect(await tell(3)).toMatchObject({ sequence: 3 });

    const other = someNetwork();
    await storeOf(consul, other).read(signal);
    expect(other.memberStore.list().members.map(({ member }) => member.beacon.record.sequence)).toEqual([3]);

    const { beacon: sealed, ...rest } = JSON.parse(document()) as { beacon: string };
    await consul.kvPut(
      key,
      JSON.stringify({
        ...rest,
        beacon: Buffer.from(withFlippedBit(Buffer.from(sealed, "base64"))).toString("base64"),
      }),
    );
    const third = someNetwork();
    await storeOf(consul, third).read(signal);
    expect(third.memberStore.list().members).toEqual([]);
  });

  test("verifies an unchanged document once, and again after the allow-lists have changed", async () => {
    const consul = new KvStore();
    const one = someNetwork();
    const result = one.memberStore.accept(statement(one.nonces.issue()));
    if (!result.ok) throw new Error(result.reason);
    const writer = storeOf(consul, one);
    writer.enqueue(result.member);
    await writer.write(signal);
    const other = someNetwork();
    const adopted = jest.spyOn(other.memberStore, "adopt");
    const store = storeOf(consul, other);
    for (let i = 0; i < 3; i++) await store.read(signal);
    expect(adopted).toHaveBeenCalledTimes(1);
    other.memberStore.setAllowLists([]);
    expect(other.memberStore.list().members).toEqual([]);
    other.memberStore.setAllowLists(MEMBER_LISTS);
    store.invalidateReadCache();
    await store.read(signal);
    expect(other.memberStore.list().members).toHaveLength(1);
  });
});

describe("FederationMember", () => {
  function listed(): { listing: FederationListing; server: ReturnType<typeof someNetwork> } {
    const server = someNetwork();
    for (const by of [1, 2]) server.memberStore.accept(statement(server.nonces.issue(), by));
    return { server, listing: listingOf(server.memberStore) };
  }
  function someMember(serverKeys: string[] = []) {
    const metrics = allMetrics({ defaults: false });
    const federation = new FederationMember({
      serverKeys: new Set(serverKeys),
      clock: manualClock(NOW_MS),
      metrics,
      logger: { info: () => {} },
      onListed: metrics.setFederatedNodes,
    } as never);
    return { federation, metrics };
  }

  test("shows other clusters' nodes as federated, with the datacenter in their name, and omits its own", async () => {
    const { federation } = someMember();
    await federation.applyListing(listed().listing, "dc1");
    expect(federation.views([])).toMatchObject([
      { name: "node-1.dc2", datacenter: "dc2", trust: "federated", beacon: { record: { node: "node-1" } } },
    ]);
    expect(federation.views([{ name: "node-1.dc2", id: "", address: "", datacenter: "dc1", trust: "pinned" }])).toEqual(
      [],
    );
  });

  test.each<[string, (nodes: FederationListing["nodes"][number]) => Partial<FederationListing["nodes"][number]>]>([
    ["a Merkle proof for another root", () => ({ proof: [new Uint8Array(32)] })],
    ["no Merkle proof", () => ({ proof: [] })],
    ["a wrong leaf index", () => ({ index: 0 })],
    [
      "another beacon by the same key",
      () => ({
        sealedBeacon: signRecord(BEACON, beacon({ node: "node-1", datacenter: "dc2", queueDepth: 99 }), identity(2)),
      }),
    ],
    ["a changed byte", ({ sealedBeacon }) => ({ sealedBeacon: withFlippedBit(sealedBeacon) })],
  ])("does not show a node with %s", async (_, change) => {
    const { federation, metrics } = someMember();
    const { listing } = listed();
    await federation.applyListing(
      { ...listing, nodes: listing.nodes.map((node, i) => (i === 1 ? { ...node, ...change(node) } : node)) },
      "dc1",
    );
    expect(federation.views([])).toEqual([]);
    expect((await metrics.listedNodesRefused.get()).values).toMatchObject([{ value: 1 }]);
  });

  test("rejects a list whose root is signed by another key or was tampered with", async () => {
    const { listing } = listed();
    await expect(someMember(["00".repeat(32)]).federation.applyListing(listing, "dc1")).rejects.toThrow(
      "not the key that is expected",
    );
    await someMember([Buffer.from(NETWORK_IDENTITY.publicKey).toString("hex")]).federation.applyListing(listing, "dc1");
    await expect(
      someMember().federation.applyListing({ ...listing, sealedRoot: withFlippedBit(listing.sealedRoot) }, "dc1"),
    ).rejects.toThrow("bad-signature");
  });
});

describe("federationCalls", () => {
  const cleanups = cleanupsAfterEach();

  async function serve() {
    const server = someNetwork();
    const refused: string[] = [];
    const calls = federationCalls({
      ...server,
      identity: NETWORK_IDENTITY,
      onAccepted: () => {},
      onRefused: (reason) => refused.push(reason),
    });
    const port = new GrpcPort(
      grpcOptions({ maxRequestBytes: 128 * 1024, limits: { open: 2 }, streams: { open: 5, openPerClient: 5 } }),
    );
    port.serve(grpcService(FederationCallsDefinition, calls));
    const at = await port.start();
    cleanups.push(() => port.close(0));
    const url = new URL(`grpc://127.0.0.1:${String(at.port)}`);
    const connect = () => {
      const session = connectFederation(url, { caFile: "", certFile: "", keyFile: "" }, new AbortController().signal);
      cleanups.push(() => session.close());
      return session;
    };
    return { ...server, refused, connect, calls, address: url.host };
  }
  const message = ({ sealedBeacon, sealedAttestation }: MemberStatement) => ({
    sealed_beacon: sealedBeacon,
    sealed_attestation: sealedAttestation,
  });

  test("accepts a stream of statements, each with the previous response's nonce, and lists the newest", async () => {
    const { connect } = await serve();
    const session = connect();
    let nonce = await session.send({});
    for (const sequence of [1, 2, 3]) nonce = await session.send(message(statement(nonce, 1, { sequence })));
    const { nodes } = await session.list();
    expect(nodes).toHaveLength(1);
    expect(Buffer.from(nodes[0]?.sealedBeacon ?? "")).toEqual(
      Buffer.from(statement(nonce, 1, { sequence: 3 }).sealedBeacon),
    );
  });

  test("a member that expects another key never reports that it is connected", async () => {
    const { address, clock } = await serve();
    const member = new FederationMember({
      self: { records: { beacon: { sealed: statement(new Uint8Array(16), 1).sealedBeacon, record: beacon() } } },
      attestor: { attest: ({ nonce }: { nonce: Uint8Array }) => ({ sealed: statement(nonce, 1).sealedAttestation }) },
      tlsFiles: { caFile: "", certFile: "", keyFile: "" },
      serverKeys: new Set(["ab".repeat(32)]),
      metrics: allMetrics({ defaults: false }),
      clock,
    } as never);
    const connected = jest.fn();
    await expect(member.runSession(new URL(`grpc://${address}`), signal, connected)).rejects.toThrow("not the key");
    expect(connected).not.toHaveBeenCalled();
  });

  test("limits streams and unary calls separately, so that neither displaces the other", async () => {
    const { connect, address } = await serve();
    const streams = Array.from({ length: 5 }, connect);
    for (const stream of streams) await stream.send({});
    await expect(connect().send({})).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    // Two clients request the list and never read the response.
    const slow = http2.connect(`http://${address}`, { settings: { initialWindowSize: 1 } });
    cleanups.push(() => slow.destroy());
    for (let i = 0; i < 2; i += 1) {
      const request = slow.request({
        ":method": "POST",
        ":path": BeaconNetworkDefinition.ListNodes.path,
        "content-type": "application/grpc",
        te: "trailers",
      });
      request.on("error", () => {});
      request.end(Buffer.alloc(5));
      await once(request, "response");
    }
    await expect(streams[0]?.list()).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    for (const stream of streams) await stream.send({});
  });

  test("returns the same encoded list to all callers until the list changes", async () => {
    const { memberStore, nonces, at, calls } = await serve();
    const asked = () => calls.ListNodes({}, { signal });
    const first = await asked();
    expect(await asked()).toBe(first);
    memberStore.accept(statement(nonces.issue(), 1));
    at.monoMs += 1_000;
    const second = await asked();
    expect(second.length).toBeGreaterThan(first.length);
    expect(await asked()).toBe(second);
  });

  test("queues 16 policy queries, refuses the 17th, and accepts new ones afterwards", async () => {
    const { calls } = await serve();
    const order = (policy: string) => calls.QueryPolicy({ policy: Buffer.from(policy) }, { signal });
    const asked = await Promise.allSettled(Array.from({ length: 17 }, () => order('{"version":2}')));
    const codes = asked.map((one) => (one.status === "rejected" ? (one.reason as ServiceError).code : status.OK));
    const invalid = status.INVALID_ARGUMENT;
    expect(codes).toEqual([...Array.from({ length: 16 }, () => invalid), status.RESOURCE_EXHAUSTED]);
    await expect(order('{"version":2}')).rejects.toMatchObject({ code: invalid });
    const misspelled = '{"name": "near", "mode": "enforce", "rules": {"max_latency": 1}}';
    expect((await order(misspelled)).policy_warnings).toEqual([expect.stringContaining("Did you mean max_latency_ms")]);
  });

  test("fails only the query that crashes the worker thread, and serves the next one in the queue", async () => {
    const { calls, memberStore } = await serve();
    jest.spyOn(memberStore, "admittedKeys", "get").mockReturnValueOnce(5 as never); // a number in place of the keys makes the worker throw
    const file = Buffer.from('{"v":1,"chains":[{"segments":["AAAA"]}],"rotations":[]}');
    const asked = await Promise.allSettled([1, 2].map(() => calls.VerifyProof({ file }, { signal })));
    expect(asked).toMatchObject([
      { status: "rejected", reason: { message: expect.stringContaining("not iterable") } },
      { status: "fulfilled", value: { verified: false, step: "signature" } },
    ]);
  });

  test("ends a stream with the reason of a refusal and counts it, while other streams continue", async () => {
    const { connect, refused } = await serve();
    const [outsider, member] = [connect(), connect()];
    const [first, second] = [await outsider.send({}), await member.send({})];
    await expect(outsider.send(message(statement(first, 3)))).rejects.toMatchObject({
      code: "PERMISSION_DENIED",
      transient: false,
      message: expect.stringContaining("unknown-node"),
    });
    await expect(outsider.send({})).rejects.toThrow("unknown-node");
    await member.send(message(statement(second, 1)));
    expect(refused).toEqual(["unknown-node"]);
  });

  test("ends only the affected stream after an internal error", async () => {
    const { connect, nonces } = await serve();
    const [session, other] = [connect(), connect()];
    await session.send({});
    const issue = jest.spyOn(nonces, "issue").mockImplementationOnce(() => {
      throw new Error("no entropy");
    });
    await expect(session.send({})).rejects.toMatchObject({
      code: "INTERNAL",
      message: expect.stringContaining("no entropy"),
    });
    expect((await other.send({})).length).toBeGreaterThan(0);
    issue.mockRestore();
  });

  test("ends a stream that sends too fast, and counts it as a flood", async () => {
    const { connect, refused } = await serve();
    const session = connect();
    for (let i = 0; i < 10; i++) await session.send({});
    await expect(session.send({})).rejects.toMatchObject({
      code: "RESOURCE_EXHAUSTED",
      message: expect.stringContaining("flood"),
    });
    expect(refused).toEqual(["flood"]);
  });

  test("Attest accepts one statement, and refuses a replay and oversized statements", async () => {
    const { address, nonces, refused } = await serve();
    const client = new Client(address, credentials.createInsecure());
    cleanups.push(() => client.close());
    const { path, requestSerialize, responseDeserialize } = BeaconNetworkDefinition.Attest;
    const attest = (given: MemberStatement) =>
      new Promise<string>((resolve) => {
        client.makeUnaryRequest(
          path,
          requestSerialize,
          responseDeserialize,
          message(given),
          new Metadata(),
          {},
          (error: ServiceError | null) => resolve(error === null ? "taken" : error.details),
        );
      });
    expect(await attest(statement(nonces.issue()))).toBe("taken");
    expect(await attest(statement(nonces.issue()))).toMatch(/^replay:/);
    expect(await attest({ ...statement(nonces.issue()), sealedAttestation: new Uint8Array(32 * 1024) })).toMatch(
      /^oversized:/,
    );
    expect(await attest({ ...statement(nonces.issue()), sealedAttestation: new Uint8Array(256 * 1024) })).toContain(
      "larger than max",
    );
    expect(refused).toEqual(["replay", "oversized"]);
  });

  test("QueryPolicy returns a signed ranking of the nodes, and says why it refuses anything but a valid policy file", async () => {
    const { address, memberStore, nonces } = await serve();
    for (const [by, price] of [
      [1, 30_000],
      [2, 10_000],
    ] as const)
      expect(outcomeOf(memberStore.accept(statement(nonces.issue(), by, { priceMicroUsdPerGb: price })))).toBe("taken");
    const ask = (policy: string | Uint8Array) =>
      callSidecar(BeaconNetworkDefinition.QueryPolicy, { policy: Buffer.from(policy) }, { address });
    const neutral = { latency: "neutral", reputation: "neutral", queue_depth: "neutral" };
    const { name, value } = await ask(
      JSON.stringify({ version: 2, name: "cheap", mode: "enforce", unknown: neutral, scoring: { price_weight: 1 } }),
    );
    const opened = verifyDecision(name ?? "", value ?? new Uint8Array());
    if (!opened.ok) throw new Error(opened.detail);
    expect(opened.signed.key.bytes).toEqual(NETWORK_IDENTITY.publicKey);
    expect(opened.signed.record.candidates.map(({ facts }) => facts.node)).toEqual(["node-1.dc2", "node-1.dc1"]);
    await expect(ask('{"version":2}')).rejects.toMatchObject({ message: expect.stringContaining("name") });
    // JSON.parse's error quotes half of the surrogate pair. grpc-js cannot send that, and would crash the process.
    await expect(ask("😀")).rejects.toMatchObject({
      code: "invalid",
      message: expect.stringContaining("not a valid policy"),
    });
    await expect(ask(Buffer.from("\0asm\u0001"))).rejects.toMatchObject({
      message: expect.stringContaining("does not run policy modules"),
    });
    await expect(ask(Buffer.alloc(64 * 1024 + 1, " "))).rejects.toMatchObject({
      message: expect.stringContaining("at most 65536"),
    });
  });

  test("VerifyProof verifies a file against the allow-listed keys, and names the step that fails", async () => {
    const { address, memberStore } = await serve();
    const verify = (text: string) =>
      callSidecar(BeaconNetworkDefinition.VerifyProof, { file: Buffer.from(text) }, { address });
    const chain = chainOf(3);
    const beacon_registry_hash = registryHash(memberStore.views("pinned"));
    expect(await verify(serializeProofFile(fileOf(chain)))).toMatchObject({
      verified: true,
      beacon_registry_hash,
      workloads: [{ node: "node-1", datacenter: "dc1", job: "web", ended: "complete", proof_hash: chain.at(-1)?.hash }],
    });
    expect(await verify(serializeProofFile(fileOf(chainOf(3, { by: identity(3) }))))).toMatchObject({
      verified: false,
      step: "key",
      workloads: [],
    });
    expect(await verify("{}")).toMatchObject({ verified: false, step: "file" });
  });
});

function withFlippedBit(bytes: Uint8Array): Uint8Array {
  return bytes.map((byte, i) => (i === bytes.length - 3 ? byte ^ 1 : byte));
}

function listingOf(memberStore: MemberStore): FederationListing {
  const { sealedRoot, members } = memberStore.list();
  return {
    sealedRoot,
    nodes: members.map(({ member, proof }, index) => ({
      sealedBeacon: member.beacon.sealed,
      sealedAttestation: member.attestation.sealed,
      index,
      proof,
    })),
  };
}
