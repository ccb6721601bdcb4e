/** Lets updates of the last release fail on Nomad 1.11.3 with ACLs and Consul's mTLS. The tests continue from one another. */
import { join } from "node:path";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { createProgress } from "../../src/dev/progress.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, SHIPPED_RULES, testRunFolder } from "../harness/cluster.js";
import { printedCommands } from "../harness/how-to-pages.js";
import { CERTIFICATE_FLAGS, InstallLab } from "../harness/install-lab.js";
import { newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const wrongPort = (port: number) => `--client-consul-addr https://127.0.0.1:${port}`;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(LAST_RELEASE) ?? missing("/usr/bin/python3", "jq", "curl");
const { step } = scenario(whyNot, TIMEOUT_MS);
const scratch = testRunFolder();
let lab: InstallLab;
let oldCommand: string;
let keys: string[];

beforeAll(async () => {
  oldCommand = join(await builtRelease(scratch, LAST_RELEASE), "bin/run.js");
  lab = new InstallLab(await newerNomad(), true, {
    nodes: 4,
    spareClients: 1,
    servers: 1,
    rules: SHIPPED_RULES,
  });
  lab.clients.fill({ memory_total_mb: 2_000 });
  await lab.start();
  await lab.run(`${oldCommand} install --yes ${CERTIFICATE_FLAGS}`, "nomad namespace apply shop");
  keys = await lab.keysWith("exec", 3);
}, TIMEOUT_MS);
afterAll(async () => {
  await lab?.end();
  await scratch.remove();
}, TIMEOUT_MS);

/** Expects the update to be repaired, with `spared` sidecars that never restart. Returns what the command has printed. */
async function expectReverted(flags: string, spared: number, command = "hypercore"): Promise<string> {
  const running = await lab.sidecarIds();
  const { code, stdout } = await lab.attempt(`${command} install --yes --timeout 90 ${flags} 2>&1`);
  expect(stdout).toMatch(
    /is not complete[^]*Reverting[^]*The jobs and your saved install options were reverted.*\nThe sidecars are healthy again/,
  );
  expect(code).toBe(1);
  expect((await lab.sidecarIds()).filter((id) => running.includes(id)).length).toBeGreaterThanOrEqual(spared);
  expect(await lab.keysWith("exec", 3)).toEqual(keys);
  return stdout.replaceAll(/\s+/g, " ");
}

/** A dry run would not do: without the npm registry, it cannot tell whether the program differs. */
async function expectNoChangeBy(command: string): Promise<void> {
  expect(await lab.run(`${command} install --yes 2>&1`)).not.toContain("Submitting");
}

step(
  "after an interrupted bad update, a second one goes back to the last release, with its choices and rights",
  async () => {
    await lab.interruptInstall("is not healthy yet", wrongPort(8_599));
    // The upload of a third program must spare the first on a broken client.
    await lab.run(
      `mkdir other; cp -a ${builtProject()}/{package.json,oclif.manifest.json,LICENSE,bin,dist,libatomic,nomad} other`,
      `ln -s ${builtProject()}/node_modules other; echo >> other/nomad/README.md`,
    );
    const output = await expectReverted(`${wrongPort(8_598)} --follow-namespace shop`, 1, "other/bin/run.js");
    expect(output).toMatch(/not complete.*8598.*--client-consul-addr.*Reverting/);
    await expectNoChangeBy(oldCommand);
    expect(await lab.run("nomad acl policy info $(nomad acl policy list | grep -o '^\\S*-controller')")).not.toContain(
      "shop",
    );
  },
);

step("the next run needs no correction, and --sidecar-memory resizes the sidecars", async () => {
  expect(await lab.install("--sidecar-memory 256")).toContain("IBRL runs on 3 clients");
  expect(await lab.run("nomad job inspect hypercore-ibrl")).toContain('"MemoryMB": 256');
});

step("a size that does not fit is refused", async () => {
  expect(await lab.refusal("install --sidecar-memory 2001")).toContain("does not fit on node-1, node-2 and node-3");
});

step("beside an old client without a sidecar, the plan warns and the command stops a bad update", async () => {
  await lab.startNomad(3, await findBinary("nomad", { env: process.env, progress: createProgress() }));
  await lab.awaitClients(4);
  expect(await expectReverted(wrongPort(8_597), 1)).toContain("older than 1.11 on node-4");
  await lab.run("nomad node eligibility -disable $ID4");
  // The restored job has `once` in its templates, which the next run takes out for the old client.
  expect(await lab.install("")).toContain("IBRL runs on 3 clients");
});

step("if Nomad reverts the sidecars itself, the command reverts the rest", async () => {
  // The clients do not allow the meter's capability, so Nomad cannot start the task.
  await expectReverted("--traffic-meter nft --nomad-policies low-latency", 2);
  await expectNoChangeBy("hypercore");
});

step("the plan warns of the failed deployment, until an update and the manual's command have removed it", async () => {
  const warning = /deployment\s+of\s+hypercore-ibrl\s+has\s+failed/;
  expect(await lab.install("--set capability=repaired")).toMatch(warning);
  expect(await lab.keysWith("repaired", 3)).toEqual(keys);
  await lab.run(...printedCommands("troubleshoot.md", "system gc"));
  await eventually(async () => {
    expect(await lab.run("hypercore install --dry-run --set capability=next")).not.toMatch(warning);
  }, WAIT);
});
