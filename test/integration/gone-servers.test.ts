/**
 * Consul removes a dead server from its catalog after some seconds, and a server that leaves at once. The status line
 * must keep naming the dead one, and must not report the one that left.
 */
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { suspectOnPage, suspectByOutput } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 120_000, everyMs: 1_000 };
let lab: Lab;
let hosts: [Host, Host, Host, Host, Host];

beforeAll(async () => {
  // The lab shortens the time for which a leaving server runs on. This is Consul's default.
  lab = await Lab.start(5, { servers: 5, consul: { performance: { leave_drain_time: "5s" } } });
  hosts = [...lab.hosts] as typeof hosts;
}, 120_000);
afterAll(() => lab?.end(), 60_000);

const consul = async (path: string): Promise<string> =>
  (await hosts[0].exec("curl", "-s", `http://127.0.0.1:8500/v1/${path}`)).stdout;
const expectStatusLine = (suspect: string) =>
  eventually(async () => expect(await suspectOnPage(hosts[0])).toBe(suspect), WITHIN);

test("status line: does not report a Consul server that left gracefully", async () => {
  await expectStatusLine("All 10 links are good.");
  const [, , , , leaving] = hosts;
  await leaving.sidecar.stop();
  await leaving.exec("curl", "-s", "-X", "PUT", "http://127.0.0.1:8500/v1/agent/leave");
  await expectStatusLine("All 6 links are good.");
}, 300_000);

test("status line: names a dead server that Consul removed until it is retired, also on a sidecar that starts later", async () => {
  const [one, two, , dead] = hosts;
  dead.sidecar.kill();
  dead.agent.kill();
  await expectStatusLine("host-4 is down.");
  await eventually(async () => expect(await consul("catalog/nodes")).not.toContain("host-4"), WITHIN);
  await two.sidecar.stop();
  await two.sidecar.start();
  await two.sidecar.waitReady();
  for (const host of [one, two])
    await eventually(
      async () => expect(new Set(Object.values(await suspectByOutput(host)))).toEqual(new Set(["host-4 is down."])),
      WITHIN,
    );
  expect((await one.run("cluster", "top", "--consul")).stdout).toContain("Consul survives 1 more failure");
  expect(await one.run("cluster", "retire", "host-4")).toMatchObject({ code: 0 });
  await expectStatusLine("All 3 links are good.");
}, 300_000);
