/**
 * Measures the latency of requests through HAProxy if one of a service's three hosts loses packets. It compares a
 * backend of all instances with the recipe in docs/how-to/keep-work-off-bad-hosts.md. It needs root, iptables, haproxy and jq.
 */
import { readFileSync } from "node:fs";
import { eventually } from "../test/harness/cluster.js";
import { Haproxy, registerWeb } from "../test/harness/haproxy.js";
import { type Host, Lab, whyNoLab } from "../test/harness/lab.js";
import { missing } from "../test/harness/needs.js";
import { networkOf } from "../test/harness/network-check.js";
import { median, quantile, runBench } from "./report.js";

const PORT = 8080;
const CALLERS = 4;
const WAIT_OPTIONS = { timeoutMs: 180_000, everyMs: 1_000 };

await runBench({ requests: 600, "loss-percent": 10 }, async ({ requests, "loss-percent": lossPercent }, signal) => {
  const skipReason = whyNoLab ?? missing("haproxy", "jq", "curl");
  if (skipReason !== null) throw new Error(`This benchmark ${skipReason}.`);
  const lab = await Lab.start(4);
  const [front, , , lossy] = lab.hosts as [Host, Host, Host, Host];
  const proxies: Haproxy[] = [];
  try {
    for (const host of lab.hosts.slice(1)) {
      const server = `require("http").createServer((_, r) => r.end("${host.name}")).listen(${PORT})`;
      void host.exec(process.execPath, "-e", server); // The server ends with the lab.
      await registerWeb(host.agent, { Port: PORT });
    }
    const started = async (usesRecipe: boolean): Promise<Haproxy> => {
      const proxy = await Haproxy.start({}, front.space.prefix);
      proxies.push(proxy);
      await eventually(async () => (await proxy.distinctResponses()).join() === "host-2,host-3,host-4", WAIT_OPTIONS);
      if (!usesRecipe) await proxy.stopFeeding();
      return proxy;
    };
    const [plain, fed] = [await started(false), await started(true)];
    const row = async (setup: string, proxy: Haproxy) => {
      const times: number[] = [];
      const call = async (): Promise<void> => {
        for (let i = 0; i < requests / CALLERS && !signal.aborted; i += 1) {
          const startMs = performance.now();
          await proxy.ask();
          times.push(performance.now() - startMs);
        }
      };
      await Promise.all(Array.from({ length: CALLERS }, call));
      return { setup, medianMs: median(times), p99Ms: quantile(times, 0.99) };
    };
    await eventually(async () => (await networkOf(front.agent, lossy.name)).state !== undefined, WAIT_OPTIONS);
    const rows = [await row("no loss", plain)];
    await lossy.lose(lossPercent / 100);
    const lossyAtMs = performance.now();
    await eventually(() => readFileSync(fed.backendFile, "utf8").includes(" backup"), WAIT_OPTIONS);
    const seconds = Math.round((performance.now() - lossyAtMs) / 1_000);
    await eventually(async () => !(await fed.distinctResponses()).includes(lossy.name), WAIT_OPTIONS);
    rows.push(await row("one lossy host, without the recipe", plain), await row("one lossy host, with it", fed));
    return {
      title: "Callers' wait behind HAProxy",
      method:
        `${requests} HTTP requests by ${CALLERS} callers to three instances, each in a network namespace. One host drops ` +
        `${lossPercent} % of the packets that reach it. The recipe took it out after ${seconds} s.`,
      columns: [
        { key: "setup", heading: "setup" },
        { key: "medianMs", heading: "median, ms", digits: 1 },
        { key: "p99Ms", heading: "99th percentile, ms", digits: 1 },
      ],
      rows,
    };
  } finally {
    await Promise.all(proxies.map((proxy) => proxy.stop()));
    await lab.end();
  }
});
