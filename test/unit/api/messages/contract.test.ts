/**
 * Tests the conversion of a NodeView to Vistara Hypercore's message and back, and that a client trusts only signed
 * bytes.
 */
import type { NodeView } from "../../../../src/beacon/trust/node-view.js";
import { TRUST_STATES, type TrustState } from "../../../../src/beacon/trust/trust-state.js";
import { cluster } from "../../../../src/proto/messages.js";
import { vistaraJson } from "../../../../src/api/messages/vistara-json.js";
import {
  ListEncoder,
  buildListResponse,
  buildNodeMessage,
  type NodeStateMessage,
} from "../../../../src/api/messages/contract.js";
import { verifyNodeMessage } from "../../../../src/api/client/view-of.js";
import { ancestorDecode } from "../../../harness/ancestor-decoder.js";
import {
  identity,
  NOW_MS,
  placedWorkloads,
  verifiedBeacon,
  verifiedState,
  workload,
} from "../../../harness/records.js";
import { silence } from "../../../harness/silenced-cluster.js";
import { rotation } from "../../../harness/rotations.js";
import { proofReference } from "../../../harness/workload-parts.js";

const wire = cluster.services.api.NodeStateResponse;
const nodeRef = {
  name: "node-a",
  id: "5f3c2d1e-0a9b-4c8d-8e7f-112233445566",
  address: "192.0.2.17",
  datacenter: "dc1",
};
const beaconOf = (node: string, more = {}, by = identity(1)) => verifiedBeacon({ node, ...more }, by);
const full: NodeView = {
  ...nodeRef,
  trust: "pinned",
  alive: true,
  beacon: beaconOf("node-a"),
  state: verifiedState({ node: "node-a", workloads: [workload(1), workload(2)] }),
};
const unmeasured: NodeView = {
  ...nodeRef,
  trust: "first-use",
  alive: false,
  beacon: verifiedBeacon({
    node: "node-a",
    latency: undefined,
    jitterUs: undefined,
    lossRatio: undefined,
    queueDepth: undefined,
    priceMicroUsdPerGb: undefined,
    capabilities: [],
  } as object),
};
const zero = beaconOf("node-a", {
  latency: { us: 0, source: "measured" },
  jitterUs: 0,
  lossRatio: 0,
  queueDepth: 0,
  priceMicroUsdPerGb: 0,
});

/** Encodes the view, applies `change` to the decoded message, and converts it back as a client does. */
function roundTrip(view: NodeView, change: (message: NodeStateMessage) => void = () => {}, atMs = NOW_MS): NodeView {
  const message: NodeStateMessage = wire.decode(wire.encode(buildNodeMessage(view)).finish());
  change(message);
  return verifyNodeMessage(message, atMs);
}
/** Removes the fields that are not sent on the wire: null values and empty lists. */
const sent = <M extends object>(message: M): M =>
  Object.fromEntries(
    Object.entries(message)
      .filter(([, value]) => value !== null && (value as unknown[]).length !== 0)
      .map(([name, value]) => [name, name === "beacon" ? sent(value as object) : (value as unknown)]),
  ) as M;
const flipped = (bytes: Uint8Array | null | undefined, index: number) => {
  const copy = Uint8Array.from(bytes ?? []);
  copy[index] = (copy[index] ?? 0) ^ 1;
  return copy;
};
const beaconIn = (message: NodeStateMessage) => message.beacon ?? (message.beacon = {});

