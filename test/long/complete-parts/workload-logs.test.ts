/** Tests List and Logs for spawned workloads on a real Nomad. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import {
  workloadBatchesPrefix,
  batchKeys,
  NODES_PREFIX,
  parseSignedDocument,
  stateKey,
  attachWorkloadBatchesFromKv,
} from "../../../src/beacon/records/consul-documents.js";
import { verifyRecord, STATE } from "../../../src/beacon/records/envelope.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { type LogChunk } from "../../../src/features/pinned-workloads/api/workload-client.js";
import { buildJob } from "../../../src/features/pinned-workloads/job/job.js";
import { type JsonObject, loadTemplates } from "../../../src/features/pinned-workloads/job/job-template.js";
import { parseImageReference } from "../../../src/features/pinned-workloads/job/reference.js";
import { parseSpawnRequest } from "../../../src/features/pinned-workloads/spawn-order.js";
import { runCli } from "../../harness/built-cli.js";
import { eventually } from "../../harness/cluster.js";
import { listedNode, metric, sidecarOf } from "../../harness/observe.js";
import { putByHand } from "../../harness/tampering.js";
import { nomadJob } from "../../harness/nomad-job.js";
import {
  allocations,
  cli,
  client,
  environment,
  folder,
  node,
  nomad,
  nomadIdOf,
  script,
  shell,
  spawn,
  TEST_TIMEOUT_MS,
  useWorkloadCluster,
} from "../../harness/workload-cluster.js";

useWorkloadCluster();

test(
  "cluster list: shows each of 23 workloads stored in three batches once, with and without --consul, and rejects an edited batch",
  async () => {
    const job = (count: number) =>
      nomadJob("many", ["/bin/sleep", "600"], {
        node: "node-2",
        group: { Count: count, Update: null },
        task: { Resources: { CPU: 20, MemoryMB: 10 } },
      });
    const register = async (count: number) =>
      expect(
        (
          await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/jobs`, {
            method: "POST",
            body: JSON.stringify({ Job: job(count) }),
          })
        ).ok,
      ).toBe(true);
    type Listed = {
      node: string;
      trust: string;
      detail: string | null;
      workloads: { id: string; job: string; status: string }[] | null;
    };
    const listing = async (...from: string[]) =>
      (JSON.parse((await runCli(["cluster", "list", "--json", ...from], environment(2))).stdout) as { nodes: Listed[] })
        .nodes;
    const listed = async (...from: string[]) => {
      const nodes = await listing(...from);
      expect(nodes.map(({ trust }) => trust)).toEqual(["pinned", "pinned", "pinned"]);
      return nodes
        .flatMap((each) =>
          (each.workloads ?? [])
            .filter(({ job: of }) => of === "many")
            .map(({ id, status }) => `${each.node} ${id} ${status}`),
        )
        .sort();
    };
    const expectListedEverywhere = (wanted: () => Promise<string[]>) =>
      eventually(
        async () => {
          for (const from of [[], ["--consul"]]) expect(await listed(...from)).toEqual(await wanted());
        },
        { timeoutMs: 60_000, everyMs: 500 },
      );
    const running = async () =>
      (await allocations("many"))
        .filter(({ ClientStatus, DesiredStatus }) => ClientStatus === "running" && DesiredStatus === "run")
        .map(({ ID }) => `node-2 ${ID} running`)
        .sort();
    const runs = (count: number) =>
      eventually(async () => expect(await running()).toHaveLength(count), { timeoutMs: 60_000 });

    /**
     * Reads one snapshot of node-2's KV prefix. Returns its record joined with its batches, and the batches that it
     * does not name.
     */
    const stored = async () => {
      const entries = await node(0).consul.getJson<{ Key: string; Value: string | null }[]>(
        `/v1/kv/${NODES_PREFIX}node-2/?recurse`,
      );
      const values = new Map(entries.map(({ Key, Value }) => [Key, Buffer.from(Value ?? "", "base64")]));
      const state = verifyRecord(
        STATE,
        parseSignedDocument(values.get(stateKey("node-2")) ?? Buffer.of())?.sealed ?? Buffer.of(),
        { nowMs: Date.now(), skewMs: 60_000, datacenter: "dc1", node: "node-2" },
      );
      if (!state.ok) throw new Error(state.detail);
      const whole = attachWorkloadBatchesFromKv(state.verified, (key) => values.get(key));
      const named = batchKeys(state.verified.record);
      const documents = new Map(
        [...values]
          .filter(([key]) => key.startsWith(workloadBatchesPrefix("node-2")))
          .map(([key, value]) => [key, value.toString()]),
      );
      return { whole, named, documents, orphans: [...documents.keys()].filter((key) => !named.includes(key)) };
    };
    /** Asserts that every snapshot is complete, until the run records and with them the batches have changed twice. */
    const expectAlwaysComplete = async (sizes: number[]) => {
      const sets = new Set<string>();
      await eventually(
        async () => {
          const { whole, named, documents, orphans } = await stored();
          expect({ whole: whole.ok, orphans }).toEqual({ whole: true, orphans: [] });
          expect(
            [...documents.values()]
              .map((text) => (JSON.parse(text) as { workloads: unknown[] }).workloads.length)
              .sort((a, b) => b - a),
          ).toEqual(sizes);
          sets.add(named.join());
          expect(sets.size).toBeGreaterThan(2);
        },
        { timeoutMs: 60_000, everyMs: 50 },
      );
    };

    await register(23);
    await runs(23);
    await expectListedEverywhere(running);
    const text = (await runCli(["cluster", "list"], environment(2))).stdout;
    for (const line of await running())
      expect(text.split(`${line.split(" ")[1]?.slice(0, 8) ?? ""}  many/g`)).toHaveLength(2);
    await expectAlwaysComplete([10, 10, 3]);
    const { whole } = await stored();
    expect(whole.ok && whole.verified.record.workloads?.every(({ proof }) => proof !== undefined)).toBe(true);
    expect(await listedNode(sidecarOf(node(0)), "node-2")).toMatchObject({
      workloads: Array.from({ length: 23 }, () => ({ proof: { hypervisor_type: "raw_exec" } })),
      workload_batches: [expect.any(String), expect.any(String), expect.any(String)],
    });

    // If somebody edits a batch while its node cannot rewrite it, readers reject all of the node's workloads and say
    // why.
    const incomplete = async () =>
      (await metric(sidecarOf(node(2)), "hypercore_ibrl_records_rejected_total", {
        reason: "incomplete",
        carrier: "kv",
      })) ?? Number.NaN;
    const before = await incomplete();
    sidecarOf(node(1)).pause();
    try {
      await sleep(500); // Let a write in flight finish.
      const [[key = "", value = ""] = []] = (await stored()).documents;
      await putByHand(node(0).consul, key, value.replace(/"bytes": ".{12}/, '"bytes": "AAAAAAAAAAAA'));
      await eventually(async () => {
        for (const from of [[], ["--consul"]])
          expect((await listing(...from)).find(({ node: name }) => name === "node-2")).toMatchObject({
            trust: "pinned",
            workloads: null,
          });
      });
      expect((await listing("--consul")).find(({ node: name }) => name === "node-2")?.detail).toMatch(
        /^its state in KV: incomplete: batch \d of the workloads has other bytes than those that were signed$/,
      );
      expect(await incomplete()).toBe(before + 1);
    } finally {
      sidecarOf(node(1)).resume();
    }
    await expectListedEverywhere(running);

    await register(22); // This stops one allocation.
    await runs(22);
    await expectListedEverywhere(running);
    await expectAlwaysComplete([10, 10, 2]);
    await register(9);
    await runs(9);
    await expectListedEverywhere(running);
    expect(await stored()).toMatchObject({ whole: { ok: true }, named: [], documents: new Map() });
    await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/job/many`, { method: "DELETE" });
    await expectListedEverywhere(async () => []);
  },
  2 * TEST_TIMEOUT_MS,
);

test(
  "Logs: selects by stream and by allocation, and follows until the workload ends",
  async () => {
    const flag = join(folder, "end");
    const logWriter = shell(
      `echo out; echo err >&2; while [ ! -e ${flag} ]; do sleep 0.1; done; echo bye; exec sleep 600`,
    );
    const { id = "", allocation_id: allocation = "" } = await spawn({ image_ref: logWriter });
    await eventually(async () =>
      expect(await cli("cluster", "logs", "--id", id ?? "")).toEqual({ code: 0, stdout: "out\n", stderr: "err\n" }),
    );
    expect(
      await client(1).logs({ id: (allocation ?? "").slice(0, 8), stream: "stderr", task: "main" }, 10_000),
    ).toMatchObject({ logs: "err\n", stdout: "", stderr: "err\n" });
    await expect(client(1).logs({ id, task: "other" }, 10_000)).rejects.toMatchObject({
      code: "not-found",
      message: expect.stringContaining("main") as string,
    });

    const chunks: LogChunk[] = [];
    const following = (async () => {
      for await (const chunk of client(2).follow({ id }, new AbortController().signal)) chunks.push(chunk);
    })();
    const said = (stream: string) =>
      chunks
        .filter((chunk) => chunk.stream === stream)
        .map(({ data }) => Buffer.from(data ?? []).toString())
        .join("");
    await eventually(() => expect([said("stdout"), said("stderr")]).toEqual(["out\n", "err\n"]));
    const followed = cli("cluster", "logs", "--id", id ?? "", "-f");
    const errorsAlone = cli("cluster", "logs", "--id", id ?? "", "-f", "--stream=stderr", "--task=main");
    writeFileSync(flag, "");
    await eventually(() => expect(said("stdout")).toBe("out\nbye\n"));
    await client(0).stop(id ?? "", 60_000);
    await following; // The stream ends by itself, and so do the two commands.
    expect(await followed).toEqual({ code: 0, stdout: "out\nbye\n", stderr: "err\n" });
    expect(await errorsAlone).toEqual({ code: 0, stdout: "", stderr: "err\n" });
    expect(chunks.every((chunk) => chunk.allocation_id === allocation && chunk.task === "main")).toBe(true);
  },
  TEST_TIMEOUT_MS,
);

test(
  "cluster logs --task: shows each task's own logs for a template with two tasks",
  async () => {
    const packaged = loadTemplates(join(projectRoot(), "nomad/templates")).get("raw_exec") as {
      TaskGroups: [JsonObject & { Tasks: [JsonObject] }];
    };
    const [
      {
        Tasks: [main],
        ...group
      },
    ] = packaged.TaskGroups;
    const second = {
      ...main,
      Name: "second",
      Config: { command: "/bin/sh", args: ["-c", "echo second out; echo second err >&2; sleep 600"] },
    };
    const reference = parseImageReference(shell("echo main out; sleep 600"));
    const order = parseSpawnRequest({ image_ref: "x", cores: 1, memory: 32 }, () => "two-tasks");
    const source = {
      requestId: order.requestId,
      decisionId: "0".repeat(32),
      generation: 1,
      imageRef: "x",
      cores: 1,
      memoryMb: 32,
      ports: [],
      allowOverlap: true,
    };
    const job = buildJob({
      template: { ...packaged, TaskGroups: [{ ...group, Tasks: [main, second] }] },
      reference,
      order,
      meta: { source, orderHash: "x" },
      nomadNodeId: await nomadIdOf("node-1"),
    });
    expect(
      (await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/jobs`, { method: "POST", body: JSON.stringify({ Job: job }) }))
        .ok,
    ).toBe(true);
    const logs = async (...of: string[]) => {
      const { code, stdout, stderr } = await cli("cluster", "logs", "--id", job.ID, ...of);
      return [code, stdout, stderr];
    };
    await eventually(
      async () =>
        expect([await logs(), await logs("--task=second"), await logs("--task=second", "--stream=stderr")]).toEqual([
          [0, "main out\n", ""],
          [0, "second out\n", "second err\n"],
          [0, "", "second err\n"],
        ]),
      { timeoutMs: 60_000 },
    );
    const [code, stdout, stderr] = await logs("--task=third");
    expect([code, stdout, String(stderr).replaceAll(/\s+›?\s*/g, " ")]).toEqual([
      1,
      "",
      expect.stringContaining("has no task third; it has main, second"),
    ]); // The error is wrapped over several lines.
    await client(0).stop(job.ID, 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Logs: a follower that stops reading does not grow the sidecar's memory, however much is written",
  async () => {
    const written = join(folder, "written");
    const chunk = 2 * 1024 * 1024;
    const talk = script(
      `const { writeSync, writeFileSync } = require("fs"); const line = "x".repeat(1023) + "\\n"; const part = line.repeat(${String(chunk / 1024)}); let n = 0; const more = () => { for (let at = 0; at < part.length;) at += writeSync(1, part.slice(at)); writeFileSync(${JSON.stringify(written)}, String(++n)); setTimeout(more, 20); }; more();`,
    );
    const { id = "" } = await spawn({ image_ref: talk, memory: 128 });
    const sidecar = node(2).sidecar;
    const rssBytes = () =>
      Number(/VmRSS:\s+(\d+) kB/.exec(readFileSync(`/proc/${String(sidecar?.pid)}/status`, "utf8"))?.[1]) * 1024;
    const parts = () => Number(readFileSync(written, "utf8"));
    const leaving = new AbortController();
    const chunks = client(2).follow({ id }, leaving.signal)[Symbol.asyncIterator]();
    expect((await chunks.next()).value).toMatchObject({ stream: "stdout", task: "main" });
    await eventually(() => parts() > 2);
    const [from, before] = [parts(), rssBytes()];
    let maxRssBytes = 0;
    await eventually(
      () => {
        maxRssBytes = Math.max(maxRssBytes, rssBytes());
        return (parts() - from) * chunk > 200e6;
      },
      { timeoutMs: 60_000, everyMs: 50 },
    );
    expect(maxRssBytes - before).toBeLessThan(64e6);
    expect((await chunks.next()).done).toBe(false); // The stream continues when the reader does.
    leaving.abort();
    await chunks.return?.(undefined).catch(() => {});
    await client(0).stop(id ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

test(
  "Stop and Logs: return NOT_FOUND at once for an unknown workload and for a foreign job",
  async () => {
    const job = nomadJob("foreign", ["/bin/true"], { job: { Type: "batch" } });
    await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/jobs`, { method: "POST", body: JSON.stringify({ Job: job }) });
    for (const id of ["ibrl-0123456789abcdef0123", "0123abcd", "foreign"]) {
      await expect(client(0).stop(id, 5_000)).rejects.toMatchObject({ code: "not-found" });
      await expect(client(0).logs({ id }, 5_000)).rejects.toMatchObject({ code: "not-found" });
      await expect(client(0).follow({ id }, AbortSignal.timeout(5_000)).next()).rejects.toMatchObject({
        code: "not-found",
      });
    }
    expect(await nomad("/v1/job/foreign")).toMatchObject({ Stop: false });
  },
  TEST_TIMEOUT_MS,
);
