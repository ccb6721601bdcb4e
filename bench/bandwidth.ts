/**
 * Runs bandwidth tests over rate-limited links between network namespaces. It measures their error, their cost, and the
 * delay that they add to other traffic.
 */
import { RunFolder } from "../src/dev/run-folder.js";
import { ipKbit, type Limit, LimitedLink } from "../test/harness/limited-link.js";
import { whyNoNamespaces } from "../test/harness/netns.js";
import { median, range, type Report, runBench } from "./report.js";

const GBIT = { mbit: 1_000, burst: "256kb" };
const CONDITIONS: readonly (readonly [string, Limit])[] = [
  ["buffer of 50 ms", { mbit: 10 }],
  ["", { mbit: 100 }],
  ["", GBIT],
  ["buffer of 5 ms", { mbit: 100, bufferMs: 5 }],
  ["", { ...GBIT, bufferMs: 5 }],
  ["token bucket of 1 MB", { mbit: 10, burst: "1mb" }],
  ["", { mbit: 100, burst: "1mb" }],
  ["", { ...GBIT, burst: "1mb" }],
  ["round trip of 20 ms", { mbit: 100, roundTripMs: 20 }],
  ["", { ...GBIT, roundTripMs: 20 }],
  ["round trip of 100 ms", { mbit: 100, roundTripMs: 100 }],
  ["", { ...GBIT, roundTripMs: 100 }],
];
const DELAY_MEASUREMENT_MS = 4_000;

await runBench({ rounds: 5 }, async ({ rounds }, signal): Promise<Report> => {
  const skipReason = await whyNoNamespaces("tc");
  if (skipReason !== null) throw new Error(skipReason);
  const link = await LimitedLink.create(RunFolder.create("hypercore-bench-"));
  const rows: Report["rows"][number][] = [];
  let condition = "";
  try {
    for (const [name, limit] of CONDITIONS) {
      signal.throwIfAborted();
      condition = name === "" ? condition : name;
      await link.limit(limit);
      const results = (await link.test(rounds)).filter(({ ok }) => ok === true);
      const errors = results.map(({ kbit = 0 }) => 100 * (kbit / ipKbit(limit) - 1));
      const sent = link.sent().slice(-results.length);
      const felt = await link.measureImpact(DELAY_MEASUREMENT_MS, () => link.test(1));
      rows.push({
        condition,
        mbit: limit.mbit,
        errorPercent: median(errors),
        spread: range(errors, 1),
        atLeast: results.filter(({ isSteady }) => isSteady !== true).length,
        failed: rounds - results.length,
        mb: median(results.map(({ octets }) => octets / 1e6)),
        ms: median(results.map(({ ms = 0 }) => ms)),
        cpuMs: median(results.map(({ cpuMs }, i) => cpuMs + (sent[i]?.cpuMs ?? 0))),
        delayMs: felt.worstMs,
        delayForMs: felt.forMs,
      });
    }
  } finally {
    await link.remove();
  }
  return {
    title: "Tests of bandwidth",
    method:
      `Method: ${String(rounds)} tests in each condition, between two network namespaces. tc (tbf) limits what the node sends; a round trip is made longer by holding up what the\n` +
      "tester sends. The baseline is tc's rate, without Ethernet's headers. CPU is of both ends. Delay: what one more test adds to small packets between the node and a third host at\n" +
      "worst, and for how long it is 10 ms or more.",
    columns: [
      { key: "condition", heading: "Link" },
      { key: "mbit", heading: "Mbit/s" },
      { key: "errorPercent", heading: "Error %", digits: 1 },
      { key: "spread", heading: "Min–max" },
      { key: "atLeast", heading: "Marked" },
      { key: "failed", heading: "Failed" },
      { key: "mb", heading: "MB", digits: 1 },
      { key: "ms", heading: "ms" },
      { key: "cpuMs", heading: "CPU ms" },
      { key: "delayMs", heading: "Delay ms", digits: 0 },
      { key: "delayForMs", heading: "for ms", digits: 0 },
    ],
    rows,
  };
});