describe("buildNodeMessage", () => {
  test("writes a measured node in Vistara Hypercore's units", () => {
    const { beacon, state } = full;
    expect(sent(buildNodeMessage({ ...full, reputation: { score: 0.8666, observers: 5 } }))).toEqual({
      node: { id: nodeRef.id, ip: nodeRef.address, name: "node-a", datacenter: "dc1" },
      beacon: {
        beacon_node_id: Buffer.from(identity(1).publicKey.subarray(0, 8)).toString("hex"),
        node_signature: beacon?.signature,
        timestamp: NOW_MS / 1000,
        reputation_score: "0.87",
        reputation_observers: 5,
        node_capabilities: ["container", "vm"],
        latency_ms: 12.35,
        jitter_ms: 1,
        packet_loss: 0.12,
        queue_depth: 3,
        price_per_gb: 0.01,
      },
      workloads: [1, 2].map((n) => ({ id: workload(n).id, allocation_id: workload(n).id })),
      state_signature: Buffer.from(state?.signature ?? []).toString("base64"),
      sealed_beacon: beacon?.sealed,
      sealed_state: state?.sealed,
      trust: "pinned",
      alive: true,
    });
    expect(beacon?.signature).toHaveLength(64);
  });

  test("sends the warning about a trusted node together with its values", () => {
    const { trust, detail, beacon } = roundTrip({
      ...full,
      detail: "its newest record in Consul's catalog is refused: expired: 600000 ms old",
    });
    expect({ trust, hash: beacon?.hash }).toEqual({ trust: "pinned", hash: full.beacon?.hash });
    expect(detail).toMatch(/^its newest record .* 600000 ms old \(decided by the sidecar\)$/);
    expect(roundTrip(full)).not.toHaveProperty("detail");
  });

  test("sends the sidecar's version, and marks a default price", () => {
    const beacon = beaconOf("node-a", { isDefaultPrice: true });
    const view = { ...full, beacon, state: verifiedState({ node: "node-a", version: "0.2.0" }) };
    expect(buildNodeMessage(view)).toMatchObject({
      version: "0.2.0",
      beacon: { price_per_gb: 0.01, default_price: true },
    });
    expect(sent(buildNodeMessage(full))).not.toHaveProperty("version");
    expect(sent(buildNodeMessage(full)).beacon).not.toHaveProperty("default_price");
  });

  test("sends a workload's latest proof without unknown metrics, and a client detects changes to it", () => {
    const proof = proofReference({ totals: { watchedMs: 60_000, gapMs: 0, restarts: 2 }, memoryBytes: 4_096 });
    const view = {
      ...full,
      state: verifiedState({ node: "node-a", workloads: [{ ...workload(1), proof }, workload(2)] }),
    };
    const message = buildNodeMessage(view);
    expect(message.workloads?.map((w) => w.proof)).toEqual([
      {
        proof_hash: proof.hash,
        proof_signature: Buffer.from(proof.signature, "hex"),
        metrics: { watched_ms: "60000", gap_ms: "0", restarts: "2", memory_bytes: "4096" },
        proof_timestamp: NOW_MS / 1_000,
        hypervisor_type: "exec",
      },
      undefined,
    ]);
    const sent = () => wire.decode(wire.encode(message).finish());
    expect(verifyNodeMessage(sent(), NOW_MS)).toMatchObject({
      trust: "pinned",
      state: { record: { workloads: [{ proof }, {}] } },
    });
    for (const change of [
      { proof_hash: "00".repeat(32) },
      { proof_timestamp: 1 },
      { hypervisor_type: "docker" },
      { metrics: { restarts: "0" } },
      { proof_signature: new Uint8Array(64) },
    ]) {
      const changed = sent();
      Object.assign(changed.workloads[0]?.proof ?? {}, change);
      expect(verifyNodeMessage(changed, NOW_MS)).toMatchObject({
        trust: "unverified",
        detail: expect.stringContaining("workloads differ from the signed record") as string,
      });
    }
  });

  test("omits unknown values, which a Vistara Hypercore client reads as 0", () => {
    const message = sent(buildNodeMessage(unmeasured));
    expect(message.beacon).toEqual({
      beacon_node_id: expect.any(String) as string,
      node_signature: expect.any(Uint8Array) as Uint8Array,
      timestamp: NOW_MS / 1_000,
    });
    expect(message).not.toHaveProperty("state_signature");
    expect(ancestorDecode("NodeStateResponse", wire.encode(message).finish())["beacon"]).toMatchObject({
      latency_ms: 0,
      jitter_ms: 0,
      packet_loss: 0,
      queue_depth: 0,
      price_per_gb: 0,
      reputation_score: "",
    });
  });

  test("writes a known 0 in both protobuf and JSON", () => {
    const message = buildNodeMessage({ ...unmeasured, beacon: zero });
    const zeros = { latency_ms: 0, jitter_ms: 0, packet_loss: 0, queue_depth: 0, price_per_gb: 0 };
    expect(wire.decode(wire.encode(message).finish()).beacon).toMatchObject(zeros);
    expect(vistaraJson(message)).toMatchObject({ beacon: zeros, alive: false });
    expect(vistaraJson(buildNodeMessage(unmeasured))["beacon"]).not.toHaveProperty("latency_ms");
  });

  test("converts a loss ratio to percent without floating-point error", () => {
    expect(buildNodeMessage({ ...full, beacon: beaconOf("node-a", { lossRatio: 0.07 }) }).beacon?.packet_loss).toBe(7);
    expect(buildNodeMessage({ ...full, beacon: beaconOf("node-a", { lossRatio: 0.000001 }) }).beacon?.packet_loss).toBe(
      0.0001,
    );
  });

  test.each(TRUST_STATES.filter((t) => t !== "pinned" && t !== "first-use"))(
    "hides the beacon and workloads of a node that is %s from a Vistara Hypercore client",
    (trust) => {
      const message = buildNodeMessage({ ...full, trust });
      expect(ancestorDecode("NodeStateResponse", wire.encode(message).finish())).toMatchObject({
        beacon: null,
        workloads: [],
        state_signature: "",
      });
      expect(message.trust).toBe(trust);
    },
  );
});

