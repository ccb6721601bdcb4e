import { Registry } from "prom-client";
import { createTrafficMetrics } from "../../../../../src/features/traffic/metrics.js";
import { JobSeries } from "../../../../../src/features/traffic/meter/job-series.js";
import { manualClock } from "../../../../harness/manual-clock.js";

const TRAFFIC = { to: "internet", bytesIn: 0, bytesOut: 2e9, priceMicroUsdPerGb: 250_000 } as const;
const allocation = (job: string) => ({ id: job, job, namespace: "shop", endpoints: [] });

function setUp() {
  const clock = manualClock();
  const metrics = createTrafficMetrics(new Registry());
  const costs = async () =>
    Object.fromEntries(
      (await metrics.jobCost.get()).values.map(({ labels, value }) => [String(labels["nomad_job"]), value]),
    );
  return { clock, metrics, costs, series: new JobSeries({ metrics, clock }) };
}

describe("JobSeries", () => {
  test("sums runs under their parent, and has no dollars for an unset price", async () => {
    const { series, metrics, costs } = setUp();
    for (const run of ["a", "b"]) series.add({ ...allocation(run), parentJob: "backup" }, TRAFFIC);
    series.add(undefined, { ...TRAFFIC, isDefaultPrice: true });
    expect(await costs()).toEqual({ backup: 1 });
    expect((await metrics.jobBytes.get()).values).toMatchObject([
      { value: 4e9, labels: { namespace: "shop", destination: "internet", direction: "out", price_set: "true" } },
      { value: 2e9, labels: { nomad_job: "(remainder)", price_set: "false" } },
    ]);
  });

  test("sums the jobs beyond its limit, and removes series after a day without traffic", async () => {
    const { series, clock, metrics, costs } = setUp();
    for (let i = 0; i < 300; i++) series.add(allocation(`job-${i}`), TRAFFIC);
    expect(Object.keys(await costs())).toHaveLength(201);
    clock.ms = 90_000_000;
    series.add(allocation("new"), TRAFFIC);
    expect(await costs()).toEqual({ "(other)": 50, new: 0.5 });
    expect((await metrics.jobBytes.get()).values).toHaveLength(2);
  });
});
