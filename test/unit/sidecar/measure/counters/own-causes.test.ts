import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { withSerialReads } from "../../../../../src/sidecar/measure/counters/counter-reader.js";
import type { CountedProbe } from "../../../../../src/beacon/diagnosis/detect/probes.js";
import type { Cause, LinkFault, SignedLinkReport } from "../../../../../src/beacon/records/record.js";
import { type CauseFields, OwnCauses } from "../../../../../src/sidecar/measure/counters/own-causes.js";
import { PortSpeeds } from "../../../../../src/sidecar/measure/counters/port-speeds.js";
import { kernelWith, OWN_ADDRESS } from "../../../../harness/kernel-files.js";
import { tempDir } from "../../../../harness/temp-dir.js";

const START_MS = Date.UTC(2026, 0, 5, 3);
const CRC = "eth0/statistics/rx_crc_errors";
const CARRIER = "eth0/carrier_down_count";
const QUEUED = [30_000, 50_000, 50_000];

class Node {
  readonly files: Record<string, string | number> = { [CRC]: 7_000, [CARRIER]: 3 };
  readonly kernel = kernelWith(this.files);
  readonly logged: string[] = [];
  address = OWN_ADDRESS;
  nowMs = START_MS;
  faults: LinkFault[] = [];
  isReported = false;
  refused: Cause[] = [];
  socketError: string | undefined;
  isUndecided = false;
  /** The round trips of the newest replies, after many of 400 µs. */
  newestUs: number[] = [];
  mbit = { receiving: 0.1, sending: 0.1 };
  readonly #bytes = { receiving: 0, sending: 0 };
  readonly #log = (fields: unknown): void => void this.logged.push(JSON.stringify(fields));
  readonly #causes = new OwnCauses({
    kernel: withSerialReads(this.kernel),
    clock: { nowMs: () => this.nowMs, monoMs: () => this.nowMs, sleep: () => setImmediate() },
    logger: { info: this.#log, warn: this.#log },
    speeds: { slowPortsOf: () => [] },
    trySockets: async () => this.socketError,
  });

  begin(what: LinkFault["what"]): number {
    this.faults.push({ what, sinceMs: this.nowMs });
    return this.nowMs;
  }

  /** Runs the ticks of this many seconds, while these files rise by so much per second. */
  async run(seconds: number, rates: Record<string, number> = {}): Promise<CauseFields> {
    let fields: CauseFields = {};
    for (let s = 0; s < seconds; s += 5) {
      this.nowMs += 5_000;
      for (const [file, rate] of Object.entries(rates)) this.files[file] = Number(this.files[file]) + 5 * rate;
      const [received, sent] = (["receiving", "sending"] as const).map(
        (way) => (this.#bytes[way] += this.mbit[way] * 625_000),
      );
      this.files["/proc/net/dev"] = `  eth0: ${received} 0 0 0 0 0 0 0 ${sent} 0 0 0 0 0 0 0`;
      const links = [{ faults: this.faults, isUndecided: this.isUndecided } as unknown as SignedLinkReport];
      const rttsUs = [...Array<number>(50).fill(400), ...this.newestUs];
      const recentProbes = () => [rttsUs.map((rttUs) => ({ outcome: "received", rttUs }) as CountedProbe)];
      const { address, isReported } = this;
      fields = await this.#causes.fields({
        node: "node-3",
        address,
        gossipPort: 8301,
        links,
        recentProbes,
        refusedSends: () => this.refused,
        isReported,
      });
    }
    return fields;
  }
}

