/**
 * Tests the Nomad client against a real Nomad with mutual TLS and ACLs: access, error messages, and the shipped ACL
 * policies. Values that a token may not read must be unknown, not zero.
 */
import { execFile } from "node:child_process";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { hostname } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { findBinary } from "../../src/dev/binaries/binaries.js";
import { NomadAgent } from "../../src/dev/agents/nomad-agent.js";
import { defaultAddressing, type NodeEndpoints, type PortSet, reservePorts } from "../../src/dev/ports.js";
import { waitFor } from "../../src/dev/agents/readiness.js";
import { RunFolder } from "../../src/dev/run-folder.js";
import { withoutClusterVariables } from "../../src/dev/local-cluster.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { AgentHttp } from "../../src/agents/http.js";
import { connectNomad } from "../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";
import { toNodeMeta } from "../../src/sidecar/publish/node-metadata.js";
import { preferringNewerNomad } from "../harness/job-lab.js";
import { nomadTls } from "../harness/nomad-tls.js";
import { NomadError } from "../../src/agents/nomad/api.js";
import { stopTimeoutFields } from "../../src/features/pinned-workloads/job/client-stops.js";
import { type LocalNomadReadings, readLocalNomad } from "../../src/sidecar/measure/local-nomad.js";
import { workloadsOf } from "../../src/sidecar/measure/workloads.js";
import { nomadJob } from "../harness/nomad-job.js";

const START_TIMEOUT_MS = 600_000; // The program may have to be built first.
const WAIT_TIMEOUT_MS = 60_000;
const quiet = { note: () => {}, step: () => ({ update: () => {}, done: () => {}, fail: () => {} }) };
const RULES_WITHOUT_JOBS = 'agent { policy = "read" }\nnode { policy = "read" }\n';
const RULES_WITH_JOBS = `${RULES_WITHOUT_JOBS}namespace "*" { policy = "read" }\n`;
const JOB = `job "sleeper" {
  type = "batch"
  group "sleepers" {
    task "sleep" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["600"]
      }
    }
  }
}`;
const MOVABLE_JOB = `job "mover" {
  meta { ibrl_leave_bad_hosts = "true" }
  group "web" {
    update { min_healthy_time = "100ms" }
    scaling { max = 1 }
    count = 1
    task "sleep" {
      driver = "raw_exec"
      config {
        command = "sleep"
        args    = ["600"]
      }
    }
  }
}`;

let run: RunFolder;
let ports: PortSet;
let agent: NomadAgent;
let binary: string;
let tls: Record<string, string>;
let managementToken: string;

beforeAll(async () => {
  binary = (await findBinary("nomad", { env: await preferringNewerNomad(), progress: quiet })).path;
  ports = await reservePorts(1, defaultAddressing(), 5);
  run = RunFolder.create("hypercore-nomad-secured");
  const { address, ports: own } = ports.endpoints[0] as NodeEndpoints;
  const folder = join(run.path, "node-1");
  await mkdir(folder);
  const { config, env } = await nomadTls(binary, folder, [address]);
  tls = { NOMAD_ADDR: `https://${address}:${String(own.nomadHttp)}`, ...env };
  agent = new NomadAgent({
    nodeName: "node-1",
    address,
    ports: own,
    bootstrapExpect: 1,
    client: true,
    serverSerf: [],
    serverRpc: [`${address}:${String(own.nomadRpc)}`],
    // Nothing listens there, so this Nomad runs without Consul.
    consul: { address: `${address}:${String(own.consulHttp)}` },
    datacenter: "dc1",
    binary,
    folder,
    host: { run, env: withoutClusterVariables(process.env) },
    extraConfig: { acl: { enabled: true }, tls: config },
  });
  await agent.start();
  managementToken = await waitFor("ACLs", async () => secretOf(await nomad({}, "acl", "bootstrap", "-json")), {
    timeoutMs: WAIT_TIMEOUT_MS,
  });
  // Nomad 1.11 refuses a client until its keyring is ready, and the client then waits up to 30 s before it tries again.
  const management = { NOMAD_TOKEN: managementToken };
  await waitFor("the node", async () => (await read(management)).node.value, { timeoutMs: WAIT_TIMEOUT_MS });
}, START_TIMEOUT_MS);

