/**
 * Tests that the values in Nomad's node metadata steer an ordinary job, nomad/good-node.nomad.hcl, run by Nomad's own
 * CLI. The same cluster shows a lossy node in Consul, Nomad and HAProxy.
 */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { type LocalCluster, type LocalNode, withoutClusterVariables } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { runCli } from "../harness/built-cli.js";
import { eventually, policyOf, runsSecured, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { Haproxy, serveName } from "../harness/haproxy.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { disturb, networkOf } from "../harness/network-check.js";
import { metric, sidecarOf } from "../harness/observe.js";
import { environmentWithRules, operatorEnvironment } from "../harness/secured.js";

const START_TIMEOUT_MS = 600_000; // The programs may have to be built first.
const TEST_TIMEOUT_MS = 120_000;
const WITHIN = { timeoutMs: 100_000, everyMs: 1_000 };
const PRICES = ["0.001", "0.002", "0.003"];
/**
 * A burst of losses just before the repair pauses the link's scan for up to 123 replies (rate-limit-guard.ts). At the
 * default probe interval, that takes longer than WITHIN.
 */
const INTERVALS = ["--measure-interval=2s", "--probe-interval=500ms"];
const WRITES_METRIC = "hypercore_ibrl_nomad_metadata_writes_total";
const PRICE_KEY = "unique.ibrl.price_per_gb";

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await startTestCluster({
    env: await preferringNewerNomad(),
    nomad: true,
    packetFaults: true,
    sidecarArgs: (index) => [...INTERVALS, "--nomad-metadata", `--beacon-price=${PRICES[index] ?? ""}`],
  });
}, START_TIMEOUT_MS);
afterAll(() => stopTestCluster(cluster), TEST_TIMEOUT_MS);

const node = (index: number): LocalNode => cluster.nodes[index] as LocalNode;
const nomad = <T>(path: string): Promise<T> => node(0).nomad?.getJson<T>(path) as Promise<T>;

interface NomadNode {
  ID: string;
  ComputedClass: string;
  Meta: Record<string, string> | null;
  Drivers: Record<string, { Healthy: boolean }>;
}
/** Returns the node as Nomad's servers and schedulers see it. */
async function nomadNodeOf(index: number): Promise<NomadNode> {
  const found = (await nomad<{ ID: string; Name: string }[]>("/v1/nodes")).find(
    ({ Name }) => Name === node(index).name,
  );
  return nomad<NomadNode>(`/v1/node/${found?.ID ?? ""}`);
}
const publishedKeys = ({ Meta }: NomadNode) =>
  Object.keys(Meta ?? {})
    .filter((key) => key.includes("ibrl"))
    .sort();

async function nomadCli(...args: string[]): Promise<void> {
  const env = { ...withoutClusterVariables(process.env), NOMAD_ADDR: node(0).nomad?.httpUrl };
  await promisify(execFile)(cluster.nomadBinary?.path ?? "", args, { env });
}

/** Runs the example job with limits that a busy machine does not exceed, so that only the price decides. */
async function runExample(prices: { max: number; cheap: number }): Promise<void> {
  const limits = {
    driver: "raw_exec",
    max_latency_ms: 10_000,
    max_packet_loss: 100,
    max_price_per_gb: prices.max,
    cheap_price_per_gb: prices.cheap,
  };
  const vars = Object.entries(limits).map(([name, value]) => `-var=${name}=${String(value)}`);
  await nomadCli("job", "run", "-detach", ...vars, join(projectRoot(), "nomad/good-node.nomad.hcl"));
}

interface Allocation {
  ID: string;
  NodeName: string;
  ClientStatus: string;
  JobVersion: number;
}
const running = async () =>
  (await nomad<Allocation[]>("/v1/job/good-node/allocations")).filter(({ ClientStatus }) => ClientStatus === "running");

