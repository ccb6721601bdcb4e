/**
 * Tests problems that keep a node out of its cluster. The sidecar reports the cause and the fix in its status line, or
 * repairs the problem within a minute if it needs no operator.
 */
import { randomUUID } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually } from "../harness/cluster.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { testUnless } from "../harness/needs.js";
import { sidecarCheck } from "../harness/observe.js";

const test = testUnless(whyNoLab);
const WITHIN = { timeoutMs: 150_000, everyMs: 1_000 };
const TEST_TIMEOUT_MS = 300_000;
const MANAGEMENT_TOKEN = "5d4a0a7e-93b1-4c1f-8a2b-0c6f3f1d2e7a";
const METRICS = ["cluster", "metrics"];
const ACL_TOKEN_URL = "http://127.0.0.1:8500/v1/acl/token";

let lab: Lab;
let one: Host;
let two: Host;
let misnamed: Host;
let elsewhere: Host;

beforeAll(async () => {
  const acl = { enabled: true, default_policy: "allow", tokens: { initial_management: MANAGEMENT_TOKEN } };
  lab = await Lab.start(2, { spare: 2, consul: { acl } });
  [one, two, misnamed, elsewhere] = lab.hosts as [Host, Host, Host, Host];
}, 120_000);
afterAll(() => lab?.end(), 60_000);

const get = async (host: Host, url: string): Promise<string> => (await host.exec("curl", "-s", url)).stdout;
const firstLine = async (host: Host): Promise<string> =>
  (await host.run("cluster", "metrics", "--format", "table")).stdout.split("\n", 1)[0] ?? "";
const readyz = async (host: Host): Promise<object> =>
  JSON.parse(await get(host, "http://127.0.0.1:8001/readyz")) as object;

test(
  "unusable node name: is reported by the listing, by /readyz and in the log",
  async () => {
    misnamed.consul["node_name"] = "node x:1";
    await misnamed.agent.start();
    await misnamed.sidecar.start();
    const text = `This host is not in the cluster: the Consul agent's name "node x:1" cannot be used. Give the agent a node_name`;
    await eventually(async () => expect(await firstLine(misnamed)).toContain(text), WITHIN);
    expect(await readyz(misnamed)).toMatchObject({ ready: false, silent: [{ source: "this-host" }] });
    expect(misnamed.sidecar.tail(100)).toContain(JSON.stringify(text).slice(1, -1));
  },
  TEST_TIMEOUT_MS,
);

