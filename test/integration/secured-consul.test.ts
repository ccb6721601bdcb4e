/**
 * Tests IBRL on a Consul as operators run it: ACLs that deny by default, mutual TLS, encrypted gossip, and a token per
 * sidecar with the ACL policy from nomad/acl/. Each rule is removed in turn, and a token is replaced, revoked and left
 * to expire.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { LocalCluster, LocalNode } from "../../src/dev/local-cluster.js";
import { builtProject, type Finished, runCli } from "../harness/built-cli.js";
import { eventually, SHIPPED_RULES, startTestCluster, stopTestCluster } from "../harness/cluster.js";
import { securedBy, securityOf } from "../harness/consul-security.js";
import { listed, metric, sidecarOf } from "../harness/observe.js";
import {
  environmentWithRules,
  makeToken,
  refusals,
  replaceTokenFile,
  revoke,
  rulesOf,
  setRules,
} from "../harness/secured.js";

const WITHIN = { timeoutMs: 60_000 };
/**
 * A blocking query that has already begun runs under the old rules for up to 64 s, and some reads are a minute apart.
 */
const REFUSED_WITHIN = { timeoutMs: 150_000 };
const NAMES = ["node-1", "node-2", "node-3", "node-4", "node-5"];
/** The first three nodes lose rules. The node with this index only observes, and the last node's token expires. */
const OBSERVER_INDEX = 3;
const EXPIRING_INDEX = 4;
let cluster: LocalCluster;

beforeAll(async () => {
  builtProject();
  cluster = await startTestCluster({
    nodes: 5,
    secured: securedBy(SHIPPED_RULES),
    // Agents cache tokens and policies for 30 s by default. The tests must see a removed rule sooner.
    consulConfig: () => ({ acl: { token_ttl: "1s", policy_ttl: "1s" } }),
    sidecarArgs: () => ["--measure-interval=1s", "--publish-interval-min=3s", "--validity-min=300s"],
  });
  // One minute is Consul's minimum token lifetime. It has passed when the test of the expired token runs.
  await replaceTokenFile(
    cluster,
    nodeAt(EXPIRING_INDEX),
    (await makeToken(cluster, nodeAt(EXPIRING_INDEX), "60s")).SecretID,
  );
}, 240_000);
afterAll(() => stopTestCluster(cluster), 60_000);

function nodeAt(index: number): LocalNode {
  const node = cluster.nodes[index];
  if (node === undefined) throw new RangeError(`no node ${String(index)}`);
  return node;
}

const cli = (env: Record<string, string>, ...args: string[]): Promise<Finished> =>
  runCli(["cluster", "metrics", "--strict", "--json", ...args], env);
const verified = ({ stdout }: Finished): string[] =>
  (JSON.parse(stdout) as { nodes: { node: string; verified: boolean }[] }).nodes
    .filter((node) => node.verified)
    .map(({ node }) => node);

/**
 * Returns the nodes that a sidecar trusts. Requesting the listing also makes it read the catalog and the node records.
 */
async function trustedBy(by: LocalNode): Promise<string[]> {
  return (await listed(sidecarOf(by)))
    .filter(({ trust, beacon }) => trust === "pinned" && beacon !== undefined)
    .map(({ node }) => node.name);
}

