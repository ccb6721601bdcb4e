/** Tests one node's scanner against modelled peers in virtual time: its pace, and what it finds as links change. */
import { mayContinue, type ScanResult } from "../../../../../src/beacon/diagnosis/detect/loss.js";
import type { ScanNetwork, ScanTarget } from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { Scanner } from "../../../../../src/sidecar/probe/scan/scanner.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

interface Sent {
  peer: number;
  atMs: number;
  port: number;
  bytes: number;
  isNewFlow: boolean;
  askRounds?: number | undefined;
}

/** Peers are numbered from 0. */
class Node {
  readonly clock = new VirtualTime(1_000_000);
  readonly random = seededRandom(1);
  /** The packets of scans, including TCP handshakes. */
  readonly sent: Sent[] = [];
  readonly errors: Error[] = [];
  readonly rateLimits: string[] = [];
  readonly regularPorts: number[];
  readonly scanner: Scanner;
  /** Returns the probability that a packet is lost, or undefined if its result is spoiled. */
  loss: (packet: Sent) => number | undefined = () => 0;
  openError: Error | undefined;
  openFlows = 0;
  #seconds = 0;

  constructor(peers: number, resumedOf?: (peer: number) => Partial<ScanTarget>) {
    const { clock, random } = this;
    const newPort = (): number => 2 + Math.floor(random() * 60_000);
    this.regularPorts = Array.from({ length: peers }, () => 1);
    const send = async (packet: Omit<Sent, "atMs">): Promise<boolean | undefined> => {
      const loss = this.loss(this.sent[this.sent.push({ atMs: clock.monoMs(), ...packet }) - 1] as Sent);
      if (loss === undefined || random() >= loss) return loss === undefined ? undefined : true;
      return clock.sleep(1_000).then(() => false);
    };
    const network: ScanNetwork = {
      openFlow: async () => {
        if (this.openError !== undefined) throw this.openError;
        this.openFlows += 1;
        return { port: newPort(), isNew: true, close: () => void (this.openFlows -= 1) };
      },
      probe: ({ port: peer }, { flow, bytes = 140, askRounds }) => {
        const own = (flow ?? { port: this.regularPorts[peer], isNew: false }) as { port: number; isNew: boolean };
        const packet = { peer, port: own.port, bytes, isNewFlow: own.isNew, askRounds };
        own.isNew = false;
        return send(packet);
      },
      handshake: async ({ port: peer }) =>
        (await send({ peer, port: newPort(), bytes: 60, isNewFlow: true })) === false ? "blocked" : "connected",
      replaceRegularPort: async ({ port: peer }) => void (this.regularPorts[peer] = newPort()),
    };
    const onResult = (error?: Error): void => {
      if (error) this.errors.push(error);
    };
    const onRateLimit = (id: string): void => void this.rateLimits.push(id);
    this.scanner = new Scanner({ network, clock, random, intervalMs: 1_000, onResult, onRateLimit });
    this.scanner.setTargets(
      this.regularPorts.map((_, port): ScanTarget => {
        const at = { address: "192.0.2.9", port };
        const target = { id: String(port), key: new Uint8Array(), mtu: 1_500, gossip: at, isFailed: false };
        return { ...target, ...at, ...resumedOf?.(port) };
      }),
    );
  }

  result(peer = 0): ScanResult {
    return this.scanner.results().get(String(peer)) as ScanResult;
  }

  kinds(peer = 0): string {
    return this.result(peer)
      .faults.map(({ what }) => what)
      .join();
  }

