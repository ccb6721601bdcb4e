/** Tests the attestations and run records of spawned workloads on a real Nomad. */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Ajv2020 } from "ajv/dist/2020.js";
import { verifyRecord, verifyStatement, STATE } from "../../../src/beacon/records/envelope.js";
import { PROOF } from "../../../src/beacon/proofs/proof-record.js";
import { type ProofFile, serializeProofFile } from "../../../src/beacon/proofs/proof-file.js";
import { projectRoot } from "../../../src/runtime/project-root.js";
import { cluster as wire } from "../../../src/proto/messages.js";
import { callSidecar } from "../../../src/api/client/client.js";
import { EventsDefinition } from "../../../src/api/messages/service-definition.js";
import { plainEnvironment, runCli } from "../../harness/built-cli.js";
import { eventually } from "../../harness/cluster.js";
import { listedNode, sidecarOf } from "../../harness/observe.js";
import { nomadJob } from "../../harness/nomad-job.js";
import {
  cli,
  client,
  environment,
  folder,
  node,
  policy,
  spawn,
  TEST_TIMEOUT_MS,
  useWorkloadCluster,
} from "../../harness/workload-cluster.js";

useWorkloadCluster();

async function proofVerify(address: string, workload_id: string, proof_hash: string) {
  const { ClusterEvent, ProofVerification } = wire.services.api;
  const asked = {
    type_url: "type.googleapis.com/cluster.services.api.ProofVerification",
    value: ProofVerification.encode({ workload_id, proof_hash }).finish(),
  };
  const { wrappedMessage } = await callSidecar(
    EventsDefinition.Dispatch,
    { event: ClusterEvent.PROOF_VERIFY, wrappedMessage: asked },
    { address },
  );
  return ProofVerification.decode(wrappedMessage?.value ?? new Uint8Array());
}

test(
  "trust attest: a sidecar attests to its identity, its state and its own workloads, but not to another node's",
  async () => {
    const { id, node: at, allocation_id: allocation } = await spawn({ request_id: "attested" });
    const validate = new Ajv2020({ strict: true, formats: { "date-time": true } }).compile(
      JSON.parse(readFileSync(join(projectRoot(), "schemas/trust-attest.schema.json"), "utf8")) as object,
    );
    const nonce = "5a".repeat(32);
    for (const [type, asked] of [
      ["NODE_IDENTITY", []],
      ["STATE_HASH", [`--nonce=${nonce}`]],
      ["WORKLOAD", [`--workload=${id ?? ""}`]],
    ] as const) {
      // The node signs a new state every second, which can supersede an attestation before a slow command reads it.
      await eventually(async () => {
        const { code, stdout } = await cli("trust", "attest", `--type=${type}`, ...asked, "--json");
        const document = JSON.parse(stdout) as object;
        expect({ code, valid: validate(document), errors: validate.errors, document }).toMatchObject({
          code: 0,
          valid: true,
          document: { node: at, type, trust: "pinned" },
        });
        if (type === "STATE_HASH") expect(document).toMatchObject({ nonce });
        if (type === "WORKLOAD")
          expect(document).toMatchObject({ workload: { job: id, allocation, status: "running" } });
      });
    }
    expect(at).toBe("node-1");
    const elsewhere = await runCli(["trust", "attest", `--workload=${id ?? ""}`, "--json"], environment(2));
    expect(elsewhere).toMatchObject({
      code: 1,
      stdout: expect.stringMatching(/no workload .* is in the state of node-3/) as string,
    });
    expect(await cli("trust", "attest", "--nonce=00")).toMatchObject({
      code: 2,
      stderr: expect.stringContaining("32 to 128 hex digits") as string,
    });
    await client(0).stop(id ?? "", 60_000);
  },
  TEST_TIMEOUT_MS,
);

/** The output of `proof verify --json`. */
interface VerifyOutput {
  verified: boolean;
  broken: { step: string; chain: number; entry: number } | null;
  chains: {
    job: string;
    node: string;
    driver: string;
    decisionId: string | null;
    ended: string | null;
    restarts: number;
    segments: number;
    from: string;
    until: string;
    watchedMs: number;
    gapMs: number;
    gaps: { reason: string }[];
    events: { type: string; exitCode: number | null }[];
    root: { entry: number } | null;
  }[];
}

