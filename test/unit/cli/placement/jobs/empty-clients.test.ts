import { NomadError } from "../../../../../src/agents/nomad/api.js";
import { type LoadReader, readEmptyClientsNote } from "../../../../../src/cli/placement/jobs/empty-clients.js";
import type { RankedJob } from "../../../../../src/features/steering/explain/ranked-job.js";

interface Client {
  /** The reservations, of 1,000 each. */
  memoryMb: number;
  cpuMhz?: number;
  /** The service that runs there. */
  job?: string;
  pool?: string;
  isEligible?: boolean;
}

const FULL = { memoryMb: 900, job: "api" };
const EMPTY = { memoryMb: 30, job: "hypercore-ibrl-controller" };

function noteOn(given: readonly Client[], onRead = () => {}) {
  const clients = given.map((one, i) => ({
    id: `c${i + 1}`,
    isReady: true,
    isEligible: true,
    pool: "default",
    ...one,
  }));
  const nomad = {
    steering: { clients: async () => clients, client: async (id: string) => ({ name: `node-${id}` }) },
    capacities: async () => new Map(clients.map(({ id }) => [id, { cpuMhz: 1_000, memoryMb: 1_000 }])),
    reservedWork: async () => (
      onRead(),
      clients.map(({ id, cpuMhz = 0, memoryMb }) => ({ nodeId: id, cpuMhz, memoryMb }))
    ),
  } as unknown as LoadReader;
  const jobs = clients.flatMap(({ id, job }) => (job ? { jobId: job, groups: [{ copies: [{ clientId: id }] }] } : []));
  return readEmptyClientsNote(nomad, jobs as unknown as RankedJob[]);
}

describe("readEmptyClientsNote", () => {
  test("names the empty and the full clients, and what IBRL does not do", async () => {
    expect(await noteOn([FULL, { memoryMb: 10, cpuMhz: 810, job: "cart" }, EMPTY])).toBe(
      "node-c3 runs none of your services, while node-c1 and node-c2 are over 80 % full. " +
        "IBRL evens out each job, but not the clients' load.",
    );
  });

  test("counts the clients of a large cluster", async () => {
    const note = await noteOn([...Array<Client>(990).fill(FULL), ...Array<Client>(10).fill(EMPTY)]);
    expect(note).toMatch(/ and 7 more run none of your services, while .* and 987 more are over 80 % full/);
  });

  test.each<[string, Client[]]>([
    ["no client is over 80 % full", [{ ...FULL, memoryMb: 800 }, EMPTY]],
    ["the empty one is ineligible", [FULL, { ...EMPTY, isEligible: false }]],
    ["it is in another pool", [FULL, { ...EMPTY, pool: "gpu" }]],
    ["batch jobs fill it", [FULL, { memoryMb: 700 }]],
  ])("says nothing if %s", async (_, clients) => {
    expect(await noteOn(clients)).toBeUndefined();
  });

  test("reads no reservations while each client runs a service, and survives a failure to read them", async () => {
    let reads = 0;
    const fail = () => {
      reads++;
      throw new NomadError("timeout", "allocations", "Nomad did not respond.");
    };
    expect([await noteOn([FULL, { memoryMb: 1, job: "cart" }], fail), reads]).toEqual([undefined, 0]);
    expect([await noteOn([FULL, EMPTY], fail), reads]).toEqual([undefined, 1]);
  });
});
