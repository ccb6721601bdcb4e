import { decodeState, encodeState } from "../../../../../src/beacon/records/codecs/state-codec.js";
import { CHUNK_BYTES } from "../../../../../src/beacon/quality/exchange.js";
import { RecordError } from "../../../../../src/base/fields.js";
import type { NodeState, SignedLinkReport } from "../../../../../src/beacon/records/record.js";
import { identity, NOW_MS, state } from "../../../../harness/records.js";

const bytesOf = (...hex: string[]): Uint8Array => Uint8Array.from(Buffer.from(hex.join(""), "hex"));
const peerKey = Buffer.from(identity(2).publicKey).toString("hex");
const report: SignedLinkReport = {
  peerKey,
  peer: "node-2",
  startMs: NOW_MS - 300_000,
  endMs: NOW_MS,
  sent: 300,
  received: 297,
  direction: { forwardLost: 2, backwardLost: 1 },
  rtt: { minUs: 310, p50Us: 420, p95Us: 900, p99Us: 2_100 },
  jitterUs: 55,
  pdv: { p95Us: 590, p99Us: 1_790 },
  duplicates: 1,
  reordered: 0,
  longestBurst: 2,
  outgoing: {
    session: 7,
    firstChunk: 3,
    lastChunk: 5,
    chunks: bytesOf("ffff0011223344556677", "00".repeat(CHUNK_BYTES), "00018899aabbccddeeff"),
  },
};
const coordinate = {
  vectorNs: [12_000, -7_000, 0, 0, 0, 0, 0, 0],
  adjustmentNs: -500,
  heightNs: 10_000,
  errorRatio: 0.25,
};
const probe = { address: "192.0.2.17", port: 8862, publicKey: "ab".repeat(32) };
const roundTrip = (more: Partial<NodeState>) => decodeState(encodeState(state(more)));

describe("state codec: links", () => {
  test("round-trips link reports, the coordinate and the probe address", () => {
    const silent: SignedLinkReport = {
      peerKey,
      peer: "node-3",
      startMs: 1,
      endMs: 2,
      sent: 5,
      received: 0,
      duplicates: 0,
      reordered: 0,
      longestBurst: 5,
    };
    const full = state({ links: [report, silent], coordinate, probe });
    expect(roundTrip(full)).toEqual(full);
    expect(roundTrip(full).links?.[1]).not.toHaveProperty("rtt");
  });

  test.each<[string, Partial<SignedLinkReport>]>([
    ["links.peer_key", { peerKey: "abcd" }],
    ["links.peer", { peer: "a b" }],
    ["links.received", { sent: 1, received: 2 }],
    ["links.end_ms", { endMs: NOW_MS - 400_000 }],
    ["links.rtt_p50_us", { rtt: { minUs: 5, p50Us: 4, p95Us: 9, p99Us: 9 } }],
    ["links.rtt_p50_us", { received: 0 }],
    ["links.sent", { sent: -1, received: -1 }],
    ["links.jitter_us", { jitterUs: Number.NaN }],
    ["links.outgoing.chunks", { outgoing: { session: 1, firstChunk: 5, lastChunk: 4, chunks: bytesOf() } }],
    ["links.outgoing.chunks", { outgoing: { session: 1, firstChunk: 0, lastChunk: 64, chunks: bytesOf() } }],
    [
      "links.outgoing.chunks",
      { outgoing: { session: 1, firstChunk: 0, lastChunk: 1, chunks: bytesOf("0001".repeat(3 * CHUNK_BYTES)) } },
    ],
    ["links.incoming.session", { incoming: { session: 70_000, firstChunk: 0, lastChunk: 0, chunks: bytesOf() } }],
  ])("rejects an invalid %s and names the field", (field, change) => {
    const { rtt, ...withoutRtt } = { ...report, ...change };
    const changed =
      change.received === 0 || rtt === undefined
        ? { ...withoutRtt, ...(rtt === undefined ? {} : { rtt }) }
        : { ...withoutRtt, rtt };
    expect(() => encodeState(state({ links: [changed] }))).toThrow(RecordError);
    expect(() => encodeState(state({ links: [changed] }))).toThrow(`${field}: `);
  });
});