describe("ListEncoder", () => {
  test("gives the same bytes as encoding the whole list, also after a view has changed", () => {
    const whole = (views: readonly NodeView[]) =>
      Buffer.from(cluster.services.api.NodesStateResponse.encode(buildListResponse(views)).finish());
    const nodeRef = { name: "node-b", id: "b", address: "192.0.2.2", datacenter: "dc1", trust: "no-sidecar" } as const;
    const scored = { ...full, reputation: { score: 0.9, observers: 4 } };
    const encoder = new ListEncoder();
    const before = encoder.encode([full, unmeasured, nodeRef]);
    expect(before).toEqual(whole([full, unmeasured, nodeRef]));
    expect(encoder.encode([{ ...full }, unmeasured, nodeRef])).toEqual(before);
    const changed: NodeView[][] = [
      [scored, unmeasured, nodeRef],
      [{ ...scored, reputation: { score: 0.9, observers: 5 } }, unmeasured, nodeRef],
      [{ ...full, alive: false }, unmeasured, nodeRef],
      [{ ...full, trust: "expired" }, nodeRef],
      [{ ...full, detail: "late" }],
      [{ ...full, rotations: [rotation(5, 1, 9, "node-a")] }],
      [],
    ];
    for (const views of changed) expect(encoder.encode(views)).toEqual(whole(views));
  });
});

