/** Tests Spawn and Stop on a real Nomad, through the CLI, gRPC and HTTP. */
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { verifyRecord, STATE } from "../../src/beacon/records/envelope.js";
import { projectRoot } from "../../src/runtime/project-root.js";
import { decisionKey, verifyDecision } from "../../src/policy/decision/decision-document.js";
import { type SpawnRequest } from "../../src/features/pinned-workloads/api/workload-client.js";
import { connectNomad } from "../../src/agents/nomad/connect.js";
import { nomadSettingsFrom } from "../../src/agents/nomad/settings.js";
import { stopTimeoutFields } from "../../src/features/pinned-workloads/job/client-stops.js";
import { buildJob } from "../../src/features/pinned-workloads/job/job.js";
import { type JsonObject, loadTemplates } from "../../src/features/pinned-workloads/job/job-template.js";
import { parseImageReference } from "../../src/features/pinned-workloads/job/reference.js";
import { parseSpawnRequest } from "../../src/features/pinned-workloads/spawn-order.js";
import { eventually } from "../harness/cluster.js";
import { notRoot, testUnless } from "../harness/needs.js";
import { listedNode, sidecarOf } from "../harness/observe.js";
import {
  allocations,
  apiToken,
  CHEAPEST,
  cli,
  client,
  cluster,
  folder,
  jobs,
  jobVersions,
  node,
  node3NomadConfig,
  nomad,
  nomadIdOf,
  script,
  shell,
  SLEEP,
  spawn,
  TEST_TIMEOUT_MS,
  useWorkloadCluster,
} from "../harness/workload-cluster.js";

useWorkloadCluster();

async function post(index: number, path: string, body: object) {
  const answer = await fetch(`http://${node(index).sidecar?.httpAddr ?? ""}${path}`, {
    method: "POST",
    headers: { "content-type": "application/json", authorization: `Bearer ${apiToken(node(index))}` },
    body: JSON.stringify(body),
  });
  return {
    status: answer.status,
    body: (await answer.json()) as { response?: Record<string, unknown>; error?: string },
  };
}

