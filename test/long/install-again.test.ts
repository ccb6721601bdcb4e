/** Changes an install of release 0.8 on Nomad 1.11.3 with ACLs and Consul's mTLS. The tests continue from one another. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { eventually, SHIPPED_RULES, testRunFolder } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { builtRelease, RELEASE_0_8, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(RELEASE_0_8) ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
const scratch = testRunFolder();
let lab: InstallLab;
let before: string[];
let keys: string[];

beforeAll(async () => {
  const oldCommand = join(await builtRelease(scratch, RELEASE_0_8), "bin/run.js");
  lab = new InstallLab(await newerNomad(), true, { nodes: 2, servers: 1, rules: SHIPPED_RULES });
  await lab.start();
  before = await lab.inventory();
  await lab.run(
    `${oldCommand} install --yes ${CERTIFICATE_FLAGS} --http-port 8021`,
    "cp ca.pem old-ca.pem; consul tls ca create -domain new; mv new-agent-ca.pem new-ca.pem",
  );
  keys = await lab.keysWith("exec", 2);
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
  await scratch.remove();
}, TIMEOUT_MS);

step("a wrong CA during the update from 0.8 reaches one client, and the message names the flag", async () => {
  const running = await lab.sidecarIds();
  const { code, stdout, stderr } = await lab.attempt(
    "hypercore install --yes --timeout 45 --client-consul-ca new-ca.pem",
  );
  expect({ code, stderr }).toMatchObject({ code: 1 });
  const untouched = (await lab.sidecarIds()).filter((id) => running.includes(id));
  expect(untouched).toHaveLength(1);
  expect(await lab.run(`nomad alloc exec ${untouched[0]} /usr/bin/cat /secrets/consul_ca`)).toContain(
    await lab.run("cat old-ca.pem"),
  );
  expect(stdout + stderr).toMatch(
    /consul-ca-file is replaced[^]*^node-\d.*certificate.*--client-consul-ca[^]*install options were reverted.*\n.*healthy again/m,
  );
});

step("the manual's file with both CAs completes the update, with the same keys, ports and ranks", async () => {
  await lab.run(...printedCommands("secure-consul.md", "both-cas.pem").map((command) => `echo y | ${command}`));
  expect(await lab.keysWith("exec", 2)).toEqual(keys);
  await lab.run("curl -fsS http://127.0.0.1:8021/readyz");
  await lab.expectRanks("cost-optimized", "21");
  expect(await lab.inventory()).not.toContain("vars nomad/jobs/hypercore-ibrl/sidecar");
});

step("a controller that comes up after Nomad's deadline does not hold up the update", async () => {
  type Task = Record<"ID" | "TaskGroup" | "ClientStatus", string> & { JobVersion: number };
  const job = "/v1/job/hypercore-ibrl-controller";
  const wait = { timeoutMs: 240_000, everyMs: 2_000 };
  const { Version } = await lab.readNomad<{ Version: number }>(job);
  const updated = async () =>
    (await lab.readNomad<Task[]>(`${job}/allocations`)).filter(
      (task) => task.JobVersion > Version && task.TaskGroup === "controller" && task.ClientStatus === "running",
    );
  const delayFirstController = async () => {
    const id = await eventually(async () => (await updated())[0]!.ID, wait);
    await lab.run(`nomad alloc signal -s SIGSTOP ${id}`);
    await eventually(
      async () => expect(await updated()).toMatchObject([{ DeploymentStatus: { Healthy: false } }]),
      wait,
    );
    await lab.run(`nomad alloc signal -s SIGCONT ${id}`);
  };
  await Promise.all([lab.install("--timeout 300 --set nomad-follow-after=7m"), delayFirstController()]);
  await eventually(
    async () => expect(await lab.readNomad(`${job}/deployment`)).toMatchObject({ Status: "successful" }),
    wait,
  );
  expect(await updated()).toHaveLength(2);
});

step("a rotation of Nomad's keyring restarts nothing", async () => {
  await lab.run("nomad operator root keyring rotate -full -now; sleep 5");
  expect(await lab.install()).not.toMatch(/Uploading|Submitting/);
});

step("a plan that another run has overtaken changes nothing", async () => {
  const { stdout } = await lab.attempt(
    ": > asking.log",
    "{ until grep -q 'Go ahead' asking.log; do sleep 1; done; hypercore install --yes >&2; echo y; } |",
    "hypercore install --beacon-price 0.77 > asking.log 2>&1 || cat asking.log",
  );
  expect(stdout).toContain("The install has changed");
  expect(await lab.run("nomad job inspect hypercore-ibrl; nomad var get hypercore-ibrl/install")).not.toContain(
    '"0.77"',
  );
});

step("after a failed deployment, the command itself stops a bad update", async () => {
  // The clients do not allow the meter's capability, so Nomad cannot start the task.
  expect(await lab.attempt("hypercore install --yes --traffic-meter nft")).toMatchObject({ code: 1 });
  await lab.install("--traffic-meter off");
  // Ranks can change for a minute after these restarts, and each change would carry the update to the other client.
  await sleep(90_000);
  const running = await lab.sidecarIds();
  const { stdout, stderr } = await lab.attempt("hypercore install --yes --client-consul-addr https://127.0.0.1:8599");
  expect(stdout + stderr).toMatch(/An earlier deployment[^]*8599[^]*The job.* reverted/);
  expect(await lab.keysWith("exec", 2)).toEqual(keys);
  expect((await lab.sidecarIds()).filter((id) => running.includes(id))).toHaveLength(1);
  expect(await lab.install("--client-consul-addr ''")).toContain("IBRL runs on 2 clients");
});

step("a run after a restart of Nomad's agent leaves the sidecars alive", async () => {
  const agent = lab.node(1).nomad!;
  // Only the agent ends. Its tasks keep running, as they do under systemd.
  process.kill(agent.pid!, "SIGKILL");
  await eventually(() => agent.start());
  await agent.waitReady();
  const running = await lab.sidecarIds();
  await lab.install();
  for (const id of running) expect(await lab.run(`nomad alloc status ${id}`)).not.toContain("Terminated");
});

step("an install in another namespace names the kept volumes, and --purge leaves nothing", async () => {
  await lab.run("hypercore uninstall --yes", "nomad namespace apply ops");
  expect(
    (await lab.attempt(`NOMAD_NAMESPACE=ops hypercore install --yes --json ${CERTIFICATE_FLAGS}`)).stdout,
  ).toContain("hypercore-ibrl-state on node-1");
  await lab.run("hypercore uninstall --purge --yes");
  expect(await lab.inventory()).toEqual(before);
});