  /** Sends regular probes for this many seconds, or until `isDone`. */
  async pass(seconds: number, isDone = () => false): Promise<void> {
    for (let left = seconds; left > 0 && !isDone(); left -= 1) {
      for (const [peer, port] of this.regularPorts.entries()) {
        const head = { sequence: this.#seconds, sentAtMs: this.clock.nowMs() };
        const loss = this.loss({ peer, port, atMs: this.clock.monoMs(), bytes: 140, isNewFlow: false }) ?? 0;
        const reply = { outcome: "received", rttUs: 300, reflectorSequence: 0, reordered: false } as const;
        this.scanner.onSample(String(peer), { ...(this.random() < loss ? { outcome: "lost" } : reply), ...head });
      }
      if (this.#seconds++ % 5 === 0) this.scanner.tick();
      await this.clock.pass(1_000);
    }
  }

  /** Expects the first link to have just these faults within this many seconds. */
  async reaches(kinds: string, seconds: number): Promise<void> {
    await this.pass(seconds, () => this.kinds() === kinds);
    expect(this.kinds()).toBe(kinds);
  }

  /** Gives the first link this loss, on top of a `background` loss of all links. */
  impair(loss: (packet: Sent) => number, background = 0): void {
    this.loss = (packet) => background + (packet.peer === 0 ? loss(packet) : 0);
  }
}

const shortestGapMs = (packets: readonly Sent[]): number =>
  Math.min(...packets.slice(1).map(({ atMs }, i) => atMs - (packets[i] as Sent).atMs));
const onePath = (loss: number) => (packet: Sent) => (packet.port % 8 === 0 ? loss : 0);

/** Expects the limits of the fast pace. The virtual clock runs timers up to a millisecond early. */
function expectPaced({ sent, regularPorts }: Node): void {
  for (const peer of regularPorts.keys()) {
    const own = sent.filter((packet) => packet.peer === peer);
    expect(shortestGapMs(own)).toBeGreaterThanOrEqual(99);
    expect(shortestGapMs(own.filter(({ isNewFlow }) => isNewFlow))).toBeGreaterThanOrEqual(495);
  }
  // Of three probes that follow each other within one step, at most two continue an examination.
  const fast = sent.filter((packet, i) =>
    sent.slice(Math.max(0, i - 12), i).some(({ peer, atMs }) => peer === packet.peer && packet.atMs - atMs < 101),
  );
  expect(Math.min(...fast.slice(2).map(({ atMs }, i) => atMs - (fast[i] as Sent).atMs))).toBeGreaterThanOrEqual(98);
}

async function warmedUp(peers = 3, background = 0): Promise<Node> {
  const node = new Node(peers);
  node.impair(() => 0, background);
  await node.pass(1_300 / peers);
  return node;
}

describe("Scanner: pace", () => {
  test("sends a packet about every 4 s at rest, covers the link, and closes its flows", async () => {
    const node = new Node(8);
    await node.pass(240);
    const own = node.sent.filter(({ peer }) => peer === 0);
    expect([Math.round(own.length / 5), shortestGapMs(own) > 3_500]).toEqual([12, true]);
    expect(node.result()).toMatchObject({ faults: [], coverage: { paths: 32, packetBytes: 1_500, tcp: true } });
    expect(node.openFlows).toBe(8);
    node.scanner.setTargets([]);
    expect(node.openFlows).toBe(0);
  });

  test("examines two links at a time if all lose, and marks the waiting ones as undecided", async () => {
    const node = await warmedUp(6);
    node.loss = () => 0.03;
    await node.pass(200, () => node.regularPorts.some((_, peer) => node.kinds(peer) !== ""));
    expect(node.regularPorts.some((_, peer) => node.result(peer).isUndecided)).toBe(true);
    await node.pass(400, () => node.regularPorts.every((_, peer) => node.kinds(peer) === "loss"));
    expect(node.regularPorts.map((_, peer) => node.kinds(peer))).toEqual(Array(6).fill("loss"));
    expectPaced(node);
  });

  test("asks all peers to scan back after a fault that only a check shows, two at a time", async () => {
    const node = await warmedUp(6);
    node.impair(({ bytes }) => Number(bytes > 1_400));
    await node.reaches("large-packets", 180);
    await node.pass(60);
    const asks = node.sent.filter(({ askRounds }) => askRounds !== undefined);
    expect(new Set(asks.map(({ peer }) => peer)).size).toBe(6);
    for (const { atMs } of asks) {
      const scanning = asks.filter((ask) => ask.atMs <= atMs && atMs < ask.atMs + (ask.askRounds ?? 0) * 3_300);
      expect(new Set(scanning.map(({ peer }) => peer)).size).toBeLessThanOrEqual(2);
    }
  });

  test("keeps its limits if all peers keep asking for the longest scan, and leaves no link undecided", async () => {
    const node = await warmedUp(6);
    await node.pass(130, () => {
      for (const peer of node.regularPorts.keys()) node.scanner.onScanRequest(String(peer), 1_023);
      return [...node.scanner.results().values()].some(({ isUndecided }) => isUndecided);
    });
    expectPaced(node);
    // Requests are followed for half of the time, and cause none in turn.
    expect(node.sent.length).toBeGreaterThan(1_200);
    expect(node.sent.length).toBeLessThan(2_000);
    expect(node.sent.filter(({ askRounds }) => askRounds !== undefined)).toEqual([]);
  });

  test("keeps the slow pace for a day towards a peer that twice fell silent at the fast pace", async () => {
    const node = await warmedUp();
    let bannedUntilMs = 0;
    node.impair(({ atMs }) => {
      const recent = node.sent.filter((packet) => packet.peer === 0 && atMs - packet.atMs < 2_000);
      if (recent.length > 12) bannedUntilMs = atMs + 30_000;
      return Number(atMs < bannedUntilMs);
    });
    const bans = new Set<number>();
    for (let round = 0; round < 4; round += 1) {
      node.scanner.onScanRequest("0", 3);
      await node.pass(70);
      bans.add(bannedUntilMs);
    }
    expect([bans.size, node.rateLimits, node.kinds()]).toEqual([2, ["0"], ""]);
    node.impair(() => 0.2);
    await node.reaches("loss", 120);
  });
});

describe("Scanner: faults that change", () => {
  test("calls a degraded path bad when it dies", async () => {
    const node = await warmedUp();
    node.impair(onePath(0.2));
    await node.reaches("lossy-paths", 900);
    node.impair(onePath(1));
    await node.reaches("dead-paths", 120);
  });

  test("calls a link with a degraded path bad when it then loses 30 %", async () => {
    const node = await warmedUp();
    node.impair(onePath(0.2));
    await node.reaches("lossy-paths", 900);
    node.impair((packet) => 0.3 + 0.7 * onePath(0.2)(packet));
    await node.reaches("loss", 180);
  });

  test.each([
    ["a lossy path", "lossy-paths", onePath(0.2), 600],
    ["a dead path", "dead-paths", onePath(1), 120],
    ["10 % loss", "loss", () => 0.1, 180],
    ["2 % loss", "loss", () => 0.02, 900],
  ])("ends %s after the repair over a background of 0.3 %, and comes to rest", async (_name, kind, loss, seconds) => {
    const node = await warmedUp(3, 0.003);
    node.impair(loss, 0.003);
    await node.reaches(kind, 1_200);
    node.impair(() => 0, 0.003);
    await node.reaches("", seconds);
    // At rest, the three links together get 225 packets in five minutes.
    const isAtRest = (): boolean => node.clock.monoMs() - (node.sent.at(-240)?.atMs ?? 0) > 300_000;
    await node.pass(1_800, isAtRest);
    expect([isAtRest(), node.kinds()]).toEqual([true, ""]);
  });

  test("ends a loss that fades from 1.5 % to the background within an hour", async () => {
    const node = await warmedUp(3, 0.003);
    node.impair(() => 0.012, 0.003);
    await node.reaches("loss", 1_200);
    const fromMs = node.clock.monoMs();
    node.impair(({ atMs }) => 0.012 * Math.max(0, 1 - (atMs - fromMs) / 3_600_000), 0.003);
    await node.reaches("", 2 * 3_600);
  });

  test.each([0.3, 0.6])("names a share of %d of the large packets, and their size", async (share) => {
    const node = await warmedUp();
    node.impair(({ bytes }) => (bytes > 1_000 ? share : 0));
    await node.reaches("large-packets", 1_800);
    const [fault] = node.result().faults;
    expect(fault?.packetBytes).toBe(1_000);
    expect(Math.abs((fault?.shareRatio ?? 0) - share)).toBeLessThan(0.15);
    node.impair(() => 0);
    await node.reaches("", 600);
  });

  test("takes another port if only the regular flow is dropped, and finds no fault", async () => {
    const node = await warmedUp();
    node.impair(({ port }) => Number(port === 1));
    await node.pass(11);
    expect(node.regularPorts.map((port) => port === 1)).toEqual([false, true, true]);
    await node.pass(120, () => node.kinds() !== "");
    expect(node.kinds()).toBe("");
  });

  test("keeps showing that another flow works, if every port of the regular probes is dropped", async () => {
    const node = await warmedUp();
    node.impair(({ port }) => Number(port === node.regularPorts[0] || port % 2 === 0));
    await node.pass(12);
    for (let round = 0; round < 30; round += 1) {
      await node.pass(5);
      expect(node.clock.nowMs() - (node.result().otherFlowWorkedAtMs ?? 0)).toBeLessThan(10_000);
    }
    expectPaced(node);
  });
});

describe("Scanner: missing evidence", () => {
  test("reports that no source port is free, and covers the link once one is", async () => {
    const node = new Node(1);
    const error = (node.openError = new Error("EADDRINUSE"));
    await node.pass(20);
    expect([node.errors[0], node.result().coverage]).toEqual([error, undefined]);
    node.openError = undefined;
    await node.pass(20);
    expect(node.result().coverage).toMatchObject({ packetBytes: 1_500 });
  });

  test("draws no conclusion from spoiled probes", async () => {
    const node = new Node(1);
    node.loss = () => undefined;
    await node.pass(200);
    expect([node.kinds(), node.result().coverage]).toEqual(["", undefined]);
  });

  test("lets a fault from before a restart continue until enough probes have passed", async () => {
    const node = new Node(1);
    const continuing = () =>
      [0.3, 0.02].map((lossRatio) => mayContinue({ what: "loss", sinceMs: 0, lossRatio }, node.result()));
    await node.pass(10);
    expect(continuing()).toEqual([true, true]);
    await node.pass(60);
    expect(continuing()).toEqual([false, true]);
    await node.pass(360);
    expect(continuing()).toEqual([false, false]);
    const inDoubt = (lost: number) => ({ ...node.result(), isInDoubt: true, counts: { sent: 100, lost } });
    const heavy = { what: "loss", sinceMs: 0, lossRatio: 0.3 } as const;
    expect([0, 20].map((lost) => mayContinue(heavy, inDoubt(lost)))).toEqual([false, true]);
  });

  test.each([
    ["slight-loss", 0.004],
    ["loss", 0.1],
  ] as const)(
    "continues a %s from the counts of an earlier scan, and ends it after the repair",
    async (what, lossRatio) => {
      const sent = Math.min(8_000, 100 / lossRatio);
      const lossy = { sent, lost: sent * lossRatio, sinceMs: 5, fault: { what, sinceMs: 5, lossRatio } };
      const node = new Node(3, (peer) => ({
        earlierLoss: peer === 0 ? lossy : { sent: 8_000, lost: 0, sinceMs: 5 },
      }));
      expect(node.result().counts).toEqual({ sent, lost: lossy.lost });
      node.impair(() => lossRatio);
      await node.pass(120, () => node.kinds() !== what);
      expect(node.result().faults).toMatchObject([{ what, sinceMs: 5 }]);
      node.impair(() => 0);
      await node.reaches("", 1_800);
    },
  );

  test("tests the large packets of all links at once, although one of them has another fault", async () => {
    const node = await warmedUp(6);
    node.impair(() => 0.1);
    await node.reaches("loss", 120);
    await node.pass(60);
    node.loss = ({ peer, bytes }) => (bytes > 1_280 && peer > 0 ? 1 : peer === 0 ? 0.1 : 0);
    const results = () => [1, 2, 3, 4, 5].map((peer) => node.result(peer));
    await node.pass(180, () => results().some(({ faults }) => faults.length > 0));
    expect(results().map(({ faults, isUndecided }) => faults.length > 0 || isUndecided)).toEqual(Array(5).fill(true));
  });

  test("ends a fault from before a restart when the scan has seen it end", async () => {
    const node = new Node(1);
    const faded = { what: "dead-paths", sinceMs: 0, lossRatio: 0.5, shareRatio: 0.01 } as const;
    node.impair(onePath(1));
    await node.pass(5);
    expect(mayContinue(faded, node.result())).toBe(true);
    await node.reaches("dead-paths", 300);
    node.impair(() => 0);
    await node.reaches("", 300);
    expect(mayContinue(faded, node.result())).toBe(false);
  });
});

describe("Scanner: bad paths from before a restart", () => {
  const lossyPaths = { what: "lossy-paths", sinceMs: 0, lossRatio: 0.2, shareRatio: 0.05 } as const;
  const deadPaths = { what: "dead-paths", sinceMs: 0, lossRatio: 1, shareRatio: 0.06 } as const;

  async function packetsInOneMinute(node: Node): Promise<number> {
    const before = node.sent.length;
    await node.pass(60);
    return node.sent.length - before;
  }

  test.each([
    { pathFault: deadPaths, seconds: 60 },
    { pathFault: lossyPaths, seconds: 270 },
  ])("rules out repaired $pathFault.what within $seconds s, and then rests", async ({ pathFault, seconds }) => {
    const node = new Node(1, () => ({ pathFault }));
    await node.pass(seconds);
    expect(mayContinue(pathFault, node.result())).toBe(false);
    expect(await packetsInOneMinute(node)).toBeLessThan(20);
  });

  test("pauses after each burst of losses, and assumes a rate limit only at the fourth", async () => {
    const node = new Node(1, () => ({ pathFault: lossyPaths }));
    await node.pass(20);
    for (let burst = 0; burst < 4; burst += 1) {
      expect(node.rateLimits).toEqual([]);
      const last = node.sent.length + 5;
      node.impair(({ port }) => Number(port !== node.regularPorts[0] && node.sent.length <= last));
      expect(await packetsInOneMinute(node)).toBeLessThan(50);
      await node.pass(20);
    }
    expect(node.rateLimits).toEqual(["0"]);
    expect(await packetsInOneMinute(node)).toBeLessThan(20);
  });

  test("rests while a firewall drops all new flows", async () => {
    const node = new Node(1, () => ({ pathFault: deadPaths }));
    node.impair(({ port }) => Number(port !== node.regularPorts[0]));
    await node.reaches("new-flows", 300);
    expect(await packetsInOneMinute(node)).toBeLessThan(20);
  });
});
