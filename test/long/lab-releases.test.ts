/** Tests a cluster in the middle of a rolling update: three nodes run release 0.1, and three the current code. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { runCli } from "../harness/built-cli.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { expectLinksMeasured, type LinksDocument, pageOf } from "../harness/lab-outputs.js";
import { testUnless } from "../harness/needs.js";
import { builtRelease, whyNoRelease } from "../harness/released.js";
import { copyStateDirectory } from "../harness/state-copy.js";
import type { RunFolder } from "../../src/dev/run-folder.js";

const test = testUnless(whyNoLab ?? whyNoRelease());
let folder: RunFolder;
let lab: Lab;
let keyFile: string;
const isOld = ({ number }: Host): boolean => number % 2 === 0;

beforeAll(async () => {
  folder = testRunFolder();
  const released = await builtRelease(folder);
  keyFile = join(folder.path, "operator.pem");
  const { stdout } = await runCli(["trust", "allow", "--new-key", `--key-file=${keyFile}`, "--json"]);
  const { operatorKey } = JSON.parse(stdout) as { operatorKey: string };
  lab = await Lab.start(6, {
    spare: 2,
    nomad: 2,
    before: (host) => {
      host.flags.push(`--operator-key=${operatorKey}`);
      if (isOld(host)) {
        host.project = released;
        // On links this fast, release 0.1 can measure a rate that it cannot encode, and then it signs nothing.
        host.flags.push("--bandwidth-test-mb=0");
      }
      if (host.number === 3) host.setClock("+0");
    },
  });
}, 240_000);
afterAll(async () => {
  await lab?.end();
  await folder?.remove();
}, 60_000);

const WITHIN = { timeoutMs: 120_000, everyMs: 2_000 };
const UNTIL_MEASURED = { timeoutMs: 240_000, everyMs: 3_000 };

/** Returns all hosts except the two spare ones, which become clones. */
const running = (): readonly Host[] => lab.hosts.slice(0, 6);
const names = (): string[] => running().map(({ name }) => name);

/** Asserts that a sidecar of each release lists these nodes as pinned. */
async function expectAllPinned(...hosts: string[]): Promise<void> {
  for (const host of running().slice(0, 2)) {
    const { nodes } = await host.json<{ nodes: { node: string; trust: string }[] }>("trust", "list");
    const trust = new Map(nodes.map((each) => [each.node, each.trust]));
    expect([host.name, ...hosts.map((name) => trust.get(name))]).toEqual([host.name, ...hosts.map(() => "pinned")]);
  }
}

test("mixed releases: the commands of both show all 15 links as agreed, and no node is reported as bad", async () => {
  const alarms: object[] = [];
  const [one, two, three] = lab.hosts as [Host, Host, Host];
  await eventually(async () => {
    const { verdict } = await pageOf(one);
    const { state, bad, findings } = verdict;
    if (!["nothing-measured", "measuring", "good"].includes(state)) alarms.push({ state, bad, findings });
    expect(verdict).toMatchObject({ measured: 15, waiting: 0 });
    for (const host of [one, two, three]) {
      const { links } = await host.json<{ links: { probedBy: string; reason: string | null }[] }>("cluster", "links");
      // Release 0.1 reports rtt-apart if two medians differ by a millisecond, as they do on a busy machine.
      const known = links.filter(
        ({ probedBy, reason }) => probedBy === "both" && (reason === null || (isOld(host) && reason === "rtt-apart")),
      );
      expect(known).toHaveLength(15);
    }
  }, WITHIN);
  expect(alarms).toEqual([]);
}, 180_000);

test("mixed releases: both place workloads, on nodes of either release, and both list where they run", async () => {
  const [one, two, three, four] = lab.hosts as [Host, Host, Host, Host];
  const program = "--image-ref=raw_exec:///bin/sleep?arg=600";
  const placed: string[] = [];
  for (const host of [one, two, one, two]) {
    const { id, node } = await host.json<{ id: string; node: string }>(
      "cluster",
      "spawn",
      program,
      "--cpu=0.1",
      "--mem=32",
    );
    placed.push(`${id} ${node}`);
  }
  expect(new Set(placed.map((line) => line.split(" ")[1]))).toEqual(new Set([one.name, two.name]));
  for (const host of [three, four])
    await eventually(async () => {
      const { nodes } = await host.json<{ nodes: { node: string; workloads: { job: string }[] | null }[] }>(
        "cluster",
        "list",
      );
      const listed = nodes.flatMap(({ node, workloads }) => (workloads ?? []).map(({ job }) => `${job} ${node}`));
      expect(listed.sort()).toEqual([...placed].sort());
    }, WITHIN);
}, 180_000);

