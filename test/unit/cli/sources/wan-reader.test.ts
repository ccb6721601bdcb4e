import { ConsulError, type ConsulErrorCode, type ConsulWan } from "../../../../src/agents/consul/api.js";
import { chooseDatacenters, readWan } from "../../../../src/cli/sources/wan-reader.js";
import { fullView } from "../../../harness/node-views.js";

const KNOWN = ["fra", "ams", "sfo"];
const at = (ms: number) => ({ node: "server", vector: [ms / 1_000], error: 0.1, adjustment: 0, height: 0 });
const consul: ConsulWan = {
  datacenters: async () => KNOWN,
  serverCoordinates: async () => [
    { datacenter: "fra", area: "lan", servers: [at(-500)] },
    { datacenter: "fra", area: "wan", servers: [at(0)] },
    { datacenter: "ams", area: "wan", servers: [at(7), at(900), at(8)] },
  ],
};
const failingInSfo = (code: ConsulErrorCode) => async (name: string) => {
  if (name === "sfo") throw new ConsulError(code, "catalog.nodes", "the reason");
  return { nodes: [fullView({ name: "node-1", key: 1 })] };
};

describe("readWan", () => {
  test.each([
    ["timeout", "slow"],
    ["permission", "denied"],
    ["server", "unreachable"],
  ] as const)("reports the error %s as %s, and keeps the other datacenters", async (code, status) => {
    expect(await readWan(consul, "all", failingInSfo(code))).toMatchObject({
      datacenters: [{ name: "fra" }, { name: "ams" }],
      missing: [{ name: "sfo", status }],
    });
  });

  test("gives the median distance within one area, from the agent's datacenter", async () => {
    const wan = await readWan(consul, "sfo,ams", failingInSfo("server"));
    expect(KNOWN.map((name) => wan.distanceUs(wan.origin, name))).toEqual([0, 8_000, undefined]);
  });

  test("reports a named datacenter that Consul has forgotten, and keeps the others", async () => {
    expect(await readWan(consul, "fra,lhr", failingInSfo("server"))).toMatchObject({
      datacenters: [{ name: "fra" }],
      missing: [{ name: "lhr", status: "unreachable", detail: expect.stringContaining("Known: fra, ams, sfo") }],
    });
  });

  test("fails if every catalog is filtered", async () => {
    await expect(readWan(consul, "all", async () => ({ nodes: [] }))).rejects.toThrow(/fra denied.*sfo denied/s);
  });
});

test("chooseDatacenters: ignores case, spaces and repeats, and names the known datacenters", () => {
  expect(chooseDatacenters("SFO, fra,sfo", KNOWN)).toEqual({ chosen: ["fra", "sfo"], unknown: [] });
  expect(() => chooseDatacenters("lhr", KNOWN)).toThrow('no datacenter "lhr". Known: fra, ams, sfo.');
});
