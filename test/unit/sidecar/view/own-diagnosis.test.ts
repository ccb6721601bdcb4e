/**
 * Each node of a modelled network diagnoses itself, and the result is compared with the diagnosis of the whole cluster.
 */
import type { Verified } from "../../../../src/beacon/records/envelope.js";
import type { NodeState } from "../../../../src/beacon/records/record.js";
import { faultyPeers } from "../../../../src/beacon/records/record-digest.js";
import type { SignedRecords } from "../../../../src/sidecar/self/self.js";
import { OwnDiagnosis, type OwnDiagnosisDeps } from "../../../../src/sidecar/view/own-diagnosis.js";
import { GRAY_FAULTS, runGrayFault } from "../../../harness/gray-faults.js";
import { type Packet, SimulatedNetwork } from "../../../harness/simulated-network.js";
import { sampled } from "../../../harness/sampling.js";

type SimulatedHost = ReturnType<SimulatedNetwork["host"]>;

const SEEDS = Number(process.env["HYPERCORE_TEST_SEEDS"] ?? 1);
const TICK_MS = 5_000;
const { signal } = new AbortController();

class Diagnoses {
  /** The virtual time at which each node first diagnosed itself as bad. */
  readonly badAtMs = new Map<string, number>();
  reads = 0;
  knownUntilMs: number | undefined;
  readonly #byName = new Map<string, OwnDiagnosis>();

  constructor(private readonly network: SimulatedNetwork) {
    for (const host of network.hosts) this.restart(host);
    const beat = (host: SimulatedHost): void => {
      network.time.after(TICK_MS, () => beat(host));
      const diagnosis = this.of(host.number);
      if (host.sidecar !== "running") return;
      void diagnosis.update(signal).then(() => {
        if (diagnosis.current?.state === "bad" && !this.badAtMs.has(host.name))
          this.badAtMs.set(host.name, network.time.monoMs());
      });
    };
    for (const host of network.hosts) network.time.after((host.number * 700) % TICK_MS, () => beat(host));
  }

  of(number: number): OwnDiagnosis {
    return this.#byName.get(this.network.host(number).name) as OwnDiagnosis;
  }

  states(): unknown[] {
    return this.network.hosts.map(({ number }) => this.of(number).current?.state);
  }

  restart(host: SimulatedHost): void {
    const { hosts, time: clock } = this.network;
    const stateOf = (one: SimulatedHost): Verified<NodeState>[] => [one.view().state ?? []].flat();
    const probers = hosts.filter(({ peers }) => peers.includes(host.number));
    let listed = { atMs: -Infinity, accusers: [] as string[] };
    const peerRecords: OwnDiagnosisDeps["peerRecords"] = {
      nodes: new Map(hosts.map(({ name }) => [name, { keyId: "", contact: "", ports: "", draws: [] }])),
      records: () => hosts.flatMap(stateOf),
      isAlive: (node) => hosts.find(({ name }) => name === node)?.isFailed === false,
      faultReporters: () => {
        if (clock.monoMs() - listed.atMs < 15_000) return listed.accusers;
        const signing = probers.flatMap(stateOf).filter(({ record }) => faultyPeers(record).includes(host.name));
        listed = { atMs: clock.monoMs(), accusers: signing.map(({ record }) => record.node) };
        return listed.accusers;
      },
      reread: async (nodes) => {
        this.reads += 1;
        const names = new Set(nodes);
        return {
          records: hosts.filter(({ name }) => names.has(name)).flatMap(stateOf),
          knownUntilMs: this.knownUntilMs,
        };
      },
    };
    const self = {
      cadence: { publishIntervalMs: 100_000 },
      get records() {
        return stateOf(host).map((state) => ({ state }) as SignedRecords)[0];
      },
    };
    this.#byName.set(host.name, new OwnDiagnosis({ clock, self, peerRecords }));
  }
}

async function warmedUp(size: number, seed = 1) {
  const network = new SimulatedNetwork(size, seed);
  const diagnoses = new Diagnoses(network);
  await network.time.pass(140_000); // The model gives a node its own record only once that is published.
  return { network, diagnoses };
}

const lose =
  (network: SimulatedNetwork, ratio: number, crosses: (packet: Packet) => boolean = () => true) =>
  (packet: Packet) =>
    crosses(packet) && network.random() < ratio ? undefined : 0;