test("mixed releases: both measure two current nodes at their new addresses, also after a wrong clock", async () => {
  const [one, , three, , five] = lab.hosts as [Host, Host, Host, Host, Host];
  const movedAtMs = Date.now();
  three.setClock("-2h");
  for (const host of [three, five]) {
    await host.agent.stop();
    await host.moveTo(`10.77.0.5${String(host.number)}`);
    await host.agent.start();
  }
  const rightClockNames = names().filter((name) => name !== three.name);
  await eventually(() => expectLinksMeasured(one, movedAtMs, ...rightClockNames), UNTIL_MEASURED);
  const rightAtMs = Date.now();
  three.setClock("+0");
  await eventually(() => expectLinksMeasured(one, rightAtMs, ...names()), UNTIL_MEASURED);
}, 500_000);

test("mixed releases: both trust a rebuilt node of each release after one `trust allow` with the keys from the listing", async () => {
  const [one, , , , ...rebuilt] = running() as [Host, Host, Host, Host, Host, Host];
  for (const { sidecar } of rebuilt) {
    await sidecar.stop();
    rmSync(sidecar.stateFolder, { recursive: true });
    await sidecar.start();
  }
  const rebuiltAtMs = Date.now();
  let keys: string[] = [];
  await eventually(async () => {
    const { stdout } = await one.run("cluster", "metrics", "--format", "table");
    keys = [...stdout.matchAll(/run `hypercore trust allow (host-[56]=[0-9a-f]{64})`/g)].map(
      ([, key]) => key as string,
    );
    expect(new Set(keys).size).toBe(2);
  }, WITHIN);
  expect(await one.run("trust", "allow", ...new Set(keys), `--key-file=${keyFile}`)).toMatchObject({ code: 0 });
  await eventually(() => expectAllPinned(...names()), UNTIL_MEASURED);
  await eventually(() => expectLinksMeasured(one, rebuiltAtMs, ...names()), UNTIL_MEASURED);
}, 700_000);

/** Starts a host with a copy of the state directory of `original`. */
async function startClone(image: Host, original: Host): Promise<void> {
  copyStateDirectory(original.sidecar.stateFolder, image.sidecar.stateFolder);
  await image.agent.start();
  await image.sidecar.start();
}

test("mixed releases: a clone of an old node reports that it is a copy, and the original is still measured", async () => {
  const [one, two] = running() as [Host, Host];
  const image = lab.hosts[6] as Host;
  await startClone(image, two);
  const copiedAtMs = Date.now();
  await eventually(
    async () => expect((await image.run("cluster", "metrics")).stdout).toContain(`is a copy of ${two.name}'s`),
    WITHIN,
  );
  await eventually(() => expectLinksMeasured(one, copiedAtMs, ...names()), UNTIL_MEASURED);
  await image.sidecar.stop();
  await image.agent.stop();
}, 400_000);

test("mixed releases: if the clone runs release 0.1, current nodes still measure the original and report no bad link to it", async () => {
  const [one, , three, , five] = running() as [Host, Host, Host, Host, Host];
  const image = lab.hosts[7] as Host;
  await startClone(image, five);
  const copiedAtMs = Date.now();
  const blamed = new Set<string>();
  const linksNow = async () => {
    for (const reader of [one, five])
      for (const { from, to, what } of (await pageOf(reader)).verdict.bad)
        if (
          [from.name, to.name].includes(five.name) &&
          [one, three].some(({ name }) => [from.name, to.name].includes(name))
        )
          blamed.add(`${reader.name}: ${from.name} ${to.name} ${what}`);
    return (await one.json<LinksDocument>("cluster", "links")).links;
  };
  await eventually(async () => {
    const { nodes } = await one.json<{ nodes: { node: string }[] }>("cluster", "metrics");
    expect(nodes.map(({ node }) => node)).toContain(image.name);
    const found = (await linksNow()).filter(
      ({ a, b, fromA, fromB }) =>
        [a.node, b.node].includes(five.name) &&
        [one.name, three.name].some((name) => [a.node, b.node].includes(name)) &&
        Math.min(fromA?.endMs ?? 0, fromB?.endMs ?? 0) > copiedAtMs + 30_000,
    );
    expect(found.map(({ state }) => state)).toEqual(["agreed", "agreed"]);
  }, UNTIL_MEASURED);
  await image.sidecar.stop();
  await image.agent.stop();
  expect([...blamed]).toEqual([]);
}, 500_000);

test("mixed releases: both trust a renamed node of each release", async () => {
  const renamed = running().slice(4);
  for (const { agent, consul, number } of renamed) {
    await agent.stop();
    consul["node_name"] = `db-${String(number)}`;
    await agent.start();
  }
  await eventually(() => expectAllPinned("db-5", "db-6"), UNTIL_MEASURED);
}, 300_000);