describe("OwnCauses: counters", () => {
  test.each(["/statistics/", "/speed", "/proc/net/dev"])(
    "returns while a read of %s is stuck, and recovers",
    async (part) => {
      const node = new Node();
      await node.run(295);
      const { file } = { ...node.kernel };
      const stuck: (() => void)[] = [];
      node.kernel.file = async (path) => {
        if (path.includes(part)) await new Promise<void>((resolve) => stuck.push(resolve));
        return file(path);
      };
      expect(await node.run(120)).toEqual({});
      expect(stuck).toHaveLength(1);

      node.kernel.file = file;
      stuck[0]!();
      await setImmediate();
      await node.run(120);
      node.begin("loss");
      expect((await node.run(60, { [CRC]: 41 })).counters?.causes).toMatchObject([{ counter: "crc" }]);
    },
  );

  test("signs a counter that rose with a fault, only while the fault lasts, and logs it once", async () => {
    const node = new Node();
    await node.run(295);
    const sinceMs = node.begin("loss");
    await node.run(100, { [CRC]: 41 });
    const { counters } = await node.run(10);
    expect(counters).toMatchObject({
      read: ["carrier", "crc"],
      causes: [{ counter: "crc", device: "eth0", count: 4_100 }],
    });
    expect(sinceMs - counters!.causes[0]!.sinceMs).toBeLessThanOrEqual(30_000);
    expect(node.logged).toEqual([expect.stringMatching(/eth0 of node-3 has counted 205 CRC errors since 03:04:/)]);
    node.faults = [];
    expect(await node.run(5, { [CRC]: 41 })).toEqual({});
  });

  test.each([false, true])("signs and logs no rising counter without a fault (suspected: %s)", async (isUndecided) => {
    const node = new Node();
    await node.run(120);
    node.isUndecided = isUndecided;
    expect([await node.run(120, { [CRC]: 1_000 }), node.logged]).toEqual([{}, []]);
  });

  test.each([
    [20, 20, 0],
    [20, 60, 0],
    [20, 400, 1],
    [0, 0, 0],
  ])("a counter that rises by %d/s, and by %d/s during the fault, is %d cause", async (usual, during, causes) => {
    const node = new Node();
    await node.run(300, { [CRC]: usual });
    node.begin("loss");
    expect((await node.run(120, { [CRC]: during })).counters?.causes).toHaveLength(causes);
  });

  test("explains the return of a fault, although the first one is in the last hour", async () => {
    const node = new Node();
    await node.run(60);
    node.begin("loss");
    await node.run(600, { [CRC]: 10 });
    node.faults = [];
    await node.run(120);
    node.begin("loss");
    await node.run(60, { [CRC]: 10 });
    expect((await node.run(10)).counters?.causes).toMatchObject([{ count: 600 }]);
  });

  test("does not blame a counter that rises long after the start, unless a new fault comes with it", async () => {
    const node = new Node();
    await node.run(60);
    node.begin("late-tail");
    await node.run(900);
    expect((await node.run(20, { [CRC]: 10 })).counters?.causes).toEqual([]);
    node.faults.push({ what: "loss", sinceMs: node.nowMs - 20_000 });
    expect((await node.run(10)).counters?.causes).toMatchObject([{ count: 200 }]);
  });

  test("has no report on a fault that is older than its first reading", async () => {
    const node = new Node();
    node.begin("loss");
    expect((await node.run(120, { [CRC]: 10 })).counters).toBeUndefined();
  });

  test("counts a lost carrier while the interface has vanished, for a fault that only peers sign", async () => {
    const node = new Node();
    await node.run(120);
    Object.assign(node, { isReported: true }).kernel.interfaces = () => ({});
    node.files[CARRIER] = 4;
    expect((await node.run(5)).counters?.causes).toMatchObject([{ counter: "carrier", count: 1 }]);
  });

  test("names a bond member only while it is down, and takes a reset for no rise", async () => {
    const node = new Node();
    const status = "eth0/bonding_slave/mii_status";
    node.files[status] = "up";
    await node.run(120);
    node.begin("dead-paths");
    Object.assign(node.files, { [status]: "down", [CRC]: 0 });
    expect((await node.run(10)).counters?.causes).toMatchObject([{ counter: "bond-member", device: "eth0" }]);
    node.files[status] = "up";
    expect((await node.run(10)).counters?.causes).toEqual([]);
  });

  test.each([
    ["192.0.2.9", 1],
    ["127.0.0.2", undefined],
  ])("reads the default route's interface for the address %s, unless that is loopback", async (address, causes) => {
    const node = Object.assign(new Node(), { address });
    node.files["/proc/net/route"] = "Iface\tDestination\tGateway\neth0\t00000000\t0100000A\t0003";
    await node.run(60);
    node.begin("loss");
    expect((await node.run(20, { [CRC]: 10 })).counters?.causes.length).toBe(causes);
  });
});

