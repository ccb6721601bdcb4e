/** Runs `hypercore install` without ACLs, on Nomad 1.6.3, and over release 0.10. journey.test.ts has the rest. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { packTarball } from "../../src/dev/agents/job-tarball.js";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import type { RunFolder } from "../../src/dev/run-folder.js";
import { builtProject } from "../harness/built-cli.js";
import { eventually, quiet, SHIPPED_RULES, testRunFolder } from "../harness/cluster.js";
import { InstallLab } from "../harness/install-lab.js";
import { type Allocation, newerNomad, whyNoNewerNomad } from "../harness/job-lab.js";
import { WAIT } from "../harness/journey.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { builtRelease, RELEASE_0_10, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";

const TIMEOUT_MS = 900_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(RELEASE_0_10) ?? missing("/usr/bin/python3", "jq", "curl");
const scratch: RunFolder = testRunFolder();
let lab: InstallLab;

afterAll(() => scratch.remove(), TIMEOUT_MS);

/** The tests of each lab continue from one another. */
function useLab(nodes: number, { isNewer }: { isNewer: boolean }): void {
  beforeAll(async () => {
    const nomad = await (isNewer ? newerNomad() : findBinary("nomad", { env: process.env, progress: quiet }));
    lab = new InstallLab(nomad, false, { nodes, servers: 1, rules: SHIPPED_RULES });
    await lab.start();
  }, TIMEOUT_MS);
  afterAll(() => lab?.end(), TIMEOUT_MS);
}

describe("on Nomad 1.11.3 without ACLs", () => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  useLab(2, { isNewer: true });

  let before: string[];

  step("refuses a port that a job has", async () => {
    before = await lab.inventory();
    const task = 'task "t" {\ndriver = "exec"\nconfig {\ncommand = "/usr/bin/sleep"\nargs = ["86400"]\n}\n}';
    await lab.run(
      `nomad job run - <<END\njob "shop" {\ngroup "g" {\nnetwork {\nport "web" { static = 8000 }\n}\n${task}\n}\n}\nEND`,
    );
    expect(await lab.refusal("install")).toMatch(/Port 8000 is already in use on node-\d \(job shop\).*--grpc-port/);
    await lab.run("nomad job stop shop");
    expect(await lab.refusal("install")).toContain("Port 8000 is a static port of the job shop");
  });

  step("lets no task fail while the upload is missing, and then finishes the run", async () => {
    const flags = "--grpc-port 8100 --probe-port 9862";
    await lab.interruptInstall("Submitting the sidecar", flags);
    await eventually(async () => expect(await lab.running("volumes")).toHaveLength(1), WAIT);
    // A task that may move gives up after a minute.
    await lab.run("sleep 80");
    const allocations = await lab.readNomad<Allocation[]>("/v1/allocations");
    expect(allocations.filter(({ ClientStatus }) => ClientStatus === "failed")).toEqual([]);
    await lab.install(flags);
    expect(await lab.running("volumes")).toHaveLength(1);
    await lab.expectRanks("cost-optimized", "21");
  });

  step("does not hold up a drain of all clients, and uninstalls then", async () => {
    await lab.run(
      "nomad job stop -purge shop",
      "for id in $ID1 $ID2; do timeout 120 nomad node drain -enable -yes $id; done",
    );
    await lab.run("hypercore uninstall --purge --yes");
    expect(await lab.inventory()).toEqual(before);
  });
});

describe("on Nomad 1.6.3", () => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  useLab(2, { isNewer: false });

  step("needs a URL, and then ranks, spawns and uninstalls", async () => {
    const before = await lab.inventory();
    lab.publish(await packTarball(builtProject()));
    expect(await lab.refusal("install")).toContain("needs --url");
    expect(await lab.install("--url $URL")).toMatch(
      /The node keys are not stored on a host volume[^]*IBRL runs on 2 clients/,
    );
    await lab.expectRanks("cost-optimized", "21");
    const spawn = "cluster spawn --policy cost-optimized --cpu 1 --mem 32 --image-ref 'exec:///usr/bin/sleep?arg=600'";
    const [controller] = await lab.running("controller");
    await eventually(
      async () =>
        expect(await lab.run(`nomad alloc exec ${controller?.ID} /local/hypercore ${spawn} --dry-run`)).toContain(
          "node-2",
        ),
      WAIT,
    );
    await lab.run("hypercore uninstall --purge --yes");
    expect(await lab.inventory()).toEqual(before);
  });
});

describe("without volumes", () => {
  const { step } = scenario(whyNot, TIMEOUT_MS);
  useLab(2, { isNewer: false });

  /** Like `npm run package`, the function gives each tarball's directory a name of its own. */
  async function publishAs(name: string, project: string): Promise<void> {
    lab.publish(await packTarball(project));
    await lab.run(
      `mkdir ${name}; tar -xzf www/$SHA256.tar.gz --strip-components=1 -C ${name}`,
      `tar -c --remove-files ${name} | gzip -1 > next.tgz`,
    );
    lab.publish(readFileSync(join(lab.folder.path, "next.tgz")));
  }

  step("keeps its keys through two updates of release 0.10", async () => {
    const release = await builtRelease(scratch, RELEASE_0_10);
    await publishAs("hypercore-ibrl-1", release);
    await lab.run(`${release}/bin/run.js install --yes --no-placement --url $URL`);
    const keys = await lab.keysWith("exec", 2);
    for (const name of ["hypercore-ibrl-2", "hypercore-ibrl-3"]) {
      await publishAs(name, builtProject());
      expect(await lab.install("--url $URL --set allow-name-reuse=true")).toContain("IBRL runs on 2 clients");
      const [id] = await lab.sidecarIds();
      expect(await lab.run(`nomad alloc exec ${id} /bin/sh -c 'echo /*/$ARCH/*'`)).toMatch(
        new RegExp(`^/local/\\w+/hypercore-ibrl-1 /tmp/\\w+/${name}\n$`),
      );
      expect(await lab.run(`nomad alloc exec ${id} /local/hypercore identity show`)).toContain(keys[0]);
    }
    expect(await lab.keysWith("exec", 2)).toEqual(keys);
  });
});
