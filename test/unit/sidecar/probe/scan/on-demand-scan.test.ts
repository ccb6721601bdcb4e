/**
 * Tests `hypercore probe --scan` from the measurements to the printed checklist, on a modelled link in virtual time.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { SCAN_FIGURES_CODEC } from "../../../../../src/api/messages/message-codecs.js";
import { scanDocument, scanRefusalText, scanText } from "../../../../../src/cli/probe/scan-output.js";
import { projectRoot } from "../../../../../src/runtime/project-root.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import { scanNow } from "../../../../../src/sidecar/probe/scan/on-demand-scan.js";
import type {
  Handshake,
  ScanNetwork,
  ScanFlow,
  ScanTarget,
} from "../../../../../src/sidecar/probe/scan/scan-network.js";
import { seededRandom } from "../../../../harness/seeded-random.js";
import { VirtualTime } from "../../../../harness/virtual-time.js";

const AT = "127.0.0.1:8000";
const HOST = {
  node: "web-17",
  address: "192.0.2.9",
  port: 8862,
  sizeBytes: 112,
  consulStatus: "alive",
  isKnown: true,
  isGuest: false,
};
const validate = new Ajv2020({ strict: true, allowUnionTypes: true }).compile(
  JSON.parse(readFileSync(join(projectRoot(), "schemas/probe.schema.json"), "utf8")) as object,
);

/** Flow 0 is that of the regular probes. */
interface ModelledProbe {
  flow: number;
  bytes: number;
}

interface Link {
  drops?: (probe: ModelledProbe, random: () => number) => boolean;
  tcp?: Handshake;
  mtu?: number;
  hasGossip?: boolean;
  /** Whether a bandwidth test saturates the link. */
  isPaused?: boolean;
  seed?: number;
}

async function scan({
  drops = () => false,
  tcp = "connected",
  mtu = 1_500,
  hasGossip = true,
  isPaused = false,
  seed = 1,
}: Link) {
  const clock = new VirtualTime(0);
  const random = seededRandom(seed);
  const sentAtMs: number[] = [];
  const begunAtMs: number[] = [];
  const flowNumbers = new Map<ScanFlow | undefined, number>([[undefined, 0]]);
  const network: ScanNetwork = {
    openFlow: async () => ({ close: () => {} }),
    replaceRegularPort: () => Promise.reject(new Error("a scan on demand leaves the regular probes alone")),
    handshake: () => {
      begunAtMs.push(clock.monoMs());
      return clock.sleep(tcp === "blocked" ? 1_500 : 2).then(() => tcp);
    },
    probe: async (_, { flow, bytes = 140 }) => {
      if (isPaused) return undefined;
      sentAtMs.push(clock.monoMs());
      if (!flowNumbers.has(flow)) {
        flowNumbers.set(flow, flowNumbers.size);
        begunAtMs.push(clock.monoMs());
      }
      const isLost = drops({ flow: flowNumbers.get(flow) ?? 0, bytes }, random);
      await clock.sleep(isLost ? 1_000 : 2);
      return !isLost;
    },
  };
  const gossip = hasGossip ? { gossip: { address: HOST.address, port: 8301 } } : {};
  const target: ScanTarget = {
    id: "",
    address: HOST.address,
    port: 8862,
    key: new Uint8Array(),
    mtu,
    isFailed: false,
    ...gossip,
  };
  const scanning = scanNow(target, { network, clock, random: seededRandom(2), signal: new AbortController().signal });
  await clock.pass(32_000);
  const figures = await Promise.race([scanning, Promise.resolve(undefined)]);
  if (figures === undefined) throw new Error("the scan did not end in time");
  const { ScanFigures: message } = ibrl.v1;
  const received = SCAN_FIGURES_CODEC.read(message.decode(message.encode(SCAN_FIGURES_CODEC.write(figures)).finish()));
  expect(received).toEqual(figures);
  const smallestGapMs = (times: number[]) => Math.min(...times.slice(1).map((atMs, at) => atMs - times[at]!));
  expect(smallestGapMs(sentAtMs)).toBeGreaterThanOrEqual(50);
  expect(smallestGapMs(begunAtMs)).toBeGreaterThanOrEqual(250);
  const document = scanDocument("web-17", AT, HOST, received);
  validate(document);
  expect(validate.errors).toBeNull();
  return { figures, document, text: scanText(document) };
}

const above = (limit: number) => (probe: ModelledProbe) => probe.bytes > limit;
function everyNth(nth: number): () => boolean {
  let count = 0;
  return () => (count += 1) % nth === 0;
}
const SILENT = "FAIL -- -- -- --";