describe("verifyNodeMessage", () => {
  test("verifies and returns the records that the server sent", () => {
    for (const view of [full, unmeasured, { ...unmeasured, beacon: zero }]) {
      const back = roundTrip(view);
      expect(back).toMatchObject({ ...nodeRef, trust: view.trust, alive: view.alive });
      expect(back.beacon?.record).toEqual(view.beacon?.record);
      expect(back.state?.record).toEqual(view.state?.record);
      expect(back).not.toHaveProperty("detail");
    }
  });

  test("returns a node without a sidecar unchanged, with no `alive` field", () => {
    expect(roundTrip({ ...nodeRef, trust: "no-sidecar" })).toEqual({ ...nodeRef, trust: "no-sidecar" });
  });

  test.each<TrustState>(["no-sidecar", "expired", "unlisted", "equivocation", "id-collision", "pin-conflict"])(
    "keeps the server's trust state %s and hides the records, although they verify",
    (trust) => {
      const back = roundTrip({ ...full, trust });
      expect(back.trust).toBe(trust);
      expect(back).not.toHaveProperty("beacon");
      expect(back).not.toHaveProperty("state");
    },
  );

  test("returns verified records from a sidecar in open mode as unverified, without plain values on the wire", () => {
    const open: NodeView = { ...full, trust: "unverified", detail: "open mode" };
    expect(sent(buildNodeMessage(open))).not.toHaveProperty("beacon");
    const back = roundTrip(open);
    expect(back).toMatchObject({ trust: "unverified", detail: expect.stringMatching(/^open mode/) as string });
    expect(back.beacon?.record).toEqual(full.beacon?.record);
    expect(roundTrip(open, (m) => (m.sealed_beacon = flipped(m.sealed_beacon, 40)))).not.toHaveProperty("beacon");
  });

  test("marks a record as expired by the client's own clock, although the server trusts it", () => {
    const late = NOW_MS + 300_001;
    expect(roundTrip(full, () => {}, late)).toMatchObject({
      trust: "expired",
      detail: expect.stringMatching(/^expired: /) as string,
    });
    expect(roundTrip(full, () => {}, late)).not.toHaveProperty("beacon");
    expect(roundTrip(full, () => {}, NOW_MS + 300_000).trust).toBe("pinned");
    expect(roundTrip({ ...full, trust: "pin-conflict" }, () => {}, late).trust).toBe("pin-conflict");
  });

  test("does not trust a record that is dated more than the allowed clock skew ahead", () => {
    expect(roundTrip(full, () => {}, NOW_MS - 10_001)).toMatchObject({ trust: "unverified" });
  });

  test("lists a node from a Vistara Hypercore server as unverified", () => {
    const back = verifyNodeMessage(
      { node: { id: "a1b2", ip: "10.0.0.7" }, beacon: { beacon_node_id: "a1b2", latency_ms: 1 } },
      NOW_MS,
    );
    expect(back).toMatchObject({ name: "a1b2", address: "10.0.0.7", trust: "unverified" });
    expect(back).not.toHaveProperty("beacon");
  });

  test("returns a node's fault, and ignores a kind of fault from a later release", () => {
    for (const fault of [{ what: "node-down" }, { what: "unhealthy", sinceMs: NOW_MS, isMaintenance: true }] as const)
      expect(roundTrip({ ...full, fault }).fault).toEqual(fault);
    expect(roundTrip(full, (m) => (m.fault = "overheated"))).not.toHaveProperty("fault");
  });

  test("verifies a federated node's records only under the name that its beacon has signed", () => {
    const federated: NodeView = { ...full, name: "node-a.dc1", trust: "federated" };
    expect(roundTrip(federated)).toMatchObject({ trust: "federated", beacon: { hash: full.beacon?.hash } });
    const renamed = roundTrip({ ...federated, name: "node-b.dc1" });
    expect(renamed).toMatchObject({
      trust: "unverified",
      detail: "wrong-node: the beacon is from node-a.dc1, not from node-b.dc1",
    });
    expect(renamed).not.toHaveProperty("beacon");
  });

  test("carries a node's silences, and skips one that cannot be decoded", () => {
    const silences = [silence({ node: "node-a" }, "loss", { upTo: 0.3 })];
    expect(roundTrip({ ...full, silences }, (m) => m.silences?.push("{"))).toMatchObject({ silences });
  });

  test("skips a former state that cannot be decoded, and keeps the others", () => {
    const formerStates = [verifiedState({ node: "node-b" }).record];
    const back = roundTrip({ ...full, formerStates }, (m) => m.former_states?.unshift(Uint8Array.of(255)));
    expect(back).toMatchObject({ trust: "pinned", formerStates });
  });

  test.each(["bytes_in", "bytes_out", "metered_ms"])("detects a change of a workload's traffic field %s", (field) => {
    const traffic = { bytesIn: 10, bytesOut: 20, meteredMs: 30 };
    const totals = { watchedMs: 60_000, gapMs: 0, restarts: 0, traffic };
    const proof = { hash: "ab".repeat(32), signature: "cd".repeat(64), issuedAtMs: NOW_MS, driver: "exec", totals };
    const view = { ...full, state: verifiedState({ node: "node-a", workloads: [{ ...workload(1), proof }] }) };
    const unchanged = roundTrip(view, (m) => {
      const { bytes_in, bytes_out, metered_ms } = m.workloads?.[0]?.proof ?? {};
      expect([bytes_in, bytes_out, metered_ms].map(Number)).toEqual([10, 20, 30]);
    });
    expect(unchanged.trust).toBe("pinned");
    expect(roundTrip(view, (m) => Object.assign(m.workloads?.[0]?.proof ?? {}, { [field]: 1 })).trust).toBe(
      "unverified",
    );
  });

  test("removes terminal control characters from the server's text", () => {
    const back = verifyNodeMessage({ node: { id: "x", name: "\u001b[2Jnode\u202e" }, trust: "\u001b]0;" }, NOW_MS);
    expect(back.detail).toMatch(/unknown trust state/);
    // oxlint-disable-next-line no-control-regex -- control characters are what must not be there
    expect(back.name + (back.detail ?? "")).not.toMatch(/[\u001b\u202e]/);
  });
});

