/**
 * A federation: what its server accepts and refuses, what a member makes of its listing, and the service over real
 * sockets.
 */
import { once } from "node:events";
import http2 from "node:http2";
import { Metadata, Client, credentials, type ServiceError, status } from "@grpc/grpc-js";
import { jest } from "@jest/globals";
import { pino } from "pino";
import { grpcService } from "../../../../src/api/server/calls.js";
import { verifyDecision } from "../../../../src/policy/decision/decision-document.js";
import { inclusionProof, isIncluded, merkleRoot, merkleTree } from "../../../../src/beacon/merkle.js";
import type { Statement } from "../../../../src/features/federation/record.js";
import { callSidecar } from "../../../../src/api/client/client.js";
import { networkCalls, NetworkCallsDefinition } from "../../../../src/features/federation/service.js";
import { GrpcPort } from "../../../../src/api/server/grpc-port.js";
import { connectFederation, type FederationListing } from "../../../../src/features/federation/client.js";
import { BeaconNetworkDefinition, NETWORK_NAME } from "../../../../src/api/messages/service-definition.js";
import { systemClock } from "../../../../src/runtime/clock.js";
import type { ConsulApi, KvEntry } from "../../../../src/agents/consul/api.js";
import { FederationMember } from "../../../../src/features/federation/member.js";
import type { MemberStore } from "../../../../src/features/federation/member-store.js";
import { FederationKvStore } from "../../../../src/features/federation/store.js";
import { allMetrics } from "../../../harness/all-metrics.js";
import { identity, NOW_MS, beacon } from "../../../harness/records.js";
import { BEACON, signRecord } from "../../../../src/beacon/records/envelope.js";
import { MEMBER_LISTS, NETWORK_IDENTITY, someNetwork, statement } from "../../../harness/network.js";
import { someGuard } from "../../../harness/some-guard.js";
import { chainOf, fileOf } from "../../../harness/proofs.js";
import { proofFileText } from "../../../../src/beacon/proofs/proof-file.js";
import { registryHash } from "../../../../src/beacon/trust/node-view.js";

const { signal } = new AbortController();
const reasonOf = (stated: ReturnType<MemberStore["accept"]>) => (stated.ok ? "taken" : stated.reason);

describe("the members", () => {
  test("takes a listed node's word over a nonce of its own, and lists it under the root that it signs", () => {
    const { memberStore, nonces } = someNetwork();
    expect([1, 2].map((by) => reasonOf(memberStore.accept(statement(nonces.issue(), by))))).toEqual(["taken", "taken"]);
    const { members } = memberStore.list();
    expect(members.map(({ member }) => member.beacon.record.datacenter)).toEqual(["dc1", "dc2"]);
  });

  test.each<[string, (nonce: Uint8Array) => Statement]>([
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
    ["bad-signature", (nonce) => ({ ...statement(nonce), sealedBeacon: flipped(statement(nonce).sealedBeacon) })],
    [
      "bad-signature",
      (nonce) => ({ ...statement(nonce), sealedAttestation: flipped(statement(nonce).sealedAttestation) }),
    ],
  ])("refuses as %s", (reason, make) => {
    const { memberStore, nonces } = someNetwork();
    expect(reasonOf(memberStore.accept(make(nonces.issue())))).toBe(reason);
    expect(memberStore.list().members).toEqual([]);
  });

  test("a replay, an older record, two records of one sequence, and an answer to an old nonce are refused; what was taken stays", () => {
    const { memberStore, nonces, at } = someNetwork();
    const first = statement(nonces.issue(), 1, { sequence: 5 });
    const old = nonces.issue();
    expect(reasonOf(memberStore.accept(first))).toBe("taken");
    expect(reasonOf(memberStore.accept(first))).toBe("replay");
    expect(reasonOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 4 })))).toBe("superseded");
    expect(reasonOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 5, queueDepth: 77 })))).toBe(
      "equivocation",
    );
    at.monoMs += 60_001;
    expect(reasonOf(memberStore.accept(statement(old, 1, { sequence: 6 })))).toBe("wrong-nonce");
    expect(reasonOf(memberStore.accept(statement(nonces.issue(), 1, { sequence: 6 })))).toBe("taken");
    expect(memberStore.list().members.map(({ member }) => member.beacon.record.sequence)).toEqual([6]);
  });

  test("a node that is over its validity is not listed", () => {
    const { memberStore, nonces, at } = someNetwork();
    memberStore.accept(statement(nonces.issue()));
    expect(memberStore.list().members).toHaveLength(1);
    at.nowMs += 300_001;
    at.monoMs += 300_001;
    expect(memberStore.list().members).toEqual([]);
  });
});