test(
  "--nomad-metadata: publishes a node's known values in Nomad, with fewer writes than ticks",
  async () => {
    for (const [index, price] of PRICES.entries()) {
      await eventually(async () => {
        const found = await nomadNodeOf(index);
        expect(publishedKeys(found)).toEqual(
          [
            "bandwidth_free_mbit",
            "bandwidth_mbit",
            "jitter_ms",
            "latency_ms",
            "packet_loss",
            "price_per_gb",
            "price_set",
            "queue_depth",
            "state",
          ].map((name) => `unique.ibrl.${name}`),
        );
        expect(found.Meta?.[PRICE_KEY]).toBe(price);
        expect(found.Drivers["raw_exec"]?.Healthy).toBe(true); // The example job needs this driver.
        expect(Number(found.Meta?.["unique.ibrl.latency_ms"])).toBeGreaterThan(0);
      }, WITHIN);
      expect(await metric(sidecarOf(node(index)), WRITES_METRIC)).toBeGreaterThan(0);
      expect(await metric(sidecarOf(node(index)), WRITES_METRIC)).toBeLessThan(
        (await metric(sidecarOf(node(index)), "hypercore_ibrl_sequence")) ?? 0,
      );
    }
  },
  TEST_TIMEOUT_MS,
);

test(
  "good-node.nomad.hcl: its constraint rejects the expensive node, and its affinity favours the cheap one",
  async () => {
    await runExample({ max: 0.002, cheap: 0.001 });
    const [{ ID }] = await eventually(async () => {
      const [found] = await running();
      if (found === undefined) throw new Error("the example does not run yet");
      return [found] as const;
    }, WITHIN);
    const { NodeName, Metrics } = await nomad<
      Allocation & {
        Metrics: {
          ConstraintFiltered: Record<string, number>;
          ScoreMetaData: { NodeID: string; Scores: Record<string, number> }[];
        };
      }
    >(`/v1/allocation/${ID}`);
    expect(["node-1", "node-2"]).toContain(NodeName);
    expect(Metrics.ConstraintFiltered).toEqual({ "${meta.unique.ibrl.price_per_gb} <= 0.002": 1 });
    const affinity = new Map(Metrics.ScoreMetaData.map(({ NodeID, Scores }) => [NodeID, Scores["node-affinity"] ?? 0]));
    expect([affinity.get((await nomadNodeOf(0)).ID), affinity.get((await nomadNodeOf(1)).ID)]).toEqual([1, 0]);
  },
  TEST_TIMEOUT_MS,
);

/** Plans the example job without limits, and returns how many nodes each constraint rejects. */
async function rejectedByExample(): Promise<unknown> {
  const JobHCL = readFileSync(join(projectRoot(), "nomad/good-node.nomad.hcl"), "utf8");
  const post = async <T>(path: string, body: object): Promise<T> =>
    (await node(0).nomad?.request(path, { method: "POST", body: JSON.stringify(body) }))?.json() as Promise<T>;
  const job = await post<object>("/v1/jobs/parse", { JobHCL, Variables: 'driver = "raw_exec"' });
  // The count exceeds the number of nodes, so that the plan reports why nodes were left out.
  const [group] = (job as { TaskGroups: object[] }).TaskGroups;
  const TaskGroups = [{ ...group, Count: 4, Constraints: [{ Operand: "distinct_hosts", RTarget: "true" }] }];
  const plan = await post<{ FailedTGAllocs: { work: { ConstraintFiltered: object } } }>("/v1/job/planned/plan", {
    Job: { ...job, ID: "planned", TaskGroups },
  });
  return plan.FailedTGAllocs.work.ConstraintFiltered;
}

/** Silences the node's loss, accepts it, and removes the silence again. */
async function expectSilenceToApply(lossy: LocalNode): Promise<void> {
  const env = await operatorEnvironment(cluster);
  const silence = async (...args: string[]) => {
    const { code, stdout } = await runCli(["silence", ...args, "--json"], env);
    expect({ code, stdout }).toMatchObject({ code: 0 });
    return JSON.parse(stdout) as { silence: { id: string } };
  };
  const expectShown = (shown: object) =>
    eventually(async () => expect(await networkOf(node(0).consul, lossy.name)).toMatchObject(shown), WITHIN);
  const add = ["add", lossy.name, "--kind=loss", "--up-to=90%", "--reason=cable ordered"];
  const { id } = (await silence(...add, "--for=2d")).silence;
  await expectShown({ status: "warning", tags: ["network-bad"], output: expect.stringContaining("as silenced until") });
  const labels = { kind: "loss", scope: "host", level: "bad", node: lossy.name };
  await eventually(async () => {
    const { code, stdout } = await runCli(["cluster", "top", "--fail-on=bad"], env);
    expect({ code, stdout }).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/silenced until .*: cable ordered/),
    });
    for (const name of ["hypercore_ibrl_finding", "hypercore_ibrl_finding_silenced"])
      expect(await metric(sidecarOf(lossy), name, labels)).toBe(1);
  }, WITHIN);
  await silence(...add, "--accept");
  await expectShown({ status: "passing", tags: ["network-good"] });
  await silence("remove", id);
  await expectShown({ status: "warning", tags: ["network-bad"] });
}