const touches = (host: number) => (packet: Packet) => packet.from === host || packet.to === host;
const all = (size: number, state: string): string[] => Array.from({ length: size }, () => state);
const seeded = (sizes: readonly number[]) =>
  sampled(sizes, 2).flatMap((size) => Array.from({ length: SEEDS }, (_, seed) => [size, seed + 1] as const));

describe("OwnDiagnosis", () => {
  const faults = GRAY_FAULTS.filter(({ name }) => /a (host|link) loses 10 %|no new flows|two halves/.test(name));
  describe.each(sampled(faults, 4))("$name", (fault) => {
    test.each(seeded([8]))(
      "a node diagnoses itself as bad only if the cluster's diagnosis names it: %i nodes, seed %i",
      async (size, seed) => {
        let diagnoses!: Diagnoses;
        const { network, seconds } = await runGrayFault(fault, size, seed, (made) => (diagnoses = new Diagnoses(made)));
        expect(seconds).toBeDefined();
        expect([...diagnoses.badAtMs.keys()]).toEqual(fault.scope === "host" ? ["host-3"] : []);
        if (fault.scope !== "host") return;
        // The run ends a minute after the page named the node. Writing the check takes one more tick.
        const onPageMs = network.time.monoMs() - 60_000;
        expect((diagnoses.badAtMs.get("host-3") ?? Infinity) + TICK_MS - onPageMs).toBeLessThanOrEqual(30_000);
        expect(diagnoses.of(3).current?.findings[0]).toMatchObject({ kind: fault.kind, scope: "host" });
      },
    );
  });

  test.each(seeded([3, 14]))(
    "a lossy node turns bad and good again, and no node reads without a fault: %i nodes, seed %i",
    async (size, seed) => {
      const { network, diagnoses } = await warmedUp(size, seed);
      expect([diagnoses.states(), diagnoses.reads]).toEqual([all(size, "good"), 0]);
      network.impairment = lose(network, 0.2, touches(2));
      await network.time.pass(60_000);
      expect(diagnoses.states()).toEqual(all(size, "good").with(1, "bad"));
      network.impairment = () => 0;
      await network.time.pass(100_000);
      const { reads } = diagnoses;
      await network.time.pass(30_000);
      expect([diagnoses.states(), diagnoses.reads]).toEqual([all(size, "good"), reads]);
      expect([...diagnoses.badAtMs.keys()]).toEqual(["host-2"]);
    },
  );

  test.each(seeded([3, 14]))(
    "if all nodes lose packets, all are degraded and none is ever bad: %i nodes, seed %i",
    async (size, seed) => {
      const { network, diagnoses } = await warmedUp(size, seed);
      network.impairment = lose(network, 0.15);
      await network.time.pass(100_000);
      expect(diagnoses.states()).toEqual(all(size, "degraded"));
      network.impairment = () => 0;
      await network.time.pass(100_000);
      expect([diagnoses.states(), [...diagnoses.badAtMs.keys()]]).toEqual([all(size, "good"), []]);
    },
  );

  test.each([3, 6])("a node that reports faults on all its links leaves the others good: %i nodes", async (size) => {
    const { network, diagnoses } = await warmedUp(size);
    const faults = [{ what: "loss", sinceMs: network.time.nowMs(), lossRatio: 0.5 } as const];
    network.host(1).forge = (report) => ({ ...report, faults });
    await network.time.pass(60_000);
    expect(diagnoses.reads).toBeGreaterThan(0);
    expect([diagnoses.states().slice(1), diagnoses.badAtMs.size]).toEqual([all(size - 1, "good"), 0]);
  });

  test("a restarted sidecar does not diagnose its node as bad for its own downtime", async () => {
    const { network, diagnoses } = await warmedUp(5);
    network.host(2).sidecar = "stopped";
    await network.time.pass(60_000);
    network.host(2).restart();
    diagnoses.restart(network.host(2));
    await network.time.pass(150_000);
    expect([diagnoses.states(), diagnoses.badAtMs.size]).toEqual([all(5, "good"), 0]);
  });

  test("a fault that an operator marked as known keeps the state bad, and is known until that date", async () => {
    const { network, diagnoses } = await warmedUp(4);
    diagnoses.knownUntilMs = network.time.nowMs() + 70_000;
    network.impairment = lose(network, 0.2, touches(2));
    await network.time.pass(60_000);
    expect(diagnoses.of(2).current).toMatchObject({ state: "bad", silenced: [{ silence: { mode: "known" } }] });
    await network.time.pass(20_000);
    expect(diagnoses.of(2).current).toMatchObject({ state: "bad", silenced: [] });
  });
});
