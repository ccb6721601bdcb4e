/** Measures the CPU time of the leader's check of one large, uneven group. Nomad is a model, and time is virtual. */
import { EligibilityModel } from "../test/harness/eligibility-model.js";
import { runBench } from "./report.js";

const ZONE = "${meta.zone}";
const ROUND_SECONDS = 5;
/** The group's wait of five minutes is shortened, because each of its checks would be the same. */
const WAIT_SECONDS = 45;

await runBench({ clients: 300, count: 1_000 }, async ({ clients, count }) => {
  const model = new EligibilityModel(clients);
  for (const [index, client] of [...model.clients.values()].entries())
    client.properties = new Map([[ZONE, `zone-${Math.floor((3 * index) / clients)}`]]);
  const inTwoZones = Array.from({ length: count }, (_, i) => 1 + (i % Math.floor((2 * clients) / 3)));
  const group = { Spreads: [{ Attribute: ZONE }] };
  const job = model.addJobOnNodes("large", inTwoZones, { hasMeta: false, rebalance: "true", group });
  model.startFollowingLeader("off", WAIT_SECONDS * 1_000);
  const measure = async (seconds: number) => {
    let cpuSeconds = 0;
    for (let passed = 0; passed < seconds; passed += ROUND_SECONDS) {
      const before = process.cpuUsage();
      await model.passSeconds(ROUND_SECONDS);
      const { user, system } = process.cpuUsage(before);
      cpuSeconds = Math.max(cpuSeconds, (user + system) / 1e6);
    }
    return { reason: (await model.stayCodes()).join(), cpuSeconds };
  };
  const rows = [await measure(WAIT_SECONDS)];
  const [first, second] = job.allocations;
  for (const one of [first, second]) Object.assign(one ?? {}, { fields: { ClientStatus: "pending" } });
  rows.push(await measure(30));
  job.hasRoom = false;
  rows.push(await measure(30));
  return {
    title: `One check of a group of ${count} on ${clients} clients`,
    method:
      "The group runs in two of three zones. A check costs most if no allocation may move, because the leader then judges each.",
    columns: [
      { key: "reason", heading: "why the group stays" },
      { key: "cpuSeconds", heading: "CPU seconds of the longest round", digits: 2 },
    ],
    rows,
  };
});