describe("secured Consul with the shipped ACL policy", () => {
  test("every sidecar trusts every node, through the catalog, KV and events", async () => {
    await eventually(async () => {
      for (const node of cluster.nodes) {
        const states = await listed(sidecarOf(node));
        expect(
          states.map((state) => [state.node.name, state.trust, state.alive, state.sealed_state !== undefined]),
        ).toEqual(NAMES.map((name) => [name, "pinned", true, true]));
        expect(
          await metric(sidecarOf(node), "hypercore_ibrl_records_accepted_total", { carrier: "event" }),
        ).toBeGreaterThan(0);
        expect(refusals(node)).toEqual({});
      }
    }, WITHIN);
  });

  test("exactly one sidecar writes the incidents", async () => {
    await eventually(async () => {
      const writers = cluster.nodes.map((node) => metric(sidecarOf(node), "hypercore_ibrl_incident_writer"));
      expect((await Promise.all(writers)).map(Number).sort((a, b) => a - b)).toEqual([0, 0, 0, 0, 1]);
    }, WITHIN);
  });

  test("cluster metrics verifies all nodes, through a sidecar and with the reader's token and certificates", async () => {
    for (const source of [[], ["--consul"]]) {
      const result = await cli(cluster.environment(), ...source);
      expect({ code: result.code, stderr: result.stderr, verified: verified(result) }).toEqual({
        code: 0,
        stderr: "",
        verified: NAMES,
      });
    }
  });

  test("cluster metrics --consul verifies the beacons with a token for the catalog alone, and names the rest", async () => {
    const rules = 'node_prefix "" { policy = "read" }\nservice "ibrl-beacon" { policy = "read" }';
    const env = await environmentWithRules(cluster, "catalog-only", rules);
    const { code, stdout, stderr } = await runCli(["cluster", "metrics", "--consul", "--json"], env);
    expect([code, stderr]).toEqual([
      0,
      expect.stringMatching(/keys could not be matched to the nodes.*\n.*reputation and workloads are unknown/),
    ]);
    expect(JSON.parse(stdout)).toMatchObject({
      nodes: NAMES.map((node) => ({ node, trust: "first-use" })),
      verdict: { level: "unknown", suspect: "The links were not checked." },
    });
    expect((await cli(env, "--consul")).code).not.toBe(0);
  });

  test.each([
    ["the token", "CONSUL_HTTP_TOKEN_FILE", "permission", /agent:read/],
    ["the authority", "CONSUL_CACERT", "unreachable", /certificate/],
    ["the client's certificate", "CONSUL_CLIENT_CERT", "usage", /CONSUL_CLIENT_CERT/],
  ])("cluster metrics --consul names the problem without %s", async (_, variable, code, message) => {
    const { [variable]: _taken, ...env } = cluster.environment();
    const { stdout } = await cli(env, "--consul");
    expect(JSON.parse(stdout)).toMatchObject({ error: { code, message: expect.stringMatching(message) } });
  });
});

const WRITE_TARGETS = ["check", "service", "kv", "event"] as const;

interface MissingRule {
  /** The rule to remove is the one that begins with this text. */
  rule: string;
  at: number;
  /** The sidecar must report exactly these refusals, keyed by dependency. */
  refused: Record<string, string>;
  /** Writes to these targets must continue. */
  goOn: readonly (typeof WRITE_TARGETS)[number][];
  /** The sidecar is restarted, because it writes its pinned key only when it joins. */
  atJoin?: true;
}

/** Each rule is removed once. A round removes up to three rules, each at another node. */
const ROUNDS: MissingRule[][] = [
  [
    { rule: 'agent "node-2"', at: 1, refused: { consul: 'agent:read on "node-2"' }, goOn: WRITE_TARGETS },
    {
      rule: 'node_prefix ""',
      at: 0,
      goOn: WRITE_TARGETS,
      refused: { "consul catalog": 'node:read, or service:read on "ibrl-beacon"', "consul listing": "node:read" },
    },
    {
      rule: 'service "ibrl-beacon"',
      at: 2,
      goOn: ["kv", "event"],
      refused: {
        "publishing service": 'service:write on "ibrl-beacon"',
        "publishing check": 'service:write on "ibrl-beacon"',
        "consul catalog": 'node:read, or service:read on "ibrl-beacon"',
        "consul own record": 'service:read on "ibrl-beacon"',
        "comparing published records": 'service:read on "ibrl-beacon"',
      },
    },
  ],
  [
    {
      rule: 'key_prefix "ibrl/v1/" ',
      at: 0,
      goOn: WRITE_TARGETS,
      refused: { "consul pins": 'key:list on "ibrl/v1/pins/dc1/"', "consul listing": 'key:list on "ibrl/v1/nodes/"' },
    },
    {
      rule: 'key_prefix "ibrl/v1/nodes/',
      at: 1,
      refused: { "publishing kv": 'key:write on "ibrl/v1/nodes/node-2/state"' },
      goOn: ["check", "service", "event"],
    },
    {
      rule: 'event "ibrl"',
      at: 2,
      refused: { "publishing event": 'event:write on "ibrl"' },
      goOn: ["check", "service", "kv"],
    },
  ],
  [
    {
      rule: 'key "ibrl/v1/pins/',
      at: 1,
      refused: {}, // The pinned key exists already, and is written only if it differs.
      goOn: WRITE_TARGETS,
      atJoin: true,
    },
  ],
];

