/** Tests nodes whose only IPv4 address is 127.0.0.1. They need no flag for IPv6. */
import { networkInterfaces } from "node:os";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { expectLinksMeasured } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const hasIpv6 = Object.values(networkInterfaces()).some((found) => found?.some(({ family }) => family === "IPv6"));
const test = testUnless(whyNoLab ?? (hasIpv6 ? null : "this machine has no IPv6"));
const UNTIL_MEASURED = { timeoutMs: 240_000, everyMs: 3_000 };
const TEST_TIMEOUT_MS = 400_000;

let lab: Lab;
let hosts: [Host, Host, Host];

beforeAll(async () => {
  lab = await Lab.start(0, { spare: 3, consul: { retry_join: ["[fd77::1]"] } });
  hosts = [...lab.hosts] as typeof hosts;
  for (const host of hosts) await host.moveTo(`fd77::${String(host.number)}`);
  const [, onWildcard, asked] = hosts;
  onWildcard.flags = ["--probe-bind-addr=[::]:9862"];
  asked.flags = ["--grpc-bind-addr=[::1]:8000"];
  await Promise.all(hosts.map((host) => host.start()));
}, 120_000);
afterAll(() => lab?.end(), 60_000);

const names = () => hosts.map(({ name }) => name);

test(
  "IPv6: all nodes are measured, also on a wildcard address, and a command reaches a sidecar at [::1]",
  async () => {
    const [one, , other] = hosts;
    await eventually(() => expectLinksMeasured(one, 0, ...names()), UNTIL_MEASURED);
    const { stdout } = await other.run("cluster", "metrics", "--json", "--grpc-addr=[::1]:8000");
    const { nodes } = JSON.parse(stdout) as { nodes: { node: string; address: string }[] };
    expect(Object.fromEntries(nodes.map(({ node, address }) => [node, address]))).toEqual(
      Object.fromEntries(hosts.map(({ name, address }) => [name, address])),
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "IPv6: a node is measured at its new address after a change",
  async () => {
    const [one, moved] = hosts;
    const movedAtMs = Date.now();
    await moved.agent.stop();
    await moved.moveTo("fd77::52");
    await moved.agent.start();
    await eventually(() => expectLinksMeasured(one, movedAtMs, ...names()), UNTIL_MEASURED);
  },
  TEST_TIMEOUT_MS,
);
