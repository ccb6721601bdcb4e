/** Tests how and when a Nomad client that has lost its servers stops a workload, for each version of Nomad. */
import { decodeServerVersions } from "../../../../../src/agents/nomad/decode.js";
import { NomadError } from "../../../../../src/agents/nomad/api.js";
import {
  type StopOnDisconnect,
  planStopOnDisconnect,
  stopTimeoutFields,
  maxStopDelayMs,
} from "../../../../../src/features/pinned-workloads/job/client-stops.js";

const OLD = { StopAfterClientDisconnect: 30e9 };
const NEW = { Disconnect: { StopOnClientAfter: 30e9, Replace: false } };

describe("stopTimeoutFields", () => {
  test.each<[string, string[], object | undefined]>([
    ["Nomad 1.6", ["1.6.1"], OLD],
    ["a mix of 1.7 and 1.9", ["1.7.7", "1.9.7"], OLD],
    ["1.8 and later", ["1.8.0", "1.10.5"], NEW],
    ["1.10 and later, which ignore the old setting", ["1.10.5", "1.11.0-beta.1+ent"], NEW],
    ["a mix of 1.7 and 1.10, which share no setting", ["1.7.7", "1.10.0"], undefined],
    ["a version before 1.0, which has none", ["0.12.12"], undefined],
    ["an unknown version", ["1.6.1", ""], undefined],
    ["an empty list of versions", [], undefined],
  ])("chooses the setting for %s", (_, versions, clause) => {
    expect(stopTimeoutFields(versions, 30_000)).toEqual(clause);
  });
});

/** Builds a member list in the format of Nomad's API. */
const members = (...servers: object[]) => ({
  ServerName: "a",
  ServerRegion: "global",
  ServerDC: "dc1",
  Members: servers,
});
const server = (build: string, more: object = {}, tags: object = {}) => ({
  Name: `${build}.global`,
  Addr: "127.0.0.1",
  Port: 4648,
  Status: "alive",
  ProtocolCur: 2,
  ...more,
  Tags: { role: "nomad", region: "global", dc: "dc1", build, ...tags },
});

describe("decodeServerVersions", () => {
  test("returns the versions of the region's servers, including failed ones, which may come back", () => {
    const all = members(
      server("1.6.1"),
      server("1.7.7", { Status: "failed" }),
      server("1.10.5", { Status: "left" }),
      server("1.9.7", {}, { region: "eu" }),
    );
    expect(decodeServerVersions(all)).toEqual(["1.6.1", "1.7.7"]);
    expect(() => decodeServerVersions(members({ Status: "alive", Tags: { region: "global" } }))).toThrow(
      "build: is not a text",
    );
  });
});

function stopOn(client: string | undefined, servers: string[], given: number[] | NomadError = []) {
  const attributes = new Map(client === undefined ? [] : [["nomad.version", client]]);
  return planStopOnDisconnect(
    {
      serverVersions: async () => servers,
      stopsOnClient: async () => {
        if (given instanceof Error) throw given;
        return { timesMs: given };
      },
    },
    { id: "client", attributes },
    30_000,
    {},
  );
}

describe("planStopOnDisconnect", () => {
  test("returns a reason to skip the node if its client or a server would not stop the workload", async () => {
    expect(await stopOn("1.6.1", ["1.6.1"])).toEqual({ afterMs: 30_000, withinMs: 35_000, clause: OLD });
    expect(await stopOn("1.6.1", ["1.10.5"])).toContain(
      "its Nomad client is 1.6.1, the servers are 1.10.5. Use --allow-overlap",
    );
    expect(await stopOn(undefined, ["1.10.5"])).toContain("its Nomad client is of an unknown version");
    expect(await stopOn("1.10.5", [])).toContain("its Nomad client is 1.10.5, the servers are of an unknown version");
    // The client's other allocations matter only before Nomad 1.10.2.
    const many = new NomadError("too-large", "node allocations", "over 16 MiB");
    expect(await stopOn("1.10.5", ["1.10.5"], many)).toEqual({ afterMs: 30_000, withinMs: 30_000, clause: NEW });
    expect(await stopOn("1.6.1", ["1.6.1"], many)).toContain("too many allocations");
  });

  test("gives each workload a different stop timeout before Nomad 1.10.2, more than one check interval apart", async () => {
    const afterMs = async (version: string, given: number[]) =>
      ((await stopOn(version, [version], given)) as StopOnDisconnect).afterMs;
    const given: number[] = [];
    for (let i = 0; i < 4; i += 1) given.push(await afterMs("1.6.1", given));
    expect(given).toEqual([30_000, 36_000, 42_000, 48_000]);
    expect(await afterMs("1.10.1", [50_000, 33_000])).toBe(39_000);
    for (const version of ["1.10.2", "1.8.14+ent"]) expect(await afterMs(version, given)).toBe(30_000);
  });
});

describe("maxStopDelayMs", () => {
  test("before Nomad 1.10.2, adds one check interval, or returns Infinity if two timeouts collide", () => {
    expect(maxStopDelayMs("1.6.1", 36_000, [48_000, 36_000, 30_000, 50_000])).toBe(41_000);
    expect(maxStopDelayMs("1.6.1", 36_000, [36_000, 36_000])).toBe(Infinity);
    expect(maxStopDelayMs("1.6.1", 36_000, [36_000, 30_000, 31_000])).toBe(Infinity);
    expect(maxStopDelayMs("1.6.1", 36_000, [36_000, 41_000])).toBe(Infinity);
    expect(maxStopDelayMs("", 36_000, [0, 0])).toBe(Infinity);
  });

  test("from Nomad 1.10.2, doubles the timeout if another one is shorter, but not if it is equal", () => {
    expect([
      maxStopDelayMs("1.10.5", 30_000, [30_000, 30_000, 40_000]),
      maxStopDelayMs("1.10.5", 30_000, [29_000, 30_000]),
    ]).toEqual([30_000, 60_000]);
  });
});