// This cluster has no workloads. test/contract/consul-acl.test.ts covers the rule for traffic reports.
test("sidecar ACL policy: the rounds cover every rule once, except those for traffic reports, key rotation and incidents", () => {
  const covered = ROUNDS.flat().map(({ rule, at }) =>
    rulesOf(nodeAt(at).name).findIndex((line) => line.startsWith(rule)),
  );
  const uncovered = rulesOf("node-2").filter((_, i) => !covered.includes(i));
  expect(uncovered).toEqual(
    ["usage", "rotations", "incidents"].map((name) => expect.stringContaining(`ibrl/v1/${name}/`)),
  );
  expect(new Set(covered).size).toBe(covered.length);
});

const writes = (node: LocalNode) =>
  Promise.all(
    WRITE_TARGETS.map(
      async (plane) =>
        [plane, (await metric(sidecarOf(node), "hypercore_ibrl_plane_writes_total", { target: plane })) ?? 0] as const,
    ),
  );

describe.each(ROUNDS.map((rows) => ({ rows })))("sidecar whose token lacks a rule", ({ rows }) => {
  beforeAll(async () => {
    for (const { rule, at, atJoin } of rows) {
      await setRules(
        cluster,
        nodeAt(at),
        rulesOf(nodeAt(at).name).filter((line) => !line.startsWith(rule)),
      );
      if (atJoin) await sidecarOf(nodeAt(at)).restart();
    }
  }, 120_000);

  test.each(rows)(
    "$rule: the error names the permission, and other writes continue",
    async ({ at, refused, goOn }) => {
      const node = nodeAt(at);
      await eventually(async () => {
        await trustedBy(node);
        // The prober reads some of the same records on its own schedule, so its refusal is ignored.
        const { "consul records of peers": _, ...said } = refusals(node);
        expect(said).toEqual(refused);
      }, REFUSED_WITHIN);
      const before = new Map(await writes(node));
      await eventually(async () => {
        for (const [plane, count] of await writes(node))
          if (goOn.includes(plane)) expect([plane, count > (before.get(plane) ?? Infinity)]).toEqual([plane, true]);
      }, WITHIN);
      // The sidecar keeps the records that it cannot read any more, and its peers still trust it.
      expect(await trustedBy(node)).toEqual(NAMES);
      expect(await trustedBy(nodeAt(OBSERVER_INDEX))).toEqual(NAMES);
    },
    240_000,
  );

  describe("after the rule is restored", () => {
    beforeAll(async () => {
      for (const { at } of rows) await setRules(cluster, nodeAt(at), rulesOf(nodeAt(at).name));
    });

    test.each(rows)(
      "$rule: the sidecar recovers without a restart",
      async ({ at }) => {
        const node = nodeAt(at);
        const { pid } = sidecarOf(node);
        await eventually(async () => {
          await trustedBy(node);
          expect(refusals(node)).toEqual({});
        }, WITHIN);
        expect(sidecarOf(node).pid).toBe(pid);
      },
      90_000,
    );
  });
});

