/** Tests a rolling update from release 0.2, whose sidecars do not scan, and the rollback of one node. */
import { setTimeout as sleep } from "node:timers/promises";
import type { VerdictJson } from "../../src/cli/faults/verdict-json.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { drop, PROBE_PORT, roundTripLoss } from "../harness/lab-faults.js";
import { pageOf } from "../harness/lab-outputs.js";
import { missing, testUnless } from "../harness/needs.js";
import { builtRelease, RELEASE_0_2, whyNoRelease } from "../harness/released.js";

const test = testUnless(whyNoLab ?? missing("nft") ?? whyNoRelease(RELEASE_0_2));
const WITHIN = { timeoutMs: 240_000, everyMs: 2_000 };
/** A link's scan begins at once, and any loss that it caused would be signed within this time. */
const SCAN_MS = 30_000;
let folder: RunFolder;
let released: string;

beforeAll(async () => {
  folder = testRunFolder();
  released = await builtRelease(folder, RELEASE_0_2);
}, 300_000);
afterAll(() => folder?.remove());

/** Returns a function that counts the flows on which probes have reached the host since this call. */
async function watchFlows({ space }: Host): Promise<() => Promise<number>> {
  const rules = [
    "add table ip seen",
    "add set ip seen flows { type ipv4_addr . inet_service; flags dynamic; }",
    "add chain ip seen in { type filter hook input priority 0; }",
    `add rule ip seen in udp dport ${String(PROBE_PORT)} add @flows { ip saddr . udp sport }`,
  ];
  await space.exec("nft", rules.join("; "));
  return async () => (await space.exec("nft", "list set ip seen flows")).match(/\d \. \d/g)?.length ?? 0;
}

test.each([
  ["Consul's server first", [1, 2, 3, 4]],
  ["Consul's server last", [4, 3, 2, 1]],
])(
  "rolling update from 0.2: old and new sidecars agree on the findings, with %s",
  async (_, order) => {
    const lab = await Lab.start(4, { before: (host) => void (host.project = released) });
    const hosts = order.map((number) => lab.hosts[number - 1]) as [Host, Host, Host, Host];
    const [first, second, third, last] = hosts;
    const falseFindings = new Set<string>();
    /** Polls every node's web UI until all are good, and for at least `minMs`. */
    const settle = async (minMs = 0): Promise<void> => {
      const untilMs = Date.now() + minMs;
      await eventually(async () => {
        const verdicts = await Promise.all(hosts.map(async (host) => (await pageOf(host)).verdict));
        // Only links are collected, because a restarting sidecar is correctly reported as missing. Release 0.2 has no
        // degraded links.
        for (const [at, { bad, degraded = [] }] of verdicts.entries())
          for (const { from, to, what } of [...bad, ...degraded])
            falseFindings.add(`${hosts[at]?.name}: ${from.name} → ${to.name} ${what}`);
        expect(verdicts.map(({ isBad, measured }) => [isBad, measured])).toEqual(hosts.map(() => [false, 6]));
        return Date.now() >= untilMs;
      }, WITHIN);
    };
    const install = async (project: string, ...updated: Host[]): Promise<void> => {
      for (const host of updated) {
        host.project = project;
        await host.sidecar.restart();
        await settle(10_000);
      }
    };
    const verdictOf = async (host: Host) => (await host.json<{ verdict: VerdictJson }>("cluster", "links")).verdict;
    try {
      await settle();
      const [flowsToNew, flowsToOld] = [await watchFlows(first), await watchFlows(last)];
      await install(builtProject(), first, second);
      await settle(SCAN_MS);
      // Each of the three peers has one flow of regular probes, and two of them got another one at their restart.
      expect(await flowsToOld()).toBeLessThanOrEqual(5);
      await eventually(async () => expect(await flowsToNew()).toBeGreaterThan(32), WITHIN);
      const mixed = await verdictOf(first);
      expect(mixed.tested).toMatchObject({ unscannedLinks: 5 });
      expect(mixed.basis).toContain("Not tested on 5 links: MTU, ECMP, TCP.");
      expect(mixed.advice).toContain("Loss and latency between these nodes are normal");

      await install(builtProject(), third, last);
      await eventually(async () => {
        expect((await pageOf(first)).verdict.tested).toMatchObject({ unscanned: 0, packetBytes: 1_500, tcp: true });
      }, WITHIN);
      await install(released, last);
      await settle(SCAN_MS);
      expect((await pageOf(first)).verdict.tested).toMatchObject({ unscanned: 3 });
      expect([...falseFindings]).toEqual([]);

      // The first link is between the two releases. The old sidecar knows the second one only from the new release's
      // records.
      await drop([[first], [last]], roundTripLoss(15));
      await drop([[second], [third]], roundTripLoss(15));
      await sleep(10_000);
      await eventually(async () => {
        for (const host of [first, last]) {
          const { bad } = (await pageOf(host)).verdict;
          const links = bad.map(({ from, to, what }) => `${[from.name, to.name].sort().join(" ")} ${what}`);
          expect(links.sort()).toEqual(["host-1 host-4 loss", "host-2 host-3 loss"]);
        }
      }, WITHIN);
    } finally {
      await lab.end();
    }
  },
  1_200_000,
);
