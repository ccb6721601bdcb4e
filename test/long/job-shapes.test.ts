/**
 * Tests how ranks by price work together with a job's own rules, on Nomad 1.11.3 under a controller: classes, pools,
 * canaries, Consul Connect, and a dozen shapes of job files. It ends with moves through a hand-over to the last release,
 * and to a client where nothing starts. The tests continue from one another.
 *
 *   host-1, host-2: the cheapest      host-3, host-4: cheap workers
 *   host-5: an expensive worker       host-6: the most expensive, alone in its pool
 */
import { join } from "node:path";
import type { JobExplanation } from "../../src/features/steering/explain/job-explanation.js";
import { requirementsByGroup } from "../../src/agents/nomad/node-filters.js";
import { eventually, testRunFolder } from "../harness/cluster.js";
import { BATCHES, type JobFile, SERVICES, serviceJob } from "../harness/job-files.js";
import { whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { PricedLab } from "../harness/priced-lab.js";
import { ranksByHost } from "../harness/readers.js";
import { builtRelease, LAST_RELEASE, whyNoRelease } from "../harness/released.js";
import { scenario } from "../harness/scenario.js";
import { ANY_CNI_VERSION, onlyOn, PATIENTLY, taskBlock } from "../harness/zoned-lab.js";

const STEP_MS = 600_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? whyNoRelease(LAST_RELEASE) ?? missing("/usr/lib/cni/bridge");
const { step, independentCase } = scenario(whyNot, STEP_MS);

/** After a failed replacement, the leader moves nothing for this long. */
const PAUSE_MS = 300_000;
const POLICY = "cost-optimized";
const CLIENTS = [
  { price: 0.02, client: { node_class: "archive", meta: { disks: "hdd, tape" } } },
  { price: 0.02, client: { node_class: "archive", meta: { disks: "hdd", mount: "/srv" } } },
  { price: 0.09, client: { node_class: "worker", meta: { disks: "ssd,hdd" } } },
  { price: 0.09, client: { node_class: "worker", host_volume: [{ cache: [{ path: "/tmp", read_only: true }] }] } },
  { price: 0.15, client: { node_class: "worker", meta: { disks: "nvme+ssd" } } },
  { price: 0.32, client: { node_pool: "branch" } },
];
const CHEAPEST = ["host-1", "host-2"];
const RANKS_BY_PRICE = ranksByHost(1, 1, 3, 3, 4, 1);
const FOLLOW = 'meta { ibrl_follow_ranks = "true" }';
const constraint = (attribute: string, operator: string, value = "") =>
  `constraint {\nattribute = "\${${attribute}}"\noperator = "${operator}"\nvalue = "${value}"\n}`;
/** Neither Debian nor conda-forge has Envoy, so the proxy only sleeps. Nomad and Consul still see a job with Connect. */
const CONNECT = `${ANY_CNI_VERSION.join("\n")}
network { mode = "bridge" }
shutdown_delay = "1s"
service {
  name = "checkout"
  port = "9090"
  check {
    type     = "script"
    task     = "main"
    command  = "/bin/true"
    interval = "10s"
    timeout  = "9s"
  }
  connect {
    sidecar_service {
      disable_default_tcp_check = true
      proxy {
        upstreams {
          destination_name = "orders"
          local_bind_port  = 9191
        }
      }
    }
    sidecar_task {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["86400"]
      }
    }
  }
}`;
const JOBS = {
  render: { count: 2, lines: constraint("node.class", "=", "worker") },
  gateway: { count: 3, lines: `node_pool = "all"\n${FOLLOW}` },
  shop: { count: 3, lines: `${FOLLOW}\n${constraint("attr.kernel.version", ">=", "3")}` },
  checkout: { count: 3, lines: `node_pool = "all"\n${FOLLOW}` },
};
type Deployment = { JobVersion: number; Status: string };
const scratch = testRunFolder();
let released: string;
let lab: PricedLab;
let blocks: string;

function submit(name: keyof typeof JOBS, affinities: string, { canary = 0, release = 0 } = {}): Promise<void> {
  const { count, lines } = JOBS[name];
  const quick = `update {\nmin_healthy_time = "1s"\ncanary = ${canary}\n}\nmigrate { min_healthy_time = "1s" }`;
  const task = taskBlock(["/bin/sleep", String(9_000 + release)]);
  const group = `count = ${count}\n${quick}\n${name === "checkout" ? CONNECT : ""}\n${task}`;
  return lab.jobs.runJob(name, `${lines}\n${affinities}\ngroup "main" {\n${group}\n}`);
}

async function hostsOf(name: keyof typeof JOBS): Promise<string[]> {
  return (await lab.jobs.healthy(name, JOBS[name].count)).map(({ NodeName }) => NodeName).sort();
}

function expectRanks(ranks: RegExp): Promise<void> {
  return eventually(async () => expect(await lab.ranks(POLICY)).toMatch(ranks), PATIENTLY);
}

async function stopJobs(names: readonly string[]): Promise<void> {
  for (const name of names) await lab.jobs.nomad(["job", "stop", "-detach", "-namespace=*", name]);
}

async function explain(job = ""): Promise<string> {
  return (await lab.shell(`hypercore cluster explain ${job}`)).stdout;
}

/** Does what the explanation says: it runs each command, and pastes the rendered blocks into the job. */
async function cure(name: keyof typeof JOBS, explanation: string): Promise<void> {
  for (const command of explanation.match(/^ {2}(hypercore|nomad) .*/gm) ?? []) {
    const { stdout } = await lab.shell(command);
    if (!command.includes("policy render")) continue;
    await submit(name, stdout);
    await hostsOf(name);
    // Without -detach, `nomad job run` waits for the deployment, during which Nomad refuses a restart.
    await eventually(async () => {
      const { JobVersion, Status } = await lab.jobs.server.getJson<Deployment>(`/v1/job/${name}/deployment`);
      const { Version } = await lab.jobs.server.getJson<{ Version: number }>(`/v1/job/${name}`);
      expect([JobVersion, Status]).toEqual([Version, "successful"]);
    }, PATIENTLY);
  }
}

beforeAll(async () => {
  if (whyNot !== null) return;
  released = await builtRelease(scratch, LAST_RELEASE);
  lab = await PricedLab.start(CLIENTS, `--nomad-policies=${POLICY},*`, "--nomad-follow-after=10s");
  // Among nodes with the same penalty, Nomad prefers the fullest, which are the most expensive here.
  const filler = taskBlock(["/bin/sleep", "86400"], { cpu: 2_000 });
  const expensive = onlyOn(["host-5", "host-6"].map((name) => lab.jobs.host(name)));
  await lab.jobs.runJob("filler", `type = "system"\nnode_pool = "all"\n${expensive}\ngroup "main" {\n${filler}\n}`);
  await expectRanks(RANKS_BY_PRICE);
  blocks = (await lab.shell(`hypercore policy render ${POLICY} --no-spread`)).stdout;
  for (const name of ["render", "gateway"] as const) await submit(name, blocks);
  await submit("shop", blocks, { canary: 1 });
}, STEP_MS);
afterAll(async () => {
  await lab?.end();
  await scratch.remove();
}, 120_000);

describe("cluster explain", () => {
  independentCase("lists the jobs with the affinities, and says which of them the ranks do not fit", async () => {
    expect(await hostsOf("render")).toContain("host-5");
    expect(await hostsOf("gateway")).toContain("host-6");
    await hostsOf("shop");
    await eventually(async () => expect(await explain()).not.toContain("deploying"), { timeoutMs: 120_000 });
    const overview = await explain();
    expect(overview).toMatch(/^gateway .* [0-2] of 3 on best +blocked: ranks do not fit$/m);
    expect(overview).toMatch(/^render .* [01] of 2 on best +not selected$/m);
    expect(overview).toMatch(/^shop .* 3 of 3 on best +nothing to do$/m);
    expect(overview).toMatch(/^ranks do not fit: gateway and render\n.*The job may use all node pools/m);
    expect(overview).not.toContain("filler");
  });

  independentCase("cures a job whose class excludes the best nodes", async () => {
    const text = await explain("render");
    expect(text).toMatch(/host-5 is worse than host-3, host-4 \(rank 3\): price \$0\.15\S* instead of \$0\.09/);
    await cure("render", text);
    expect(await hostsOf("render")).toEqual(["host-3", "host-4"]);
    expect(await explain("render")).toMatch(
      /^Job render, group main: 2 of 2 allocations on the best nodes(?!.*policy put)/s,
    );
  });

  independentCase("cures a job in all pools, whose allocations then follow", async () => {
    const text = await explain("gateway");
    expect(text).toMatch(/host-6 is worse than host-1, host-2 \(rank 1\): price \$0\.32\S* instead of \$0\.02/);
    await cure("gateway", text);
    await eventually(async () => expect((await hostsOf("gateway")).join(" ")).toMatch(/^(host-[12] ?){3}$/), PATIENTLY);
    expect(await explain("gateway")).toMatch(
      /^Job gateway, group main: 3 of 3 allocations on the best nodes(?!.*policy put)/s,
    );
  });

  independentCase("names a waiting canary, and a constraint that it cannot judge", async () => {
    await submit("shop", blocks, { canary: 1, release: 1 });
    await eventually(async () => {
      const live = await lab.jobs.live("shop");
      expect(live.filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy)).toHaveLength(4);
    }, PATIENTLY);
    const text = await explain("shop");
    expect(text).toMatch(
      /3 of 3 allocations.*is waiting for promotion.*cannot evaluate .*kernel.version.*\w{8} \(canary\)/s,
    );
    await lab.shell(`${/`(nomad job promote .*)`/.exec(text)?.[1]}`);
    await hostsOf("shop");
    const { groups } = JSON.parse(await explain("shop --json")) as JobExplanation;
    expect(groups).toMatchObject([{ deploymentWait: null, copies: Array(3).fill({ isCanary: false }) }]);
    await eventually(async () => {
      const overview = await explain();
      expect(overview.match(/^\w+(?= .* 3 of 3 on best +nothing to do$)/gm)?.sort()).toEqual(["gateway", "shop"]);
      expect(overview).toMatch(/^render .* 2 of 2 on best +not selected$/m);
      expect(overview).not.toContain("ranks do not fit");
    }, PATIENTLY);
  });

  independentCase("says that a group with a driver's writable mount does not follow", async () => {
    const group = (name: string, config: string, meta = "") =>
      `group "${name}" {\ncount = 3\n${meta}\ntask "main" {\ndriver = "docker"\nconfig {\nimage = "none"\n${config}\n}\n}\n}`;
    const readOnlyMount = 'mount {\nsource = "a"\ntarget = "/a"\nreadonly = true\n}';
    const groups = [
      group("bind", 'volumes = ["/srv/data:/data"]'),
      group("named", 'mount {\nsource = "data"\ntarget = "/data"\n}'),
      group("config", `volumes = ["local/app.conf:/etc/app.conf"]\n${readOnlyMount}`),
      group("accepted", 'volumes = ["/srv/data:/data"]', 'meta { ibrl_leave_data = "true" }'),
    ];
    // No client has the driver, and a deployment that cannot end would be the first obstacle of every group.
    const unplaced = 'datacenters = ["nowhere"]\nupdate { max_parallel = 0 }';
    await lab.jobs.runJob("mounts", [unplaced, FOLLOW, blocks, ...groups].join("\n"));
    const explained = JSON.parse(await explain("mounts --json")) as JobExplanation;
    await stopJobs(["mounts"]);
    expect(explained.groups.filter(({ follows }) => follows).map((one) => one.group)).toEqual(["config", "accepted"]);
  });
});

