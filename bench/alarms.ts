/**
 * Measures how long the web UI's status line takes to report a network fault, and to clear it again. The sidecars are
 * real and have default settings. Two nodes are polled: one end of the fault, and a third node that only reads what the
 * two ends sign.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { pageOf } from "../test/harness/lab-outputs.js";
import { median, type Report, runBench } from "./report.js";

const POLL_INTERVAL_MS = 500;
const VERDICT_TIMEOUT_MS = 600_000;

interface Fault {
  name: string;
  begin: () => Promise<unknown>;
  end: () => Promise<unknown>;
}

await runBench({ rounds: 3 }, measure);

async function measure({ rounds }: { rounds: number }, signal: AbortSignal): Promise<Report> {
  if (whyNoLab !== null) throw new Error(whyNoLab);
  const lab = await Lab.start(4);
  try {
    const [, third, near, far] = lab.hosts as [Host, Host, Host, Host];
    const watched = [near, third];
    await Promise.all(watched.map((host) => secondsUntil(host, false, signal, "good")));
    const rows: Report["rows"][number][] = [];
    for (const { name, begin, end } of faultsBetween(near, far)) {
      const times: number[][] = [[], [], [], []];
      for (let round = 0; round < rounds; round += 1) {
        await begin();
        const alarms = await Promise.all(watched.map((host) => secondsUntil(host, true, signal)));
        await end();
        const calms = await Promise.all(watched.map((host) => secondsUntil(host, false, signal)));
        for (const [at, seconds] of [...alarms, ...calms].entries()) times[at]?.push(seconds);
      }
      const [alarmNear, alarmThird, calmNear, calmThird] = times.map(median);
      rows.push({ name, alarmNear, alarmThird, calmNear, calmThird } as Report["rows"][number]);
      process.stderr.write(`${JSON.stringify(rows.at(-1))}\n`);
    }
    return {
      title: "Seconds to alarm and to calm",
      method: `Method: four hosts with an address, a Consul agent and a sidecar each; medians of ${String(rounds)} rounds, looked at twice a second.`,
      columns: [
        { key: "name", heading: "Fault" },
        { key: "alarmNear", heading: "Alarm at an end, s", digits: 1 },
        { key: "alarmThird", heading: "at a third host, s", digits: 1 },
        { key: "calmNear", heading: "Calm at an end, s", digits: 1 },
        { key: "calmThird", heading: "at a third host, s", digits: 1 },
      ],
      rows,
    };
  } finally {
    await lab.end();
  }
}

function faultsBetween(near: Host, far: Host): Fault[] {
  const loses = (share: number) => () => Promise.all([far.lose(share, near), near.lose(share, far)]);
  return [
    { name: "silence on a link", begin: loses(1), end: loses(0) },
    { name: "10 % loss on a link", begin: () => far.lose(0.1, near), end: () => far.lose(0) },
    { name: "30 ms more on a link", begin: () => far.delay(30, near), end: () => far.delay(0) },
    {
      name: "a dead host",
      begin: async () => {
        far.sidecar.kill();
        far.agent.kill();
      },
      end: () => far.start(),
    },
  ];
}

async function secondsUntil(host: Host, isBad: boolean, signal: AbortSignal, state?: string): Promise<number> {
  const fromMs = performance.now();
  while (performance.now() - fromMs < VERDICT_TIMEOUT_MS) {
    const { verdict } = await pageOf(host);
    if (verdict.isBad === isBad && (state === undefined || verdict.state === state))
      return (performance.now() - fromMs) / 1_000;
    await sleep(POLL_INTERVAL_MS, undefined, { signal });
  }
  throw new Error(
    `${host.name} does not say within ${String(VERDICT_TIMEOUT_MS / 1_000)} s that it is ${isBad ? "bad" : "calm"}`,
  );
}