describe("OwnCauses: errors of the kernel", () => {
  const refusal = (counter: string, sinceMs: number, count = 40): Cause => ({
    counter,
    peer: "node-7",
    count,
    sinceMs,
    untilMs: sinceMs,
  });
  const TABLE = "/proc/net/stat/nf_conntrack";
  const [MAX, COUNT] = ["/proc/sys/net/netfilter/nf_conntrack_max", "/proc/sys/net/netfilter/nf_conntrack_count"];

  test("signs the refused sends of a fault that is older than the sidecar, but not a few stray ones", async () => {
    const node = new Node();
    const sinceMs = node.begin("no-answer");
    node.refused = [refusal("own-firewall", sinceMs), refusal("no-route", sinceMs, 2)];
    expect((await node.run(15)).counters?.causes).toEqual([node.refused[0]]);
  });

  test.each([
    ["counts its drops", { [TABLE]: "drop early_drop\n0 0" }, { [TABLE]: "drop early_drop\n1f 0" }],
    ["shows only its size", { [MAX]: 1_000, [COUNT]: 10 }, { [COUNT]: 1_000 }],
  ])("does not blame the firewall for a full connection table that %s", async (_, before, after) => {
    const node = new Node();
    Object.assign(node.files, before);
    await node.run(60);
    const sinceMs = node.begin("new-flows");
    node.refused = [refusal("own-firewall", sinceMs), refusal("no-route", sinceMs)];
    Object.assign(node.files, after);
    for (const seconds of [5, 60])
      expect((await node.run(seconds)).counters?.causes.map(({ counter }) => counter)).toEqual([
        "no-route",
        expect.stringMatching(/^conntrack/),
      ]);
  });

  test.each([
    ["EADDRNOTAVAIL", "ports"],
    ["EADDRINUSE", "ports"],
    ["EMFILE", "process-descriptors"],
    ["ENFILE", "host-descriptors"],
    ["EINVAL", undefined],
  ])("takes %s for a shortage of %s, until a minute after the last one", async (code, resource) => {
    const node = new Node();
    await node.run(10);
    node.socketError = code;
    expect((await node.run(45)).shortage?.resource).toBe(resource);
    node.socketError = undefined;
    expect((await node.run(50)).shortage?.resource).toBe(resource);
    expect((await node.run(20)).shortage).toBeUndefined();
  });

  test("takes one failure to open a socket for no shortage", async () => {
    const node = new Node();
    node.socketError = "EMFILE";
    await node.run(5);
    node.socketError = undefined;
    expect((await node.run(20)).shortage).toBeUndefined();
  });
});

describe("OwnCauses: traffic", () => {
  test.each([
    [
      { receiving: 95, sending: 3 },
      { kbit: 95_000, isSending: false },
    ],
    [
      { receiving: 1, sending: 940 },
      { kbit: 940_000, isSending: true },
    ],
  ])("signs a jump to %j at the first late replies, and keeps it after its end", async (mbit, expected) => {
    const node = new Node();
    await node.run(120);
    const sinceMs = node.nowMs;
    Object.assign(node, { mbit, newestUs: QUEUED });
    expect((await node.run(5)).busyPeriods).toEqual([{ sinceMs, ...expected }]);
    node.begin("slow");
    await node.run(145);
    Object.assign(node, { mbit: { receiving: 0.1, sending: 0.1 }, faults: [] });
    expect((await node.run(60)).busyPeriods).toEqual([{ sinceMs, untilMs: sinceMs + 155_000, ...expected }]);
  });

  test("signs no jump without a delay, and none for a delay that begins in steady traffic", async () => {
    const node = new Node();
    await node.run(120);
    node.mbit.receiving = 95;
    expect(await node.run(120)).toEqual({});
    node.begin("slow");
    expect((await node.run(60)).busyPeriods).toBeUndefined();
  });

  test("signs no jump beside single late replies, a suspicion or a fault that is no delay", async () => {
    const node = new Node();
    await node.run(120);
    node.begin("loss");
    Object.assign(node, { isUndecided: true, newestUs: [90_000, 400, 90_000, 90_000] }).mbit.receiving = 95;
    expect((await node.run(30)).busyPeriods).toBeUndefined();
  });

  test.each([
    ["a queue", { newestUs: QUEUED }],
    ["an old delay", { faults: [{ what: "slow", sinceMs: START_MS - 3_600_000 }] }],
  ])("signs one of many bursts in ten minutes on links that always have %s", async (_, always) => {
    const node: Node = Object.assign(new Node(), always);
    for (let burst = 0; burst < 9; burst++) {
      node.mbit.receiving = 0.1;
      await node.run(50);
      node.mbit.receiving = 50;
      await node.run(10);
    }
    expect((await node.run(5)).busyPeriods).toHaveLength(1);
  });
});

describe("PortSpeeds", () => {
  let directory: string;
  beforeEach(() => void (directory = tempDir("speeds-")));
  const afterRestart = (mbit: number, days: number) =>
    new PortSpeeds(directory, console).slowPortsOf([{ device: "eth0", mbit }], START_MS + days * 86_400_000);

  test("names a lower speed across restarts, until it has lasted a week", () => {
    const slow = [{ device: "eth0", mbit: 100, formerMbit: 1_000 }];
    expect([afterRestart(1_000, 0), afterRestart(100, 30), afterRestart(100, 36), afterRestart(100, 38)]).toEqual([
      [],
      slow,
      slow,
      [],
    ]);
  });

  test("names half duplex without a former speed, also beside a damaged file", () => {
    writeFileSync(join(directory, "port-speeds.json"), '{"v":1,"ports":{"eth0":{"mbit":"fast"}}}', { mode: 0o600 });
    const modes = [{ device: "eth0", mbit: 100, isHalfDuplex: true } as const];
    expect(new PortSpeeds(directory, console).slowPortsOf(modes, START_MS)).toEqual(modes);
  });
});