describe("requirementsByGroup", () => {
  const where = (LTarget: string, Operand: string, RTarget = "") => ({ Constraints: [{ LTarget, Operand, RTarget }] });
  const CASES = [
    where("${node.class}", "!=", "archive"),
    where("${node.class}", "is_set"),
    where("${node.unique.name}", "regexp", "^host-[25]\\b"),
    where("${meta.mount}", "=", "/srv"),
    where("${meta.disks}", "!=", "hdd"),
    where("${meta.disks}", "is_not_set"),
    where("${meta.disks}", "set_contains", "tape,hdd"),
    where("${meta.disks}", "set_contains_any", "ssd, tape"),
    where("${meta.disks}", "set_contains_any", "nvme+ssd"),
    where("${attr.kernel.name}", "=", "linux"),
    { Volumes: { data: { Name: "data", Type: "host", Source: "cache", ReadOnly: true } } },
    { Tasks: [{ Name: "main", Driver: "java", Config: {} }] },
  ];

  independentCase("gives filters that match the clients on which Nomad's scheduler can place the group", async () => {
    const { server } = lab.jobs;
    for (const fields of CASES) {
      const Tasks = [{ Name: "main", Driver: "raw_exec", Config: {}, Resources: { CPU: 10, MemoryMB: 16 } }];
      const group = { Name: "main", Count: CLIENTS.length, Tasks, ...fields };
      const Job = { ID: "plan", NodePool: "all", Constraints: [{ Operand: "distinct_hosts" }], TaskGroups: [group] };
      const response = await server.request("/v1/job/plan/plan", { method: "PUT", body: JSON.stringify({ Job }) });
      const { FailedTGAllocs } = (await response.json()) as {
        FailedTGAllocs?: { main: { CoalescedFailures: number } };
      };
      const placed = CLIENTS.length - (FailedTGAllocs ? FailedTGAllocs.main.CoalescedFailures + 1 : 0);
      const filters =
        requirementsByGroup(Job)
          .get("main")
          ?.map(({ filter }) => `not (${filter})`) ?? [];
      const excluded = new Set<string>();
      for (const filter of filters)
        for (const { ID } of await server.getJson<{ ID: string }[]>(`/v1/nodes?filter=${encodeURIComponent(filter)}`))
          excluded.add(ID);
      expect({ fields, allowed: CLIENTS.length - excluded.size }).toEqual({ fields, allowed: placed });
    }
  });
});