describe("state codec: exchanges", () => {
  /** Encodes a protobuf field in hex: tag, length and contents. */
  const inside = (tag: string, ...contents: string[]): string =>
    tag + (contents.join("").length / 2).toString(16).padStart(2, "0") + contents.join("");
  const chunk = (index: string, bitmap: string, hash = "11".repeat(8)): string =>
    inside("22", `08${index}`, `10${bitmap}`, inside("1a", hash));
  const read = (...fields: string[]) => {
    const outgoing = inside("9a01", "0807", "1003", "1805", ...fields);
    const links = inside("72", inside("0a", peerKey), inside("12", "61"), outgoing);
    const whole = Buffer.from(encodeState(state({}))).toString("hex") + links;
    return decodeState(Buffer.from(whole, "hex")).links?.[0]?.outgoing;
  };

  test("skips unknown fields of a later release", () => {
    const expected = bytesOf("0001".padEnd(20, "1"), "00".repeat(CHUNK_BYTES), "0002".padEnd(20, "1"));
    const found = { session: 7, firstChunk: 3, lastChunk: 5, chunks: expected };
    expect(read(chunk("03", "01"), chunk("05", "02"))).toEqual(found);
    const later = inside("22", "0805", "1002", inside("1a", "11".repeat(8)), "2001", inside("2a", "ffff"));
    expect(read(chunk("03", "01"), later, "3001", inside("3a", "00"))).toEqual(found);
  });

  test.each<[string, string[]]>([
    ["before the range", [chunk("02", "01")]],
    ["after the range", [chunk("06", "01")]],
    ["twice", [chunk("03", "01"), chunk("03", "01")]],
    ["in another order", [chunk("04", "01"), chunk("03", "01")]],
    ["without an exchange", [chunk("03", "00")]],
    ["with more than 16", [chunk("03", "808004")]],
    ["with a short hash", [chunk("03", "01", "11".repeat(7))]],
    ["without a hash", [inside("22", "0803", "1001")]],
    ["that ends elsewhere", [inside("22", "0803", "1001", "1a08")]],
  ])("rejects a chunk %s", (_, fields) => {
    expect(() => read(...fields)).toThrow(RecordError);
  });
});

describe("state codec: other fields", () => {
  test("round-trips observations and seeds, and names the field of an invalid one", () => {
    const full = state({
      observations: [
        { peer: "node-2", scorePpm: 0 },
        { peer: "node-3", scorePpm: 1_000_000 },
      ],
      draws: ["0011223344556677", "8899aabbccddeeff"],
    });
    expect(decodeState(encodeState(full))).toEqual(full);
    const observed =
      (...observations: [string, number][]) =>
      () =>
        encodeState(state({ observations: observations.map(([peer, scorePpm]) => ({ peer, scorePpm })) }));
    expect(observed(["node-2", 1_000_001])).toThrow("observations.score_ppm: ");
    expect(observed(["a b", 0])).toThrow("observations.peer: ");
    expect(observed(["node-3", 0], ["node-2", 0])).toThrow("observations: ");
    expect(observed(["node-2", 0], ["node-2", 0])).toThrow("observations: ");
    for (const draws of [["00"], Array<string>(3).fill("0011223344556677")])
      expect(() => encodeState(state({ draws }))).toThrow("draws: ");
  });

  test("rejects probe port 0, a probe key of the wrong length and a coordinate with 17 dimensions", () => {
    expect(() => encodeState(state({ probe: { ...probe, port: 0 } }))).toThrow(/probe_port/);
    expect(() => encodeState(state({ probe: { ...probe, publicKey: "ab" } }))).toThrow(/probe_key/);
    expect(() =>
      encodeState(state({ coordinate: { ...coordinate, vectorNs: Array.from({ length: 17 }, () => 0) } })),
    ).toThrow(/vector_ns/);
  });

  test("encodes 64 links with full exchanges in less than 64 KiB", () => {
    const exchanges = { session: 1, firstChunk: 0, lastChunk: 11, chunks: bytesOf("ff".repeat(12 * CHUNK_BYTES)) };
    const links = Array.from({ length: 64 }, () => ({ ...report, outgoing: exchanges, incoming: exchanges }));
    expect(encodeState(state({ links })).length).toBeLessThan(64 * 1024);
  });
});

describe("encodeState: probe address and prices", () => {
  test("rejects an empty probe address", () => {
    expect(() => encodeState(state({ probe: { address: "", port: 862, publicKey: peerKey } }))).toThrow(
      "probe_address: is empty",
    );
  });

  test("leaves out a table of prices that has no entry", () => {
    expect(decodeState(encodeState(state({ prices: {} })))).not.toHaveProperty("prices");
  });
});
