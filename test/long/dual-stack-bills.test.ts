/** Checks the bill of a short bridge job that uses IPv6, which needs Nomad 1.9 or newer. */
import { readStatementsFromStateDir } from "../../src/cli/usage/usage-statements.js";
import { usageDocument } from "../../src/cli/usage/usage.js";
import type { LocalCluster } from "../../src/dev/local-cluster.js";
import { eventually } from "../harness/cluster.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { missing, notRoot, testUnless } from "../harness/needs.js";
import { metric, sidecarOf } from "../harness/observe.js";
import { tariffFlags } from "../harness/tariffs.js";
import { Lab } from "../harness/lab.js";
import { nomadJob } from "../harness/nomad-job.js";

const WAIT = { timeoutMs: 120_000, everyMs: 1_000 };
const BYTES = 30_000_000;
const INTERNET = "2001:db8::2";
const SINK = `require("net").createServer((socket) => socket.resume()).listen(28000)`;
const SEND = `require("net").connect(28000, "${INTERNET}").end(Buffer.alloc(${BYTES})).resume()`;
/** Debian's CNI plugins have no version number, so the job replaces Nomad's constraints on it. */
const ANY_CNI_VERSION = ["bridge", "firewall", "host-local", "loopback", "portmap"].map((plugin) => ({
  LTarget: `\${attr.plugins.cni.version.${plugin}}`,
  Operand: "!=",
  RTarget: "0",
}));

let lab: Lab;
let cluster: LocalCluster;

afterAll(() => lab?.end(), 120_000);

testUnless(notRoot ?? whyNoNewerNomad ?? missing("nft", "sysctl", "curl", "/usr/lib/cni/bridge"))(
  "traffic meter: bills IPv6 from a bridge job's first byte, and the host's as the remainder",
  async () => {
    lab = await Lab.start(0, { spare: 2 });
    await lab.preventRetransmissions();
    const [host, outside] = [lab.space(0), lab.space(1)];
    await host.exec("ip", "address", "add", "2001:db8::1/64", "dev", "eth0", "nodad");
    await outside.exec("ip", "address", "add", `${INTERNET}/64`, "dev", "eth0", "nodad");
    await outside.start("sink", process.execPath, "-e", SINK);
    cluster = await lab.startCluster({
      nodes: 1,
      nomad: true,
      env: { ...process.env, NOMAD_BIN: (await newerNomad()).path },
      nomadConfig: () => ({
        client: { network_interface: "eth0", cni_path: "/usr/lib/cni", bridge_network_subnet_ipv6: "fd00:a::/64" },
      }),
      sidecarArgs: () => ["--insecure-bind", "--traffic-meter=nft", ...tariffFlags("Hetzner")],
    });
    const sidecar = sidecarOf(cluster.nodes[0]);
    await eventually(async () => expect(await metric(sidecar, "hypercore_ibrl_traffic_metered")).toBe(1), WAIT);

    await host.exec(process.execPath, "-e", SEND);
    const group = { Constraints: ANY_CNI_VERSION, Networks: [{ Mode: "bridge" }] };
    const Job = nomadJob("upload", [process.execPath, "-e", SEND], { job: { Type: "batch" }, group });
    const body = JSON.stringify({ Job });
    await host.exec("curl", "-sf", "-d", body, `http://${cluster.nodes[0]!.nomad!.httpAddr}/v1/jobs`);

    await eventually(() => {
      const reports = readStatementsFromStateDir(sidecar.stateFolder, { fromMs: 0, toMs: 0 });
      const { total, remainder } = usageDocument(reports, ["job"], []);
      for (const part of [total, remainder])
        expect(Math.abs(Number(part?.amountUsd) / ((1.2 * BYTES) / 2 ** 40) - 1)).toBeLessThan(0.01);
      expect(total.incomplete).toBe(false);
    }, WAIT);
  },
  600_000,
);