test(
  "cluster spawn: runs a workload on the policy's best node, reachable at its URL and listed, until it is stopped",
  async () => {
    const web = script(
      'require("http").createServer((_, answer) => answer.end("hello " + process.env.GREETED)).listen(process.env.NOMAD_PORT_p80, process.env.NOMAD_IP_p80)',
    );
    expect((await cli("policy", "put", join(folder, "cheapest.json"))).code).toBe(0);
    const { code, stdout, stderr } = await cli(
      "cluster",
      "spawn",
      `--image-ref=${web}`,
      "--ports",
      "28555:80,auto:81",
      "--cpu=1",
      "--mem=64",
      "--env",
      "GREETED=you",
      "--policy",
      "cheapest",
      "--json",
    );
    expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
    const answer = JSON.parse(stdout) as {
      id: string;
      url: string;
      allocationId: string;
      decision: { decision: { id: string } };
    };
    expect(answer).toMatchObject({
      status: "running",
      node: "node-1",
      passedOver: [],
      decision: { order: [{ node: "node-1", place: 1 }, { node: "node-2" }, { node: "node-3" }] },
    });
    expect(await eventually(async () => (await fetch(answer.url)).text())).toBe("hello you");

    // The job is constrained to the node, and names a decision that anybody can verify.
    const decisionId = answer.decision.decision.id;
    expect(await nomad(`/v1/job/${answer.id}`)).toMatchObject({
      Constraints: [{ LTarget: "${node.unique.id}", RTarget: await nomadIdOf("node-1"), Operand: "=" }],
      Meta: { ibrl_decision_id: decisionId, ibrl_generation: "1" },
      TaskGroups: [stopTimeoutFields([cluster.nomadBinary?.version ?? ""], 30_000)],
    });
    const kept = await node(0).consul.getText(`/v1/kv/${decisionKey(decisionId)}?raw`);
    expect(verifyDecision(decisionId, Buffer.from(kept))).toMatchObject({
      ok: true,
      signed: { record: { node: "node-1", job: answer.id } },
    });

    const workload = {
      id: answer.id,
      allocation_id: answer.allocationId,
      decision_id: decisionId,
      generation: 1,
      source_request: { cores: 1, memory: 64, image_ref: web.split("?")[0], ports: { 28_555: 80 } },
    };
    await eventually(async () => {
      const listed = (await (await fetch(`http://${node(2).sidecar?.httpAddr ?? ""}/list`)).json()) as {
        response: { states: { node: { name: string }; workloads?: unknown[] }[] };
      };
      expect(listed.response.states.find((state) => state.node.name === "node-1")?.workloads).toMatchObject([workload]);
    });
    // The node record may still show the workload as pending.
    await eventually(async () => expect((await cli("cluster", "list")).stdout).toContain(`${answer.id}/work  running`));
    const explained = (await cli("cluster", "explain", answer.id, "--verbose")).stdout;
    expect(explained).toContain(`Decision ${decisionId}\n`);
    expect(explained).toContain("  replay    the same result\n");
    expect((await cli("cluster", "why-not", "node-2", answer.id)).stdout).toContain(
      "node-2 is number 2. node-1 is first.\n",
    );

    expect(await cli("cluster", "stop", "--id", answer.id)).toEqual({
      code: 0,
      stdout: `stopped ${answer.id} on node-1\n`,
      stderr: "",
    });
    await eventually(async () =>
      expect(
        await fetch(answer.url).then(
          () => "answers",
          () => "gone",
        ),
      ).toBe("gone"),
    );
    expect((await cli("cluster", "stop", "--id", answer.allocationId.slice(0, 8))).code).toBe(0);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn with dry_run: returns the decision and Nomad's plan, and starts nothing",
  async () => {
    const decisions = () => node(0).consul.getJson<string[]>(`/v1/kv/${decisionKey("")}?keys`);
    const before = await jobVersions();
    const answer = await spawn({ dry_run: true, request_id: "dry" });
    // The decision is stored, so that it can be explained.
    expect(await decisions()).toContain(decisionKey(answer.decision_id ?? ""));
    expect(answer).toMatchObject({ status: "planned", node: "node-1", url: "", allocation_id: "" });
    expect(JSON.parse(Buffer.from(answer.plan ?? []).toString())).toMatchObject({
      FailedTGAllocs: null,
      Annotations: { DesiredTGUpdates: { work: { Place: 1 } } },
    });
    expect(JSON.parse(Buffer.from(answer.decision ?? []).toString())).toMatchObject({
      decision: { chosen: "node-1" },
      order: [{}, {}, {}],
    });
    // A WebAssembly policy works too. This one requires a reputation, which no node has in a cluster of three.
    const module = readFileSync(join(projectRoot(), "nomad/policies/wasm/high-trust.wasm"));
    await expect(spawn({ dry_run: true, policy: module })).rejects.toMatchObject({
      code: "no-match",
      message: expect.stringMatching(/^all 3 .*: module: /m) as string,
    });
    expect(await jobVersions()).toEqual(before);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: repeated and concurrent requests with one ID create one allocation, and another request with that ID is a conflict",
  async () => {
    const answers = await Promise.all([0, 1, 0, 1, 0, 1].map((at) => spawn({ request_id: "six" }, at)));
    answers.push(await spawn({ request_id: "six" }, 1));
    expect(
      new Set(
        answers.map(({ id, allocation_id: allocation, node: at }) => `${id ?? ""} ${allocation ?? ""} ${at ?? ""}`),
      ).size,
    ).toBe(1);
    const id = answers[0]?.id ?? "";
    expect(await allocations(id)).toHaveLength(1);
    await expect(spawn({ request_id: "six", memory: 33 })).rejects.toMatchObject({ code: "conflict" });
    await client(1).stop(id, 60_000);
    await expect(spawn({ request_id: "six" })).rejects.toMatchObject({
      code: "conflict",
      message: expect.stringContaining("was stopped") as string,
    });
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: uses the next node if the best one lacks memory or its driver fails",
  async () => {
    const [{ ID = "" } = {}] = (await nomad<{ ID: string; Name: string }[]>("/v1/nodes")).filter(
      ({ Name }) => Name === "node-1",
    );
    const { NodeResources } = await nomad<{ NodeResources: { Memory: { MemoryMB: number } } }>(`/v1/node/${ID}`);
    const memory = Math.ceil(0.6 * NodeResources.Memory.MemoryMB); // The memory is only reserved, not used.
    const first = await spawn({ memory });
    const second = await spawn({ memory });
    expect([first.node, second.node]).toEqual(["node-1", "node-2"]);
    expect(second.passed_over).toMatchObject([
      { node: "node-1", reason: expect.stringContaining("memory exhausted") as string },
    ]);

    // The program exists only for node-2.
    const programs = join(folder, "node-2");
    mkdirSync(programs);
    writeFileSync(join(programs, "run"), "#!/bin/sh\nexec sleep 600\n");
    chmodSync(join(programs, "run"), 0o755);
    const third = await spawn({ image_ref: `raw_exec://${folder}/%24%7Bnode.unique.name%7D/run` });
    expect(third).toMatchObject({
      status: "running",
      node: "node-2",
      passed_over: [{ node: "node-1", reason: expect.stringContaining("Driver Failure") as string }],
    });
    expect(await nomad(`/v1/job/${third.id ?? ""}`)).toMatchObject({ Meta: { ibrl_generation: "2" } });
    expect((await allocations(third.id ?? "")).filter(({ DesiredStatus }) => DesiredStatus === "run")).toHaveLength(1);
    for (const { id } of [first, second, third]) await client(0).stop(id ?? "", 60_000);
    // The placement sidecar signs the outcomes that it saw on other nodes. It records nothing about its own node's
    // failure.
    await eventually(
      async () => {
        const states = await Promise.all(["node-1", "node-2"].map((name) => listedNode(sidecarOf(node(0)), name)));
        const [placers, others] = states.map(({ sealed_state: sealed = "" }) =>
          verifyRecord(STATE, Buffer.from(sealed, "base64"), {
            nowMs: Date.now(),
            skewMs: 60_000,
            datacenter: "dc1",
          }),
        );
        if (placers?.ok !== true || others?.ok !== true) throw new Error("no state");
        expect(
          placers.verified.record.workOutcomes?.find(({ peerKey }) => peerKey === others.verified.key.hex),
        ).toEqual({ peerKey: others.verified.key.hex, ran: expect.any(Number) as number, failed: 0 });
        expect(placers.verified.record.workOutcomes?.some(({ peerKey }) => peerKey === placers.verified.key.hex)).toBe(
          false,
        );
      },
      { timeoutMs: 30_000 },
    );

    // If no node has the program, no live job is left.
    await expect(spawn({ image_ref: "raw_exec:///nowhere/run", request_id: "nobody" })).rejects.toMatchObject({
      code: "nobody-runs-it",
      message: expect.stringMatching(/^no node can run it: all 3 nodes: .*Driver Failure/) as string,
    });
    await expect(spawn({ image_ref: "raw_exec:///nowhere/run", request_id: "nobody" })).rejects.toMatchObject({
      code: "nobody-runs-it",
    });
    expect((await jobs()).filter(({ Status }) => Status !== "dead")).toEqual([]);
  },
  TEST_TIMEOUT_MS,
);

/** Sets the scheduling eligibility of node-1 in Nomad. */
async function setEligibility(value: "eligible" | "ineligible"): Promise<void> {
  const answer = await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/node/${await nomadIdOf("node-1")}/eligibility`, {
    method: "POST",
    body: JSON.stringify({ Eligibility: value }),
  });
  expect(answer.ok).toBe(true);
}

test(
  "Spawn: a Nomad client that claims another node's Consul name gets none of that node's workloads",
  async () => {
    const restartClaiming = async (name: string) => {
      await node(2).nomad?.stop();
      await node(2).nomad?.start();
      await node(2).nomad?.waitReady();
      await eventually(async () =>
        expect(await nomad(`/v1/node/${await nomadIdOf("node-3")}`)).toMatchObject({
          Status: "ready",
          Attributes: { "unique.consul.name": name },
        }),
      );
    };
    const placedOn = async () => {
      const spawned = await spawn({});
      const [allocation] = await nomad<{ NodeName: string }[]>(`/v1/job/${spawned.id ?? ""}/allocations`);
      await client(0).stop(spawned.id ?? "", 60_000);
      return [spawned.node, allocation?.NodeName];
    };
    node3NomadConfig["consul"] = { address: node(0).consul.httpAddr };
    await restartClaiming("node-1");
    try {
      expect(await placedOn()).toEqual(["node-1", "node-1"]);
      await setEligibility("ineligible"); // This leaves the impostor as the only eligible client with that name.
      expect(await placedOn()).toEqual(["node-2", "node-2"]);
    } finally {
      await setEligibility("eligible");
      delete node3NomadConfig["consul"];
      await restartClaiming("node-3");
    }
    await eventually(
      async () => {
        const { decision } = await spawn({ dry_run: true });
        expect(JSON.parse(Buffer.from(decision ?? []).toString())).toMatchObject({ order: [{}, {}, {}] });
      },
      { timeoutMs: 60_000 },
    );
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: skips nodes that are ineligible in Nomad or unhealthy in Consul, and says why if no node is left",
  async () => {
    const maintenance = (on: boolean) =>
      node(1).consul.request(`/v1/agent/maintenance?enable=${String(on)}`, { method: "PUT" });
    await setEligibility("ineligible");
    await maintenance(true);
    try {
      // The listing may be stale, but the final check before placing is current.
      expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-3" });
      await expect(spawn({ image_ref: "nginx:1.27" })).rejects.toMatchObject({
        code: "no-match",
        message: expect.stringMatching(/(all 3 nodes|node-3).*: no driver docker/) as string,
      });
      const strict = Buffer.from(JSON.stringify({ ...CHEAPEST, rules: { max_price_per_gb: 0.0005 } }));
      await expect(spawn({ policy: strict })).rejects.toMatchObject({
        code: "no-match",
        message: expect.stringContaining("cheapest") as string,
      });
    } finally {
      await setEligibility("eligible");
      await maintenance(false);
    }
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: refuses a driver that is not in --job-drivers, and lists the allowed ones",
  async () => {
    const message = expect.stringMatching(
      /image_ref.*qemu is not allowed here; --job-drivers allows docker, exec, raw_exec, java$/,
    ) as string;
    await expect(spawn({ image_ref: "qemu:///opt/thing" })).rejects.toMatchObject({ code: "invalid", message });
  },
  TEST_TIMEOUT_MS,
);

test(
  "HTTP API: serves Hypercore's /spawn, /logs and /stop, and a sidecar without placement names one that has it",
  async () => {
    const spawned = await post(0, "/spawn", {
      cores: 1,
      memory: 32,
      image_ref: shell("echo over HTTP; sleep 600"),
      ports: { 28_557: 80 },
      dry_run: false,
      env: [],
    });
    expect(spawned).toMatchObject({
      status: 200,
      body: { response: { url: expect.stringMatching(/^http:\/\/127\.0\.0\.\d:28557$/) as string } },
    });
    const id = String(spawned.body.response?.["id"]);
    await eventually(async () =>
      expect((await post(2, `/logs?id=${id}`, {})).body.response?.["logs"]).toBe("over HTTP\n"),
    );
    const got = await fetch(`http://${node(1).sidecar?.httpAddr ?? ""}/logs?id=${id}`, {
      headers: { authorization: `Bearer ${apiToken(node(1))}` },
    });
    expect(await got.json()).toMatchObject({ response: { logs: "over HTTP\n" } });
    expect(await post(2, `/stop?id=${id}`, {})).toMatchObject({
      status: 409,
      body: { error: expect.stringMatching(/--enable-placement.*node-1 \(127\.0\.0\.1\)/) as string },
    });
    expect(await post(1, `/stop?id=${id}`, {})).toMatchObject({
      status: 200,
      body: { response: { name: expect.stringMatching(/^node-/) as string } },
    });
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: refuses an invalid value with its field and range over gRPC, HTTP and the CLI, and registers nothing",
  async () => {
    const before = await jobVersions();
    const bad: [request: object, flags: string[], problem: RegExp][] = [
      [{ ports: { 0: 80 } }, ["--ports=0:80"], /ports: the host port 0 is not an integer from 1 to 65535/],
      [
        { ports: { "-1": 80 } },
        ["--ports=-1:80"],
        /ports: the host port (-1|4294967295) is not an integer from 1 to 65535/,
      ],
      [{ ports: { 70_000: 80 } }, ["--ports=70000:80"], /ports: the host port 70000 is not an integer from 1 to 65535/],
      [
        { ports: { 80: 70_000 } },
        ["--ports=80:70000"],
        /ports: the workload port 70000 is not an integer from 1 to 65535/,
      ],
      [
        JSON.parse('{ "ports": { "__proto__": 80 } }') as object,
        ["--ports=__proto__:80"],
        /ports(: the host port ("__proto__"|0) is not an integer from 1 to 65535|: "__proto__:80" is not HOST:WORKLOAD)/,
      ],
      [{ cores: 0 }, ["--cpu=0"], /cores 0 is not an integer from 1 to 512/],
      [
        { memory: 2 ** 32 },
        ["--mem=4294967296"],
        /memory (4294967296|0) is not an integer from 10 to 4194304 \(megabytes\)/,
      ],
      [{ env: ["NOVALUE"] }, ["--env=NOVALUE"], /env "NOVALUE": write NAME=value/],
      [{ env: ["__proto__=x"] }, ["--env=__proto__=x"], /env "__proto__": .*none of __proto__/],
      [{ image_ref: "" }, ["--image-ref="], /image_ref is missing\. Use an image/],
      [
        { image_ref: "x".repeat(1_025) },
        [`--image-ref=${"x".repeat(1_025)}`],
        /image_ref must have 1 to 1024 ASCII characters/,
      ],
    ];
    for (const [request, flags, problem] of bad) {
      const message = expect.stringMatching(problem) as string;
      const whole = { image_ref: SLEEP, cores: 1, memory: 32, ...request };
      await expect(client(0).spawn(whole as SpawnRequest, 5_000)).rejects.toMatchObject({ code: "invalid", message });
      expect(await post(0, "/spawn", whole)).toMatchObject({ status: 400, body: { error: message } });
      const image = flags[0]?.startsWith("--image-ref") === true ? [] : [`--image-ref=${SLEEP}`];
      const { code, stderr } = await cli("cluster", "spawn", ...image, ...flags);
      // The error is wrapped over several lines.
      expect([code, stderr.replaceAll(/\s+›?\s*/g, " ")]).toEqual([2, message]);
    }
    expect(await jobVersions()).toEqual(before);
  },
  TEST_TIMEOUT_MS,
);

testUnless(notRoot)(
  "exec driver: runs a workload in its own file system, as the user nobody",
  async () => {
    const { id = "", status } = await spawn({
      image_ref: shell("cat /proc/self/status /etc/hostname; sleep 600", "exec"),
    });
    expect(status).toBe("running");
    await eventually(async () => {
      const { stdout, stderr } = await client(0).logs({ id }, 10_000);
      expect([stdout, stderr]).toEqual([
        expect.stringMatching(/^Uid:\t65534\t/m),
        expect.stringContaining("/etc/hostname"),
      ]);
    });
    await client(0).stop(id ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

test.each(["docker", "podman", "java", "qemu"] as const)(
  "job template for %s: is valid for Nomad, and its plan fails at most for the missing driver",
  async (driver) => {
    const reference = parseImageReference(
      driver === "docker"
        ? "nginx:1.27?arg=-g"
        : driver === "podman"
          ? "podman://docker.io/library/nginx:1.27"
          : `${driver}:///opt/thing`,
    );
    const order = parseSpawnRequest(
      { image_ref: "x", cores: 1, memory: 64, ports: { 8080: 80 }, dynamic_ports: [81], env: ["A=b"] },
      () => `plan-${driver}`,
    );
    const source = {
      requestId: order.requestId,
      decisionId: "0".repeat(32),
      generation: 1,
      imageRef: "x",
      cores: 1,
      memoryMb: 64,
      ports: order.ports,
      allowOverlap: false,
    };
    const template = loadTemplates(join(projectRoot(), "nomad/templates")).get(driver) as JsonObject;
    const job = buildJob({
      template,
      reference,
      order,
      meta: { source, orderHash: "x" },
      nomadNodeId: await nomadIdOf("node-1"),
    });
    const validated = await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/validate/job`, {
      method: "POST",
      body: JSON.stringify({ Job: job }),
    });
    expect(await validated.json()).toMatchObject({ DriverConfigValidated: true, ValidationErrors: null, Error: "" });
    const plan = await connectNomad(nomadSettingsFrom({ NOMAD_ADDR: node(0).nomad?.httpUrl })).plan(job);
    // The plan has no problems if this machine has the driver.
    expect([[], ["missing drivers"]]).toContainEqual(plan.problems);
  },
  TEST_TIMEOUT_MS,
);

test.each<[string, () => Promise<void> | void, () => Promise<void> | void]>([
  ["does not answer", () => node(0).nomad?.pause(), () => node(0).nomad?.resume()],
  // One sidecar then has no agent, and the other's agent has lost its only server.
  [
    "is down",
    async () => {
      await node(0).nomad?.stop();
    },
    async () => (await node(0).nomad?.start(), node(0).nomad?.waitReady()),
  ],
])(
  "Spawn, Stop and Logs: are UNAVAILABLE before their deadline while Nomad %s, and a later retry creates one job",
  async (how, fail, recover) => {
    const request_id = how.replaceAll(" ", "-");
    const existing = await spawn({});
    await fail();
    try {
      // The error must come from the sidecar. An expired deadline would be the client's own error.
      const unavailable = { name: "PlacementError", code: "unavailable" };
      await Promise.all(
        [0, 1].flatMap((at) => [
          expect(spawn({ request_id }, at, 4_000)).rejects.toMatchObject(unavailable),
          expect(client(at).stop(existing.id ?? "", 4_000)).rejects.toMatchObject(unavailable),
          expect(client(at).logs({ id: existing.id ?? "" }, 4_000)).rejects.toMatchObject(unavailable),
        ]),
      );
    } finally {
      await recover();
    }
    const { id = "" } = await eventually(() => spawn({ request_id }, 1), { timeoutMs: 60_000 });
    expect((await spawn({ request_id })).id).toBe(id);
    expect(await allocations(id ?? "")).toHaveLength(1);
    expect((await allocations(existing.id ?? "")).map(({ ID }) => ID)).toEqual([existing.allocation_id]);
    for (const each of [id, existing.id]) await client(0).stop(each ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: is UNAVAILABLE if Nomad stops responding midway, and a retry finds the same job",
  async () => {
    const lost = spawn({ request_id: "middle" }, 1, 4_000).catch((error: unknown) => error);
    await eventually(async () => expect((await jobs()).some(({ Status }) => Status !== "dead")).toBe(true), {
      everyMs: 5,
    });
    node(0).nomad?.pause();
    const outcome = await lost;
    node(0).nomad?.resume();
    // The spawn may have completed just before the pause.
    if (outcome instanceof Error) expect(outcome).toMatchObject({ name: "PlacementError", code: "unavailable" });
    const { id = "" } = await eventually(() => spawn({ request_id: "middle" }, 0), { timeoutMs: 60_000 });
    expect(await allocations(id ?? "")).toHaveLength(1);
    expect((await jobs()).filter(({ Status }) => Status !== "dead")).toMatchObject([{ ID: id }]);
    await client(0).stop(id ?? "", 60_000);
    // Nomad may consider the paused client down until its next heartbeat.
    await eventually(async () => expect(await spawn({ dry_run: true })).toMatchObject({ node: "node-1" }), {
      timeoutMs: 60_000,
      everyMs: 1_000,
    });
  },
  TEST_TIMEOUT_MS,
);

test(
  "Spawn: if the sidecar is killed after it registered the job, a retry at any sidecar finds that job",
  async () => {
    const lost = spawn({ request_id: "killed" }, 1).catch((error: unknown) => error);
    await eventually(async () => expect((await jobs()).some(({ Status }) => Status !== "dead")).toBe(true), {
      everyMs: 10,
    });
    node(1).sidecar?.kill();
    await lost;
    const { id = "", node: at } = await spawn({ request_id: "killed" }, 0);
    expect(at).toBe("node-1");
    await node(1).sidecar?.restart();
    expect(await eventually(() => spawn({ request_id: "killed" }, 1), { timeoutMs: 60_000 })).toMatchObject({
      id,
      node: at,
    });
    expect(await allocations(id ?? "")).toHaveLength(1);
    expect((await jobs()).filter(({ Status }) => Status !== "dead")).toMatchObject([{ ID: id }]);
    // The workload is listed once, and the restarted sidecar can stop it.
    await eventually(async () => {
      const states = await Promise.all(
        ["node-1", "node-2", "node-3"].map((name) => listedNode(sidecarOf(node(1)), name)),
      );
      expect(
        JSON.stringify(states.map((state) => (state as { workloads?: unknown }).workloads)).split(`"id":"${id ?? ""}"`),
      ).toHaveLength(2);
    });
    await client(1).stop(id ?? "", 60_000);
    await eventually(async () =>
      expect((await allocations(id ?? "")).map(({ ClientStatus }) => ClientStatus)).toEqual(["complete"]),
    );
  },
  TEST_TIMEOUT_MS,
);