afterAll(async () => {
  await agent?.stop();
  await run?.remove();
  ports?.release();
}, WAIT_TIMEOUT_MS);

/** Runs Nomad's own CLI with the same environment variables as our client. */
async function nomad(env: Record<string, string>, ...args: string[]): Promise<string> {
  const all = { ...withoutClusterVariables(process.env), ...tls, ...env };
  return (await promisify(execFile)(binary, args, { env: all })).stdout;
}

function secretOf(json: string): string {
  return (JSON.parse(json) as { SecretID: string }).SecretID;
}

async function tokenFor(policy: string, rules: string): Promise<string> {
  const file = join(run.path, `${policy}.hcl`);
  await writeFile(file, rules);
  const env = { NOMAD_TOKEN: managementToken };
  await nomad(env, "acl", "policy", "apply", policy, file);
  return secretOf(await nomad(env, "acl", "token", "create", "-json", `-policy=${policy}`));
}

/** Closes its connections, because tests poll with it and Nomad accepts only 100 from one address. */
async function read(env: Record<string, string>): Promise<LocalNomadReadings> {
  const settings = nomadSettingsFrom({ ...tls, ...env });
  const http = new AgentHttp({ agent: "Nomad", ErrorType: NomadError, ...settings });
  try {
    return await readLocalNomad(connectNomad(settings, { http }), { hostname: hostname() });
  } finally {
    http.close();
  }
}

async function failure(env: Record<string, string | undefined>): Promise<NomadError> {
  const client = connectNomad(nomadSettingsFrom({ ...tls, ...env }));
  const error = await client.self().catch((e: unknown) => e);
  expect(error).toBeInstanceOf(NomadError);
  return error as NomadError;
}

test("connectNomad: without a token, the error names the missing permission", async () => {
  const { code, fields } = await failure({});
  expect([code, fields.permission]).toEqual(["permission", "agent:read"]);
});

test("connectNomad: an unknown token is refused, and the error does not contain it", async () => {
  const token = "5ec2e700-0000-4000-8000-000000000000";
  const { code, message } = await failure({ NOMAD_TOKEN: token });
  expect([code, message.includes(token)]).toEqual(["permission", false]);
});

test.each([
  ["a certificate for another name", { NOMAD_TLS_SERVER_NAME: "server.elsewhere.nomad" }],
  ["an authority that is not ours", { NOMAD_CACERT: undefined }],
  ["no client certificate", { NOMAD_CLIENT_CERT: undefined, NOMAD_CLIENT_KEY: undefined }],
])("connectNomad: with %s, Nomad is unreachable but not absent", async (_, env) => {
  const { code, absent } = await failure(env);
  expect([code, absent]).toEqual(["unreachable", false]);
});

test("connectNomad: NOMAD_SKIP_VERIFY accepts a certificate for another name", async () => {
  const env = {
    NOMAD_TLS_SERVER_NAME: "server.elsewhere.nomad",
    NOMAD_SKIP_VERIFY: "true",
    NOMAD_TOKEN: managementToken,
  };
  expect((await read(env)).node.value?.name).toBe("node-1");
});