describe("a job with Consul Connect", () => {
  independentCase("starts on the nodes with the best rank, with its proxies in Consul's mesh", async () => {
    await submit("checkout", blocks);
    expect((await hostsOf("checkout")).join(" ")).toMatch(/^(host-[126] ){2}host-6$/);
    expect(await lab.jobs.leader.agent.getJson("/v1/health/connect/checkout")).toHaveLength(3);
  });

  independentCase("is explained without the constraints that Nomad adds, and follows the ranks", async () => {
    const text = await explain("checkout");
    expect(text).not.toContain("constraint");
    await cure("checkout", text);
    await eventually(
      async () => expect((await hostsOf("checkout")).join(" ")).toMatch(/^(host-[12] ?){3}$/),
      PATIENTLY,
    );
    expect(JSON.stringify((await lab.jobs.ledger()).actions)).toContain("job checkout,");
    expect(await explain("checkout")).toContain("3 of 3 allocations on the best nodes");
  });
});

describe("a dozen shapes of job files", () => {
  async function deploy(release: number): Promise<void> {
    for (const [name, shape] of Object.entries(SERVICES))
      await lab.jobs.runJob(name, serviceJob(shape, blocks, release));
  }

  /** Runs `nomad job COMMAND` for each service. Nomad refuses some commands until a deployment has ended. */
  async function forEachService(command: string, argsOf: (shape: JobFile) => string[]): Promise<void> {
    for (const [name, shape] of Object.entries(SERVICES)) {
      const args = ["job", command, "-detach", `-namespace=${shape.namespace ?? "default"}`, name, ...argsOf(shape)];
      await eventually(() => lab.jobs.nomad(args), { timeoutMs: 60_000, everyMs: 2_000 });
    }
  }

  /** Waits until each service is healthy with `extra` more allocations than its file has, and returns the nodes of each. */
  async function healthyNodes(extra = 0): Promise<Record<string, string[]>> {
    const nodes: Record<string, string[]> = {};
    for (const [name, { counts, namespace }] of Object.entries(SERVICES)) {
      const total = counts.reduce((sum, count) => sum + count, extra);
      nodes[name] = (await lab.jobs.healthy(name, total, namespace)).map(({ NodeName }) => NodeName);
    }
    return nodes;
  }

  async function expectOnCheapest(extra = 0): Promise<void> {
    const { distinct = [], ...others } = await healthyNodes(extra);
    expect(new Set(distinct).size).toBe(3 + extra);
    expect(new Set(others["plain"]).size).toBeGreaterThan(1);
    expect(Object.entries(others).filter(([, nodes]) => nodes.some((node) => !CHEAPEST.includes(node)))).toEqual([]);
  }

  step("start on the cheapest clients", async () => {
    await stopJobs(Object.keys(JOBS));
    await lab.jobs.nomad(["namespace", "apply", "shop"]);
    await deploy(0);
    for (const [name, { lines, launch }] of Object.entries(BATCHES)) {
      await lab.jobs.runJob(name, `type = "batch"\n${lines}\n${blocks}\ngroup "g0" {\n${taskBlock(["/bin/true"])}\n}`);
      if (launch !== undefined) await lab.jobs.nomad(["job", ...launch, "-detach", name]);
      await eventually(async () => (await lab.jobs.allocations(name))[0]?.ClientStatus === "complete", PATIENTLY);
      expect(CHEAPEST).toContain((await lab.jobs.allocations(name)).map(({ NodeName }) => NodeName).join());
    }
    await expectOnCheapest();
  });

  independentCase("are explained", async () => {
    const text = await explain("distinct");
    expect(text).toContain(`2 of 3 allocations on the best nodes by policy ${POLICY}`);
    expect(text).toMatch(/host-[345] is worse than host-1, host-2 \(rank 1\): price .* instead of/);
    expect(await explain("plain")).toContain("ibrl_follow_ranks");
    expect(await explain("periodic")).toContain("This job launches child jobs");
    const { groups } = JSON.parse(await explain("api --namespace=shop --json")) as JobExplanation;
    expect(groups).toMatchObject([{ copies: [{ rank: 1 }, { rank: 1 }, { rank: 1 }] }]);
  });

  independentCase("stay there through a redeploy, scaling and a revert", async () => {
    await deploy(1);
    await expectOnCheapest();
    await forEachService("scale", ({ counts: [count = 0] }) => ["g0", String(count + 1)]);
    await expectOnCheapest(1);
    await forEachService("revert", () => ["0"]);
    await expectOnCheapest();
  });

  independentCase("leave a drained client, and a single allocation takes the other cheap one", async () => {
    const drain = (...flags: string[]) =>
      lab.jobs.nomad(["node", "drain", "-self", "-yes", ...flags], lab.jobs.host("host-2"));
    await drain("-enable", "-detach");
    try {
      await eventually(
        async () => expect(Object.values(await healthyNodes()).flat()).not.toContain("host-2"),
        PATIENTLY,
      );
      expect(await healthyNodes()).toMatchObject({ single: ["host-1"], template: ["host-1"], port: ["host-1"] });
    } finally {
      await drain("-disable");
    }
  });
});

