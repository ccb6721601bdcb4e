/**
 * Tests `hypercore probe --scan` from the measurements to the printed checklist, on a modelled link in virtual time.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Ajv2020 } from "ajv/dist/2020.js";
import { SCAN_FIGURES_CODEC } from "../../../../../src/api/messages/message-codecs.js";
import { scanDocument, scanRefusalText, scanText } from "../../../../../src/cli/views/probe/scan-output.js";
import { projectRoot } from "../../../../../src/dev/project-root.js";
import { ibrl } from "../../../../../src/proto/messages.js";
import { scanNow } from "../../../../../src/sidecar/probe/scan/on-demand-scan.js";
import { RoundScheduler } from "../../../../../src/sidecar/probe/scan/round-scheduler.js";
import type {
  Handshake,
  ScanNetwork,
  ScanProbe,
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

interface Link {
  drops?: (probe: Required<ScanProbe>, random: () => number) => boolean;
  tcp?: Handshake;
  mtu?: number;
  hasGossip?: boolean;
  /** Whether a bandwidth test saturates the link. */
  isPaused?: boolean;
  /** How many other links of the node send rounds continuously. */
  bursts?: number;
}

async function scan({
  drops = () => false,
  tcp = "connected",
  mtu = 1_500,
  hasGossip = true,
  isPaused = false,
  bursts = 0,
}: Link) {
  const clock = new VirtualTime(0);
  const random = seededRandom(1);
  const sentAtMs: number[] = [];
  const network: ScanNetwork = {
    withFlows: (_, run) => run(),
    handshake: () => clock.sleep(tcp === "blocked" ? 1_500 : 2).then(() => tcp),
    exchange: (_, probes) => {
      if (isPaused) return { started: Promise.resolve(), replies: Promise.resolve(undefined) };
      if (probes.length > 1) sentAtMs.push(...probes.map(() => clock.monoMs()));
      const replies = probes.map((probe) => !drops({ bytes: 140, ...probe }, random));
      return {
        started: clock.sleep(replies.includes(true) ? 2 : 1_000),
        replies: clock.sleep(replies.includes(false) ? 1_000 : 2).then(() => replies),
      };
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
  const rounds = new RoundScheduler({ network, clock, random });
  const burst = (): void => void rounds.send(target).then(burst);
  for (let link = 0; link < bursts; link += 1) burst();
  const scanning = scanNow(target, { network, rounds, clock, signal: new AbortController().signal });
  // The command needs the rest of its 15 s to start.
  await clock.pass(14_000);
  const figures = await Promise.race([scanning, Promise.resolve(undefined)]);
  if (figures === undefined) throw new Error("the scan did not end in time");
  const { ScanFigures: message } = ibrl.v1;
  const received = SCAN_FIGURES_CODEC.read(message.decode(message.encode(SCAN_FIGURES_CODEC.write(figures)).finish()));
  expect(received).toEqual(figures);
  for (const [at, atMs] of sentAtMs.entries())
    if (atMs - (sentAtMs[at - 200] ?? -Infinity) < 999) throw new Error("more than 200 probes in a second");
  const document = scanDocument("web-17", AT, HOST, received);
  validate(document);
  expect(validate.errors).toBeNull();
  return { document, text: scanText(document) };
}

const above = (limit: number) => (probe: Required<ScanProbe>) => probe.bytes > limit;
const SILENT = "FAIL -- -- -- --";

describe("scanNow", () => {
  // The marks are those of reply, loss, new flows, paths, large packets and TCP.
  test.each<[string, Link, string, string]>([
    ["a good link", {}, "ok ok ok ok ok ok", "0 of 990 probes lost"],
    ["0.2 % loss", { drops: (_, random) => random() < 0.002 }, "ok ok ok ok ok ok", "All 6 tests"],
    ["5 % loss", { drops: (_, random) => random() < 0.05 }, "ok FAIL ok ok ok ok", "path between this host and web-17"],
    ["an MTU of 1400", { drops: above(1_400) }, "ok ok ok ok FAIL ok", "lower the hosts' MTU to 1400."],
    ["jumbo frames behind an MTU of 576", { drops: above(576), mtu: 9_000 }, "ok ok ok ok FAIL ok", "above 576 bytes"],
    [
      "one dead path of four",
      { drops: ({ flow }) => flow % 4 === 0 },
      "ok FAIL ok FAIL ok ok",
      "27 % of the flows fail",
    ],
    [
      "a dead path, while eight links burst",
      { drops: ({ flow }) => flow % 8 === 1, bursts: 8 },
      "ok FAIL ok FAIL ok ok",
      "bond",
    ],
    [
      "a dead steady flow and no TCP",
      { drops: ({ flow }) => flow === 0, tcp: "blocked" },
      "ok FAIL ok FAIL ok FAIL",
      "8301",
    ],
    ["no new flows", { drops: ({ flow }) => flow > 0, tcp: "blocked" }, "ok -- FAIL -- ok FAIL", "nf_conntrack_max"],
    ["blocked TCP", { tcp: "blocked" }, "ok ok ok ok ok FAIL", "firewall rules"],
    ["a stopped agent", { tcp: "refused" }, "ok ok ok ok ok FAIL", "Consul agent of web-17"],
    ["an unknown gossip port", { hasGossip: false }, "ok ok ok ok ok --", "No test failed, but 1 of 6 could not run."],
    ["a blocked probe port", { drops: () => true }, `${SILENT} ok`, "--probe-source-ports"],
    ["a cut link", { drops: () => true, tcp: "blocked" }, `${SILENT} FAIL`, "Check that web-17 is up"],
    [
      "a cut link, while eight links burst",
      { drops: () => true, tcp: "blocked", bursts: 8 },
      `${SILENT} FAIL`,
      "is up",
    ],
    ["a bandwidth test", { isPaused: true }, "-- -- -- -- -- ok", "Try again."],
  ])("yields the right checklist for %s", async (_, link, marks, words) => {
    const { document, text } = await scan(link);
    const found = text.split("\n", 6).map((line) => line.trim().split(" ")[0]);
    expect(found.join(" ")).toBe(marks);
    expect(text).toContain(words);
    expect(document.result).toBe(marks.includes("FAIL") ? "failed" : marks.includes("--") ? "incomplete" : "passed");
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
    ["unimplemented", `The sidecar at ${AT} cannot scan: it is of release 0.2 or older.`],
    ["scans-off", `The sidecar at ${AT} runs with --probe-scans off.`],
    ["peer-takes-no-scans", "web-17 takes no scans"],
    ["no-sidecar", "No sidecar runs on web-17."],
    ["unknown-host", "web-17 is not a host of this cluster."],
  ])("explains %s", (refusal, words) => {
    expect(scanRefusalText("web-17", { at: AT, refusal, ...HOST })).toContain(words);
  });
});