test(
  "readLocalNomad: existing workloads are unknown without read-job, and listed with it",
  async () => {
    const narrow = { NOMAD_TOKEN: await tokenFor("narrow", RULES_WITHOUT_JOBS) };
    const full = { NOMAD_TOKEN: await tokenFor("full", RULES_WITH_JOBS) };
    expect(workloadsOf((await read(narrow)).allocations)).toEqual({ value: [] });

    const file = join(run.path, "sleeper.hcl");
    await writeFile(file, JOB);
    const management = { NOMAD_TOKEN: managementToken };
    // The node may still be fingerprinting raw_exec. The evaluation then blocks, so the command must not wait for it.
    await nomad(management, "job", "run", "-detach", file);
    await waitFor(
      "running",
      async () => {
        const { value } = workloadsOf((await read(full)).allocations);
        return value?.some(({ status }) => status === "running") ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );

    const hidden = await read(narrow);
    expect(hidden.node.value?.drivers.get("raw_exec")).toEqual({ detected: true, healthy: true });
    expect(hidden.allocations.reason).toBe("nomad-allocations-hidden");

    await nomad(management, "job", "stop", "-purge", "-detach", "sleeper");
    // Wait until the client has collected the allocation, so that none of Nomad's mounts stays in our directory.
    await waitFor(
      "nothing hidden",
      async () => {
        await nomad(management, "system", "gc");
        return (await read(narrow)).allocations.value?.length === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS, everyMs: 1_000 },
    );
  },
  2 * WAIT_TIMEOUT_MS,
);

test(
  "nomad-metadata.hcl: grants the node:write that node metadata needs and the sidecar's ACL policy lacks",
  async () => {
    const shipped = async (name: string) => readFile(join(projectRoot(), "nomad/acl", name), "utf8");
    const [sidecar, metadata] = [await shipped("nomad-sidecar.hcl"), await shipped("nomad-metadata.hcl")];
    const tokens = [await tokenFor("sidecar", sidecar), await tokenFor("sidecar-metadata", metadata)];
    const [refused, allowed] = tokens.map((token) => connectNomad(nomadSettingsFrom({ ...tls, NOMAD_TOKEN: token })));
    const local = await read({ NOMAD_TOKEN: tokens[0] ?? "" });
    const id = local.node.value?.id ?? "";
    const meta = toNodeMeta({ latency: { us: 1_234, source: "measured" } });
    await expect(refused?.setNodeMeta(id, meta)).rejects.toMatchObject({
      code: "permission",
      fields: { permission: "node:write" },
    });
    await allowed?.setNodeMeta(id, meta);
    // Some Nomad versions return null for a removed key.
    const dynamic = async () => {
      const { Dynamic } = JSON.parse(
        await nomad({ NOMAD_TOKEN: managementToken }, "node", "meta", "read", "-json", `-node-id=${id}`),
      ) as { Dynamic: Record<string, string | null> };
      return Object.fromEntries(Object.entries(Dynamic).filter(([, value]) => value !== null));
    };
    expect(await dynamic()).toEqual({ "unique.ibrl.latency_ms": "1.234" });
    await allowed?.setNodeMeta(id, toNodeMeta(undefined));
    expect(await dynamic()).toEqual({});
  },
  2 * WAIT_TIMEOUT_MS,
);

test(
  "mayListAllJobs: needs a rule for every namespace if the sidecar's own token sees none",
  async () => {
    const sidecarToken = await tokenFor("nodes-only", 'node { policy = "read" }');
    const nomadOfSidecar = connectNomad(nomadSettingsFrom({ ...tls, NOMAD_TOKEN: sidecarToken }));
    const create = ["acl", "token", "create", "-json", "-policy=never-written"];
    const callers = [
      secretOf(await nomad({ NOMAD_TOKEN: managementToken }, ...create)),
      await tokenFor("one-namespace", 'namespace "default" { capabilities = ["list-jobs"] }'),
      await tokenFor("all-namespaces", 'namespace "*" { capabilities = ["list-jobs"] }'),
    ];
    const admitted = await Promise.all(callers.map((token) => nomadOfSidecar.mayListAllJobs(token)));
    expect(admitted).toEqual([false, false, true]);
  },
  WAIT_TIMEOUT_MS,
);

test(
  "nomad-placer.hcl: allows planning, registering, watching and stopping jobs in its namespace, and in no other",
  async () => {
    const management = { NOMAD_TOKEN: managementToken };
    await nomad(management, "namespace", "apply", "apps");
    const rules = (await readFile(join(projectRoot(), "nomad/acl/nomad-placer.hcl"), "utf8")).replace(
      'namespace "default"',
      'namespace "apps"',
    );
    const env = { ...tls, NOMAD_TOKEN: await tokenFor("placer", rules), NOMAD_REGION: "global" };
    const [apps, elsewhere] = ["apps", "default"].map((name) =>
      connectNomad(nomadSettingsFrom({ ...env, NOMAD_NAMESPACE: name })),
    );
    const clause = stopTimeoutFields((await apps?.serverVersions()) ?? [], 30_000);
    expect(clause).toBeDefined();
    const job = nomadJob("ibrl-secured", ["/bin/sh", "-c", "echo said; sleep 600"], {
      group: { Name: "work", ...clause },
      task: { Name: "main" },
    });
    await expect(elsewhere?.register(job, 0)).rejects.toMatchObject({
      code: "permission",
      fields: { permission: "namespace:submit-job" },
    });
    await expect(elsewhere?.plan(job)).rejects.toMatchObject({ code: "permission" });
    // The caller's token decides who may store a policy, whatever the sidecar's own token allows.
    const { signal } = new AbortController();
    const reader = await tokenFor("full", RULES_WITH_JOBS);
    const maySubmit = (drivers: string[]) =>
      Promise.all([env.NOMAD_TOKEN, reader].map(async (token) => apps?.maySubmit(token, drivers, signal)));
    expect(await maySubmit([])).toEqual([true, false]);
    // Nomad checks a namespace's forbidden drivers before it checks the permission.
    const forbid = async (drivers: string[]) => {
      const file = join(run.path, "apps.hcl");
      await writeFile(file, `name = "apps"\ncapabilities {\n  disabled_task_drivers = ${JSON.stringify(drivers)}\n}\n`);
      await nomad(management, "namespace", "apply", file);
    };
    await forbid(["raw_exec", "docker"]);
    expect(await maySubmit(["docker", "exec"])).toEqual([true, false]);
    await expect(maySubmit(["docker"])).rejects.toThrow("--job-drivers");
    await forbid([]);

    expect((await apps?.plan(job))?.problems).toEqual([]);
    const index = await apps?.register(job, 0);
    // Registration is a check-and-set on the job's modify index.
    await expect(apps?.register(job, 0)).rejects.toMatchObject({ code: "conflict" });
    expect(await apps?.job("ibrl-secured")).toMatchObject({ modifyIndex: index, stopped: false });
    expect((await apps?.jobs("ibrl-"))?.value).toMatchObject([{ id: "ibrl-secured" }]);
    await expect(elsewhere?.job("ibrl-secured")).rejects.toMatchObject({ code: "permission" });
    const [allocation] = await waitFor(
      "running",
      async () => {
        const { value: allocations = [] } = (await apps?.jobAllocations("ibrl-secured")) ?? {};
        return allocations[0]?.clientStatus === "running" ? allocations : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    // Failover makes these two calls about a dead node.
    expect(await apps?.stopsOnClient(allocation?.nodeId ?? "")).toEqual({
      newestAtMs: allocation?.createdAtMs,
      timesMs: [30_000],
    });
    expect(await apps?.node(allocation?.nodeId ?? "")).toMatchObject({
      status: "ready",
      eligible: true,
      statusChangedAtMs: expect.any(Number) as number,
    });
    await waitFor(
      "its words",
      async () => {
        let said = "";
        for await (const chunk of (await apps?.logs({
          allocationId: allocation?.id ?? "",
          task: "main",
          stream: "stdout",
          follow: false,
        })) ?? [])
          said += Buffer.from(chunk).toString();
        return said === "said\n" ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    await apps?.stop("ibrl-secured", { purge: true });
    expect(await apps?.job("ibrl-secured")).toBeNull();
    await waitFor(
      "its task ended",
      async () => {
        await nomad(management, "system", "gc");
        return (await apps?.jobAllocations("ibrl-secured"))?.value.length === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS, everyMs: 500 },
    );
  },
  2 * WAIT_TIMEOUT_MS,
);

test(
  "nomad-eligibility.hcl: grants changing a client's eligibility and stopping an allocation",
  async () => {
    const management = { NOMAD_TOKEN: managementToken };
    const shipped = async (name: string) => readFile(join(projectRoot(), `nomad/acl/nomad-${name}.hcl`), "utf8");
    const placerToken = await tokenFor("shipped-placer", await shipped("placer"));
    await tokenFor("eligibility", await shipped("eligibility"));
    const policies = ["-policy=shipped-placer", "-policy=eligibility"];
    const token = secretOf(await nomad(management, "acl", "token", "create", "-json", ...policies));
    const connect = (NOMAD_TOKEN: string) => connectNomad(nomadSettingsFrom({ ...tls, NOMAD_TOKEN })).steering;
    const [placer, calls] = [connect(placerToken), connect(token)];
    const file = join(run.path, "mover.hcl");
    await writeFile(file, MOVABLE_JOB);
    await nomad(management, "job", "run", "-detach", file);
    const name = { namespace: "default", jobId: "mover" };
    expect(await calls.movableJobs({ withLeaving: true })).toEqual([expect.objectContaining(name)]);
    const { id, clientId } = await waitFor(
      "a healthy allocation",
      async () => (await calls.allocations(name)).find(({ isLive, wasHealthy }) => isLive && wasHealthy),
      { timeoutMs: WAIT_TIMEOUT_MS },
    );
    const job = await calls.job(name);
    expect([job.groups.get("web")?.count, await calls.planExtraAllocation(job, "web")]).toEqual([1, []]);

    const before = await calls.client(clientId);
    await expect(placer.setEligible(clientId, false)).rejects.toMatchObject({ fields: { permission: "node:write" } });
    // The second call must add no node event.
    for (const isEligible of [false, false]) await calls.setEligible(clientId, isEligible);
    expect(await calls.clients()).toEqual([
      { id: clientId, isReady: true, isEligible: false, pool: "default", datacenter: "dc1" },
    ]);
    expect(await calls.planExtraAllocation(job, "web")).toHaveLength(1);
    await expect(placer.stopAllocation("default", id)).rejects.toMatchObject({ code: "permission" });
    await calls.stopAllocation("default", id);
    expect(await calls.allocations(name)).toMatchObject([{ id, isLive: false }]);
    await nomad(management, "job", "stop", "-purge", "-detach", "mover");
    await calls.setEligible(clientId, true);
    const { changes, lastDrain } = await calls.client(clientId);
    const since = changes.filter(({ index }) => index > before.index);
    expect(since.map(({ isEligible }) => isEligible)).toEqual([false, true]);
    expect(since[0]?.atMs).toBeGreaterThan(Date.now() - 10 * WAIT_TIMEOUT_MS);

    await nomad(management, "node", "drain", "-enable", "-yes", "-detach", clientId);
    expect([lastDrain, (await calls.client(clientId)).lastDrain]).toEqual(["", expect.stringMatching(/^\d{4}-/)]);
    await nomad(management, "node", "drain", "-disable", "-yes", clientId);
    await waitFor(
      "its task ended",
      async () => {
        await nomad(management, "system", "gc");
        return (await read({ NOMAD_TOKEN: placerToken })).allocations.value?.length === 0 ? true : undefined;
      },
      { timeoutMs: WAIT_TIMEOUT_MS, everyMs: 500 },
    );
  },
  2 * WAIT_TIMEOUT_MS,
);