testUnless(missing("haproxy", "jq", "curl"))(
  "lossy node: has a warning in Consul, is bad in Nomad and gets no requests from HAProxy until it is repaired",
  async () => {
    const [first, second, lossy] = [node(0), node(1), node(2)];
    const shown = (of: LocalNode) => networkOf(first.consul, of.name);
    const stops = await Promise.all(cluster.nodes.map(serveName));
    const rules = `${policyOf("reader")}\nservice "web" { policy = "read" }`;
    const env = runsSecured ? await environmentWithRules(cluster, "proxy", rules) : cluster.environment();
    const proxy = await Haproxy.start(env);
    const answering = (...names: string[]) =>
      eventually(async () => expect(await proxy.distinctResponses()).toEqual(names), WITHIN);
    try {
      await answering("node-1", "node-2", "node-3");
      const repair = disturb(cluster, lossy, "lossy");
      await eventually(async () => {
        expect(await shown(lossy)).toMatchObject({ status: "warning", state: "bad", tags: ["network-bad"] });
        expect((await shown(lossy)).output).toMatch(/^node-3 loses packets\. Worst link at .* % loss\. Check /);
        // Only the output of this check changes, which Consul alone would hold back for minutes.
        expect(await shown(second)).toMatchObject({ status: "passing", state: "good", tags: ["network-good"] });
        expect((await shown(second)).output).toMatch(/^Bad link at .*node-3.* % loss\.$/);
        expect((await nomadNodeOf(2)).Meta?.["unique.ibrl.state"]).toBe("bad");
      }, WITHIN);
      const labels = { kind: "loss", scope: "host", level: "bad", node: "node-3" };
      expect(await metric(sidecarOf(lossy), "hypercore_ibrl_finding", labels)).toBe(1);
      expect(await rejectedByExample()).toEqual({ "${meta.unique.ibrl.state} != bad": 1, distinct_hosts: 2 });
      await answering("node-1", "node-2");
      await expectSilenceToApply(lossy);
      await Promise.all(stops.splice(0, 2).map((stop) => stop()));
      await answering("node-3");
      repair();
      await eventually(async () => {
        expect(await shown(lossy)).toMatchObject({ status: "passing", state: "good", tags: ["network-good"] });
        expect((await shown(lossy)).output).toMatch(/^No link is bad\./);
        expect((await nomadNodeOf(2)).Meta?.["unique.ibrl.state"]).not.toBe("bad");
      }, WITHIN);
    } finally {
      await Promise.all([proxy.stop(), ...stops.map((stop) => stop())]);
    }
  },
  3 * TEST_TIMEOUT_MS,
);

test(
  "--nomad-metadata: a stopped sidecar removes its values without changing the node class, and a job that needs them waits",
  async () => {
    const before = await nomadNodeOf(0);
    await sidecarOf(node(0)).stop();
    await eventually(async () => expect(publishedKeys(await nomadNodeOf(0))).toEqual([]), WITHIN);
    expect((await nomadNodeOf(0)).ComputedClass).toBe(before.ComputedClass);
    // Without a limit, the example job accepts a node that lacks the metadata.
    expect(await rejectedByExample()).toEqual({ distinct_hosts: 3 });
    // Only node-1 has ever had this price.
    await runExample({ max: 0.001, cheap: 0.001 });
    await eventually(async () => {
      const evaluations = await nomad<{ Status: string; JobModifyIndex: number }[]>("/v1/job/good-node/evaluations");
      expect(evaluations.filter(({ Status }) => Status === "blocked")).not.toEqual([]);
    }, WITHIN);
    // The test writes the values itself, because a restarted sidecar would have to measure first.
    await nomadCli(
      "node",
      "meta",
      "apply",
      `-node-id=${before.ID}`,
      `${PRICE_KEY}=0.001`,
      "unique.ibrl.latency_ms=1",
      "unique.ibrl.packet_loss=0",
    );
    await eventually(
      async () => expect(await running()).toMatchObject([{ NodeName: "node-1", JobVersion: 1 }]),
      WITHIN,
    );
  },
  TEST_TIMEOUT_MS,
);
