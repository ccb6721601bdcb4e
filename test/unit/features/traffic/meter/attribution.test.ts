import { Attribution } from "../../../../../src/features/traffic/meter/attribution.js";
import { type Counter, counterId, type LocalAllocation } from "../../../../../src/features/traffic/meter/counters.js";
import { EndCounters } from "../../../../../src/features/traffic/meter/end-counters.js";

const HOST = "10.0.0.1";
const ADDRESS = "172.17.0.2";
const OUT = { direction: "out", other: "internet" } as const;
type Counted = [Counter, number][];

const uplink = (bytes: number): Counted => [[{ kind: "uplink", address: "eth0", ...OUT }, bytes]];
const own = (bytes: number, address = ADDRESS): Counted => [[{ kind: "own", address, ...OUT }, bytes]];
const served = (port: number, bytes: number): Counted => [[{ kind: "served", address: HOST, port, ...OUT }, bytes]];
const forwarded = (port: number): Counted => [
  [{ kind: "forwarded", direction: "in", address: HOST, port, other: ADDRESS }, 60],
];
const sent = (veth: string, bytes: number): Counted => [
  ...uplink(bytes),
  ...own(bytes),
  [{ kind: "sender", direction: "out", address: ADDRESS, other: veth }, bytes],
];
const job = (id: string, fields: Partial<LocalAllocation> = {}): LocalAllocation => ({
  id,
  job: id,
  namespace: "default",
  endpoints: [],
  ...fields,
});
const docker = (id: string, port: number) => job(id, { endpoints: [{ address: HOST, port }], dockerTasks: 1 });

/** Returns a function that makes one read, 30 s after the last. It gives the bytes of each job, with its marks. */
function meter() {
  const attribution = new Attribution();
  const ends = new EndCounters();
  const counts = new Map<string, number>();
  let monoMs = 0;
  return (allocations: LocalAllocation[], counted: Counted[], { interfaces = ["vethA"], isLast = false } = {}) => {
    for (const [counter, bytes] of counted.flat())
      counts.set(counterId(counter), (counts.get(counterId(counter)) ?? 0) + bytes);
    ends.update(new Map(counts));
    monoMs += 30_000;
    const { jobs, remainder } = attribution.divide({ ends, allocations, interfaces, monoMs, isLast });
    const lines = jobs.map(
      ({ allocation: { id, partial, portsOnly }, bytes }) =>
        `${id} ${bytes.get("internet")?.bytesOut ?? 0}${partial ? " partial" : ""}${portsOnly ? " ports only" : ""}`,
    );
    return [...lines, `rest ${remainder.get("internet")?.bytesOut ?? 0}`].join(", ");
  };
}

describe("Attribution", () => {
  const web = docker("web", 80);

  test("holds a bridge job's first bytes of both address families, even until it has ended", () => {
    const read = meter();
    const batch = job("batch", { hasOwnNetwork: true, phase: "pending" });
    expect(read([batch], [uplink(1_000), own(700), own(200, "fd00::2")])).toBe("batch 0, rest 100");
    expect(read([{ ...batch, phase: "ended", ownAddress: ADDRESS, ownAddress6: "fd00::2" }], [])).toBe(
      "batch 900, rest 0",
    );
  });

  test("counts a Docker container whole after its first connection, and its port only once", () => {
    const read = meter();
    expect(read([web], [sent("vethA", 500)])).toBe("web 0, rest 0");
    expect(read([web], [sent("vethA", 40), served(80, 40), forwarded(80)])).toBe("web 540, rest 0");
    expect(read([web], [sent("vethA", 7)])).toBe("web 7, rest 0");
  });

  test("counts a Docker container's IPv6 address, which is on the same interface", () => {
    const sender: Counted = [[{ kind: "sender", direction: "out", address: "fd00::2", other: "vethA" }, 300]];
    const counted = [uplink(300), own(300, "fd00::2"), sender, sent("vethA", 4), forwarded(80)];
    expect(meter()([web], counted)).toBe("web 304, rest 0");
  });

  test("gives up the bytes of a container without a connection after a minute, and marks its job", () => {
    const read = meter();
    read([web], [sent("vethA", 500)]);
    read([web], []);
    expect(read([web], [])).toBe("web 0 ports only, rest 500");
    expect(read([web], [sent("vethA", 9), forwarded(80)])).toBe("web 9 partial, rest 0");
  });

  test("does not bill a job for the next user of its address, even before Nomad reports its end", () => {
    const read = meter();
    read([web], [sent("vethA", 5), forwarded(80)]);
    read([web], []);
    expect(read([web], [sent("vethB", 800)], { interfaces: ["vethB"], isLast: true })).toBe("web 0, rest 800");
  });

  test("does not give an exited container's bytes to the job whose port is forwarded to its address next", () => {
    const read = meter();
    const after = { interfaces: ["vethB"] };
    expect(read([web], [sent("vethA", 500), forwarded(80)], after)).toBe("web 0, rest 0");
    expect(read([web], [forwarded(80)], after)).toBe("web 0, rest 0");
    expect(read([web], [sent("vethB", 8), forwarded(80)], after)).toBe("web 8, rest 500");
  });

  test("marks both jobs, and bills neither, if both used an address between two reads", () => {
    const read = meter();
    const next = docker("next", 81);
    const after = { interfaces: ["vethB"] };
    read([web], [sent("vethA", 5), forwarded(80)]);
    expect(read([web, next], [sent("vethA", 30), sent("vethB", 800)], after)).toBe("web 0 partial, next 0, rest 830");
    expect(read([next], [sent("vethB", 6), forwarded(81)], after)).toBe("next 6 partial, rest 0");
  });

  test("bills a port that two allocations have once, and only if they are of one job", () => {
    const old = job("old", { endpoints: web.endpoints });
    const next = job("next", { endpoints: web.endpoints, phase: "pending" });
    const counted = [uplink(50), served(80, 50)];
    expect(meter()([old, { ...next, job: "old" }], counted)).toBe("old 50 ports only, next 0, rest 0");
    expect(meter()([old, next], counted)).toBe("old 0 partial ports only, next 0 partial, rest 50");
  });

  test("leaves a tunnel's bytes to the remainder, and marks the job", () => {
    const read = meter();
    const api = job("api", { hasOwnNetwork: true, ownAddress: ADDRESS });
    const inner: Counted = [[{ kind: "own", direction: "out", address: ADDRESS, other: "unbilled" }, 500]];
    expect(read([api], [inner, uplink(550), own(30), uplink(30)])).toBe("api 30 partial, rest 550");
    expect(read([api], [own(8), uplink(8)])).toBe("api 8, rest 0");
  });

  test("lets a job be one read ahead of the uplink, and forgets bytes that never reach it", () => {
    const read = meter();
    const api = job("api", { hasOwnNetwork: true, ownAddress: ADDRESS });
    expect(read([api], [uplink(90), own(100)])).toBe("api 100, rest 0");
    expect(read([api], [uplink(13)])).toBe("api 0, rest 3");
    read([api], [own(1_000)]);
    read([api], []);
    expect(read([api], [uplink(20)])).toBe("api 0, rest 20");
  });
});