describe("a following job that may leave the workers", () => {
  const COUNT = 4;
  const healthyOn = async (job: string) =>
    (await lab.jobs.live(job)).filter(({ DeploymentStatus }) => DeploymentStatus?.Healthy).map((one) => one.NodeName);

  /** Nomad drops a constraint in place, so only IBRL then moves the allocations. */
  async function startOnWorkers(job: string): Promise<void> {
    const group = `group "main" {\ncount = ${COUNT}\n${taskBlock(["/bin/sleep", "86400"])}\n}`;
    await lab.shell("hypercore cluster pause --for 20m");
    for (const rule of [constraint("node.class", "=", "worker"), ""]) {
      await lab.jobs.runJob(job, [rule, FOLLOW, blocks, group].join("\n"));
      await lab.jobs.healthy(job, COUNT);
    }
    expect((await healthyOn(job)).filter((node) => CHEAPEST.includes(node))).toEqual([]);
    await lab.shell("hypercore cluster resume");
  }

  step("finds the ranks as they were before the drain", async () => {
    await stopJobs(Object.keys(SERVICES));
    await expectRanks(RANKS_BY_PRICE);
  });

  independentCase(
    "loses nothing if a leader of the last release takes over during a move, and hands back",
    async () => {
      await lab.startController(released);
      await startOnWorkers("relay");
      let fewestHealthy = COUNT;
      const untilStops = (stops: number) =>
        eventually(
          async () => {
            fewestHealthy = Math.min(fewestHealthy, (await healthyOn("relay")).length);
            expect(await lab.jobs.allocations("relay")).toHaveLength(COUNT + stops);
          },
          { ...PATIENTLY, everyMs: 500 },
        );
      await untilStops(1);
      await lab.stopOldestController();
      await untilStops(2);
      await lab.startController();
      await lab.stopOldestController();
      await untilStops(COUNT);
      expect((await lab.jobs.healthy("relay", COUNT)).filter((one) => !CHEAPEST.includes(one.NodeName))).toEqual([]);
      expect(fewestHealthy).toBe(COUNT - 1);
      expect(await lab.jobs.allocations("relay")).toHaveLength(2 * COUNT);
    },
  );

  independentCase("pauses its moves after a failed start, and that client loses its rank", async () => {
    // As on a full disk, Nomad cannot create an allocation's directory.
    const directory = join(lab.jobs.host("host-2").nomad!.dataFolder, "alloc");
    await stopJobs(["relay"]);
    await lab.shell(`chattr +i ${directory}`);
    try {
      await startOnWorkers("unlucky");
      await eventually(async () => expect((await lab.jobs.ledger()).lastFailure?.jobId).toBe("unlucky"), PATIENTLY);
      await eventually(async () => {
        const text = await explain("unlucky");
        expect(text).toMatch(/1 allocation is missing\. Allocation \w+ failed on host-2/);
        expect(text).toContain("Moves to better-ranked nodes are paused");
      }, PATIENTLY);
      // One failed start could be the job's fault. The leader blames the client once a second job fails there too.
      const onBoth = `${onlyOn(CHEAPEST.map((name) => lab.jobs.host(name)))}\nconstraint { distinct_hosts = true }`;
      await lab.jobs.runJob(
        "bystander",
        `${onBoth}\ngroup "main" {\ncount = 2\n${taskBlock(["/bin/sleep", "86400"])}\n}`,
      );
      await expectRanks(ranksByHost(1, 5, "any", "any", "any", "any"));
      await eventually(async () => expect(await healthyOn("unlucky")).toHaveLength(COUNT), PATIENTLY);
      const { actions, lastFailure } = await lab.jobs.ledger();
      const isDuringPause = (atMs: number) => atMs > lastFailure!.atMs && atMs < lastFailure!.atMs + PAUSE_MS;
      expect(actions.filter(({ atMs }) => isDuringPause(atMs))).toEqual([]);
      expect((await lab.shell("hypercore cluster explain")).stderr).toContain("failed to start on host-2");
    } finally {
      await lab.shell(`chattr -i ${directory}`);
    }
  });
});
