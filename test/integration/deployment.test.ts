/**
 * Tests the job of `hypercore install` on clients with static volumes, where a node's key can come from a manual run or
 * get lost. Consul and Nomad have ACLs and mutual TLS. The systemd unit is checked as far as possible without systemd.
 */
import { execFileSync } from "node:child_process";
import { chmodSync, chownSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { builtProject } from "../harness/built-cli.js";
import { eventually, SHIPPED_RULES } from "../harness/cluster.js";
import { allowingMeter, CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { instances, type ListedState } from "../harness/observe.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { tempDir } from "../harness/temp-dir.js";

const TIMEOUT_MS = 600_000;
const WAIT = { timeoutMs: 120_000, everyMs: 1_000 };
const NOBODY = 65_534;
const INDEXES = [0, 1];
/** With the default allow-name-reuse, a node with a new Consul agent would need no operator. */
const FLAGS = `${CERTIFICATE_FLAGS} --url $URL --no-placement --set allow-name-reuse=false`;
const CLIENT_MEMORY_MB = 1_000;
const SLEEP = 'config {\ncommand = "/usr/bin/sleep"\nargs = ["600"]\n}';
const ADOPT_ADVICE = "run `identity adopt` as root with that sidecar's program";

describe("the job of an install", () => {
  const whyNot =
    whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(LAST_RELEASE) ?? missing("/usr/bin/python3", "jq", "curl", "nft");
  const { step, independentCase } = scenario(whyNot, TIMEOUT_MS);
  let scratch: string;
  let lab: InstallLab;

  const volume = (index: number) => join(scratch, `state-${index}`);
  const trial = (index: number) => join(scratch, `trial-${index}`);
  const adopt = (from: number, to: number) =>
    lab.attempt(`hypercore identity adopt ${trial(from)} --state-dir ${volume(to)}`);
  const pins = () => lab.run("for n in 1 2; do consul kv get ibrl/v1/pins/dc1/node-$n | jq -r .publicKey; done");
  const startTimes = () =>
    Promise.all(
      INDEXES.map(async (index) => /^process_start_time_seconds \S+/m.exec(await lab.get(index, "/metrics"))?.[0]),
    );

  beforeAll(async () => {
    scratch = tempDir("ibrl-deployment-");
    chmodSync(scratch, 0o711); // `identity adopt` writes to a volume as the volume's owner.
    const nomadConfig = allowingMeter();
    const layout = { nodes: 2, servers: 1, rules: SHIPPED_RULES, nomadHasTls: true, nomadConfig } as const;
    lab = new InstallLab(await newerNomad(), true, layout);
    for (const index of INDEXES) {
      mkdirSync(volume(index), { mode: 0o700 });
      chownSync(volume(index), NOBODY, NOBODY);
      const host_volume = [{ "hypercore-ibrl-state": [{ path: volume(index) }] }];
      lab.clients[index] = {
        node_pool: index === 0 ? "default" : "other",
        memory_total_mb: CLIENT_MEMORY_MB,
        host_volume,
      };
    }
    await lab.start();
  }, TIMEOUT_MS);
  afterAll(() => lab?.end(), TIMEOUT_MS);

  /** Runs a sidecar by hand until it has pinned its key. */
  async function runByHand(index: number, project: string): Promise<void> {
    lab.shellIndex = index;
    await lab.run(
      `CONSUL_HTTP_ADDR=https://127.0.0.1:8500 ${project}/bin/run.js sidecar --state-dir ${trial(index)} &`,
      "trap 'kill $!; wait' EXIT",
      `timeout 120 sh -c 'until consul kv get ibrl/v1/pins/dc1/node-${index + 1}; do sleep 1; done'`,
    );
    lab.shellIndex = 0;
  }

  /** Returns the trust state of every node as each sidecar lists it. */
  async function trustStates(): Promise<string[]> {
    const lists = await Promise.all(INDEXES.map((index) => lab.get(index, "/list")));
    return lists
      .flatMap((list) => (JSON.parse(list) as { response: { states: ListedState[] } }).response.states)
      .map(({ node, trust }) => `${node.name} ${trust}`)
      .sort();
  }

  function expectAllPinned(): Promise<void> {
    const pinned = ["node-1 pinned", "node-1 pinned", "node-2 pinned", "node-2 pinned"];
    return eventually(async () => expect(await trustStates()).toEqual(pinned), WAIT);
  }

  async function stopJob(): Promise<void> {
    await lab.run("nomad job inspect hypercore-ibrl > job.json", "nomad job stop -purge -detach hypercore-ibrl");
    await eventually(async () => {
      expect(await instances(lab.node(0).consul)).toEqual([]);
      for (const index of INDEXES) await expect(lab.get(index, "/healthz")).rejects.toThrow("curl");
    }, WAIT);
  }

  const startJob = () => lab.run("nomad job run -detach -json job.json");

  step("is refused over a job of its name that came from a job file, and changes nothing", async () => {
    const task = `task "sidecar" {\ndriver = "exec"\n${SLEEP}\n}`;
    await lab.run(`nomad job run -detach - <<END\njob "hypercore-ibrl" {\ntype = "system"\n${task}\n}\nEND`);
    const before = await lab.inventory();
    expect(await lab.refusal("install")).toMatch(/^Nothing was changed.*release 0\.13.*systemd service/);
    expect(await lab.refusal("uninstall")).toContain("did not submit the job");
    expect(await lab.inventory()).toEqual(before);
    await lab.run("nomad job stop -purge -detach hypercore-ibrl");
  });

  independentCase("does not evict a job of the lowest priority, unless its own priority is raised", async () => {
    const task = `task "t" {\ndriver = "exec"\n${SLEEP}\nresources { memory = ${CLIENT_MEMORY_MB - 100} }\n}`;
    await lab.run(
      `hypercore install ${FLAGS} --dry-run --output git`,
      "sed 's/\\(priority\\W*\\)10/\\111/' git/sidecar.vars.hcl > git/raised.vars.hcl",
      `nomad job run -detach - <<END\njob "tenant" {\npriority = 1\n${task}\n}\nEND`,
    );
    const plan = async (name: string) =>
      (await lab.attempt(`nomad job plan -var-file git/${name}.vars.hcl git/sidecar.nomad.hcl`)).stdout;
    await lab.expectRunsOn("tenant", "node-1");
    const [raised, planned] = [await plan("raised"), await plan("sidecar")];
    await lab.run("nomad job stop -purge tenant");
    expect(raised).toMatch(/Preemptions:[^]*tenant/);
    expect(planned).toContain("failed to place 1 allocation");
    expect(planned).not.toContain("Preemptions");
  });

  step("after manual runs of either release, publishes nothing until their keys are adopted", async () => {
    await runByHand(0, await builtRelease(lab.folder, LAST_RELEASE));
    await runByHand(1, builtProject());
    const keys = await pins();
    const installing = lab.attempt(`hypercore install --yes ${FLAGS} 2>&1`);
    for (const index of INDEXES)
      await eventually(async () => expect(await lab.get(index, "/readyz")).toContain(ADOPT_ADVICE), WAIT);
    for (const id of await lab.sidecarIds())
      expect(await lab.run(`nomad alloc logs -stderr ${id}`)).toContain(ADOPT_ADVICE);
    expect(await instances(lab.node(0).consul)).toEqual([]);
    const before = await startTimes();

    expect(await adopt(1, 0)).toMatchObject({ code: 1 });
    for (const index of INDEXES)
      expect(await adopt(index, index)).toMatchObject({
        code: 0,
        stdout: expect.stringContaining("the job continues"),
      });
    expect(await installing).toMatchObject({ code: 0, stdout: expect.stringContaining("IBRL runs on 2 clients") });
    await expectAllPinned();
    expect([await pins(), await startTimes(), INDEXES.map(trial).filter(existsSync)]).toEqual([keys, before, []]);
  });

  step("updates one node at a time, raises each epoch, and counts traffic as an unprivileged user", async () => {
    const before = await lab.beacons();
    await eventually(async () => {
      const deployment = await lab.readNomad<{ Status: string } | null>("/v1/job/hypercore-ibrl/deployment");
      expect(deployment?.Status).not.toBe("running");
    }, WAIT);
    const updating = lab.attempt("hypercore install --yes --traffic-meter nft 2>&1");
    const passing: number[] = [];
    const after = await eventually(
      async () => {
        const all = await instances(lab.node(0).consul);
        passing.push(all.filter(({ Checks }) => Checks.every(({ Status }) => Status === "passing")).length);
        const beacons = await lab.beacons();
        expect(beacons.map(({ epoch }, index) => epoch > (before[index]?.epoch ?? Infinity))).toEqual([true, true]);
        return beacons;
      },
      { ...WAIT, everyMs: 200 },
    );
    expect(await updating).toMatchObject({ code: 0 });
    expect(Math.min(...passing)).toBeGreaterThan(0);
    expect(after.map(({ key }) => key)).toEqual(before.map(({ key }) => key));
    for (const index of INDEXES)
      await eventually(
        async () => expect(await lab.get(index, "/metrics")).toMatch(/^hypercore_ibrl_traffic_metered 1$/m),
        WAIT,
      );
  });

  step("when purged, leaves only pins, run record roots, traffic reports and incidents of the nodes", async () => {
    await stopJob();
    const keys = await lab.node(0).consul.getJson<string[]>("/v1/kv/ibrl/?keys");
    expect(keys.filter((key) => !/\/proofs$|^ibrl\/v1\/(usage|incidents|install)\//.test(key))).toEqual([
      "ibrl/v1/pins/dc1/node-1",
      "ibrl/v1/pins/dc1/node-2",
    ]);
  });

  step("with a new Consul agent, also asks for the key and continues with it", async () => {
    const keys = await pins();
    await lab.run(`cp -a ${volume(1)} ${trial(1)}`, `rm -r ${volume(1)}/*`);
    await lab.node(1).consul.restart({ wipe: true });
    await startJob();
    await eventually(async () => expect(await lab.get(1, "/readyz")).toContain("`identity adopt`"), WAIT);
    await eventually(async () => expect(await trustStates()).toContain("node-2 pin-conflict"), WAIT);
    expect(await adopt(1, 1)).toMatchObject({ code: 0 });
    await expectAllPinned();
    expect(await pins()).toBe(keys);
  });

  step(
    "if the keys are lost, only a rebuilt node publishes, and both are trusted once their new keys are allowed",
    async () => {
      await stopJob();
      await lab.run(`rm -r ${volume(0)}/* ${volume(1)}/*`);
      await lab.node(1).consul.restart({ wipe: true });
      await startJob();
      const entries = await eventually(async () => {
        const listing = await lab.run("hypercore cluster metrics --grpc-addr 127.0.0.1:8000 --format table");
        for (const name of ["node-1", "node-2"]) expect(listing).toContain(`\`hypercore trust allow ${name}=`);
        return new Set(listing.match(/node-.=[\da-f]{64}/g));
      }, WAIT);
      expect((await instances(lab.node(0).consul)).map(({ Node }) => Node.Node)).toEqual(["node-2"]);
      await lab.run(`hypercore trust allow ${[...entries].join(" ")}`);
      await expectAllPinned();
    },
  );
});

testUnless(missing("systemd-analyze"))("systemd unit: passes systemd-analyze verify", () => {
  const folder = tempDir("ibrl-unit-");
  // The program is not installed on this machine.
  const unit = readFileSync(join(builtProject(), "nomad/hypercore-ibrl.service"), "utf8").replace(
    "/usr/bin/hypercore",
    process.execPath,
  );
  writeFileSync(join(folder, "hypercore-ibrl.service"), unit);
  expect(
    execFileSync("systemd-analyze", ["verify", "--man=no", join(folder, "hypercore-ibrl.service")], {
      encoding: "utf8",
      stdio: "pipe",
    }),
  ).toBe("");
});