describe("scanNow", () => {
  // The marks are those of reply, loss, new flows, paths, large packets and TCP.
  test.each<[string, Link, string, string]>([
    ["a good link", {}, "ok ok ok ok ok ok", "This scan can detect a loss of"],
    ["0.2 % loss", { drops: (_, random) => random() < 0.002 }, "ok ok ok ok ok ok", "All 6 tests"],
    ["1.5 % loss", { drops: everyNth(67) }, "ok -- ok ok ok ok", "which may be due to chance"],
    ["5 % loss", { drops: (_, random) => random() < 0.05 }, "ok FAIL ok ok ok ok", "path between this node and web-17"],
    ["an MTU of 1400", { drops: above(1_400) }, "ok ok ok ok FAIL ok", "lower the nodes' MTU to 1400."],
    ["jumbo frames behind an MTU of 576", { drops: above(576), mtu: 9_000 }, "ok ok ok ok FAIL ok", "over 576 bytes"],
    ["one dead path of four", { drops: ({ flow }) => flow % 4 === 1 }, "ok FAIL ok FAIL ok ok", "% of the flows fail"],
    ["one dead path of eight", { drops: ({ flow }) => flow % 8 === 1 }, "ok FAIL ok FAIL ok ok", "bond"],
    [
      "a dead steady flow and no TCP",
      { drops: ({ flow }) => flow === 0, tcp: "blocked" },
      "ok FAIL ok FAIL -- FAIL",
      "8301",
    ],
    ["no new flows", { drops: ({ flow }) => flow > 0, tcp: "blocked" }, "ok -- FAIL -- ok FAIL", "nf_conntrack_max"],
    ["no new probe flows", { drops: ({ flow }) => flow > 0 }, "ok -- FAIL -- ok ok", "open the probe port"],
    ["blocked TCP", { tcp: "blocked" }, "ok ok ok ok ok FAIL", "firewall rules"],
    ["a stopped agent", { tcp: "refused" }, "ok ok ok ok ok FAIL", "Consul agent of web-17"],
    ["an unknown gossip port", { hasGossip: false }, "ok ok ok ok ok --", "No test failed, but 1 of 6 could not run."],
    ["a blocked probe port", { drops: () => true }, `${SILENT} ok`, "--probe-source-ports"],
    ["a cut link", { drops: () => true, tcp: "blocked" }, `${SILENT} FAIL`, "Check that web-17 is up"],
    ["a bandwidth test", { isPaused: true }, "-- -- -- -- -- ok", "Try again."],
  ])("yields the right checklist for %s", async (_, link, marks, words) => {
    const { document, text } = await scan(link);
    const found = text.split("\n", 6).map((line) => line.trim().split(" ")[0]);
    expect(found.join(" ")).toBe(marks);
    expect(text).toContain(words);
    expect(document.result).toBe(marks.includes("FAIL") ? "failed" : marks.includes("--") ? "incomplete" : "passed");
  });

  test("marks its round trip as an upper bound, unless the kernels have measured it", async () => {
    const { figures, document, text } = await scan({});
    expect([document.exact, text]).toEqual([false, expect.stringContaining("round trip at most 2 ms, including")]);
    const exact = scanDocument("web-17", AT, HOST, { ...figures, rttUs: 20, isExact: true });
    expect([exact.exact, scanText(exact)]).toEqual([true, expect.stringContaining("round trip 0.02 ms\n")]);
  });

  test("names a share of dropped new flows, and does not blame the probe port", async () => {
    const answered = new Set([0]);
    const drops: Link["drops"] = ({ flow }, random) => {
      if (random() >= 0.35) answered.add(flow);
      return !answered.has(flow);
    };
    const { document, text } = await scan({ drops });
    expect(document.checks.filter(({ status }) => status === "failed")).toMatchObject([{ test: "new-flows" }]);
    expect(text).toMatch(/existing flows work, but [2-4]\d % of the new ones fail[^]*nf_conntrack_max/);
  });

  test.each([0.25, 0.5])("names dead paths that take %d of the flows, in whichever order they come", async (share) => {
    for (let seed = 1; seed <= 20; seed += 1) {
      const isDead = new Map<number, boolean>();
      const drops: Link["drops"] = ({ flow }, random) => isDead.getOrInsertComputed(flow, () => random() < share);
      const { figures } = await scan({ drops, seed });
      const realShare = [...isDead.values()].filter(Boolean).length / isDead.size;
      expect([seed, figures.badPaths?.shareRatio]).toEqual([seed, expect.closeTo(realShare, 1)]);
    }
  });

  test("finds one of eight paths that loses 20 % in nine of ten scans", async () => {
    let found = 0;
    for (let seed = 1; seed <= 20; seed += 1) {
      const isBad = new Map<number, boolean>();
      const drops: Link["drops"] = ({ flow }, random) =>
        isBad.getOrInsertComputed(flow, () => random() < 1 / 8) && random() < 0.2;
      const { lossRatio = 0 } = (await scan({ drops, seed })).figures.badPaths ?? {};
      found += Number(lossRatio > 0.1 && lossRatio < 0.3);
    }
    expect(found).toBeGreaterThanOrEqual(18);
  });

  test.each([0.3, 0.6])("names a loss of %d of the large packets with its share", async (share) => {
    const { document, text } = await scan({ drops: ({ bytes }, random) => bytes > 1_000 && random() < share });
    expect(document.checks.filter(({ status }) => status !== "passed")).toMatchObject([{ test: "large-packets" }]);
    expect(Math.abs((document.largePacketLossRatio ?? 0) - share)).toBeLessThan(0.15);
    expect(text).toMatch(/\d % of the packets of 1,500 bytes are lost/);
  });

  test("blames neither the MTU nor a firewall on a link that loses most packets", async () => {
    const { document } = await scan({
      drops: (probe, random) => probe.bytes > 1_400 || random() < 0.7,
      tcp: "blocked",
    });
    expect(document.checks.filter(({ status }) => status === "failed").map(({ test }) => test)).toEqual(["loss"]);
  });
});

describe("scanRefusal", () => {
  test.each([
    ["scans-off", `The sidecar at ${AT} runs with --probe-scans off.`],
    ["peer-takes-no-scans", "web-17 cannot be scanned"],
    ["no-sidecar", "No sidecar runs on web-17."],
    ["unknown-host", "web-17 is not a node of this cluster."],
  ])("explains %s", (refusal, words) => {
    expect(scanRefusalText("web-17", { at: AT, refusal, ...HOST })).toContain(words);
  });
});
