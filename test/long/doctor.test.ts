/**
 * Tests `hypercore doctor` in labs that have Consul agents and no sidecar. It runs as `nobody`. One lab has 20 members
 * and ACLs, and the smaller ones cover Consul 1.7.3, plain gossip and IPv6. Each lab has all faults at once.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { doctorDocument } from "../../src/cli/doctor/output.js";
import { repair } from "../harness/lab-faults.js";
import { type Host, Lab, whyNoLab } from "../harness/lab.js";
import { missing, testUnless } from "../harness/needs.js";
import { eventually } from "../harness/cluster.js";

type Result = ReturnType<typeof doctorDocument>;

const test = testUnless(whyNoLab ?? missing("nft"));
const TEST_TIMEOUT_MS = 600_000;
const ROOT_TOKEN = "5c2f7d0e-6a41-4b7e-9d55-0d1c6f3a8b21";
const READ_RULES = 'agent_prefix "" { policy = "read" } node_prefix "" { policy = "read" }';

describe.each([
  { title: "pinned, 20 members, encrypted, ACLs", members: 20, isOld: false, isEncrypted: true, isIpv6: false },
  { title: "1.7.3, plain", members: 9, isOld: true, isEncrypted: false, isIpv6: false },
  { title: "1.7.3, encrypted, IPv6", members: 9, isOld: true, isEncrypted: true, isIpv6: true },
  { title: "pinned, plain, IPv6", members: 9, isOld: false, isEncrypted: false, isIpv6: true },
])("doctor ($title)", ({ members, isOld, isEncrypted, isIpv6 }) => {
  const isLarge = members === 20;
  const ip = isIpv6 ? "ip6" : "ip";
  let lab: Lab;
  let token = "";
  const host = (number: number): Host => lab.hosts[number - 1] as Host;
  /** The command runs on this client. Hosts 1 and 2 are servers. */
  const own = (): Host => host(3);

  beforeAll(async () => {
    if (whyNoLab !== null) return;
    const tokens = { initial_management: ROOT_TOKEN, agent: ROOT_TOKEN };
    lab = await Lab.start(0, {
      spare: members,
      servers: 2,
      ...(isOld && { agentsEnv: { ...process.env, IBRL_AGENTS: "conda", IBRL_AGENTS_PINNED: "", CONSUL_BIN: "" } }),
      consul: {
        ...(!isEncrypted && { encrypt: "" }),
        ...(isIpv6 && { retry_join: ["[fd77::1]", "[fd77::2]"] }),
        ...(isLarge && { acl: { enabled: true, default_policy: "deny", tokens } }),
        // An election on a busy machine would fill the logs.
        performance: { raft_multiplier: 10 },
      },
    });
    for (const one of isIpv6 ? lab.hosts : []) await one.moveTo(`fd77::${String(one.number)}`);
    for (const { agent } of lab.hosts) await agent.start();
    for (const { agent } of lab.hosts) await agent.waitReady();
    own().dropRoot();
    const create = async (what: string, body: object): Promise<{ SecretID: string }> => {
      const init = { method: "PUT", headers: { "X-Consul-Token": ROOT_TOKEN }, body: JSON.stringify(body) };
      const response = await host(1).agent.request(`/v1/acl/${what}`, init);
      expect(response.status).toBe(200);
      return (await response.json()) as { SecretID: string };
    };
    if (isLarge) {
      await eventually(() => create("policy", { Name: "read", Rules: READ_RULES }), { timeoutMs: 30_000 });
      token = (await create("token", { Policies: [{ Name: "read" }] })).SecretID;
    }
    // An agent that has missed a join learns of it with its next full sync, and logs that.
    await eventually(
      () => {
        for (const one of lab.hosts)
          expect(
            new Set(
              logOf(one)
                .join("\n")
                .match(/EventMemberJoin: host-\d+ /g),
            ).size,
          ).toBe(members);
      },
      { timeoutMs: 120_000 },
    );
    // The agents log their start and their first synchronization for some seconds.
    await sleep(15_000);
  }, TEST_TIMEOUT_MS);
  afterAll(() => lab?.end(), 60_000);

  const keyring = (): string[] =>
    isEncrypted ? ["--gossip-key-file", join(own().agent.dataFolder, "serf/local.keyring")] : [];
  async function doctor(...args: string[]): Promise<Result & { code: number | null }> {
    const program = [...own().launcher, process.execPath, join(own().project, "bin/run.js")];
    const variables = [`CONSUL_HTTP_TOKEN=${token}`, `OTHER_KEY=${Buffer.alloc(32, 9).toString("base64")}`];
    const { stdout, code } = await own().exec(
      "env",
      ...variables,
      ...program,
      "doctor",
      "--json",
      "--fail-on=bad",
      ...args,
    );
    const result = JSON.parse(stdout) as Result;
    expect(result).toHaveProperty("verdict");
    const { findings, suspect, basis } = result.verdict;
    const said =
      findings.length === 0
        ? [suspect, basis]
        : findings.map(({ text, proof, advice }) => `${text} ${proof} ${advice}`);
    process.stderr.write(`${[`After ${String(result.durationMs)} ms:`, ...said].join("\n  ")}\n`);
    return { ...result, code };
  }
  const placesOf = ({ verdict }: Result): string[] =>
    verdict.findings.map(({ kind, place, nodes }) => `${kind} ${place} ${nodes.join()}`).sort();
  const logOf = ({ agent }: Host): string[] => readFileSync(agent.logFile, "utf8").split("\n").slice(0, -1);
  /** Returns the function that lists what the agents have logged from now on. */
  function watchLogs(): () => string[] {
    const lengths = lab.hosts.map((one) => logOf(one).length);
    return () =>
      lab.hosts.flatMap((one, i) =>
        logOf(one)
          .slice(lengths[i])
          .map((line) => `${one.name} ${line}`),
      );
  }
  /** Drops what arrives at a host and matches the nftables expression. */
  async function dropAt(at: Host, match: string): Promise<void> {
    const chain = "add chain inet faults whole { type filter hook prerouting priority -450; }";
    await at.space.exec("nft", `add table inet faults; ${chain}; add rule inet faults whole iif eth0 ${match} drop`);
  }

  test(
    "a healthy cluster is good, and no agent logs a line",
    async () => {
      const logged = watchLogs();
      const result = await doctor(...keyring());
      await sleep(2_000);
      expect(logged()).toEqual([]);
      expect(result).toMatchObject({ code: 0, inboundGossip: "open", verdict: { level: "good" } });
      expect(result.consul.version).toMatch(isOld ? /^1\.7\.3/ : /^1\.16\./);
      expect(result.consul.gossipKey).toBe(isEncrypted ? "accepted" : "not-needed");
      expect(result.members.map(({ largestPacketBytes, tcp }) => [largestPacketBytes, tcp])).toEqual(
        Array.from({ length: members - 1 }, () => [1_500, "connected"]),
      );
      expect(result.servers.map(({ result: state }) => state)).toEqual(["connected", "connected"]);
    },
    TEST_TIMEOUT_MS,
  );

  if (isEncrypted)
    test(
      "without the key it logs nothing, and a wrong key costs the local agent one line",
      async () => {
        const logged = watchLogs();
        const good = { code: 0, verdict: { level: "good" } };
        expect(await doctor("--for=15s")).toMatchObject({ ...good, consul: { gossipKey: "missing" } });
        expect(logged()).toEqual([]);
        expect(await doctor("--for=15s", "--gossip-key-env=OTHER_KEY")).toMatchObject({
          ...good,
          consul: { gossipKey: "wrong" },
        });
        expect(logged()).toEqual([expect.stringMatching(/^host-3 .*no installed keys could decrypt/i)]);
      },
      TEST_TIMEOUT_MS,
    );

  test(
    "loss on this node and its blocked gossip port are this node's",
    async () => {
      await dropAt(own(), "numgen random mod 100 < 10");
      const lossy = await doctor(...keyring());
      await repair([own()]);
      expect(placesOf(lossy)).toEqual(["loss this-node host-3"]);
      expect(lossy.verdict.advice).toMatch(/No error counter on host-3 rose/);
      await dropAt(own(), "udp dport 8301");
      const blocked = await doctor(...keyring(), "--for=15s");
      await repair([own()]);
      expect(placesOf(blocked)).toEqual(["consul-port this-node host-3"]);
    },
    TEST_TIMEOUT_MS,
  );

  test(
    "faults of six peers are named in one run",
    async () => {
      const from = `${ip} saddr ${own().address}`;
      host(8).agent.kill();
      await host(8).cut();
      await eventually(() => expect(logOf(own()).join("\n")).toContain("EventMemberFailed: host-8 "), {
        timeoutMs: 60_000,
      });
      await dropAt(host(2), `${from} tcp dport 8300`);
      await dropAt(host(4), `${from} numgen random mod 100 < 10`);
      await dropAt(host(5), `${from} meta l4proto udp meta length > 1400`);
      await dropAt(host(6), `${from} meta l4proto { tcp, udp } jhash th sport . th dport mod 4 seed 1 == 0`);
      await dropAt(host(7), `${from} udp dport 8301`);
      const logged = watchLogs();
      const result = await doctor(...keyring());
      expect(placesOf(result)).toEqual([
        "consul-port peer host-7",
        "large-packets peer host-5",
        "loss peer host-4",
        "no-answer peer host-8",
        "some-paths peer host-6",
        "tcp peer host-2",
      ]);
      expect(result.code).toBe(3);
      expect(result.members.find(({ name }) => name === "host-5")?.largestPacketBytes).toBe(1_400);
      // The faults themselves make the agents log, but never about a packet that they cannot read.
      expect(
        logged().filter((line) => /decode|decrypt|unexpected|not supported|invalid|Failed to send/i.test(line)),
      ).toEqual([]);
    },
    TEST_TIMEOUT_MS,
  );
});