describe("verifyNodeMessage: tampered responses", () => {
  const sealedLength = full.beacon?.sealed.length ?? 0;
  const other = { ...full, beacon: beaconOf("node-b", {}, identity(2)) };
  const foreign = verifiedState({ node: "node-a", workloads: [workload(1), workload(2)] }, identity(2));
  const cases: [string, (message: NodeStateMessage) => void][] = [
    ["another latency", (m) => (beaconIn(m).latency_ms = 0.1)],
    ["latency left out", (m) => (beaconIn(m).latency_ms = null)],
    ["another jitter", (m) => (beaconIn(m).jitter_ms = 0)],
    ["another loss", (m) => (beaconIn(m).packet_loss = 0)],
    ["another queue", (m) => (beaconIn(m).queue_depth = 0)],
    ["another price", (m) => (beaconIn(m).price_per_gb = 0.001)],
    ["another time", (m) => (beaconIn(m).timestamp = NOW_MS / 1000 + 1)],
    ["another ID", (m) => (beaconIn(m).beacon_node_id = "0000000000000000")],
    ["another signature", (m) => (beaconIn(m).node_signature = flipped(beaconIn(m).node_signature, 63))],
    ["one capability more", (m) => beaconIn(m).node_capabilities?.push("gpu")],
    ["the readable beacon left out", (m) => delete m.beacon],
    ["the sealed beacon left out", (m) => (m.sealed_beacon = new Uint8Array())],
    ["the sealed beacon and the readable one left out", (m) => ((m.sealed_beacon = new Uint8Array()), delete m.beacon)],
    ["another node's sealed beacon", (m) => (m.sealed_beacon = buildNodeMessage(other).sealed_beacon ?? null)],
    [
      "another node's beacon, readable and sealed",
      (m) =>
        Object.assign(m, {
          sealed_beacon: buildNodeMessage(other).sealed_beacon,
          beacon: buildNodeMessage(other).beacon,
        }),
    ],
    ["another name", (m) => ((m.node ??= {}).name = "node-b")],
    ["another datacenter", (m) => ((m.node ??= {}).datacenter = "dc2")],
    // The plain fields are changed to match, so that only the key is wrong.
    [
      "a state by another key",
      (m) =>
        Object.assign(m, {
          sealed_state: foreign.sealed,
          state_signature: Buffer.from(foreign.signature).toString("base64"),
        }),
    ],
    ["another node's state by the same key", (m) => (m.sealed_state = verifiedState({ node: "node-b" }).sealed)],
    ["a beacon in the state's place", (m) => (m.sealed_state = m.sealed_beacon ?? null)],
    ["the state left out, its workloads kept", (m) => (m.sealed_state = new Uint8Array())],
    ["one workload fewer", (m) => m.workloads?.pop()],
    ["another state signature", (m) => (m.state_signature = "AAAA")],
    ["an unknown trust state", (m) => (m.trust = "trusted")],
  ];
  test.each(cases)("marks the node as unverified with %s", (_name, change) => {
    const back = roundTrip(full, change);
    expect(back.trust).toBe("unverified");
    expect(back.detail).toMatch(/./);
    expect(back).not.toHaveProperty("beacon");
    expect(back).not.toHaveProperty("state");
  });

  const rotated = { ...full, rotations: [rotation(6, 5, 7, "node-a"), rotation(5, 1, 9, "node-a")] };
  const seals = (message: NodeStateMessage): Uint8Array[] => (message.sealed_rotations ??= []);
  test.each<[string, (message: NodeStateMessage) => void]>([
    ["the last rotation left out", (m) => seals(m).splice(2)],
    [
      "a middle rotation left out",
      (m) =>
        (m.sealed_rotations =
          buildNodeMessage({ ...full, rotations: [rotation(7, 6, 5, "node-a"), rotation(5, 1, 9, "node-a")] })
            .sealed_rotations ?? []),
    ],
    ["half a rotation", (m) => seals(m).pop()],
    ["a flipped byte in a rotation", (m) => seals(m).splice(1, 1, flipped(seals(m)[1], 60))],
    [
      "another node's rotations",
      (m) =>
        (m.sealed_rotations =
          buildNodeMessage({ ...full, rotations: [rotation(6, 5, 7, "node-b"), rotation(5, 1, 9, "node-b")] })
            .sealed_rotations ?? []),
    ],
    ["the seals exchanged", (m) => seals(m).reverse()],
  ])("marks a node with key rotations as unverified with %s", (_name, change) => {
    expect(roundTrip(rotated)).toMatchObject({ trust: "pinned", rotations: [{ epoch: 7 }, { epoch: 9 }] });
    const back = roundTrip(rotated, change);
    expect(back).toMatchObject({ trust: "unverified", detail: expect.stringMatching(/rotation/) as string });
    expect(back).not.toHaveProperty("beacon");
    expect(back).not.toHaveProperty("rotations");
  });

  const busy = { ...full, state: verifiedState({ node: "node-a", workloads: placedWorkloads(23) }) };
  const batchesIn = (message: NodeStateMessage): Uint8Array[] => (message.workload_batches ??= []);
  test("verifies and returns all workloads if more than ten are sent in batches", () => {
    const message = buildNodeMessage(busy);
    expect(message.workloads).toHaveLength(23);
    expect(message.workload_batches).toHaveLength(3);
    const back = roundTrip(busy);
    expect(back).toMatchObject({ trust: "pinned" });
    expect(back.state?.record).toEqual(busy.state.record);
    expect(roundTrip({ ...busy, trust: "unverified", detail: "open mode" }).state?.record.workloads).toEqual(
      busy.state.record.workloads,
    );
  });

  test.each<[string, string, (message: NodeStateMessage) => void]>([
    ["a batch left out", "incomplete", (m) => batchesIn(m).pop()],
    [
      "a batch left out, and its readable workloads",
      "incomplete",
      (m) => (batchesIn(m).pop(), m.workloads?.splice(20)),
    ],
    ["all batches left out, their readable workloads kept", "incomplete", (m) => (m.workload_batches = [])],
    ["two batches exchanged", "incomplete", (m) => batchesIn(m).reverse()],
    ["a flipped byte in a batch", "incomplete", (m) => batchesIn(m).splice(1, 1, flipped(batchesIn(m)[1], 60))],
    [
      "another node's batches",
      "incomplete",
      (m) =>
        (m.workload_batches =
          buildNodeMessage({ ...busy, state: verifiedState({ node: "node-a", workloads: placedWorkloads(23, 100) }) })
            .workload_batches ?? []),
    ],
    ["a readable workload left out", "readable-mismatch", (m) => m.workloads?.pop()],
    [
      "another proof of a readable workload",
      "readable-mismatch",
      (m) => Object.assign(m.workloads?.[22]?.proof ?? {}, { proof_hash: "00".repeat(32) }),
    ],
    [
      "the sealed state left out, its batches kept",
      "readable-mismatch",
      (m) => Object.assign(m, { sealed_state: new Uint8Array(), state_signature: "", workloads: [] }),
    ],
    [
      "an older state that has no batches",
      "readable-mismatch",
      (m) =>
        Object.assign(m, {
          sealed_state: full.state?.sealed,
          state_signature: buildNodeMessage(full).state_signature,
          workloads: buildNodeMessage(full).workloads,
        }),
    ],
  ])("marks a node with batched workloads as unverified with %s", (_name, reason, change) => {
    const back = roundTrip(busy, change);
    expect(back).toMatchObject({ trust: "unverified", detail: expect.stringContaining(`${reason}: `) as string });
    expect(back).not.toHaveProperty("beacon");
    expect(back).not.toHaveProperty("state");
  });

  test("marks the node as unverified if any byte of the sealed beacon or state is changed", () => {
    for (let i = 0; i < sealedLength; i++) {
      expect(roundTrip(full, (m) => (m.sealed_beacon = flipped(m.sealed_beacon, i))).trust).toBe("unverified");
    }
    for (let i = 0; i < (full.state?.sealed.length ?? 0); i++) {
      expect(roundTrip(full, (m) => (m.sealed_state = flipped(m.sealed_state, i))).trust).toBe("unverified");
    }
  });

  test("keeps the server's worse trust state if a record is also tampered with", () => {
    const back = roundTrip(
      { ...full, trust: "pin-conflict" },
      (m) => (m.sealed_beacon = flipped(m.sealed_beacon, sealedLength - 1)),
    );
    expect(back).toMatchObject({ trust: "pin-conflict", detail: expect.stringMatching(/^bad-signature: /) as string });
  });

  test("returns an unverified node for a malformed message instead of throwing", () => {
    for (const message of [
      {},
      { node: null },
      { trust: "pinned" },
      { sealed_state: Uint8Array.of(1) },
      { trust: "no-sidecar", beacon: {} },
    ]) {
      expect(verifyNodeMessage(message, NOW_MS).trust).toBe("unverified");
    }
  });
});
