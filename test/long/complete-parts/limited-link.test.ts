/**
 * Tests the bandwidth test on rate-limited links in network namespaces. bench/bandwidth.ts has more conditions and more
 * rounds.
 */
import { testRunFolder } from "../../harness/cluster.js";
import { ipKbit, type Limit, LimitedLink } from "../../harness/limited-link.js";
import { missing, testUnless } from "../../harness/needs.js";
import { whyNoNamespaces } from "../../harness/netns.js";

let link: LimitedLink;
const test = testUnless(missing("cc", "/usr/include/stdio.h", "sysctl") ?? (await whyNoNamespaces("tc")));

beforeAll(async () => {
  link = await LimitedLink.create(testRunFolder());
}, 60_000);
afterAll(() => link?.remove(), 30_000);

const CONDITIONS: Limit[] = [
  { mbit: 10 },
  { mbit: 100 },
  { mbit: 1_000, burst: "256kb" },
  { mbit: 100, bufferMs: 5 },
  { mbit: 100, burst: "1mb" },
  { mbit: 100, roundTripMs: 20 },
  { mbit: 100, roundTripMs: 100 },
];

test("bandwidth test: nine of ten results are within 5% of the limit or marked as unsteady, and the sender records each", async () => {
  const [wrong, all] = [[] as string[], [] as string[]];
  for (const limit of CONDITIONS) {
    await link.limit(limit);
    for (const { ok, kbit = 0, isSteady, reason } of await link.test(2)) {
      const text = `${JSON.stringify(limit)}: ${ok === true ? `${String(kbit)} kbit/s` : String(reason)}`;
      all.push(text);
      if (ok !== true || (isSteady === true && Math.abs(kbit / ipKbit(limit) - 1) > 0.05)) wrong.push(text);
    }
  }
  expect(all).toHaveLength(2 * CONDITIONS.length);
  expect(wrong.length <= all.length / 10 ? [] : wrong).toEqual([]);
  const sent = link.sent();
  expect(sent).toHaveLength(all.length);
  expect(sent.every(({ kbit }) => kbit !== undefined)).toBe(true);
}, 120_000);
