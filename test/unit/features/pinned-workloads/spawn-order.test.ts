/** Tests the validation of spawn requests, and which requests count as the same. */
import * as fc from "fast-check";
import { cluster } from "../../../../src/proto/messages.js";
import { PlacementError } from "../../../../src/features/placement/placement-error.js";
import {
  checkJsonFields,
  hashSpawnSpec,
  type RawSpawnRequest,
  parseSpawnRequest,
} from "../../../../src/features/pinned-workloads/spawn-order.js";

const GOOD: RawSpawnRequest = { image_ref: "nginx", cores: 1, memory: 64 };
const read = (raw: RawSpawnRequest) => parseSpawnRequest(raw, () => "made");

function problemOf(raw: RawSpawnRequest): string {
  try {
    read(raw);
  } catch (error) {
    expect(error).toMatchObject({ name: "PlacementError", code: "invalid" });
    return (error as Error).message;
  }
  return "none";
}

describe("parseSpawnRequest", () => {
  test("reads every field, and generates an ID if the request has none", () => {
    const raw = {
      ...GOOD,
      ports: { 8080: 80, 443: 3000 },
      dynamic_ports: [90],
      env: ["A=b=c", "_1="],
      dry_run: true,
      policy: Buffer.from("{}"),
      allow_overlap: true,
    };
    expect(read(raw)).toEqual({
      imageRef: "nginx",
      cores: 1,
      cpuMhz: 1_000,
      memoryMb: 64,
      bandwidthMbit: 0,
      ports: [
        { host: 443, workload: 3000 },
        { host: 8080, workload: 80 },
      ],
      dynamicPorts: [90],
      env: ["A=b=c", "_1="],
      dryRun: true,
      policy: Buffer.from("{}"),
      requestId: "made",
      allowOverlap: true,
      batch: false,
    });
    expect(read({ ...GOOD, request_id: "mine:1" }).requestId).toBe("mine:1");
    expect(read({ ...GOOD, name: "web-1.eu_2" }).name).toBe("web-1.eu_2");
  });

  test.each<[RawSpawnRequest, RegExp]>([
    [{ image_ref: undefined }, /^image_ref is missing/],
    [{ image_ref: "" }, /^image_ref is missing/],
    [{ image_ref: "raw_exec:///bin/sleep 300" }, /^image_ref has a space.*\?arg=300/],
    [{ image_ref: "n\u00fcx" }, /^image_ref .*1 to 1024/],
    [{ image_ref: `x${"y".repeat(1024)}` }, /^image_ref .*1 to 1024/],
    [{ name: "a b" }, /^name "a b" is not a valid workload name/],
    [{ name: "x".repeat(65) }, /^name .*1 to 64/],
    [{ name: "ibrl-web" }, /must not look like an ID/],
    [{ name: "deadbeef" }, /must not look like an ID/],
    [{ name: "0a1b2c3d-44" }, /must not look like an ID/],
    [{ name: 7 }, /^name 7 /],
    [{ cores: 0 }, /^cores 0 .*1 to 512/],
    [{ cores: -1 }, /^cores -1 .*1 to 512/],
    [{ cores: 1.5 }, /^cores 1\.5 /],
    [{ cores: "1" }, /^cores "1" /],
    [{ cores: 4_294_967_295 }, /^cores /],
    [{ memory: 0 }, /^memory 0 .*10 to 4194304 \(megabytes\)/],
    [{ memory: 2 ** 32 }, /^memory 4294967296 /],
    [{ memory: Number.NaN }, /^memory NaN /],
    [{ bandwidth_mbit: 0.5 }, /^bandwidth_mbit 0.5 is not an integer from 0 to 1000000 \(Mbit\/s\)/],
    [{ ports: { 0: 80 } }, /^ports: the host port 0 .*1 to 65535/],
    [{ ports: { "-1": 80 } }, /^ports: the host port -1 .*1 to 65535/],
    [{ ports: { 70_000: 80 } }, /^ports: the host port 70000 .*1 to 65535/],
    [{ ports: { 80: 0 } }, /^ports: the workload port 0 /],
    [{ ports: { 80: 70_000 } }, /^ports: the workload port 70000 /],
    [{ ports: JSON.parse('{"__proto__": 80}') as object }, /^ports: the host port "__proto__" /],
    [{ ports: { 80: 1, 81: 1 } }, /^ports must not list a workload port twice/],
    [{ ports: { 80: 1 }, dynamic_ports: [1] }, /^ports must not list a workload port twice/],
    [{ ports: [80] }, /^ports must be an object/],
    [{ ports: Object.fromEntries(Array.from({ length: 65 }, (_, i) => [i + 1, i + 1])) }, /^ports can have at most 64/],
    [{ env: ["A"] }, /^env "A": write NAME=value/],
    [{ env: ["=b"] }, /^env "": /],
    [{ env: ["1A=b"] }, /^env "1A": /],
    [{ env: ["__proto__=b"] }, /^env "__proto__": /],
    [{ env: ["A=\0"] }, /^env "A": /],
    [{ env: [7] }, /^env /],
    [{ env: [`A=${"x".repeat(32_768)}`] }, /^env can have at most 32768 bytes/],
    [{ env: "A=b" }, /^env must be a list/],
    [{ request_id: "a b" }, /^request_id must match/],
    [{ policy: 7 }, /^policy must be the contents of a policy file/],
    [{ policy: "low-latency" }, /A policy name is not accepted here/],
    [{ policy: "*" }, /A policy name is not accepted here/],
    [{ policy: new Uint8Array(524_289) }, /^policy can have at most 524288 bytes/],
    [{ dry_run: "yes" }, /^dry_run must be true or false/],
  ])("rejects %j and names the field and its range", (wrong, problem) => {
    expect(problemOf({ ...GOOD, ...wrong })).toMatch(problem);
  });

  test("accepts a policy as text or base64, and checkJsonFields rejects a mistyped field or an empty ID", () => {
    for (const policy of ['{"version":2}', Buffer.from('{"version":2}').toString("base64")])
      expect(Buffer.from(read({ ...GOOD, policy }).policy ?? []).toString()).toBe('{"version":2}');
    expect(() => checkJsonFields({ ...GOOD, polcy: "x" })).toThrow(/^"polcy" is not a field of a spawn request/);
    expect(() => checkJsonFields({ ...GOOD, request_id: "" })).toThrow(/^request_id is empty/);
    expect(() => checkJsonFields(GOOD)).not.toThrow();
  });

  test("rejects numbers that overflow their protobuf field", () => {
    const { VmSpawnRequest } = cluster.services.api;
    // The bytes are -1 and 2^32 as an unchecked client encodes them: a ten-byte varint, and a value wider than 32 bits.
    const carried = (field: number, ...value: number[]) =>
      problemOf(
        VmSpawnRequest.decode(Uint8Array.from([0x1a, 1, 0x78, ...(field === 8 ? [16, 64] : [8, 1]), field, ...value])),
      );
    expect(carried(8, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1)).toMatch(/^cores 4294967295 /);
    expect(carried(16, 128, 128, 128, 128, 16)).toMatch(/^memory 0 /);
  });

  test("accepts arbitrary input or rejects it with a field's name, and never pollutes a prototype", async () => {
    const anything = fc.anything({ withNullPrototype: true, withBigInt: true });
    const raw = fc.record(
      {
        image_ref: anything,
        cores: anything,
        memory: anything,
        ports: anything,
        dynamic_ports: anything,
        env: anything,
        dry_run: anything,
        policy: anything,
        request_id: anything,
        allow_overlap: anything,
      },
      { requiredKeys: [] },
    );
    await fc.assert(
      fc.property(raw, (value) => {
        try {
          read({ ...GOOD, ...value });
        } catch (error) {
          if (!(error instanceof PlacementError)) throw error;
          expect(error.message).toMatch(new RegExp(`^(${Object.keys(value).join("|")})\\b`));
        }
        expect(Object.keys(Object.prototype)).toEqual([]);
      }),
    );
  });
});

describe("hashSpawnSpec", () => {
  test("ignores the request ID and dry_run, and changes with the fields that define the workload", () => {
    const hashes = (
      [
        {},
        { request_id: "x" },
        { dry_run: true },
        { cores: 2 },
        { env: ["A=b"] },
        { ports: { 1: 1 } },
        { dynamic_ports: [1] },
        { policy: Buffer.from("{}") },
        { allow_overlap: true },
        { batch: true },
        { cpu_mhz: 250 },
        { bandwidth_mbit: 200 },
      ] satisfies RawSpawnRequest[]
    ).map((more) => hashSpawnSpec(read({ ...GOOD, ...more })));
    expect(new Set(hashes.slice(0, 3)).size).toBe(1);
    expect(new Set(hashes).size).toBe(10);
    expect(hashSpawnSpec(read({ ...GOOD, cpu_mhz: 1_000, bandwidth_mbit: 0 }))).toBe(hashes[0]);
  });
});