test(
  "run record: verifies across a kill of the sidecar, and `proof verify` names the entry of a changed file",
  async () => {
    const sidecar = node(0).sidecar;
    const state = { IBRL_STATE_DIR: sidecar?.stateFolder ?? "" };
    const crashing = nomadJob("crashing", ["/bin/sh", "-c", "sleep 3; exit 7"], {
      node: "node-1",
      job: { Type: "batch" },
      group: {
        RestartPolicy: { Attempts: 1, Interval: 600e9, Delay: 1e9, Mode: "fail" },
        ReschedulePolicy: { Attempts: 0, Unlimited: false },
      },
    });
    expect(
      (
        await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/jobs`, {
          method: "POST",
          body: JSON.stringify({ Job: crashing }),
        })
      ).ok,
    ).toBe(true);
    const { id = "", allocation_id: allocation, node: at } = await spawn({ request_id: "proved" });
    expect(at).toBe("node-1");
    const listed = async (job: string) => {
      const { proofs } = JSON.parse((await runCli(["proof", "list", "--json"], state)).stdout) as {
        proofs: { job: string; ended: string | null; segments: number }[];
      };
      return proofs.find((proof) => proof.job === job);
    };
    await eventually(async () => expect(await listed("crashing")).toMatchObject({ ended: "failed", restarts: 1 }), {
      timeoutMs: 60_000,
    });
    await eventually(async () => expect((await listed(id ?? ""))?.segments).toBeGreaterThan(1), { timeoutMs: 60_000 });

    // The segment that the signed node record names must be in every file that is exported later.
    const newest = async () => {
      const { sealed_state: sealed = "" } = await listedNode(sidecarOf(node(2)), "node-1");
      const opened = verifyRecord(STATE, Buffer.from(sealed, "base64"), {
        nowMs: Date.now(),
        skewMs: 60_000,
        datacenter: "dc1",
        node: "node-1",
      });
      const proof = opened.ok
        ? opened.verified.record.workloads?.find((workload) => workload.id === allocation)?.proof
        : undefined;
      if (proof === undefined) throw new Error("no proof in the state yet");
      return proof;
    };
    const claimed = await eventually(newest, { timeoutMs: 60_000 });
    expect(claimed).toMatchObject({ driver: "raw_exec", totals: { restarts: 0 } });
    // PROOF_VERIFY confirms that segment, and its registry hash equals the one computed from Consul directly.
    await eventually(
      async () => {
        const { verification_result, beacon_registry_hash } = await proofVerify(
          sidecarOf(node(2)).grpcAddr,
          id ?? "",
          (await newest()).hash,
        );
        expect(verification_result).toBe(true);
        const { nodes } = JSON.parse((await cli("cluster", "metrics", "--consul", "--json")).stdout) as {
          nodes: { node: string; datacenter: string; publicKey: string; verified: boolean }[];
        };
        const lines = nodes
          .filter(({ verified }) => verified)
          .map((each) => `${each.datacenter}/${each.node} ${each.publicKey}\n`)
          .sort();
        expect(lines.length).toBeGreaterThan(1);
        expect(beacon_registry_hash).toBe(createHash("sha256").update(lines.join("")).digest("hex"));
      },
      { timeoutMs: 60_000 },
    );
    expect(await proofVerify(sidecarOf(node(2)).grpcAddr, id ?? "", "ab".repeat(32))).toMatchObject({
      verification_result: false,
    });

    sidecar?.kill("SIGKILL");
    await sleep(3_000); // That is more than two sampling intervals.
    await sidecar?.restart();
    await fetch(`${node(0).nomad?.httpUrl ?? ""}/v1/job/${id ?? ""}`, { method: "DELETE" });
    await eventually(async () => expect(await listed(id ?? "")).toMatchObject({ ended: "complete" }), {
      timeoutMs: 60_000,
    });

    const key = join(folder, "node-1.pub.pem");
    writeFileSync(key, (await runCli(["identity", "export"], state)).stdout);
    const path = join(folder, "proof.json");
    const verify = async () => {
      const { code, stdout } = await runCli(["proof", "verify", path, "--trust", key, "--json"]);
      return { code, ...(JSON.parse(stdout) as VerifyOutput) };
    };
    const proved = await eventually(
      async () => {
        expect((await runCli(["proof", "export", id ?? "", "-o", path], state)).code).toBe(0);
        const said = await verify();
        expect(said.chains[0]?.root?.entry).toBe(said.chains[0]?.segments); // The root covers the last segment.
        const stored = JSON.parse(await node(1).consul.getText("/v1/kv/ibrl/v1/nodes/node-1/proofs?raw")) as {
          sealed: string;
        };
        // The root is the one in KV.
        expect((JSON.parse(readFileSync(path, "utf8")) as ProofFile).chains[0]?.root?.sealed).toBe(stored.sealed);
        return said;
      },
      { timeoutMs: 60_000 },
    );
    expect(proved).toMatchObject({
      code: 0,
      verified: true,
      chains: [
        {
          job: id,
          node: "node-1",
          driver: "raw_exec",
          ended: "complete",
          decisionId: expect.stringMatching(/^[0-9a-f]{32}$/) as string,
        },
      ],
    });
    // The file includes the node's beacons, and the placement decision that the placement sidecar signed.
    expect(proved.chains[0]).toMatchObject({
      beacons: { count: expect.any(Number) as number, latest: { priceMicroUsdPerGb: 1_000 } },
      decision: {
        id: proved.chains[0]?.decisionId,
        decider: { node: "node-1" },
        place: 1,
        candidates: expect.any(Number) as number,
        policies: [{ role: "spawn", name: "cheapest", sha256: createHash("sha256").update(policy).digest("hex") }],
      },
    });
    // Verification also works without any network, not even loopback.
    const offline = await promisify(execFile)(
      "unshare",
      [
        process.geteuid?.() === 0 ? "-n" : "-Urn",
        process.execPath,
        join(projectRoot(), "bin/run.js"),
        "proof",
        "verify",
        path,
        "--trust",
        key,
      ],
      { env: plainEnvironment() },
    );
    expect(offline.stdout).toContain(`of ${id ?? ""}/`);
    expect(offline.stdout).toMatch(/decision +[0-9a-f]{32}, \S+: the node was number 1 of /);
    const [chain] = proved.chains;
    expect(chain?.gaps.map(({ reason }) => reason)).toContain("not-watched");
    expect((chain?.watchedMs ?? 0) + (chain?.gapMs ?? 0)).toBe(
      Date.parse(chain?.until ?? "") - Date.parse(chain?.from ?? ""),
    );
    expect(chain?.events.filter(({ type }) => type === "Started")).toHaveLength(1);
    const file = JSON.parse(readFileSync(path, "utf8")) as ProofFile;
    const segments = (file.chains[0]?.segments ?? []).map((sealed) => {
      const opened = verifyStatement(PROOF, Buffer.from(sealed, "base64"));
      if (!opened.ok) throw new Error(opened.detail);
      return opened.signed;
    });
    const records = segments.map(({ record }) => record);
    const named = segments.find(({ hash }) => hash === claimed.hash);
    expect(Buffer.from(named?.signature ?? []).toString("hex")).toBe(claimed.signature);
    expect(new Set(records.map(({ epoch }) => epoch)).size).toBe(2);
    // Nomad measured the resources of a shell and its sleep.
    const spans = records.flatMap((record) => record.spans);
    expect(
      spans.some(
        ({ memoryBytes = 0, cpuPpm }) => memoryBytes > 100_000 && memoryBytes < 100_000_000 && cpuPpm !== undefined,
      ),
    ).toBe(true);

    const entries = file.chains[0]?.segments as string[];
    entries.splice(1, 1);
    writeFileSync(path, serializeProofFile(file));
    expect(await verify()).toMatchObject({ code: 3, verified: false, broken: { step: "chain", chain: 1, entry: 2 } });

    expect((await runCli(["proof", "export", "crashing", "-o", path], state)).code).toBe(0);
    expect((await verify()).chains).toMatchObject([{ ended: "failed", restarts: 1, decisionId: null }]);
    expect((await verify()).chains[0]?.events.filter(({ type }) => type === "Terminated")).toMatchObject([
      { exitCode: 7 },
      { exitCode: 7 },
    ]);
  },
  2 * TEST_TIMEOUT_MS,
);
