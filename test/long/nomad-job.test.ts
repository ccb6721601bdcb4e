/**
 * Runs the commands of docs/how-to/run-the-job-file.md as printed, on the pinned Nomad and on a newer one from
 * conda-forge, without and with ACLs. The tests of each cluster continue from one another. HYPERCORE_TEST_TARBALL names
 * a tarball that is already built. journey.test.ts has dynamic volumes with ACLs.
 */
import { chownSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { packTarball } from "../../src/dev/agents/job-tarball.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { execute } from "../../src/dev/binaries/program.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, quiet, testRunFolder } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { type Allocation, JobLab, newerNomad } from "../harness/job-lab.js";
import { fromJobPage } from "../harness/journey.js";
import { NOBODY, whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { builtRelease, RELEASE_0_4, RELEASE_0_5, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { valueIn } from "../harness/soak/resource-usage.js";

const TIMEOUT_MS = 900_000;
const WAIT = { timeoutMs: 180_000, everyMs: 1_000 };
const ONE_COMMAND = fromJobPage("-var state=dynamic");
const SETTINGS = fromJobPage("--new-key");
const ACLS = fromJobPage("--role shared");
const whyNot = whyNoLab ?? missing("/usr/bin/python3", "jq") ?? whyNoRelease(RELEASE_0_4);

const scratch = testRunFolder();
let tarball: Buffer;
let lab: JobLab;

beforeAll(async () => {
  const build = async () =>
    /^packages\S+\.tar\.gz$/m.exec(
      (await execute("npm", ["run", "package", "--", "--tarball"], { cwd: builtProject() })).stdout,
    )?.[0];
  tarball = readFileSync(process.env["HYPERCORE_TEST_TARBALL"] ?? join(builtProject(), (await build()) ?? ""));
}, TIMEOUT_MS);
afterAll(() => scratch.remove());

function useLab(isNewer: boolean, secured: boolean, configure: () => void): void {
  beforeAll(async () => {
    lab = new JobLab(
      await (isNewer ? newerNomad() : findBinary("nomad", { env: process.env, progress: quiet })),
      secured,
    );
    configure();
    await lab.start();
    lab.publish(tarball);
  }, TIMEOUT_MS);
  afterAll(() => lab.end(), TIMEOUT_MS);
}

/** Waits until this many sidecars are pinned and read Nomad, none in a `replaced` allocation. Returns their keys. */
function keysOf(count: number, replaced: Allocation[] = []): Promise<string[]> {
  return eventually(async () => {
    expect((await lab.running()).filter(({ ID }) => !replaced.some((old) => old.ID === ID))).toHaveLength(count);
    const beacons = await lab.beacons();
    expect(beacons.filter(({ capabilities }) => capabilities.includes("exec"))).toHaveLength(count);
    expect((await lab.listed()).filter(({ trust }) => trust === "pinned")).toHaveLength(count);
    return beacons.map(({ key }) => key);
  }, WAIT);
}

async function expectKeysSurvive(...commands: string[]): Promise<void> {
  const before = await lab.running();
  const keys = await keysOf(before.length);
  await lab.run(...commands);
  expect(await keysOf(before.length, before)).toEqual(keys);
}

/** Drains the client, and waits until Nomad has deleted the allocation's directory. */
async function drainAndCollect({ ID, NodeID, NodeName }: Allocation): Promise<void> {
  await lab.run(`nomad node drain -enable -yes ${NodeID}`);
  const directory = join(lab.node(Number(NodeName.at(-1)) - 1).nomad?.dataFolder ?? "", "alloc", ID);
  await eventually(async () => {
    await lab.run("nomad system gc", `nomad operator api /v1/client/gc?node_id=${NodeID}`);
    return !existsSync(directory);
  }, WAIT);
}

const sidecarOn = async (index: number) => (await lab.running())[index] as Allocation;

describe.each([
  ["dynamic", "without"],
  ["sticky", "without"],
  ["sticky", "with"],
])("the job with state %s, %s ACLs", (state, acls) => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  const isDynamic = state === "dynamic";
  const secured = acls === "with";
  const withState = (commands: string[]) => commands.map((command) => command.replace("dynamic", state));
  const runJob = ACLS.at(-1) as string;
  useLab(isDynamic, secured, () => (lab.clients[1] = { meta: { ibrl_price: "0.07" } }));

  step("starts with the page's commands", async () => {
    const withAcls = [...ACLS.slice(0, -2), ...fromJobPage("- nomad_token="), runJob];
    await lab.run(...withState(secured ? [...SETTINGS, ...withAcls] : ONE_COMMAND));
    await keysOf(2);
  });

  step("gives a late client a sidecar, with at most one other task in the cluster", async () => {
    await lab.startNomad(2);
    await keysOf(3);
    expect(await lab.running("volumes")).toHaveLength(isDynamic ? 1 : 0);
  });

  step("keeps the keys in an update, and takes prices from the var file and the client's meta", async () => {
    lab.env["NOMAD_VAR_stagger"] = "2s";
    await expectKeysSurvive(...(secured ? [] : withState(SETTINGS)), `NOMAD_VAR_release=2 ${runJob}`);
    expect((await lab.beacons()).map(({ priceMicroUsdPerGb }) => priceMicroUsdPerGb)).toEqual([20_000, 70_000, 20_000]);
  });

  step("runs commands in the allocation, whose files show the key only with sticky, and never a token", async () => {
    const { ID } = await sidecarOn(1);
    expect(await lab.run(`ALLOC=${ID}`, ...fromJobPage("identity show"))).toContain((await lab.beacons())[1]?.key);
    expect(await lab.run(`nomad alloc exec ${ID} /local/hypercore cluster metrics`)).toContain("node-3");
    const read = (path: string) => lab.attempt(`nomad alloc fs ${ID} ${path}`);
    const { stdout } = await read(`${isDynamic ? "sidecar/var/lib/hypercore-ibrl" : "alloc/data/ibrl"}/identity.pem`);
    expect(stdout.includes("PRIVATE KEY")).toBe(!isDynamic);
    if (secured) expect((await read("sidecar/secrets/consul_token")).stdout).not.toMatch(/^[\da-f-]{36}/);
    expect(await lab.run(`nomad alloc logs -stderr ${ID}`)).not.toContain("refuses us");
  });

  if (isDynamic) {
    step("keeps the keys through a drain, a restart of the client, a purge and garbage collection", async () => {
      const keys = await keysOf(3);
      const [creator] = await lab.running("volumes");
      const drained = (await lab.running()).find(({ NodeID }) => NodeID === creator?.NodeID) ?? (await sidecarOn(1));
      await drainAndCollect(drained);
      await eventually(async () => expect(await lab.running("volumes")).toHaveLength(1), WAIT);
      expect((await lab.attempt("hypercore volume delete")).stderr).toContain("The job still needs its volumes");
      await lab.run(`nomad node eligibility -enable ${drained.NodeID}`);
      await lab.node(2).nomad?.restart();
      expect(await keysOf(3, [drained])).toEqual(keys);
      await lab.run("nomad job stop -purge hypercore-ibrl");
      await eventually(async () => expect(await lab.running()).toEqual([]), WAIT);
      await lab.run("nomad system gc", runJob);
      expect(await keysOf(3)).toEqual(keys);
    });
  } else {
    step("loses a key in a drain with garbage collection, and the advised command brings the node back", async () => {
      const [, lost] = await keysOf(3);
      const drained = await sidecarOn(1);
      await drainAndCollect(drained);
      await lab.run(`nomad node eligibility -enable ${drained.NodeID}`);
      await eventually(async () => (await lab.get(1, "/readyz")).includes("previous key"), WAIT);
      const advice = await lab.run(`nomad alloc logs -stderr ${(await sidecarOn(1)).ID}`);
      expect(advice).not.toContain("sudo");
      await lab.run(/`(hypercore trust allow node-2=\w+)`/.exec(advice)?.[1] ?? "false");
      expect(await keysOf(3)).not.toContain(lost);
    });
  }

  step("keeps a sidecar whose client restarts while no server answers", async () => {
    const [server, client] = [lab.node(0).nomad!, lab.node(1).nomad!];
    const startTime = async () => valueIn(await lab.get(1, "/metrics"), "process_start_time_seconds");
    const before = await startTime();
    for (const agent of [server, client]) agent.kill();
    await client.exited;
    await client.start();
    // The client retries a call for 5 s.
    await sleep(12_000);
    await server.restart();
    await keysOf(3);
    expect(await startTime()).toBe(before);
  });

  step("leaves no service, data or volume after the uninstall", async () => {
    const [stop = "", deleteVolumes = ""] = fromJobPage("volume delete");
    await lab.run(stop);
    if (isDynamic) {
      expect(await lab.run(deleteVolumes)).toBe("Deleted 3 volumes\n");
      for (const index of [0, 1, 2])
        expect(readdirSync(join(lab.node(index).nomad?.dataFolder ?? "", "host_volumes"))).toEqual([]);
    } else expect((await lab.attempt("hypercore volume create")).stderr).toContain("dynamic host volumes need 1.10");
    await eventually(async () => expect([await lab.beacons(), await lab.running()]).toEqual([[], []]), WAIT);
    await lab.run(...printedCommands("upgrade.md", "kv delete"));
    expect(await lab.run("consul kv get -keys ibrl/")).toBe("");
  });
});

// The page advises this policy only from Nomad 2.0.1, which conda-forge does not have.
describe("the job with the volume policy", () => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  useLab(true, true, () => {});

  step("creates the volumes itself, and a sidecar does not get that policy", async () => {
    const acls = ACLS.filter((command) => command !== "hypercore volume create").join("\n");
    await lab.run(...SETTINGS, ...fromJobPage("-group volumes"), acls.replace("= false", "= true"));
    await keysOf(2);
    const volumesSeenBy = async ({ ID }: Allocation) => {
      const token = `NOMAD_TOKEN=$(nomad alloc exec ${ID} /bin/sh -c 'echo $NOMAD_TOKEN')`;
      return Number(await lab.run(`${token} nomad operator api '/v1/volumes?type=host' | jq length`));
    };
    const tasks = [...(await lab.running("volumes")), await sidecarOn(0)];
    expect(await Promise.all(tasks.map(volumesSeenBy))).toEqual([2, 0]);
  });
});