describe("sidecar's Consul token", () => {
  const UNKNOWN_TOKEN = expect.stringContaining("does not know the ACL token");
  /** Asserts that every write and read is refused, and that each error says only that the token is unknown. */
  async function expectTokenUnknown(node: LocalNode): Promise<void> {
    await eventually(
      async () => {
        await trustedBy(node);
        const said = refusals(node);
        expect(said).toMatchObject({
          consul: UNKNOWN_TOKEN,
          "publishing check": UNKNOWN_TOKEN,
          "publishing kv": UNKNOWN_TOKEN,
          "publishing event": UNKNOWN_TOKEN,
        });
        expect(Object.values(said)).toEqual(Object.values(said).map(() => UNKNOWN_TOKEN));
      },
      { timeoutMs: 120_000 },
    );
    expect(sidecarOf(node).running).toBe(true);
    expect(await trustedBy(node)).toEqual(NAMES);
    // Consul responds, so it is not unreachable, and the sidecar stays ready.
    expect(await sidecarOf(node).getJson("/readyz")).toMatchObject({
      ready: true,
      consul: "connected",
      silent: [{ source: "consul-servers", reason: "refused", detail: UNKNOWN_TOKEN }],
    });
    expect(await metric(sidecarOf(node), "hypercore_ibrl_consul_up")).toBe(0);
    const { code, stdout } = await runCli(["cluster", "list", "--strict", `--grpc-addr=${sidecarOf(node).grpcAddr}`]);
    expect({ code, first: stdout.split("\n")[0] }).toEqual({
      code: 3,
      first: expect.stringMatching(
        /^Consul has refused the sidecar's requests since .*: Consul does not know the ACL token/,
      ) as string,
    });
  }
  async function expectRecovered(node: LocalNode): Promise<void> {
    await eventually(async () => {
      await trustedBy(node);
      expect(refusals(node)).toEqual({});
      expect((await listed(sidecarOf(nodeAt(0)))).find((state) => state.node.name === node.name)).toMatchObject({
        trust: "pinned",
        alive: true,
        beacon: {},
      });
    }, WITHIN);
  }

  test("is reloaded from its file, is reported as unknown once revoked, and recovers with a new one", async () => {
    const node = nodeAt(1);
    const made = await makeToken(cluster, node);
    await replaceTokenFile(cluster, node, made.SecretID);
    await expectRecovered(node);
    await revoke(cluster, made); // Revoking has an effect only if the sidecar uses the new token.
    await expectTokenUnknown(node);
    await replaceTokenFile(cluster, node, (await makeToken(cluster, node)).SecretID);
    await expectRecovered(node);
    expect(await sidecarOf(node).getText("/metrics")).not.toContain(made.SecretID);
    expect(sidecarOf(node).tail(100_000)).not.toContain(made.SecretID);
  }, 240_000);

  test("is reported as unknown once expired, and recovers with a new one", async () => {
    const node = nodeAt(EXPIRING_INDEX);
    await expectTokenUnknown(node);
    await replaceTokenFile(cluster, node, (await makeToken(cluster, node)).SecretID);
    await expectRecovered(node);
  }, 240_000);
});

test("secrets: none appears in a sidecar's log, command line, metrics or listing, or in the output of commands", async () => {
  const node = nodeAt(OBSERVER_INDEX);
  const { stateFolder, apiTokenFile, pid } = sidecarOf(node);
  const env: Record<string, string> = { ...cluster.environment(OBSERVER_INDEX), IBRL_STATE_DIR: stateFolder };
  const files = [
    securityOf(cluster)?.tokenFile(node.name) ?? "",
    apiTokenFile,
    join(stateFolder, "identity.pem"),
    join(stateFolder, "probe.key"),
    env["CONSUL_HTTP_TOKEN_FILE"] ?? "",
  ];
  // Only the end of each secret is searched for, because all PEM keys begin alike.
  const secrets = files.map((file) =>
    readFileSync(file, "utf8")
      .trim()
      .split("\n")
      .filter((line) => !line.startsWith("-----"))
      .join("")
      .slice(-32),
  );
  expect(secrets.filter((secret) => secret.length < 32)).toEqual([]);
  const commands = [
    ["cluster", "metrics"],
    ["cluster", "list"],
    ["cluster", "links"],
    ["trust", "list"],
    ["trust", "show", node.name],
    ["trust", "attest"],
    ["identity", "show"],
    ["proof", "list"],
  ];
  const printed = await Promise.all(
    commands.map(async (args) => {
      const { code, stdout, stderr } = await runCli([...args, "--json"], env);
      expect({ args, code, stderr }).toMatchObject({ args, code: 0 });
      return stdout + stderr;
    }),
  );
  const seen = {
    log: sidecarOf(node).tail(1_000_000),
    processTitle: readFileSync(`/proc/${String(pid)}/cmdline`, "utf8"),
    metrics: await sidecarOf(node).getText("/metrics"),
    listing: JSON.stringify(await listed(sidecarOf(node))),
    commands: printed.join(),
  };
  for (const [where, text] of Object.entries(seen)) {
    expect(text).not.toBe("");
    expect({ where, found: secrets.filter((secret) => text.includes(secret)).length }).toEqual({ where, found: 0 });
  }
}, 90_000);