test(
  "sidecar: ignores CONSUL_DATACENTER, and publishes a beacon that is too large for user events",
  async () => {
    elsewhere.env["CONSUL_DATACENTER"] = "dc2";
    const name = "n".repeat(110);
    elsewhere.consul["node_name"] = name;
    elsewhere.flags = ["gpu-nvidia-a100", "zone-fra1-rack07", "ssd-nvme-4tb", "power-a"].map(
      (one) => `--capability=${one}`,
    );
    await elsewhere.agent.start();
    await elsewhere.sidecar.start();
    await eventually(async () => {
      const { stdout } = await one.run("cluster", "metrics", "--json");
      const { nodes } = JSON.parse(stdout) as { nodes: { node: string; trust: string; capabilities: string[] }[] };
      const found = nodes.find(({ node }) => node === name);
      expect(found).toMatchObject({ trust: "pinned", capabilities: expect.arrayContaining(["power-a"]) as string[] });
    }, WITHIN);
    expect(elsewhere.sidecar.tail(1_000).match(/too large for Consul's user events/g)).toHaveLength(1);
  },
  TEST_TIMEOUT_MS,
);

test(
  "state directory: a second sidecar on the same one does not start, and the first keeps running",
  async () => {
    const second = await two.run(
      "sidecar",
      `--state-dir=${two.sidecar.stateFolder}`,
      "--http-bind-addr=127.0.0.1:9001",
      "--grpc-bind-addr=127.0.0.1:9000",
      "--probe-bind-addr=off",
    );
    expect(second.code).not.toBe(0);
    expect(`${second.stdout}${second.stderr}`).toContain(`another sidecar uses ${two.sidecar.stateFolder}. Stop it`);
    expect(await readyz(two)).toMatchObject({ ready: true });
  },
  TEST_TIMEOUT_MS,
);

test(
  "reconciliation: rewrites a service and a node record that somebody changed",
  async () => {
    const service = "http://127.0.0.1:8500/v1/agent/service/ibrl-beacon";
    const record = `http://127.0.0.1:8500/v1/kv/ibrl/v1/nodes/${two.name}/state`;
    await eventually(async () => expect(await get(two, service)).toContain("ibrl-latency-us"), WITHIN);
    const body = JSON.stringify({ ID: "ibrl-beacon", Name: "ibrl-beacon", Meta: { by: "hand" } });
    await two.exec("curl", "-sf", "-X", "PUT", "-d", body, "http://127.0.0.1:8500/v1/agent/service/register");
    await two.exec("curl", "-sf", "-X", "PUT", "-d", "old", record);
    expect(await get(two, service)).not.toContain("ibrl-latency-us");
    await eventually(async () => expect(await get(two, service)).toContain("ibrl-latency-us"), WITHIN);
    await eventually(async () => expect(await get(two, `${record}?raw`)).toContain("sealed"), WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster links: has an ASCII heading for each direction in a terminal without UTF-8",
  async () => {
    two.env["LC_ALL"] = "C";
    await eventually(async () => {
      const { stdout } = await two.run("cluster", "links");
      expect(stdout).toMatch(/LOSS > +LOSS </);
      expect(Buffer.from(stdout).every((byte) => byte < 128)).toBe(true);
    }, WITHIN);
    delete two.env["LC_ALL"];
  },
  TEST_TIMEOUT_MS,
);

test(
  "Consul token: a replaced token survives an agent restart, and a token for the agent's old name is reported",
  async () => {
    const acl = async (path: string, body: object) => {
      const call = ["-X", "PUT", "-H", `X-Consul-Token: ${MANAGEMENT_TOKEN}`, "-d", JSON.stringify(body)];
      const { stdout } = await two.exec("curl", "-s", ...call, `http://127.0.0.1:8500/v1/acl/${path}`);
      return JSON.parse(stdout) as { AccessorID: string; SecretID: string };
    };
    const tokenFile = join(two.sidecar.stateFolder, "../token");
    const useNewToken = async () => {
      const { AccessorID, SecretID } = await acl("token", { Policies: [{ Name: "of-host-2" }] });
      writeFileSync(tokenFile, SecretID, { mode: 0o600 });
      return AccessorID;
    };
    const restartAgent = async () => {
      await two.agent.stop();
      await two.agent.start();
      await two.agent.waitReady();
    };
    const expectHealthy = async () => {
      expect(await readyz(two)).toMatchObject({ ready: true });
      expect(await sidecarCheck(one.agent, two.name)).toBe("passing");
    };
    const Rules = `agent_prefix "" { policy = "deny" } agent "${two.name}" { policy = "read" }`;
    await acl("policy", { Name: "of-host-2", Rules });
    const first = await useNewToken();
    two.env["CONSUL_HTTP_TOKEN_FILE"] = tokenFile;
    await two.sidecar.restart();
    await eventually(expectHealthy, WITHIN);
    // Only the sidecar that has a token keeps its reads private.
    expect(await get(two, "http://127.0.0.1:8001/list")).toContain("the request has no credential");
    expect(await get(one, "http://127.0.0.1:8001/list")).toContain('"states"');
    await useNewToken();
    await two.exec(
      "curl",
      "-sf",
      "-X",
      "DELETE",
      "-H",
      `X-Consul-Token: ${MANAGEMENT_TOKEN}`,
      `${ACL_TOKEN_URL}/${first}`,
    );
    await restartAgent();
    await eventually(expectHealthy, WITHIN);

    two.consul["node_name"] = "db-2";
    await restartAgent();
    await eventually(async () => expect(await firstLine(two)).toContain('lacks agent:read on "db-2"'), WITHIN);
    delete two.consul["node_name"];
    await restartAgent();
    await eventually(expectHealthy, WITHIN);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster metrics: writes all of 1,000 nodes with any names to a slow pipe, and ends quietly if the pipe closes",
  async () => {
    const nodes = Array.from({ length: 1_000 }, (_, i) => ({
      Node: {
        Verb: "set",
        Node: { ID: randomUUID(), Node: `db-${String(i)}`, Address: "192.0.2.1", Datacenter: "dc1" },
      },
    }));
    while (nodes.length > 0) {
      const body = JSON.stringify(nodes.splice(0, 64));
      expect(await one.exec("curl", "-sf", "-X", "PUT", "-d", body, "http://127.0.0.1:8500/v1/txn")).toMatchObject({
        code: 0,
      });
    }
    for (const Node of ["db 1:west", "db/2"]) {
      const body = JSON.stringify({ Datacenter: "dc1", Node, Address: "192.0.2.2" });
      const register = "http://127.0.0.1:8500/v1/catalog/register";
      expect(await one.exec("curl", "-sf", "-X", "PUT", "-d", body, register)).toMatchObject({ code: 0 });
      await eventually(async () => {
        const { nodes } = await one.json<{ nodes: unknown[] }>(...METRICS, "--node", Node);
        expect(nodes).toMatchObject([{ node: Node, trust: "no-sidecar" }]);
      }, WITHIN);
    }
    const piped = (into: string, ...flags: string[]) =>
      one.exec("sh", "-c", `"$@" | ${into}`, "sh", process.execPath, `${one.project}/bin/run.js`, ...METRICS, ...flags);
    await eventually(async () => {
      const { stdout, stderr } = await piped("(sleep 1; cat)", "--json");
      expect([(JSON.parse(stdout) as { nodes: unknown[] }).nodes.length > 1_000, stderr]).toEqual([true, ""]);
    }, WITHIN);
    expect(await piped("head -1")).toMatchObject({ code: 0, stderr: "" });
    const { stdout } = await piped("cat", "--json", "--filter=trust=pinned");
    expect((JSON.parse(stdout) as { nodes: { node: string }[] }).nodes.map(({ node }) => node)).toContain(two.name);
  },
  TEST_TIMEOUT_MS,
);