describe.each([
  ["0.4", "pinned", RELEASE_0_4],
  ["0.5", "newer", RELEASE_0_5],
])("the job of release %s on the %s Nomad", (_, version, commit) => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  let released: string;
  let releasedTarball: Buffer;
  beforeAll(async () => {
    released = await builtRelease(scratch, commit);
    releasedTarball = await packTarball(released);
  }, TIMEOUT_MS);

  const runJob = (project: string, more = "") =>
    `nomad job run -var-file=${released}/nomad/sidecar.vars.hcl -var stagger=2s ${more} ` +
    `-var tarball_url=$URL -var tarball_sha256=$SHA256 ${project}/nomad/sidecar.nomad.hcl`;
  useLab(version === "newer", false, () => {
    for (const index of [0, 1]) {
      const path = join(lab.folder.path, `state-${index}`);
      mkdirSync(path, { mode: 0o700 });
      writeFileSync(join(path, "consul-token"), "");
      chownSync(path, NOBODY, NOBODY);
      lab.clients[index] = { host_volume: [{ "hypercore-ibrl-state": [{ path }] }] };
    }
  });

  step("keeps the keys when its var file is used with the new job file, and then with the new tarball", async () => {
    lab.publish(releasedTarball);
    await lab.run(runJob(released));
    await keysOf(2);
    await expectKeysSurvive(runJob("."));
    lab.publish(tarball);
    await expectKeysSurvive(runJob("."));
  });

  if (version === "newer")
    step("keeps its static volumes with state dynamic, and creates one for a new client", async () => {
      await expectKeysSurvive(runJob(".", "-var state=dynamic"));
      await lab.startNomad(2);
      await keysOf(3);
      expect(await lab.run("nomad operator api '/v1/volumes?type=host' | jq length")).toBe("1\n");
    });
  else
    step("without an operator key, advises commands in the allocations that accept a new key", async () => {
      await lab.run("rm state-1/*.*", `nomad alloc stop ${(await sidecarOn(1)).ID}`);
      // Without -detach, the command fails if the old allocation still has its ports.
      await lab.run("nomad job eval -detach hypercore-ibrl");
      await eventually(async () => (await lab.get(1, "/readyz")).includes("previous key"), WAIT);
      const [, command = "false"] = /`(nomad alloc exec ALLOC .*?)`/.exec(await lab.get(1, "/readyz")) ?? [];
      await eventually(async () => expect(await lab.running()).toHaveLength(2), WAIT);
      for (const { ID } of await lab.running()) await lab.run(command.replace("ALLOC", ID));
      expect(command).toContain((await keysOf(2))[1]);
    });
});
