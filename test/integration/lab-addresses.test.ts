/** Tests nodes behind NAT, with a wildcard bind address, and with changing addresses, all without --advertise-addr. */
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { expectLinksMeasured } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
/** The timeout is two minutes, doubled for a busy machine. */
const UNTIL_MEASURED = { timeoutMs: 240_000, everyMs: 3_000 };
const TEST_TIMEOUT_MS = 400_000;

let lab: Lab;
let one: Host;
let two: Host;
let behindNat: Host;
let onWildcard: Host;

beforeAll(async () => {
  lab = await Lab.start(2, { spare: 2 });
  [one, two, behindNat, onWildcard] = lab.hosts as [Host, Host, Host, Host];
}, 120_000);
afterAll(() => lab?.end(), 60_000);
const allNames = () => lab.hosts.map(({ name }) => name);

test("--advertise-addr: a host name is refused at the start with an error that names the flag, and nothing is published", async () => {
  for (const name of ["localhost", "web-17.example"]) {
    const folder = `--state-dir=${onWildcard.sidecar.stateFolder}`;
    const { code, stderr } = await onWildcard.run("sidecar", folder, `--advertise-addr=${name}`);
    expect([code, stderr]).toEqual([2, expect.stringContaining("--advertise-addr")]);
  }
  expect(await one.agent.getJson<string[]>("/v1/kv/ibrl/?keys")).not.toContainEqual(
    expect.stringContaining(onWildcard.name),
  );
});

test(
  "probes: measure nodes behind 1:1 NAT and on a wildcard address",
  async () => {
    await behindNat.goBehindNat();
    onWildcard.flags = ["--probe-bind-addr=[::]:9862"];
    onWildcard.setClock("+0");
    await Promise.all([behindNat.start(), onWildcard.start()]);
    await eventually(() => expectLinksMeasured(one, 0, ...allNames()), UNTIL_MEASURED);
  },
  TEST_TIMEOUT_MS,
);

test(
  "address change: nodes are measured at their new addresses, also one whose clock was hours off meanwhile",
  async () => {
    const movedAtMs = Date.now();
    onWildcard.setClock("+3h");
    for (const [host, address] of [
      [two, "10.77.0.52"],
      [onWildcard, "10.77.0.54"],
    ] as const) {
      await host.agent.stop();
      await host.moveTo(address);
      await host.agent.start();
    }
    // The node with the wrong clock is not trusted, so it is left out.
    await eventually(() => expectLinksMeasured(one, movedAtMs, one.name, two.name, behindNat.name), UNTIL_MEASURED);
    const rightAtMs = Date.now();
    onWildcard.setClock("+0");
    await eventually(() => expectLinksMeasured(one, rightAtMs, ...allNames()), UNTIL_MEASURED);
    const { stdout } = await one.exec("curl", "-s", "http://127.0.0.1:8500/v1/catalog/service/ibrl-beacon");
    const services = JSON.parse(stdout) as { Node: string; ServiceAddress: string }[];
    expect(Object.fromEntries(services.map(({ Node, ServiceAddress }) => [Node, ServiceAddress]))).toEqual({
      [one.name]: one.address,
      [two.name]: "10.77.0.52",
      [behindNat.name]: behindNat.address,
      [onWildcard.name]: "10.77.0.54",
    });
  },
  TEST_TIMEOUT_MS,
);