test("every leaf's proof of one pass is the one that is made alone", () => {
  for (const count of [0, 1, 2, 3, 5, 8, 13]) {
    const leaves = Array.from({ length: count }, (_, i) => Uint8Array.from({ length: 32 }, () => i));
    const { root, proofs } = merkleTree(leaves);
    expect(root).toEqual(merkleRoot(leaves));
    expect(proofs).toEqual(leaves.map((_, i) => inclusionProof(leaves, i)));
    for (const [i, leaf] of leaves.entries()) expect(isIncluded(leaf, i, count, proofs[i] ?? [], root)).toBe(true);
  }
});

describe("in KV", () => {
  /** What a store needs of Consul, in memory. */
  function someKv() {
    const kept = new Map<string, string>();
    const consul = {
      kvPut: async (key: string, value: string | Uint8Array) => {
        kept.set(key, value.toString());
        return true;
      },
      kvList: async (prefix: string) => ({
        value: [...kept]
          .filter(([key]) => key.startsWith(prefix))
          .map(([key, value]): KvEntry => ({ key, value: Buffer.from(value), modifyIndex: "1" })),
        index: "1",
        lastContactMs: 0,
        knownLeader: true,
        oversized: [],
      }),
    } as Pick<ConsulApi, "kvPut" | "kvList">;
    return { kept, consul };
  }
  const storeOf = (
    consul: Pick<ConsulApi, "kvPut" | "kvList">,
    { memberStore, clock }: ReturnType<typeof someNetwork>,
  ) =>
    new FederationKvStore({
      consul,
      memberStore,
      clock: { ...systemClock, ...clock },
    });

  test("a node is written when it is new, then once a minute; another server takes it over, and nothing that was changed there", async () => {
    const { consul, kept } = someKv();
    const one = someNetwork();
    const store = storeOf(consul, one);
    const tell = async (sequence: number) => {
      const stated = one.memberStore.accept(statement(one.nonces.issue(), 1, { sequence }));
      if (stated.ok) store.enqueue(stated.member);
      await store.write(signal);
      return JSON.parse(kept.get("ibrl/v1/network/nodes/dc1/node-1") ?? "{}") as { sequence?: number };
    };
    expect(await tell(1)).toMatchObject({ sequence: 1, node: "node-1" });
    expect(await tell(2)).toMatchObject({ sequence: 1 });
    one.at.monoMs += 60_001;
    expect(await tell(3)).toMatchObject({ sequence: 3 });

    const other = someNetwork();
    await storeOf(consul, other).read(signal);
    expect(other.memberStore.list().members.map(({ member }) => member.beacon.record.sequence)).toEqual([3]);

    const [key = "", document = ""] = [...kept][0] ?? [];
    const { beacon: sealed, ...rest } = JSON.parse(document) as { beacon: string };
    kept.set(
      key,
      JSON.stringify({ ...rest, beacon: Buffer.from(flipped(Buffer.from(sealed, "base64"))).toString("base64") }),
    );
    const third = someNetwork();
    await storeOf(consul, third).read(signal);
    expect(third.memberStore.list().members).toEqual([]);
  });

  test("what stands there unchanged is verified once; whom a list names again is found again", async () => {
    const { consul } = someKv();
    const one = someNetwork();
    const stated = one.memberStore.accept(statement(one.nonces.issue()));
    if (!stated.ok) throw new Error(stated.reason);
    const writer = storeOf(consul, one);
    writer.enqueue(stated.member);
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

describe("a member", () => {
  function listed(): { listing: FederationListing; network: ReturnType<typeof someNetwork> } {
    const network = someNetwork();
    for (const by of [1, 2]) network.memberStore.accept(statement(network.nonces.issue(), by));
    return { network, listing: listingOf(network.memberStore) };
  }
  function someFederation(networkKeys: string[] = []) {
    const metrics = allMetrics({ defaults: false });
    const federation = new FederationMember({
      networkKeys: new Set(networkKeys),
      clock: { nowMs: () => NOW_MS },
      metrics,
      logger: { info: () => {} },
      onListed: metrics.setFederatedNodes,
    } as never);
    return { federation, metrics };
  }

  test("sees the other clusters' nodes as federated, under a name with their datacenter, and not its own", async () => {
    const { federation } = someFederation();
    await federation.applyListing(listed().listing, "dc1");
    expect(federation.views([])).toMatchObject([
      { name: "node-1.dc2", datacenter: "dc2", trust: "federated", beacon: { record: { node: "node-1" } } },
    ]);
    expect(federation.views([{ name: "node-1.dc2", id: "", address: "", datacenter: "dc1", trust: "pinned" }])).toEqual(
      [],
    );
  });

  test.each<[string, (nodes: FederationListing["nodes"][number]) => Partial<FederationListing["nodes"][number]>]>([
    ["a proof that leads elsewhere", () => ({ proof: [new Uint8Array(32)] })],
    ["no proof", () => ({ proof: [] })],
    ["another place", () => ({ index: 0 })],
    [
      "another beacon by the same key",
      () => ({
        sealedBeacon: signRecord(BEACON, beacon({ node: "node-1", datacenter: "dc2", queueDepth: 99 }), identity(2)),
      }),
    ],
    ["a changed byte", ({ sealedBeacon }) => ({ sealedBeacon: flipped(sealedBeacon) })],
  ])("does not show a node with %s", async (_, change) => {
    const { federation, metrics } = someFederation();
    const { listing } = listed();
    await federation.applyListing(
      { ...listing, nodes: listing.nodes.map((node, i) => (i === 1 ? { ...node, ...change(node) } : node)) },
      "dc1",
    );
    expect(federation.views([])).toEqual([]);
    expect((await metrics.listedNodesRefused.get()).values).toMatchObject([{ value: 1 }]);
  });

  test("takes nothing under a root that another key signed, or that is changed", async () => {
    const { listing } = listed();
    await expect(someFederation(["00".repeat(32)]).federation.applyListing(listing, "dc1")).rejects.toThrow(
      "not the key that is expected",
    );
    await someFederation([Buffer.from(NETWORK_IDENTITY.publicKey).toString("hex")]).federation.applyListing(
      listing,
      "dc1",
    );
    await expect(
      someFederation().federation.applyListing({ ...listing, sealedRoot: flipped(listing.sealedRoot) }, "dc1"),
    ).rejects.toThrow("bad-signature");
  });
});

describe("the service", () => {
  const ending: (() => unknown)[] = [];
  afterEach(async () => {
    for (const end of ending.splice(0).reverse()) await end();
  });

  async function serve() {
    const network = someNetwork();
    const refused: string[] = [];
    const calls = networkCalls({
      ...network,
      identity: NETWORK_IDENTITY,
      onAccepted: () => {},
      onRefused: (reason) => refused.push(reason),
    });
    const port = new GrpcPort(
      {
        bind: { host: "127.0.0.1", port: 0 },
        insecureBind: false,
        guard: someGuard(),
        logger: pino({ level: "silent" }),
        maxRequestBytes: 128 * 1024,
        limits: { open: 2 },
        streams: { open: 5, openPerClient: 5 },
      },
      NETWORK_NAME,
    );
    port.serve(grpcService(NetworkCallsDefinition, calls));
    const at = await port.start();
    ending.push(() => port.close(0));
    const url = new URL(`grpc://127.0.0.1:${String(at.port)}`);
    const connect = () => {
      const session = connectFederation(url, { caFile: "", certFile: "", keyFile: "" }, new AbortController().signal);
      ending.push(() => session.close());
      return session;
    };
    return { ...network, refused, connect, calls, address: url.host };
  }
  const message = ({ sealedBeacon, sealedAttestation }: Statement) => ({
    sealed_beacon: sealedBeacon,
    sealed_attestation: sealedAttestation,
  });

  test("a node states its beacons over a stream, each over the nonce of the answer before, and is listed with its proof", async () => {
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

  test("streams and other calls have limits of their own, and neither takes the other's place", async () => {
    const { connect, address } = await serve();
    const streams = Array.from({ length: 5 }, connect);
    for (const stream of streams) await stream.send({});
    await expect(connect().send({})).rejects.toMatchObject({ code: "RESOURCE_EXHAUSTED" });
    // Two who ask for the list and read no answer.
    const slow = http2.connect(`http://${address}`, { settings: { initialWindowSize: 1 } });
    ending.push(() => slow.destroy());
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

  test("all who ask get one encoding of the list, until it changes", async () => {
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

  test("policies wait for each other; one too many is refused, and the next ones are not", async () => {
    const { calls } = await serve();
    const order = (policy: string) => calls.QueryPolicy({ policy: Buffer.from(policy) }, { signal });
    const asked = await Promise.allSettled(Array.from({ length: 17 }, () => order('{"version":2}')));
    const said = asked.map((one) => (one.status === "rejected" ? (one.reason as ServiceError).code : status.OK));
    const invalid = status.INVALID_ARGUMENT;
    expect(said).toEqual([...Array.from({ length: 16 }, () => invalid), status.RESOURCE_EXHAUSTED]);
    await expect(order('{"version":2}')).rejects.toMatchObject({ code: invalid });
    const misspelled = '{"name": "near", "mode": "enforce", "rules": {"max_latency": 1}}';
    expect((await order(misspelled)).policy_warnings).toEqual([expect.stringContaining("Did you mean max_latency_ms")]);
  });

  test("a question at which the thread ends fails alone: the next one, which waits already, gets its answer", async () => {
    const { calls, memberStore } = await serve();
    jest.spyOn(memberStore, "admittedKeys", "get").mockReturnValueOnce(5 as never); // no keys: the thread throws
    const file = Buffer.from('{"v":1,"chains":[{"segments":["AAAA"]}],"rotations":[]}');
    const asked = await Promise.allSettled([1, 2].map(() => calls.VerifyProof({ file }, { signal })));
    expect(asked).toMatchObject([
      { status: "rejected", reason: { message: expect.stringContaining("not iterable") } },
      { status: "fulfilled", value: { verified: false, step: "signature" } },
    ]);
  });

  test("what is refused ends the stream with the reason, and is counted; others go on", async () => {
    const { connect, refused } = await serve();
    const [stranger, member] = [connect(), connect()];
    const [first, second] = [await stranger.send({}), await member.send({})];
    await expect(stranger.send(message(statement(first, 3)))).rejects.toMatchObject({
      code: "PERMISSION_DENIED",
      transient: false,
      message: expect.stringContaining("unknown-node"),
    });
    await expect(stranger.send({})).rejects.toThrow("unknown-node");
    await member.send(message(statement(second, 1)));
    expect(refused).toEqual(["unknown-node"]);
  });

  test("a fault of ours in the middle of a stream ends that stream, and nothing else", async () => {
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

  test("a flood ends the stream, and is counted", async () => {
    const { connect, refused } = await serve();
    const session = connect();
    for (let i = 0; i < 10; i++) await session.send({});
    await expect(session.send({})).rejects.toMatchObject({
      code: "RESOURCE_EXHAUSTED",
      message: expect.stringContaining("flood"),
    });
    expect(refused).toEqual(["flood"]);
  });

  test("Attest takes one statement; one that is larger than any honest one never reaches the members", async () => {
    const { address, nonces, refused } = await serve();
    const client = new Client(address, credentials.createInsecure());
    ending.push(() => client.close());
    const { path, requestSerialize, responseDeserialize } = BeaconNetworkDefinition.Attest;
    const attest = (given: Statement) =>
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

  test("QueryPolicy orders the network's nodes by a policy, under the network's signature; what is no policy file is refused by name", async () => {
    const { address, memberStore, nonces } = await serve();
    for (const [by, price] of [
      [1, 30_000],
      [2, 10_000],
    ] as const)
      expect(reasonOf(memberStore.accept(statement(nonces.issue(), by, { priceMicroUsdPerGb: price })))).toBe("taken");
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
    // JSON.parse repeats half of it, which grpc-js cannot send: the process ended.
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

  test("VerifyProof holds a file against the keys that the lists name, and names the step that is wrong", async () => {
    const { address, memberStore } = await serve();
    const verify = (text: string) =>
      callSidecar(BeaconNetworkDefinition.VerifyProof, { file: Buffer.from(text) }, { address });
    const chain = chainOf(3);
    const beacon_registry_hash = registryHash(memberStore.views("pinned"));
    expect(await verify(proofFileText(fileOf(chain)))).toMatchObject({
      verified: true,
      beacon_registry_hash,
      workloads: [{ node: "node-1", datacenter: "dc1", job: "web", ended: "complete", proof_hash: chain.at(-1)?.hash }],
    });
    expect(await verify(proofFileText(fileOf(chainOf(3, { by: identity(3) }))))).toMatchObject({
      verified: false,
      step: "key",
      workloads: [],
    });
    expect(await verify("{}")).toMatchObject({ verified: false, step: "file" });
  });
});

function flipped(bytes: Uint8Array): Uint8Array {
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
