/**
 * Tests on Nomad 1.11.3 that `cluster explain` finds the jobs whose class or pool defeats the ranks, and that the
 * commands which it prints cure them, also with Consul Connect. The tests build on each other.
 */
import type { JobExplanation } from "../../src/features/steering/explain/job-explanation.js";
import { requirementsByGroup } from "../../src/agents/nomad/node-filters.js";
import { eventually } from "../harness/cluster.js";
import { whyNoNewerNomad } from "../harness/job-lab.js";
import { whyNoLab } from "../harness/lab.js";
import { missing } from "../harness/needs.js";
import { PricedLab } from "../harness/priced-lab.js";
import { scenario } from "../harness/scenario.js";
import { ANY_CNI_VERSION, onlyOn, PATIENTLY, taskBlock } from "../harness/zoned-lab.js";

const STEP_MS = 600_000;
const whyNot = whyNoLab ?? whyNoNewerNomad ?? missing("/usr/lib/cni/bridge");

const POLICY = "cost-optimized";
const CLIENTS = [
  { price: 0.02, client: { node_class: "archive", meta: { disks: "hdd, tape" } } },
  { price: 0.02, client: { node_class: "archive", meta: { disks: "hdd", mount: "/srv" } } },
  { price: 0.09, client: { node_class: "worker", meta: { disks: "ssd,hdd" } } },
  { price: 0.09, client: { node_class: "worker", host_volume: [{ cache: [{ path: "/tmp", read_only: true }] }] } },
  { price: 0.15, client: { node_class: "worker", meta: { disks: "nvme+ssd" } } },
  { price: 0.32, client: { node_pool: "branch" } },
];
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
  lab = await PricedLab.start(CLIENTS, `--nomad-policies=${POLICY},*`, "--nomad-follow-after=10s");
  // Among nodes with the same penalty, Nomad prefers the fullest, which are the dearest here.
  const filler = taskBlock(["/bin/sleep", "86400"], { cpu: 2_000 });
  const dearest = onlyOn(["host-5", "host-6"].map((name) => lab.jobs.host(name)));
  await lab.jobs.runJob("filler", `type = "system"\nnode_pool = "all"\n${dearest}\ngroup "main" {\n${filler}\n}`);
  await eventually(async () => expect(await lab.ranks(POLICY)).toBe("113341"), PATIENTLY);
  blocks = (await lab.shell(`hypercore policy render ${POLICY} --no-spread`)).stdout;
  for (const name of ["render", "gateway"] as const) await submit(name, blocks);
  await submit("shop", blocks, { canary: 1 });
}, STEP_MS);
afterAll(() => lab?.end(), 120_000);

describe("cluster explain", () => {
  const { step, independentCase } = scenario(whyNot, STEP_MS);

  independentCase("lists the jobs with the affinities, and says which of them the ranks do not fit", async () => {
    expect(await hostsOf("render")).toContain("host-5");
    expect(await hostsOf("gateway")).toContain("host-6");
    await hostsOf("shop");
    const overview = await explain();
    expect(overview).toMatch(/^gateway .* [0-2] of 3 on best +blocked: ranks do not fit$/m);
    expect(overview).toMatch(/^render .* [01] of 2 on best +not selected$/m);
    expect(overview).toMatch(/^shop .* 3 of 3 on best +nothing to do$/m);
    expect(overview).toMatch(/^ranks do not fit: gateway and render\n.*The job may use all node pools/m);
    expect(overview).not.toContain("filler");
  });

  step("cures a job whose class excludes the best nodes", async () => {
    const text = await explain("render");
    expect(text).toMatch(/host-5 is worse than host-3, host-4 \(rank 3\): price \$0\.15\S* instead of \$0\.09/);
    await cure("render", text);
    expect(await hostsOf("render")).toEqual(["host-3", "host-4"]);
    expect(await explain("render")).toMatch(
      /^Job render, group main: 2 of 2 allocations on the best nodes(?!.*policy put)/s,
    );
  });

  step("cures a job in all pools, whose copies then follow", async () => {
    const text = await explain("gateway");
    expect(text).toMatch(/host-6 is worse than host-1, host-2 \(rank 1\): price \$0\.32\S* instead of \$0\.02/);
    await cure("gateway", text);
    await eventually(async () => expect((await hostsOf("gateway")).join(" ")).toMatch(/^(host-[12] ?){3}$/), PATIENTLY);
    expect(await explain("gateway")).toMatch(
      /^Job gateway, group main: 3 of 3 allocations on the best nodes(?!.*policy put)/s,
    );
  });

  step("names a waiting canary, and a constraint that it cannot judge", async () => {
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
});

describe("requirementsByGroup", () => {
  const { independentCase } = scenario(whyNot, STEP_MS);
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
  const { step } = scenario(whyNot, STEP_MS);

  step("starts on the nodes with the best rank, with its proxies in Consul's mesh", async () => {
    await submit("checkout", blocks);
    expect((await hostsOf("checkout")).join(" ")).toMatch(/^(host-[126] ){2}host-6$/);
    expect(await lab.jobs.leader.agent.getJson("/v1/health/connect/checkout")).toHaveLength(3);
  });

  step("is explained without the constraints that Nomad adds, and follows the ranks", async () => {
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
